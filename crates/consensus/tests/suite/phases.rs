//! Tests of a single consensus core: which actions follow from each message. Names and comments
//! refer to the rules P1 to V3 in docs/internals/election.md.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use crate::bench::{
    Bench, ONE, TWO, append, at, canvass, canvassed, new_leadership_term, records, request, term,
    vote, votes,
};
use consensus::{
    ArchiveAction, ArchiveInput, ClientAction, ClockNotice, CommitPosition, Control, CorrelationId,
    ElectionState, EventCode, Halt, Incarnation, Ingress, Input, KnownMemberships, LogAction,
    MemberId, Membership, ModuleState, NewLeadershipTerm, Outcome, PROPOSED_MAX, PeerAction,
    PeerMessage, Persist, RecordingId, Recovery, Seat, Toggle,
};
use wire::position::Position;
use wire::time::{EpochNanos, Nanos, Now};

#[test]
fn p1_a_vote_is_on_disk_before_it_is_sent() {
    let mut bench = Bench::of_three(&[], 0, -1);
    bench.peers();
    bench.core.handle(at(0), Input::Peer(request(ONE, 5, -1, 0)));
    let mut performed = 0;
    bench.core.drain_peers(|action| {
        performed += 1;
        assert!(matches!(action, PeerAction::Persist(Persist::CandidateTerm { .. })));
        Outcome::BackPressured
    });
    assert_eq!(performed, 1, "actions before the record is durable");
    assert_eq!(votes(&bench.peers()), [true]);
}

#[test]
fn no_second_vote_in_a_term_not_even_for_the_same_candidate() {
    let mut bench = Bench::of_three(&[], 0, -1);
    assert_eq!(votes(&bench.receive(request(ONE, 5, -1, 0))), [true]);
    assert_eq!(votes(&bench.receive(request(ONE, 5, -1, 0))), [false]);
    assert_eq!(votes(&bench.receive(request(TWO, 5, 9, 960))), [false]);
    assert_eq!(votes(&bench.receive(request(TWO, 6, -1, 0))), [true]);
}

#[test]
fn a_member_with_a_newer_log_votes_against_once_and_stores_the_term() {
    let mut bench = Bench::of_three(&[(0, 0), (1, 64)], 96, 1);
    assert_eq!(votes(&bench.receive(request(ONE, 2, 0, 960))), [false]);
    assert_eq!(votes(&bench.receive(request(ONE, 6, 1, 64))), [], "one veto is enough");
    // This log is as new, but the member has already stored term 6 as its candidate term.
    assert_eq!(votes(&bench.receive(request(TWO, 6, 1, 96))), [false]);
    assert_eq!(votes(&bench.receive(request(TWO, 7, 1, 96))), [true]);
}

#[test]
fn a_term_far_above_all_known_ones_is_refused_and_counted() {
    // The highest known term is -1, and the core accepts at most 2^20 more.
    let mut bench = Bench::of_three(&[], 0, -1);
    for far in [i64::MAX, 1 << 40, (1 << 20) + 1] {
        assert_eq!(bench.receive(request(ONE, far, -1, 0)), []);
    }
    assert_eq!(bench.core.status().counters.refused, 3);
    assert_eq!(bench.receive(request(MemberId(7), 1, -1, 0)), [], "no member of this cluster");
    assert_eq!(votes(&bench.receive(request(ONE, 1 << 19, -1, 0))), [true]);
}

#[test]
fn v1_a_leader_below_the_promise_is_refused_and_v2_forces_an_election() {
    let table = [(0, 0), (4, 64)];
    // The candidate term 5 was stored before the restart, so the leader of term 4 is refused.
    let mut bench = Bench::of_three(&[(0, 0)], 64, 5);
    let actions = bench.receive(new_leadership_term(&table, 4, 0));
    assert_eq!(bench.core.status().counters.promises_kept, 1);
    // The leader gets a report with a higher log term. All other members, including the leader, get
    // a vote request.
    assert_eq!(canvassed(&actions), [(5, 0)]);
    let requested_terms = actions.iter().filter_map(|action| match action {
        PeerAction::Send { message: PeerMessage::RequestVote(m), .. } => Some(m.candidate_term_id),
        _ => None,
    });
    assert_eq!(requested_terms.collect::<Vec<_>>(), [term(6), term(6)]);
    assert_eq!(bench.core.status().election_state, ElectionState::CandidateBallot);
}

