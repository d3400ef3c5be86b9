//! Tests of how long elections last: which timeouts grow after failed ballots, and which do not.
//! docs/internals/election.md, "Options" explains this.
//!
//! The configured election timeout is 1 s. A ballot lasts for this time at first, and twice as long
//! after each failed one, up to 10 s.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use crate::bench::{
    Bench, ONE, TWO, append, at, canvass, commit, new_leadership_term, request, term, vote,
};
use consensus::{
    ArchiveInput, ElectionState, Input, Introduction, LeadershipTermId, MemberId, Membership,
    PeerAction, PeerMessage, Recovery, Vote,
};
use wire::position::Position;

/// Lets the core become candidate and request votes. Returns the candidate term. The ballot has
/// just begun when this returns.
fn become_candidate(bench: &mut Bench) -> LeadershipTermId {
    bench.peers();
    for member in [ONE, TWO] {
        bench.core.handle(at(bench.ms), Input::Peer(canvass(member, -1, 0)));
    }
    bench.tick(1);
    // After failed ballots, the member waits for up to 10 s before it requests votes.
    bench.tick(10_000);
    assert_eq!(bench.core.status().election_state, ElectionState::CandidateBallot);
    let candidate_term = bench.peers().into_iter().find_map(|action| match action {
        PeerAction::Send { message: PeerMessage::RequestVote(m), .. } => Some(m.candidate_term_id),
        _ => None,
    });
    // The candidate term is durable now: this tick starts the timer of the ballot.
    bench.tick(1);
    candidate_term.unwrap()
}

#[test]
fn a_quorum_of_votes_wins_after_the_configured_time() {
    let mut bench = Bench::of_three(&[], 0, -1);
    for _ in 0..4 {
        become_candidate(&mut bench);
        bench.tick(10_000);
        assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
    }
    let term = become_candidate(&mut bench);
    bench.receive(vote(ONE, term));
    bench.tick(998);
    // The candidate still waits for the vote of member 2.
    assert_eq!(bench.core.status().election_state, ElectionState::CandidateBallot);
    bench.tick(2);
    assert_eq!(bench.core.status().election_state, ElectionState::LeaderLogReplication);
}

#[test]
fn a_ballot_without_enough_votes_lasts_longer_after_failed_ones() {
    let mut bench = Bench::of_three(&[], 0, -1);
    for span in [1_000, 2_000, 4_000, 8_000, 10_000, 10_000] {
        become_candidate(&mut bench);
        bench.tick(span - 2);
        assert_eq!(bench.core.status().election_state, ElectionState::CandidateBallot);
        bench.tick(2);
        assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
    }
}

#[test]
fn a_leader_that_canvasses_is_left_before_the_heartbeat_timeout() {
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    let table = [(0, 0), (1, 64)];
    bench.receive(new_leadership_term(&table, 1, 0));
    bench.receive(new_leadership_term(&table, 1, -1));
    assert_eq!(bench.core.status().leader, Some(ONE));
    bench.receive(canvass(ONE, 1, 64));
    // The message may be an old one: the leader has just sent a message of its term.
    assert_eq!(bench.core.status().leader, Some(ONE));
    // The leader has now sent nothing for two heartbeat intervals.
    bench.tick(400);
    bench.receive(canvass(ONE, 0, 64));
    bench.receive(canvass(TWO, 1, 64));
    // Neither report counts: the first has an older term, the second is from another member.
    assert_ne!(bench.core.status().election_state, ElectionState::Init);
    bench.receive(canvass(ONE, 1, 64));
    assert_eq!(bench.core.status().election_state, ElectionState::Init);
}

/// A follower after its election. Member 1 leads it in term 1, and has just sent a message.
fn follower() -> Bench {
    let table = [(0, 0), (1, 64)];
    let mut bench = Bench::of_three(&table, 64, -1);
    bench.follow_leader(&table, 1, 128);
    assert_eq!(bench.core.status().election_state, ElectionState::Closed);
    bench.receive(commit(ONE, 1, 128));
    bench
}

#[test]
fn a_refused_and_silent_leader_is_replaced_without_waiting_for_it() {
    let mut bench = follower();
    bench.core.handle(at(bench.ms), Input::PortUnreachable(ONE));
    bench.tick(19);
    assert_eq!(bench.core.status().election_state, ElectionState::Closed);
    bench.tick(1);
    assert_eq!(bench.core.status().election_state, ElectionState::Init);
    bench.on_archive(ArchiveInput::LogLeft { recorded: Position(128) });
    // Member 2 is the only other member that can answer.
    bench.receive(canvass(TWO, 1, 128));
    assert_eq!(bench.core.status().election_state, ElectionState::CandidateBallot);
    bench.receive(vote(TWO, term(2)));
    assert_eq!(bench.core.status().election_state, ElectionState::LeaderLogReplication);
}

