//! [`judge`]: decides from the facts in a [`Status`] whether a place is healthy and ready, what is
//! stalled, and what state the cluster is in. Health checks, `describe`, `top`, the watchdog,
//! events, metrics and the status page only show this result. docs/operating/monitoring.md has the
//! rules.

use cluster::clocks::ClockFault;
use cluster::fingerprints::Wait;
use consensus::ModuleState;
use runtime::Nanos;
use wire::cluster::progress::StallCause;
use wire::cluster::snapshot_join::JoinPhase;

use super::feed;
use super::status::{
    ClusterState, Condition, ConsensusStatus, Phase, Progress, ServiceState, Stall, Status, Summary,
};
use crate::inspect::cluster_control::state_name;

/// The cluster counts as stalled if its commit position stands still for this long while messages
/// wait. A stalled leader that can be replaced is replaced sooner.
const COMMIT_WAIT_MS: i64 = 3_000;
/// A snapshot during which the service stands still for this long counts as a stall. The consensus
/// module finds such a stall only if another member has completed the snapshot.
const SNAPSHOT_WAIT_MS: i64 = 60_000;
/// A member needs a restart if its disk has hung for this long, or its service while that of
/// another member has gone on.
const RESTART_MS: i64 = 60_000;
/// Replaces [`RESTART_MS`] for a service if no other member shows that the step can be completed.
const LONG_STEP_RESTART_MS: i64 = 600_000;
/// The cause of a stall of the whole cluster.
pub(super) const COMMIT_CAUSE: &str = "commit";

const MIGRATING: &str = "the services migrate their state for a switch: wait, since each start \
                         would only repeat that (docs/services/service-versions.md)";

/// What an observer has seen of one run of a consensus module, and no counter shows.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct History {
    /// Id of the module's driver client, which identifies the run.
    client_id: Option<i64>,
    has_served: bool,
    /// The recorded position, and when it was first seen.
    recorded: (Option<i64>, Nanos),
    /// Time since the recorded position last changed. It tells a disk that hangs from a slow one.
    recording_wait_ms: i64,
    /// Whether its service rehearses or executes a switch. So do the others then.
    pub(super) is_migrating: bool,
}

impl History {
    pub(super) fn observe(&mut self, client_id: i64, consensus: &ConsensusStatus, now: Nanos) {
        let recorded = (consensus.recorded_position, now);
        if self.client_id != Some(client_id) {
            *self = Self { client_id: Some(client_id), recorded, ..Self::default() };
        } else if self.recorded.0 != recorded.0 {
            self.recorded = recorded;
        }
        self.has_served |= consensus.phase == Phase::InService;
        self.recording_wait_ms = (now - self.recorded.1).as_millis();
    }
}

