//! Injects faults on the disks and files of members.

use std::path::Path;

use runtime::Nanos;
use runtime::random::Rng;
use sim::{Image, World};

use super::faults::draw_duration;
use super::node::{ARCHIVE_DIRECTORY, CLUSTER_DIRECTORY};
use super::plan::FaultKind;
use super::simulation::SimulationRun;

/// More operations than a disk performs during one fault. With this count, every operation fails
/// until the fault ends.
const EVERY_OPERATION: u32 = 1_000_000;
/// Longest time in milliseconds until a member starts again after a fault of its files.
const DOWN_TIME_MAX_MS: u64 = 3_000;

/// The directories of a member on its disk. The files of its driver are in shared memory.
pub(super) const MEMBER_DIRECTORIES: [&str; 2] = [ARCHIVE_DIRECTORY, CLUSTER_DIRECTORY];

impl SimulationRun {
    /// Begins a fault of a member's disk, which ends after a random time. Does nothing if the
    /// member is down, if its disk has a fault already, if an earlier fault may still end its
    /// process, or if the cluster could not survive the fault.
    pub(super) fn inject_disk_fault(&mut self, kind: FaultKind, member: usize, rng: &mut Rng) {
        let state = &self.members[member];
        if state.id.is_none() || state.disk_fault.is_some() || state.fault_since_start.is_some() {
            return;
        }
        let host = state.host;
        // Skips a member that was restarted with other options. It can have data without checksums,
        // and would not detect the corruption.
        if kind == FaultKind::CorruptRead && self.members[member].options.is_some() {
            return;
        }
        if kind == FaultKind::MisdirectedWrite {
            if !self.may_corrupt(member) {
                return;
            }
            self.checker.mark_corrupt(member, self.world.elapsed());
        }
        let failed_operations_before = self.world.disk_faults(host).failed();
        let mut span = draw_duration(rng, 200, 3_200);
        let faults = self.world.disk_faults(host);
        let failure_count = u32::try_from(1 + rng.below(4)).unwrap_or_default();
        match kind {
            // Leaves up to 300 KiB free, or just too little for the shop to grow.
            FaultKind::FullDisk => {
                let least = if self.plan.has_shop && rng.chance(0.5) { 2 << 20 } else { 0 };
                faults.set_space(faults.used() + least + rng.below(300 << 10));
            }
            FaultKind::FailedSync => faults.fail_syncs(EVERY_OPERATION),
            FaultKind::FailedWrite => faults.fail_writes(failure_count),
            FaultKind::FailedRead => faults.fail_reads(failure_count),
            FaultKind::ShortWrite => faults.shorten_writes(200),
            FaultKind::CorruptRead => faults.corrupt_reads(1),
            FaultKind::MisdirectedWrite => faults.misdirect_writes(1),
            FaultKind::SlowDisk => {
                let delay_ms = [1, 10, 100][usize::try_from(rng.below(3)).unwrap_or_default()];
                self.world.slow_disk(host, Nanos::from_millis(delay_ms));
            }
            FaultKind::StalledDisk => {
                let longest = if rng.chance(0.3) { 30_000 } else { 2_000 };
                span = draw_duration(rng, 100, longest);
                self.world.stall_disk(host, span);
            }
            // The remaining kind is `IgnoredSyncs`. Only one disk at a time may
            // ignore syncs: a cluster cannot restore data that two of its three members have
            // lost.
            _ if self.members.iter().any(|member| member.last_synced.is_some()) => return,
            _ => {
                faults.ignore_syncs(true);
                // A power cut loses what is written from now on. To simulate that, `cut_power`
                // restores this copy of the files.
                self.members[member].last_synced = Some(self.files_of(member));
            }
        }
        let until = self.world.elapsed() + span;
        let elections_before = self.checker.views()[member].counters.elections;
        let had_damage = self.open_scars(member).next().is_some();
        let scars_before = (!had_damage).then(|| self.checker.scars(member).len());
        let state = &mut self.members[member];
        state.scars_before = scars_before;
        (state.elections_before, state.failed_operations_before) =
            (elections_before, failed_operations_before);
        state.disk_fault = Some((kind, until));
        // Most disk faults may end the member's process. Only short writes and ignored syncs must
        // not end it.
        if !matches!(kind, FaultKind::ShortWrite | FaultKind::IgnoredSyncs) {
            state.fault_since_start = Some(kind);
        }
        // A disk that ignores syncs counts as a fault only when the power is cut: see `cut_power`.
        if kind != FaultKind::IgnoredSyncs {
            self.count_fault(kind);
        }
    }

    /// Flips a bit in a member's files, removes these files, or replaces them by an old copy. The
    /// first fault of kind `RestoreBackup` only makes the copy. Does nothing if the cluster could
    /// not survive the fault.
    pub(super) fn inject_file_fault(&mut self, kind: FaultKind, member: usize, rng: &mut Rng) {
        if kind == FaultKind::CorruptFile {
            if !self.may_corrupt(member) {
                return;
            }
            if rng.chance(0.5) {
                self.end_member(member, DOWN_TIME_MAX_MS, rng, World::kill);
            }
            let Some(path) = self.flip_any_bit(member) else { return };
            self.members[member].has_corrupt_mark_file |= path.to_string_lossy().contains("-mark");
            return self.count_fault(kind);
        }
        let image = if kind == FaultKind::Wipe {
            Image::default()
        } else if let Some(backup) = self.members[member].backup.clone() {
            backup
        } else {
            self.members[member].backup = Some(self.files_of(member));
            return;
        };
        if !self.can_lose_disk(member) || !self.can_lose_pieces(member) {
            return;
        }
        self.end_member(member, DOWN_TIME_MAX_MS, rng, World::kill);
        self.restore_files(member, &image);
        self.reopen_disk(member);
        self.count_fault(kind);
    }

    /// Whether the disk of a member may be corrupted. Only one disk at a time may be corrupt, no
    /// disk may ignore syncs, and all other members must lead or follow and have every committed
    /// entry. No member may have changed its options, because the change may have switched off the
    /// checksums that detect corruption.
    fn may_corrupt(&mut self, member: usize) -> bool {
        let is_any_corrupt = !self.checker.update_corrupt_members(self.world.elapsed()).is_empty();
        let has_changed_options = self.members.iter().any(|member| member.options.is_some());
        !is_any_corrupt
            && !has_changed_options
            && self.members[member].last_synced.is_none()
            && self.can_lose_disk(member)
            && !self.has_damage()
    }

    /// A copy of all files on a member's host.
    pub(super) fn files_of(&self, member: usize) -> Image {
        self.world.image(self.members[member].host)
    }

    /// Replaces the files of a member that is down by those of `image`. The member then counts as
    /// one that has lost its disk.
    pub(super) fn restore_files(&mut self, member: usize, image: &Image) {
        let host = self.members[member].host;
        for root in MEMBER_DIRECTORIES {
            self.world.restore(host, Path::new(root), image);
        }
        self.members[member].has_lost_disk = true;
        self.on_files_lost(member);
    }
}
