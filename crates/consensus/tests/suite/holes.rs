//! Tests of members whose logs have holes: rules R1 to R6 in docs/internals/election.md.

use consensus::repair::{Hole, RepairRule, may_give, may_take};
use consensus::{
    ArchiveAction, ArchiveInput, Config, Consensus, ElectionState, Input, Loss, MemberId,
    NewLeadershipTerm, PeerAction, PeerMessage, Persist, Recovery, Rules,
};
use wire::cluster::progress::{IN_SERVICE, ProgressReport, Rank, StallCause};
use wire::position::Position;

use crate::bench::{
    Bench, ONE, TWO, at, canvass, canvassed, commit, new_leadership_term, records, request, term,
    votes,
};
use crate::world::{World, run_with_damage};

const TABLE: [(i64, i64); 2] = [(0, 0), (3, 64)];

fn set_holes(bench: &mut Bench, ranges: &[(i64, i64)]) {
    let hole = |&(from, to): &(i64, i64)| Hole::new(Position(from), Position(to));
    bench.core.handle(at(bench.ms), Input::Holes(&ranges.iter().map(hole).collect::<Vec<_>>()));
}

/// The directory of a member whose log has the terms of [`TABLE`], and ends at 160.
fn directory() -> Recovery {
    let (terms, recorded) = (records(&TABLE), Position(160));
    Recovery { terms, candidate_term: term(3), recorded, ..Recovery::empty() }
}

/// Member 0, which knows a hole before its first tick.
fn start(members: i32, recovery: &Recovery, hole: (i64, i64)) -> Bench {
    let mut config = Config::new(MemberId(0), (0..members).map(MemberId).collect());
    config.service_count = 0;
    let mut bench = Bench { core: Consensus::new(config, recovery, 1, at(0)), ms: 0, published: 0 };
    set_holes(&mut bench, &[hole]);
    bench.tick(0);
    bench
}

/// Member 0 of three, with a hole from 96 to 128.
fn damaged() -> Bench {
    start(3, &directory(), (96, 128))
}

/// Compares terms with the leader of term 4, which begins at `base`.
fn meet_leader(bench: &mut Bench, base: i64) {
    for log_term in [3, 2] {
        bench.receive(new_leadership_term(&[(0, 0), (3, 64), (4, base)], 4, log_term));
    }
}

/// The report of member 1 as the leader of term 3.
fn report_of_leader(sound_count: i32) -> ProgressReport {
    ProgressReport {
        leadership_term_id: 3,
        log_position: 128,
        service_position: 128,
        commit_wait_ns: 0,
        redirect_count: 0,
        member_id: 1,
        cluster_id: 0,
        leader_member_id: 1,
        stall: StallCause::None,
        rank: Rank::Fit,
        flags: IN_SERVICE,
        able_count: sound_count,
        sound_count,
        receiver_incarnation: 0,
        receiver_candidate_term_id: -1,
        receiver_log_term_id: -1,
        receiver_log_position: 0,
    }
}

/// The answer of the archive to `LeaveLog`, which must be its only action.
fn leave_log(bench: &mut Bench, recorded: i64) {
    bench.peers();
    assert_eq!(bench.archive(), [ArchiveAction::LeaveLog]);
    bench.on_archive(ArchiveInput::LogLeft { recorded: Position(recorded) });
}

#[test]
fn r1_and_r3_a_member_with_a_hole_keeps_its_log_and_is_no_candidate_until_the_repair() {
    let mut bench = damaged();
    for member in [ONE, TWO] {
        bench.receive(canvass(member, 3, 96));
    }
    for _ in 0..200 {
        bench.tick(1_000);
        assert!(bench.peers().iter().all(|it| matches!(it, PeerAction::Send { .. })));
        assert_eq!(
            (bench.core.status().election_state, bench.archive()),
            (ElectionState::Canvass, vec![])
        );
    }
    set_holes(&mut bench, &[]);
    bench.tick(1);
    bench.tick(200);
    assert_eq!(bench.core.status().election_state, ElectionState::CandidateBallot);
}

#[test]
fn r2_and_r3_it_votes_with_its_whole_end_and_never_against_a_candidate() {
    let mut bench = damaged();
    assert_eq!(votes(&bench.receive(request(ONE, 4, 3, 128))), [], "a shorter log");
    assert_eq!(votes(&bench.receive(request(TWO, 5, 3, 160))), [true]);
    assert_eq!(votes(&bench.receive(request(ONE, 5, 3, 160))), [], "a used term");
}