/// A follower that has left its leader because messages to the leader were refused. The leader is
/// still running, so the member has joined it again.
fn follower_behind_a_firewall() -> Bench {
    let mut bench = follower();
    bench.core.handle(at(bench.ms), Input::PortUnreachable(ONE));
    bench.tick(20);
    assert_eq!(bench.core.status().election_state, ElectionState::Init);
    bench.on_archive(ArchiveInput::LogLeft { recorded: Position(128) });
    bench.follow_leader(&[(0, 0), (1, 64)], 1, 128);
    assert_eq!(bench.core.status().election_state, ElectionState::Closed);
    bench.receive(commit(ONE, 1, 128));
    bench
}

#[test]
fn a_refused_leader_that_sends_heartbeats_is_left_only_once() {
    let mut bench = follower_behind_a_firewall();
    bench.core.handle(at(bench.ms), Input::PortUnreachable(ONE));
    // One and a half heartbeat intervals are 300 ms.
    bench.tick(299);
    bench.receive(commit(ONE, 1, 128));
    // The refusal is older than this heartbeat, so only the heartbeat timeout of 10 s counts.
    bench.tick(9_999);
    assert_eq!(bench.core.status().election_state, ElectionState::Closed);
}

#[test]
fn a_refused_leader_on_a_busy_machine_has_more_time_for_its_next_heartbeat() {
    let mut bench = follower_behind_a_firewall();
    bench.tick(400);
    bench.receive(commit(ONE, 1, 128));
    bench.core.handle(at(bench.ms), Input::PortUnreachable(ONE));
    // A quarter more than the pause of 400 ms.
    bench.tick(499);
    assert_eq!(bench.core.status().election_state, ElectionState::Closed);
    bench.tick(1);
    assert_eq!(bench.core.status().election_state, ElectionState::Init);
}

#[test]
fn a_member_that_waits_before_its_ballot_reports_its_log_again_at_once() {
    let mut bench = Bench::with(3, &Recovery::empty(), |config| config.member_id = ONE);
    bench.tick(10);
    // Member 0 has the lower id. It may have entered the canvass only after the first report of
    // member 1, and becomes candidate at once when it gets a report.
    bench.receive(canvass(MemberId(0), -1, 0));
    let actions = bench.receive(canvass(TWO, -1, 0));
    assert_eq!(bench.core.status().election_state, ElectionState::Nominate);
    let is_report = |action: &&PeerAction| {
        matches!(action, PeerAction::Send { message: PeerMessage::CanvassPosition(_), .. })
    };
    assert_eq!(actions.iter().filter(is_report).count(), 2);
}

/// A member after four failed ballots, so that its next one may last for 10 s, the maximum.
fn after_failed_ballots() -> Bench {
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    for _ in 0..4 {
        become_candidate(&mut bench);
        bench.tick(10_000);
        assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
    }
    bench
}

#[test]
fn a_ballot_with_a_vote_against_it_ends_after_the_configured_time() {
    let mut bench = after_failed_ballots();
    let term = become_candidate(&mut bench);
    let PeerMessage::Vote(against) = vote(ONE, term) else { unreachable!() };
    bench.receive(PeerMessage::Vote(Vote { vote: false, ..against }));
    bench.tick(998);
    assert_eq!(bench.core.status().election_state, ElectionState::CandidateBallot);
    bench.tick(2);
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
}

#[test]
fn a_ballot_ends_after_the_configured_time_if_a_higher_term_was_requested() {
    let mut bench = after_failed_ballots();
    let term = become_candidate(&mut bench);
    // The other candidate has an older log, so it does not get this member's vote.
    bench.receive(request(ONE, term.0 + 1, -1, 0));
    assert_eq!(bench.core.status().election_state, ElectionState::CandidateBallot);
    // This vote no longer counts, because the member now knows a higher term.
    bench.receive(vote(TWO, term));
    bench.tick(1_000);
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
}

#[test]
fn a_ballot_ends_after_the_configured_time_if_a_candidate_missed_its_request() {
    let mut bench = after_failed_ballots();
    let term = become_candidate(&mut bench);
    // Member 1 requests votes in a lower term, so it has not received the request of this member.
    bench.receive(request(ONE, term.0 - 1, 0, 64));
    bench.tick(998);
    assert_eq!(bench.core.status().election_state, ElectionState::CandidateBallot);
    bench.tick(2);
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
}

/// The members that are asked for their votes in `term` when `ms` have passed.
fn asked_after(bench: &mut Bench, ms: i64, term: LeadershipTermId) -> Vec<MemberId> {
    bench.tick(ms);
    let asked = bench.peers().into_iter().filter_map(|action| match action {
        PeerAction::Send { to, message: PeerMessage::RequestVote(m) } => {
            assert_eq!(m.candidate_term_id, term);
            Some(to)
        }
        _ => None,
    });
    asked.collect()
}

