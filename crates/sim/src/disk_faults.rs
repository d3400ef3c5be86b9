//! Fault injection for the disk of one host.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};

use runtime::{EpochNanos, Nanos};

/// Sets the faults of the disk of one host, and counts how often they occurred. Each host has a
/// second `DiskFaults` for its files in `/dev/shm`.
#[derive(Debug)]
pub struct DiskFaults {
    /// Size of the disk in bytes.
    space: AtomicU64,
    /// Bytes that all files take.
    used: AtomicU64,
    // The fields `failing_*`, `short_writes`, `misdirected_writes` and `corrupt_reads` hold the
    // number of operations that will still get that fault.
    failing_syncs: AtomicU32,
    /// How many syncs succeed before those that fail.
    passing_syncs: AtomicU32,
    failing_writes: AtomicU32,
    failing_reads: AtomicU32,
    failing_removals: AtomicU32,
    short_writes: AtomicU32,
    misdirected_writes: AtomicU32,
    corrupt_reads: AtomicU32,
    /// Whether syncs succeed without making anything durable.
    ignores_syncs: AtomicBool,
    /// Whether a power cut can tear a block: keep some of its sectors, and lose the others.
    tears: AtomicBool,
    /// For how long each read, write or sync blocks the agent that requested it, in nanoseconds.
    latency_ns: AtomicU64,
    /// How much longer a sync blocks the agent, in nanoseconds.
    sync_latency_ns: AtomicU64,
    /// For how long these operations have blocked the agent that is being stepped, in nanoseconds.
    blocked_ns: AtomicU64,
    // Totals: failed operations, successful syncs, and operations that succeeded with a fault.
    failed: AtomicU64,
    synced: AtomicU64,
    injected: AtomicU64,
    unreserved_pages: AtomicU64,
    /// The largest length that was refused for exceeding [`LENGTH_MAX`]; 0 if none was.
    refused_length: AtomicU64,
    /// The modification time that files get now, in nanoseconds since 1970. The clocks of the host
    /// do not affect it.
    time: AtomicI64,
}

impl Default for DiskFaults {
    /// A disk of 1 TiB without faults.
    fn default() -> Self {
        Self {
            space: AtomicU64::new(1 << 40),
            used: AtomicU64::new(0),
            failing_syncs: AtomicU32::new(0),
            passing_syncs: AtomicU32::new(0),
            failing_writes: AtomicU32::new(0),
            failing_reads: AtomicU32::new(0),
            failing_removals: AtomicU32::new(0),
            short_writes: AtomicU32::new(0),
            misdirected_writes: AtomicU32::new(0),
            corrupt_reads: AtomicU32::new(0),
            ignores_syncs: AtomicBool::new(false),
            tears: AtomicBool::new(false),
            latency_ns: AtomicU64::new(0),
            sync_latency_ns: AtomicU64::new(0),
            blocked_ns: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            synced: AtomicU64::new(0),
            injected: AtomicU64::new(0),
            unreserved_pages: AtomicU64::new(0),
            refused_length: AtomicU64::new(0),
            time: AtomicI64::new(0),
        }
    }
}

/// A misdirected write begins this many bytes after the requested offset.
const MISDIRECTED_WRITE_SHIFT: u64 = 4_096;
/// Maximum length in bytes to which a file can grow. Only a bug makes a file longer, and such a
/// file would use up the memory of the test. Files that are created as a mapping may be longer.
pub(crate) const LENGTH_MAX: u64 = 256 << 20;

impl DiskFaults {
    /// Sets the size of the disk in bytes. Existing files are kept, even if they no longer fit.
    pub fn set_space(&self, length: u64) {
        self.space.store(length, Ordering::Relaxed);
    }

    pub(crate) fn space(&self) -> u64 {
        self.space.load(Ordering::Relaxed)
    }

    /// How many pages of elastic logs were written without a reservation. On a full file system,
    /// each would end a real process.
    #[must_use]
    pub fn unreserved_pages(&self) -> u64 {
        self.unreserved_pages.load(Ordering::Relaxed)
    }

    pub(crate) fn count_unreserved_page(&self) {
        self.unreserved_pages.fetch_add(1, Ordering::Relaxed);
    }

    /// Bytes that all files take.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Makes the next `count` syncs of files, mappings and directories fail.
    ///
    /// For a file that is not mapped, a failed sync marks the pages as written although they are
    /// not, as on Linux. Processes still read the new content. Later syncs succeed without writing
    /// these pages, unless a process has changed them again. The new content is lost when the pages
    /// are dropped ([`File::uncache`](runtime::files::File::uncache)) or the power is cut.
    ///
    /// For a directory or a mapped file, a later sync makes the changes durable.
    pub fn fail_syncs(&self, count: u32) {
        self.fail_syncs_after(0, count);
    }