/// Sets the fields of `status` that are conclusions. `failure` says which part does not run.
pub(super) fn judge(status: &mut Status, failure: Option<String>, history: &History) {
    let member_id = status.member.as_ref().and_then(|member| member.member_id);
    let (mut problem, mut needs_restart) = (None, false);
    let unwritable = feed::why_unwritable(&status.feeds).or_else(|| {
        let cause = status.table_write_failure.as_ref()?;
        Some(format!("the tables on disk cannot be written: {cause} (docs/operating/size.md)"))
    });
    if let Some(consensus) = status.member.as_mut().and_then(|it| it.consensus.as_mut()) {
        set_service_states(consensus);
        if let Some(progress) = &consensus.progress {
            status.stalls = find_stalls(consensus, progress, member_id);
            let is_waiting = |it: &&mut Stall| it.is_own && it.cause == StallCause::Service.name();
            for (stall, cause) in status.stalls.iter_mut().filter(is_waiting).zip(&unwritable) {
                stall.text.clone_from(cause);
            }
            let is_service = |it: &&mut Stall| {
                history.is_migrating
                    && [StallCause::Service.name(), COMMIT_CAUSE].contains(&&*it.cause)
            };
            status.stalls.iter_mut().filter(is_service).for_each(|it| it.text = MIGRATING.into());
            status.summary = summarize(consensus, progress, &status.stalls);
            needs_restart = failure.is_none()
                && unwritable.is_none()
                && can_restart_help(consensus, progress, history);
        }
        let stall = status.stalls.iter().find(|it| it.is_own || it.cause == COMMIT_CAUSE);
        problem = stall.map(|stall| stall.text.clone()).or_else(|| why_not_in_service(consensus));
        problem = problem.or_else(|| why_not_admitted(consensus, member_id?));
    }
    status.needs_restart = needs_restart;
    status.is_healthy = failure.is_none() && !needs_restart;
    let backup_problem = || status.backup.as_ref().and_then(super::backup::why_not_ready);
    let problem = failure.or(unwritable).or(problem).or_else(backup_problem);
    status.problem = problem.or_else(|| feed::why_incomplete(&status.feeds));
    if let (Some(problem), count @ 1..) = (&mut status.problem, status.lacking_table_file_count) {
        let mib = status.lacking_table_bytes.div_ceil(1 << 20);
        *problem += &format!(
            "; it lacks {count} files of tables with {mib} MiB (docs/operating/repair.md)"
        );
    }
    for flaw in [feed::loss(status), status.fullness()].into_iter().flatten() {
        let Some(summary) = &mut status.summary else { break };
        summary.text += &format!("; {flaw}");
        if summary.state == ClusterState::Sound {
            summary.state = ClusterState::Degraded;
        }
    }
    status.is_ready = status.problem.is_none();
}

impl ConsensusStatus {
    /// Describes the holes in the member's log and snapshots; `None` if there are none.
    #[must_use]
    pub fn damage(&self) -> Option<String> {
        let outlook = match self.lost_hole_count {
            0 => "which it fills from the other members".to_string(),
            lost => format!("of which no member can fill {lost} (docs/operating/repair.md)"),
        };
        let holes = self.hole_count;
        (holes > 0).then(|| format!("its log or snapshots have holes: {holes}, {outlook}"))
    }
}

pub(super) fn is_in_state(consensus: &ConsensusStatus, state: ModuleState) -> bool {
    consensus.module_state == state_name(state as i64)
}

fn set_service_states(consensus: &mut ConsensusStatus) {
    let progress = consensus.progress.as_ref();
    let cause = progress.and_then(|progress| own_stall(consensus, progress)).map(|stall| stall.0);
    let is_in_snapshot = is_in_state(consensus, ModuleState::Snapshot);
    let wait_ms = progress.map(|progress| progress.service_wait_ms);
    // A service that hangs keeps its position in the log of an old term, while others have none.
    let slowest = consensus.services.iter().filter_map(|service| service.position).min();
    for service in &mut consensus.services {
        let is_slowest = service.position == slowest;
        service.wait_ms = wait_ms.map(|wait_ms| if is_slowest { wait_ms } else { 0 });
        service.state = match service.position {
            _ if is_slowest && cause == Some(StallCause::Service) => ServiceState::Stalled,
            _ if is_in_snapshot => ServiceState::Snapshot,
            _ if is_slowest && cause == Some(StallCause::SlowService) => ServiceState::Behind,
            Some(_) => ServiceState::Running,
            None => ServiceState::Waiting,
        };
    }
}

/// Why this member is stalled, and for how many milliseconds.
fn own_stall(consensus: &ConsensusStatus, progress: &Progress) -> Option<(StallCause, i64)> {
    let is_snapshot_late = is_in_state(consensus, ModuleState::Snapshot)
        && progress.service_wait_ms >= SNAPSHOT_WAIT_MS;
    match StallCause::from_code(progress.stall_code) {
        StallCause::None => {
            is_snapshot_late.then_some((StallCause::Service, progress.service_wait_ms))
        }
        cause => Some((cause, progress.stall_ms)),
    }
}

