//! Tests of changes of the member list, and of replaced disks. docs/internals/safety.md
//! explains incarnations and settled memberships.

#![allow(clippy::unwrap_used, clippy::print_stdout)] // Helpers of tests.

use crate::bench::{Bench, ONE, TWO, canvass, request, term, votes};
use crate::world::node::Disk;
use crate::world::{Faults, World};
use consensus::{
    ArchiveInput, ElectionState, Incarnation, Introduction, KnownMemberships, MemberId, Membership,
    Recovery, Rules, Seat,
};

/// Number of nodes in the simulation. Not all of them are members.
const ALL: usize = 5;

/// Range of seeds for a test, `default` of them unless the environment variable `CONSENSUS_SEEDS`
/// is set. For a longer run: `CONSENSUS_SEEDS=5000 cargo test -p coracle-consensus`.
fn seeds(default: u64) -> std::ops::Range<u64> {
    let read = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let first = read("CONSENSUS_FIRST").unwrap_or(0);
    first..first + read("CONSENSUS_SEEDS").unwrap_or(default)
}

/// A cluster of these members. All nodes have empty disks, each with its own incarnation, and only
/// the members are started.
fn cluster(seed: u64, members: &[usize]) -> World {
    let mut world = World::new(seed, ALL, Rules::default());
    for index in 0..ALL {
        world.next_incarnation += 1;
        world.reconfigure(index, members);
        world.nodes[index].disk = Disk::empty(Incarnation(world.next_incarnation));
    }
    world
}

/// Restarts all members with the new list, one after the other in random order, with random pauses.
/// A removed member runs with the old list until its turn, and then stops.
fn change(world: &mut World, from: &[usize], to: &[usize]) {
    let mut order: Vec<usize> =
        (0..ALL).filter(|it| from.contains(it) || to.contains(it)).collect();
    for at in (1..order.len()).rev() {
        let other = world.dice.below(at as u64 + 1) as usize;
        order.swap(at, other);
    }
    for index in order {
        world.reconfigure(index, to);
        let steps = [0, 10, 200, 600][world.dice.below(4) as usize];
        world.run_steps(steps);
    }
}

/// The members of the settled membership, as far as member `index` knows. Tests wait until all new
/// members know the new membership, because the old members may stop only then.
fn settled(world: &World, index: usize) -> Vec<usize> {
    let known = world.nodes[index].core.as_ref().map(|core| core.status().introduction().known);
    let settled = known.and_then(|known| known.settled);
    settled.iter().flat_map(|it| &it.seats).map(|seat| seat.member.0 as usize).collect()
}

#[test]
fn a_cluster_grows_and_shrinks_without_loss_in_any_order() {
    // Successive member lists.
    let lists: [&[usize]; 6] =
        [&[0], &[0, 1, 2], &[0, 1, 2, 3, 4], &[0, 2, 3, 4], &[2, 3, 4], &[3, 4]];
    let mut committed = 0;
    for seed in seeds(25) {
        let mut world = cluster(seed, lists[0]);
        let has_faults = seed % 2 == 1;
        world.must_converge(3_000);
        for pair in lists.windows(2) {
            if has_faults {
                world.faults =
                    Faults { torn_one_in: 60, loss_one_in: 20, delay_steps: 4, ..Faults::NONE };
            }
            change(&mut world, pair[0], pair[1]);
            world.heal();
            world.must_converge(6_000);
            let is_settled = (0..3_000).any(|_| {
                world.run_step();
                pair[1].iter().all(|&index| settled(&world, index) == pair[1])
            });
            let change = format!("seed {seed}, from {:?} to {:?}", pair[0], pair[1]);
            assert_eq!(world.check.violation, None, "{change}");
            assert!(is_settled, "{change}");
        }
        committed += world.check.committed.len();
    }
    assert!(committed > 1_000, "{committed}");
}

