use alloc::vec::Vec;

use super::*;

const A: i64 = 10;
const B: i64 = 11;

/// Member 0 of three, as the leader, with one typed service.
struct Leader {
    recorder: Recorder,
    end: Position,
    marker: Position,
    now: Nanos,
}

const fn vote(member_id: i32, build: i64, marker: Position, hash: i64) -> StateVote {
    StateVote {
        marker_position: marker.0,
        hash,
        build,
        released_position: i64::MAX,
        service_id: 0,
        member_id,
        cluster_id: 0,
        rules: 1,
        format: 4,
        newest_format: 4,
        has_hash: true,
        is_typed: true,
        is_new: false,
        is_witness: true,
        has_receipt: false,
    }
}

impl Leader {
    fn with(own: StateVote) -> Self {
        let (mut recorder, now) = (Recorder::new(MemberId(0), 3, 1), Nanos::from_secs(1));
        recorder.on_vote(own, now);
        recorder.begin_term(now);
        Self { recorder, end: Position(64), marker: Position(0), now }
    }

    /// Has appended its first marker.
    fn new() -> Self {
        let mut leader = Self::with(vote(0, A, Position(0), 0));
        assert!(leader.recorder.lacks_first_marker());
        assert!(matches!(leader.drain(Intent::Serve)[..], [Entry::Marker(it)] if !it.holds));
        leader
    }

    fn drain(&mut self, intent: Intent) -> Vec<Entry> {
        let next = || {
            let entry = self.recorder.next_entry(intent, self.end, self.now)?;
            self.end.0 += 64;
            self.recorder.on_appended(&entry, self.end, self.now);
            self.marker = if matches!(entry, Entry::Marker(_)) { self.end } else { self.marker };
            Some(entry)
        };
        core::iter::from_fn(next).collect()
    }

    /// Each vote is a member, its build and its hash.
    fn hear(&mut self, votes: &[(i32, i64, i64)]) -> &mut Self {
        for &(member, build, hash) in votes {
            self.recorder.on_vote(vote(member, build, self.marker, hash), self.now);
        }
        self
    }

    fn pass(&mut self, millis: i64, events: i64) -> &mut Self {
        (self.now, self.end.0) = (self.now + Nanos::from_millis(millis), self.end.0 + 64 * events);
        self
    }

    fn doubt(&self) -> Option<Doubt> {
        self.recorder.doubt(self.now).map(|it| it.0)
    }
}

#[test]
fn a_fingerprint_has_the_hash_of_the_quorum_also_against_the_leader() {
    let mut leader = Leader::new();
    assert_eq!(leader.hear(&[(0, A, 1)]).doubt(), Some(Doubt::TooFewVotes));
    assert_eq!(leader.hear(&[(1, A, 2)]).doubt(), Some(Doubt::Disagreement));
    let entries = leader.hear(&[(2, A, 2)]).drain(Intent::Serve);
    assert!(matches!(entries[..], [Entry::Fingerprint(it)] if it.hash == 2));
}

#[test]
fn an_idle_log_gets_no_marker_and_a_busy_one_gets_one_each_second() {
    let mut leader = Leader::new();
    leader.hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Serve);
    assert!((0..99).all(|_| leader.pass(10, 1).drain(Intent::Serve).is_empty()));
    assert_eq!(leader.pass(10, 1).drain(Intent::Serve).len(), 1);
    leader.hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Serve);
    assert_eq!(leader.pass(60_000, 0).drain(Intent::Serve), []);
}

#[test]
fn no_marker_follows_the_snapshot_of_an_idle_log() {
    let mut leader = Leader::new();
    leader.hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Serve);
    let (begin, end) = (leader.end, leader.pass(0, 1).end);
    leader.recorder.on_action(begin, end);
    assert_eq!(leader.pass(60_000, 0).drain(Intent::Serve), []);
}

#[test]
fn a_marker_follows_soon_after_the_last_event_of_a_burst() {
    let mut leader = Leader::new();
    leader.hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Serve);
    assert_eq!(leader.pass(100, 3).drain(Intent::Serve), []);
    assert_eq!(leader.recorder.due(Intent::Serve, leader.now), leader.now + QUIET);
    assert_eq!(leader.pass(20, 0).drain(Intent::Serve).len(), 1);
}

