//! Threads that run agents.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use runtime::crowding::Crowding;
use runtime::idle::{Idle, IdleAction, IdleStrategy};
use runtime::invoker::Invoker;
use runtime::network::Network;
use runtime::{Agent, Halt, Nanos};

use crate::clock::{self, PassClock, now_mono};

/// Longest time between two passes of an agent that has no clients and no work, even if its next
/// deadline is later. Such rare passes cost little, and limit the delay if an event is missed.
const IDLE_TIME_MAX: Nanos = Nanos::from_millis(50);
/// Longest wait between two checks for new requests in shared memory, such as the first request of
/// a new client of the driver. The checks are necessary, because these requests do not end the
/// wait.
const REQUEST_CHECK_INTERVAL: Nanos = Nanos::from_millis(20);

/// A thread that runs one agent until the agent halts or is asked to stop.
///
/// Dropping it leaves the thread running.
pub struct AgentThread {
    stop: Arc<AtomicBool>,
    handle: JoinHandle<Halt>,
}

impl AgentThread {
    /// Starts a thread with the agent's name.
    ///
    /// The agent must bind its sockets through `network`: with [`IdleStrategy::Wait`], a datagram
    /// for any other socket does not wake the thread.
    ///
    /// # Errors
    /// The system refuses to create a thread.
    pub fn spawn(
        agent: Box<dyn Agent>,
        strategy: IdleStrategy,
        network: Arc<dyn Network>,
    ) -> io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stop_flag = Arc::clone(&stop);
        let handle = thread::Builder::new()
            .name(agent.name().to_owned())
            .spawn(move || run(agent, strategy, network.as_ref(), &stop_flag))?;
        Ok(Self { stop, handle })
    }

    /// Asks the thread to stop. The thread completes the current pass and closes the agent.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Release);
    }

    /// Whether the thread has ended.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.handle.is_finished()
    }

    /// Like [`AgentThread::join`], but waits only until `deadline` of the monotonic clock. Returns
    /// `None`, and leaves the thread running, if it has not ended by then.
    #[must_use]
    pub fn join_until(self, deadline: Nanos) -> Option<Halt> {
        wait_for_end(&self.handle, deadline).then(|| self.join())
    }

    /// Waits until the thread ends; returns why the agent halted.
    #[must_use]
    pub fn join(self) -> Halt {
        self.handle.join().unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
            Halt::Failed(format!("panicked: {}", text.unwrap_or("without a message")))
        })
    }
}

/// Waits until a thread has ended, or until `deadline` of the monotonic clock. Returns whether the
/// thread has ended.
pub fn wait_for_end<T>(thread: &JoinHandle<T>, deadline: Nanos) -> bool {
    while !thread.is_finished() && now_mono() < deadline {
        sleep(Nanos::from_millis(1));
    }
    thread.is_finished()
}

