//! [`Timestamp`]: the cluster's time in nanoseconds.

use std::time::{Duration, SystemTime};

use derive::{Data, DiskKey};
use serde::{Deserialize, Serialize};

use crate::data::digits::Digits;

/// A time in nanoseconds since 1970. It is a type of its own, so that it cannot be taken for the
/// milliseconds of [`Timers`](crate::Timers). In JSON it is a string of [digits](Digits).
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    Data,
    DiskKey,
)]
pub struct Timestamp(Digits<i64>);

impl Timestamp {
    /// The time so many nanoseconds after 1970.
    #[must_use]
    pub const fn from_nanos(nanos: i64) -> Self {
        Self(Digits(nanos))
    }

    /// The nanoseconds since 1970.
    #[must_use]
    pub const fn as_nanos(self) -> i64 {
        self.0.0
    }

    /// The whole microseconds since 1970.
    #[must_use]
    pub const fn as_micros(self) -> i64 {
        self.as_nanos().div_euclid(1_000)
    }

    /// The whole milliseconds since 1970, as [`Context::time`](crate::Context::time) has them.
    #[must_use]
    pub const fn as_millis(self) -> i64 {
        self.as_nanos().div_euclid(1_000_000)
    }

    /// Zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        let nanos = self.as_nanos().saturating_sub(earlier.as_nanos());
        Duration::from_nanos(nanos.try_into().unwrap_or(0))
    }
}

impl From<Timestamp> for SystemTime {
    fn from(time: Timestamp) -> Self {
        let zero = Timestamp::default();
        Self::UNIX_EPOCH + time.since(zero) - zero.since(time)
    }
}