    /// Lets the next `passing` syncs succeed, and makes the `count` syncs after them fail, as
    /// [`fail_syncs`](Self::fail_syncs) does.
    pub fn fail_syncs_after(&self, passing: u32, count: u32) {
        self.passing_syncs.store(passing, Ordering::Relaxed);
        self.failing_syncs.store(count, Ordering::Relaxed);
    }

    /// Makes the next `count` writes fail.
    pub fn fail_writes(&self, count: u32) {
        self.failing_writes.store(count, Ordering::Relaxed);
    }

    /// Makes the next `count` reads fail. Mappings are not affected.
    pub fn fail_reads(&self, count: u32) {
        self.failing_reads.store(count, Ordering::Relaxed);
    }

    /// Makes the next `count` removals of single files fail.
    pub fn fail_removals(&self, count: u32) {
        self.failing_removals.store(count, Ordering::Relaxed);
    }

    /// Shortens the next `count` writes to half of their bytes. Writes of a single byte are not
    /// affected.
    pub fn shorten_writes(&self, count: u32) {
        self.short_writes.store(count, Ordering::Relaxed);
    }

    /// Makes the next `count` writes go to a place 4 KiB after their offset. Writes that would then
    /// end beyond the end of the file are not affected, and do not count towards `count`.
    pub fn misdirect_writes(&self, count: u32) {
        self.misdirected_writes.store(count, Ordering::Relaxed);
    }

    /// Flips one bit in the result of the next `count` reads. Mappings are not affected.
    pub fn corrupt_reads(&self, count: u32) {
        self.corrupt_reads.store(count, Ordering::Relaxed);
    }

    /// Sets whether syncs succeed without making anything durable.
    pub fn ignore_syncs(&self, is_enabled: bool) {
        self.ignores_syncs.store(is_enabled, Ordering::Relaxed);
    }

    /// Sets whether a power cut can tear a block of 4 KiB: keep some of its sectors of 512 bytes,
    /// and lose the others. Otherwise it keeps or loses each block as a whole.
    pub fn tear_blocks(&self, tears: bool) {
        self.tears.store(tears, Ordering::Relaxed);
    }

    /// Makes each read, write and sync take `span`, and blocks the agent meanwhile.
    pub fn slow(&self, span: Nanos) {
        self.latency_ns.store(span.0.max(0).cast_unsigned(), Ordering::Relaxed);
    }

    pub(crate) fn slow_syncs(&self, span: Nanos) {
        self.sync_latency_ns.store(span.0.max(0).cast_unsigned(), Ordering::Relaxed);
    }

    /// Ends all faults except those of [`ignore_syncs`](Self::ignore_syncs) and
    /// [`tear_blocks`](Self::tear_blocks), and sets the size of the disk to 1 TiB. The counts of
    /// past faults and syncs are not reset.
    pub fn repair(&self) {
        self.set_space(1 << 40);
        self.fail_syncs(0);
        self.fail_writes(0);
        self.fail_reads(0);
        self.fail_removals(0);
        self.shorten_writes(0);
        self.misdirect_writes(0);
        self.corrupt_reads(0);
        self.slow(Nanos(0));
        self.slow_syncs(Nanos(0));
    }

    /// How many operations have failed so far, including those that failed for lack of space.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// How many syncs have succeeded so far.
    #[must_use]
    pub fn synced(&self) -> u64 {
        self.synced.load(Ordering::Relaxed)
    }

    /// How many operations have succeeded with a fault so far: writes that were shortened or
    /// misdirected, reads with a flipped bit, syncs that made nothing durable.
    #[must_use]
    pub fn injected(&self) -> u64 {
        self.injected.load(Ordering::Relaxed)
    }

    /// Returns for how long the disk has blocked the agent that is being stepped, and resets this
    /// time to 0.
    pub(crate) fn take_blocked_time(&self) -> Nanos {
        if self.blocked_ns.load(Ordering::Relaxed) == 0 {
            return Nanos(0);
        }
        Nanos(self.blocked_ns.swap(0, Ordering::Relaxed).cast_signed())
    }

    pub(crate) fn set_time(&self, time: EpochNanos) {
        self.time.store(time.0, Ordering::Relaxed);
    }

    pub(crate) fn time(&self) -> EpochNanos {
        EpochNanos(self.time.load(Ordering::Relaxed))
    }

    pub(crate) fn tears(&self) -> bool {
        self.tears.load(Ordering::Relaxed)
    }

