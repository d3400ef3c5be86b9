//! [`Futures`]: the requests and queries whose results complete a `CompletableFuture`.
//!
//! The connection's thread never calls Java. It only notes which operations can continue, and one
//! thread of Java takes their results.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use connection::{ConnectionError, PendingAnswer, PendingQuery};

use crate::handles::lock;

pub(crate) enum Operation {
    Answer(PendingAnswer),
    Query(PendingQuery),
    Done(Result<Vec<u8>, ConnectionError>),
}

#[derive(Default)]
pub(crate) struct Futures {
    operations: Mutex<BTreeMap<i64, Operation>>,
    woken: Arc<Woken>,
}

#[derive(Default)]
struct Woken {
    /// The ids of the operations that can continue, and whether the connection is closed.
    state: Mutex<(VecDeque<i64>, bool)>,
    has_changed: Condvar,
}

struct OperationWaker(Arc<Woken>, i64);

impl Wake for OperationWaker {
    fn wake(self: Arc<Self>) {
        let Self(woken, id) = &*self;
        let mut state = lock(&woken.state);
        state.0.push_back(*id);
        if state.0.len() == 1 {
            woken.has_changed.notify_one();
        }
    }
}

impl Futures {
    /// Nothing happens until [`Futures::watch`].
    pub(crate) fn add(&self, id: i64, operation: Operation) {
        lock(&self.operations).insert(id, operation);
    }

    pub(crate) fn watch(&self, id: i64) {
        if self.poll(id) {
            self.waker(id).wake();
        }
    }

    pub(crate) fn remove(&self, id: i64) -> Option<Operation> {
        lock(&self.operations).remove(&id)
    }

    /// Waits until an operation is done. `None` once the connection is closed, and all that were
    /// done by then have been returned.
    pub(crate) fn next_done(&self) -> Option<i64> {
        loop {
            let is_idle = |it: &mut (VecDeque<i64>, bool)| it.0.is_empty() && !it.1;
            let state = self.woken.has_changed.wait_while(lock(&self.woken.state), is_idle);
            let id = state.unwrap_or_else(PoisonError::into_inner).0.pop_front()?;
            if self.poll(id) {
                return Some(id);
            }
        }
    }

    pub(crate) fn close(&self) {
        lock(&self.woken.state).1 = true;
        self.woken.has_changed.notify_all();
    }

    /// Returns whether the operation is done.
    fn poll(&self, id: i64) -> bool {
        let (waker, mut operations) = (self.waker(id), lock(&self.operations));
        let Some(operation) = operations.get_mut(&id) else { return false };
        let context = &mut Context::from_waker(&waker);
        let result = match operation {
            Operation::Answer(it) => Pin::new(it).poll(context),
            Operation::Query(it) => Pin::new(it).poll(context),
            Operation::Done(_) => return true,
        };
        let Poll::Ready(result) = result else { return false };
        *operation = Operation::Done(result);
        true
    }

    fn waker(&self, id: i64) -> Waker {
        Waker::from(Arc::new(OperationWaker(Arc::clone(&self.woken), id)))
    }
}
