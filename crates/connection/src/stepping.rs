//! Steps the agent of a connection: on its own thread, in a lone blocking call, or in a task.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};
use std::task::Waker;
use std::thread;
use std::time::Duration;

use os::udp::OsNetwork;
use runtime::idle::IdleAction;
use runtime::network::Network as _;
use runtime::{Agent as _, Nanos};

use super::ClusterConnection;
use super::agent::{ConnectionAgent, Host as _};
use super::blocking::{block_on, block_on_with, to_duration, to_nanos};
use super::idling::Idling;
use super::mailbox::Mailbox;
use super::thread::{OsHost, panicked};

/// The thread takes the turn back once its holder is this late.
const GRACE: Nanos = Nanos::from_millis(10);
/// After so many passes with work, a task lets others run.
const TASK_PASSES_MAX: usize = 4;

thread_local! {
    static IS_IN_PASS: Cell<bool> = const { Cell::new(false) };
}

pub(crate) struct Stepping {
    pub(crate) mailbox: Arc<Mailbox>,
    network: Arc<OsNetwork>,
    /// `None` before the thread has made the agent, and after that has ended.
    running: Mutex<Option<(ConnectionAgent<OsHost>, Idling)>>,
}

type Running<'a> = MutexGuard<'a, Option<(ConnectionAgent<OsHost>, Idling)>>;

/// Lets a task of an event loop step a connection. Dropping it leaves that to the thread again.
pub struct Stepper(Arc<Stepping>);

impl Stepping {
    pub(crate) fn new(mailbox: &Arc<Mailbox>, network: Arc<OsNetwork>) -> Arc<Self> {
        Arc::new(Self { mailbox: Arc::clone(mailbox), network, running: Mutex::default() })
    }

    /// For the thread: runs until the connection has ended.
    pub(crate) fn run(&self, agent: ConnectionAgent<OsHost>) {
        *self.lock() = Some((agent, Idling::new()));
        loop {
            if let Some(span) = self.mailbox.turn.rest(os::clock::now_mono()) {
                thread::park_timeout(to_duration(span));
                continue;
            }
            let Some(action) = self.pass(self.lock(), true) else { return };
            os::thread::perform(action, &*self.network);
        }
    }

    /// Returns what follows the pass; `None` after the end.
    fn pass(&self, mut running: Running<'_>, may_yield: bool) -> Option<IdleAction> {
        // Under the lock, so that no pass gets an earlier time than the one before.
        let now = os::clock::now();
        let was_in_pass = IS_IN_PASS.replace(true);
        let result = catch_unwind(AssertUnwindSafe(|| {
            let (agent, idling) = running.as_mut()?;
            let work = agent.do_work(now).ok()?;
            if agent.is_busy && may_yield {
                idling.on_busy(now.mono);
            }
            Some(match idling.after(work, agent.host.has_embedded_driver(), now.mono) {
                IdleAction::Wait(_) if !self.mailbox.may_sleep() && !agent.is_closing() => {
                    IdleAction::Continue
                }
                action => action,
            })
        }));
        if !matches!(result, Ok(Some(_))) {
            *running = None;
            // After an orderly end the mailbox has its cause already.
            self.mailbox.end(panicked());
            self.mailbox.turn.give_back();
        }
        IS_IN_PASS.set(was_in_pass);
        result.ok().flatten()
    }

    /// For a blocking caller: does something that takes at most `span`. False without the turn.
    fn step_in_call(&self, span: Duration) -> bool {
        if !self.mailbox.turn.keep(os::clock::now_mono() + GRACE + GRACE) {
            return false;
        }
        let action = match self.try_lock().map(|it| self.pass(it, true)) {
            Some(Some(IdleAction::Wait(it))) => IdleAction::Wait(it.min(GRACE).min(to_nanos(span))),
            Some(action) => action.unwrap_or(IdleAction::Continue),
            None => IdleAction::Yield,
        };
        os::thread::perform(action, &*self.network);
        true
    }

    fn lock(&self) -> Running<'_> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` while the thread is in its last pass.
    fn try_lock(&self) -> Option<Running<'_>> {
        match self.running.try_lock() {
            Ok(running) => Some(running),
            Err(TryLockError::Poisoned(error)) => Some(error.into_inner()),
            Err(TryLockError::WouldBlock) => None,
        }
    }
}

impl Stepper {
    /// `None` if the connection has no driver of its own, whose sockets would end a wait.
    #[must_use]
    pub fn new(connection: &ClusterConnection) -> Option<Self> {
        let stepping = &connection.worker.as_ref()?.stepping;
        let is_embedded = stepping.lock().as_ref()?.0.host.has_embedded_driver();
        is_embedded.then(|| Self(Arc::clone(stepping)))
    }

    /// Has the sockets of the connection.
    #[must_use]
    pub fn network(&self) -> &OsNetwork {
        &self.0.network
    }

    /// Does what is due. Call it again after the returned time, when `waker` is woken, or when the
    /// network becomes readable. `None` once the connection has ended.
    pub fn step(&self, waker: &Waker) -> Option<Duration> {
        let (stepping, mut now, mut span) = (&self.0, os::clock::now_mono(), Nanos(0));
        for _ in 0..TASK_PASSES_MAX {
            stepping.mailbox.turn.give_to_task(waker, now + GRACE);
            let Some(running) = stepping.try_lock() else { break };
            // A pass may leave a socket readable, of which the event loop would not tell again.
            if let IdleAction::Wait(wait) = stepping.pass(running, false)?
                && !stepping.network.has_news()
            {
                span = wait;
                break;
            }
            now = os::clock::now_mono();
        }
        stepping.mailbox.turn.extend(now + span + GRACE);
        Some(to_duration(span))
    }
}

impl Drop for Stepper {
    fn drop(&mut self) {
        self.0.mailbox.turn.give_back();
    }
}

/// Whether this thread is within a pass, and so runs a waker.
pub(crate) fn is_in_pass() -> bool {
    IS_IN_PASS.get()
}

/// Like [`block_on`], for a new call of this connection. If there is no other one, this thread
/// steps the agent meanwhile.
pub fn block_on_call<F: Future>(
    connection: &ClusterConnection,
    future: Pin<&mut F>,
    timeout: Duration,
) -> Option<F::Output> {
    let mailbox = &connection.mailbox;
    let stepping = connection.worker.as_ref().map(|it| &it.stepping);
    let until = || os::clock::now_mono() + GRACE + GRACE;
    let Some(stepping) = stepping.filter(|_| mailbox.take_turn(until)) else {
        return block_on(future, timeout);
    };
    let result = block_on_with(future, timeout, |span| {
        if !stepping.step_in_call(span) {
            thread::park_timeout(span);
        }
    });
    mailbox.leave_turn();
    result
}
