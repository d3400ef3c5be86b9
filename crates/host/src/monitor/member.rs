//! Computes the state of a running member from its counters and its `recording.log`.

use std::collections::BTreeSet;
use std::path::Path;

use cluster::control::Part;
use cluster::counters::{Gauge, SESSION_TYPE};
use cluster::retention::counters::SnapshotCounter;
use cluster::{fingerprints, repair, statistics, transfer};
use consensus::ElectionState;
use memory::counters::CounterRecord;
use runtime::Now;
use wire::bytes::Reader;
use wire::cluster::Role;
use wire::cluster::progress::{self, MemberCondition};
use wire::cluster::recording_log::{Entry, EntryKind};
use wire::cluster::snapshot_join::{self, JoinPhase};
use wire::counters::CounterTypeId;
use wire::counters::table::{archive, service};

use super::counters::{Counters, key_i32};
use super::peers::Peers;
use super::status::{
    CommitLatency, Condition, ConsensusStatus, Join, Peer, Phase, Progress, ServiceStatus,
};
use crate::inspect::cluster_control::{election_name, role_name, state_name, toggle_name};
use crate::inspect::directory::DriverDirectory;

/// Part of the channel from which a service reads the log.
const SERVICE_LOG_ALIAS: &str = "alias=log-sc-";
/// Only this many bytes of `recording.log` are read: enough for 260,000 entries.
const RECORDING_LOG_LENGTH_MAX: u64 = 16 << 20;

/// The counters of the consensus module of one cluster, and of its services.
pub(super) struct MemberCounters<'a> {
    counters: &'a Counters,
    /// The module's counter for its role. Its key begins with the cluster id.
    role: &'a CounterRecord,
}

impl<'a> MemberCounters<'a> {
    /// Finds the module of this cluster. If `cluster_id` is `None`, finds the module that started
    /// last.
    pub(super) fn find(counters: &'a Counters, cluster_id: Option<i32>) -> Option<Self> {
        let key = cluster_id.map(i32::to_le_bytes);
        let key = key.as_ref().map_or(&[][..], |key| key);
        Some(Self { counters, role: counters.newest(Gauge::NodeRole.type_id(), key)? })
    }

    pub(super) fn cluster_id(&self) -> i32 {
        key_i32(self.role, 0)
    }

    /// Id of the module's driver client.
    pub(super) const fn client_id(&self) -> i64 {
        self.role.owner_id
    }

    fn value(&self, gauge: Gauge) -> Option<i64> {
        self.value_of_type(gauge.type_id())
    }

    fn value_of_type(&self, type_id: CounterTypeId) -> Option<i64> {
        self.counters.value(type_id, &self.cluster_id().to_le_bytes())
    }

    fn commit_latency(&self) -> Option<CommitLatency> {
        Some(CommitLatency {
            sum_ns: self.value_of_type(statistics::COMMIT_LATENCY_SUM_TYPE)?,
            sample_count: self.value_of_type(statistics::COMMIT_LATENCY_COUNT_TYPE)?,
            peak_ns: self.value_of_type(statistics::COMMIT_LATENCY_PEAK_TYPE)?,
        })
    }

    fn join(&self) -> Option<Join> {
        let phase = JoinPhase::from_value(self.value_of_type(snapshot_join::PHASE_TYPE)?)?;
        Some(Join {
            phase: phase.name().to_string(),
            position: self.value_of_type(snapshot_join::POSITION_TYPE)?,
            source_member_id: self.value_of_type(snapshot_join::SOURCE_TYPE)?,
            copied_bytes: self.value_of_type(snapshot_join::BYTES_COPIED_TYPE)?,
            total_bytes: self.value_of_type(snapshot_join::BYTES_TOTAL_TYPE)?,
        })
    }

    /// The counters of this type that this run of the module has created.
    fn own_records(&self, type_id: CounterTypeId) -> impl Iterator<Item = &CounterRecord> {
        self.counters.of_type(type_id).filter(|record| record.owner_id == self.client_id())
    }

    fn progress(&self) -> Option<Progress> {
        let record = |type_id| self.own_records(type_id).next();
        let value = |type_id| record(type_id).map(|record| record.value);
        let code = |type_id| i32::try_from(value(type_id)?).ok();
        let millis = |type_id| Some(value(type_id)? / 1_000_000);
        let mut members: Vec<Peer> =
            self.own_records(progress::MEMBER_CONDITION_TYPE).map(peer).collect();
        members.sort_by_key(|peer| peer.member_id);
        let unlisted = self.own_records(Part::TYPE).find(|it| it.value == Part::Unlisted as i64);
        if let Some(own) = unlisted {
            members.retain(|peer| peer.member_id != key_i32(own, 4));
            // The members send no reports to a node that they do not list.
            members.iter_mut().for_each(|peer| peer.condition = Condition::Unknown);
        }
        let sound_count = usize::try_from(value(progress::SOUND_MEMBERS_TYPE)?).ok();
        Some(Progress {
            version: label_value(record(progress::STALL_CAUSE_TYPE)?, "version=").map(Into::into),
            stall_code: code(progress::STALL_CAUSE_TYPE)?,
            stall_ms: millis(progress::STALL_DURATION_TYPE)?,
            commit_wait_ms: millis(progress::COMMIT_WAIT_TYPE)?,
            service_wait_ms: millis(progress::SERVICE_WAIT_TYPE)?,
            service_behind_others_ms: millis(progress::SERVICE_BEHIND_OTHERS_TYPE)?,
            leader_member_id: Some(code(progress::LEADER_ID_TYPE)?).filter(|&id| id >= 0),
            sound_member_count: sound_count.filter(|_| unlisted.is_none()),
            give_way_count: value(progress::GIVE_WAY_COUNT_TYPE)?,
            give_way_code: code(progress::GIVE_WAY_CAUSE_TYPE)?,
            members,
            is_unlisted: unlisted.is_some(),
        })
    }

