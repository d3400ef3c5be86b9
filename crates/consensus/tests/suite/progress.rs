//! Tests of a single consensus core: when it is stalled, when it gives way, and when it stands
//! aside (docs/internals/progress.md). The stall timeout is 1.2 s, that of services 5.2 s.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use crate::bench::{
    Bench, ONE, TWO, append, at, canvass, commit, records, request, term, vote, votes,
};
use consensus::{
    ArchiveInput, ElectionState, Input, LeadershipTermId, LogEvent, MemberId, Observation,
    PeerMessage, RecordingId, Recovery, Timeouts, Vote,
};
use wire::cluster::progress::{
    ABLE, GAVE_WAY, IN_SERVICE, MemberCondition, ProgressReport, Rank, StallCause,
};
use wire::position::Position;
use wire::time::Nanos;

/// A leader, and how far it and its followers are.
struct Leader {
    bench: Bench,
    term: LeadershipTermId,
    own: Observation,
    acknowledged: i64,
    is_follower_service_behind: bool,
    /// The followers that run, each with its report; `None` for a member of Aeron.
    followers: Vec<(MemberId, Option<ProgressReport>)>,
}

pub(crate) fn report(from: MemberId) -> ProgressReport {
    ProgressReport {
        leadership_term_id: 0,
        log_position: 0,
        service_position: 0,
        commit_wait_ns: 0,
        redirect_count: 0,
        member_id: from.0,
        cluster_id: 0,
        leader_member_id: 0,
        stall: StallCause::None,
        rank: Rank::Fit,
        flags: IN_SERVICE | ABLE,
        able_count: 1,
        sound_count: 3,
        receiver_incarnation: 0,
        receiver_candidate_term_id: -1,
        receiver_log_term_id: -1,
        receiver_log_position: 0,
    }
}

fn member(members: i32, recovery: &Recovery) -> Bench {
    Bench::with(members, recovery, |config| config.timeouts = Timeouts::fast())
}

impl Leader {
    fn new() -> Self {
        let mut bench = member(3, &Recovery::empty());
        let term = bench.lead();
        let mut own = Observation::default();
        own.service_position = Some(Position(bench.published));
        let followers = [ONE, TWO].map(|id| (id, Some(report(id)))).to_vec();
        let (acknowledged, is_follower_service_behind) = (bench.published, false);
        Self { acknowledged, is_follower_service_behind, bench, term, own, followers }
    }

    /// Appends an entry, which this leader records or not, and its followers too.
    fn append(mut self, is_recorded: bool, is_acknowledged: bool) -> Self {
        self.bench.published += 96;
        self.bench.core.handle(at(self.bench.ms), Input::Appended(Position(self.bench.published)));
        if is_recorded {
            self.bench.record_all();
        }
        if is_acknowledged {
            self.acknowledged = self.bench.published;
        }
        self
    }

    fn set_able(&mut self, is_able: bool) {
        for report in self.followers.iter_mut().filter_map(|(_, report)| report.as_mut()) {
            report.flags = IN_SERVICE | if is_able { ABLE } else { 0 };
        }
    }

    /// Runs for `ms`. Returns after how many milliseconds the leader gave way, and why.
    fn run(&mut self, ms: i64) -> Option<(i64, StallCause)> {
        (50..=ms).step_by(50).find_map(|elapsed| {
            self.bench.ms += 50;
            for (id, report) in &self.followers {
                self.bench.receive(append(*id, self.term, self.acknowledged));
                let Some(report) = *report else { continue };
                let log_position = self.acknowledged;
                let service_position = log_position * i64::from(!self.is_follower_service_behind);
                let report = ProgressReport { log_position, service_position, ..report };
                self.bench.core.handle(at(self.bench.ms), Input::Progress(report));
            }
            self.bench.tick(0);
            self.bench.core.handle(at(self.bench.ms), Input::Observation(&self.own));
            let health = self.bench.core.status().health();
            assert_eq!(self.bench.core.status().is_leading, health.give_way_count == 0);
            (health.give_way_count > 0).then_some((elapsed, health.give_way_cause))
        })
    }

    fn stall(&self) -> StallCause {
        self.bench.core.status().health().stall
    }
}

