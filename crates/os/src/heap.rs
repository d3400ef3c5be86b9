//! Gives free pages of the heap back to the system: after a burst of streams, and those of buffers.
//!
//! Each stream has a mapped log, and some state on the heap. The allocator of glibc keeps the pages
//! of that state as long as any later allocation is in use. So a process would stay as large as it
//! was with the most streams.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

/// The heap is trimmed only after at least this many mappings have ended.
const ENDED_MIN: usize = 128;
/// Some state outlives its stream, such as the greeting of a client by 35 s.
const SECOND_TRIM_DELAY: Duration = Duration::from_secs(40);

static LIVE: AtomicUsize = AtomicUsize::new(0);
/// The highest value of `LIVE` since the last trim.
static PEAK: AtomicUsize = AtomicUsize::new(0);

pub(crate) fn on_mapped() {
    PEAK.fetch_max(LIVE.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
}

pub(crate) fn on_unmapped() {
    LIVE.fetch_sub(1, Ordering::Relaxed);
}

/// Trims the heap for a helper thread, because a trim blocks.
#[derive(Default)]
pub(crate) struct Trimmer {
    second_trim_at: Option<Instant>,
}

impl Trimmer {
    /// Trims the heap if most mappings have ended.
    pub(crate) fn on_released(&mut self) {
        let live = LIVE.load(Ordering::Relaxed);
        if is_burst_over(PEAK.load(Ordering::Relaxed), live) {
            PEAK.store(live, Ordering::Relaxed);
            trim();
            self.second_trim_at = Some(Instant::now() + SECOND_TRIM_DELAY);
        }
    }

    /// Waits for the thread's next job, and trims meanwhile if that is due. `None` after the last.
    pub(crate) fn next_job<T>(&mut self, jobs: &Receiver<T>) -> Option<T> {
        if let Some(due) = self.second_trim_at {
            match jobs.recv_timeout(due.saturating_duration_since(Instant::now())) {
                Err(RecvTimeoutError::Timeout) => trim(),
                result => return result.ok(),
            }
            self.second_trim_at = None;
        }
        jobs.recv().ok()
    }
}

/// Keeps the buffers of tables out of the heap. The allocator of glibc would put ever larger blocks
/// there, and keep the holes that they leave as they grow and go.
#[cfg(feature = "tables")]
pub(crate) fn map_large_blocks() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    for (option, bytes) in [(libc::M_MMAP_THRESHOLD, 2 << 20), (libc::M_TRIM_THRESHOLD, 8 << 20)] {
        // SAFETY: the function has no preconditions, and takes the lock of the allocator.
        unsafe { libc::mallopt(option, bytes) };
    }
}

const fn is_burst_over(peak: usize, live: usize) -> bool {
    peak >= live + ENDED_MIN && live <= peak / 4
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn trim() {
    /// A trim locks the heap while it visits all free blocks. In a process with a large heap, such
    /// as a service with much state, that would delay messages and gain little.
    const HEAP_KIB_MAX: u64 = 256 << 10;

    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    if kib.is_some_and(|kib| kib < HEAP_KIB_MAX) {
        // SAFETY: the function has no preconditions, and takes the locks of the allocator.
        unsafe { libc::malloc_trim(0) };
    }
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
const fn trim() {}

#[cfg(test)]
mod tests {
    use super::is_burst_over;

    #[test]
    fn only_the_end_of_most_of_many_mappings_ends_a_burst() {
        assert!(is_burst_over(2_000, 500));
        assert!(is_burst_over(140, 12));
        assert!(!is_burst_over(2_000, 501), "clients come and go at a steady rate");
        assert!(!is_burst_over(100, 0), "too few to matter");
    }
}
