//! [`Readers`]: reads rows side by side while look-ups have to wait for the disk.

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, LazyLock};
use std::thread;

use runtime::Nanos;
use runtime::tables::Bytes;

use crate::clock::now_mono;

/// One look-up in so many is timed.
const SAMPLE_STEP: u64 = 4;
/// The mean follows about so many of these.
const SAMPLES: i64 = 32;
/// A quicker one has not waited for the disk, and a slower one may only have lost its core.
const WAITS: [Nanos; 2] = [Nanos::from_micros(60), Nanos::from_micros(400)];
/// To wake the threads is worth it for this much waiting.
const WAIT_MIN: Nanos = Nanos::from_micros(300);
const THREADS: usize = 8;
/// After this the service reads for itself.
const TIMEOUT: Nanos = Nanos::from_secs(1);

type Job = Box<dyn FnOnce() + Send>;

/// For all trees of the process. To start a thread takes as long as a read.
static POOL: LazyLock<[Sender<Job>; THREADS]> = LazyLock::new(|| {
    std::array::from_fn(|_| {
        let (sender, jobs) = mpsc::channel::<Job>();
        let builder = thread::Builder::new().name("reader".to_string());
        // Without the thread its jobs are dropped, and the service reads these rows itself.
        let _ = builder.spawn(|| jobs.into_iter().for_each(|job| job()));
        sender
    })
});

/// Has the mean wait of the look-ups in one tree, in nanoseconds. A lost update does no harm.
#[derive(Default)]
pub(super) struct Readers(AtomicI64);

impl Readers {
    /// Runs the look-up of a key with this hash.
    #[inline]
    pub(super) fn time<T>(&self, hash: u64, look_up: impl FnOnce() -> T) -> T {
        let began = hash.is_multiple_of(SAMPLE_STEP).then(now_mono);
        let result = look_up();
        began.into_iter().for_each(|it| self.note(now_mono() - it));
        result
    }

    fn note(&self, time: Nanos) {
        let (mean, wait) =
            (self.0.load(Relaxed), if time < WAITS[0] { 0 } else { time.min(WAITS[1]).0 });
        self.0.store(mean + (wait - mean) / SAMPLES, Relaxed);
    }

    /// Whether so many look-ups would be quicker with [`read_all`].
    pub(super) fn are_needed(&self, count: usize) -> bool {
        count > 1 && self.0.load(Relaxed) * count as i64 >= WAIT_MIN.0
    }
}

/// Calls `read` for each key on one of several threads, and waits for that.
pub(super) fn read_all(keys: &[&[u8]], read: impl Fn(&[u8]) + Send + Sync + 'static) {
    let (read, (busy, all_done)) = (Arc::new(read), mpsc::channel::<()>());
    for (queue, share) in POOL.iter().zip(keys.chunks(keys.len().div_ceil(THREADS))) {
        let keys: Vec<_> = share.iter().map(|it| Bytes::from(*it)).collect();
        let (read, busy) = (Arc::clone(&read), busy.clone());
        let _ = queue.send(Box::new(move || {
            keys.iter().for_each(|it| read(it));
            drop((read, busy));
        }));
    }
    drop(busy);
    let _ = all_done.recv_timeout(crate::thread::duration_of(TIMEOUT));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn they_are_needed_only_while_many_look_ups_wait() {
        let readers = Readers::default();
        let after = |(count, micros)| {
            (0..count).for_each(|_| readers.note(Nanos::from_micros(micros)));
            readers.are_needed(20)
        };
        assert_eq!([(1, 50_000), (10, 300), (200, 50)].map(after), [false, true, false]);
    }

    #[test]
    fn each_key_is_read_once() {
        let (bytes, (sender, read)) = (Vec::from_iter(0..21), mpsc::channel());
        read_all(&Vec::from_iter(bytes.chunks(1)), move |it| sender.send(it[0]).unwrap());
        let mut read = Vec::from_iter(read);
        read.sort_unstable();
        assert_eq!(read, bytes);
    }
}
