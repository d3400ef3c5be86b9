//! Tests of a leader whose followers sync faster than it does: rule L5 of
//! docs/internals/election.md.

use consensus::{
    ArchiveInput, Control, ElectionState, Halt, Input, LeadershipTermId, MemberId, ModuleState,
    PeerAction, PeerMessage,
};
use wire::position::Position;

use crate::bench::{Bench, ONE, TWO, append, at, request};

/// A leader that has recorded its log up to 96, and has appended a message that ends at 192.
fn leader() -> (Bench, LeadershipTermId) {
    let mut bench = Bench::of_three(&[], 0, -1);
    let term = bench.lead();
    bench.published = 192;
    bench.core.handle(at(bench.ms), Input::Appended(Position(192)));
    (bench, term)
}

/// The commit position after the leader has written up to `written`, and `followers` have recorded
/// all that is published.
fn commit(bench: &mut Bench, term: LeadershipTermId, written: i64, followers: &[MemberId]) -> i64 {
    bench.core.handle(at(bench.ms), Input::Written(Position(written)));
    for &follower in followers {
        bench.receive(append(follower, term, bench.published));
    }
    bench.tick(1);
    bench.core.status().commit_position.0
}

#[test]
fn a_quorum_of_followers_commits_what_the_leader_has_written() {
    for (written, followers, expected) in
        [(192, &[ONE, TWO][..], 192), (96, &[ONE, TWO], 96), (192, &[ONE], 96)]
    {
        let (mut bench, term) = leader();
        assert_eq!(commit(&mut bench, term, written, followers), expected, "{followers:?}");
    }
}

#[test]
fn followers_learn_at_once_of_a_commit_that_takes_much_of_their_window() {
    for (length, expected) in [(16_352, 0), (16_384, 2)] {
        let (mut bench, term) = leader();
        bench.tick(2);
        commit(&mut bench, term, 192, &[ONE, TWO]);
        bench.peers();
        bench.published += length;
        bench.core.handle(at(bench.ms), Input::Appended(Position(bench.published)));
        bench.core.handle(at(bench.ms), Input::Written(Position(bench.published)));
        let mut sent = Vec::new();
        for follower in [ONE, TWO] {
            sent.extend(bench.receive(append(follower, term, bench.published)));
        }
        bench.tick(0);
        sent.extend(bench.peers());
        let is_commit = |it: &&_| {
            matches!(it, PeerAction::Send { message: PeerMessage::CommitPosition(_), .. })
        };
        assert_eq!(sent.iter().filter(is_commit).count(), expected, "{length}");
    }
}

#[test]
fn the_request_for_a_snapshot_waits_for_the_sync_of_the_leader() {
    let (mut bench, term) = leader();
    bench.core.handle(at(bench.ms), Input::Control(Control::Snapshot));
    assert_eq!(bench.log(), ["ClusterAction"]);
    assert_eq!(commit(&mut bench, term, 288, &[ONE, TWO]), 96);
    bench.record_all();
    assert_eq!(bench.core.status().commit_position, Position(288));
}

#[test]
fn a_request_may_follow_what_only_the_followers_have_recorded() {
    let (mut bench, term) = leader();
    assert_eq!(commit(&mut bench, term, 192, &[ONE, TWO]), 192);
    bench.core.handle(at(bench.ms), Input::Control(Control::Snapshot));
    assert_eq!(bench.log(), ["ClusterAction"]);
    // The core asserts its invariants when it closes the log.
    bench.receive(request(ONE, term.0 + 1, term.0, 192));
    assert_eq!(bench.core.status().commit_position, Position(192));
}

#[test]
fn an_abort_waits_for_the_sync_of_the_leader() {
    let (mut bench, term) = leader();
    bench.core.handle(at(bench.ms), Input::Control(Control::Abort));
    bench.log();
    assert_eq!(commit(&mut bench, term, 192, &[ONE, TWO]), 192);
    assert_ne!(bench.core.status().module_state, ModuleState::Terminating);
    bench.record_all();
    assert_eq!(bench.core.status().module_state, ModuleState::Terminating);
}

#[test]
fn a_former_leader_goes_on_only_if_its_archive_has_synced_what_is_committed() {
    let lost = Halt::RecordingLost { recorded: Position(0), committed: Position(192) };
    for (recorded, halt) in [(192, None), (96, Some(Halt::Storage)), (0, Some(lost))] {
        let (mut bench, term) = leader();
        assert_eq!(commit(&mut bench, term, 192, &[ONE, TWO]), 192);
        bench.receive(request(ONE, term.0 + 1, term.0, 192));
        assert_eq!(bench.core.status().election_state, ElectionState::Init);
        bench.on_archive(ArchiveInput::LogLeft { recorded: Position(recorded) });
        assert_eq!(bench.core.status().halted, halt.as_ref());
    }
}
