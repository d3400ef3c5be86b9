//! [`Cluster::emit`]: adds events to the feed.

use std::fmt;

use wire::cluster::TimeUnit;
use wire::cluster::feed::EVENT_LENGTH_MAX;

use super::{Cluster, Event};
use crate::interface::tail::Tail;

/// An event was not emitted. All members get the same error. A typed service also gets it for an
/// event that cannot be encoded or read again.
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventTooLong {
    /// In bytes; 0 if the event cannot be encoded.
    pub length: usize,
    pub(super) cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Length,
    Unencodable,
    Unreadable,
    /// With the rule that it breaks.
    Topic(&'static str),
}

impl EventTooLong {
    /// Whether the length is the cause, rather than the content.
    #[must_use]
    pub fn is_too_long(&self) -> bool {
        self.cause == Cause::Length
    }
}

// A service may put either text into an answer, which is state. So they never change.
impl fmt::Display for EventTooLong {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let length = self.length;
        match self.cause {
            Cause::Length => write!(
                formatter,
                "an event of {length} bytes exceeds the limit of {EVENT_LENGTH_MAX}"
            ),
            Cause::Unencodable => formatter.write_str("the codec cannot encode the event"),
            Cause::Topic(rule) => formatter.write_str(rule),
            Cause::Unreadable => {
                formatter.write_str("consumers could not read the event as the same value")
            }
        }
    }
}

impl fmt::Debug for EventTooLong {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = formatter.debug_struct("EventTooLong");
        text.field("length", &self.length);
        if !self.is_too_long() {
            text.field("cause", &self.cause);
        }
        text.finish()
    }
}

impl std::error::Error for EventTooLong {}

impl<'a> Cluster<'a> {
    /// Adds an event to the feed of this service, from which any number of consumers read it
    /// (docs/services/feed.md). All members must emit the same bytes, and only while they handle
    /// an event of the log.
    ///
    /// # Errors
    /// The event exceeds 100 KiB.
    pub fn emit(&mut self, event: &[u8]) -> Result<(), EventTooLong> {
        if event.len() > EVENT_LENGTH_MAX {
            return Err(EventTooLong { length: event.len(), cause: Cause::Length });
        }
        self.tail.iter_mut().for_each(|tail| tail.push(self.event.millis(), event));
        Ok(())
    }

    #[inline]
    pub(crate) fn with_tail(self, tail: Option<&'a mut Tail>) -> Self {
        Self { tail, ..self }
    }
}

impl Event {
    pub(crate) const fn millis(&self) -> i64 {
        match self.time_unit {
            TimeUnit::Micros => self.time / 1_000,
            TimeUnit::Nanos => self.time / 1_000_000,
            _ => self.time,
        }
    }
}