/// Member 0 was the only member. It restarts with the new members 1 and 2, which elect it. In each
/// run, the new members are cut off from member 0 after another delay. Until the new membership is
/// settled, they may lack the log of member 0. So they must not elect one of themselves, because
/// that leader could lack committed messages.
#[test]
fn new_members_do_not_continue_without_the_member_that_has_the_log() {
    // How often the new members were cut off before the new membership was settled.
    let mut cuts = 0;
    // `delay` is a number of steps.
    for delay in 0..60 {
        let mut world = cluster(delay, &[0]);
        world.must_converge(3_000);
        let term = world.nodes[0].term();
        (0..3).for_each(|index| world.reconfigure(index, &[0, 1, 2]));
        let is_elected = (0..3_000).any(|_| {
            world.run_step();
            world.nodes[0].term() > term
        });
        assert!(is_elected);
        world.run_steps(delay);
        let is_settled = settled(&world, 0).len() == 3;
        for other in [1, 2] {
            (world.cut[0][other], world.cut[other][0]) = (true, true);
        }
        world.run_steps(3_000);
        assert_eq!(world.check.violation, None, "cut after {delay} steps");
        if !is_settled {
            cuts += 1;
            let mut cores = world.nodes[1..3].iter().filter_map(|node| node.core.as_ref());
            assert!(!cores.any(|core| core.status().is_leading), "cut after {delay} steps");
        }
        world.heal();
        world.must_converge(6_000);
        assert_eq!(world.check.violation, None, "cut after {delay} steps");
    }
    assert!(cuts > 10, "{cuts}");
}

#[test]
fn any_majority_with_members_of_aeron_elects() {
    for seed in seeds(40) {
        let mut world = cluster(seed, &[0, 1, 2]);
        // Like members of Aeron, these report no incarnation.
        world.silent = [vec![0], vec![0, 1], vec![0, 2], vec![1, 2]][seed as usize % 4].clone();
        world.must_converge(3_000);
        for _ in 0..8 {
            let index = world.dice.below(3) as usize;
            world.crash(index);
            // Stays down until `restart_at` is set again.
            world.nodes[index].restart_at = u64::MAX;
            // Some votes are lost, so some ballots fail.
            world.faults = Faults { loss_one_in: 3, delay_steps: 4, ..Faults::NONE };
            world.run_steps(400);
            world.heal();
            world.must_converge(3_000);
            assert_eq!(world.check.violation, None, "seed {seed} without member {index}");
            world.nodes[index].restart_at = world.step;
            world.must_converge(3_000);
            assert_eq!(world.check.violation, None, "seed {seed} with member {index}");
        }
    }
}

#[test]
fn two_members_without_logs_do_not_begin_without_the_third() {
    let mut world = cluster(5, &[0, 1, 2]);
    // Member 2 is not started yet.
    world.nodes[2].restart_at = u64::MAX;
    world.run_steps(3_000);
    assert_eq!(world.leader(), None);
    let core = world.nodes[0].core.as_ref().unwrap();
    let unheard = vec![MemberId(2)];
    assert_eq!(core.status().obstacle(), Some(consensus::Obstacle::NewCluster { unheard }));
    world.nodes[2].restart_at = world.step;
    world.must_converge(3_000);
    assert_eq!(world.check.violation, None);
}

#[test]
fn two_members_configured_as_a_new_cluster_begin_and_the_third_joins() {
    let mut world = cluster(5, &[0, 1, 2]);
    // Member 2 is not started yet.
    world.nodes[2].restart_at = u64::MAX;
    for node in &mut world.nodes {
        node.config.is_new_cluster = true;
    }
    world.run_steps(3_000);
    assert!(world.leader().is_some());
    assert!(world.check.committed.len() > 20);
    world.nodes[2].restart_at = world.step;
    world.must_converge(3_000);
    assert_eq!(world.check.violation, None);
}

