//! [`ReliefThread`]: runs the other parts of a node while a service keeps the node's own thread
//! busy.
//!
//! Without the relief thread, a leader with a busy service would send no heartbeats. It would be
//! replaced, and clients would lose their connections. The other parts are the driver, the archive,
//! the consensus module, and the Aeron clients through which the services use the driver. If driver
//! and archive have threads of their own, the relief thread runs only the consensus module and
//! these Aeron clients.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use node::Relief;
use os::thread::{perform, sleep, wait_for_end};
use runtime::Nanos;
use runtime::active_clock::ActiveClock;
use runtime::idle::{Idle, IdleStrategy};
use runtime::network::Network;

use super::service_thread::LastWords;

/// Time between two checks whether the node's own thread has begun a new pass. When that thread is
/// idle, it may sleep for up to 50 ms between two passes. With an interval below 50 ms, such a
/// sleep would look like a busy service.
///
/// When a service becomes busy, a leader may be silent for up to twice this time. Its followers
/// accept that, because their heartbeat timeout is 400 ms or more with each
/// [`Profile`](node::Profile).
const CHECK_INTERVAL: Nanos = Nanos::from_millis(60);
/// How long [`ReliefThread::end`] waits for the thread, which may be blocked by a disk that hangs.
const END_TIMEOUT: Nanos = Nanos::from_millis(500);

/// A second thread for a node. It steps the node while a service keeps the node's own thread busy.
pub(crate) struct ReliefThread {
    stop: Arc<AtomicBool>,
    handle: Option<JoinHandle<()>>,
}

impl ReliefThread {
    pub(crate) fn spawn(
        (relief, mut last_words): (Relief, LastWords),
        clock: Arc<ActiveClock>,
        strategy: IdleStrategy,
        network: Arc<dyn Network>,
    ) -> io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stop_flag = Arc::clone(&stop);
        let handle = thread::Builder::new().name("relief".to_string()).spawn(move || {
            // Acquire: pairs with the store in `end`.
            while let Some(passes) = relief.passes()
                && !stop_flag.load(Ordering::Acquire)
            {
                sleep(CHECK_INTERVAL);
                // The client of a fatal query has to hear of it before it asks another member.
                let passes = relief.passes().filter(|_| last_words.poll()).unwrap_or(passes);
                // Before its first pass, the node's own thread has not started the parts yet.
                if passes > 0 && relief.passes() == Some(passes) {
                    let parts = (&relief, &mut last_words);
                    take_over(parts, (passes, &stop_flag), &clock, strategy, network.as_ref());
                }
            }
            // Does nothing if the node's own thread has ended.
            relief.close(clock.read(os::clock::now()).0);
        })?;
        Ok(Self { stop, handle: Some(handle) })
    }

    /// Ends the thread. If a service still blocks the node's own thread, this thread first closes
    /// the parts that it has stepped.
    pub(crate) fn end(&mut self) {
        // Release: pairs with the loads in the thread.
        self.stop.store(true, Ordering::Release);
        if let Some(handle) = self.handle.take() {
            wait_for_end(&handle, os::clock::now_mono() + END_TIMEOUT);
        }
    }
}

/// Steps the node, except for its services, until the node's own thread begins a new pass, the
/// node or one of its parts has ended, or `stop` is set. `passes` is the number of passes that the
/// node's own thread has begun so far.
fn take_over(
    (relief, last_words): (&Relief, &mut LastWords),
    (passes, stop): (u64, &AtomicBool),
    clock: &ActiveClock,
    strategy: IdleStrategy,
    network: &dyn Network,
) {
    let mut idle = Idle::new(strategy);
    // Acquire: pairs with the store in `ReliefThread::end`.
    while !stop.load(Ordering::Acquire) {
        last_words.poll();
        let (now, _) = clock.read(os::clock::now());
        let Some(work) = relief.step(passes, now) else { return };
        let until_deadline = (work.next_deadline - now.mono).max(Nanos(0));
        perform(idle.after(work.done, until_deadline), network);
    }
}

impl Drop for ReliefThread {
    fn drop(&mut self) {
        self.end();
    }
}