#[test]
fn v1_own_nominations_do_not_bind() {
    let mut bench = Bench::of_three(&[(0, 0)], 64, 1);
    bench.receive(canvass(ONE, 0, 64));
    bench.receive(canvass(TWO, 0, 64));
    bench.tick(1);
    bench.tick(1_000);
    assert_eq!(bench.core.status().election_state, ElectionState::CandidateBallot);
    let is_request = |action: &PeerAction| {
        matches!(action, PeerAction::Send { message: PeerMessage::RequestVote(m), .. }
            if m.candidate_term_id == term(2))
    };
    // The ballot's time starts once the candidate term is durable.
    assert!(bench.peers().iter().any(is_request));
    bench.tick(1);
    bench.tick(2_000);
    // The member's own ballot in term 2 has failed. The member may still follow the leader of the
    // lower term 1.
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
    bench.receive(new_leadership_term(&[(0, 0), (1, 64)], 1, 0));
    bench.receive(new_leadership_term(&[(0, 0), (1, 64)], 1, -1));
    assert_eq!(bench.core.status().leader, Some(ONE));
}

#[test]
fn v2_a_member_that_is_not_the_appointed_leader_forces_an_election_and_accepts_no_votes() {
    let recovery = Recovery {
        terms: records(&[(0, 0)]),
        candidate_term: term(5),
        recorded: Position(64),
        ..Recovery::empty()
    };
    let mut bench = Bench::with(3, &recovery, |config| config.appointed_leader = Some(ONE));
    let actions = bench.receive(new_leadership_term(&[(0, 0), (4, 64)], 4, 0));
    let is_request = |action: &&PeerAction| {
        matches!(action, PeerAction::Send { message: PeerMessage::RequestVote(m), .. }
            if m.candidate_term_id == term(6) && m.log_leadership_term_id == term(-1))
    };
    assert_eq!(actions.iter().filter(is_request).count(), 2);
    for member in [ONE, TWO] {
        bench.receive(vote(member, term(6)));
    }
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
}

#[test]
fn v3_a_leader_of_an_older_term_gets_the_true_position() {
    let mut bench = Bench::of_three(&[(0, 0), (7, 64)], 96, 0);
    assert_eq!(canvassed(&bench.receive(new_leadership_term(&[(0, 0), (3, 32)], 3, 0))), [(7, 96)]);
    let commit = PeerMessage::CommitPosition(CommitPosition {
        leadership_term_id: term(3),
        log_position: Position(32),
        leader_member_id: ONE,
    });
    assert_eq!(canvassed(&bench.receive(commit)), [(7, 96)]);
}

#[test]
fn f1_the_log_is_truncated_where_the_term_tables_diverge() {
    let ours = [(0, 0), (1, 64), (3, 96)];
    let theirs = [(0, 0), (1, 64), (2, 96), (4, 128), (5, 192)];
    let mut bench = Bench::of_three(&ours, 160, -1);
    bench.archive();
    // The core compares the bases of its own terms with the leader's, from its newest term down. To
    // get the leader's base of term 3, the core reports the log term 2. The leader then answers
    // with the term that follows term 2 in the leader's log.
    assert_eq!(canvassed(&bench.receive(new_leadership_term(&theirs, 5, 3))), [(2, 0)]);
    assert_eq!(canvassed(&bench.receive(new_leadership_term(&theirs, 5, 2))), [(1, 0)]);
    assert_eq!(canvassed(&bench.receive(new_leadership_term(&theirs, 5, 1))), [(0, 0)]);
    assert_eq!(canvassed(&bench.receive(new_leadership_term(&theirs, 5, 0))), []);
    assert_eq!(bench.archive(), [ArchiveAction::Truncate { position: Position(96) }]);
    assert_eq!(bench.peers(), [], "P3: terms are dropped only after the truncation");
    bench.on_archive(ArchiveInput::Truncated { position: Position(96) });
    let dropped = PeerAction::Persist(Persist::DropTerms { from: term(2) });
    assert_eq!(bench.peers().first(), Some(&dropped), "the empty term 2 is dropped too");
    assert_eq!(bench.core.status().append_position, Position(96));
}

