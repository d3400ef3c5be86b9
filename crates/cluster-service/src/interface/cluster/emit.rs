//! [`Cluster::emit`]: adds events to the feed.

use wire::cluster::TimeUnit;
use wire::cluster::feed::EVENT_LENGTH_MAX;

use super::{Cluster, Event};
use crate::feed::tail::Tail;

/// An event was not emitted. All members get the same error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an event of {length} bytes exceeds the limit of {EVENT_LENGTH_MAX}")]
#[non_exhaustive]
pub struct EventTooLong {
    /// In bytes.
    pub length: usize,
}

impl<'a> Cluster<'a> {
    /// Adds an event to the feed of this service, from which any number of consumers read it
    /// (docs/services/feed.md). All members must emit the same bytes, and only while they handle
    /// an event of the log.
    ///
    /// # Errors
    /// The event exceeds 100 KiB.
    pub fn emit(&mut self, event: &[u8]) -> Result<(), EventTooLong> {
        if event.len() > EVENT_LENGTH_MAX {
            return Err(EventTooLong { length: event.len() });
        }
        self.tail.iter_mut().for_each(|tail| tail.push(self.event.millis(), event));
        Ok(())
    }

    /// For simulations, whose runs should fill many files. Call it in `on_start`.
    #[doc(hidden)]
    pub fn set_feed_file_length(&mut self, length: usize) {
        self.tail.iter_mut().for_each(|tail| tail.chunk_length = length);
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
