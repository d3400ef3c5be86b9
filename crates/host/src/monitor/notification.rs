//! What a node reports to systemd: see docs/operating/deployment.md, "systemd".

use runtime::event_log::printable;

use super::health::NOT_ADMITTED;
use super::status::{Phase, Status};

/// The assignments for [`os::systemd::notify`].
pub(super) fn assignments(status: &Status) -> String {
    let consensus = status.consensus().filter(|it| it.phase == Phase::InService);
    let state = match (&status.problem, consensus) {
        (Some(problem), _) => printable(problem).to_string(),
        (None, Some(it)) => format!("{} in term {}", it.role, it.leadership_term_id),
        (None, None) => "running".to_string(),
    };
    let mut text = format!("STATUS={state}\n");
    if status.is_healthy {
        text += "WATCHDOG=1\n";
        // A member that knows its leader reports readiness even in a suspended cluster, where
        // `Status::is_ready` is false. Otherwise the restart of a member would not complete until
        // the cluster is resumed.
        let knows_leader = consensus.is_some_and(|it| it.leader_member_id.is_some());
        let has_events = status.feeds.iter().all(|it| it.gap_count == 0);
        let is_member_sound = state != NOT_ADMITTED
            && knows_leader
            && has_events
            && !status.stalls.iter().any(|stall| stall.is_own);
        // The first copy of a standby may take longer than systemd waits for a start.
        if status.is_ready || is_member_sound || status.backup.is_some() {
            text += "READY=1\n";
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use wire::cluster::progress::StallCause;

    use super::super::health::tests::{judged, stall};
    use super::*;

    #[test]
    fn a_node_without_a_leader_feeds_the_watchdog_but_is_not_ready() {
        let problem = Some("the member knows no leader".to_string());
        let status = Status { is_healthy: true, problem, ..Status::default() };
        assert_eq!(assignments(&status), "STATUS=the member knows no leader\nWATCHDOG=1\n");
    }

    #[test]
    fn a_member_whose_disk_hangs_is_not_ready_and_after_a_minute_stops_feeding_the_watchdog() {
        let after = |ms| assignments(&judged(|_, it| stall(it, 0, StallCause::Recording, ms)));
        assert!(after(59_000).ends_with("repair.md)\nWATCHDOG=1\n"));
        assert!(after(60_000).ends_with("repair.md)\n"));
    }

    #[test]
    fn a_standby_has_started_before_its_copy_is_complete() {
        let backup = Some(super::super::BackupStatus::default());
        let status = Status { is_healthy: true, backup, ..Status::default() };
        assert!(assignments(&status).contains("READY=1"));
    }

    #[test]
    fn the_text_of_a_problem_cannot_add_an_assignment() {
        let status = Status { problem: Some("a\nREADY=1".to_string()), ..Status::default() };
        assert_eq!(assignments(&status), "STATUS=a\\nREADY=1\n");
    }

    #[test]
    fn a_member_whose_directory_does_not_count_yet_is_not_ready() {
        let (problem, sound) = (Some(NOT_ADMITTED.to_string()), judged(|_, _| {}));
        assert!(!assignments(&Status { is_ready: false, problem, ..sound }).contains("READY=1"));
    }
}
