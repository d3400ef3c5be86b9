use super::super::status::{MemberStatus, Peer, ServiceStatus};
use super::*;

/// The judged status of member 0, which follows member 1 in a sound cluster of three, after
/// `change`.
pub(in crate::monitor) fn judged(
    change: impl FnOnce(&mut ConsensusStatus, &mut Progress),
) -> Status {
    judged_after(true, change)
}

fn judged_after(
    has_served: bool,
    change: impl FnOnce(&mut ConsensusStatus, &mut Progress),
) -> Status {
    let peer = |member_id| Peer { member_id, condition: Condition::Sound, ..Peer::default() };
    let members = (0..3).map(peer).collect();
    let mut progress = Progress { members, sound_member_count: Some(3), ..Progress::default() };
    let mut consensus = ConsensusStatus {
        role: "follower".to_string(),
        phase: Phase::InService,
        module_state: "active".to_string(),
        leader_member_id: Some(1),
        services: vec![ServiceStatus { position: Some(64), ..ServiceStatus::default() }],
        ..ConsensusStatus::default()
    };
    change(&mut consensus, &mut progress);
    consensus.progress = Some(progress);
    let member =
        MemberStatus { member_id: Some(0), consensus: Some(consensus), ..Default::default() };
    let mut status = Status { member: Some(member), ..Status::default() };
    let history = History { has_served, recording_wait_ms: i64::MAX, ..History::default() };
    judge(&mut status, None, &history);
    status
}

pub(in crate::monitor) fn stall(progress: &mut Progress, id: usize, cause: StallCause, ms: i64) {
    let peer = &mut progress.members[id];
    (peer.condition, peer.stall_code) = (Condition::Stalled, cause.code());
    progress.sound_member_count = progress.sound_member_count.map(|count| count - 1);
    if id == 0 {
        (progress.stall_code, progress.stall_ms) = (cause.code(), ms);
        progress.service_wait_ms = if cause == StallCause::Service { ms } else { 0 };
        progress.service_behind_others_ms = progress.service_wait_ms;
    }
}

fn headline(status: &Status) -> &str {
    &status.summary.as_ref().unwrap().text
}

fn causes() -> impl Iterator<Item = StallCause> {
    (1..).map(StallCause::from_code).take_while(|cause| !matches!(cause, StallCause::Unknown(_)))
}

#[test]
fn a_node_that_is_no_member_says_so_and_does_not_judge_the_cluster() {
    let status = judged(|it, progress| (it.phase, progress.is_unlisted) = (Phase::Voting, true));
    assert!(status.problem.unwrap().starts_with("the cluster does not list this member"));
    assert_eq!(status.summary, None);
}

#[test]
fn a_stalled_member_is_not_ready_and_names_cause_and_advice() {
    for cause in causes() {
        let status = judged(|_, progress| stall(progress, 0, cause, 7_000));
        let problem = status.problem.as_deref().unwrap();
        assert!(problem.starts_with("member 0 is stalled for 7 s: "), "{problem}");
        assert!(problem.contains(cause.description()) && problem.contains(cause.advice()));
        assert_eq!((status.is_healthy, status.is_ready, status.stalls.len()), (true, false, 1));
        assert_eq!(headline(&status), "2 of 3 members sound");
    }
}

#[test]
fn the_manual_has_a_section_for_each_cause() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operating/repair.md");
    let manual = std::fs::read_to_string(path).unwrap();
    for cause in causes() {
        assert!(manual.contains(&format!("\n### {}\n", cause.name())), "{cause:?}");
        assert!(manual.contains(cause.description()), "{cause:?}");
    }
}

#[test]
fn the_stall_of_another_member_is_reported_and_leaves_this_one_ready() {
    let status = judged(|_, progress| stall(progress, 2, StallCause::Recording, 0));
    assert!(status.is_ready && status.stalls[0].text.starts_with("member 2 is stalled: its disk"));
    assert_eq!(status.summary.unwrap().state, ClusterState::Degraded);
    let status = judged(|_, progress| stall(progress, 1, StallCause::Service, 0));
    assert!(headline(&status).starts_with("no answers: member 1 is stalled: its service"));
}

#[test]
fn no_member_is_ready_while_nothing_is_committed_and_none_needs_a_restart() {
    assert!(judged(|_, progress| progress.commit_wait_ms = COMMIT_WAIT_MS - 1).is_ready);
    let status = judged(|_, progress| progress.commit_wait_ms = 3_600_000);
    assert!(status.is_healthy && !status.is_ready);
    assert!(headline(&status).starts_with("no answers: messages wait, but nothing has been"));
}