#[test]
fn an_idle_leader_stays_and_counts_the_sound_members() {
    let mut leader = Leader::new();
    assert_eq!(leader.run(60_000), None);
    let health = leader.bench.core.status().health();
    assert_eq!((health.condition, health.sound_members), (MemberCondition::Sound, Some(3)));
    leader.followers.pop();
    assert_eq!(leader.run(1_000), None);
    assert_eq!(leader.bench.core.status().health().sound_members, Some(2));
}

#[test]
fn a_leader_gives_way_if_its_disk_link_service_or_memory_fails() {
    let cause = |mut leader: Leader| leader.run(10_000);
    assert_eq!(cause(Leader::new().append(false, true)), Some((1_250, StallCause::Recording)));
    assert_eq!(cause(Leader::new().append(true, false)), Some((1_250, StallCause::Replication)));
    assert_eq!(cause(Leader::new().append(true, true)), Some((5_250, StallCause::Service)));
    let mut leader = Leader::new();
    leader.own.is_out_of_memory = true;
    assert_eq!(cause(leader), Some((1_250, StallCause::SharedMemory)));
}

#[test]
fn a_leader_gives_way_if_its_log_is_committed_but_takes_no_entry() {
    let mut leader = Leader::new();
    leader.own.is_log_blocked = true;
    leader.set_able(false);
    assert_eq!(leader.run(10_000), None, "slow followers hold up the log");
    assert!(leader.bench.core.status().health().commit_wait.as_millis() > 9_000);
    leader.set_able(true);
    assert_eq!(leader.run(10_000), Some((1_250, StallCause::Replication)));
}

#[test]
fn a_leader_gives_way_if_its_service_advances_too_slowly() {
    let mut leader = (0..100).fold(Leader::new(), |leader, _| leader.append(true, true));
    let result = (2..100).find_map(|entries| {
        leader.own.service_position = Some(Position(entries * 96));
        leader.run(1_000)
    });
    assert_eq!(result.map(|(_, cause)| cause), Some(StallCause::SlowService));
}

#[test]
fn lags_in_a_row_add_up_although_the_service_catches_up_between_them() {
    let second_lag_after = |pause| {
        let mut leader = Leader::new().append(true, true);
        assert_eq!(leader.run(5_000), None);
        leader.own.service_position = Some(Position(leader.bench.published));
        assert_eq!(leader.run(pause), None);
        leader.append(true, true).run(10_000).unwrap().0
    };
    assert_eq!([100, 21_000].map(second_lag_after), [2_650, 5_250]);
}

#[test]
fn syncs_in_a_row_add_up_although_each_ends_before_the_limit() {
    let cause = |pause| {
        let mut leader = Leader::new();
        for _ in 0..5 {
            leader = leader.append(false, true);
            if let Some((_, cause)) = leader.run(1_000) {
                return Some(cause);
            }
            leader.bench.record_all();
            leader.own.service_position = Some(Position(leader.bench.published));
            assert_eq!(leader.run(pause), None);
        }
        None
    };
    assert_eq!([50, 1_000].map(cause), [Some(StallCause::Recording), None]);
}

#[test]
fn a_leader_stays_if_all_members_are_equally_slow() {
    for (is_recorded, is_acknowledged) in [(false, false), (true, false), (true, true)] {
        let mut leader = Leader::new().append(is_recorded, is_acknowledged);
        leader.set_able(false);
        assert_eq!(leader.run(120_000), None);
    }
}

#[test]
fn the_limit_for_a_long_step_begins_when_another_member_has_finished_it() {
    let mut leader = Leader::new().append(true, true);
    leader.set_able(false);
    assert_eq!((leader.run(20_000), leader.stall()), (None, StallCause::Service));
    assert_eq!(leader.bench.core.status().health().service_behind_others.0, 0);
    leader.set_able(true);
    assert_eq!(leader.run(60_000), Some((5_200, StallCause::Service)));
}

#[test]
fn a_leader_stays_if_no_follower_has_got_further_than_its_disk_or_service() {
    let disk = Leader::new().append(false, false);
    let mut service = Leader::new().append(true, true);
    service.own.service_position = Some(Position(service.bench.published));
    service = service.append(true, true);
    service.is_follower_service_behind = true;
    assert_eq!([disk, service].map(|mut leader| leader.run(15_000)), [None, None]);
}

