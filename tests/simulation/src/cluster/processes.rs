//! Starts and ends the processes of members and clients. Checks that a member ends by itself only
//! if a fault explains the end, and that no member continues after failed syncs.

use std::path::Path;
use std::sync::{Arc, Mutex};

use ::node::Threads;
use runtime::random::Rng;
use runtime::{Halt, Nanos};
use sim::{HostId, Image, ProcessId, World};

use super::client_process::{ClientIds, ClientProcess};
use super::encryption::CLIENT;
use super::memory_faults::MemoryFaults;
use super::node::driver_config;
use super::node::{self, DRIVER_DIRECTORY};
use super::plan::Plan;
use super::retention::PurgeHistory;
use super::simulation::SimulationRun;
use super::{Failure, FaultKind};
use crate::lock;

/// Longest time that a member may continue after [`FAILED_SYNCS_MAX`] syncs have failed.
const EXIT_DELAY_MAX: Nanos = Nanos::from_secs(1);
/// Number of failed syncs after which a member must end. A member may continue after fewer
/// failures, because these may concern a file that the member does not need yet.
const FAILED_SYNCS_MAX: u64 = 3;
/// Longest time that a snapshot takes after it was requested.
const SNAPSHOT_TIME_MAX: Nanos = Nanos::from_secs(3);
/// Shortest pause after which a member may end by itself, because timeouts of its driver or of
/// other processes may have expired. In a hostile run ([`Plan::is_hostile`]), a member that refused
/// to start is started again after this time.
const LONG_PAUSE: Nanos = Nanos::from_secs(3);
/// How long a disk goes on ignoring syncs until the cluster could survive its power cut.
const POWER_CUT_WAIT_MAX: Nanos = Nanos::from_secs(5);
/// Time after which the last heartbeat in a mark file has expired, even with a clock that drifts.
const MARK_FILE_EXPIRY: Nanos = Nanos::from_secs(11);

/// A member of the cluster, over all its restarts.
pub(super) struct Member {
    pub(super) host: HostId,
    /// Its process; `None` while the member is down.
    pub(super) id: Option<ProcessId>,
    /// Which parts of its present process share a thread.
    pub(super) threads: Threads,
    /// When its process starts next, if the member is down. With [`Nanos::MAX`] it stays down.
    pub(super) start_at: Nanos,
    pub(super) paused_until: Nanos,
    /// Until when its clocks run at a fraction of their speed; [`Nanos::MAX`] while they do.
    pub(super) slow_clock_until: Nanos,
    /// A process without agents, through which the test reads the disk of the member.
    pub(super) observer: ProcessId,
    /// The present fault of its disk, and when this fault ends.
    pub(super) disk_fault: Option<(FaultKind, Nanos)>,
    /// A fault that allows the process to end by itself. Cleared when the member starts.
    pub(super) fault_since_start: Option<FaultKind>,
    /// The number of disk operations that had failed before the present process started. Updated
    /// when a disk fault begins.
    pub(super) failed_operations_before: u64,
    /// How many elections the member had entered before the present disk fault.
    pub(super) elections_before: u64,
    /// How many of its pieces had been damaged by then; `None` if one was not repaired yet.
    pub(super) scars_before: Option<usize>,
    /// When the test first saw [`FAILED_SYNCS_MAX`] failed syncs of the present process.
    sync_failed_at: Option<Nanos>,
    /// A copy of the disk from the time at which syncs began to do nothing; `None` while syncs
    /// work.
    pub(super) last_synced: Option<Image>,
    /// An old copy of its files, which [`FaultKind::RestoreBackup`] brings back.
    pub(super) backup: Option<Image>,
    /// Whether a hand-written scenario allows the process to end by itself.
    pub(super) may_exit: bool,
    /// Whether it stays down after it has ended by itself.
    pub(super) stays_down: bool,
    /// Why it has ended, if it stays down.
    pub(super) exit: Option<Halt>,
    pub(super) start_count: u64,
    /// When its present process started.
    pub(super) started_at: Nanos,
    /// Whether a bit of a mark file was flipped since the last start. The file may then no longer
    /// identify its owner, so the next start may be refused until the last heartbeat has expired.
    pub(super) has_corrupt_mark_file: bool,
    /// Set when the disk of the member is replaced or loses data, and when the member joins the
    /// list of members. Cleared when all members have every committed entry again.
    pub(super) has_lost_disk: bool,
    /// The options with which it starts, if they differ from the plan of the run.
    pub(super) options: Option<Plan>,
    pub(super) memory_faults: MemoryFaults,
    pub(super) purges: PurgeHistory,
    pub(super) tables: super::tables::TableHistory,
    /// When it was last seen ready: its `start_count`, and the starts of its module since then.
    pub(super) ready_start: (u64, u64),
}