#[test]
fn r3_a_candidate_that_learns_of_a_hole_does_not_win() {
    let mut bench = Bench::of_three(&TABLE, 160, 3);
    for member in [ONE, TWO] {
        bench.receive(canvass(member, 3, 160));
    }
    bench.tick(1_000);
    assert_eq!(bench.core.status().election_state, ElectionState::CandidateBallot);
    set_holes(&mut bench, &[(96, 128)]);
    for member in [ONE, TWO] {
        bench.receive(crate::bench::vote(member, term(4)));
    }
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
}

#[test]
fn r3_a_leader_stays_with_a_hole_in_what_it_has_committed_and_leaves_with_a_later_one() {
    let mut bench = Bench::of_three(&TABLE, 160, 3);
    bench.lead();
    bench.archive();
    set_holes(&mut bench, &[(96, 128), (160, 256)]);
    assert!(bench.core.status().is_leading && bench.core.status().repair().needed_hole.is_none());
    bench.core.handle(at(bench.ms), Input::Appended(Position(352)));
    set_holes(&mut bench, &[(96, 128), (256, 352)]);
    leave_log(&mut bench, 352);
    assert_eq!(
        bench.core.status().repair().needed_hole,
        Some(Hole::new(Position(256), Position(352)))
    );
    assert_eq!(
        (bench.core.status().election_state, bench.archive()),
        (ElectionState::Canvass, vec![])
    );
}

#[test]
fn r4_under_a_leader_it_waits_without_a_timeout_and_acknowledges_nothing_from_the_hole_on() {
    let mut bench = damaged();
    meet_leader(&mut bench, 160);
    for _ in 0..200 {
        bench.receive(commit(ONE, 4, 160));
        bench.tick(1_000);
        let actions = bench.peers();
        assert_eq!((actions.len(), canvassed(&actions)), (1, vec![(3, 96)]));
        assert_eq!(
            (bench.core.status().repair().awaited_leader, bench.archive()),
            (Some(ONE), vec![])
        );
    }
    set_holes(&mut bench, &[]);
    meet_leader(&mut bench, 160);
    assert_eq!(
        (bench.core.status().repair().awaited_leader, bench.core.status().terms.last()),
        (None, term(4))
    );
}

#[test]
fn a_log_that_damage_has_made_longer_than_the_leaders_forces_an_election_if_a_quorum_is_sound() {
    let forces_election = |leader_end, sound_count| {
        let mut bench = start(3, &directory(), (128, 160));
        let PeerMessage::NewLeadershipTerm(message) = new_leadership_term(&TABLE, 3, 3) else {
            unreachable!()
        };
        let message = NewLeadershipTerm { log_position: Position(leader_end), ..message };
        for _ in 0..60 {
            bench.core.handle(at(bench.ms), Input::Progress(report_of_leader(sound_count)));
            bench.receive(PeerMessage::NewLeadershipTerm(message));
            bench.tick(1_000);
        }
        assert_eq!(bench.archive(), []);
        bench.core.status().candidate_term > term(3)
    };
    assert!(forces_election(128, 2));
    assert!(!forces_election(128, 1) && !forces_election(160, 2));
}

#[test]
fn r4_a_follower_in_service_leaves_the_log_for_a_hole_that_it_has_not_applied() {
    let mut bench = Bench::of_three(&TABLE, 160, 3);
    bench.follow_leader(&TABLE, 3, 192);
    bench.archive();
    bench.core.handle(at(bench.ms), Input::Recorded(Position(256)));
    set_holes(&mut bench, &[(96, 128)]);
    assert_eq!(bench.core.status().election_state, ElectionState::Closed);
    set_holes(&mut bench, &[(96, 128), (192, 224)]);
    leave_log(&mut bench, 256);
    assert_eq!(canvassed(&bench.peers()), [(3, 192)]);
}

#[test]
fn a_replay_that_has_ended_at_a_hole_continues_from_there_after_the_repair() {
    let mut bench = Bench::of_three(&TABLE, 160, 3);
    let meet = |bench: &mut Bench| {
        bench.receive(new_leadership_term(&TABLE, 3, 3));
        bench.receive(commit(ONE, 3, 160));
        bench.tick(1);
        bench.archive()
    };
    meet(&mut bench);
    bench.on_archive(ArchiveInput::ImageJoined { session_id: 5, position: Position(0) });
    bench.core.handle(at(bench.ms), Input::Consumed(Position(96)));
    bench.on_archive(ArchiveInput::ImageClosed { is_end_of_stream: true });
    set_holes(&mut bench, &[(96, 128)]);
    leave_log(&mut bench, 160);
    assert_eq!(meet(&mut bench), []);
    set_holes(&mut bench, &[]);
    let (from, to) = (Position(96), Position(160));
    assert_eq!(meet(&mut bench), [ArchiveAction::StartReplay { from, to }]);
}