#[test]
fn a_member_that_reports_instead_of_voting_is_asked_again() {
    for report in [canvass(ONE, -1, 0), append(ONE, term(0), 0)] {
        let mut bench = after_failed_ballots();
        let term = become_candidate(&mut bench);
        // A silent member may be syncing its vote.
        assert_eq!(asked_after(&mut bench, 1_500, term), []);
        bench.tick(500);
        bench.receive(report);
        assert_eq!(asked_after(&mut bench, 499, term), []);
        assert_eq!(asked_after(&mut bench, 1, term), [ONE]);
        bench.receive(vote(ONE, term));
        assert_eq!(bench.core.status().election_state, ElectionState::LeaderLogReplication);
    }
}

#[test]
fn nobody_is_asked_in_the_term_of_another_candidate() {
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    for _ in 0..2 {
        become_candidate(&mut bench);
        bench.tick(10_000);
    }
    let own = become_candidate(&mut bench);
    bench.tick(500);
    bench.receive(request(ONE, own.0 + 1, -1, 0));
    bench.receive(canvass(TWO, -1, 0));
    assert_eq!(asked_after(&mut bench, 500, own), []);
}

#[test]
fn the_refusal_of_a_repeated_request_takes_no_vote_back() {
    let mut bench = after_failed_ballots();
    let term = become_candidate(&mut bench);
    let PeerMessage::Vote(granted) = vote(ONE, term) else { unreachable!() };
    bench.receive(PeerMessage::Vote(granted));
    bench.receive(PeerMessage::Vote(Vote { vote: false, ..granted }));
    bench.tick(1_000);
    assert_eq!(bench.core.status().election_state, ElectionState::LeaderLogReplication);
}

/// Member 0 votes for member 1 in the next term. Member 1 then introduces itself as if its
/// candidate term were `lag` lower, with its proposal if it still `stands`.
fn vote_and_hear(bench: &mut Bench, lag: i64, stands: bool) {
    let own = bench.core.status().introduction();
    let since = own.candidate.0 + 1;
    let membership = Some(Membership::first(&[MemberId(0), ONE, TWO]));
    let candidate = Introduction { candidate: term(since), membership, ..own };
    bench.introduce(ONE, &candidate);
    bench.receive(request(ONE, since, 0, 64));
    let membership = candidate.membership.clone().filter(|_| stands);
    let later = Introduction { candidate: term(since - lag), membership, ..candidate };
    bench.introduce(ONE, &later);
    bench.tick(0);
}

/// How long member 0 stays in the ballot in which it has just voted, to the next 500 ms.
fn time_as_voter(bench: &mut Bench) -> i64 {
    let began = bench.ms;
    while bench.core.status().election_state == ElectionState::FollowerBallot {
        bench.tick(500);
    }
    bench.ms - began
}

#[test]
fn a_voter_leaves_a_ballot_that_its_candidate_has_abandoned_and_does_not_back_off() {
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    for whole_ballot in [1_000, 2_000] {
        vote_and_hear(&mut bench, 0, true);
        assert_eq!(time_as_voter(&mut bench), whole_ballot);
    }
    for _ in 0..3 {
        vote_and_hear(&mut bench, 0, false);
        assert_eq!(time_as_voter(&mut bench), 1_000);
    }
    vote_and_hear(&mut bench, 0, true);
    assert_eq!(time_as_voter(&mut bench), 4_000);
}

#[test]
fn a_report_from_before_the_request_does_not_end_a_ballot() {
    let mut bench = after_failed_ballots();
    vote_and_hear(&mut bench, 1, false);
    assert_eq!(time_as_voter(&mut bench), 10_000);
}

#[test]
fn failed_joins_under_a_serving_leader_do_not_lengthen_the_wait_for_that_leader() {
    let table = [(0, 0), (1, 64)];
    let recovery = Recovery {
        terms: crate::bench::records(&table),
        recorded: Position(64),
        ..Recovery::empty()
    };
    let mut bench = Bench::with(3, &recovery, |config| {
        config.timeouts.leader_heartbeat_timeout = wire::time::Nanos::from_millis(400);
    });
    for _ in 0..4 {
        bench.receive(new_leadership_term(&table, 1, 1));
        assert_eq!(bench.core.status().leader, Some(ONE));
        bench.on_archive(ArchiveInput::Failed);
        bench.on_archive(ArchiveInput::LogLeft { recorded: Position(64) });
    }
    bench.receive(new_leadership_term(&table, 1, 1));
    bench.receive(commit(ONE, 1, 128));
    bench.tick(399);
    assert_eq!(bench.core.status().leader, Some(ONE));
    bench.tick(1);
    assert_eq!(bench.core.status().election_state, ElectionState::Init);
}
