//! Writes the stop positions of recordings into the catalog, and repeats writes that fail.
//!
//! A full or failing disk ends a recording, and often makes this write fail as well. Until the
//! write succeeds, the catalog shows the recording as active. A client that asks for its stop
//! position then gets -1, and can ask again later.

use std::collections::BTreeMap;

use wire::time::{Nanos, Now};

use super::Conductor;
use crate::files::catalog::CatalogError;

/// Interval between attempts to write.
const RETRY_INTERVAL: Nanos = Nanos::from_millis(100);

/// Stop positions that could not be written into the catalog yet.
#[derive(Default)]
pub(super) struct PendingStops {
    stops: BTreeMap<i64, Stop>,
    due: Nanos,
}

#[derive(Clone, Copy)]
struct Stop {
    position: i64,
    /// Milliseconds since 1970.
    timestamp: i64,
}

impl Conductor {
    /// Called when a recording has ended. Writes its stop position into the catalog.
    pub(super) fn write_stop(&mut self, recording_id: i64, position: i64, now: Now) {
        let stop = Stop { position, timestamp: now.epoch_millis() };
        if let Err(error) = self.try_write_stop(recording_id, stop) {
            let text = format!("recording {recording_id}: cannot write its stop position: {error}");
            self.log_error(&text, now);
            self.pending_stops.stops.insert(recording_id, stop);
            self.pending_stops.due = now.mono + RETRY_INTERVAL;
        }
    }

    /// Repeats writes that have failed. Returns when to call again.
    pub(super) fn retry_stops(&mut self, now: Now) -> Nanos {
        if self.pending_stops.stops.is_empty() {
            return Nanos::MAX;
        }
        if now.mono >= self.pending_stops.due {
            for (recording_id, stop) in std::mem::take(&mut self.pending_stops.stops) {
                match self.try_write_stop(recording_id, stop) {
                    // `Unknown` means that the recording was purged in the meantime.
                    Ok(()) | Err(CatalogError::Unknown(_)) => {}
                    Err(_) => drop(self.pending_stops.stops.insert(recording_id, stop)),
                }
            }
            self.pending_stops.due = now.mono + RETRY_INTERVAL;
        }
        self.pending_stops.due
    }

    fn try_write_stop(&mut self, recording_id: i64, stop: Stop) -> Result<(), CatalogError> {
        self.catalog.update(recording_id, |recording| {
            recording.stop_position = stop.position;
            recording.stop_timestamp = stop.timestamp;
        })
    }
}