#[test]
fn f1_the_comparison_starts_again_when_the_leaders_term_changes() {
    let ours = [(0, 0), (1, 64), (3, 96)];
    let mut bench = Bench::of_three(&ours, 160, -1);
    bench.receive(new_leadership_term(&[(0, 0), (1, 64), (5, 128)], 5, 3));
    assert_eq!(
        canvassed(&bench.receive(new_leadership_term(&[(0, 0), (1, 64), (6, 128)], 6, 3))),
        [(2, 0)]
    );
}

#[test]
fn f2_an_older_term_is_recorded_before_its_data_is_copied() {
    let theirs = [(0, 0), (1, 64), (2, 128)];
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    bench.archive();
    bench.receive(new_leadership_term(&theirs, 2, 0));
    bench.core.handle(at(0), Input::Peer(new_leadership_term(&theirs, 2, -1)));
    assert_eq!(bench.archive(), [], "an action before the record is durable");
    let record = Persist::Term { term: term(1), base: Position(64), gap_from: term(1) };
    assert!(bench.peers().contains(&PeerAction::Persist(record)));
    let stop = Position(128);
    let leader_recording_id = RecordingId(4);
    let copy = ArchiveAction::Replicate { from_member: ONE, leader_recording_id, stop };
    assert_eq!(bench.archive(), [copy]);
}

/// Five older terms with entries, an empty one, and the leader's.
const MANY_TERMS: [(i64, i64); 6] = [(0, 0), (1, 64), (2, 128), (4, 192), (5, 256), (6, 320)];

/// Answers each request of an empty member twice, and returns the ends of the copies that begin.
fn list_terms(bench: &mut Bench) -> Vec<i64> {
    let mut requests = std::collections::VecDeque::from([-1]);
    while let Some(log_term) = requests.pop_front() {
        let answer = || new_leadership_term(&MANY_TERMS, 6, log_term);
        let actions = [bench.receive(answer()), bench.receive(answer())].concat();
        requests.extend(canvassed(&actions).iter().map(|&(term, _)| term));
    }
    let stop = |action: ArchiveAction| match action {
        ArchiveAction::Replicate { stop, .. } => Some(stop.0),
        _ => None,
    };
    bench.archive().into_iter().filter_map(stop).collect()
}

#[test]
fn f2_one_copy_covers_all_older_terms() {
    let mut bench = Bench::of_three(&[], 0, -1);
    assert_eq!(list_terms(&mut bench), [320]);
    assert_eq!(bench.core.status().terms.records(), records(&MANY_TERMS[..5]));
}

#[test]
fn p3_terms_that_a_copy_did_not_reach_are_dropped() {
    let mut bench = Bench::of_three(&[], 0, -1);
    list_terms(&mut bench);
    let end = Position(160);
    bench.on_archive(ArchiveInput::Replicated { position: end });
    bench.on_archive(ArchiveInput::LogLeft { recorded: end });
    let actions = bench.peers();
    assert!(actions.contains(&PeerAction::Persist(Persist::DropTerms { from: term(3) })));
    assert_eq!(canvassed(&actions).last(), Some(&(2, 160)));
}

#[test]
fn a_copy_that_ended_too_early_is_continued_after_a_pause() {
    let theirs = [(0, 0), (1, 64), (2, 128)];
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    // Whether the core begins a copy after these answers of the leader.
    let copies = |bench: &mut Bench, log_terms: [i64; 2]| {
        for log_term in log_terms {
            bench.receive(new_leadership_term(&theirs, 2, log_term));
        }
        bench.archive().iter().any(|action| matches!(action, ArchiveAction::Replicate { .. }))
    };
    assert!(copies(&mut bench, [0, -1]));
    // The copy should have ended at 128.
    let end = Position(96);
    bench.on_archive(ArchiveInput::Replicated { position: end });
    bench.on_archive(ArchiveInput::LogLeft { recorded: end });
    assert!(!copies(&mut bench, [1, 0]), "a copy without a pause");
    // The pause lasts for a status interval.
    bench.tick(100);
    assert!(copies(&mut bench, [1, 0]));
}

