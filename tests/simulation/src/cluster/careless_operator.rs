//! An operator who mixes up directories, forgets backups, and interrupts and repeats commands.
//!
//! Each event is an episode of a few seconds, at whose end the operator notices the mistake. Faults
//! that have begun go on meanwhile. A process on a directory of another history reports nothing to
//! the test, so the cluster must keep all invariants without it. And that process must leave its
//! log as it is (I-40 in docs/internals/invariants.md).
//!
//! The forks of this module lose no message, so that the oracle keeps one history.

use std::path::Path;
use std::sync::Arc;

use cluster::identity;
use cluster::recording_log::RecordingLog;
use consensus::{LogIdentity, MemberId};
use runtime::random::Rng;
use runtime::{Agent, Nanos, Now, Ports};
use sim::{HostId, Image, ProcessId, World};
use wire::position::Position;

use super::backup::BackupKind;
use super::disk_faults::MEMBER_DIRECTORIES;
use super::faults::draw_duration;
use super::node::{self, CLUSTER_DIRECTORY, DRIVER_DIRECTORY};
use super::plan::{FaultKind, Plan, draw_index};
use super::scenario::Scenario;
use super::simulation::SimulationRun;
use super::{Failure, InjectedBug, RECOVERY_TIME_MAX, records};

/// The files of another cluster, which has the same addresses and options.
pub(super) struct OtherCluster {
    members: Vec<Image>,
    backup: Image,
}

impl OtherCluster {
    /// Runs such a cluster for a short time, with up to five terms. It has a thread of its own,
    /// because failpoints and injected bugs belong to a thread.
    fn run(scenario: &Scenario) -> Option<Self> {
        let mut other = Scenario::without_faults(!scenario.seed);
        other.plan = Plan {
            backup: Some(BackupKind::Backup),
            listed_member_count: None,
            failpoints: Vec::new(),
            is_hostile: false,
            kills_voters: false,
            ..scenario.plan.clone()
        };
        std::thread::scope(|scope| scope.spawn(|| Self::try_run(&other).ok()).join().ok().flatten())
    }

    fn try_run(scenario: &Scenario) -> Result<Self, Failure> {
        let mut run = SimulationRun::new(scenario, InjectedBug::None)?;
        let mut rng = run.world.rng("other cluster");
        run.backup.iter_mut().for_each(|backup| backup.start_at = Nanos(0));
        for _ in 0..rng.below(5) {
            run.await_answers(1, RECOVERY_TIME_MAX)?;
            let leader = run.checker.leader().unwrap_or_default();
            run.end_member(leader, 0, &mut rng, World::stop);
        }
        run.await_answers(1 + rng.below(20), RECOVERY_TIME_MAX)?;
        run.operate_for(Nanos::from_secs(1))?;
        let backup = run.backup.take().map(|backup| {
            backup.id.into_iter().for_each(|id| run.world.stop(id));
            run.world.image(backup.host)
        });
        let members = 0..run.members.len();
        members.clone().for_each(|member| run.end_member(member, 0, &mut rng, World::stop));
        let members = members.map(|member| run.files_of(member)).collect();
        Ok(Self { members, backup: backup.unwrap_or_default() })
    }
}

/// A process on the directory of another history.
struct Stray {
    host: HostId,
    /// It has no agents if it has refused to start, which is right too.
    process: ProcessId,
    /// Its log and its files before it started.
    log: Vec<u8>,
    files: Image,
    description: String,
}

/// The log in these files, once a start has completed the last change of `recording.log` from its
/// write-ahead log.
fn completed_log(files: &Image) -> Vec<u8> {
    let mut world = World::new(0);
    let host = world.add_host("host", &[]);
    world.load(host, files);
    let observer = world.spawn_observer(host);
    let ports = world.ports(observer);
    // After an error the log is as before.
    let _ = RecordingLog::open(&ports.files, Path::new(CLUSTER_DIRECTORY), true);
    records::log_content(&ports)
}

impl SimulationRun {
    /// Plays an event of this module.
    pub(super) fn make_mistake(
        &mut self,
        kind: FaultKind,
        member: usize,
        rng: &mut Rng,
    ) -> Result<(), Failure> {
        match kind {
            FaultKind::ForeignDirectory => self.mount_foreign_directory(member, rng),
            FaultKind::ForgottenBackup => self.forget_backup(rng),
            _ => self.fork_history(rng),
        }
    }

