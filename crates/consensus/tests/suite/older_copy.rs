//! Tests of a member that starts from an older copy of its directory: the rules H5 and H6 of
//! docs/internals/election.md.

use consensus::{
    ElectionState, Incarnation, Input, Loss, MemberId, Observation, PeerAction, Persist, Recovery,
};
use wire::cluster::progress::{IN_SERVICE, ProgressReport};
use wire::position::Position;

use crate::bench::{Bench, ONE, TWO, append, at, canvass, records, request, term, votes};
use crate::progress::report;

/// Member 0 of three, whose log ends at 96 in term 3.
fn started(is_log_synced: bool) -> Bench {
    let recovery = Recovery {
        terms: records(&[(0, 0), (3, 64)]),
        candidate_term: term(3),
        recorded: Position(96),
        ..Recovery::empty()
    };
    Bench::with(3, &recovery, |config| config.is_log_synced = is_log_synced)
}

/// The report of a member without a leader, which knows that member 0 had this log in term 3.
fn reminder(from: MemberId, position: i64) -> ProgressReport {
    ProgressReport {
        leader_member_id: -1,
        flags: 0,
        receiver_incarnation: Incarnation::FIRST.0,
        receiver_candidate_term_id: 3,
        receiver_log_term_id: 3,
        receiver_log_position: position,
        ..report(from)
    }
}

fn receive(bench: &mut Bench, reports: &[ProgressReport]) {
    for &report in reports {
        bench.core.handle(at(bench.ms), Input::Progress(report));
    }
    bench.tick(1);
}

/// The report that member 0 sends next to this member.
fn next_report(bench: &mut Bench, to: MemberId) -> ProgressReport {
    bench.tick(400);
    bench.core.handle(at(bench.ms), Input::Observation(&Observation::default()));
    let mut sent = Vec::new();
    bench.core.drain_progress_reports(|id, report| sent.extend((id == to).then_some(report)));
    sent[0]
}

#[test]
fn h5_a_member_that_lacks_synced_entries_keeps_its_log_and_does_not_vote() {
    let mut bench = started(true);
    receive(&mut bench, &[reminder(ONE, 160), reminder(TWO, 96)]);
    let loss = Loss { cut: None, term: term(3), acknowledged: Position(160) };
    assert!(bench.peers().contains(&PeerAction::Persist(Persist::Loss(loss))));
    assert_eq!(bench.core.status().witness_of_loss, Some(ONE));
    assert_eq!((bench.archive(), bench.core.status().append_position), (vec![], Position(96)));
    assert_eq!(votes(&bench.receive(request(TWO, 4, 3, 160))), []);
}

#[test]
fn h5_nothing_is_lost_with_the_whole_log_another_directory_or_no_syncs() {
    let of_old_disk = ProgressReport { receiver_incarnation: 77, ..reminder(ONE, 160) };
    for (syncs, first) in
        [(true, reminder(ONE, 96)), (true, of_old_disk), (false, reminder(ONE, 160))]
    {
        let mut bench = started(syncs);
        receive(&mut bench, &[first, reminder(TWO, 64)]);
        assert_eq!(bench.core.status().loss, None);
        assert_eq!(votes(&bench.receive(request(TWO, 4, 3, 96))), [true]);
    }
}

#[test]
fn h5_a_forgotten_vote_is_not_given_again() {
    let mut bench = started(true);
    let knows_vote = ProgressReport { receiver_candidate_term_id: 5, ..reminder(ONE, 96) };
    receive(&mut bench, &[knows_vote, reminder(TWO, 96)]);
    assert_eq!(votes(&bench.receive(request(TWO, 5, 3, 96))), [false]);
    assert_eq!(votes(&bench.receive(request(TWO, 6, 3, 96))), [true]);
}

#[test]
fn h5_a_reminder_names_only_committed_entries() {
    let mut bench = Bench::of_three(&[(0, 0)], 64, 0);
    let led_term = bench.lead();
    let committed = bench.core.status().commit_position.0;
    bench.receive(append(TWO, led_term, committed + 96));
    let sent = next_report(&mut bench, TWO);
    assert_eq!((sent.receiver_log_term_id, sent.receiver_log_position), (led_term.0, committed));
    // The member reports a shorter log after its start.
    bench.receive(canvass(TWO, led_term.0, 64));
    assert_eq!(next_report(&mut bench, TWO).receiver_log_position, committed);
}

#[test]
fn h6_a_member_waits_for_the_reports_of_all_others_but_not_for_long() {
    let mut bench = started(true);
    receive(&mut bench, &[reminder(TWO, 96)]);
    assert_eq!(votes(&bench.receive(request(TWO, 4, 3, 96))), []);
    bench.tick(2_000);
    assert_eq!(votes(&bench.receive(request(TWO, 5, 3, 96))), [true]);
}

#[test]
fn h6_a_leader_in_service_ends_the_wait() {
    let mut bench = started(true);
    assert_eq!(bench.core.status().election_state, ElectionState::Init);
    let leader = ProgressReport { leader_member_id: 1, flags: IN_SERVICE, ..reminder(ONE, 96) };
    receive(&mut bench, &[leader]);
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
}

#[test]
fn h1_with_the_reports_of_all_members_a_loss_does_not_hinder_the_newest_log() {
    let mut bench = started(true);
    receive(&mut bench, &[reminder(ONE, 160), reminder(TWO, 96)]);
    bench.receive(canvass(TWO, 3, 192));
    assert_eq!(votes(&bench.receive(request(ONE, 4, 3, 160))), [], "member 2 has more");
    bench.receive(canvass(TWO, 3, 96));
    assert_eq!(votes(&bench.receive(request(ONE, 5, 3, 128))), [], "entries are missing");
    assert_eq!(votes(&bench.receive(request(ONE, 6, 3, 160))), [true]);
}
