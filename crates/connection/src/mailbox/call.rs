//! [`Call`]: the callers' side of the mailbox.

use std::future::poll_fn;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use super::{Accepted, Mailbox, State};
use crate::calls::{CallId, Payload, into_vec};
use crate::{ConnectionError, Received};

/// One call of a method of the connection. Dropping it removes the call from the mailbox.
pub(crate) struct Call {
    mailbox: Arc<Mailbox>,
    id: CallId,
    /// Whether it has left the mailbox already.
    has_ended: bool,
}

impl Call {
    pub(crate) fn new(mailbox: &Arc<Mailbox>) -> Self {
        let (id, is_vacant) =
            mailbox.with_state(|it| (it.calls.add(), mem::take(&mut it.is_turn_vacant)));
        if is_vacant {
            mailbox.wake_worker();
        }
        Self { mailbox: Arc::clone(mailbox), id, has_ended: false }
    }

    pub(crate) fn mailbox(&self) -> &Mailbox {
        &self.mailbox
    }

    pub(crate) async fn wait_until_open(&self) -> Result<(), ConnectionError> {
        self.retry_until(|state| {
            state.error_if_ended().or_else(|| state.longest_message.map(|_| Ok(())))
        })
        .await
    }

    /// Submits a message whose answer goes to the inbox.
    pub(crate) async fn send(&self, message: &[u8]) -> Result<u64, ConnectionError> {
        self.retry_until(|state| {
            if state.inbox.has_room_for_answers() {
                return Some(Ok(()));
            }
            state.waiting_for_inbox.insert(self.id);
            state.error_if_ended()
        })
        .await?;
        self.submit(message, false).await
    }

    /// Submits a message whose answer goes to [`Call::poll_answer`]. Unless the window is full,
    /// that takes the lock once.
    pub(crate) async fn request(
        mailbox: &Arc<Mailbox>,
        message: &[u8],
    ) -> Result<Self, ConnectionError> {
        let (id, accepted) = mailbox.with_state(|state| {
            let id = state.calls.add();
            (id, state.submit(id, message, true))
        });
        let call = Self { mailbox: Arc::clone(mailbox), id, has_ended: false };
        match accepted {
            Some(accepted) => call.on_accepted(accepted?),
            None => call.submit(message, true).await?,
        };
        Ok(call)
    }

    async fn submit(&self, message: &[u8], is_request: bool) -> Result<u64, ConnectionError> {
        let accepted = self.retry_until(|state| state.submit(self.id, message, is_request)).await;
        accepted.map(|it| self.on_accepted(it))
    }

    fn on_accepted(&self, Accepted { number, must_wake }: Accepted) -> u64 {
        if must_wake {
            self.mailbox.wake_worker();
        }
        number
    }

    /// Ends the call with its answer, so that a second wait fails at once.
    pub(crate) fn poll_answer(
        &mut self,
        context: &Context<'_>,
    ) -> Poll<Result<Vec<u8>, ConnectionError>> {
        if self.has_ended {
            return Poll::Ready(Err(ConnectionError::Closed));
        }
        let ended =
            ready!(self.poll(context, |state| match state.calls.get_mut(self.id)?.answer {
                Some(_) => state.calls.remove(self.id).map(Ok),
                None => state.error_if_ended(),
            }))?;
        self.has_ended = true;
        Poll::Ready(ended.answer.unwrap_or(Err(ConnectionError::Closed)).map(into_vec))
    }

    pub(crate) async fn receive(&self) -> Result<Received<Payload>, ConnectionError> {
        let attempt = |state: &mut State, caller: &Waker| {
            let received = state.receive(caller);
            state.waiting_for_inbox.extend(received.is_none().then_some(self.id));
            received
        };
        poll_fn(|context| self.poll(context, |it| attempt(it, context.waker()))).await
    }

    pub(crate) async fn flush(&self) -> Result<(), ConnectionError> {
        self.retry_until(|state| {
            if state.unfinished_messages == 0 {
                return Some(Ok(()));
            }
            state.waiting_for_flush.insert(self.id);
            state.error_if_ended()
        })
        .await
    }

    /// Calls `attempt` now, and again each time this call is woken, until it returns a value.
    async fn retry_until<T>(&self, mut attempt: impl FnMut(&mut State) -> Option<T>) -> T {
        poll_fn(|context| self.poll(context, &mut attempt)).await
    }

    fn poll<T>(
        &self,
        context: &Context<'_>,
        attempt: impl FnOnce(&mut State) -> Option<T>,
    ) -> Poll<T> {
        self.mailbox.with_state(|state| {
            state.deliver_handed_over();
            let result = attempt(state);
            if let (None, Some(call)) = (&result, state.calls.get_mut(self.id)) {
                call.waker = Some(context.waker().clone());
            }
            result.map_or(Poll::Pending, Poll::Ready)
        })
    }
}

/// What does not wait needs no call, and takes the lock once.
impl Mailbox {
    /// `None` where [`Call::send`] would wait.
    pub(crate) fn try_send(&self, message: &[u8]) -> Result<Option<u64>, ConnectionError> {
        let (number, must_wake) = self.with_state(|state| {
            let number = match state.inbox.has_room_for_answers() {
                true => state.accept(None, message),
                false => state.error_if_ended(),
            };
            let must_wake = number.is_some() && mem::take(&mut state.is_worker_asleep);
            (number, must_wake)
        });
        if must_wake {
            self.wake_worker();
        }
        number.transpose()
    }

    /// Acknowledges the reports that `caller` has got before. `None` if nothing has arrived.
    pub(crate) fn try_receive(
        &self,
        caller: &Waker,
    ) -> Option<Result<Received<Payload>, ConnectionError>> {
        let (received, must_wake) = self.with_state(|state| {
            let has_confirmed = state.confirm_reports(Some(caller));
            state.deliver_handed_over();
            (state.receive(caller), has_confirmed | mem::take(&mut state.is_turn_vacant))
        });
        if must_wake {
            self.wake_worker();
        }
        received
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if self.has_ended {
            return;
        }
        // The call's waker is dropped here, after the lock is released.
        let _call = self.mailbox.with_state(|state| {
            state.waiting_for_slot.remove(&self.id);
            state.waiting_for_inbox.remove(&self.id);
            state.waiting_for_flush.remove(&self.id);
            let call = state.calls.remove(self.id);
            if call.as_ref().is_some_and(|call| call.has_slot) {
                state.release_slot();
            }
            call
        });
    }
}