#[test]
fn f1_cuts_a_hole_that_the_leader_never_had_and_no_piece_is_given_across_the_cut() {
    let mut bench = damaged();
    let before = bench.core.status().piece_claim(Position(64));
    meet_leader(&mut bench, 96);
    assert_eq!(bench.archive(), [ArchiveAction::Truncate { position: Position(96) }]);
    assert_eq!(bench.core.status().piece_claim(Position(64)), None);
    bench.on_archive(ArchiveInput::Truncated { position: Position(96) });
    assert_eq!((bench.core.status().repair().needed_hole, bench.core.status().loss), (None, None));
    let after = bench.core.status().piece_claim(Position(64));
    assert_eq!(may_give(term(3), before, after), None);
    assert_eq!(may_give(term(3), after, after), Some(Position(96)));
}

#[test]
fn r5_a_piece_has_the_term_of_both_logs_and_ends_with_it() {
    let bench = damaged();
    let claim = |position| bench.core.status().piece_claim(Position(position));
    assert_eq!(may_give(term(0), claim(32), claim(32)), Some(Position(64)));
    assert_eq!(may_take(term(0), claim(32)), Some(Position(64)));
    assert_eq!(may_give(term(3), claim(64), claim(64)), Some(Position(160)));
    assert_eq!(may_take(term(3), claim(64)), Some(Position(i64::MAX)));
    assert_eq!(
        (may_give(term(0), claim(64), claim(64)), may_take(term(0), claim(64))),
        (None, None)
    );
    assert_eq!((claim(-32), claim(160)), (None, None));
}

#[test]
fn r6_a_hole_is_given_up_only_under_a_leader_and_counts_as_a_loss() {
    let mut bench = damaged();
    bench.core.handle(at(bench.ms), Input::GiveUpHole);
    assert_eq!((bench.core.status().loss, bench.archive()), (None, vec![]));
    meet_leader(&mut bench, 160);
    bench.core.handle(at(bench.ms), Input::GiveUpHole);
    let loss = Loss { cut: Some(Position(96)), term: term(3), acknowledged: Position(160) };
    assert!(bench.peers().contains(&PeerAction::Persist(Persist::Loss(loss))));
    leave_log(&mut bench, 160);
    assert_eq!(bench.archive(), [ArchiveAction::Truncate { position: Position(96) }]);
    bench.on_archive(ArchiveInput::Truncated { position: Position(96) });
    assert_eq!(bench.core.status().repair().needed_hole, None);
}

#[test]
fn a_member_with_a_stored_loss_waits_for_the_repair_too_and_still_does_not_vote() {
    let loss = Some(Loss { cut: None, term: term(3), acknowledged: Position(320) });
    let mut bench = start(3, &Recovery { loss, ..directory() }, (96, 128));
    assert_eq!(votes(&bench.receive(request(TWO, 4, 3, 320))), []);
    meet_leader(&mut bench, 320);
    assert_eq!((bench.core.status().repair().awaited_leader, bench.archive()), (Some(ONE), vec![]));
    set_holes(&mut bench, &[]);
    assert_eq!(bench.core.status().loss, loss);
}

#[test]
fn a_stored_truncation_at_a_hole_is_not_carried_out() {
    let started = |acknowledged| {
        let loss = Loss { cut: Some(Position(96)), term: term(3), acknowledged };
        let mut bench = start(3, &Recovery { loss: Some(loss), ..directory() }, (96, 128));
        let first = bench.peers().remove(0);
        assert_eq!(bench.archive(), []);
        (first, votes(&bench.receive(request(TWO, 4, 3, 320))))
    };
    assert_eq!(started(Position(160)), (PeerAction::Persist(Persist::Regained), vec![true]));
    // The record also has an earlier loss, from which the member has not recovered.
    let loss = Loss { cut: None, term: term(3), acknowledged: Position(320) };
    assert_eq!(started(Position(320)), (PeerAction::Persist(Persist::Loss(loss)), vec![]));
}

