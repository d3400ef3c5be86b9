//! Notices that a running member is behind the leader and that its log does not grow. If the leader
//! has purged the missing part of the log, fetches a snapshot from another member. The core (crate
//! `consensus`) continues to vote meanwhile.
//!
//! Once the snapshot is fetched, the module and its services start again: see
//! `launch/restarting.rs`.

use archive_client::Recording;
use consensus::storage::{LeaderLog, Replication, ReplicationVerdict};
use consensus::{ArchiveAction, ElectionState, ModuleState, NewLeadershipTerm, PeerMessage};
use runtime::{Halt, Nanos, Now, Ports, Work};
use wire::cluster::snapshot_join::{JoinPhase, LaterSnapshotMessage};
use wire::position::Position;

use super::later::LaterSnapshot;
use super::{
    Fetch, FetchResult, Guide, JoinContext, JoinError, JoinFailed, JournalFile, Need, Progress,
};
use crate::features::{Feature, Member, Rows};
use crate::log::archive::LogArchive;
use crate::member::injected_bugs::storage_rules;
use crate::transport::services::containers::Containers;

/// How long the log may stay behind the leader's without growing, before the leader's archive is
/// asked where its log begins.
const STALL_TIME: Nanos = Nanos::from_millis(250);
/// Time from the end of a fetch to the beginning of the next one.
const RETRY_INTERVAL: Nanos = Nanos::from_secs(1);
/// How long the answer of the leader's archive, about where its log begins, stays valid. This is
/// longer than the core's pauses between its attempts to copy the log.
const CHECK_VALIDITY: Nanos = Nanos::from_secs(5);

/// The state of a join from a snapshot while the module runs.
pub(crate) struct Join {
    is_enabled: bool,
    pub(crate) progress: Progress,
    /// Options of a session with this member's archive.
    archive: archive_client::Config,
    journal: JournalFile,
    /// The last `NewLeadershipTerm` message of a leader. It is removed when a fetch uses it.
    leader: Option<NewLeadershipTerm>,
    /// During an election: the end of this member's log, and since when it has not changed.
    log_end: Option<(Position, Nanos)>,
    fetch: Option<Fetch>,
    /// Once a service has asked for it, this takes the place of `fetch`.
    later: Option<LaterSnapshot>,
    failed_attempts: usize,
    /// No fetch begins before this time.
    next_fetch: Nanos,
    /// Until this time, the leader's log may be copied into an empty recording. A fetch sets this
    /// time when it ends. The time is 0 if the fetch found that the leader has purged a part of the
    /// log that this member needs.
    checked_until: Nanos,
}

impl Join {
    pub(crate) fn new(
        member: &Member,
        ports: &Ports,
        progress: Progress,
        archive: &archive_client::Config,
    ) -> Self {
        let config = &member.config;
        Self {
            is_enabled: config.member.joins_from_snapshot,
            progress,
            archive: archive.clone(),
            journal: JournalFile::new(ports, &config.member.directory),
            leader: None,
            log_end: None,
            fetch: None,
            later: None,
            failed_attempts: 0,
            next_fetch: Nanos(0),
            checked_until: Nanos(0),
        }
    }

    /// Whether this member needs a snapshot, and copies or installs it.
    fn is_copying(&self) -> bool {
        self.fetch.as_ref().is_some_and(Fetch::is_needed)
            || self.later.is_some()
            || self.progress.phase == JoinPhase::Restarting
    }

    /// Whether an action of the core has to wait. Only a copy of the leader's log can be delayed.
    pub(crate) fn must_delay(
        &self,
        action: &ArchiveAction,
        (log, applied): (&LogArchive, Position),
        now: Now,
    ) -> bool {
        matches!(action, ArchiveAction::Replicate { .. })
            && self.is_enabled
            && self.decide_replication(log, applied, now) != ReplicationVerdict::Copy
    }

    fn decide_replication(
        &self,
        log: &LogArchive,
        applied: Position,
        now: Now,
    ) -> ReplicationVerdict {
        let leader_log = match &self.fetch {
            Some(fetch) if fetch.is_needed() => LeaderLog::Purged,
            _ if now.mono < self.checked_until => LeaderLog::Sufficient,
            _ => LeaderLog::Unchecked,
        };
        let recording_start = log.stopped_range().map(|(start, _)| start);
        Replication { recording_start, is_empty: is_empty(log), applied, leader_log }
            .decide(storage_rules())
    }

    /// Whether the module has to start again now, from another snapshot.
    pub(crate) fn is_restart_due(&self, member: &Member) -> bool {
        let progress = &self.progress;
        progress.phase == JoinPhase::Restarting
            && progress.are_counters_ready()
            && member.core.status().is_persisted
            && member.core.status().halted.is_none()
    }

    fn begin_fetch_if_stalled(&mut self, member: &mut Member, now: Now) {
        let Member { core, log, facts, .. } = member;
        if self.decide_replication(log, core.status().log_position, now)
            == ReplicationVerdict::Restart
        {
            self.progress.phase = JoinPhase::Restarting;
            return;
        }
        let end =
            if log.recording_id().is_some() { core.status().append_position } else { Position(0) };
        let since = self.log_end.filter(|&(known, _)| known == end).map_or(now.mono, |it| it.1);
        self.log_end = Some((end, since));
        let awaits_check =
            is_empty(log) && core.status().election_state == ElectionState::FollowerLogReplication;
        if now.mono < self.next_fetch || !awaits_check && now.mono < since + STALL_TIME {
            return;
        }
        let wanted = facts.wanted_snapshot;
        let leader = self.leader.take_if(|leader| leader.log_position > end || wanted.is_some());
        let guide = leader.map(Guide::Leader).or_else(|| {
            let own =
                log.archive_and_recording().1.filter(|_| wanted.is_some_and(|it| it <= end))?;
            let own = Recording { stop_position: Some(end), ..own.clone() };
            Some(Guide::OwnLog(Box::new(own), core.status().terms.records().to_vec()))
        });
        let need = wanted.map_or(Need::IfPurged(Some(end)), Need::Covering);
        self.fetch = guide.map(|guide| Fetch::new(guide, need, self.failed_attempts));
    }