/// Why a member refuses to start.
pub(super) struct Refusal(pub(super) String);

impl Member {
    pub(super) fn new(host: HostId, observer: ProcessId, start_at: Nanos) -> Self {
        Self {
            host,
            id: None,
            threads: Threads::Shared,
            start_at,
            paused_until: Nanos(0),
            slow_clock_until: Nanos(0),
            observer,
            disk_fault: None,
            fault_since_start: None,
            failed_operations_before: 0,
            elections_before: 0,
            scars_before: None,
            sync_failed_at: None,
            last_synced: None,
            backup: None,
            may_exit: false,
            stays_down: false,
            exit: None,
            start_count: 0,
            started_at: Nanos(0),
            has_corrupt_mark_file: false,
            has_lost_disk: false,
            options: None,
            memory_faults: MemoryFaults::default(),
            purges: PurgeHistory::default(),
            tables: Default::default(),
            ready_start: (0, 0),
        }
    }

    /// For how long the member's timers have run undisturbed since `at`; negative while they don't.
    pub(super) fn running_time(&self, at: Nanos, now: Nanos) -> Nanos {
        now - at.max(self.paused_until).max(self.slow_clock_until)
    }

    /// Called when the process, or one of its agents, is paused for `span` from `now` on. After a
    /// long pause the process may end by itself.
    pub(super) fn on_paused(&mut self, now: Nanos, span: Nanos, kind: FaultKind) {
        self.paused_until = self.paused_until.max(now + span);
        if span >= LONG_PAUSE {
            self.fault_since_start.get_or_insert(kind);
        }
    }
}

/// A client process, over all its restarts.
pub(super) struct ClientSlot {
    /// The present process; `None` while there is none.
    pub(super) id: Option<ProcessId>,
    /// When the next process starts, if there is none.
    pub(super) start_at: Nanos,
    /// Index of its host among the hosts of clients.
    pub(super) host: usize,
    /// Identifiers of the client in the present process. The process sets them once the client is
    /// connected.
    pub(super) ids: Arc<Mutex<Option<ClientIds>>>,
    /// The client name that the next process uses again; `None`: a new name.
    pub(super) reused_name: Option<i64>,
}

impl ClientSlot {
    pub(super) fn new(host: usize) -> Self {
        Self { id: None, start_at: Nanos(0), host, ids: Arc::default(), reused_name: None }
    }
}

impl SimulationRun {
    /// Starts all members and clients that are down and due to start.
    pub(super) fn start_due_processes(&mut self) -> Result<(), Failure> {
        let now = self.world.elapsed();
        for member in 0..self.members.len() {
            if self.members[member].id.is_none() && self.members[member].start_at <= now {
                self.start_member(member)?;
            }
        }
        self.supervise_backup()?;
        for (index, slot) in self.clients.iter_mut().enumerate() {
            if slot.id.is_none() && slot.start_at <= now {
                let is_first = index == 0;
                let (plan, shared) = (&self.plan, (self.oracle.clone(), slot.ids.clone()));
                let reused_name = slot.reused_name.take();
                let id = self.world.spawn(self.client_hosts[slot.host], |ports| {
                    vec![Box::new(ClientProcess::new(plan, is_first, shared, reused_name, ports))]
                });
                slot.id = Some(id);
            }
        }
        Ok(())
    }

    fn start_member(&mut self, member: usize) -> Result<(), Failure> {
        self.repair(member);
        let has_corrupt_mark_file = std::mem::take(&mut self.members[member].has_corrupt_mark_file);
        match self.try_start(member) {
            Err(_) if self.plan.is_hostile || self.lasting.has_host_fault(member) => {
                self.members[member].start_at = self.world.elapsed() + LONG_PAUSE;
                Ok(())
            }
            Err(Refusal(reason)) if has_corrupt_mark_file && reason.contains("active") => {
                self.members[member].start_at = self.world.elapsed() + MARK_FILE_EXPIRY;
                Ok(())
            }
            Err(Refusal(reason)) => {
                Err(self.failure(format!("member {member} does not start: {reason}")))
            }
            Ok(()) => Ok(()),
        }
    }