    /// The state of this member, whose id is `member_id`. Does not set `snapshot_position`.
    pub(super) fn status(
        &self,
        member_id: Option<i32>,
        peers: &mut Peers,
        now: Now,
    ) -> ConsensusStatus {
        let value = |gauge| self.value(gauge).unwrap_or(0);
        let role = Role::from_code(i32::try_from(self.role.value).unwrap_or(-1));
        let phase = phase_of(value(Gauge::ElectionState));
        let is_leader = role == Role::Leader && phase == Phase::InService;
        let leadership_term_id = self.value(Gauge::LeadershipTermId).unwrap_or(-1);
        let (commit_position, recorded_position) =
            (value(Gauge::CommitPosition), self.recorded_position());
        let log_end = recorded_position.unwrap_or(commit_position);
        let count = |type_id| self.value_of_type(type_id).unwrap_or(0);
        let progress = self.progress();
        peers.retain(|id| progress.as_ref().is_none_or(|it| it.lists(id)));
        let sessions = self.counters.of_type(SESSION_TYPE);
        ConsensusStatus {
            role: role_name(role),
            is_leader,
            leader_member_id: match phase {
                _ if is_leader && member_id.is_some() => member_id,
                Phase::InService => progress
                    .as_ref()
                    .map_or_else(|| peers.leader(leadership_term_id), |it| it.leader_member_id),
                _ => None,
            },
            phase,
            module_state: state_name(value(Gauge::ModuleState)),
            election_state: election_name(value(Gauge::ElectionState)),
            control_toggle: toggle_name(value(Gauge::ControlToggle)),
            recovery_position: self.value(Gauge::StartPosition),
            leadership_term_id,
            commit_position,
            recorded_position,
            snapshot_position: None,
            failed_snapshot_position: Some(value(Gauge::SnapshotResult).saturating_neg())
                .filter(|&position| position > 0),
            session_count: sessions.filter(|it| it.owner_id == self.client_id()).count(),
            election_count: value(Gauge::ElectionCount),
            snapshot_count: value(Gauge::SnapshotCount),
            timed_out_client_count: value(Gauge::TimedOutClients),
            session_over_limit_count: count(statistics::SESSIONS_OVER_LIMIT_TYPE),
            commit_latency: self.commit_latency(),
            log_start_position: self.value_of_type(SnapshotCounter::LogStart.type_id()),
            purge_count: count(SnapshotCounter::Purges.type_id()),
            removed_snapshot_count: count(SnapshotCounter::Removed.type_id()),
            follower_snapshot_count: count(SnapshotCounter::TakenAlone.type_id()),
            copied_snapshot_count: count(SnapshotCounter::Copied.type_id()),
            transfer_count: count(transfer::COUNT_TYPE),
            format: self.value_of_type(fingerprints::FORMAT.type_id),
            activation_wait: count(fingerprints::AWAITED.type_id),
            activation_delay_s: count(fingerprints::AWAITED_SECONDS.type_id),
            logged_keep_snapshots: self.value_of_type(SnapshotCounter::LoggedKeep.type_id()),
            holds_output: count(fingerprints::HOLDS.type_id) > 0,
            fingerprint_wait: count(fingerprints::WAIT.type_id),
            clock_fault: count(cluster::clocks::FAULT.type_id),
            clock_error_ms: count(cluster::clocks::ERROR.type_id) / 1_000_000,
            hole_count: count(repair::HOLES.type_id),
            lost_hole_count: count(repair::LOST.type_id),
            join: self.join(),
            error_count: value(Gauge::Errors),
            services: self.services(commit_position),
            followers: if is_leader { peers.followers(log_end, now) } else { Vec::new() },
            progress,
        }
    }

    /// The error counter of each service, with the id of the service.
    fn service_errors(&self) -> impl Iterator<Item = (i32, &'a CounterRecord)> {
        // The key is the cluster id, followed by the service id.
        let (counters, cluster_id) = (self.counters, self.cluster_id());
        let records =
            counters.of_type(service::ERRORS.type_id).filter(|it| key_i32(it, 0) == cluster_id);
        let ids: BTreeSet<i32> = records.map(|record| key_i32(record, 4)).collect();
        ids.into_iter().filter_map(move |id| {
            let key = [cluster_id, id].map(i32::to_le_bytes).concat();
            Some((id, counters.newest(service::ERRORS.type_id, &key)?))
        })
    }