    fn receive_from_services(&mut self, member: &mut Member, now: Now) {
        while let Some(bytes) = member.services.later_snapshot.pop_front() {
            match (LaterSnapshotMessage::decode(&bytes), &mut self.later) {
                (Ok(Some(LaterSnapshotMessage::SnapshotWanted(wanted))), None) => {
                    let obstacle = match member.settings.members.len() {
                        1 => Some("the cluster has no other member"),
                        _ => {
                            (!self.is_enabled).then_some("coracle.cluster.join.from.snapshot=false")
                        }
                    };
                    let log_term = member.core.status().terms.last();
                    self.later = Some(LaterSnapshot::new(wanted, log_term, obstacle, now));
                }
                (Ok(Some(LaterSnapshotMessage::SnapshotTried(it))), Some(later)) => {
                    later.on_tried(&it)
                }
                _ => {}
            }
        }
    }

    fn advance_later(&mut self, member: &mut Member, now: Now) {
        let Member { handle, config, settings, core, peers, persister, services, .. } = member;
        let Some(later) = &mut self.later else { return };
        later.next_message(now).iter().for_each(|message| services.pass_on(message));
        if self.fetch.is_some() || self.progress.phase == JoinPhase::Restarting {
            return;
        }
        let context = &mut JoinContext {
            handle,
            config,
            settings,
            archive: &self.archive,
            peers,
            introduction: &core.status().introduction(),
            journal: &self.journal,
            progress: &mut self.progress,
        };
        if later.poll(context, || persister.recording_log().recording_ids(), now) {
            self.progress.phase = JoinPhase::Restarting;
        }
    }

    fn advance_fetch(&mut self, member: &mut Member, is_electing: bool, now: Now) {
        let Member { handle, config, settings, core, peers, persister, errors, .. } = member;
        let Some(fetch) = &mut self.fetch else { return };
        let was_needed = fetch.is_needed();
        if !is_electing || self.later.is_some() {
            fetch.cancel();
        }
        let context = &mut JoinContext {
            handle,
            config,
            settings,
            archive: &self.archive,
            peers,
            introduction: &core.status().introduction(),
            journal: &self.journal,
            progress: &mut self.progress,
        };
        let ids_in_use = || persister.recording_log().recording_ids();
        let Some(result) = fetch.poll(context, ids_in_use, now) else { return };
        self.fetch = None;
        self.checked_until = if was_needed { Nanos(0) } else { now.mono + CHECK_VALIDITY };
        self.next_fetch = now.mono + RETRY_INTERVAL;
        match result {
            FetchResult::Unnecessary => {}
            FetchResult::Fetched => self.progress.phase = JoinPhase::Restarting,
            // The new leader is asked at once, and before the others.
            FetchResult::Failed(error @ JoinError::LeaderGone(_)) => {
                errors.report_all(was_needed.then_some(JoinFailed(error)));
                (self.checked_until, self.next_fetch) = (Nanos(0), now.mono);
                self.failed_attempts = 0;
            }
            // The leader has sent nothing since the fetch began, so it has probably died. That
            // needs no entry in the error log.
            FetchResult::Failed(_) if !was_needed && self.leader.is_none() => {}
            FetchResult::Failed(error) => {
                self.failed_attempts += usize::from(was_needed);
                errors.report(JoinFailed(error));
            }
        }
    }
}

impl Feature for Join {
    const COUNTERS: Rows = super::progress::COUNTERS;

    fn on_core_message(&mut self, message: &PeerMessage, now: Now) {
        let PeerMessage::NewLeadershipTerm(message) = message else { return };
        self.leader = Some(*message);
        if let Some(fetch) = &mut self.fetch {
            fetch.on_leader_message(message, now);
        }
        if let Some(later) = &mut self.later {
            later.on_leader_message(message, now);
        }
    }

    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let is_electing = member.core.status().election_state != ElectionState::Closed;
        let is_started = member.core.status().module_state != ModuleState::Init;
        self.receive_from_services(member, now);
        self.advance_later(member, now);
        let wants_restart = member.facts.is_load_hopeless || member.services.wants_reload;
        if wants_restart && self.fetch.is_none() && self.later.is_none() {
            self.progress.phase = JoinPhase::Restarting;
        }
        let may_fetch =
            self.is_enabled && self.later.is_none() && self.progress.phase != JoinPhase::Restarting;
        if self.fetch.is_some() {
            self.advance_fetch(member, is_electing, now);
        } else if is_electing && member.core.status().counters.elections > 0 && may_fetch {
            self.begin_fetch_if_stalled(member, now);
        } else {
            (self.leader, self.log_end) = (None, None);
        }
        self.progress.publish(&member.handle);
        if self.progress.phase == JoinPhase::Installed && !is_started {
            let cluster_id = member.settings.cluster_id;
            self.progress.files_copied = Containers::copied_files(&member.handle, cluster_id);
        }
        let own_id = member.settings.own.id;
        member.facts.joiner_status = self.progress.status(own_id, !is_started, now.mono);
        member.facts.is_joining = self.is_copying();
        Ok(Work::NONE)
    }
}

/// Whether this member has no recording of the log, or one without any frame.
fn is_empty(log: &LogArchive) -> bool {
    log.recording_id().is_none() || log.stopped_range().is_some_and(|(start, stop)| start == stop)
}
