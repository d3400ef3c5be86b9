//! Tests of a member that lost a part of its log, and so has to follow the rules H1 to H4 in
//! docs/internals/election.md.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use crate::bench::{Bench, ONE, TWO, canvass, new_leadership_term, records, request, term};
use consensus::{
    ArchiveAction, ArchiveInput, ElectionState, Halt, Input, Loss, PeerAction, PeerMessage,
    Persist, Recovery,
};
use wire::position::Position;
use wire::time::Now;

/// Member 0 of three, which has lost its log from position 96 to 160. The lost part was in term 3.
fn lossy() -> Bench {
    lossy_with(3)
}

/// Like [`lossy`], for a member that has voted in the term `candidate`.
fn lossy_with(candidate: i64) -> Bench {
    let loss = Loss { cut: None, term: term(3), acknowledged: Position(160) };
    let recovery = Recovery {
        terms: records(&[(0, 0), (3, 64)]),
        candidate_term: term(candidate),
        recorded: Position(96),
        loss: Some(loss),
        ..Recovery::empty()
    };
    Bench::with(3, &recovery, |_| {})
}

/// How many votes and requests for votes these actions send.
fn votes(actions: &[PeerAction]) -> usize {
    let is_vote = |action: &&PeerAction| {
        let PeerAction::Send { message, .. } = action else { return false };
        matches!(message, PeerMessage::Vote(_) | PeerMessage::RequestVote(_))
    };
    actions.iter().filter(is_vote).count()
}

/// The current time of the fixture.
fn now(bench: &Bench) -> Now {
    crate::bench::at(bench.ms)
}

#[test]
fn h1_a_member_with_a_loss_neither_votes_nor_becomes_candidate() {
    let mut bench = lossy();
    for log_term in [0, 3, 9] {
        assert_eq!(votes(&bench.receive(request(ONE, 10 + log_term, log_term, 960))), 0);
    }
    for member in [ONE, TWO] {
        bench.receive(canvass(member, 0, 64));
    }
    for _ in 0..200 {
        bench.tick(1_000);
        assert_eq!(votes(&bench.peers()), 0);
        assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
    }
    // A member with the same log votes if it has lost nothing.
    let mut without_loss = Bench::of_three(&[(0, 0), (3, 64)], 96, 3);
    assert_eq!(votes(&without_loss.receive(request(ONE, 10, 3, 960))), 1);
}

#[test]
fn h1_reports_that_lead_to_different_votes_have_different_digests() {
    let after = |report: Option<i64>| {
        let mut bench = lossy();
        if let Some(end) = report {
            bench.receive(canvass(TWO, 3, end));
        }
        let mut digest = Vec::new();
        bench.core.digest(false, &|id| id, &mut |word| digest.push(word));
        (digest, votes(&bench.receive(request(ONE, 4, 3, 192))))
    };
    // Each of these logs is newer than what the member has left.
    let [none, lost, equal, newer] = [None, Some(160), Some(192), Some(224)].map(after);
    assert_eq!([none.1, lost.1, equal.1, newer.1], [0, 1, 1, 0]);
    assert!(none.0 != equal.0 && none.0 != newer.0 && equal.0 != newer.0 && lost.0 != equal.0);
    assert_eq!(after(Some(128)), lost);
}

#[test]
fn h1_a_leader_below_the_promise_is_refused_without_a_candidacy() {
    // A vote in term 5 is a promise to follow no leader of a lower term (V1). The member requests
    // votes in term 6 to force an election (V2). The request names an empty log, so that no member
    // votes for this one.
    let mut bench = lossy_with(5);
    let actions = bench.receive(new_leadership_term(&[(0, 0), (3, 64), (4, 96)], 4, 3));
    let vote_request = actions.iter().find_map(|action| match action {
        PeerAction::Send { message: PeerMessage::RequestVote(m), .. } => Some(*m),
        _ => None,
    });
    let vote_request = vote_request.expect("the member requests votes");
    assert_eq!(
        (vote_request.log_leadership_term_id, vote_request.log_position),
        (term(-1), Position(0))
    );
    assert_eq!(vote_request.candidate_term_id, term(6));
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
}

#[test]
fn h2_in_the_last_term_of_the_lost_log_everything_acknowledged_must_be_recovered() {
    let table = [(0, 0), (3, 64)];
    let mut bench = lossy();
    bench.follow_leader(&table, 3, 128);
    assert_eq!(bench.core.status().election_state, ElectionState::Closed);
    assert!(bench.core.status().loss.is_some(), "160 bytes were acknowledged, 128 are recorded");
    bench.core.handle(now(&bench), Input::Recorded(Position(160)));
    bench.tick(1);
    assert_eq!(bench.core.status().loss, None);
    assert!(bench.peers().contains(&PeerAction::Persist(Persist::Regained)));
}

