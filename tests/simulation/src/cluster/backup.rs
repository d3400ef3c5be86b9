//! A backup or a standby of the cluster, on a host of its own. After faults have ended, it must
//! have the committed log (I-33 in docs/internals/invariants.md). The service of a standby reports
//! to the oracle as if it were that of a further member.

use std::sync::Arc;

use cluster::cluster_backup::COMPLETE_TIME_TYPE;
use runtime::random::Rng;
use runtime::{Nanos, Ports};
use sim::{HostId, ProcessId};

use super::faults::draw_duration;
use super::frames::Disk;
use super::named::named;
use super::node::DRIVER_DIRECTORY;
use super::plan::FaultKind;
use super::readiness::describe_missing_files;
use super::simulation::SimulationRun;
use super::{Failure, node, records};
use crate::{counters, lock};

/// An operator waits for a complete backup for 1.2 s, which is longer than one of its rounds.
const COMPLETION_CHECKS: usize = 60;

named! {
    /// What copies the cluster's log and snapshots.
    BackupKind {
        /// Only copies them.
        Backup: "backup",
        /// Also runs the service.
        Standby: "standby",
    }
}

/// The backup or standby of a run, over all its restarts.
pub(super) struct Backup {
    pub(super) host: HostId,
    pub(super) id: Option<ProcessId>,
    /// When its process starts next, if it is down.
    pub(super) start_at: Nanos,
    /// Why its process last ended by itself.
    pub(super) last_exit: Option<String>,
}

impl SimulationRun {
    /// Adds the host of the backup or standby, if the plan has one.
    pub(super) fn add_backup(&mut self, rng: &mut Rng) {
        if self.plan.backup.is_some() {
            let start_at = Nanos::from_millis(rng.below(15_000).cast_signed());
            let host = self.add_machine();
            self.backup = Some(Backup { host, id: None, start_at, last_exit: None });
        }
    }

    /// Starts the backup if it is due, and restarts it if it has ended for a valid reason.
    pub(super) fn supervise_backup(&mut self) -> Result<(), Failure> {
        let Some(Backup { host, id, start_at, .. }) = self.backup else { return Ok(()) };
        if let Some((_, halt)) = id.and_then(|id| self.world.halts(id).pop()) {
            let cause = halt.to_string();
            self.log(format_args!("the backup ends: {cause}"));
            // A standby cannot continue if the members have purged log that it has not copied.
            let is_standby = self.plan.backup == Some(BackupKind::Standby);
            let is_explained = cause.contains("Restart the standby")
                || is_standby && self.judge_exit(self.plan.members, &cause)?;
            if !is_explained && !self.plan.is_hostile {
                return Err(self.failure(format!("I-33: the backup ends: {cause}")));
            }
            self.backup.iter_mut().for_each(|backup| backup.last_exit = Some(cause.clone()));
            self.end_backup(false, Nanos::from_millis(100));
        }
        if id.is_some() || start_at > self.world.elapsed() {
            return Ok(());
        }
        let (plan, oracle, now) = (&self.plan, Arc::clone(&self.oracle), self.world.now(host));
        let mut refusal = None;
        let id = self.world.spawn(host, |ports| {
            let agent = node::launch_backup(plan, host, oracle, ports, now);
            agent.map_err(|reason| refusal = Some(reason)).into_iter().collect()
        });
        self.backup.iter_mut().for_each(|backup| backup.id = Some(id));
        match refusal.filter(|_| !self.plan.is_hostile) {
            Some(reason) => Err(self.failure(format!("I-33: the backup does not start: {reason}"))),
            None => Ok(()),
        }
    }

    /// Kills the backup, or cuts its power if it syncs.
    pub(super) fn restart_backup(&mut self, rng: &mut Rng) {
        if self.backup.is_some() {
            let cuts_power = self.plan.has_wal() && rng.chance(0.5);
            self.end_backup(cuts_power, draw_duration(rng, 0, 8_000));
            self.count_fault(FaultKind::RestartBackup);
        }
    }

    pub(super) fn end_backup(&mut self, cuts_power: bool, down_time: Nanos) {
        let Some(backup) = &mut self.backup else { return };
        backup.id.take().into_iter().for_each(|id| self.world.kill(id));
        if cuts_power {
            self.world.power_cut(backup.host);
        }
        backup.start_at = Nanos(self.world.elapsed().0.saturating_add(down_time.0));
        if self.plan.backup == Some(BackupKind::Standby) {
            lock(&self.oracle).reset(self.plan.members);
        }
    }

    /// Runs until the backup reports anew that it is complete, and has all that is committed.
    /// Returns whether that has happened in time. Whether it has the feed is left to the product.
    pub(super) fn await_complete_backup(&mut self) -> Result<bool, Failure> {
        let Some(host) = self.backup.as_ref().map(|backup| backup.host) else { return Ok(false) };
        let read = |ports: &Ports| counters::read(ports, DRIVER_DIRECTORY, COMPLETE_TIME_TYPE);
        let mut time = self.inspect(host, read);
        for _ in 0..COMPLETION_CHECKS {
            self.run(Nanos::from_millis(20))?;
            let before = std::mem::replace(&mut time, self.inspect(host, read));
            if time > before.max(Some(0)) && self.describe_backup_lag().is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// `None` if the backup has the files of the feed that its newest snapshot needs.
    pub(super) fn describe_backup_feed_lag(&mut self) -> Option<String> {
        let host = self.backup.as_ref().filter(|_| self.plan.keeps_all_events())?.host;
        let position = self.inspect(host, records::newest_snapshot);
        let count = lock(&self.oracle).event_count_at(position);
        let lack = self.inspect(host, |ports| describe_missing_files(ports, count))?;
        Some(format!("I-48: backup: {lack}"))
    }

    /// The same for the files of tables.
    pub(super) fn describe_backup_table_lag(&mut self) -> Option<String> {
        let (host, id) =
            (self.backup.as_ref().filter(|_| self.plan.has_shop)?.host, self.plan.services);
        let lack = self.inspect(host, |ports| super::tables::describe_lack(ports, id))?;
        Some(format!("I-59: backup: {lack}"))
    }

    /// Describes how the backup's log differs from the committed one; `None` if it does not.
    pub(super) fn describe_backup_lag(&mut self) -> Option<String> {
        let observer = self.world.spawn_observer(self.backup.as_ref()?.host);
        let mut disk = Disk::new(self.world.ports(observer));
        let difference = self.checker.compare_with_committed(&mut disk);
        self.world.kill(observer);
        difference.map(|details| format!("I-33: backup: {details}"))
    }
}
