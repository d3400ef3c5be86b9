//! Measures what the disk can do without a cluster, to compare synced figures with. Each member has
//! one writer here, which appends to a file and syncs it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::thread;

use runtime::Nanos;

const DURATION: Nanos = Nanos::from_millis(500);
/// Bytes that each sync covers when the rate is measured.
const BATCH_LENGTH: usize = 1 << 20;
/// Length of the files whose blocks exist before the time of a sync is measured.
const WRITTEN_LENGTH: usize = 2 << 20;

/// Bytes in the log for a message of this length: with two headers, and aligned.
const fn entry_length(length: u32) -> usize {
    (length as usize + 64).next_multiple_of(32)
}

/// The median time in microseconds to write and sync one message.
pub(crate) fn sync_micros(directory: &Path, writers: u32, length: u32) -> io::Result<f64> {
    let mut times = on_threads(directory, writers, |file| {
        // In small parts, because a short write into a large folio takes longer.
        for offset in (0..WRITTEN_LENGTH as u64).step_by(4_096) {
            file.write_all_at(&[0; 4_096], offset)?;
        }
        file.sync_all()?;
        append(file, entry_length(length))
    })?;
    times.sort_unstable();
    Ok(times[times.len() / 2].0 as f64 / 1e3)
}

/// Thousands of messages a second that each writer appends in long batches.
pub(crate) fn thousands_a_second(directory: &Path, writers: u32, length: u32) -> io::Result<f64> {
    let times = on_threads(directory, writers, |file| append(file, BATCH_LENGTH))?;
    let messages = (times.len() * BATCH_LENGTH) as f64 / entry_length(length) as f64;
    Ok(messages * 1e6 / times.iter().map(|time| time.0).sum::<i64>() as f64)
}

/// The times of all writers.
fn on_threads(
    directory: &Path,
    writers: u32,
    write: impl Fn(&File) -> io::Result<Vec<Nanos>> + Sync,
) -> io::Result<Vec<Nanos>> {
    thread::scope(|scope| {
        let write = &write;
        let spawn = |writer| {
            scope.spawn(move || write(&File::create(directory.join(format!("disk-{writer}")))?))
        };
        let threads: Vec<_> = (0..writers).map(spawn).collect();
        let mut times = Vec::new();
        for thread in threads {
            times.extend(thread.join().map_err(|_| io::Error::other("a writer has panicked"))??);
        }
        Ok(times)
    })
}

/// Returns the time of each write with its sync, at least one.
fn append(file: &File, length: usize) -> io::Result<Vec<Nanos>> {
    let (block, mut times) = (vec![7; length], Vec::new());
    let end = os::clock::now_mono() + DURATION;
    loop {
        let start = os::clock::now_mono();
        file.write_all_at(&block, (times.len() * length) as u64)?;
        file.sync_data()?;
        times.push(os::clock::now_mono() - start);
        if start >= end {
            return Ok(times);
        }
    }
}