    /// Starts a member on the directories of another cluster, and later on its own again.
    fn mount_foreign_directory(&mut self, member: usize, rng: &mut Rng) -> Result<(), Failure> {
        let (host, observer) = (self.members[member].host, self.members[member].observer);
        if !self.is_undamaged() || self.members[member].id.is_none() {
            return Ok(());
        }
        let foreign = self.other_cluster()?.members[member].clone();
        self.end_member(member, 0, rng, World::stop);
        self.members[member].start_at = Nanos::MAX;
        // The checks go on reading the member's own files.
        let (own, shelf) = (self.files_of(member), self.add_machine());
        self.load_directories(shelf, &own);
        let shelf_observer = self.world.spawn_observer(shelf);
        self.observe_member(member, shelf_observer);
        self.load_directories(host, &foreign);
        let stray = self.start_stray_member(member, "another cluster");
        self.operate_beside(stray, rng)?;
        self.load_directories(host, &own);
        self.observe_member(member, observer);
        self.members[member].start_at = self.world.elapsed();
        self.count_fault(FaultKind::ForeignDirectory);
        Ok(())
    }

    /// Lets the backup of a lost cluster run beside the one that has taken its addresses.
    fn forget_backup(&mut self, rng: &mut Rng) -> Result<(), Failure> {
        if self.plan.is_hostile {
            return Ok(());
        }
        let (foreign, host) = (self.other_cluster()?.backup.clone(), self.add_machine());
        self.load_directories(host, &foreign);
        if !self.has_history(host) {
            return Ok(());
        }
        let stray = self.start_stray_backup(host, "a lost cluster");
        self.count_fault(FaultKind::ForgottenBackup);
        self.operate_beside(stray, rng)
    }

    /// Begins a fork: restores all members from the backup if that is complete, and otherwise runs
    /// `keep-log` on the leader. One member and the backup keep their old directories for a while.
    fn fork_history(&mut self, rng: &mut Rng) -> Result<(), Failure> {
        let is_backup_complete = self.await_complete_backup()?;
        let leader = self.checker.leader().filter(|&leader| self.is_ready(leader));
        let Some(leader) = leader else { return Ok(()) };
        let mut others: Vec<_> = (0..self.members.len()).filter(|&it| it != leader).collect();
        let is_plain = self.plan.machines.is_empty()
            && self.members.iter().all(|member| member.options.is_none());
        if !is_plain || !self.is_undamaged() || !others.iter().all(|&it| self.can_lose_disk(it)) {
            return Ok(());
        }
        let backup = self.backup.as_ref().map(|backup| backup.host);
        let complete = backup.filter(|_| is_backup_complete);
        let copy = complete.map(|host| self.world.image(host));
        let end = Position(self.checker.views()[leader].append);
        let parent = self.identity_on(self.members[leader].host);
        self.end_backup(false, Nanos::MAX);
        for member in 0..self.members.len() {
            self.end_member(member, 0, rng, World::kill);
            (self.members[member].start_at, self.members[member].backup) = (Nanos::MAX, None);
        }
        self.trust_clock_of(leader);
        let forgotten = others.swap_remove(draw_index(rng, others.len()));
        if copy.is_some() {
            self.log("the members are restored from the backup");
            others.push(leader);
            // A backup that began after a purge has no records of the terms before its snapshot.
            let base = complete.map_or(0, |host| self.inspect(host, records::first_term_base));
            self.checker.first_term_base = self.checker.first_term_base.max(base);
        } else {
            self.keep_log(leader, end, rng)?;
            self.members[leader].start_at = self.world.elapsed() + draw_duration(rng, 0, 1_000);
        }
        let files = copy.unwrap_or_default();
        others.iter().for_each(|&member| self.start_on(member, &files, rng));
        // The test must not take the old directory for a part of the new history.
        let (old, host) = (self.files_of(forgotten), self.members[forgotten].host);
        let (shelf, observer) = (self.add_machine(), self.members[forgotten].observer);
        self.on_files_lost(forgotten);
        let shelf_observer = self.world.spawn_observer(shelf);
        self.observe_member(forgotten, shelf_observer);
        self.load_directories(host, &old);
        let stray = self.start_stray_member(forgotten, "the old history");
        self.operate_beside(stray, rng)?;
        self.observe_member(forgotten, observer);
        self.start_on(forgotten, &files, rng);
        self.interrupt_start(forgotten, rng)?;
        // The operator waits for the fork before doing anything else.
        self.heal_links();
        let deadline = self.world.elapsed() + RECOVERY_TIME_MAX;
        self.operate_until(|it| it.has_forked(parent) || it.world.elapsed() > deadline)?;
        if !self.has_forked(parent) {
            return Err(self.failure("I-41: the history has not forked".to_string()));
        }
        if let Some(host) = backup.filter(|&host| self.has_history(host)) {
            let stray = self.start_stray_backup(host, "the old history");
            self.operate_beside(stray, rng)?;
        }
        backup.into_iter().for_each(|host| self.load_directories(host, &Image::default()));
        self.end_backup(false, Nanos(0));
        self.count_fault(FaultKind::Fork);
        Ok(())
    }

