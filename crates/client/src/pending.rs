//! A request's answer, for which the caller waits without blocking.

use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};

use wire::control::CorrelationId;

use crate::error::{AddError, ClientError};

/// The answer to a request. Poll it after each call of [`Client::do_work`](crate::Client::do_work).
///
/// Dropping this value discards the answer, but the request is still sent. If the driver then adds
/// a publication, a subscription or a counter, the client removes that resource again. Static
/// counters are never removed.
#[derive(Debug)]
#[must_use]
pub struct Pending<T> {
    id: CorrelationId,
    answer: Receiver<Result<T, AddError>>,
}

/// The sending end of a pending answer.
pub(crate) type Reply<T> = Sender<Result<T, AddError>>;

impl<T> Pending<T> {
    pub(crate) fn new(id: CorrelationId) -> (Reply<T>, Self) {
        let (reply, answer) = channel();
        (reply, Self { id, answer })
    }

    pub(crate) fn failed(id: CorrelationId, error: AddError) -> Self {
        let (reply, pending) = Self::new(id);
        // The send cannot fail, because `pending` holds the receiver.
        let _ = reply.send(Err(error));
        pending
    }

    /// The id of the request. The added resource has the same id, unless it is a static counter.
    #[must_use]
    pub const fn registration_id(&self) -> CorrelationId {
        self.id
    }

    /// Returns the answer once it has arrived. Do not poll again after that: the answer is returned
    /// only once.
    ///
    /// # Errors
    /// See [`AddError`].
    pub fn poll(&mut self) -> Result<Option<T>, AddError> {
        match self.answer.try_recv() {
            Ok(answer) => answer.map(Some),
            Err(TryRecvError::Empty) => Ok(None),
            Err(TryRecvError::Disconnected) => Err(AddError::Client(ClientError::Closed)),
        }
    }
}