#[test]
fn output_waits_from_when_another_build_has_caught_up_until_it_is_gone() {
    let mut leader = Leader::new();
    leader.hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Serve);
    leader.recorder.on_vote(vote(2, B, Position(0), 0), leader.now);
    assert_eq!(leader.drain(Intent::Serve), []);
    let entries = leader.hear(&[(2, B, 1)]).drain(Intent::Serve);
    assert!(matches!(entries[..], [Entry::Marker(it)] if it.holds));
    let entries = leader.hear(&[(0, A, 1), (2, B, 1)]).pass(0, 1).drain(Intent::Serve);
    assert!(matches!(entries[..], [Entry::Fingerprint(it), Entry::Marker(_)] if it.build == 0));
    assert!(!leader.recorder.allows(Intent::HandOver, leader.end, leader.now));
    let entries = leader.pass(1_000, 0).hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Serve);
    assert!(matches!(entries[..], [Entry::Fingerprint(it)] if it.build == A));
    assert!(!leader.recorder.is_holding());
}

#[test]
fn a_quorum_without_a_witness_needs_all_receipts_or_an_operator() {
    let hear = |leader: &mut Leader, member, has_receipt| {
        let vote =
            StateVote { is_witness: false, has_receipt, ..vote(member, A, leader.marker, 1) };
        leader.recorder.on_vote(vote, leader.now);
        leader.doubt()
    };
    let mut leader = Leader::new();
    hear(&mut leader, 0, true);
    assert_eq!(hear(&mut leader, 1, true), Some(Doubt::NoWitness));
    assert_eq!(hear(&mut leader, 2, true), None);
    assert_eq!(hear(&mut leader, 2, false), Some(Doubt::NoWitness));
    leader.recorder.waive_witness();
    assert_eq!(leader.doubt(), None);
}

#[test]
fn a_snapshot_waits_for_a_fingerprint_of_the_whole_log_but_not_for_ever() {
    let mut leader = Leader::new();
    let allows = |it: &Leader| it.recorder.allows(Intent::Snapshot, it.end, it.now);
    leader.hear(&[(0, A, 1), (1, A, 1)]).pass(0, 1).drain(Intent::Snapshot);
    assert!(!allows(&leader));
    leader.hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Snapshot);
    assert!(allows(&leader));
    let earlier = leader.marker;
    leader.pass(0, 1).drain(Intent::Snapshot);
    leader.pass(4_999, 0).recorder.on_vote(vote(1, A, earlier, 1), Nanos::from_millis(5_999));
    assert!(!allows(leader.hear(&[(0, A, 1)])));
    assert!(allows(leader.pass(1, 0)));
}

#[test]
fn only_a_new_typed_cluster_begins_with_the_newest_format_unheard() {
    let entries = |is_new, is_typed| {
        let own = StateVote { format: 0, is_new, is_typed, ..vote(0, A, Position(0), 0) };
        Leader::with(own).drain(Intent::Serve)
    };
    assert!(matches!(entries(true, true)[..], [Entry::Format, Entry::Marker(it)] if it.holds));
    assert_eq!((entries(false, true).len(), entries(true, false).len()), (0, 0));
}

#[test]
fn a_new_cluster_begins_with_no_format_that_a_member_lacks() {
    for newest_format in [4, 5, 6] {
        let own =
            StateVote { format: 0, newest_format: 6, is_new: true, ..vote(0, A, Position(0), 0) };
        let mut leader = Leader::with(StateVote { is_new: false, ..own });
        leader.recorder.on_vote(own, leader.now);
        leader.recorder.on_vote(StateVote { member_id: 1, newest_format, ..own }, leader.now);
        leader.recorder.begin_term(leader.now);
        let entries = leader.drain(Intent::Serve);
        assert!(matches!(entries[..], [_, Entry::Marker(it)] if it.format == newest_format));
    }
}

#[test]
fn a_cluster_stays_in_format_4_until_it_is_activated() {
    let mut leader = Leader::with(StateVote { newest_format: 8, ..vote(0, A, Position(0), 0) });
    assert!(matches!(leader.drain(Intent::Serve)[..], [Entry::Marker(it)] if it.format == 4));
    leader.recorder.activate();
    assert!(!leader.recorder.has_running_time());
    let entries = leader.drain(Intent::Serve);
    assert!(matches!(entries[..], [Entry::Format, Entry::Marker(it)] if it.format == 8));
    assert!(leader.recorder.has_running_time());
}