    /// The counter with the position of a service in the log. `errors` is its error counter.
    fn log_position(&self, service_id: i32, errors: &CounterRecord) -> Option<&'a CounterRecord> {
        let alias = format!("{SERVICE_LOG_ALIAS}{service_id}");
        let positions = self.counters.of_type(CounterTypeId::SUBSCRIBER_POSITION);
        positions
            .filter(|record| record.owner_id == errors.owner_id)
            .filter(|record| record.label.split(['?', '|', ' ']).any(|part| part == alias))
            .max_by_key(|record| record.registration_id)
    }

    fn services(&self, commit_position: i64) -> Vec<ServiceStatus> {
        let services = self.service_errors().map(|(service_id, errors)| {
            let position = self.log_position(service_id, errors).map(|record| record.value);
            let lag_bytes = position.map(|it| commit_position.saturating_sub(it).max(0));
            let error_count = errors.value;
            ServiceStatus { service_id, position, lag_bytes, error_count, ..Default::default() }
        });
        services.collect()
    }

    /// The position of the log's recording. That recording has the same session id as the image
    /// from which a service reads the log.
    fn recorded_position(&self) -> Option<i64> {
        // The keys of subscriber positions and of recording positions both have the session id at
        // this offset.
        let session_id = |record| key_i32(record, 8);
        let log = self.service_errors().find_map(|(id, errors)| self.log_position(id, errors))?;
        let mut recordings = self.counters.of_type(archive::RECORDING_POSITION.type_id);
        recordings.find(|&record| session_id(record) == session_id(log)).map(|record| record.value)
    }
}

/// The part of a member's status that needs neither files nor the counters of streams, for callers
/// that ask every millisecond.
#[must_use]
pub fn consensus_status(driver: &DriverDirectory, now: Now) -> Option<ConsensusStatus> {
    let counters = Counters::read(driver, |type_id| type_id >= Gauge::ModuleState.type_id());
    Some(MemberCounters::find(&counters, None)?.status(None, &mut Peers::default(), now))
}

/// The rest of the word in a counter's label that begins with `prefix`.
fn label_value<'a>(record: &'a CounterRecord, prefix: &str) -> Option<&'a str> {
    record.label.split(' ').find_map(|word| word.strip_prefix(prefix))
}

/// Reads a counter of the type [`progress::MEMBER_CONDITION_TYPE`].
fn peer(record: &CounterRecord) -> Peer {
    let (condition, stall_code) = match MemberCondition::from_code(record.value) {
        MemberCondition::Sound => (Condition::Sound, 0),
        MemberCondition::Stalled(cause) => (Condition::Stalled, cause.code()),
        MemberCondition::Unheard => (Condition::Unheard, 0),
        MemberCondition::Electing => (Condition::Electing, 0),
        MemberCondition::Incomplete => (Condition::Incomplete, 0),
        _ => (Condition::Unknown, 0),
    };
    let host = label_value(record, "endpoint=").and_then(|it| Some(it.rsplit_once(':')?.0.into()));
    Peer { member_id: key_i32(record, 4), host, condition, stall_code }
}

fn phase_of(election_state: i64) -> Phase {
    use ElectionState::*;

    let is_one_of = |states: &[ElectionState]| states.iter().any(|&it| it as i64 == election_state);
    if is_one_of(&[Closed]) {
        Phase::InService
    } else if is_one_of(&[Init, Canvass, Nominate, CandidateBallot, FollowerBallot]) {
        Phase::Voting
    } else if is_one_of(&[LeaderReplay, FollowerReplay]) {
        Phase::Replay
    } else if is_one_of(&[
        FollowerLogReplication,
        FollowerCatchupInit,
        FollowerCatchupAwait,
        FollowerCatchup,
    ]) {
        Phase::CatchUp
    } else {
        Phase::Joining
    }
}

/// The log position of the newest valid snapshot in the `recording.log` of a cluster directory.
pub(super) fn snapshot_position(directory: &Path) -> Option<i64> {
    let path = directory.join(cluster::recording_log::FILE_NAME);
    let bytes = os::read_only::read(&path, RECORDING_LOG_LENGTH_MAX).ok()?;
    let mut reader = Reader::new(&bytes);
    // Reading fails at the end of the file. A removed entry is read as `None`.
    let entries = std::iter::from_fn(|| Entry::read(&mut reader).ok()).flatten();
    // The consensus module, with the service id -1, completes a snapshot after all services.
    let snapshots = entries.filter(|entry| {
        entry.is_valid && entry.service_id == -1 && matches!(entry.kind, EntryKind::Snapshot)
    });
    snapshots.map(|entry| entry.log_position).max()
}