#[test]
fn only_a_hung_disk_or_service_fails_the_health_check_and_only_after_the_limit() {
    for cause in causes() {
        let is_healthy = |ms| judged(|_, progress| stall(progress, 0, cause, ms)).is_healthy;
        let can_help = matches!(cause, StallCause::Recording | StallCause::Service);
        assert_eq!((is_healthy(RESTART_MS - 1), is_healthy(RESTART_MS)), (true, !can_help));
    }
}

#[test]
fn a_disk_that_is_only_slow_needs_no_restart() {
    let status = judged(|_, progress| stall(progress, 0, StallCause::Recording, i64::MAX));
    let (mut consensus, mut history) = (status.consensus().unwrap().clone(), History::default());
    let mut needs_restart = |seconds, position| {
        consensus.recorded_position = Some(position);
        history.observe(1, &consensus, Nanos::from_secs(seconds));
        can_restart_help(&consensus, consensus.progress.as_ref().unwrap(), &history)
    };
    assert!(!needs_restart(100, 64) && !needs_restart(159, 128) && !needs_restart(218, 128));
    assert!(needs_restart(219, 128));
}

#[test]
fn a_long_step_on_all_members_is_reported_and_restarts_none_for_ten_minutes() {
    let after = |ms| {
        judged(|_, progress| {
            (0..3).for_each(|id| stall(progress, id, StallCause::Service, ms));
            progress.service_behind_others_ms = 0;
        })
    };
    let status = after(LONG_STEP_RESTART_MS - 1);
    assert!(status.is_healthy && !status.is_ready && headline(&status).starts_with("no answers"));
    assert_eq!(status.consensus().unwrap().services[0].state, ServiceState::Stalled);
    assert!(after(LONG_STEP_RESTART_MS).needs_restart);
}

#[test]
fn a_snapshot_and_the_replay_at_the_start_are_never_interrupted() {
    let snapshot = |change: fn(&mut Progress)| {
        let status = judged(|consensus, progress| {
            consensus.module_state = "snapshot".to_string();
            change(progress);
        });
        (status.is_healthy, status.is_ready)
    };
    assert_eq!(snapshot(|it| it.service_wait_ms = SNAPSHOT_WAIT_MS - 1), (true, true));
    assert_eq!(snapshot(|it| it.service_wait_ms = i64::MAX), (true, false));
    assert_eq!(snapshot(|it| stall(it, 0, StallCause::Service, i64::MAX)), (true, false));
    let replay = |consensus: &mut ConsensusStatus, progress: &mut Progress| {
        consensus.phase = Phase::Replay;
        stall(progress, 0, StallCause::Service, i64::MAX);
    };
    assert!(judged_after(false, replay).is_healthy && !judged_after(true, replay).is_healthy);
}

#[test]
fn a_member_without_a_quorum_is_healthy_and_says_how_many_it_hears() {
    let status = judged(|consensus, progress| {
        (consensus.phase, consensus.leader_member_id) = (Phase::Voting, None);
        progress.members.iter_mut().for_each(|peer| peer.condition = Condition::Unheard);
        progress.members[0].condition = Condition::Electing;
    });
    assert_eq!(headline(&status), "no answers: no leader is known, 1 of 3 members heard");
    assert!(status.is_healthy && status.problem.unwrap() == "the member knows no leader");
}

#[test]
fn a_member_without_counters_of_progress_is_judged_by_its_phase() {
    let mut status = judged(|_, _| {});
    status.member.as_mut().unwrap().consensus.as_mut().unwrap().progress = None;
    let mut status = Status { member: status.member, ..Status::default() };
    judge(&mut status, None, &History::default());
    assert!(status.is_ready && status.summary.is_none() && status.stalls.is_empty());
}

#[test]
fn holes_explain_why_a_member_is_not_ready_but_do_not_make_it_so() {
    assert!(judged(|consensus, _| consensus.hole_count = 2).is_ready);
    let waiting = judged(|consensus, _| {
        (consensus.phase, consensus.hole_count, consensus.lost_hole_count) = (Phase::Voting, 2, 1);
    });
    let problem = waiting.problem.unwrap();
    assert!(problem.contains("holes: 2, of which no member can fill 1"), "{problem}");
}