#[test]
fn a_new_leader_announces_the_recording_from_which_followers_can_copy() {
    let mut bench = Bench::of_three(&[], 0, -1);
    // The recording began with a copy of the former leader's log.
    bench.core.handle(at(bench.ms), Input::RecordingId(RecordingId(7)));
    bench.win_election();
    bench.peers();
    bench.on_archive(ArchiveInput::PublicationReady { session_id: 9 });
    let actions = bench.peers();
    let announced = actions.iter().filter_map(|action| match action {
        PeerAction::Send { message: PeerMessage::NewLeadershipTerm(m), .. } => {
            Some(m.leader_recording_id)
        }
        _ => None,
    });
    assert_eq!(announced.collect::<Vec<_>>(), [RecordingId(7); 2]);
}

#[test]
fn f3_the_adopted_term_is_recorded_before_an_append_position_of_it() {
    let theirs = [(0, 0), (4, 64)];
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    bench.receive(new_leadership_term(&theirs, 4, 0));
    let actions = bench.receive(new_leadership_term(&theirs, 4, -1));
    let record = Persist::Term { term: term(4), base: Position(64), gap_from: term(1) };
    let recorded = actions.iter().position(|action| *action == PeerAction::Persist(record.clone()));
    let reported = actions.iter().position(|action| {
        matches!(action, PeerAction::Send { message: PeerMessage::AppendPosition(m), .. }
            if m.leadership_term_id == term(4) && m.log_position == Position(64))
    });
    assert!(recorded.unwrap() < reported.unwrap());
}

#[test]
fn f4_a_commit_position_below_the_base_of_the_term_does_not_count() {
    let theirs = [(0, 0), (4, 64)];
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    bench.receive(new_leadership_term(&theirs, 4, 0));
    bench.receive(new_leadership_term(&theirs, 4, -1));
    assert_eq!(bench.core.status().election_state, ElectionState::FollowerReplay);
    let commit = |from, at_term, position| {
        PeerMessage::CommitPosition(CommitPosition {
            leadership_term_id: term(at_term),
            log_position: Position(position),
            leader_member_id: from,
        })
    };
    bench.archive();
    // From another member, from another term, and below the base of the leader's term.
    bench.receive(commit(TWO, 4, 64));
    bench.receive(commit(ONE, 3, 64));
    bench.receive(commit(ONE, 4, 32));
    assert_eq!(bench.archive(), []);
    bench.receive(commit(ONE, 4, 64));
    bench.tick(1);
    let replay = ArchiveAction::StartReplay { from: Position(0), to: Position(64) };
    assert_eq!(bench.archive(), [replay]);
}

#[test]
fn f5_committed_entries_are_never_truncated() {
    // With a snapshot at 128, everything up to there is committed.
    let recovery = Recovery {
        terms: records(&[(0, 0), (3, 96)]),
        recorded: Position(160),
        snapshot: Some((term(3), Position(128), 7)),
        ..Recovery::empty()
    };
    let mut bench = Bench::with(3, &recovery, |_| {});
    let theirs = [(0, 0), (4, 128), (5, 192)];
    bench.receive(new_leadership_term(&theirs, 5, 3));
    bench.receive(new_leadership_term(&theirs, 5, 2));
    bench.receive(new_leadership_term(&theirs, 5, 0));
    assert_eq!(
        bench.core.status().halted,
        Some(&Halt::CommittedCut {
            leader: ONE,
            term: term(5),
            position: Position(96),
            committed: Position(128),
        })
    );
    assert_eq!(bench.core.status().module_state, ModuleState::Closed);
}

#[test]
fn f6_a_leader_with_inconsistent_bases_is_refused() {
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    let PeerMessage::NewLeadershipTerm(good) = new_leadership_term(&[(0, 0), (4, 64)], 4, 0) else {
        return;
    };
    let bad = [
        NewLeadershipTerm { log_position: Position(32), ..good },
        NewLeadershipTerm { next_term_base_log_position: Some(Position(96)), ..good },
        NewLeadershipTerm { next_term_base_log_position: None, ..good },
        NewLeadershipTerm { next_leadership_term_id: Some(term(5)), ..good },
        NewLeadershipTerm { next_leadership_term_id: Some(term(0)), ..good },
        NewLeadershipTerm { term_base_log_position: Position(-32), ..good },
    ];
    for message in bad {
        assert_eq!(bench.receive(PeerMessage::NewLeadershipTerm(message)), [], "{message:?}");
    }
    assert_eq!(bench.core.status().counters.refused, 6);
}