    /// Starts a member.
    ///
    /// # Errors
    /// Why the member refuses to start. It stays down.
    pub(super) fn try_start(&mut self, member: usize) -> Result<(), Refusal> {
        self.choose_extensions(member);
        let host = self.members[member].host;
        let now = self.world.now(host);
        let plan = self.members[member].options.as_ref().unwrap_or(&self.plan);
        let view = self.checker.on_starting(member, plan.listed_member_count());
        lock(&self.oracle).install_program(member, plan.listed_member_count());
        let shared = (view, Arc::clone(&self.oracle));
        let start_number = self.members[member].start_count;
        // The label seeds this choice. Rewording it would change the run of every seed.
        let label = format!("life {start_number} of member {member}");
        let mut rng = self.world.rng(&label);
        let threads = match (rng.chance(0.5), rng.chance(0.5)) {
            (true, true) => Threads::Shared,
            (true, false) => Threads::Auto,
            (false, _) => Threads::Dedicated,
        };
        let threads = plan.threads.unwrap_or(threads);
        let mut refusal = None;
        let id = self.world.spawn(host, |ports| {
            match node::launch(plan, member, threads, shared, ports, now) {
                Ok(agents) => agents,
                Err(error) => {
                    refusal = Some(error);
                    Vec::new()
                }
            }
        });
        self.members[member].start_count += 1;
        if let Some(reason) = refusal {
            self.world.kill(id);
            self.checker.on_ended(member);
            return Err(Refusal(reason));
        }
        self.log(format_args!("member {member} starts as {id:?}"));
        self.checker.on_started(member, self.world.elapsed());
        let failed_operations_before = self.world.disk_faults(host).failed();
        let state = &mut self.members[member];
        (state.id, state.threads) = (Some(id), threads);
        (state.memory_faults, state.started_at) = (MemoryFaults::default(), self.world.elapsed());
        (state.fault_since_start, state.sync_failed_at, state.failed_operations_before) =
            (None, None, failed_operations_before);
        Ok(())
    }

    /// Ends the faults of a member's disk and shared memory, except lasting ones. If the disk
    /// ignored syncs, everything that was written meanwhile becomes durable.
    pub(super) fn repair(&mut self, member: usize) {
        let host = self.members[member].host;
        self.world.repair_disk(host);
        self.end_memory_faults(member);
        if self.members[member].last_synced.take().is_some() {
            self.world.disk_faults(host).ignore_syncs(false);
            self.world.make_disk_durable(host);
        }
        self.members[member].disk_fault = None;
        self.apply_host_faults(member);
    }

    /// Kills all members at once; each restarts after its own random time.
    pub(super) fn kill_all(&mut self, rng: &mut Rng) {
        self.count_fault(FaultKind::Outage);
        (0..self.members.len()).for_each(|it| self.end_member(it, 1_500, rng, World::kill));
    }

    /// Ends a member's process and schedules its restart, after at most `down_time_max_ms`.
    /// Does nothing if the member is down.
    pub(super) fn end_member(
        &mut self,
        member: usize,
        down_time_max_ms: u64,
        rng: &mut Rng,
        end: fn(&mut World, ProcessId),
    ) {
        let span = Nanos::from_millis(rng.below(down_time_max_ms + 1).cast_signed());
        let Some(id) = self.members[member].id.take() else { return };
        self.checker.on_ended(member);
        end(&mut self.world, id);
        self.members[member].start_at = self.world.elapsed() + span;
        self.log(format_args!("member {member} ends, next start in {} ms", span.as_millis()));
    }

