//! [`EventDetector`]: compares one [`Status`] with the next, and describes what has happened.

mod maintenance;
mod stalls;

use std::collections::BTreeSet;

use consensus::ModuleState;
use runtime::event_log::printable;
use runtime::utc::utc;
use serde_json::{Value, json};

use super::failures::FailureReporter;
use super::health::is_in_state;
use super::sizes::SizeReporter;
use super::status::{ConsensusStatus, Phase, Status};
use crate::inspect::cluster_control::state_name;
use maintenance::JoinReporter;
use stalls::StallReporter;

/// The monitor reports a missing quorum if the member knows no leader for this many milliseconds.
const NO_QUORUM_MS: i64 = 3_000;
/// The leader's monitor reports a follower that has sent nothing for this many milliseconds.
const FOLLOWER_SILENCE_MS: i64 = 3_000;
/// Clients that are refused at the session limit are reported at most once in this many
/// milliseconds.
const SESSION_LIMIT_INTERVAL_MS: i64 = 10_000;

/// Something that an operator wants to find in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Event {
    /// When the monitor noticed the event, in milliseconds since 1970.
    pub(super) time_ms: i64,
    pub(super) level: Level,
    /// One of the names in docs/operating/logs.md, "Events".
    pub(super) name: &'static str,
    pub(super) text: String,
    /// A JSON object with the ids, the leadership term and the commit position of the member.
    context: Value,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    Info,
    Warning,
}

impl Event {
    pub(super) fn new(status: &Status, level: Level, name: &'static str, text: String) -> Self {
        let (member, consensus) = (status.member.as_ref(), status.consensus());
        let context = json!({
            "cluster_id": member.map(|it| it.cluster_id),
            "member_id": member.and_then(|it| it.member_id),
            "leader_member_id": consensus.and_then(|it| it.leader_member_id),
            "leadership_term_id": consensus.map(|it| it.leadership_term_id),
            "commit_position": consensus.map(|it| it.commit_position),
        });
        Self { time_ms: status.time_ms, level, name, text, context }
    }

    /// The event in the format of the agents' event log, without a line break.
    pub(super) fn to_text(&self) -> String {
        format!("{} monitor {}: {}", utc(self.time_ms), self.name, printable(&self.text))
    }

    pub(super) fn to_json(&self) -> Value {
        let mut json = self.context.clone();
        json["time"] = utc(self.time_ms).into();
        json["level"] = if self.level == Level::Info { "info" } else { "warning" }.into();
        json["event"] = self.name.into();
        json["message"] = self.text.as_str().into();
        json
    }

    /// Passes the event to the subscriber of `tracing`.
    pub(super) fn trace(&self) {
        macro_rules! trace {
            ($level:ident) => {
                tracing::$level!(
                    target: "coracle",
                    event = self.name,
                    cluster_id = self.context["cluster_id"].as_i64(),
                    member_id = self.context["member_id"].as_i64(),
                    leader_member_id = self.context["leader_member_id"].as_i64(),
                    leadership_term_id = self.context["leadership_term_id"].as_i64(),
                    commit_position = self.context["commit_position"].as_i64(),
                    "{}", printable(&self.text)
                )
            };
        }
        if self.level == Level::Info { trace!(info) } else { trace!(warn) }
    }
}

/// How long the event of a snapshot waits for its position, in milliseconds.
const SNAPSHOT_RECORD_WAIT_MS: i64 = 1_500;