/// The stall of this member first, then that of the cluster, then those of other members.
fn find_stalls(
    consensus: &ConsensusStatus,
    progress: &Progress,
    own_id: Option<i32>,
) -> Vec<Stall> {
    let own =
        own_stall(consensus, progress).map(|(cause, ms)| member_stall(own_id, cause, Some(ms)));
    let others = progress.members.iter().filter(|peer| {
        // Without the cluster directory, this member is recognised only by its stall.
        let is_own =
            own_id.map_or(peer.stall_code == progress.stall_code, |id| id == peer.member_id);
        peer.condition == Condition::Stalled && !is_own
    });
    let others: Vec<Stall> = others
        .map(|it| member_stall(Some(it.member_id), StallCause::from_code(it.stall_code), None))
        .collect();
    let commit = (progress.commit_wait_ms >= COMMIT_WAIT_MS).then(|| {
        let reason = own.iter().chain(&others).next().map_or(
            "check the disks of a majority, and the MTU of the paths between the members with \
             `coracle doctor` (docs/operating/repair.md, \"Nothing is committed\")",
            |stall| &stall.text,
        );
        let seconds = progress.commit_wait_ms / 1000;
        Stall {
            member_id: None,
            is_own: false,
            cause: COMMIT_CAUSE.to_string(),
            duration_ms: Some(progress.commit_wait_ms),
            text: format!(
                "messages wait, but nothing has been committed for {seconds} s: {reason}"
            ),
        }
    });
    own.into_iter().chain(commit).chain(others).collect()
}

/// Only this member's own stall has a known duration.
fn member_stall(member_id: Option<i32>, cause: StallCause, duration_ms: Option<i64>) -> Stall {
    let name = member_id.map_or_else(|| "this member".to_string(), |id| format!("member {id}"));
    let time = duration_ms.map(|ms| format!(" for {} s", ms / 1000)).unwrap_or_default();
    Stall {
        member_id,
        is_own: duration_ms.is_some(),
        cause: cause.name().to_string(),
        duration_ms,
        text: format!("{name} is stalled{time}: {}", describe_cause(cause)),
    }
}

/// What is wrong, what to do, and where the manual has more.
pub(super) fn describe_cause(cause: StallCause) -> String {
    let (description, advice, name) = (cause.description(), cause.advice(), cause.name());
    format!("{description}; {advice} (section \"{name}\" of docs/operating/repair.md)")
}

/// Whether this member has been stalled for long, by a cause that a restart may remove.
///
/// A restart repeats a snapshot and the replay at the start from their beginning, so neither is
/// ever interrupted. This also ends a series of restarts for a step that only takes long: after
/// the restart, that step is a part of the replay.
fn can_restart_help(consensus: &ConsensusStatus, progress: &Progress, history: &History) -> bool {
    let may_interrupt = history.has_served
        && !history.is_migrating
        && !is_in_state(consensus, ModuleState::Snapshot);
    match StallCause::from_code(progress.stall_code) {
        StallCause::Recording => progress.stall_ms.min(history.recording_wait_ms) >= RESTART_MS,
        StallCause::Service if may_interrupt => {
            progress.service_wait_ms.min(progress.service_behind_others_ms) >= RESTART_MS
                || progress.service_wait_ms >= LONG_STEP_RESTART_MS
        }
        _ => false,
    }
}