    /// Cuts the power of a member's host and schedules its restart, after at most
    /// `down_time_max_ms`.
    ///
    /// A disk that ignored syncs has unsynced data. If the other members can restore that data (see
    /// `can_lose_disk`), the disk loses it. Otherwise the disk keeps the data.
    ///
    /// If the disk is corrupt in another place than a [piece](super::pieces), the process is only
    /// killed. After a power cut, the zeros that a misdirected write leaves look like a torn write.
    pub(super) fn cut_power(&mut self, member: usize, down_time_max_ms: u64, rng: &mut Rng) {
        if self.checker.is_corrupt(member) {
            self.end_member(member, down_time_max_ms, rng, World::kill);
            return;
        }
        let is_recoverable = self.members[member].last_synced.is_some()
            && self.can_lose_disk(member)
            && self.can_lose_pieces(member);
        let last_synced = self.members[member].last_synced.take();
        let host = self.members[member].host;
        if last_synced.is_some() {
            self.world.disk_faults(host).ignore_syncs(false);
            self.world.make_disk_durable(host);
        }
        // The power cut itself ends the process.
        self.end_member(member, down_time_max_ms, rng, |_, _| {});
        self.world.power_cut(host);
        if let Some(last_synced) = last_synced.filter(|_| is_recoverable) {
            self.count_fault(FaultKind::IgnoredSyncs);
            self.restore_files(member, &last_synced);
        }
        self.reopen_disk(member);
    }

    /// Starts a new process through which the test reads a member's disk, and removes the member's
    /// files in shared memory. Call this after the member's files were replaced. Also call it after
    /// a power cut, because the cut ends the process that read the disk before.
    pub(super) fn reopen_disk(&mut self, member: usize) {
        let host = self.members[member].host;
        let observer = self.world.spawn_observer(host);
        let ports = self.world.ports(observer);
        // An error means that there was nothing to remove.
        let _ = ports.files.remove_tree(Path::new(DRIVER_DIRECTORY));
        self.checker.set_disk(member, ports);
        self.members[member].observer = observer;
    }

    /// Called when a member has lost files. From here on the checks allow it to contradict its
    /// earlier votes, and to lack entries that it had acknowledged.
    pub(super) fn on_files_lost(&mut self, member: usize) {
        self.checker.on_files_lost(member);
        lock(&self.votes).forget(member);
    }

    /// Whether this member may lose all its files. This requires that all other members are
    /// ready and that one of them leads. They must also have every committed
    /// entry, and reliable disks.
    pub(super) fn can_lose_disk(&self, member: usize) -> bool {
        let views = self.checker.views();
        let is_other_leading = (0..views.len()).any(|it| it != member && views[it].is_leading);
        is_other_leading && self.are_others_up_to_date(member)
    }

    /// Like [`Self::can_lose_disk`], but the member itself may be the leader.
    fn are_others_up_to_date(&self, member: usize) -> bool {
        let committed = lock(&self.oracle).committed;
        let views = self.checker.views();
        let term = views.iter().map(|view| view.term).max().unwrap_or_default();
        let is_up_to_date = |other: usize| {
            let (state, view) = (&self.members[other], &views[other]);
            state.id.is_some()
                && state.last_synced.is_none()
                && !self.checker.is_corrupt(other)
                && view.term == term
                && view.append >= committed
                && view.is_election_closed()
        };
        let mut others = (0..views.len()).filter(|it| *it != member);
        others.clone().all(is_up_to_date) && others.all(|other| self.is_ready(other))
    }

    /// Restarts processes that ended by themselves, and ends disk faults whose time is over.
    ///
    /// # Errors
    /// A process ended by itself without a fault that explains it, or a member continues although
    /// syncs have failed or its shared memory was removed.
    pub(super) fn handle_exits_and_expired_faults(&mut self) -> Result<(), Failure> {
        // This text is part of the generator's seed. Rewording it would change the run of every
        // seed.
        let mut rng = self.world.rng(&format!("burial at {}", self.world.elapsed().0));
        for member in 0..self.members.len() {
            let Member { id: Some(id), fault_since_start, .. } = self.members[member] else {
                continue;
            };
            if let Some((name, halt)) = self.world.halts(id).first() {
                self.log(format_args!("member {member}: {name}: {halt}"));
                let is_explained = self.judge_exit(member, &halt.to_string())?
                    || fault_since_start.is_some()
                    || self.members[member].may_exit
                    || self.lasting.has_host_fault(member)
                    || self.checker.is_corrupt(member);
                if !is_explained && !self.plan.is_hostile {
                    return Err(self.failure(format!("member {member}: {name}: {halt}")));
                }
                self.count_exit(fault_since_start);
                self.end_member(member, 2_000, &mut rng, World::kill);
                let state = &mut self.members[member];
                if state.stays_down {
                    (state.start_at, state.exit) = (Nanos::MAX, Some(halt.clone()));
                }
                continue;
            }
            self.check_failed_sync(member)?;
            self.check_memory(member)?;
            let now = self.world.elapsed();
            match self.members[member].disk_fault {
                Some((kind, until)) if until <= now => {
                    // The effect of a disk that ignores syncs shows only when the power is cut.
                    if kind == FaultKind::IgnoredSyncs && self.can_lose_disk(member) {
                        self.cut_power(member, 2_000, &mut rng);
                    } else if kind == FaultKind::IgnoredSyncs && now < until + POWER_CUT_WAIT_MAX {
                        continue;
                    }
                    self.repair(member);
                }
                _ => {}
            }
        }
        for slot in &mut self.clients {
            if let Some((name, halt)) = slot.id.and_then(|id| self.world.halts(id).pop()) {
                if self.plan.is_hostile {
                    slot.id.take().into_iter().for_each(|id| self.world.kill(id));
                    continue;
                }
                return Err(self.failure(format!("client: {name}: {halt}")));
            }
        }
        Ok(())
    }

