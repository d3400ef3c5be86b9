//! Bounded queues between the agents, each with an [`Outbox`] and an [`Inbox`]. Sending and
//! receiving never block, and hold no lock.
//!
//! Messages that do not fit into the queue wait in an overflow list in the outbox. The
//! agent that owns the outbox sends them at the start of its next pass. The conductor takes no
//! client commands while one of its own overflow lists is full, so that these lists stay short.
//!
//! Agents check their inboxes in every pass. So the check has to be cheap: for an empty queue, it
//! takes only one atomic load.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

use wire::counters::SystemCounter;

use crate::system::SystemCounters;

/// Largest number of messages in a queue.
const QUEUE_LENGTH: usize = 1024;
/// An overflow list with this many messages is full: its owner should not add more.
const OVERFLOW_LENGTH: usize = 1024;

/// The sending end.
pub(crate) struct Outbox<T> {
    queue: SyncSender<T>,
    /// Set after each message. Once the inbox has found the queue empty, it does not check the
    /// queue again until this flag is set.
    has_messages: Arc<AtomicBool>,
    overflow: VecDeque<T>,
    /// Counts the attempts to send to a full queue.
    failure_counter: SystemCounter,
    system: SystemCounters,
}

/// The receiving end.
pub(crate) struct Inbox<T> {
    queue: Receiver<T>,
    has_messages: Arc<AtomicBool>,
    /// Whether the queue may hold messages. Becomes false when the queue is found empty, and true
    /// when `has_messages` is found set.
    may_hold_messages: bool,
}

/// Creates a queue. The counter `failure_counter` counts the attempts to send to a full queue.
pub(crate) fn queue<T>(
    failure_counter: SystemCounter,
    system: &SystemCounters,
) -> (Outbox<T>, Inbox<T>) {
    let (sender, receiver) = sync_channel(QUEUE_LENGTH);
    let has_messages = Arc::new(AtomicBool::new(false));
    let inbox = Inbox {
        queue: receiver,
        has_messages: Arc::clone(&has_messages),
        may_hold_messages: false,
    };
    let overflow = VecDeque::new();
    (
        Outbox { queue: sender, has_messages, overflow, failure_counter, system: system.clone() },
        inbox,
    )
}

impl<T> Inbox<T> {
    #[inline]
    pub(crate) fn try_recv(&mut self) -> Option<T> {
        if !self.may_hold_messages {
            // The load comes first: it is cheaper than the swap, and the flag is mostly unset.
            // Acquire: pairs with the release in `Outbox::flush`, so the message for which the flag
            // was set is in the queue. A later message sets the flag again.
            if !self.has_messages.load(Ordering::Relaxed)
                || !self.has_messages.swap(false, Ordering::Acquire)
            {
                return None;
            }
            self.may_hold_messages = true;
        }
        let message = self.queue.try_recv().ok();
        self.may_hold_messages = message.is_some();
        message
    }
}

impl<T> Outbox<T> {
    /// Creates another sending end of the same queue, with its own overflow list.
    pub(crate) fn another_outbox(&self) -> Self {
        Self {
            queue: self.queue.clone(),
            has_messages: Arc::clone(&self.has_messages),
            overflow: VecDeque::new(),
            failure_counter: self.failure_counter,
            system: self.system.clone(),
        }
    }

    /// Sends a message that must arrive. It is accepted even if the overflow list is full.
    pub(crate) fn push(&mut self, message: T) {
        self.overflow.push_back(message);
        self.flush();
    }

    /// Sends a message. If the overflow list is full, drops the message and returns false. Use this
    /// for messages whose loss is acceptable: error reports, and events that recur, such as the
    /// arrival of a setup frame.
    pub(crate) fn offer(&mut self, message: T) -> bool {
        if self.is_full() {
            return false;
        }
        self.push(message);
        true
    }

    /// Sends the messages in the overflow list, as far as the queue has room.
    #[inline]
    pub(crate) fn flush(&mut self) {
        while let Some(message) = self.overflow.pop_front() {
            match self.queue.try_send(message) {
                // Release: pairs with the acquire in `Inbox::try_recv`.
                Ok(()) => self.has_messages.store(true, Ordering::Release),
                Err(TrySendError::Full(message)) => {
                    self.system.increment(self.failure_counter);
                    self.overflow.push_front(message);
                    return;
                }
                // The receiving agent has ended and needs no messages.
                Err(TrySendError::Disconnected(_)) => {}
            }
        }
    }

    /// Whether the overflow list is full. The owner should then not add messages.
    pub(crate) fn is_full(&self) -> bool {
        self.overflow.len() >= OVERFLOW_LENGTH
    }

    /// Whether messages wait in the overflow list. If so, the owner must run again soon.
    pub(crate) fn has_overflow(&self) -> bool {
        !self.overflow.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use memory::buffer::AtomicBuffer;
    use memory::region::Region;

    #[test]
    fn messages_of_two_outboxes_arrive_in_the_order_in_which_they_were_sent() {
        let system = SystemCounters::new(AtomicBuffer::new(Region::heap(1 << 16)));
        let (mut first_outbox, mut inbox) = queue(SystemCounter::SenderProxyFails, &system);
        let mut second_outbox = first_outbox.another_outbox();
        assert_eq!(inbox.try_recv(), None);
        first_outbox.push(1);
        second_outbox.push(2);
        assert_eq!(inbox.try_recv(), Some(1));
        first_outbox.push(3);
        assert_eq!([(); 3].map(|()| inbox.try_recv()), [Some(2), Some(3), None]);
        assert_eq!(inbox.try_recv(), None);
        second_outbox.push(4);
        assert_eq!([(); 2].map(|()| inbox.try_recv()), [Some(4), None]);
    }

    #[test]
    fn messages_that_do_not_fit_into_the_queue_wait_in_the_overflow_list() {
        let system = SystemCounters::new(AtomicBuffer::new(Region::heap(1 << 16)));
        let (mut outbox, mut inbox) = queue(SystemCounter::SenderProxyFails, &system);
        (0..QUEUE_LENGTH + 3).for_each(|number| outbox.push(number));
        assert!(outbox.has_overflow());
        let first: Vec<usize> = std::iter::from_fn(|| inbox.try_recv()).collect();
        assert_eq!(first, (0..QUEUE_LENGTH).collect::<Vec<_>>());
        outbox.flush();
        let rest: Vec<usize> = std::iter::from_fn(|| inbox.try_recv()).collect();
        assert_eq!(
            (rest, outbox.has_overflow()),
            ((QUEUE_LENGTH..QUEUE_LENGTH + 3).collect(), false)
        );
    }
}