#[test]
fn l1_the_term_is_recorded_before_the_publication_is_created() {
    let mut bench = Bench::of_three(&[], 0, -1);
    let led_term = bench.win_election();
    assert_eq!(bench.archive(), [], "an action before the record is durable");
    let record = Persist::Term { term: led_term, base: Position(0), gap_from: led_term };
    assert!(bench.peers().contains(&PeerAction::Persist(record)));
    assert_eq!(bench.archive(), [ArchiveAction::CreatePublication { position: Position(0) }]);
}

#[test]
fn l2_only_reports_from_the_leaders_term_count() {
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    let led_term = bench.win_election();
    bench.peers();
    bench.archive();
    bench.on_archive(ArchiveInput::PublicationReady { session_id: 9 });
    // Both reports are from older terms.
    bench.receive(canvass(ONE, 0, 960));
    bench.receive(append(TWO, term(led_term.0 - 1), 960));
    bench.tick(1);
    assert_eq!(bench.core.status().election_state, ElectionState::LeaderLogReplication);
    bench.receive(append(ONE, led_term, 64));
    bench.tick(1);
    assert_eq!(bench.core.status().election_state, ElectionState::LeaderReplay);
    let replay = ArchiveAction::StartReplay { from: Position(0), to: Position(64) };
    assert_eq!(bench.archive(), [replay]);
}

#[test]
fn l2_a_report_from_the_leaders_term_is_answered_and_counted() {
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    let led_term = bench.win_election();
    bench.peers();
    bench.on_archive(ArchiveInput::PublicationReady { session_id: 9 });
    let actions = bench.receive(canvass(TWO, led_term.0, 64));
    let answered = actions.iter().any(|action| {
        matches!(action, PeerAction::Send { to, message: PeerMessage::NewLeadershipTerm(m) }
            if *to == TWO && m.next_leadership_term_id.is_none())
    });
    assert!(answered);
    assert_eq!(bench.core.status().election_state, ElectionState::LeaderReplay);
}

#[test]
fn l4_leadership_ends_at_any_sign_of_a_higher_term() {
    let signs: [fn(i64) -> PeerMessage; 3] = [
        |led_term| request(ONE, led_term + 1, -1, 0),
        |led_term| canvass(ONE, led_term + 1, 0),
        |led_term| new_leadership_term(&[(led_term + 1, 0)], led_term + 1, led_term),
    ];
    for sign in signs {
        let mut bench = Bench::of_three(&[], 0, -1);
        let led_term = bench.win_election();
        bench.receive(sign(led_term.0));
        assert_eq!(bench.core.status().election_state, ElectionState::Init);
        assert!(bench.archive().contains(&ArchiveAction::LeaveLog));
    }
}

#[test]
fn l4_a_leader_without_an_active_quorum_steps_down() {
    let mut bench = Bench::of_three(&[], 0, -1);
    bench.win_election();
    // The heartbeat timeout is 10 s.
    bench.tick(9_999);
    assert_eq!(bench.core.status().election_state, ElectionState::LeaderLogReplication);
    bench.tick(1);
    assert_eq!(bench.core.status().election_state, ElectionState::Init);
}

#[test]
fn a_quorum_waits_for_the_missing_member_until_the_start_up_canvass_ends() {
    let mut bench = Bench::of_three(&[], 0, -1);
    bench.receive(canvass(ONE, -1, 0));
    // The startup canvass timeout is 60 s.
    bench.tick(59_999);
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
    bench.tick(1);
    assert_eq!(bench.core.status().election_state, ElectionState::Nominate);
}

#[test]
fn the_start_up_canvass_ends_when_a_member_with_an_older_log_asks_for_votes() {
    let mut bench = Bench::of_three(&[(0, 0)], 96, 0);
    bench.tick(20_000);
    bench.receive(canvass(ONE, 0, 0));
    bench.tick(1);
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
    bench.receive(request(ONE, 1, 0, 0));
    bench.tick(1);
    assert_eq!(bench.core.status().election_state, ElectionState::Nominate);
}

