//! Reports elections that cannot succeed, and timeouts that do not fit those of the leader.

mod heartbeats;

use consensus::{ElectionState, MemberId, Obstacle, PeerMessage, Timeouts};
use runtime::{Halt, Nanos, Now, Work};
use wire::cluster::progress::StallCause;

use crate::features::{Feature, Member};
use crate::member::halt::{self, Absence, Evidence};
use heartbeats::HeartbeatWatch;

/// How long a member with a corrupt log waits for a leader before it reports that there is none.
/// While no leader can be elected, all reports about that are repeated at this interval.
const REPORT_INTERVAL: Nanos = Nanos::from_secs(10);
/// How long a problem must prevent an election before it is reported. Members that start at the
/// same time need a moment to receive each other's first messages.
const OBSTACLE_REPORT_DELAY: Nanos = Nanos::from_secs(3);
/// A member counts as heard for this time after its last message. Shorter than
/// [`OBSTACLE_REPORT_DELAY`], so that a leader whose end began the election does not count.
const HEARD_SPAN: Nanos = Nanos::from_secs(2);

/// Decides when to report a problem that lasts: first after a delay, then again and again.
#[derive(Debug, Default)]
struct ReportTimer {
    /// When the next report is due; `None` while there is no problem.
    next: Option<Nanos>,
    /// Number of reports about the present problem.
    count: u32,
}

impl ReportTimer {
    /// Whether to report the problem now. Call this regularly, also while there is no problem.
    /// `has_problem` is whether the problem exists now. The first report is due once the problem
    /// has lasted for `delay`, and the later ones at [`REPORT_INTERVAL`].
    fn is_due(&mut self, has_problem: bool, delay: Nanos, now: Now) -> bool {
        if !has_problem {
            *self = Self::default();
            return false;
        }
        let is_due = *self.next.get_or_insert(now.mono + delay) <= now.mono;
        if is_due {
            self.next = Some(now.mono + REPORT_INTERVAL);
            self.count = self.count.saturating_add(1);
        }
        is_due
    }
}

#[derive(Debug, thiserror::Error)]
enum Event {
    #[error("{0}")]
    NoElection(String),
    #[error("{0}")]
    RareHeartbeats(String),
    #[error(
        "a part of the log recording is corrupt or missing, and the other members elect no \
         leader. This member needs a leader to recover its log: is more than one log corrupt, or \
         another member down? (docs/operating/repair.md)"
    )]
    NoLeaderForRecovery,
    #[error(
        "member {0} knows that this member had synced more of the log than it has now: its \
         directory is an older copy, or its disk has lost writes. It keeps its log, and votes \
         again once it has the missing part (docs/operating/repair.md)"
    )]
    OlderCopy(i32),
}

pub(crate) struct Diagnosis {
    timeouts: Timeouts,
    heartbeats: HeartbeatWatch,
    unreported: Option<Event>,
    has_reported_witness: bool,
    loss_report: ReportTimer,
    obstacle_report: ReportTimer,
}

impl Feature for Diagnosis {
    fn on_core_message(&mut self, message: &PeerMessage, now: Now) {
        let PeerMessage::CommitPosition(heartbeat) = message else { return };
        let leader = heartbeat.leader_member_id;
        if let Some(text) = self.heartbeats.on_heartbeat(leader, &self.timeouts, now.mono) {
            self.unreported = Some(Event::RareHeartbeats(text));
        }
    }

    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        member.errors.report_all(self.unreported.take());
        let status = member.core.status();
        if let Some(witness) = status.witness_of_loss.filter(|_| !self.has_reported_witness) {
            self.has_reported_witness = true;
            member.errors.report(Event::OlderCopy(witness.0));
        }
        let is_leaderless = status.election_state == ElectionState::Canvass;
        // A member that has lost a part of its log does not vote. It reports the loss (see below)
        // instead of an obstacle to the election.
        let has_loss = status.loss.is_some();
        let obstacle = status.obstacle().filter(|_| is_leaderless && !has_loss);
        let is_due = self.obstacle_report.is_due(obstacle.is_some(), OBSTACLE_REPORT_DELAY, now);
        let explanation = obstacle.filter(|_| is_due).and_then(|it| self.explain(member, &it, now));
        member.errors.report_all(explanation.map(Event::NoElection));
        if self.loss_report.is_due(is_leaderless && has_loss, REPORT_INTERVAL, now) {
            member.errors.report(Event::NoLeaderForRecovery);
        }
        Ok(Work::NONE)
    }
}

impl Diagnosis {
    pub(super) fn new(member: &Member) -> Self {
        let (heartbeats, loss_report, obstacle_report) = Default::default();
        let timeouts = member.settings.consensus.timeouts;
        Self {
            timeouts,
            heartbeats,
            unreported: None,
            has_reported_witness: false,
            loss_report,
            obstacle_report,
        }
    }

    /// `None` if there is a leader, and this member's own stall explains why it does not follow.
    fn explain(&self, member: &Member, obstacle: &Obstacle, now: Now) -> Option<String> {
        let Member { core, peers, settings, .. } = member;
        let since = now.mono - HEARD_SPAN;
        let heartbeat_sender = self.heartbeats.leader_since(since);
        // At the first report, the publication to a member that just stopped is still connected.
        let trusts_connection = self.obstacle_report.count > 1;
        let absence = &|id: MemberId| {
            let view = core.status().member(id).filter(|it| it.is_voter);
            let has_reported =
                view.is_some_and(|it| it.reported_log.is_some() && it.reported_at >= Some(since));
            let progress = core.status().peers_progress().find(|peer| peer.member == id);
            let is_heard = has_reported
                || heartbeat_sender == Some(id)
                || progress.and_then(|peer| peer.reported_at).is_some_and(|at| at >= since);
            match peers.absence(id, is_heard, trusts_connection) {
                _ if id == settings.own.id => Absence::NewDirectory,
                Absence::NotCanvassing if has_reported => Absence::NewDirectory,
                absence => absence,
            }
        };
        let followed = core.status().peers_progress().filter(|peer| peer.is_in_service);
        let followed = followed.filter_map(|peer| peer.leader).find(|&id| id != settings.own.id);
        let (leader, has_log) =
            (heartbeat_sender.or(followed), core.status().append_position.0 > 0);
        (leader.is_none() || core.status().health().stall == StallCause::None)
            .then(|| halt::explain(obstacle, &Evidence { leader, has_log, absence }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Now {
        Now { mono: Nanos::from_secs(seconds), ..Now::default() }
    }

    /// A member without services begins its canvass in its first duty cycle (pass), so a problem
    /// with the election may exist from then on.
    #[test]
    fn a_problem_that_exists_from_the_first_pass_on_is_reported_after_the_delay() {
        let mut timer = ReportTimer::default();
        let reported: Vec<i64> = (0..30)
            .filter(|&second| timer.is_due(true, OBSTACLE_REPORT_DELAY, at(second)))
            .collect();
        assert_eq!(reported, [3, 13, 23]);
    }

    #[test]
    fn a_problem_that_comes_back_is_reported_after_the_delay_again() {
        let mut timer = ReportTimer::default();
        let delay = OBSTACLE_REPORT_DELAY;
        assert!(!timer.is_due(true, delay, at(0)));
        assert!(!timer.is_due(false, delay, at(2)));
        assert!(!timer.is_due(true, delay, at(4)));
        assert!(!timer.is_due(true, delay, at(6)));
        assert!(timer.is_due(true, delay, at(7)));
    }
}