#[test]
fn a_single_member_waits_for_a_needed_hole_and_leads_with_the_repaired_end() {
    let mut bench = start(1, &directory(), (128, 160));
    bench.tick(600_000);
    assert_eq!(
        (bench.core.status().halted, bench.core.status().election_state),
        (None, ElectionState::Canvass)
    );
    bench.core.handle(at(bench.ms), Input::RepairedEnd(Position(192)));
    set_holes(&mut bench, &[]);
    bench.peers();
    assert_eq!(bench.archive(), [ArchiveAction::CreatePublication { position: Position(192) }]);
}

#[test]
fn a_hole_that_the_snapshot_covers_changes_nothing_also_at_the_end_of_the_log() {
    let recovery = Recovery { snapshot: Some((term(3), Position(160), 0)), ..directory() };
    assert_eq!(start(1, &recovery, (96, 160)).core.status().role, consensus::Role::Leader);
    let mut bench = start(3, &recovery, (96, 160));
    assert_eq!(canvassed(&bench.peers()), [(3, 160)]);
    bench.lead();
}

#[test]
fn an_end_that_is_repaired_while_the_log_closes_replaces_the_earlier_one() {
    let mut bench = start(3, &directory(), (128, 160));
    bench.receive(new_leadership_term(&TABLE, 3, 3));
    bench.receive(commit(TWO, 4, 0));
    bench.core.handle(at(bench.ms), Input::RepairedEnd(Position(192)));
    set_holes(&mut bench, &[]);
    leave_log(&mut bench, 160);
    assert_eq!(bench.core.status().append_position, Position(192));
}

#[test]
fn a_term_that_may_begin_at_the_true_end_of_a_damaged_last_frame_counts_as_lost() {
    let terms = records(&[(0, 0), (3, 64), (5, 192)]);
    let recovery = Recovery { terms, candidate_term: term(5), ..directory() };
    let loss = Loss { cut: None, term: term(5), acknowledged: Position(192) };
    assert_eq!(start(3, &recovery, (128, 160)).core.status().loss, Some(loss));
    assert_eq!(start(3, &recovery, (96, 128)).core.status().loss, None, "the end is certain");
}

/// Three members that have served, and are then all down.
fn stopped_cluster() -> World {
    let mut world = World::new(11, 3, Rules::default());
    world.run_steps(1_000);
    world.workload = false;
    world.run_steps(100);
    for index in 0..3 {
        world.crash(index);
        world.nodes[index].disk.snapshot = None;
    }
    world.workload = true;
    world.heal();
    world
}

#[test]
fn three_members_with_holes_at_different_places_lose_nothing() {
    let mut world = stopped_cluster();
    (0..3).for_each(|index| world.nodes[index].disk.damaged.extend([20 + index, 90 - index]));
    world.must_converge(2_000);
    assert_eq!((world.check.violation, world.check.totals.repaired), (None, 6));
}

#[test]
fn members_wait_for_an_entry_that_is_damaged_everywhere_and_elect_soon_after_one_has_it() {
    let mut world = stopped_cluster();
    let length = world.nodes[0].disk.log.len();
    (0..3).for_each(|index| world.nodes[index].disk.damaged.extend([20]));
    world.run_steps(12_000);
    assert!(world.leader().is_none() && world.nodes.iter().all(|it| it.disk.log.len() == length));
    world.nodes[2].disk.damaged.clear();
    world.report_holes(2);
    // 3 s, in which the others also have to find the member that has the entry.
    world.must_converge(600);
    assert_eq!(world.check.violation, None);
}

#[test]
fn a_hole_in_entries_that_only_one_member_has_is_cut_only_after_both_others_have_elected() {
    let mut world = stopped_cluster();
    let log = &mut world.nodes[0].disk.log;
    let (length, last) = (log.len(), log.last().cloned().unwrap());
    log.push(crate::world::Entry { number: u64::MAX, ..last });
    world.nodes[0].disk.damaged.insert(length);
    world.nodes[2].restart_at = world.step + 12_000;
    world.run_steps(11_999);
    assert_eq!((world.leader(), world.nodes[0].disk.log.len()), (None, length + 1));
    world.must_converge(600);
    assert_eq!((world.check.violation, world.check.totals.repaired), (None, 0));
}

#[test]
fn runs_without_the_rules_for_holes_violate_an_invariant() {
    let rules = [
        (RepairRule::KeepLog, "R1"),
        (RepairRule::VoteWithWholeEnd, "I-4"),
        (RepairRule::SameTerm, "R5"),
    ];
    for (rule, invariant) in rules {
        let mut runs = (0..200).map(|seed| run_with_damage(seed, 3, Some(rule), 3_000).1);
        assert!(runs.any(|text| text.is_some_and(|it| it.starts_with(invariant))), "{rule:?}");
    }
}