/// Runs an agent on the calling thread until the agent halts or `stop` is set, and closes the
/// agent. Returns why the agent halted; [`Halt::Terminated`] if `stop` was set. Even if `stop` is
/// set from the beginning, the agent has one pass.
pub fn run(
    agent: Box<dyn Agent>,
    strategy: IdleStrategy,
    network: &dyn Network,
    stop: &AtomicBool,
) -> Halt {
    let mut invoker = Invoker::new(agent);
    let (mut idle, mut crowding) = (Idle::new(strategy), Crowding::default());
    let mut clock = PassClock::default();
    let mut has_started = false;
    // On a busy machine, `stop` may be set before this thread gets CPU time. The first pass takes
    // place even then, because `Invoker::close` closes only an agent that has started. A driver,
    // for example, removes its directory when it is closed.
    //
    // Acquire: pairs with the release in `AgentThread::stop` and in signal handlers.
    while !has_started || !stop.load(Ordering::Acquire) {
        has_started = true;
        let now = clock.now();
        let work = invoker.step(now);
        if let Some(halt) = invoker.halted() {
            return halt.clone();
        }
        let is_crowded = crowding.is_crowded(now.mono);
        if is_crowded {
            idle.skip_yields();
        }
        if work.done == 0 && invoker.clients() == Some(0) {
            let due = work.next_deadline.min(now.mono + IDLE_TIME_MAX);
            idle_until_due(&mut idle, &mut crowding, due, network, || {
                invoker.is_called() || stop.load(Ordering::Acquire)
            });
            continue;
        }
        let until_deadline = (work.next_deadline - now.mono).max(Nanos(0));
        let pass_duration = || now_mono() - now.mono;
        let action = match idle.after(work.done, until_deadline) {
            // With `IdleStrategy::GiveWay`, a thread also yields after each short pass with work.
            IdleAction::Continue if idle.yields_after_work(pass_duration) => IdleAction::Yield,
            // A thread without clients also yields after it has worked for some time. A thread with
            // clients does not: a client that polls in a loop would get the core and keep it,
            // although that client only waits for this thread.
            IdleAction::Continue
                if !is_crowded && invoker.clients() == Some(0) && idle.needs_pause(now.mono) =>
            {
                idle.paused(timed_yield(&mut crowding));
                IdleAction::Continue
            }
            IdleAction::Yield if matches!(strategy, IdleStrategy::Wait { .. }) => {
                timed_yield(&mut crowding);
                IdleAction::Continue
            }
            IdleAction::Wait(span) if !invoker.reads_sockets() => IdleAction::Park(span),
            action => action,
        };
        perform(action, network);
    }
    invoker.close(clock::now());
    Halt::Terminated
}

/// Yields, and returns how long the thread has waited for its core.
pub fn timed_yield(crowding: &mut Crowding) -> Nanos {
    let began = now_mono();
    thread::yield_now();
    let ended = now_mono();
    crowding.on_yield(began, ended);
    ended - began
}

/// Idles until there may be work for an agent without clients, or until `due`. Clients are the
/// programs that use a driver through shared memory. Until a new client sends a request, such an
/// agent gets work only from sockets, finished background jobs and deadlines.
///
/// The agent is not polled meanwhile: on few cores, that would take CPU time and cache lines from
/// busy threads.
fn idle_until_due(
    idle: &mut Idle,
    crowding: &mut Crowding,
    due: Nanos,
    network: &dyn Network,
    must_end: impl Fn() -> bool,
) {
    let mut now = now_mono();
    loop {
        let left = due - now;
        let action = match idle.after(0, left.max(Nanos(0))) {
            // Sockets and finished jobs end the wait, so its length depends only on the deadline
            // and on how soon a new client must be noticed.
            IdleAction::Wait(_) => IdleAction::Wait(left.clamp(Nanos(0), REQUEST_CHECK_INTERVAL)),
            action => action,
        };
        perform(action, network);
        let began = std::mem::replace(&mut now, now_mono());
        match action {
            IdleAction::Wait(_) => idle.woke(now - began),
            IdleAction::Yield => crowding.on_yield(began, now),
            _ => {}
        }
        if crowding.is_crowded(now) {
            idle.skip_yields();
        }
        if network.has_news() || now >= due || must_end() {
            return;
        }
    }
}

/// Does what an idle strategy has decided. Threads that do not run an agent may also call this
/// function.
pub fn perform(action: IdleAction, network: &dyn Network) {
    match action {
        IdleAction::Continue => {}
        IdleAction::Spin => std::hint::spin_loop(),
        IdleAction::Yield => thread::yield_now(),
        IdleAction::Park(span) => sleep(span),
        IdleAction::Wait(span) => network.wait(span),
    }
}

/// The cores that this process may use, within the limits of its container.
#[must_use]
pub fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Blocks the calling thread for this span.
pub fn sleep(span: Nanos) {
    thread::sleep(duration_of(span));
}