    /// Whether a leader has established another identity than `old`.
    fn has_forked(&self, old: Option<LogIdentity>) -> bool {
        self.checker.leader().is_some_and(|leader| {
            let files = self.world.ports(self.members[leader].observer).files;
            identity::read(&files, Path::new(CLUSTER_DIRECTORY)).is_ok_and(|it| it != old)
        })
    }

    /// Runs `keep-log` three times. A failed sync interrupts the first run, and a power cut
    /// follows.
    fn keep_log(&mut self, member: usize, end: Position, rng: &mut Rng) -> Result<(), Failure> {
        self.log(format_args!("keep-log on member {member}"));
        let (host, id) = (self.members[member].host, MemberId(member as i32));
        let mut results = Vec::new();
        for attempt in 0..3 {
            if attempt == 0 {
                self.world.disk_faults(host).fail_syncs_after(rng.below(6) as u32, 1);
            }
            let files = self.world.ports(self.members[member].observer).files;
            let directory = Path::new(CLUSTER_DIRECTORY);
            results.push(identity::keep_log(&files, directory, id, end, rng.next_u64()).ok());
            self.repair(member);
            if attempt == 0 && self.plan.has_wal() {
                self.world.power_cut(host);
                self.reopen_disk(member);
            }
        }
        let [first, second, third] = results[..] else { unreachable!("three attempts") };
        if second.is_none() || second != third || first.is_some_and(|_| first != second) {
            return Err(self.failure(format!("I-41: keep-log, three times, gives {results:?}")));
        }
        Ok(())
    }

    fn start_on(&mut self, member: usize, files: &Image, rng: &mut Rng) {
        self.restore_files(member, files);
        self.reopen_disk(member);
        self.members[member].start_at = self.world.elapsed() + draw_duration(rng, 0, 1_000);
    }

    /// Ends a member while it makes its first start on new files, and starts it again.
    fn interrupt_start(&mut self, member: usize, rng: &mut Rng) -> Result<(), Failure> {
        self.members[member].start_at = self.world.elapsed();
        self.run(Nanos::from_micros(rng.below(150_000).cast_signed()))?;
        let end = if rng.chance(0.5) { World::kill } else { World::stop };
        self.end_member(member, 300, rng, end);
        Ok(())
    }

    /// Whether all members are listed and have the identity, and none has lost or may lose files.
    fn is_undamaged(&mut self) -> bool {
        let hosts: Vec<_> = self.members.iter().map(|member| member.host).collect();
        !self.plan.is_hostile
            && self.plan.listed_member_count() == self.members.len()
            && self.checker.update_corrupt_members(self.world.elapsed()).is_empty()
            && !self.has_damage()
            && self.members.iter().all(|it| !it.has_lost_disk && it.disk_fault.is_none())
            && hosts.into_iter().all(|host| self.identity_on(host).is_some())
    }

    fn other_cluster(&mut self) -> Result<&OtherCluster, Failure> {
        if self.other_cluster.is_none() {
            self.other_cluster = OtherCluster::run(&self.scenario);
        }
        self.other_cluster.as_ref().ok_or_else(|| self.failure("the other cluster fails".into()))
    }

    fn observe_member(&mut self, member: usize, observer: ProcessId) {
        self.checker.set_disk(member, self.world.ports(observer));
        self.members[member].observer = observer;
    }

    /// Calls `read` with the ports of a process that exists only for that.
    pub(super) fn inspect<T>(&mut self, host: HostId, read: impl FnOnce(&Ports) -> T) -> T {
        let observer = self.world.spawn_observer(host);
        let result = read(&self.world.ports(observer));
        self.world.kill(observer);
        result
    }

