//! User events: ordinary events of operation, such as replaced disks, restarted clients, failed
//! snapshots, changed options, and messages of every length.
//!
//! Some events have several steps. Then the last decimal digit of the event's number is the step.

use std::collections::BTreeSet;

use archive::config::SyncLevel;
use runtime::Nanos;
use runtime::random::Rng;
use sim::{Delay, HostId, Image, LinkFaults, World};

use super::faults::draw_duration;
use super::plan::{FaultKind, Plan, draw_index};
use super::service_faults::SnapshotFault;
use super::simulation::SimulationRun;
use crate::lock;

/// Longest time in milliseconds until a member that ended starts again. `replace_disk` also kills
/// members that keep their disks; these stay down for up to twice this time.
const DOWN_TIME_MAX_MS: u64 = 3_000;
/// Duration of a disk fault that makes a snapshot fail.
const SNAPSHOT_FAULT_DURATION: Nanos = Nanos::from_millis(800);
const BURST_DURATION: Nanos = Nanos::from_millis(150);

impl SimulationRun {
    /// First step: kills a follower for a while. Second step: restarts a member, usually another
    /// one, with an empty disk, and in most cases also kills the leader. The remaining members may
    /// lack committed entries.
    ///
    /// Fewer than half of the disks may be lost at a time. A disk counts as lost until all members
    /// have every committed entry again. The second step does nothing if the cluster might not
    /// survive it.
    pub(super) fn replace_disk(&mut self, number: u64, member: usize, rng: &mut Rng) {
        let leader = self.checker.leader();
        let mut followers: Vec<_> =
            (0..self.members.len()).filter(|&it| Some(it) != leader).collect();
        rng.shuffle(&mut followers);
        followers.retain(|&it| self.members[it].id.is_some());
        let follower = followers.first().copied();
        if number.is_multiple_of(10) {
            follower
                .into_iter()
                .for_each(|it| self.end_member(it, 2 * DOWN_TIME_MAX_MS, rng, World::kill));
            return;
        }
        let member = follower.filter(|_| rng.chance(0.8)).unwrap_or(member);
        let now = self.world.elapsed();
        let replaced = self.members.iter().filter(|it| it.has_lost_disk).count();
        let is_any_corrupt = !self.checker.update_corrupt_members(now).is_empty();
        // A member has `last_synced` only while its disk ignores syncs.
        let any_disk_ignores_syncs = self.members.iter().any(|it| it.last_synced.is_some());
        let was_replaced = self.members[member].has_lost_disk;
        let has_unlisted_member = self.plan.listed_member_count() < self.members.len();
        if has_unlisted_member
            || replaced + 1 >= self.plan.quorum()
            || is_any_corrupt
            || any_disk_ignores_syncs
            || was_replaced
            || !self.can_lose_pieces(member)
        {
            return;
        }
        let leader = leader.filter(|&leader| leader != member);
        self.end_member(member, DOWN_TIME_MAX_MS, rng, World::kill);
        self.restore_files(member, &Image::default());
        self.reopen_disk(member);
        self.count_fault(FaultKind::ReplaceDisk);
        if let Some(leader) = leader.filter(|_| rng.chance(0.7)) {
            self.end_member(leader, 2 * DOWN_TIME_MAX_MS, rng, World::kill);
        }
    }

    /// Forgets which disks were lost, so that any member may lose its disk again. This requires
    /// that all members have every committed entry, and that the leader is neither member 0 nor
    /// member 1.
    pub(super) fn update_lost_disks(&mut self) {
        let is_any_lost = self.members.iter().any(|member| member.has_lost_disk);
        // `can_lose_disk` checks all members except the given one, so two calls check every member.
        // Each call also requires that the given member is not the leader.
        let are_all_up_to_date =
            |simulation: &Self| (0..2).all(|member| simulation.can_lose_disk(member));
        if is_any_lost && are_all_up_to_date(self) {
            self.members.iter_mut().for_each(|member| member.has_lost_disk = false);
        }
    }

    /// First step: a snapshot fails on some members. Second step: a snapshot without faults. Third
    /// step: one member or all of them restart.
    pub(super) fn fail_snapshot(&mut self, number: u64, member: usize, rng: &mut Rng) {
        match number % 10 {
            0 => {
                let mut members = BTreeSet::from([member]);
                members.extend((0..self.members.len()).filter(|_| rng.chance(0.3)));
                let mut oracle = lock(&self.oracle);
                oracle.contents.long_snapshots_until = oracle.now + draw_duration(rng, 500, 6_000);
                for member in members {
                    let fault = SnapshotFault::ALL[draw_index(rng, SnapshotFault::ALL.len())];
                    oracle.service_faults.fail_snapshot(member, fault);
                }
                drop(oracle);
                self.request_snapshot();
            }
            1 => {
                lock(&self.oracle).service_faults.end_snapshot_faults();
                self.request_snapshot();
            }
            _ if rng.chance(0.3) => self.kill_all(rng),
            _ => self.end_member(member, DOWN_TIME_MAX_MS, rng, World::stop),
        }
    }

