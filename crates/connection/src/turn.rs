//! [`Turn`]: says who steps the agent of a connection (docs/internals/threads.md).
//!
//! A caller that has the turn saves two changes of thread for each answer. The connection's thread
//! is parked meanwhile, and takes the turn back if the caller is late.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::thread::{self, Thread};

use runtime::Nanos;

pub(crate) struct Turn {
    state: Mutex<State>,
    /// Ends a wait for the sockets.
    wake_network: Box<dyn Fn() + Send + Sync>,
}

#[derive(Default)]
struct State {
    holder: Holder,
    /// When the thread takes the turn back.
    until: Nanos,
    /// The thread, once it has noticed that it has lost the turn.
    parked: Option<Thread>,
}

#[derive(Clone, Default)]
enum Holder {
    #[default]
    Thread,
    Caller,
    Task(Waker),
    /// A caller has left nothing to do, and will probably come back at once.
    Nobody,
}

impl Turn {
    pub(crate) fn new(wake_network: Box<dyn Fn() + Send + Sync>) -> Self {
        Self { state: Mutex::default(), wake_network }
    }

    /// Makes sure that the agent is stepped soon.
    pub(crate) fn wake(&self) {
        let holder = self.lock().holder.clone();
        match holder {
            Holder::Thread | Holder::Caller => (self.wake_network)(),
            Holder::Task(waker) => waker.wake(),
            Holder::Nobody => self.give_back(),
        }
    }

    /// For the thread, before each pass: for how long it has to park instead.
    pub(crate) fn rest(&self, now: Nanos) -> Option<Nanos> {
        let mut state = self.lock();
        if matches!(state.holder, Holder::Thread) || now >= state.until {
            let _ended = std::mem::take(&mut *state);
            drop(state);
            return None;
        }
        let (rest, is_news) =
            (state.until - now, state.parked.replace(thread::current()).is_none());
        drop(state);
        if is_news {
            // The thread's last pass or wait may have taken what was meant for the new holder.
            self.wake();
        }
        Some(rest)
    }

    /// For a blocking caller: false if another one has the turn, or a task.
    pub(crate) fn take(&self, until: Nanos) -> bool {
        let mut state = self.lock();
        let is_free = matches!(state.holder, Holder::Thread | Holder::Nobody);
        if is_free {
            (state.holder, state.until) = (Holder::Caller, until);
        }
        is_free
    }

    /// For that caller: false if it has lost the turn.
    pub(crate) fn keep(&self, until: Nanos) -> bool {
        let mut state = self.lock();
        let has_turn = matches!(state.holder, Holder::Caller);
        if has_turn {
            state.until = until;
        }
        has_turn
    }

    /// For that caller. The thread gets the turn if it may still sleep by an outdated deadline.
    pub(crate) fn leave(&self) {
        let mut state = self.lock();
        match state.holder {
            Holder::Caller if state.parked.is_some() => state.holder = Holder::Nobody,
            Holder::Caller => {
                drop(state);
                self.give_back();
            }
            _ => {}
        }
    }

    /// For a task, before each pass.
    pub(crate) fn give_to_task(&self, waker: &Waker, until: Nanos) {
        let (holder, mut state) = (Holder::Task(waker.clone()), self.lock());
        let _earlier = std::mem::replace(&mut state.holder, holder);
        state.until = until;
        drop(state);
    }

    /// For that task, before it waits.
    pub(crate) fn extend(&self, until: Nanos) {
        self.lock().until = until;
    }

    /// Gives the turn to the thread.
    pub(crate) fn give_back(&self) {
        let earlier = std::mem::take(&mut *self.lock());
        earlier.parked.inspect(|it| it.unpark());
        (self.wake_network)();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken() -> Turn {
        let turn = Turn::new(Box::new(|| ()));
        assert!(turn.take(Nanos(10)) && !turn.take(Nanos(10)));
        turn
    }

    #[test]
    fn the_thread_takes_the_turn_of_a_late_caller() {
        let turn = taken();
        assert_eq!((turn.rest(Nanos(4)), turn.keep(Nanos(20))), (Some(Nanos(6)), true));
        assert_eq!((turn.rest(Nanos(20)), turn.keep(Nanos(30))), (None, false));
    }

    #[test]
    fn between_two_calls_the_thread_stays_parked_until_it_is_needed() {
        let turn = taken();
        turn.leave();
        assert_eq!(turn.rest(Nanos(0)), None, "it was not parked yet");
        assert!(turn.take(Nanos(10)) && turn.rest(Nanos(0)).is_some());
        turn.leave();
        assert_eq!(turn.rest(Nanos(1)), Some(Nanos(9)));
        turn.wake();
        assert_eq!(turn.rest(Nanos(1)), None);
    }
}