    fn identity_on(&mut self, host: HostId) -> Option<LogIdentity> {
        self.inspect(host, |it| identity::read(&it.files, Path::new(CLUSTER_DIRECTORY)).ok()?)
    }

    /// A backup stores the identity first, and may take another one until it has copied something.
    fn has_history(&mut self, host: HostId) -> bool {
        self.identity_on(host).is_some() && !self.inspect(host, records::log_content).is_empty()
    }

    fn load_directories(&mut self, host: HostId, files: &Image) {
        for root in MEMBER_DIRECTORIES {
            self.world.restore(host, Path::new(root), files);
        }
        // An error means that there was nothing to remove.
        let _ = self.inspect(host, |it| it.files.remove_tree(Path::new(DRIVER_DIRECTORY)));
    }

    fn start_stray_member(&mut self, member: usize, owner: &str) -> Stray {
        let (plan, host) = (self.plan.clone(), self.members[member].host);
        let description = format!("member {member} on the directory of {owner}");
        self.start_stray(host, description, |ports, now| {
            node::launch_stray(&plan, member, ports, now)
        })
    }

    fn start_stray_backup(&mut self, host: HostId, owner: &str) -> Stray {
        let plan = Plan { backup: Some(BackupKind::Backup), ..self.plan.clone() };
        let oracle = Arc::clone(&self.oracle);
        self.start_stray(host, format!("the backup of {owner}"), |ports, now| {
            node::launch_backup(&plan, host, oracle, ports, now)
        })
    }

    fn start_stray(
        &mut self,
        host: HostId,
        description: String,
        launch: impl FnOnce(&Ports, Now) -> Result<Box<dyn Agent>, String>,
    ) -> Stray {
        let (log, now) = (self.inspect(host, records::log_content), self.world.now(host));
        let files = self.world.image(host);
        let mut refusal = None;
        let process = self.world.spawn(host, |ports| {
            launch(ports, now).map_err(|reason| refusal = Some(reason)).into_iter().collect()
        });
        self.log(format_args!("{description} starts: {refusal:?}"));
        Stray { host, process, log, files, description }
    }

    /// Runs the cluster beside a stray, with an election in half of the cases. Then stops the
    /// stray, and checks I-40.
    fn operate_beside(&mut self, stray: Stray, rng: &mut Rng) -> Result<(), Failure> {
        self.operate_for(draw_duration(rng, 500, 2_000))?;
        if let Some(leader) = self.checker.leader().filter(|_| rng.chance(0.5)) {
            self.end_member(leader, 500, rng, World::kill);
        }
        self.operate_for(draw_duration(rng, 500, 2_000))?;
        let Stray { host, process, log, files, description } = stray;
        if let Some((name, halt)) = self.world.halts(process).pop() {
            return Err(self.failure(format!("I-40: {description} ends: {name}: {halt}")));
        }
        self.world.stop(process);
        let after = self.inspect(host, records::log_content);
        if after != log && after != completed_log(&files) {
            return Err(self.failure(format!("I-40: {description} has changed its log")));
        }
        Ok(())
    }

    pub(super) fn operate_for(&mut self, span: Nanos) -> Result<(), Failure> {
        let end = self.world.elapsed() + span;
        self.operate_until(|it| it.world.elapsed() >= end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_that_has_only_the_identity_is_of_no_old_history() -> Result<(), Failure> {
        let mut scenario = Scenario::without_faults(1);
        scenario.plan.backup = Some(BackupKind::Backup);
        (scenario.plan.listed_member_count, scenario.plan.is_hostile) = (None, false);
        let mut run = SimulationRun::new(&scenario, InjectedBug::None)?;
        run.end_backup(false, Nanos::from_secs(3));
        let host = run.backup.as_ref().unwrap().host;
        while run.identity_on(host).is_none() {
            assert!(run.world.elapsed() < RECOVERY_TIME_MAX);
            run.run(Nanos::from_millis(1))?;
        }
        run.end_backup(false, Nanos::MAX);
        assert!(!run.has_history(host));
        let (parent, mut rng) = (run.identity_on(host), run.world.rng("test"));
        // The operator does nothing at a moment when a follower lags.
        while !run.has_forked(parent) {
            assert!(run.world.elapsed() < RECOVERY_TIME_MAX);
            run.fork_history(&mut rng)?;
        }
        run.operate_for(Nanos::from_secs(5))?;
        assert!(run.has_forked(parent) && run.has_history(host));
        Ok(())
    }
}
