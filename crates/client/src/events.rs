//! Events that a client reports to its owner, besides the answers to requests.

use std::collections::VecDeque;
use std::net::SocketAddr;

use wire::control::{CorrelationId, ErrorCode};
use wire::counters::CounterId;
use wire::position::{SessionId, StreamId};

/// An event that is not an answer to a request of this client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientEvent {
    /// A receiver rejected a publication of this client, or reported an error in the publication's
    /// stream. If a subscriber has rejected an IPC publication, the receiver id is -1 and the code
    /// is [`ErrorCode::IMAGE_REJECTED`].
    PublicationError {
        /// The log's registration id: [`Publication::original_registration_id`].
        ///
        /// [`Publication::original_registration_id`]: crate::Publication::original_registration_id
        registration_id: CorrelationId,
        /// Registration id of the receiver's destination, if a client added that destination.
        destination: Option<CorrelationId>,
        /// Session id of the publication.
        session_id: SessionId,
        /// Stream id of the publication.
        stream_id: StreamId,
        /// Id of the receiver.
        receiver_id: i64,
        /// Group tag of the receiver, if it has one.
        group_tag: Option<i64>,
        /// Address of the receiver; `0.0.0.0:0` if the error concerns no receiver. `None` only if
        /// the driver has sent an address that is neither IPv4 nor IPv6.
        source: Option<SocketAddr>,
        /// Aeron's error code.
        code: ErrorCode,
        /// Error text from the receiver or from the driver.
        message: String,
    },
    /// The log of an image could not be opened. The subscription receives the image once a later
    /// attempt succeeds.
    ///
    /// Drivers older than Aeron 1.51 may also cause this event when the socket of a channel fails.
    ChannelError {
        /// The status counter of the channel; [`CounterId::NONE`] for IPC and spies.
        channel_status_id: CounterId,
        /// Description of the error.
        message: String,
    },
    /// A client added a counter that is not static, or the driver added a client's heartbeat
    /// counter.
    CounterAvailable {
        /// The counter's registration id.
        registration_id: CorrelationId,
        /// The counter's id.
        counter_id: CounterId,
    },
    /// A client's counter was freed. By default, the driver may reuse the counter's id after 1 s.
    CounterUnavailable {
        /// The counter's registration id.
        registration_id: CorrelationId,
        /// The counter's id.
        counter_id: CounterId,
    },
}

/// Maximum number of events that are kept until they are polled. The oldest are dropped first.
const EVENTS_MAX: usize = 256;

/// Events not polled yet.
pub(crate) struct Events {
    queue: VecDeque<ClientEvent>,
    lost: u64,
}

impl Events {
    pub(crate) fn new() -> Self {
        Self { queue: VecDeque::with_capacity(EVENTS_MAX), lost: 0 }
    }

    pub(crate) fn push(&mut self, event: ClientEvent) {
        if self.queue.len() == EVENTS_MAX {
            self.queue.pop_front();
            self.lost += 1;
        }
        self.queue.push_back(event);
    }

    pub(crate) fn poll(&mut self, mut on_event: impl FnMut(ClientEvent)) -> usize {
        let count = self.queue.len();
        self.queue.drain(..).for_each(&mut on_event);
        count
    }

    /// Number of events that were dropped because the queue was full.
    pub(crate) const fn lost(&self) -> u64 {
        self.lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_events_are_dropped_and_counted() {
        let mut events = Events::new();
        let event = |id: usize| ClientEvent::CounterAvailable {
            registration_id: CorrelationId(i64::try_from(id).unwrap()),
            counter_id: CounterId(0),
        };
        (0..EVENTS_MAX + 3).for_each(|id| events.push(event(id)));
        let mut polled = Vec::new();
        assert_eq!(events.poll(|event| polled.push(event)), EVENTS_MAX);
        assert_eq!((events.lost(), &polled[0]), (3, &event(3)));
        assert_eq!(events.poll(|_| unreachable!("all events were polled before")), 0);
    }
}
