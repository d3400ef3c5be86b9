//! The disks of a world: power cuts, faults, and images, which are copies of all files of a disk.

use std::path::{Path, PathBuf};

use runtime::Nanos;

use crate::crash::Image;
use crate::disk_faults::DiskFaults;
use crate::journal::Journal;
use crate::lock;
use crate::world::{HostId, ProcessId, World};

impl World {
    /// Cuts the power of a host: kills all of its processes, and loses a random part of the changes
    /// that were not synced. File contents are lost in blocks of 4 KiB, or in sectors of 512 bytes
    /// after [`DiskFaults::tear_blocks`].
    pub fn power_cut(&mut self, host: HostId) {
        for id in (0..self.processes.len()).map(ProcessId) {
            if self.host_of(id) == Some(host) {
                self.kill(id);
            }
        }
        lock(&self.network).set_power(host, false);
        // The constant distinguishes a power cut from other events: see `Trace::mix`.
        self.trace.mix(0x5043 ^ host.0 as u64);
        self.hosts[host.0].store.power_cut(&mut self.rng, &mut self.append_rng);
    }

    /// Starts a journal of the changes to the files of a host below `root`. It contains only files
    /// that are created after this call.
    pub fn watch(&mut self, host: HostId, root: &Path) -> Journal {
        let journal = Journal::new(root);
        self.hosts[host.0].store.watch(journal.clone());
        journal
    }

    /// Replaces all files of a host by those of an image. No process may be running on the host.
    pub fn load(&mut self, host: HostId, image: &Image) {
        self.hosts[host.0].store.load(image);
    }

    /// All files of a host with their current content, whether it was synced or not.
    #[must_use]
    pub fn image(&self, host: HostId) -> Image {
        self.hosts[host.0].store.image()
    }

    /// Replaces all files of a host below `root` by those that the image has there, and makes them
    /// durable. A process that has one of the old files open continues to use it.
    pub fn restore(&mut self, host: HostId, root: &Path, image: &Image) {
        self.hosts[host.0].store.restore(root, image);
    }

    /// Makes everything on the disk of a host durable, even if the disk has ignored the syncs.
    pub fn make_disk_durable(&mut self, host: HostId) {
        self.hosts[host.0].store.make_all_durable();
    }

    /// Flips one bit on the disk, in one of the files of a host that `is_candidate` selects.
    /// Returns the path of the file and the offset of the changed byte, or `None` if these files
    /// contain only zeros.
    pub fn corrupt_file(
        &mut self,
        host: HostId,
        is_candidate: impl Fn(&Path) -> bool,
    ) -> Option<(PathBuf, u64)> {
        self.hosts[host.0].store.corrupt_file(&mut self.rng, is_candidate)
    }

    /// Overwrites bytes of a file as a failing disk does: no process notices it, and a power cut
    /// does not undo it. Bytes beyond the end of the file are left out.
    pub fn damage_file(&mut self, host: HostId, path: &Path, offset: usize, bytes: &[u8]) {
        self.hosts[host.0].store.damage(path, offset, bytes);
    }

    /// The content of a file at its last sync; `None` if its name is not durable.
    #[must_use]
    pub fn durable_bytes(&self, host: HostId, path: &Path) -> Option<Vec<u8>> {
        self.hosts[host.0].store.durable_bytes(path)
    }

    /// The faults of the disk of a host.
    #[must_use]
    pub fn disk_faults(&self, host: HostId) -> &DiskFaults {
        self.hosts[host.0].store.faults()
    }

    /// Space and faults of the files of a host below `/dev/shm`.
    #[must_use]
    pub fn memory_faults(&self, host: HostId) -> &DiskFaults {
        self.hosts[host.0].store.memory_faults()
    }

    /// A disk refuses to let a file grow beyond 256 MiB. If that has happened on this host, returns
    /// the path of the longest file and the refused length. The disk does not record which file it
    /// refused, but it was probably the longest one.
    #[must_use]
    pub fn overgrown(&self, host: HostId) -> Option<(PathBuf, u64)> {
        self.hosts[host.0].store.overgrown()
    }

    /// From now on, each background job on the disk of a host takes longer by `span`. Each read,
    /// write and sync by an agent takes `span`, and blocks the agent meanwhile.
    pub fn slow_disk(&mut self, host: HostId, span: Nanos) {
        self.disk_faults(host).slow(span);
        lock(&self.background).set_slow(host, span);
    }

    /// From now on, each sync of a host takes longer by `span`, whether a background job or an
    /// agent requests it. The agent is blocked meanwhile. Reads and writes are not affected.
    pub fn slow_syncs(&mut self, host: HostId, span: Nanos) {
        self.disk_faults(host).slow_syncs(span);
        lock(&self.background).delays.syncs.insert(host, span);
    }

    /// Stalls the disk of a host for `span`. Reads, writes, syncs and background jobs that begin
    /// during the stall do not end before the stall ends.
    pub fn stall_disk(&mut self, host: HostId, span: Nanos) {
        let until = self.now + span;
        self.hosts[host.0].stalled_until = until;
        // Makes each disk access take 1 ns. The scheduler applies the stall only to agents that
        // have spent time on the disk, so it would miss an access that takes no time.
        self.disk_faults(host).slow(Nanos(1));
        lock(&self.background).stall(host, until);
    }

    /// Ends the faults of the disk of a host, as [`DiskFaults::repair`] does. Agents that the disk
    /// blocked continue.
    pub fn repair_disk(&mut self, host: HostId) {
        self.hosts[host.0].stalled_until = Nanos(0);
        let processes = self.processes.iter_mut().flatten().filter(|process| process.host == host);
        for agent in processes.flat_map(|process| &mut process.agents) {
            agent.disk_blocked_until = Nanos(0);
        }
        self.disk_faults(host).repair();
        lock(&self.background).repair(host);
    }
}