#[test]
fn a_disk_that_was_slow_is_reported_as_unable_until_it_records_promptly() {
    let is_able_after = |mut leader: Leader, ms| {
        assert_eq!(leader.run(ms), None);
        let mut is_able = false;
        leader.bench.core.drain_progress_reports(|_, it| is_able = it.flags & ABLE != 0);
        is_able
    };
    let recovered = |is_prompt| {
        let mut leader = Leader::new().append(false, false);
        assert_eq!(leader.run(1_000), None);
        leader.bench.record_all();
        leader.set_able(false);
        assert_eq!(leader.run(100), None);
        if is_prompt { leader.append(true, false) } else { leader }
    };
    let cases = [(false, 3_000), (false, 4_000), (true, 200)];
    assert_eq!(cases.map(|(it, ms)| is_able_after(recovered(it), ms)), [false, true, true]);
}

#[test]
fn the_third_leader_in_a_row_waits_twice_as_long_unless_it_has_served_promptly() {
    let wait_after = |prompt_ms| {
        let mut leader = Leader::new();
        let gave_way = |leadership_term_id| ProgressReport {
            leadership_term_id,
            flags: GAVE_WAY,
            stall: StallCause::SharedMemory,
            ..report(ONE)
        };
        for term in [0, 1] {
            leader.bench.core.handle(at(leader.bench.ms), Input::Progress(gave_way(term)));
        }
        assert_eq!(leader.run(prompt_ms), None);
        leader.own.is_out_of_memory = true;
        leader.run(10_000).map(|(ms, _)| ms)
    };
    assert_eq!([1_000, 6_000].map(wait_after), [Some(2_450), Some(1_250)]);
}

#[test]
fn the_time_for_which_slow_followers_held_up_the_log_does_not_count_against_the_link() {
    let mut leader = Leader::new().append(true, false);
    leader.set_able(false);
    assert_eq!(leader.run(20_000), None);
    leader.set_able(true);
    assert_eq!(leader.run(10_000), Some((1_250, StallCause::Replication)));
}

#[test]
fn a_stalled_leader_stays_until_a_follower_hears_a_quorum_without_it() {
    let mut leader = Leader::new().append(true, false);
    leader.followers.pop();
    assert_eq!((leader.run(10_000), leader.stall()), (None, StallCause::Replication));
    assert!(leader.bench.core.status().health().commit_wait.as_millis() > 9_000);
    leader.followers[0].1 = Some(ProgressReport { able_count: 2, ..report(ONE) });
    assert_eq!(leader.run(10_000), Some((50, StallCause::Replication)));
}

#[test]
fn beside_members_of_aeron_a_leader_gives_way_for_its_disk_but_not_for_its_service() {
    let cause = |mut leader: Leader| {
        leader.followers = vec![(ONE, None), (TWO, None)];
        leader.run(30_000).map(|(_, cause)| cause)
    };
    assert_eq!(cause(Leader::new().append(false, true)), Some(StallCause::Recording));
    assert_eq!(cause(Leader::new().append(false, false)), None, "all disks may be slow");
    assert_eq!(cause(Leader::new().append(true, true)), None, "all services may be slow");
}

#[test]
fn a_leader_gives_way_if_redirected_clients_do_not_reach_it() {
    let mut leader = Leader::new();
    let result = (0..10).find_map(|redirect_count| {
        leader.followers[0].1 = Some(ProgressReport { redirect_count, ..report(ONE) });
        leader.run(1_000)
    });
    assert_eq!(result.map(|(_, cause)| cause), Some(StallCause::Ingress));
}

#[test]
fn a_leader_gives_way_if_long_messages_of_clients_do_not_arrive() {
    let mut leader = Leader::new();
    leader.own.ingress_gap = Nanos::from_millis(500);
    assert_eq!(leader.run(1_000), None);
    leader.own.ingress_gap = Nanos::from_millis(1_200);
    assert_eq!(leader.run(1_000), Some((50, StallCause::Ingress)));
}