    fn count_exit(&self, fault: Option<FaultKind>) {
        let totals = &mut lock(&self.oracle).totals;
        match fault {
            Some(FaultKind::FullDisk) => totals.full_disk_exits += 1,
            Some(FaultKind::FailedSync) => totals.failed_sync_exits += 1,
            _ => totals.other_exits += 1,
        }
    }

    /// Checks that a member does not continue after failed syncs (invariant I-11 in
    /// docs/internals/invariants.md).
    fn check_failed_sync(&mut self, member: usize) -> Result<(), Failure> {
        let now = self.world.elapsed();
        let state = &mut self.members[member];
        let failed = self.world.disk_faults(state.host).failed() - state.failed_operations_before;
        if state.fault_since_start != Some(FaultKind::FailedSync) {
            return Ok(());
        }
        let view = self.checker.views()[member];
        // A leader also requests snapshots by itself.
        if view.is_in_snapshot {
            self.last_snapshot = now;
        }
        if failed < FAILED_SYNCS_MAX {
            return Ok(());
        }
        // The shop does not start until the folder of its tables is synced. Its member acknowledges
        // nothing meanwhile, so only later failures count.
        if self.plan.has_shop && !view.is_recovered {
            state.failed_operations_before += failed;
            return Ok(());
        }
        let elections = view.counters.elections;
        let at = *state.sync_failed_at.get_or_insert(now);
        // A member survives failed syncs in two cases. If they concern data that the member copies
        // in an election or for a repair, it copies the data again. If they concern a snapshot, it
        // abandons the snapshot. The test does not know which file failed, so it accepts any
        // failure after a new election, beside damage, or soon after the request for a snapshot.
        let is_allowed = elections != state.elections_before
            || state.scars_before != Some(self.checker.scars(member).len())
            || at < self.last_snapshot + SNAPSHOT_TIME_MAX;
        if state.running_time(at, now) > EXIT_DELAY_MAX && !is_allowed && !self.plan.is_hostile {
            let violation = format!("I-11: member {member} still runs after {failed} failed syncs");
            return Err(self.failure(violation));
        }
        Ok(())
    }
}

impl SimulationRun {
    pub(super) fn start_client_drivers(&mut self) -> Result<(), Failure> {
        for host in self.client_hosts.clone() {
            let driver = self.start_client_driver(host, &self.plan.clone())?;
            self.client_drivers.push(driver);
            self.client_observers.push(self.world.spawn_observer(host));
            self.client_baselines.push(self.client_host_resources(self.client_baselines.len()));
        }
        Ok(())
    }

    pub(super) fn start_client_driver(
        &mut self,
        host: HostId,
        plan: &Plan,
    ) -> Result<ProcessId, Failure> {
        let (now, mut refusal) = (self.world.now(host), None);
        let id = self.world.spawn(host, |ports| {
            let encryption = plan.encryption(CLIENT, ports.seed);
            let agents =
                driver::launch(driver::Config { encryption, ..driver_config(plan) }, ports, now);
            let agent = agents.map(|agents| Box::new(agents.together()) as _);
            agent.map_err(|error| refusal = Some(error)).into_iter().collect()
        });
        refusal.map_or(Ok(id), |error| {
            Err(self.failure(format!("the driver of a client host does not start: {error}")))
        })
    }
}
