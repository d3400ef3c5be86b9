//! The scrub reads all recordings again and again, and so finds damage that no client reads.
//!
//! Each read is short, so that it hardly delays recordings and replays. The more the archive holds,
//! the more often the scrub reads.

use wire::time::{Nanos, Now};

use super::Conductor;

/// Length of a read in bytes.
const READ_LENGTH: i64 = 64 << 10;
/// Time in which the scrub tries to read all recordings once.
const PASS_TIME: Nanos = Nanos::from_secs(4 * 3_600);
/// Interval between two reads in a small archive: 640 KiB/s.
const INTERVAL_MAX: Nanos = Nanos::from_millis(100);
/// Interval between two reads in a large archive: 16 MiB/s.
const INTERVAL_MIN: Nanos = Nanos::from_millis(4);
/// Pause after all recordings were read.
const PAUSE: Nanos = Nanos::from_secs(1);
/// The lengths of all recordings are added up once in this time.
const MEASUREMENT_INTERVAL: Nanos = Nanos::from_secs(60);

/// The recording, position and time at which the scrub continues.
#[derive(Default)]
pub(super) struct Scrub {
    recording_id: i64,
    position: i64,
    due: Nanos,
    interval: Nanos,
    measurement_due: Nanos,
}

impl Scrub {
    pub(super) fn on_truncated(&mut self, recording_id: i64, position: i64) {
        if self.recording_id == recording_id {
            self.position = self.position.min(position);
        }
    }
}

impl Conductor {
    /// Reads the next part if it is due. Returns when to call again.
    ///
    /// The scrub runs only with header checksums (`coracle.archive.wal`) and a replay checksum
    /// (`aeron.archive.replay.checksum`).
    pub(super) fn step_scrub(&mut self, now: Now) -> Nanos {
        if !self.store.has_sums || self.config.storage.replay_checksum.is_none() {
            return Nanos::MAX;
        }
        if now.mono < self.scrub.due {
            return self.scrub.due;
        }
        if self.scrub.measurement_due <= now.mono {
            let lengths = self.catalog.iter_from(0).map(|it| self.end_of(it) - it.start_position);
            self.scrub.interval = interval(lengths.fold(0, i64::saturating_add));
            self.scrub.measurement_due = now.mono + MEASUREMENT_INTERVAL;
        }
        let Scrub { recording_id, position, interval, .. } = self.scrub;
        let Some(id) = self.catalog.iter_from(recording_id).next().map(|it| it.id) else {
            (self.scrub.recording_id, self.scrub.position) = (0, 0);
            self.scrub.due = now.mono + PAUSE;
            return self.scrub.due;
        };
        let from = if id == recording_id { position } else { 0 };
        // After damage, a search reads the whole recording.
        let is_searched = self.corruption.recordings.get(&id).is_none_or(|it| it.is_searched());
        let next = is_searched.then(|| self.check_frames(id, from..i64::MAX, READ_LENGTH, now));
        (self.scrub.recording_id, self.scrub.position) = match next {
            Some(Ok(Some(position))) => (id, position),
            _ => (id + 1, 0),
        };
        self.scrub.due = now.mono + interval;
        self.scrub.due
    }
}

/// The interval between two reads if the recordings have this many bytes.
fn interval(total_length: i64) -> Nanos {
    Nanos(PASS_TIME.0 / (total_length / READ_LENGTH).max(1)).clamp(INTERVAL_MIN, INTERVAL_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_grows_with_the_archive_up_to_a_limit() {
        let minutes = |length: i64| interval(length).0 * (length / READ_LENGTH) / 60_000_000_000;
        assert_eq!([interval(0), interval(1 << 30)], [INTERVAL_MAX; 2]);
        assert_eq!([minutes(20_000_000_000), minutes(100_000_000_000)], [239; 2]);
        assert_eq!(interval(1 << 40), INTERVAL_MIN);
    }
}
