//! Sends events to clients, and writes the counters and the error log that clients and tools read.

use memory::broadcast::Transmitter;
use memory::counters::{Counter, CounterError, CountersManager};
use memory::error_log::ErrorLog;
use runtime::event_log::EventLog;
use wire::control::{CorrelationId, ErrorCode, Event};
use wire::counters::{CounterId, CounterTypeId, Label, StreamKey, SystemCounter};
use wire::uri::URI_LENGTH_MAX;

use super::counter_space::CounterSpace;
use super::event_log;
use crate::refusal::{Refusal, log_text};
use crate::system::SystemCounters;

/// Longest error text sent to a client, in bytes. It has room for a channel of the longest valid
/// length and for the reason for the error. A longer text is cut off, because an event may take
/// only an eighth of the broadcast buffer.
const ERROR_TEXT_LENGTH_MAX: usize = URI_LENGTH_MAX + 1024;

/// The ids in the metadata of a counter, which link the counter to a client and a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CounterOwnership {
    pub(crate) registration_id: i64,
    /// The client that the counter belongs to. It is `DRIVER_OWNER_ID` for static counters, and 0
    /// for other counters that belong to no single client, such as those of endpoints.
    pub(crate) owner: i64,
    /// The image or publication that a subscriber position belongs to; 0 for other counters.
    pub(crate) reference: i64,
}

/// What the conductor writes for clients and tools: events, counters and errors.
pub(crate) struct ClientProxy {
    events: Transmitter,
    pub(crate) counters: CountersManager,
    /// Reserves disk space for new counters.
    space: CounterSpace,
    pub(crate) system: SystemCounters,
    errors: ErrorLog,
    pub(crate) event_log: EventLog,
    /// Wall clock time of the current pass.
    pub(crate) epoch_ms: i64,
    /// Encoding buffer, kept to reuse its memory.
    scratch: Vec<u8>,
}

impl ClientProxy {
    pub(crate) fn new(
        events: Transmitter,
        (counters, space): (CountersManager, CounterSpace),
        system: SystemCounters,
        errors: ErrorLog,
        event_log: EventLog,
    ) -> Self {
        let scratch = Vec::new();
        Self { events, counters, space, system, errors, event_log, epoch_ms: 0, scratch }
    }

    /// Broadcasts an event to all clients.
    pub(crate) fn send(&mut self, event: &Event<'_>) {
        self.event_log.log_all(|| event_log::event(event));
        let length = event.encoded_length();
        if self.scratch.len() < length {
            self.scratch.resize(length, 0);
        }
        let sent = event
            .encode(&mut self.scratch)
            .map(|length| self.events.transmit(event.type_id(), &self.scratch[..length]));
        if !matches!(sent, Some(Ok(()))) {
            self.error(&format!("event of {length} bytes is too long for the broadcast buffer"));
        }
    }

    /// Answers a command that has succeeded and returns nothing.
    pub(crate) fn succeed(&mut self, correlation_id: i64) {
        let correlation_id = CorrelationId(correlation_id);
        self.send(&Event::OperationSucceeded { correlation_id });
    }

    /// Answers the command whose correlation id is `offending` with an error. Adds the error to the
    /// error log, unless its code marks it as temporary.
    pub(crate) fn refuse(&mut self, offending: i64, refusal: &Refusal) {
        let mut end = refusal.text.len().min(ERROR_TEXT_LENGTH_MAX);
        while !refusal.text.is_char_boundary(end) {
            end -= 1;
        }
        let text = &refusal.text[..end];
        let offending = CorrelationId(offending);
        self.send(&Event::Error { offending, code: refusal.code, text });
        if refusal.code != ErrorCode::RESOURCE_TEMPORARILY_UNAVAILABLE {
            self.error(&log_text(refusal.code, text));
        }
    }

    /// Adds an error to the error log.
    pub(crate) fn error(&mut self, text: &str) {
        self.system.increment(SystemCounter::Errors);
        self.errors.record(self.epoch_ms, text);
    }

    /// Allocates a counter with any key.
    pub(crate) fn allocate(
        &mut self,
        type_id: CounterTypeId,
        key: &[u8],
        label: &str,
        ownership: CounterOwnership,
        value: i64,
    ) -> Result<Counter, Refusal> {
        self.space.reserve(self.counters.used()).map_err(|error| {
            Refusal::new(ErrorCode::STORAGE_SPACE, format!("no space for a counter: {error}"))
        })?;
        let mut counter = self
            .counters
            .allocate(type_id, key, label, self.epoch_ms)
            .map_err(|error: CounterError| Refusal::generic(error.to_string()))?;
        counter.identify(ownership.registration_id, ownership.owner, ownership.reference);
        counter.set_release(value);
        Ok(counter)
    }

    /// Allocates a counter of a stream. Its label begins with `name`.
    pub(crate) fn allocate_stream(
        &mut self,
        type_id: CounterTypeId,
        name: &str,
        key: &StreamKey<'_>,
        ownership: CounterOwnership,
        value: i64,
    ) -> Result<Counter, Refusal> {
        let label = Label::of_stream(name, key);
        self.allocate(type_id, key.encode().as_bytes(), label.as_str(), ownership, value)
    }

    pub(crate) fn free(&mut self, id: CounterId) {
        self.counters.free(id, self.epoch_ms);
    }
}