/// Member 2 has another member list than members 0 and 1. Member 2 must not become a candidate. The
/// membership that it proposes would also count for members 0 and 1, and they could then elect no
/// leader without the vote of member 2.
#[test]
fn two_of_three_members_elect_although_the_third_has_another_list() {
    let lists: [&[usize]; 2] = [&[0, 1, 2, 3], &[1, 2]];
    for (seed, list) in (0..6).flat_map(|seed| lists.map(|list| (seed, list))) {
        let mut world = cluster(seed, &[0, 1, 2]);
        world.reconfigure(2, list);
        world.run_steps(3_000);
        assert_eq!(world.check.violation, None, "seed {seed}, {list:?}");
        assert!(world.leader().is_some_and(|leader| leader != 2), "seed {seed}, {list:?}");
        assert!(world.check.committed.len() > 20, "seed {seed}, {list:?}");
    }
}

/// Only member 0 still has its old disk. It may lack messages that the two others had committed.
#[test]
fn a_majority_of_replaced_disks_waits_for_an_operator() {
    let mut world = cluster(5, &[0, 1, 2]);
    world.must_converge(3_000);
    for index in [1, 2] {
        world.next_incarnation += 1;
        world.reconfigure(index, &[0, 1, 2]);
        world.nodes[index].disk = Disk::empty(Incarnation(world.next_incarnation));
    }
    world.run_steps(3_000);
    assert_eq!(world.leader(), None);
    let obstacle = world.nodes[0].core.as_ref().unwrap().status().obstacle();
    assert!(matches!(obstacle, Some(consensus::Obstacle::Majority { .. })), "{obstacle:?}");
}

/// The operator repairs the cluster with `coracle keep-log`: the member whose log is kept then
/// counts as the only member of the last membership.
#[test]
fn the_member_whose_log_is_kept_brings_the_cluster_back() {
    let mut world = cluster(5, &[0, 1, 2]);
    world.must_converge(3_000);
    for index in [1, 2] {
        world.next_incarnation += 1;
        world.reconfigure(index, &[0, 1, 2]);
        world.nodes[index].disk = Disk::empty(Incarnation(world.next_incarnation));
    }
    world.reconfigure(0, &[0, 1, 2]);
    let disk = &mut world.nodes[0].disk;
    disk.known = Some(KnownMemberships::alone(MemberId(0), disk.incarnation));
    world.must_converge(3_000);
    assert_eq!(world.check.violation, None);
}

/// A candidate first stores the proposed membership, and then its candidate term. After a crash
/// between the two, it restarts with another member list.
#[test]
fn a_candidate_makes_no_second_proposal_in_the_term_of_a_stored_one() {
    let membership = |since, by, members: i32| {
        let seat = |id| Seat { member: MemberId(id), incarnation: Incarnation(5) };
        Membership { since: term(since), by, seats: (0..members).map(seat).collect() }
    };
    let own = Some(MemberId(0));
    let known = KnownMemberships {
        settled: Some(membership(3, None, 3)),
        proposed: vec![membership(5, own, 5)],
    };
    let recovery = Recovery {
        candidate_term: term(4),
        incarnation: Incarnation(5),
        known: Some(known),
        ..Recovery::empty()
    };
    let mut bench = Bench::with(3, &recovery, |_| {});
    assert_eq!(bench.win_election(), term(6));
    let proposed = bench.core.status().introduction().known.proposed;
    assert_eq!(proposed, [membership(6, own, 3)], "the proposal of term 5 has ended");
}