#[test]
fn other_candidates_leave_the_first_one_time_to_be_elected() {
    // The state of member 1 `ms` milliseconds after its nomination. All logs are equal, so of the
    // two members that run, the one with the lower id becomes candidate first.
    let after = |other: MemberId, ms| {
        let mut bench = Bench::with(3, &Recovery::empty(), |config| config.member_id = ONE);
        bench.receive(canvass(other, -1, 0));
        bench.tick(60_000);
        assert_eq!(bench.core.status().election_state, ElectionState::Nominate);
        bench.tick(ms);
        bench.core.status().election_state
    };
    // Member 1 is the first candidate. Because its node has just started, it still waits for two
    // status intervals.
    assert_eq!(after(TWO, 199), ElectionState::Nominate);
    assert_eq!(after(TWO, 200), ElectionState::CandidateBallot);
    // Member 1 is the second candidate. It waits for a random time between half an election timeout
    // and a whole one.
    assert_eq!(after(MemberId(0), 499), ElectionState::Nominate);
    assert_eq!(after(MemberId(0), 1_000), ElectionState::CandidateBallot);
}

#[test]
fn a_member_that_is_not_the_appointed_leader_never_nominates_itself() {
    let mut bench = Bench::with(3, &Recovery::empty(), |config| {
        config.appointed_leader = Some(TWO);
    });
    bench.receive(canvass(ONE, -1, 0));
    bench.receive(canvass(TWO, -1, 0));
    bench.tick(600_000);
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
}

#[test]
fn a_single_member_leads_after_many_elections_without_a_commit() {
    let (member, incarnation) = (MemberId(0), Incarnation(5));
    let proposal = |since| Membership {
        since: term(since),
        by: Some(member),
        seats: vec![Seat { member, incarnation }],
    };
    let count = PROPOSED_MAX as i64;
    let recovery = Recovery {
        candidate_term: term(count - 1),
        incarnation,
        known: Some(KnownMemberships {
            settled: None,
            proposed: (0..count).map(proposal).collect(),
        }),
        ..Recovery::empty()
    };
    let mut bench = Bench::with(1, &recovery, |_| {});
    bench.peers();
    assert_eq!(bench.core.status().halted, None);
    assert_eq!(bench.archive(), [ArchiveAction::CreatePublication { position: Position(0) }]);
}

#[test]
fn a_single_member_commits_what_it_has_recorded_and_no_more() {
    // Each event takes 96 bytes. The first one is that of the new term.
    let mut bench = Bench::single();
    assert_eq!(bench.core.status().commit_position, Position(96));
    bench.core.handle(at(bench.ms), Input::Control(Control::Suspend));
    assert_eq!(bench.log(), ["ClusterAction"]);
    bench.tick(1);
    assert_eq!(bench.core.status().commit_position, Position(96));
    bench.record_all();
    assert_eq!(bench.core.status().commit_position, Position(192));
    assert_eq!(bench.core.status().module_state, ModuleState::Suspended);
    bench.core.handle(at(bench.ms), Input::Control(Control::Resume));
    assert_eq!(bench.log(), ["ClusterAction"]);
    assert_eq!(bench.core.status().toggle, Toggle::Neutral);
    bench.tick(100_000);
    assert!(bench.core.status().is_leading, "a single member has lost its quorum");
}

#[test]
fn a_snapshot_is_recorded_once_it_is_complete_and_the_log_waits_for_it() {
    let mut bench = Bench::single();
    bench.core.handle(at(bench.ms), Input::Control(Control::Snapshot));
    assert_eq!(bench.log(), ["ClusterAction"]);
    assert_eq!(bench.archive(), [], "a snapshot before the commit");
    bench.record_all();
    let position = Position(192);
    assert_eq!(bench.archive(), [ArchiveAction::TakeSnapshot { position, term: term(0) }]);
    assert_eq!(bench.core.status().module_state, ModuleState::Snapshot);
    let recording_id = Some(RecordingId(8));
    bench.on_archive(ArchiveInput::SnapshotTaken { recording_id });
    let recorded = bench.peers().into_iter().any(|action| {
        matches!(action, PeerAction::Persist(Persist::Snapshot { position: at, module, .. })
            if at == position && module == RecordingId(8))
    });
    assert!(recorded);
    assert_eq!(bench.core.status().module_state, ModuleState::Active);
    assert_eq!(bench.core.status().toggle, Toggle::Neutral);
}

