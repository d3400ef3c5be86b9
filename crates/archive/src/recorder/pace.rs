//! Limits the rate at which a recording is written, if its channel has the parameter `record-rate`.
//!
//! The recorder writes such a recording in short blocks, and lets only a few of them wait for a
//! sync. So the data of other recordings never waits long for the disk. Flow control slows the
//! publisher down to the same rate.

use runtime::config::Setting as _;
use wire::cluster::retention::RECORD_RATE_KEY;
use wire::time::Nanos;
use wire::uri::ChannelUri;

use crate::control::refusal::Refusal;

/// Maximum length of a block in bytes. Even the longest data frame fits into such a block.
const BLOCK_LENGTH_MAX: usize = 128 << 10;
/// No block is written while this many bytes wait for a sync.
const UNSYNCED_LENGTH_MAX: i64 = 512 << 10;
/// A recording that is late by up to this time may write faster until it is on time again. Without
/// this allowance the recording would stay below its rate, because threads sleep longer than
/// requested.
const DELAY_MAX: Nanos = Nanos::from_millis(4);

/// The schedule of the writes of one recording.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RateLimiter {
    bytes_per_second: i64,
    next_write: Nanos,
}

impl RateLimiter {
    /// A limiter for the rate that a channel requests; `None` if the channel does not limit the
    /// rate.
    ///
    /// # Errors
    /// The rate is not a positive size.
    pub(crate) fn of_channel(channel: &ChannelUri) -> Result<Option<Self>, Refusal> {
        let Some(text) = channel.value(RECORD_RATE_KEY) else { return Ok(None) };
        match i64::parse(text) {
            Ok(bytes_per_second @ 1..) => Ok(Some(Self { bytes_per_second, next_write: Nanos(0) })),
            _ => Err(Refusal::generic(format!(
                "{RECORD_RATE_KEY}={text}: expected a positive number of bytes per second"
            ))),
        }
    }

    /// The longest block that may be written now, in bytes; `None` if the recording has to wait.
    /// `unsynced` is the number of the recording's bytes that wait for a sync.
    pub(crate) fn block_length_max(&self, unsynced: i64, now: Nanos) -> Option<usize> {
        (self.next_write <= now && unsynced < UNSYNCED_LENGTH_MAX).then_some(BLOCK_LENGTH_MAX)
    }

    /// Delays the next write by the time that `length` bytes take at this rate.
    pub(crate) fn on_written(&mut self, length: usize, now: Nanos) {
        let length = i64::try_from(length).unwrap_or(i64::MAX);
        let duration = Nanos(length.saturating_mul(1_000_000_000) / self.bytes_per_second);
        self.next_write = self.next_write.max(now - DELAY_MAX) + duration;
    }

    /// When the recorder has to wake up to write the next block. `Nanos::MAX` if the rate already
    /// allows a write: the recorder then waits only for data or for a sync.
    pub(crate) fn due(&self, now: Nanos) -> Nanos {
        if self.next_write > now { self.next_write } else { Nanos::MAX }
    }
}