pub(crate) fn duration_of(span: Nanos) -> Duration {
    Duration::from_nanos(span.0.max(0).cast_unsigned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::udp::OsNetwork;
    use runtime::{Now, Work};
    use std::sync::Mutex;

    /// Each pass of this agent counts `left` down. At 0 the pass fails, and at 13 it panics.
    struct CountdownAgent {
        left: u32,
        log: Arc<Mutex<Vec<&'static str>>>,
    }

    impl Agent for CountdownAgent {
        fn name(&self) -> &str {
            "counting"
        }

        fn on_start(&mut self, _now: Now) -> Result<(), Halt> {
            self.log.lock().unwrap().push("start");
            Ok(())
        }

        fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
            assert_eq!(thread::current().name(), Some("counting"));
            assert!(self.left != 13, "13 left");
            let reached_zero = || Halt::Failed("counted".to_owned());
            self.left = self.left.checked_sub(1).ok_or_else(reached_zero)?;
            Ok(Work::NONE.due(now.mono + Nanos::from_micros(50)))
        }

        fn on_close(&mut self, _now: Now) {
            self.log.lock().unwrap().push("close");
        }
    }

    fn spawn(left: u32, strategy: IdleStrategy) -> (AgentThread, Arc<Mutex<Vec<&'static str>>>) {
        let log = Arc::default();
        let agent = Box::new(CountdownAgent { left, log: Arc::clone(&log) });
        let network = Arc::new(OsNetwork::new().unwrap());
        (AgentThread::spawn(agent, strategy, network).unwrap(), log)
    }

    #[test]
    fn a_thread_ends_when_its_agent_halts_with_every_idle_strategy() {
        let strategies = [
            IdleStrategy::Spin,
            IdleStrategy::Yield,
            IdleStrategy::BACKOFF,
            IdleStrategy::Wait { yields: 0, span_max: Nanos::from_millis(1) },
        ];
        for strategy in strategies {
            let (thread, log) = spawn(12, strategy);
            assert_eq!(thread.join(), Halt::Failed("counted".to_owned()));
            assert_eq!(*log.lock().unwrap(), ["start", "close"]);
        }
    }

    #[test]
    fn a_thread_that_is_stopped_closes_its_agent() {
        let (thread, log) = spawn(u32::MAX, IdleStrategy::BACKOFF);
        while log.lock().unwrap().is_empty() {
            thread::yield_now();
        }
        thread.stop();
        assert_eq!(thread.join(), Halt::Terminated);
        assert_eq!(*log.lock().unwrap(), ["start", "close"]);
    }

    #[test]
    fn an_agent_that_is_stopped_before_its_first_pass_is_closed_too() {
        let log = Arc::default();
        let agent = Box::new(CountdownAgent { left: 1, log: Arc::clone(&log) });
        let is_stopped = AtomicBool::new(true);
        let body = move || run(agent, IdleStrategy::Yield, &OsNetwork::new().unwrap(), &is_stopped);
        let thread = thread::Builder::new().name("counting".to_owned()).spawn(body).unwrap();
        assert_eq!(thread.join().unwrap(), Halt::Terminated);
        assert_eq!(*log.lock().unwrap(), ["start", "close"]);
    }

    #[test]
    fn idling_ends_after_a_finished_job_or_a_deadline_or_a_request() {
        let network = OsNetwork::new().unwrap();
        let idle = |strategy, due, must_end| {
            idle_until_due(
                &mut Idle::new(strategy),
                &mut Crowding::default(),
                due,
                &network,
                || must_end,
            );
        };
        let later = now_mono() + Nanos::from_secs(3_600);
        for strategy in [IdleStrategy::Yield, IdleStrategy::WAIT] {
            // A finished background job ends the wait in this way.
            network.wake();
            idle(strategy, later, false);
            idle(strategy, now_mono() + Nanos::from_millis(1), false);
        }
        idle(IdleStrategy::BACKOFF, later, true);
    }

    #[test]
    fn a_panic_is_a_failure_with_its_message() {
        let (thread, _) = spawn(13, IdleStrategy::Yield);
        assert_eq!(thread.join(), Halt::Failed("panicked: 13 left".to_owned()));
    }
}