#[test]
fn a_failed_snapshot_leaves_no_record_and_the_cluster_continues() {
    let mut bench = Bench::single();
    bench.core.handle(at(bench.ms), Input::Control(Control::Snapshot));
    bench.log();
    bench.record_all();
    bench.peers();
    bench.on_archive(ArchiveInput::SnapshotTaken { recording_id: None });
    assert!(!bench.peers().iter().any(|action| matches!(action, PeerAction::Persist(_))));
    assert_eq!(bench.core.status().module_state, ModuleState::Active);
    assert_eq!(bench.core.status().toggle, Toggle::Neutral);
}

#[test]
fn a_shutdown_takes_a_snapshot_closes_the_term_and_ends() {
    let mut bench = Bench::single();
    bench.core.handle(at(bench.ms), Input::Control(Control::Shutdown));
    bench.log();
    bench.record_all();
    bench.on_archive(ArchiveInput::SnapshotTaken { recording_id: Some(RecordingId(8)) });
    bench.tick(1);
    assert_eq!(bench.core.status().halted, None, "the record of the snapshot is not durable yet");
    bench.peers();
    bench.tick(1);
    bench.tick(1);
    assert_eq!(bench.core.status().halted, Some(&Halt::Terminated));
    let end = PeerAction::Persist(Persist::EndTerm { term: term(0), end: Position(192) });
    assert!(bench.peers().contains(&end));
}

#[test]
fn an_abort_ends_without_a_snapshot() {
    let mut bench = Bench::single();
    bench.core.handle(at(bench.ms), Input::Control(Control::Abort));
    assert_eq!(bench.log(), Vec::<String>::new());
    bench.tick(1);
    bench.tick(1);
    assert_eq!(bench.core.status().halted, Some(&Halt::Terminated));
    assert!(!bench.archive().iter().any(|a| matches!(a, ArchiveAction::TakeSnapshot { .. })));
}

#[test]
fn a_member_that_does_not_lead_redirects_clients() {
    let mut bench = Bench::of_three(&[], 0, -1);
    let connect = Ingress::Connect {
        correlation_id: CorrelationId(5),
        response_stream_id: 102,
        // 0.3.0
        version: 768,
        response_channel: "aeron:udp?endpoint=client:1",
        credentials: b"",
    };
    bench.core.handle(at(0), Input::Ingress(connect));
    let mut codes = Vec::new();
    bench.peers();
    bench.core.drain_clients(|_, action| {
        if let ClientAction::Event { code, .. } = action {
            codes.push(*code);
        }
        Outcome::Done
    });
    assert_eq!(codes, [EventCode::Redirect]);
}

#[test]
fn log_time_advances_slower_after_the_wall_clock_was_set_back() {
    let mut bench = Bench::single();
    // Appends the event of a request, and returns its time in the log in milliseconds.
    let mut stamp = |now: Now, control| {
        let mut time = 0;
        bench.core.handle(now, Input::Tick);
        bench.core.handle(now, Input::Control(control));
        bench.core.drain_log(now, |action| {
            if let LogAction::ClusterAction { timestamp, .. } = action {
                time = *timestamp;
            }
            bench.published += 96;
            Outcome::Appended(Position(bench.published))
        });
        time
    };
    // Between these times, the wall clock is set back by 500 s.
    let before_step = Now { mono: Nanos::from_millis(9_000), epoch: EpochNanos(2_000_000_000_000) };
    let after_step = Now { mono: Nanos::from_millis(9_001), epoch: EpochNanos(1_500_000_000_000) };
    assert_eq!(stamp(before_step, Control::Suspend), 2_000_000);
    let eight_seconds_after_step =
        Now { mono: Nanos::from_millis(17_001), epoch: EpochNanos(1_508_000_000_000) };
    assert_eq!(stamp(after_step, Control::Resume), 2_000_000);
    // The time of the log advances by 7 s in 8 s, until the wall clock has caught up.
    assert_eq!(stamp(eight_seconds_after_step, Control::Suspend), 2_007_000);
    let step = ClockNotice::Step(Nanos(-500_001_000_000));
    assert_eq!(bench.core.poll_event(), Some(consensus::Event::Clock(step)));
}