/// `None` if this node is no member, or if the leader does not report how many members are sound.
fn summarize(
    consensus: &ConsensusStatus,
    progress: &Progress,
    stalls: &[Stall],
) -> Option<Summary> {
    if progress.is_unlisted {
        return None;
    }
    let no_answers = |reason: &str| {
        Some(Summary { state: ClusterState::NoAnswers, text: format!("no answers: {reason}") })
    };
    let is_of_leader = |stall: &&Stall| {
        if stall.is_own {
            consensus.role == "leader"
        } else {
            stall.member_id.is_some() && stall.member_id == consensus.leader_member_id
        }
    };
    // With the other causes, a leader still answers some clients, or answers late.
    let blocking =
        [StallCause::Recording, StallCause::Replication, StallCause::Service, StallCause::Ingress];
    let blocks = |stall: &&Stall| {
        stall.cause == COMMIT_CAUSE
            || is_of_leader(stall) && blocking.iter().any(|cause| cause.name() == stall.cause)
    };
    if let Some(stall) = stalls.iter().find(blocks) {
        return no_answers(&stall.text);
    }
    if is_in_state(consensus, ModuleState::Suspended) {
        return no_answers("the cluster is suspended");
    }
    match Wait::from_code(consensus.fingerprint_wait) {
        Wait::None | Wait::Unconfirmed => {}
        wait => return no_answers(&wait.to_string()),
    }
    let count = |conditions: &[Condition]| {
        progress.members.iter().filter(|peer| conditions.contains(&peer.condition)).count()
    };
    let total = progress.members.len();
    if consensus.phase != Phase::InService && count(&[Condition::Sound, Condition::Incomplete]) == 0
    {
        let heard = total - count(&[Condition::Unheard, Condition::Unknown]);
        return no_answers(&format!("no leader is known, {heard} of {total} members heard"));
    }
    let sound = progress.sound_member_count?;
    let state = if sound >= total { ClusterState::Sound } else { ClusterState::Degraded };
    let clock = match ClockFault::from_code(consensus.clock_fault) {
        Some(ClockFault::Wrong) => ", but the clock of this member is wrong",
        Some(_) => ", but their clocks disagree",
        None => "",
    };
    Some(Summary { state, text: format!("{sound} of {total} members sound{clock}") })
}

pub(super) const NOT_ADMITTED: &str = "the member waits for the first commit of its leader";

/// A member with a new directory follows its leader a moment before that directory counts.
fn why_not_admitted(consensus: &ConsensusStatus, member_id: i32) -> Option<String> {
    let own = consensus.progress.as_ref()?.members.iter().find(|it| it.member_id == member_id)?;
    (own.condition == Condition::Electing).then(|| NOT_ADMITTED.to_string())
}

/// Why a running member that is not stalled is not ready; `None` if it is ready.
fn why_not_in_service(consensus: &ConsensusStatus) -> Option<String> {
    let is_in_state = |state| is_in_state(consensus, state);
    if let Some(join) = consensus.join.as_ref().filter(|it| it.phase == JoinPhase::Copying.name()) {
        let (source, copied, total) = (join.source_member_id, join.copied_bytes, join.total_bytes);
        return Some(format!(
            "the member is copying a snapshot from member {source}: {copied} of {total} bytes"
        ));
    }
    let may_wait = is_in_state(ModuleState::Init) || consensus.phase != Phase::InService;
    if let Some(damage) = consensus.damage().filter(|_| may_wait) {
        return Some(format!("the member is not in service, and {damage}"));
    }
    let text = match consensus.phase {
        _ if consensus.progress.as_ref().is_some_and(|it| it.is_unlisted) => {
            "the cluster does not list this member: add it with `coracle member add`, or stop it"
        }
        _ if is_in_state(ModuleState::Init) => {
            "the member is starting, or waiting for its services"
        }
        Phase::Voting => "the member knows no leader",
        Phase::Replay => "the member is replaying its log",
        Phase::CatchUp => "the member is catching up with the leader",
        Phase::Joining => "the member is joining a new leadership term",
        Phase::InService
            if is_in_state(ModuleState::Active) || is_in_state(ModuleState::Snapshot) =>
        {
            let wait = Wait::from_code(consensus.fingerprint_wait);
            return (wait != Wait::None).then(|| wait.to_string());
        }
        Phase::InService if is_in_state(ModuleState::Suspended) => "the cluster is suspended",
        Phase::InService => "the member is shutting down",
    };
    Some(text.to_string())
}

#[cfg(test)]
pub(super) mod tests;