/// Member 0 of three that were restored from a backup, and the introductions of the others. The
/// directories have the incarnation 5, and had the incarnation 4 before the restore.
fn restored_member() -> (Bench, [Introduction; 3]) {
    let membership = |by, incarnation| {
        let seat = |id| Seat { member: MemberId(id), incarnation: Incarnation(incarnation) };
        Membership { since: term(0), by, seats: (0..3).map(seat).collect() }
    };
    let known = Some(KnownMemberships::default());
    let recovery = Recovery { incarnation: Incarnation(5), known, ..Recovery::empty() };
    let bench = Bench::with(3, &recovery, |_| {});
    let restored = bench.core.status().introduction();
    let candidate =
        Introduction { membership: Some(membership(Some(MemberId(1)), 5)), ..restored.clone() };
    let known = KnownMemberships { settled: Some(membership(None, 4)), proposed: Vec::new() };
    let old = Introduction { incarnation: Incarnation(4), known, ..restored.clone() };
    (bench, [restored, candidate, old])
}

#[test]
fn a_restored_voter_does_not_store_the_membership_of_an_old_directory() {
    let (mut bench, [restored, candidate, old]) = restored_member();
    bench.introduce(MemberId(2), &old);
    bench.introduce(MemberId(1), &candidate);
    assert_eq!(votes(&bench.receive(request(MemberId(1), 0, -1, 0))), [false; 0]);
    assert_eq!(bench.core.status().introduction().known, KnownMemberships::default());
    bench.introduce(MemberId(2), &restored);
    assert_eq!(votes(&bench.receive(request(MemberId(1), 0, -1, 0))), [true]);
}

#[test]
fn a_restored_candidate_does_not_store_the_membership_of_an_old_directory() {
    let (mut bench, [restored, _, old]) = restored_member();
    for member in [MemberId(1), MemberId(2)] {
        bench.introduce(member, &restored);
        bench.receive(canvass(member, -1, 0));
    }
    assert_eq!(bench.core.status().election_state, ElectionState::Nominate);
    // A late message of the process that ran on the old directory.
    bench.introduce(MemberId(2), &old);
    bench.tick(1_000);
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
    assert_eq!(bench.core.status().introduction().known, KnownMemberships::default());
}

/// Member 0 leads three members whose directories have the incarnation 5. Member 2 introduces
/// itself with each of `reported`. Then member 0 stands in an election in which it hears only
/// member 1. Returns the directory that it proposes for member 2.
fn proposal_after(reported: &[i64]) -> Option<Incarnation> {
    let seat = |id| Seat { member: MemberId(id), incarnation: Incarnation(5) };
    let settled = Some(Membership { since: term(0), by: None, seats: (0..3).map(seat).collect() });
    let known = Some(KnownMemberships { settled, proposed: Vec::new() });
    let recovery = Recovery { incarnation: Incarnation(5), known, ..Recovery::empty() };
    let mut bench = Bench::with(3, &recovery, |_| {});
    let led_term = bench.lead();
    for &incarnation in reported {
        let (incarnation, own) = (Incarnation(incarnation), bench.core.status().introduction());
        bench.introduce(TWO, &Introduction { incarnation, membership: None, ..own });
    }
    // No follower reports any more, so the leader steps down.
    bench.tick(60_000);
    bench.archive();
    bench.on_archive(ArchiveInput::LogLeft { recorded: bench.core.status().append_position });
    bench.receive(canvass(ONE, led_term.0, 0));
    for _ in 0..100 {
        if bench.core.status().election_state == ElectionState::CandidateBallot {
            break;
        }
        bench.tick(500);
    }
    bench.core.status().introduction().membership.unwrap().incarnation_of(TWO)
}

/// No election waits for a member that has to replay the log. If a candidate left such a member
/// out, each new leader would begin another election to admit it.
#[test]
fn a_candidate_proposes_a_new_directory_that_it_has_heard_of_before_the_election() {
    assert_eq!(proposal_after(&[]), Some(Incarnation(5)));
    assert_eq!(proposal_after(&[6]), Some(Incarnation(6)));
    assert_eq!(proposal_after(&[6, 7]), Some(Incarnation(7)));
    assert_eq!(proposal_after(&[6, 5]), Some(Incarnation(5)), "its volume is mounted again");
}
