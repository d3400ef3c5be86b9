//! [`ReliefThreads`]: the threads that step a node's stages under load, and while a service keeps
//! the node's own thread busy (docs/internals/threads.md).

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use node::Relief;
use os::thread::{perform, sleep, timed_yield, wait_for_end};
use runtime::Nanos;
use runtime::active_clock::ActiveClock;
use runtime::crowding::Crowding;
use runtime::idle::{Idle, IdleAction, IdleStrategy};
use runtime::network::Network;

use super::service_thread::{LastWords, watch_services};

/// Time between two checks whether the node's own thread has begun a new pass. When that thread is
/// idle, it may sleep for up to 50 ms between two passes. With an interval below 50 ms, such a
/// sleep would look like a busy service.
///
/// When a service becomes busy, a leader may be silent for up to twice this time. Its followers
/// accept that, because their heartbeat timeout is 400 ms or more with each
/// [`Profile`](node::Profile).
const CHECK_INTERVAL: Nanos = Nanos::from_millis(60);
/// How long [`ReliefThreads::end`] waits for the threads, which a disk or a service may block.
const END_TIMEOUT: Nanos = Nanos::from_millis(500);

pub(crate) struct ReliefThreads {
    stop: Arc<AtomicBool>,
    handles: Vec<JoinHandle<()>>,
}

struct ReliefThread {
    relief: Relief,
    last_words: LastWords,
    stop: Arc<AtomicBool>,
    clock: Arc<ActiveClock>,
    strategy: IdleStrategy,
    network: Arc<dyn Network>,
}

impl ReliefThreads {
    pub(crate) fn spawn(
        (reliefs, mut last_words): (Vec<Relief>, LastWords),
        clock: &Arc<ActiveClock>,
        strategy: IdleStrategy,
        network: &Arc<dyn Network>,
    ) -> io::Result<Self> {
        let mut this = Self { stop: Arc::default(), handles: Vec::new() };
        for relief in reliefs {
            let builder = thread::Builder::new().name(relief.name().to_string());
            let thread = ReliefThread {
                relief,
                // The first one calls no service.
                last_words: LastWords(last_words.0.take()),
                stop: Arc::clone(&this.stop),
                clock: Arc::clone(clock),
                strategy,
                network: Arc::clone(network),
            };
            this.handles.push(builder.spawn(|| thread.run())?);
        }
        Ok(this)
    }

    /// Ends the threads. If a service still blocks the node's own thread, they first close the
    /// other parts.
    pub(crate) fn end(&mut self) {
        // Release: pairs with the load in `must_stop`.
        self.stop.store(true, Ordering::Release);
        let deadline = os::clock::now_mono() + END_TIMEOUT;
        for handle in self.handles.drain(..) {
            wait_for_end(&handle, deadline);
        }
    }
}

impl Drop for ReliefThreads {
    fn drop(&mut self) {
        self.end();
    }
}

impl ReliefThread {
    fn run(mut self) {
        if self.relief.has_services() {
            watch_services();
        }
        while let Some(passes) = self.relief.passes().filter(|_| !self.must_stop()) {
            sleep(CHECK_INTERVAL);
            // The client of a fatal query has to hear of it before it asks another member.
            let passes = self.relief.passes().filter(|_| self.last_words.poll()).unwrap_or(passes);
            // Before its first pass, the node's own thread has not started the parts yet.
            if passes > 0 {
                self.take_over(passes);
            }
        }
        // Does nothing if the node's own thread has ended.
        self.relief.close(self.clock.read(os::clock::now()).0);
    }

    fn must_stop(&self) -> bool {
        // Acquire: pairs with the store in `ReliefThreads::end`.
        self.stop.load(Ordering::Acquire)
    }

    /// Steps the stage for as long as that is needed. `passes` is the number of passes that the
    /// node's own thread had begun at the last check.
    fn take_over(&mut self, passes: u64) {
        let (mut idle, mut crowding) = (Idle::new(self.strategy), Crowding::default());
        while !self.must_stop() {
            self.last_words.poll();
            let host_now = os::clock::now();
            let (now, _) = self.clock.read(host_now);
            let Some(work) = self.relief.step(passes, now) else { return };
            if crowding.is_crowded(host_now.mono) {
                idle.skip_yields();
            }
            match idle.after(work.done, (work.next_deadline - now.mono).max(Nanos(0))) {
                IdleAction::Yield => _ = timed_yield(&mut crowding),
                // See `Agent::reads_sockets`.
                IdleAction::Wait(span) if self.relief.has_peers() => sleep(span),
                action => perform(action, self.network.as_ref()),
            }
        }
    }
}