    /// First step: deposes the leader without its knowledge. Second step: restores links and
    /// clocks.
    pub(super) fn depose_leader(&mut self, number: u64) {
        let hosts: Vec<_> = self.members.iter().map(|member| member.host).collect();
        if !number.is_multiple_of(10) {
            self.end_drift(&hosts);
            return self.heal_links();
        }
        let Some(leader) = self.checker.leader() else { return };
        self.members[leader].slow_clock_until = Nanos::MAX;
        let leader = hosts[leader];
        for &other in hosts.iter().filter(|&&host| host != leader) {
            self.world.refuse(other, leader);
            self.world.refuse(leader, other);
        }
        self.world.set_clock_drift(leader, -750_000);
        self.count_fault(FaultKind::DeposeLeader);
    }

    /// Three steps add to the delay from the leader to one follower, each by less than a heartbeat
    /// timeout. That follower then learns of snapshots that lie beyond its log. The last step
    /// restores the links.
    pub(super) fn delay_follower(&mut self, number: u64) {
        let step = (number % 10).cast_signed();
        let Some(leader) = self.checker.leader().filter(|_| step < 3) else {
            return self.heal_links();
        };
        let [from, to] = [leader, leader + 1].map(|it| self.members[it % self.members.len()].host);
        let span = Nanos::from_millis(300 * (step + 1));
        let delay = Delay::Uniform { min: span, max: span };
        self.world.set_link(from, to, LinkFaults { delay, ..self.links });
        self.request_snapshot();
        self.count_fault(FaultKind::DistantFollower);
    }

    /// Restarts one member or all members with other options.
    pub(super) fn change_options(&mut self, member: usize, rng: &mut Rng) {
        let restarts_all = rng.chance(0.5);
        let members = (0..self.members.len()).filter(|&it| restarts_all || it == member);
        let options = self.draw_options(rng);
        for member in members.collect::<Vec<_>>() {
            let mut options =
                if rng.chance(0.7) { options.clone() } else { self.draw_options(rng) };
            // The new options may switch off checksums. Without checksums, a member detects neither
            // earlier corruption nor torn blocks. So a member whose disk was corrupt keeps its
            // checksums. And once a member gets new options, power cuts tear no blocks on its disk.
            options.checksums |= self.checker.was_corrupt(member);
            self.world.disk_faults(self.members[member].host).tear_blocks(false);
            self.members[member].options = Some(options);
            self.end_member(
                member,
                DOWN_TIME_MAX_MS,
                rng,
                if restarts_all { World::stop } else { World::kill },
            );
        }
        self.count_fault(FaultKind::ChangeOptions);
    }

    /// Changes the list of members: adds members or removes the last one. All members of the old
    /// list stop. Then the members of the new list start in any order, configured with the new
    /// list. New members have empty disks, or the files that they had when they were removed.
    pub(super) fn change_members(&mut self, rng: &mut Rng) {
        let (before, all) = (self.plan.listed_member_count(), self.members.len());
        let after = match before {
            1 => 3,
            _ if before == all => all - 1,
            _ => all,
        };
        // Two members are no quorum without the one whose log is corrupt.
        if after <= 2 && (0..after).any(|member| self.checker.is_corrupt(member)) {
            return;
        }
        if after < before && !self.can_lose_pieces(after) {
            return;
        }
        self.set_member_list(Some(after));
        for member in 0..before.max(after) {
            self.end_member(member, DOWN_TIME_MAX_MS, rng, World::stop);
            let state = &mut self.members[member];
            if member >= after {
                state.start_at = Nanos::MAX;
            } else if member >= before {
                // A new member has to copy the log, like one that has lost its disk.
                state.start_at = self.world.elapsed() + draw_duration(rng, 0, DOWN_TIME_MAX_MS);
                state.has_lost_disk = true;
            }
        }
        self.log(format_args!("the list of members changes from {before} to {after} members"));
        self.count_fault(FaultKind::ChangeMembers);
    }

    /// Puts all members into the list when faults end. Restarts them if the list changes.
    pub(super) fn restore_full_member_list(&mut self) {
        if self.plan.listed_member_count() < self.members.len() && !self.plan.resizes {
            self.set_member_list(None);
            let mut rng = self.world.rng("all members are listed");
            let members = 0..self.members.len();
            members.for_each(|member| self.end_member(member, 0, &mut rng, World::stop));
        }
    }

