//! Options for automatic snapshots, and for the removal of old snapshots and of the old log.

use runtime::Nanos;
pub use runtime::config::Interval;
use runtime::config::Setting;

/// Property name of [`SnapshotConfig::interval`].
pub const INTERVAL: &str = "coracle.cluster.snapshot.interval";
/// Property name of [`SnapshotConfig::log_length`].
pub const LOG_LENGTH: &str = "coracle.cluster.snapshot.log.length";
/// Property name of [`SnapshotConfig::by`].
pub const BY: &str = "coracle.cluster.snapshot.by";
/// Property name of [`SnapshotConfig::keep`].
pub const KEEP: &str = "coracle.cluster.keep.snapshots";

/// Lowest [`Rate`] in bytes per second. At a lower one, a service could time out while the archive
/// records the last 32 MiB of its snapshot.
const RATE_MIN: u32 = 4 << 20;

runtime::config! {
    /// When snapshots are taken, by which members, and how many are kept.
    #[non_exhaustive]
    pub struct SnapshotConfig {
        /// Time between snapshots, such as 10m. The leader requests a snapshot when the last one is
        /// this old and the log has grown; 0 means never.
        interval: Interval = Interval(Nanos(0)), "coracle.cluster.snapshot.interval";
        /// The leader requests a snapshot when the log has grown by this many bytes since the last
        /// one; 0 means never.
        log_length: u64 = 0, "coracle.cluster.snapshot.log.length";
        /// Which members take these snapshots: all, or one follower, from which the others copy.
        by: SnapshotBy = SnapshotBy::All, "coracle.cluster.snapshot.by";
        /// Number of snapshots that this member keeps. It removes older ones, and the log before
        /// the oldest kept one; 0 keeps everything. If it is not set, the log of a typed service
        /// decides.
        keep: u32 = 0, "coracle.cluster.keep.snapshots";
        /// Bytes per second at which this member writes a snapshot that it takes alone or copies:
        /// at least 4m, or 0 for no limit.
        rate: Rate = Rate(64 << 20), "coracle.cluster.snapshot.rate";
        /// Time between the default snapshots of a typed service; 0 means never. Setting
        /// `coracle.cluster.snapshot.interval` or `.log.length` ends default snapshots.
        default_interval: Interval = Interval(Nanos::from_secs(3_600)),
            "coracle.cluster.default.snapshot.interval";
        /// Growth of the log, in bytes, after which a default snapshot is due; 0 means never.
        default_log_length: u64 = 1 << 30, "coracle.cluster.default.snapshot.log.length";
        /// A default snapshot is also due once the service has worked for this long since the last
        /// one, which bounds the time of a replay; 0 means never.
        default_replay_time: Interval = Interval(Nanos::from_secs(10)),
            "coracle.cluster.default.snapshot.replay.time";
        /// Which members take default snapshots, unless `coracle.cluster.snapshot.by` is set.
        default_by: SnapshotBy = SnapshotBy::Follower, "coracle.cluster.default.snapshot.by";
        /// Unless `coracle.cluster.keep.snapshots` is set: how many snapshots a new typed cluster
        /// keeps. One that does not purge removes only default snapshots beyond these. 0 keeps all.
        default_keep: u32 = 3, "coracle.cluster.default.snapshot.keep";
    }
}

impl SnapshotConfig {
    /// Whether an interval or a length asks for snapshots.
    #[must_use]
    pub const fn is_scheduled(&self) -> bool {
        self.interval.0.0 > 0 || self.log_length > 0
    }

    /// The options by which a typed service takes default snapshots; `None` if it takes none.
    #[must_use]
    pub fn default_schedule(&self) -> Option<Self> {
        let (interval, log_length) = (self.default_interval, self.default_log_length);
        let schedule = Self { interval, log_length, by: self.default_by, ..self.clone() };
        (schedule.is_scheduled() && !self.is_scheduled()).then_some(schedule)
    }

    /// Lets an option that the user has set, also to 0, override the defaults of typed services.
    pub(crate) fn on_set(&mut self, property: &str) {
        match property {
            INTERVAL | LOG_LENGTH => {
                (self.default_interval, self.default_log_length) = (Interval(Nanos(0)), 0);
            }
            BY => self.default_by = self.by,
            KEEP => self.default_keep = 0,
            _ => {}
        }
    }
}

impl crate::config::Config {
    /// Whether the log decides if this member purges, because no option does.
    #[must_use]
    pub const fn follows_logged_keep(&self) -> bool {
        self.is_log_synced && self.snapshots.keep == 0 && self.snapshots.default_keep > 0
    }
}

/// Which members take an automatic snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SnapshotBy {
    /// Every member. The cluster accepts no messages meanwhile.
    #[default]
    All,
    /// One follower takes it, while the other members continue to serve clients. They copy the
    /// snapshot afterwards.
    Follower,
}

impl Setting for SnapshotBy {
    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "all" => Ok(Self::All),
            "follower" => Ok(Self::Follower),
            _ => Err("expected all or follower".to_string()),
        }
    }

    fn show(&self) -> String {
        match self {
            Self::All => "all".to_string(),
            Self::Follower => "follower".to_string(),
        }
    }
}

/// A limit in bytes per second; 0 means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate(pub u32);

impl Setting for Rate {
    fn parse(text: &str) -> Result<Self, String> {
        let rate = u32::parse(text).ok().filter(|&rate| rate == 0 || rate >= RATE_MIN);
        let expected = "expected bytes per second from 4m to 3g, or 0 for no limit";
        rate.map(Self).ok_or_else(|| expected.to_string())
    }

    fn show(&self) -> String {
        self.0.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_is_shown_as_it_was_given() {
        for text in ["0", "250ms", "90s", "10m", "6h", "7d"] {
            assert_eq!(Interval::parse(text).unwrap().show(), text);
        }
        assert_eq!(Interval::parse("10m"), Ok(Interval(Nanos::from_secs(600))));
    }

    #[test]
    fn an_option_that_is_set_overrides_the_defaults_even_if_it_is_off() {
        let with = |property, text| {
            let mut config = crate::options::config::Config::default();
            config.set(property, text).unwrap();
            config.snapshots
        };
        for (property, text) in [(INTERVAL, "0"), (INTERVAL, "5m"), (LOG_LENGTH, "0")] {
            assert_eq!(with(property, text).default_schedule(), None, "{property}={text}");
        }
        assert_eq!(with(BY, "all").default_schedule().unwrap().by, SnapshotBy::All);
        let kept = with(KEEP, "0").default_schedule().unwrap();
        assert_eq!(
            (kept.log_length, kept.by, kept.default_keep),
            (1 << 30, SnapshotBy::Follower, 0)
        );
    }

    #[test]
    fn invalid_values_are_refused() {
        for text in ["", "600", "m", "-1m", "1.5h", "999999999d", "10 minutes"] {
            assert!(Interval::parse(text).is_err(), "{text}");
        }
        assert!(Rate::parse("1m").is_err() && SnapshotBy::parse("leader").is_err());
    }
}
