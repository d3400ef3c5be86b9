//! The answer to a request, for which a caller can wait on after a timeout.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use connection::ConnectionError;
use pyo3::prelude::*;

use crate::operations::lock;

/// A future that outlives the calls which wait for it.
#[derive(Clone)]
pub(crate) struct SharedAnswer(Arc<Mutex<connection::PendingAnswer>>);

impl SharedAnswer {
    pub(crate) fn new(answer: connection::PendingAnswer) -> Self {
        Self(Arc::new(Mutex::new(answer)))
    }

    /// Makes this the attribute `pending` of an `AnswerTimeout`.
    pub(crate) fn add_to(self, py: Python<'_>, timeout: PyErr) -> PyErr {
        let pending = PendingAnswer { answer: self, process_id: os::process::id() };
        timeout.value(py).setattr("pending", pending).err().unwrap_or(timeout)
    }
}

impl Future for SharedAnswer {
    type Output = Result<Vec<u8>, ConnectionError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut *lock(&self.0)).poll(context)
    }
}

/// A request that has timed out. Pass it to `wait` of its connection.
#[pyclass(frozen, module = "coracle")]
pub(crate) struct PendingAnswer {
    pub(crate) answer: SharedAnswer,
    process_id: u32,
}

impl Drop for PendingAnswer {
    fn drop(&mut self) {
        // The answer needs a lock that the connection's thread may have held at a fork.
        if os::process::id() != self.process_id {
            std::mem::forget(self.answer.clone());
        }
    }
}