/// The level, name and text of an event.
type Change = (Level, &'static str, String);

#[derive(Default)]
pub(super) struct EventDetector {
    was_running: bool,
    needed_restart: bool,
    /// The process id and start time of the member, by which a quick restart is noticed.
    process: (Option<i64>, Option<i64>),
    /// `None` while no member runs.
    member: Option<MemberHistory>,
    joins: JoinReporter,
    failures: FailureReporter,
    sizes: SizeReporter,
}

/// What the detector remembers about one run of a member.
#[derive(Default)]
struct MemberHistory {
    /// `None` before the first status.
    previous: Option<ConsensusStatus>,
    election_start_ms: i64,
    /// When the member entered its present phase.
    phase_start_ms: i64,
    has_reported_no_quorum: bool,
    /// The leadership term and the leader that were reported last.
    reported_leader: Option<(i64, i32)>,
    silent_followers: BTreeSet<i32>,
    /// How many clients over the session limit were reported, and the time of the last report.
    reported_over_limit: Option<(i64, i64)>,
    stalls: StallReporter,
    format: maintenance::FormatReporter,
    /// Since when a snapshot is counted, but not in the recording log.
    unrecorded_since_ms: Option<i64>,
}

impl EventDetector {
    /// The events since the previous call.
    pub(super) fn on_status(&mut self, status: &Status) -> Vec<Event> {
        let mut changes = Vec::new();
        let process = status.member.as_ref().map(|it| (it.process_id, it.start_time_ms));
        let process = process.unwrap_or_default();
        let is_restarted = std::mem::replace(&mut self.process, process) != process;
        let is_running = status.is_healthy || status.needs_restart;
        let problem = || status.problem.clone().unwrap_or_default();
        if is_running && (!self.was_running || is_restarted) {
            changes.push((Level::Info, "RUNNING", describe_running(status)));
        } else if self.was_running && !is_running {
            changes.push((Level::Warning, "STOPPED", problem()));
        }
        if status.needs_restart && !self.needed_restart {
            changes.push((Level::Warning, "RESTART_NEEDED", problem()));
        }
        (self.was_running, self.needed_restart) = (is_running, status.needs_restart);
        if is_restarted || status.consensus().is_none() {
            self.member = None;
        }
        if let Some(current) = status.consensus() {
            if let Some(join) = &current.join {
                self.joins.on_join(join, status.time_ms, &mut changes);
            }
            let history = self.member.get_or_insert_default();
            // A stall comes before the election that it causes.
            history.stalls.on_status(status, &mut changes);
            history.format.on_status(current, status.time_ms, &mut changes);
            history.advance(current, status.time_ms, &mut changes);
        }
        let failures = self.failures.on_status(status);
        changes.extend(failures.map(|text| (Level::Warning, "HANDLER_FAILED", text)));
        let sizes = self.sizes.on_status(status).into_iter();
        let is_good = |name| matches!(name, "CLUSTER_HAS_ROOM" | "COPYING_TABLES");
        let level = |name| if is_good(name) { Level::Info } else { Level::Warning };
        changes.extend(sizes.map(|(name, text)| (level(name), name, text)));
        changes
            .into_iter()
            .map(|(level, name, text)| Event::new(status, level, name, text))
            .collect()
    }
}

fn describe_running(status: &Status) -> String {
    match (&status.member, &status.archive) {
        (Some(member), _) => {
            let name =
                member.member_id.map_or_else(|| "a member".into(), |id| format!("member {id}"));
            format!("{name} of cluster {} is running", member.cluster_id)
        }
        (None, Some(_)) => "the driver and the archive are running".to_string(),
        (None, None) => "the driver is running".to_string(),
    }
}

impl MemberHistory {
    fn advance(&mut self, current: &ConsensusStatus, now_ms: i64, changes: &mut Vec<Change>) {
        let current = &self.without_unrecorded_snapshot(current, now_ms);
        let previous = self.previous.replace(current.clone());
        self.find_election_changes(previous.as_ref(), current, now_ms, changes);
        self.find_leader_changes(current, changes);
        if let Some(previous) = &previous {
            find_request_results(previous, current, changes);
            maintenance::find_changes(previous, current, changes);
        }
        self.find_refused_clients(current, now_ms, changes);
    }

    /// A member may count a snapshot before it has written the record with its position. An event
    /// at that moment would name the snapshot before.
    fn without_unrecorded_snapshot(
        &mut self,
        current: &ConsensusStatus,
        now_ms: i64,
    ) -> ConsensusStatus {
        let mut status = current.clone();
        let since_ms = self.unrecorded_since_ms.take().unwrap_or(now_ms);
        if let Some(previous) = &self.previous
            && current.snapshot_count > previous.snapshot_count
            && current.snapshot_position == previous.snapshot_position
            && (now_ms - since_ms).abs() < SNAPSHOT_RECORD_WAIT_MS
        {
            self.unrecorded_since_ms = Some(since_ms);
            status.snapshot_count = previous.snapshot_count;
            status.follower_snapshot_count = previous.follower_snapshot_count;
        }
        status
    }

    fn find_refused_clients(
        &mut self,
        current: &ConsensusStatus,
        now_ms: i64,
        changes: &mut Vec<Change>,
    ) {
        let total = current.session_over_limit_count;
        let (reported, report_ms) =
            *self.reported_over_limit.get_or_insert((total, now_ms - SESSION_LIMIT_INTERVAL_MS));
        if total > reported && (now_ms - report_ms).abs() >= SESSION_LIMIT_INTERVAL_MS {
            self.reported_over_limit = Some((total, now_ms));
            let text = format!(
                "clients refused: {}; to allow more sessions, raise aeron.cluster.max.sessions",
                total - reported
            );
            changes.push((Level::Warning, "SESSION_LIMIT", text));
        }
    }

    fn find_election_changes(
        &mut self,
        previous: Option<&ConsensusStatus>,
        current: &ConsensusStatus,
        now_ms: i64,
        changes: &mut Vec<Change>,
    ) {
        let (old, new) = (previous.map_or(Phase::InService, |it| it.phase), current.phase);
        let (term, position) = (current.leadership_term_id, current.commit_position);
        // An election may have begun and ended between two readings. Then only the changed election
        // count shows it.
        let has_count_changed =
            previous.is_some_and(|it| it.election_count != current.election_count);
        let has_started = old == Phase::InService && (new != Phase::InService || has_count_changed);
        if has_started {
            self.election_start_ms = now_ms;
            changes.push(match previous {
                Some(ConsensusStatus { role, leadership_term_id: term, .. }) => {
                    (Level::Warning, "ELECTION_STARTED", format!("was {role} in term {term}"))
                }
                None => (Level::Info, "ELECTION_STARTED", "no leader is known yet".to_string()),
            });
        }
        if old != new {
            let duration_ms = now_ms - std::mem::replace(&mut self.phase_start_ms, now_ms);
            if old == Phase::CatchUp {
                let text = format!("at commit position {position}, after {duration_ms} ms");
                changes.push((Level::Info, "CATCH_UP_ENDED", text));
            }
            if new == Phase::CatchUp {
                let text = format!("copying the leader's log, at commit position {position}");
                changes.push((Level::Info, "CATCH_UP_STARTED", text));
            }
        }
        if new == Phase::InService && (has_started || old != Phase::InService) {
            self.has_reported_no_quorum = false;
            let mut text = format!("{} in term {term} at commit position {position}", current.role);
            // The duration is not known if the whole election was between two readings.
            if !has_started {
                text += &format!(", after {} ms", now_ms - self.election_start_ms);
            }
            changes.push((Level::Info, "ELECTION_ENDED", text));
        }
        // A member looks for a leader only once it has joined, and its services have started.
        if new == Phase::Voting && is_in_state(current, ModuleState::Init) {
            self.phase_start_ms = now_ms;
        }
        // A stalled member may find no leader although the others have one.
        let is_stalled = current.progress.as_ref().is_some_and(|it| it.stall_code != 0);
        let is_overdue =
            new == Phase::Voting && !is_stalled && now_ms - self.phase_start_ms >= NO_QUORUM_MS;
        if is_overdue && !std::mem::replace(&mut self.has_reported_no_quorum, true) {
            let text = format!(
                "no leader for {} s: check that the other members run and can be reached",
                NO_QUORUM_MS / 1000
            );
            changes.push((Level::Warning, "NO_QUORUM", text));
        }
    }

    fn find_leader_changes(&mut self, current: &ConsensusStatus, changes: &mut Vec<Change>) {
        let term = current.leadership_term_id;
        if let Some(leader) = current.leader_member_id
            && self.reported_leader.replace((term, leader)) != Some((term, leader))
        {
            changes.push((Level::Info, "NEW_LEADER", format!("member {leader} leads term {term}")));
        }
        let silent = current.followers.iter().filter(|it| it.silence_ms >= FOLLOWER_SILENCE_MS);
        let silent: BTreeSet<i32> = silent.map(|follower| follower.member_id).collect();
        for follower in &current.followers {
            let (id, position) = (follower.member_id, follower.log_position);
            match (self.silent_followers.contains(&id), silent.contains(&id)) {
                (false, true) => {
                    let seconds = follower.silence_ms / 1000;
                    let text = format!("no message from member {id} for {seconds} s");
                    changes.push((Level::Warning, "FOLLOWER_SILENT", text));
                }
                (true, false) => {
                    let text = format!("member {id} reports log position {position}");
                    changes.push((Level::Info, "FOLLOWER_BACK", text));
                }
                _ => {}
            }
        }
        self.silent_followers = silent;
    }
}

/// Finds snapshots that were taken or have failed, suspensions, and resumptions.
fn find_request_results(
    previous: &ConsensusStatus,
    current: &ConsensusStatus,
    changes: &mut Vec<Change>,
) {
    // A snapshot that only this member took, as a follower, is reported as `FOLLOWER_SNAPSHOT`.
    let cluster_wide_count = |it: &ConsensusStatus| it.snapshot_count - it.follower_snapshot_count;
    if current.snapshot_count > previous.snapshot_count
        && cluster_wide_count(current) > cluster_wide_count(previous)
    {
        let position = current.snapshot_position.map(|it| format!(" at log position {it}"));
        changes.push((Level::Info, "SNAPSHOT", format!("taken{}", position.unwrap_or_default())));
    }
    if let Some(position) = current.failed_snapshot_position
        && previous.failed_snapshot_position != Some(position)
    {
        let text = format!("no quorum has recorded the snapshot at log position {position}");
        changes.push((Level::Warning, "SNAPSHOT_FAILED", text));
    }
    let is_in_state =
        |status: &ConsensusStatus, state| status.module_state == state_name(state as i64);
    let text = format!("at commit position {}", current.commit_position);
    if is_in_state(current, ModuleState::Suspended)
        && !is_in_state(previous, ModuleState::Suspended)
    {
        changes.push((Level::Warning, "SUSPENDED", text));
    } else if is_in_state(previous, ModuleState::Suspended)
        && is_in_state(current, ModuleState::Active)
    {
        changes.push((Level::Info, "RESUMED", text));
    }
}

#[cfg(test)]
mod tests {
    use super::super::status::{Follower, MemberStatus};
    use super::*;

    /// A detector that has seen a follower whose election is complete.
    struct Fixture {
        detector: EventDetector,
        status: Status,
    }

    impl Fixture {
        fn new() -> Self {
            let consensus = ConsensusStatus {
                phase: Phase::InService,
                module_state: "active".to_string(),
                leader_member_id: Some(1),
                ..ConsensusStatus::default()
            };
            let member = MemberStatus { consensus: Some(consensus), ..MemberStatus::default() };
            let status = Status { is_healthy: true, member: Some(member), ..Status::default() };
            let mut fixture = Self { detector: EventDetector::default(), status };
            assert_eq!(fixture.after(0, |_| {}), "RUNNING NEW_LEADER");
            fixture
        }

        /// Advances the time, applies `change`, and returns the names of the resulting events.
        fn after(&mut self, elapsed_ms: i64, change: impl FnOnce(&mut ConsensusStatus)) -> String {
            self.status.time_ms += elapsed_ms;
            change(self.status.member.as_mut().unwrap().consensus.as_mut().unwrap());
            let events = self.detector.on_status(&self.status);
            events.iter().map(|event| event.name).collect::<Vec<_>>().join(" ")
        }
    }

    #[test]
    fn each_step_of_a_long_election_is_reported_once() {
        let mut fixture = Fixture::new();
        let voting =
            |it: &mut ConsensusStatus| (it.phase, it.leader_member_id) = (Phase::Voting, None);
        assert_eq!(fixture.after(9_000, voting), "ELECTION_STARTED");
        assert_eq!(fixture.after(2_999, |it| it.election_count += 1), "");
        assert_eq!(fixture.after(1, |_| {}), "NO_QUORUM");
        assert_eq!(fixture.after(9_000, |_| {}), "");
        assert_eq!(fixture.after(1, |it| it.phase = Phase::CatchUp), "CATCH_UP_STARTED");
        assert_eq!(
            fixture.after(1, |it| it.phase = Phase::InService),
            "CATCH_UP_ENDED ELECTION_ENDED"
        );
        assert_eq!(fixture.after(1, |it| it.leader_member_id = Some(2)), "NEW_LEADER");
        assert_eq!(fixture.after(1, |_| {}), "");
    }

    #[test]
    fn a_long_start_is_no_lack_of_a_quorum() {
        let mut fixture = Fixture::new();
        let enter = |state: ModuleState| {
            move |it: &mut ConsensusStatus| {
                (it.phase, it.module_state) = (Phase::Voting, state_name(state as i64));
            }
        };
        fixture.after(1, enter(ModuleState::Init));
        assert_eq!(fixture.after(9_000, |_| {}), "");
        assert!(!fixture.after(100, enter(ModuleState::Active)).contains("NO_QUORUM"));
        assert_eq!(fixture.after(2_900, |_| {}), "NO_QUORUM");
    }

    #[test]
    fn an_election_between_two_readings_is_not_missed() {
        let election =
            |it: &mut ConsensusStatus| (it.election_count, it.leadership_term_id) = (1, 1);
        assert_eq!(
            Fixture::new().after(100, election),
            "ELECTION_STARTED ELECTION_ENDED NEW_LEADER"
        );
    }

    #[test]
    fn snapshots_suspensions_and_silent_followers_are_reported_once() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.after(1, |it| it.snapshot_count += 1), "");
        assert_eq!(fixture.after(1, |it| it.snapshot_position = Some(32)), "SNAPSHOT");
        assert_eq!(fixture.after(1, |it| it.snapshot_count += 1), "");
        assert_eq!(fixture.after(SNAPSHOT_RECORD_WAIT_MS, |_| {}), "SNAPSHOT");
        assert_eq!(
            fixture.after(1, |it| it.failed_snapshot_position = Some(64)),
            "SNAPSHOT_FAILED"
        );
        assert_eq!(fixture.after(1, |it| it.module_state = "suspended".into()), "SUSPENDED");
        assert_eq!(fixture.after(1, |it| it.module_state = "active".into()), "RESUMED");
        let silent = Follower { silence_ms: FOLLOWER_SILENCE_MS, ..Follower::default() };
        assert_eq!(fixture.after(1, |it| it.followers = vec![silent]), "FOLLOWER_SILENT");
        assert_eq!(fixture.after(1, |_| {}), "");
        assert_eq!(fixture.after(1, |it| it.followers[0].silence_ms = 0), "FOLLOWER_BACK");
    }

    #[test]
    fn refused_clients_are_reported_at_once_and_then_every_ten_seconds() {
        let mut fixture = Fixture::new();
        assert_eq!(fixture.after(1, |it| it.session_over_limit_count += 1), "SESSION_LIMIT");
        assert_eq!(fixture.after(9_999, |it| it.session_over_limit_count += 1), "");
        assert_eq!(fixture.after(1, |_| {}), "SESSION_LIMIT");
        assert_eq!(fixture.after(60_000, |_| {}), "");
    }

    #[test]
    fn line_breaks_in_the_text_of_an_event_are_escaped() {
        let event = Event::new(&Status::default(), Level::Warning, "ERROR", "a\n\"b\"".to_string());
        assert_eq!(event.to_text(), "1970-01-01T00:00:00.000Z monitor ERROR: a\\n\"b\"");
        assert!(event.to_json().to_string().contains(r#""message":"a\n\"b\"""#));
    }
}