#[test]
fn each_further_leader_in_a_row_waits_longer_for_its_followers() {
    let mut bench = member(3, &Recovery::empty());
    for (count, limit) in [(1, 1_250), (2, 1_250), (3, 2_450), (4, 4_850)] {
        bench.win_election();
        let waited = (50..10_000).step_by(50).find(|_| {
            bench.ms += 50;
            for id in [ONE, TWO] {
                // The questions of a comparison of terms are no progress.
                bench.receive(canvass(id, -1, 96 * (bench.ms / 50 % 2)));
                bench.core.handle(at(bench.ms), Input::Progress(report(id)));
            }
            bench.core.handle(at(bench.ms), Input::Observation(&Observation::default()));
            bench.core.status().health().give_way_count == count
        });
        assert!(waited.is_some_and(|ms| (limit..=limit + 50).contains(&ms)), "{waited:?}");
        bench.on_archive(ArchiveInput::LogLeft { recorded: Position(0) });
        bench.core.handle(at(bench.ms), Input::Observation(&Observation::default()));
        bench.ms += 10_000;
    }
}

#[test]
fn a_member_that_wins_while_it_is_stalled_gets_time_to_copy_its_log() {
    let recovery =
        Recovery { terms: records(&[(0, 0)]), recorded: Position(96), ..Recovery::empty() };
    let mut bench = member(3, &recovery);
    let mut own = Observation::default();
    own.is_out_of_memory = true;
    for _ in 0..30 {
        bench.ms += 50;
        bench.core.handle(at(bench.ms), Input::Observation(&own));
    }
    assert_eq!(bench.core.status().health().stall, StallCause::SharedMemory);
    bench.win_election();
    let waited = (50..10_000).step_by(50).find(|_| {
        bench.ms += 50;
        for id in [ONE, TWO] {
            bench.core.handle(at(bench.ms), Input::Progress(report(id)));
        }
        bench.core.handle(at(bench.ms), Input::Observation(&own));
        bench.core.status().health().give_way_count == 1
    });
    assert!(waited.is_some_and(|ms| (1_200..=1_300).contains(&ms)), "{waited:?}");
}

#[test]
fn a_leader_gives_way_if_short_but_blocking_writes_slow_down_its_duty_cycles() {
    let cause_with_writes_of = |ms| {
        let mut leader = Leader::new();
        for _ in 0..100 {
            leader = leader.append(true, true);
            leader.own.service_position = Some(Position(leader.bench.published));
            leader.bench.ms += ms;
            if let Some((_, cause)) = leader.run(50) {
                return Some(cause);
            }
        }
        None
    };
    assert_eq!(cause_with_writes_of(50), Some(StallCause::Recording));
    assert_eq!(cause_with_writes_of(10), None);
}

#[test]
fn a_pause_of_the_member_itself_is_no_stall() {
    let mut leader = Leader::new().append(false, true);
    assert_eq!(leader.run(100), None);
    leader.bench.ms += 5_000;
    assert_eq!((leader.run(100), leader.stall()), (None, StallCause::None));
}

#[test]
fn a_leader_that_gave_way_tells_the_others_and_neither_stands_nor_vetoes_at_first() {
    let mut leader = Leader::new().append(true, false);
    leader.run(2_000).unwrap();
    let Leader { mut bench, own, .. } = leader;
    let mut sent = Vec::new();
    bench
        .core
        .drain_progress_reports(|_, report| sent.push((report.rank, report.flags & GAVE_WAY)));
    assert_eq!(sent, [(Rank::Stalled, GAVE_WAY); 2]);
    bench.on_archive(ArchiveInput::LogLeft { recorded: Position(192) });
    assert_eq!(votes(&bench.receive(request(ONE, 1, 0, 96))), []);
    let waited = (1..100).find(|_| {
        bench.ms += 50;
        for id in [ONE, TWO] {
            bench.core.handle(
                at(bench.ms),
                Input::Progress(ProgressReport { able_count: 2, ..report(id) }),
            );
            bench.receive(canvass(id, 0, 96));
        }
        bench.core.handle(at(bench.ms), Input::Observation(&own));
        bench.core.status().election_state != ElectionState::Canvass
    });
    assert!(waited.is_some_and(|steps| (24..30).contains(&steps)), "{waited:?}");
}

