//! Tests [`ReadIndex`] with members whose elections and commits are scripted.

use alloc::vec::Vec;

use super::*;
use crate::context::random::Random;
use crate::membership::Incarnation;

struct Member {
    seat: Seat,
    term: i64,
    leader: usize,
    /// The commit position. Only a leader advances it.
    commit: i64,
    index: ReadIndex,
    /// For each query: its ticket, and the cluster's highest commit position at the query's
    /// arrival.
    queries: Vec<(ReadTicket, i64)>,
}

struct Cluster {
    members: Vec<Member>,
    membership: Membership,
    in_flight: Vec<(MemberId, MemberRead)>,
    now: Nanos,
    needs_confirmation: bool,
    answered: usize,
    stale: usize,
}

impl Cluster {
    /// Member 0 leads term 0.
    fn new(size: i32) -> Self {
        let seats = (0..size).map(|id| (MemberId(id), Incarnation(10 + i64::from(id))));
        let membership = Membership::new(LeadershipTermId(0), None, seats);
        let member = |&seat| {
            let (index, queries) = (ReadIndex::new(0), Vec::new());
            Member { seat, term: 0, leader: 0, commit: 32, index, queries }
        };
        let members = membership.seats.iter().map(member).collect();
        let (in_flight, now) = (Vec::new(), Nanos(0));
        let needs_confirmation = true;
        Self { members, membership, in_flight, now, needs_confirmation, answered: 0, stale: 0 }
    }

    fn committed(&self) -> i64 {
        self.members.iter().map(|member| member.commit).max().unwrap()
    }

    /// The first voter leads a new term and commits in it. Only the members in `voters` learn of
    /// the new term.
    fn elect(&mut self, voters: &[usize]) {
        let term = self.members.iter().map(|member| member.term).max().unwrap() + 1;
        for &voter in voters {
            (self.members[voter].term, self.members[voter].leader) = (term, voters[0]);
        }
        self.members[voters[0]].commit = self.committed() + 32;
    }

    fn query(&mut self, id: usize) {
        let (committed, member) = (self.committed(), &mut self.members[id]);
        member.queries.push((member.index.take_ticket(), committed));
    }

    fn step(&mut self, id: usize, message: Option<MemberRead>) {
        let Self { members, membership, in_flight, now, needs_confirmation, .. } = self;
        let Member { seat, term, leader, commit, index, queries } = &mut members[id];
        let (commit_position, needs_confirmation) = (Position(*commit), *needs_confirmation);
        let role = if *leader == id {
            ReadRole::Leader { membership, commit_position, needs_confirmation }
        } else {
            ReadRole::Follower { leader: membership.seats[*leader].member }
        };
        let context = ReadContext { own: *seat, term: LeadershipTermId(*term), role };
        let mut send = |to, message: &MemberRead| in_flight.push((to, *message));
        if let Some(message) = message {
            index.on_message(&context, &message, *now, &mut send);
        }
        index.advance(&context, *now, send);
        queries.retain(|&(ticket, committed)| {
            let Some(position) = index.position(ticket) else { return true };
            self.answered += 1;
            self.stale += usize::from(position.0 < committed);
            false
        });
    }

    /// Delivers all messages, also those sent meanwhile, and returns their number.
    fn deliver_all(&mut self) -> usize {
        let mut count = 0;
        while !self.in_flight.is_empty() {
            let (to, message) = self.in_flight.remove(0);
            self.step(to.0 as usize, Some(message));
            count += 1;
        }
        count
    }

    /// Runs random queries, elections and restarts, while messages are lost, repeated and
    /// reordered.
    fn run_randomly(&mut self, seed: u64) {
        let (mut random, size) = (Random::new(seed), self.members.len());
        let mut below = |bound: usize| random.below(bound as i64) as usize;
        for step in 1..3_000 {
            let id = below(size);
            match below(100) {
                0 => self.elect(&(0..=size / 2).map(|n| (id + n) % size).collect::<Vec<_>>()),
                1 if self.members[id].leader != id => {
                    self.members[id].index = ReadIndex::new(step);
                    self.members[id].queries.clear();
                }
                2..20 => self.query(id),
                20..25 => self.now = self.now + Nanos::from_millis(10),
                _ if self.in_flight.is_empty() => {}
                kind => {
                    let (to, message) = self.in_flight.swap_remove(below(self.in_flight.len()));
                    if kind > 85 {
                        self.in_flight.push((to, message));
                    }
                    self.step(to.0 as usize, (kind > 30).then_some(message));
                }
            }
            self.step(id, None);
        }
    }
}

#[test]
fn no_position_is_stale_whatever_the_order_of_messages_and_elections() {
    for seed in 0..200 {
        let mut cluster = Cluster::new(2 + (seed % 4) as i32);
        cluster.run_randomly(seed);
        assert_eq!(cluster.stale, 0, "seed {seed}");
        assert!(cluster.answered > 50, "seed {seed}: {}", cluster.answered);
    }
}

#[test]
fn without_confirmations_a_deposed_leader_grants_stale_positions() {
    let mut cluster = Cluster { needs_confirmation: false, ..Cluster::new(3) };
    cluster.run_randomly(1);
    assert!(cluster.stale > 0);
}

#[test]
fn queries_that_arrive_together_share_one_request_and_one_round() {
    // Size of the cluster, the member that gets the queries, and the expected number of messages.
    for (size, id, messages) in [(1, 0, 0), (3, 1, 2), (3, 0, 4), (5, 1, 10)] {
        let mut cluster = Cluster::new(size);
        (0..100).for_each(|_| cluster.query(id));
        cluster.step(id, None);
        assert_eq!((cluster.deliver_all(), cluster.answered), (messages, 100), "{size} members");
        assert!(cluster.members.iter().all(|member| member.index.is_idle()));
    }
}

#[test]
fn a_member_with_a_new_directory_confirms_nothing() {
    let mut cluster = Cluster::new(3);
    cluster.elect(&[1, 2]);
    // Member 2 has lost its disk and starts with an empty directory. So it has forgotten its vote,
    // and follows the deposed leader.
    let replaced = &mut cluster.members[2];
    (replaced.seat.incarnation, replaced.term, replaced.leader) = (Incarnation(99), 0, 0);
    for id in [0, 2] {
        cluster.query(id);
        cluster.step(id, None);
    }
    cluster.deliver_all();
    assert_eq!(cluster.answered, 0);
}

#[test]
fn a_response_from_before_a_restart_is_ignored() {
    let mut cluster = Cluster::new(3);
    cluster.query(1);
    cluster.step(1, None);
    let (_, request) = cluster.in_flight.remove(0);
    cluster.step(0, Some(request));
    cluster.members[0].commit += 32;
    cluster.members[1].index = ReadIndex::new(1);
    cluster.members[1].queries.clear();
    cluster.query(1);
    cluster.step(1, None);
    cluster.deliver_all();
    assert_eq!((cluster.answered, cluster.stale), (1, 0));
}

#[test]
fn a_leader_without_confirmations_becomes_idle_once_no_query_waits() {
    let mut cluster = Cluster::new(3);
    cluster.query(0);
    cluster.step(0, None);
    cluster.members[0].index.cancel_tickets();
    cluster.now = Nanos::from_secs(1);
    cluster.step(0, None);
    assert!(cluster.members[0].index.is_idle() && cluster.answered == 0);
}