    /// Sets the list of members for all later starts: the first `listed` members, or all members
    /// for `None`. Stores the list in the plan of the run. If a member has its own options, also
    /// stores the list in these options.
    pub(super) fn set_member_list(&mut self, listed: Option<usize>) {
        let options = self.members.iter_mut().filter_map(|member| member.options.as_mut());
        std::iter::once(&mut self.plan)
            .chain(options)
            .for_each(|plan| plan.listed_member_count = listed);
    }

    fn draw_options(&self, rng: &mut Rng) -> Plan {
        let mut options = self.plan.clone();
        // If the plan of the run has syncs, power cuts can occur, so the new options must have
        // syncs too. Other runs have no power cuts.
        if self.plan.sync == SyncLevel::None {
            options.sync = [SyncLevel::None, SyncLevel::Data, SyncLevel::All][draw_index(rng, 3)];
        } else {
            options.sync = [SyncLevel::Data, SyncLevel::All][draw_index(rng, 2)];
        }
        options.checksums = rng.chance(0.5);
        let term_length = ["64k", "128k"][draw_index(rng, 2)];
        let channel = format!("aeron:udp?term-length={term_length}");
        options.log_channel_overrides =
            (0..options.members).map(|it| (it, channel.clone())).collect();
        options
    }

    /// Counts the snapshot failures that have occurred. Also records each failure as a fault of its
    /// member, because the failure may end the member's process.
    pub(super) fn record_snapshot_faults(&mut self) {
        let failed = std::mem::take(&mut lock(&self.oracle).service_faults.failed_snapshots);
        for (member, fault) in failed {
            self.count_fault(FaultKind::FailSnapshot);
            self.log(format_args!("snapshot of member {member}: {fault:?}"));
            let kind = match fault {
                SnapshotFault::FullDisk => FaultKind::FullDisk,
                SnapshotFault::FailedWrite => FaultKind::FailedWrite,
                SnapshotFault::ServiceFails | SnapshotFault::ServicePanics => {
                    FaultKind::FailSnapshot
                }
            };
            let until = self.world.elapsed() + SNAPSHOT_FAULT_DURATION;
            let state = &mut self.members[member];
            state.fault_since_start = Some(kind);
            // Setting `disk_fault` makes `handle_exits_and_expired_faults` repair the member at
            // `until`. The repair ends faults of both the disk and the shared memory. `disk_fault`
            // is set even if only the service has failed. Otherwise faults of the shared memory
            // would last longer, and the runs of some seeds would change.
            state.disk_fault.get_or_insert((kind, until));
        }
    }

    /// Kills a client process with messages in flight. The process that replaces it uses the same
    /// client name.
    pub(super) fn restart_client(&mut self, rng: &mut Rng) {
        let index = draw_index(rng, self.clients.len());
        let Some(client) = lock(&self.clients[index].ids).take() else { return };
        let slot = &mut self.clients[index];
        let Some(id) = slot.id.take() else { return };
        self.world.kill(id);
        lock(&self.oracle).on_client_killed(client.process);
        slot.reused_name = Some(client.name);
        slot.start_at = self.world.elapsed() + draw_duration(rng, 0, 50);
        self.count_fault(FaultKind::RestartClient);
    }

    /// Pauses a client process for longer than the session timeout.
    pub(super) fn pause_client(&mut self, rng: &mut Rng) {
        let index = draw_index(rng, self.clients.len());
        let Some(id) = self.clients[index].id else { return };
        self.world.pause(id, draw_duration(rng, 5_200, 14_000));
        self.count_fault(FaultKind::PauseClient);
    }

    /// Changes what clients send for a while. With `MessageLengths`, messages have any length
    /// up to the limit. With `OversizedMessages`, some messages exceed the limit.
    pub(super) fn change_load(&mut self, kind: FaultKind, rng: &mut Rng) {
        let until = self.world.elapsed() + draw_duration(rng, 300, 3_000);
        let mut oracle = lock(&self.oracle);
        match kind {
            FaultKind::MessageLengths => oracle.contents.any_length_until = until,
            FaultKind::Burst => oracle.clients.burst_until = oracle.now + BURST_DURATION,
            _ => oracle.contents.oversized_messages_until = until,
        }
        drop(oracle);
        self.count_fault(kind);
    }
}

/// Injects the disk faults in `faults`, and clears the list. Each entry names a member that is
/// writing a snapshot, and the fault of its disk: `FullDisk` or `FailedWrite`.
pub(super) fn fail_disks(
    world: &World,
    hosts: &[HostId],
    faults: &mut Vec<(usize, SnapshotFault)>,
) {
    for (member, fault) in faults.drain(..) {
        let disk = world.disk_faults(hosts[member]);
        match fault {
            SnapshotFault::FullDisk => disk.set_space(0),
            _ => disk.fail_writes(1),
        }
    }
}