#[test]
fn a_stalled_member_stands_aside_for_an_older_log_only_if_the_others_are_a_quorum() {
    let waits = |heard: &[MemberId]| {
        let (terms, recorded) = (records(&[(0, 0)]), Position(192));
        let mut bench = member(3, &Recovery { terms, recorded, ..Recovery::empty() });
        let mut own = Observation::default();
        own.state_differs = true;
        bench.ms += 1_000;
        (1..100).find(|_| {
            bench.ms += 50;
            bench.core.handle(at(bench.ms), Input::Observation(&own));
            for &id in heard {
                bench.core.handle(at(bench.ms), Input::Progress(report(id)));
            }
            heard.iter().for_each(|&id| drop(bench.receive(canvass(id, 0, 96))));
            bench.core.status().election_state != ElectionState::Canvass
        })
    };
    let (needed, unneeded) = (waits(&[ONE]), waits(&[ONE, TWO]));
    assert!(needed.is_some_and(|it| it < 5) && unneeded > Some(20), "{needed:?} {unneeded:?}");
}

#[test]
fn a_member_whose_state_differs_gives_way_even_without_a_better_quorum() {
    let mut leader = Leader::new();
    leader.followers.pop();
    leader.own.state_differs = true;
    assert_eq!(leader.run(1_000), Some((50, StallCause::StateDiffers)));
}

#[test]
fn a_veto_defeats_a_quorum_only_in_the_first_term_after_its_log() {
    for (candidate_term, wins) in [(0, false), (1, true)] {
        let recovery = Recovery {
            terms: records(&[(0, 0)]),
            candidate_term: term(candidate_term),
            recorded: Position(96),
            ..Recovery::empty()
        };
        let mut bench = member(3, &recovery);
        bench.receive(canvass(ONE, 0, 96));
        (0..2).for_each(|_| bench.tick(1_000));
        let ballot = term(candidate_term + 1);
        let PeerMessage::Vote(answer) = vote(TWO, ballot) else { unreachable!() };
        let (log_leadership_term_id, log_position) = (term(0), Position(192));
        let veto = Vote { log_leadership_term_id, log_position, vote: false, ..answer };
        bench.receive(PeerMessage::Vote(veto));
        bench.receive(vote(ONE, ballot));
        bench.tick(200);
        assert_eq!(bench.core.status().election_state == ElectionState::LeaderLogReplication, wins);
    }
}

#[test]
fn the_first_ballot_after_a_start_does_not_wait_for_an_absent_member_again() {
    let (terms, recorded) = (records(&[(0, 0)]), Position(96));
    let recovery = Recovery { terms, candidate_term: term(0), recorded, ..Recovery::empty() };
    let mut bench = member(3, &recovery);
    bench.receive(canvass(ONE, 0, 96));
    (0..2).for_each(|_| bench.tick(1_000));
    bench.core.handle(at(bench.ms), Input::Observation(&Observation::default()));
    bench.receive(vote(ONE, term(1)));
    bench.tick(1);
    assert_eq!(bench.core.status().election_state, ElectionState::LeaderLogReplication);
}

#[test]
fn a_candidate_skips_the_terms_that_a_voter_has_used_up() {
    for (used, expected) in [(-1, 0), (0, 1), (7, 8), (i64::MAX - 1, 0)] {
        let mut bench = member(3, &Recovery::empty());
        let mut introduction = bench.core.status().introduction();
        introduction.candidate = term(used);
        (0..100).find(|_| {
            bench.introduce(ONE, &introduction);
            bench.core.handle(at(bench.ms), Input::Progress(report(ONE)));
            for id in [ONE, TWO] {
                bench.receive(canvass(id, -1, 0));
            }
            bench.tick(10);
            bench.core.status().election_state == ElectionState::CandidateBallot
        });
        assert_eq!(bench.core.status().introduction().candidate, term(expected), "after {used}");
    }
}

/// A follower of member 1, which reports a longer log.
fn follower_behind() -> (Bench, ProgressReport) {
    let recovery = Recovery { terms: records(&[(0, 0)]), ..Recovery::empty() };
    let mut bench = member(3, &recovery);
    bench.follow_leader(&[(0, 0)], 0, 96);
    (bench, ProgressReport { leader_member_id: 1, log_position: 192, ..report(ONE) })
}

#[test]
fn a_follower_names_its_disk_or_the_link_by_whether_the_log_has_arrived() {
    for (received, cause) in [(192, StallCause::Recording), (96, StallCause::Reception)] {
        let ((mut bench, leader), mut own) = (follower_behind(), Observation::default());
        own.received_position = Some(Position(received));
        for _ in 0..30 {
            bench.ms += 50;
            bench.receive(commit(ONE, 0, 96));
            bench.core.handle(at(bench.ms), Input::Progress(leader));
            bench.core.handle(at(bench.ms), Input::Observation(&own));
        }
        assert_eq!(bench.core.status().health().condition, MemberCondition::Stalled(cause));
    }
}

