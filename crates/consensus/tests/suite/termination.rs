//! Tests of a leader that appended a shutdown to its log, but lost its leadership before the
//! shutdown was committed. The next leader either has the shutdown in its log or truncates it.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use crate::bench::{Bench, ONE, append, at, new_leadership_term, request};
use consensus::{
    Admit, ArchiveAction, ArchiveInput, ClusterSessionId, Control, ElectionState, Halt, Input,
    LeadershipTermId, ModuleState, PeerAction, PeerMessage, TerminationPosition,
};
use wire::position::Position;

/// Returns the former leader after it has closed its log, and the term in which it led. Its log
/// ends at `recorded`. The event of its term ends at 96, and the shutdown at 192. If `recorded` is
/// 96, the leader's archive had not recorded the shutdown yet.
fn deposed(recorded: i64) -> (Bench, LeadershipTermId) {
    let mut bench = Bench::of_three(&[], 0, -1);
    let led_term = bench.lead();
    bench.core.handle(at(bench.ms), Input::Control(Control::Shutdown));
    assert_eq!(bench.log(), ["ClusterAction"]);
    // A request for votes in a higher term ends the leadership.
    bench.receive(request(ONE, led_term.0 + 1, led_term.0, 960));
    assert_eq!(bench.core.status().election_state, ElectionState::Init);
    bench.peers();
    bench.archive();
    bench.on_archive(ArchiveInput::LogLeft { recorded: Position(recorded) });
    (bench, led_term)
}

#[test]
fn a_follower_does_not_terminate_if_the_shutdown_was_truncated() {
    let (mut bench, led_term) = deposed(192);
    // The next term begins at 96, so the log of its leader lacks the shutdown.
    let table = [(led_term.0, 0), (led_term.0 + 1, 96)];
    // The member compares its terms with those of the leader, from its newest term downwards. The
    // leader sends one answer for each compared term.
    bench.receive(new_leadership_term(&table, led_term.0 + 1, led_term.0));
    bench.receive(new_leadership_term(&table, led_term.0 + 1, led_term.0 - 1));
    assert_eq!(bench.archive(), [ArchiveAction::Truncate { position: Position(96) }]);
    bench.on_archive(ArchiveInput::Truncated { position: Position(96) });
    // After the truncation it compares them again.
    bench.receive(new_leadership_term(&table, led_term.0 + 1, led_term.0));
    bench.receive(new_leadership_term(&table, led_term.0 + 1, led_term.0 - 1));
    bench.follow_leader(&table, led_term.0 + 1, 288);
    assert_eq!(bench.core.status().election_state, ElectionState::Closed);
    assert_eq!(bench.core.status().commit_position, Position(288));
    assert_eq!(bench.core.status().module_state, ModuleState::Active);
}

#[test]
fn a_follower_terminates_if_the_next_leader_commits_the_shutdown() {
    let (mut bench, led_term) = deposed(192);
    let table = [(led_term.0, 0), (led_term.0 + 1, 192)];
    bench.receive(new_leadership_term(&table, led_term.0 + 1, led_term.0));
    bench.receive(new_leadership_term(&table, led_term.0 + 1, led_term.0 - 1));
    bench.receive(new_leadership_term(&table, led_term.0 + 1, led_term.0));
    let actions = bench.follow_leader(&table, led_term.0 + 1, 288);
    assert_eq!(bench.core.status().halted, Some(&Halt::Terminated));
    let is_ack = |action: &PeerAction| {
        matches!(action, PeerAction::Send { message: PeerMessage::TerminationAck(_), .. })
    };
    // Only a leader that has requested the termination gets an acknowledgement.
    assert!(!actions.iter().any(is_ack));
}

#[test]
fn a_member_that_leads_again_without_the_shutdown_accepts_messages() {
    let (mut bench, _) = deposed(96);
    let led_term = bench.lead();
    // `Drop` means that there is no session with this id. A leader that is shutting down would
    // return `Admit::Wait`.
    let admit = bench.core.admit(ClusterSessionId(1), led_term, at(bench.ms));
    assert_eq!(admit, Admit::Drop);
    bench.receive(append(ONE, led_term, 960));
    bench.tick(1);
    assert_eq!(bench.core.status().halted, None);
}

/// This member follows the next leader. That leader has the shutdown in its log, but fails before
/// the shutdown is committed. Then this member must begin an election instead of waiting for the
/// termination.
#[test]
fn a_termination_of_an_earlier_leader_does_not_prevent_elections() {
    let (mut bench, led_term) = deposed(192);
    let table = [(led_term.0, 0), (led_term.0 + 1, 192)];
    bench.receive(new_leadership_term(&table, led_term.0 + 1, led_term.0));
    bench.receive(new_leadership_term(&table, led_term.0 + 1, led_term.0 - 1));
    assert_eq!(bench.core.status().election_state, ElectionState::FollowerReplay);
    // The heartbeat timeout.
    bench.tick(10_000);
    assert_eq!(bench.core.status().election_state, ElectionState::Init);
}

#[test]
fn a_later_leader_may_request_another_termination() {
    let (mut bench, led_term) = deposed(192);
    let table = [(led_term.0, 0), (led_term.0 + 1, 192)];
    bench.receive(new_leadership_term(&table, led_term.0 + 1, led_term.0));
    bench.receive(new_leadership_term(&table, led_term.0 + 1, led_term.0 - 1));
    bench.receive(PeerMessage::TerminationPosition(TerminationPosition {
        leadership_term_id: LeadershipTermId(led_term.0 + 1),
        log_position: Position(288),
    }));
    let actions = bench.follow_leader(&table, led_term.0 + 1, 288);
    assert_eq!(bench.core.status().halted, Some(&Halt::Terminated));
    let ended = actions.into_iter().any(|action| {
        matches!(action, PeerAction::Send { to: ONE, message: PeerMessage::TerminationAck(m) }
            if m.log_position == Position(288))
    });
    assert!(ended);
}