    pub(crate) fn allocate(&self, length: u64) -> io::Result<()> {
        if length > self.usable() {
            self.failed.fetch_add(1, Ordering::Relaxed);
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.used.fetch_add(length, Ordering::Relaxed);
        Ok(())
    }

    /// Takes space even if the disk is full: for files that are left after a power cut, or that
    /// come from a disk image.
    pub(crate) fn allocate_unchecked(&self, length: u64) {
        self.used.fetch_add(length, Ordering::Relaxed);
    }

    pub(crate) fn free(&self, length: u64) {
        self.used.fetch_sub(length, Ordering::Relaxed);
    }

    /// The largest length that was refused because a file would have grown beyond 256 MiB; 0 if
    /// none was refused. A test must fail if this is not 0.
    #[must_use]
    pub fn overgrown(&self) -> u64 {
        self.refused_length.load(Ordering::Relaxed)
    }

    /// Returns an error if a file may not grow to this length.
    pub(crate) fn check_length(&self, length: u64) -> io::Result<()> {
        if length > LENGTH_MAX {
            self.failed.fetch_add(1, Ordering::Relaxed);
            self.refused_length.fetch_max(length, Ordering::Relaxed);
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        Ok(())
    }

    pub(crate) fn usable(&self) -> u64 {
        self.space.load(Ordering::Relaxed).saturating_sub(self.used())
    }

    /// Applies the faults to a write of `length` bytes at `offset`. Returns the offset and the
    /// number of bytes of the write that takes place instead.
    pub(crate) fn on_write(
        &self,
        (offset, length): (u64, usize),
        file_length: u64,
    ) -> io::Result<(u64, usize)> {
        self.add_latency();
        self.fail_next(&self.failing_writes, "injected write failure")?;
        let length =
            if length > 1 && self.inject_next(&self.short_writes) { length / 2 } else { length };
        let misdirected_offset = offset.saturating_add(MISDIRECTED_WRITE_SHIFT);
        let has_room = misdirected_offset.saturating_add(length as u64) <= file_length;
        let offset = if has_room && self.inject_next(&self.misdirected_writes) {
            misdirected_offset
        } else {
            offset
        };
        Ok((offset, length))
    }

    /// Applies the faults to bytes that were read.
    pub(crate) fn on_read(&self, bytes: &mut [u8]) -> io::Result<()> {
        self.add_latency();
        self.fail_next(&self.failing_reads, "injected read failure")?;
        if !bytes.is_empty() && self.inject_next(&self.corrupt_reads) {
            // The number of faults so far chooses the byte and the bit, so equal runs flip the same
            // one. The factor spreads the chosen bytes.
            let at = usize::try_from(self.injected() * 37 % bytes.len() as u64).unwrap_or_default();
            bytes[at] ^= 1 << (self.injected() % 8);
        }
        Ok(())
    }

    /// Returns an error if the removal of a file fails.
    pub(crate) fn on_remove(&self) -> io::Result<()> {
        self.fail_next(&self.failing_removals, "injected removal failure")
    }

    /// Applies the faults to a sync. Returns whether the sync makes anything durable.
    pub(crate) fn on_sync(&self) -> io::Result<bool> {
        self.add_latency();
        self.blocked_ns.fetch_add(self.sync_latency_ns.load(Ordering::Relaxed), Ordering::Relaxed);
        let passing = self.passing_syncs.load(Ordering::Relaxed);
        if passing > 0 {
            self.passing_syncs.store(passing - 1, Ordering::Relaxed);
        } else {
            self.fail_next(&self.failing_syncs, "injected sync failure")?;
        }
        self.synced.fetch_add(1, Ordering::Relaxed);
        let is_ignored = self.ignores_syncs.load(Ordering::Relaxed);
        self.injected.fetch_add(u64::from(is_ignored), Ordering::Relaxed);
        Ok(!is_ignored)
    }

    /// Adds the time of one read, write or sync on a slow disk.
    fn add_latency(&self) {
        let span = self.latency_ns.load(Ordering::Relaxed);
        if span > 0 {
            self.blocked_ns.fetch_add(span, Ordering::Relaxed);
        }
    }

    /// Returns whether this operation gets a fault. `remaining` is the number of operations that
    /// still get the fault, including this one.
    fn inject_next(&self, remaining: &AtomicU32) -> bool {
        let count = remaining.load(Ordering::Relaxed);
        if count == 0 {
            return false;
        }
        remaining.store(count - 1, Ordering::Relaxed);
        self.injected.fetch_add(1, Ordering::Relaxed);
        true
    }

    /// Returns an error if this operation fails. `remaining` is the number of operations that still
    /// fail, including this one.
    fn fail_next(&self, remaining: &AtomicU32, message: &str) -> io::Result<()> {
        match remaining.load(Ordering::Relaxed) {
            0 => Ok(()),
            count => {
                remaining.store(count - 1, Ordering::Relaxed);
                self.failed.fetch_add(1, Ordering::Relaxed);
                Err(io::Error::other(message))
            }
        }
    }
}