#[test]
fn h2_in_a_later_term_the_log_of_its_leader_is_enough() {
    let table = [(0, 0), (3, 64), (4, 96)];
    let mut bench = lossy();
    // The member compares its terms with those of the leader (F1).
    bench.receive(new_leadership_term(&table, 4, 3));
    bench.receive(new_leadership_term(&table, 4, 2));
    bench.follow_leader(&table, 4, 128);
    assert_eq!(bench.core.status().election_state, ElectionState::Closed);
    assert_eq!(bench.core.status().loss, None);
}

#[test]
fn h3_the_loss_is_durable_before_the_log_and_its_terms_are_truncated() {
    let mut bench = Bench::of_three(&[(0, 0), (3, 64), (5, 128)], 160, 7);
    bench.peers();
    bench.on_archive(ArchiveInput::Rotten { position: Position(96) });
    assert_eq!(bench.archive(), [], "an action before the loss is durable");
    let loss = Loss { cut: Some(Position(96)), term: term(5), acknowledged: Position(160) };
    assert!(bench.peers().contains(&PeerAction::Persist(Persist::Loss(loss))));
    assert_eq!(bench.archive(), [ArchiveAction::LeaveLog]);
    // A second report of the same corruption changes nothing.
    bench.on_archive(ArchiveInput::Rotten { position: Position(96) });
    assert_eq!(bench.peers(), []);
    bench.on_archive(ArchiveInput::LogLeft { recorded: Position(160) });
    assert_eq!(bench.archive(), [ArchiveAction::Truncate { position: Position(96) }]);
    bench.on_archive(ArchiveInput::Truncated { position: Position(96) });
    assert_eq!(bench.core.status().append_position, Position(96));
    assert_eq!(bench.core.status().terms.last(), term(3));
    // `cut: None` means that the log is truncated. The loss itself remains.
    let loss = Loss { cut: None, ..loss };
    assert!(bench.peers().contains(&PeerAction::Persist(Persist::Loss(loss))));
    assert_eq!(votes(&bench.receive(request(ONE, 8, 9, 960))), 0);
}

#[test]
fn of_two_losses_the_one_with_the_newer_term_determines_the_recovery() {
    let loss = |cut: Option<i64>, term_id: i64, end| {
        let acknowledged = Position(end);
        Loss { cut: cut.map(Position), term: term(term_id), acknowledged }
    };
    let (older, newer) = (loss(None, 3, 160), loss(Some(64), 5, 96));
    assert_eq!(older.and(newer), loss(Some(64), 5, 96));
    assert_eq!(newer.and(older), loss(Some(64), 5, 96));
    // In the same term, the lower truncation and the higher end count.
    let (one, two) = (loss(Some(64), 5, 160), loss(Some(32), 5, 96));
    assert_eq!(one.and(two), loss(Some(32), 5, 160));
}

#[test]
fn h3_corruption_beyond_the_known_end_counts_while_the_log_is_closing() {
    let mut bench = Bench::of_three(&[(0, 0), (3, 64)], 160, 3);
    bench.receive(new_leadership_term(&[(0, 0), (3, 64)], 3, 3));
    bench.on_archive(ArchiveInput::Failed);
    bench.peers();
    bench.archive();
    assert_eq!(bench.core.status().election_state, ElectionState::Init);
    // The core knows of a log up to 160, but the archive has recorded it up to 224.
    bench.on_archive(ArchiveInput::Rotten { position: Position(192) });
    let loss = Loss { cut: Some(Position(192)), term: term(3), acknowledged: Position(160) };
    assert_eq!(bench.peers(), [PeerAction::Persist(Persist::Loss(loss))]);
    bench.on_archive(ArchiveInput::LogLeft { recorded: Position(224) });
    assert_eq!(bench.archive(), [ArchiveAction::Truncate { position: Position(192) }]);
}

#[test]
fn h4_a_followed_term_binds_even_if_its_record_was_lost() {
    let mut bench = Bench::of_three(&[(0, 0), (3, 64)], 160, 3);
    let table = [(0, 0), (3, 64), (5, 160)];
    bench.receive(new_leadership_term(&table, 5, 3));
    bench.receive(new_leadership_term(&table, 5, 2));
    assert_eq!(bench.core.status().terms.last(), term(5));
    bench.on_archive(ArchiveInput::Rotten { position: Position(96) });
    bench.peers();
    bench.on_archive(ArchiveInput::LogLeft { recorded: Position(160) });
    bench.on_archive(ArchiveInput::Truncated { position: Position(96) });
    // The record of term 5 is lost, but the member still refuses the leader of term 4.
    assert_eq!(bench.core.status().terms.last(), term(3));
    bench.receive(new_leadership_term(&[(0, 0), (3, 64), (4, 160)], 4, 3));
    assert_eq!(bench.core.status().counters.promises_kept, 1);
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
}

#[test]
fn a_member_with_a_corrupt_log_stops_if_the_others_are_no_quorum() {
    // The only member of its cluster.
    let mut bench = Bench::single();
    bench.on_archive(ArchiveInput::Rotten { position: Position(32) });
    let (position, recorded) = (Position(32), bench.core.status().append_position);
    assert_eq!(bench.core.status().halted, Some(&Halt::LogRotten { position, recorded }));
}