/// For how many milliseconds a follower stays with a leader whose log does not arrive, up to 5,000.
fn time_without_log(bench: &mut Bench, committed: i64) -> i64 {
    let leader = ProgressReport { leader_member_id: 1, log_position: 960, ..report(ONE) };
    let start = bench.ms;
    while bench.core.status().election_state == ElectionState::Closed && bench.ms < start + 5000 {
        bench.tick(50);
        bench.receive(commit(ONE, 0, committed));
        bench.core.handle(at(bench.ms), Input::Progress(leader));
        bench.core.handle(at(bench.ms), Input::Observation(&Observation::default()));
    }
    bench.ms - start
}

#[test]
fn a_follower_that_waits_for_the_commit_of_its_recording_keeps_its_subscription() {
    let (mut bench, _) = follower_behind();
    bench.core.handle(at(bench.ms), Input::Recorded(Position(192)));
    assert_eq!(time_without_log(&mut bench, 96), 5000);
    bench.receive(commit(ONE, 0, 192));
    bench.core.handle(at(bench.ms), Input::Consumed(Position(192)));
    // Now the quorum needs it, which two observations show.
    assert_eq!(time_without_log(&mut bench, 192), 2100);
}

#[test]
fn a_follower_keeps_its_subscription_during_a_snapshot_of_all_members() {
    let ((mut bench, _), position) = (follower_behind(), Position(192));
    bench.core.handle(at(bench.ms), Input::Recorded(position));
    bench.receive(commit(ONE, 0, position.0));
    let event = LogEvent::ClusterAction {
        leadership_term_id: term(0),
        log_position: position,
        timestamp: 0,
        action: 2,
        flags: 0,
    };
    bench.core.handle(at(bench.ms), Input::Log { position, event });
    assert_eq!(time_without_log(&mut bench, 288), 5000);
    bench.on_archive(ArchiveInput::SnapshotTaken { recording_id: Some(RecordingId(8)) });
    assert_eq!(time_without_log(&mut bench, 288), 2000, "the wait begins after the snapshot");
}

#[test]
fn a_follower_leaves_only_its_own_leader_when_that_gives_way() {
    let (mut bench, leader) = follower_behind();
    let gave_way = ProgressReport { flags: GAVE_WAY, ..leader };
    for other in [
        ProgressReport { member_id: 2, ..gave_way },
        ProgressReport { leadership_term_id: -1, ..gave_way },
    ] {
        bench.core.handle(at(bench.ms), Input::Progress(other));
        assert_eq!(bench.core.status().leader, Some(ONE));
    }
    bench.core.handle(at(bench.ms), Input::Progress(gave_way));
    assert_eq!(bench.core.status().election_state, ElectionState::Init);
    bench.core.handle(at(bench.ms), Input::Progress(ProgressReport { member_id: 7, ..gave_way }));
    assert_eq!(bench.core.status().counters.refused, 1);
}

#[test]
fn a_winner_that_cannot_create_its_log_tells_its_voters_who_then_stop_waiting() {
    let mut winner = member(3, &Recovery::empty());
    let won = winner.win_election();
    winner.on_archive(ArchiveInput::Failed);
    winner.core.handle(at(winner.ms), Input::Observation(&Observation::default()));
    let mut sent = None;
    winner.core.drain_progress_reports(|_, report| sent = Some(report));
    let sent = ProgressReport { member_id: ONE.0, ..sent.unwrap() };
    assert_eq!((sent.rank, sent.flags & GAVE_WAY), (Rank::Stalled, GAVE_WAY));
    for (ballot, expected) in
        [(won.0, ElectionState::Canvass), (won.0 + 1, ElectionState::FollowerBallot)]
    {
        let mut voter = member(3, &Recovery::empty());
        assert_eq!(votes(&voter.receive(request(ONE, ballot, -1, 0))), [true]);
        voter.core.handle(at(voter.ms), Input::Progress(sent));
        assert_eq!(voter.core.status().election_state, expected);
    }
}
