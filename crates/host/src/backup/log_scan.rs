//! Reads the copied log up to a [`Limit`].

use archive::catalog::Recording;
use archive::tools::{self, FrameReader, ReadError};
use archive::writer::Store;
use consensus::{LeadershipTermId, TermRecord};
use runtime::EpochNanos;
use wire::cluster::TimeUnit;
use wire::cluster::log::Log;
use wire::frame::{DATA_HEADER_LENGTH, DataHeader, FrameType, flags};
use wire::position::Position;

use super::{Limit, Point};

/// What was found in the log.
#[allow(missing_docs)]
pub struct Scan {
    /// The end of the last entry that is whole, intact and within the limit.
    pub end: Point,
    /// Whether the log is known to have no further entries within the limit.
    pub has_reached_limit: bool,
    /// The terms that begin before `end`.
    pub terms: Vec<TermRecord>,
    pub damage: Option<String>,
    /// The damage before `end` that snapshots cover, each with the end of the entry before it.
    pub covered: Vec<(i64, String)>,
    /// The unit of time stamps. A log that begins within a term does not name it.
    pub unit: Option<TimeUnit>,
    /// Time stamp of the entry whose fragments are being read.
    time: Option<EpochNanos>,
}

/// Reads `log` from the frame at `from`. After damage, goes on at the next of the intact
/// `snapshots` within the limit. `unit` is that of the time stamps in the snapshots.
pub(crate) fn scan_across_holes(
    store: &Store,
    log: &Recording,
    (from, snapshots): (Point, &[Point]),
    unit: Option<TimeUnit>,
    limit: Limit,
) -> Scan {
    let mut found = scan(store, log, from, unit, limit);
    for &snapshot in snapshots {
        let is_within = match limit {
            Limit::End => true,
            Limit::Position(position) => snapshot.position <= position,
            Limit::Time(time) => snapshot.time <= Some(time),
        };
        let is_after = is_within && found.end.position < snapshot.position;
        let Some(damage) = found.damage.clone().filter(|_| is_after) else { continue };
        let later = scan(store, log, snapshot, unit, limit);
        if later.end.position >= snapshot.position {
            let text = format!("{damage}; the snapshot at {} covers that", snapshot.position);
            found.covered.push((found.end.position, text));
            found.terms.extend(&later.terms);
            found = Scan { terms: found.terms, covered: found.covered, ..later };
        }
    }
    found
}

/// Reads `log` from the frame at `from`, up to the limit or the first damage.
pub fn scan(
    store: &Store,
    log: &Recording,
    from: Point,
    unit: Option<TimeUnit>,
    limit: Limit,
) -> Scan {
    let (end, mut error) = match tools::end_with_holes(store, log) {
        Ok(end) => (end, None),
        Err(error) => (error.corrupt_at.unwrap_or(from.position), Some(error)),
    };
    let from = if end < from.position { Point { position: end, time: None } } else { from };
    let (terms, time) = (Vec::new(), from.time);
    let (damage, covered) = (None, Vec::new());
    let mut scan = Scan { end: from, has_reached_limit: false, terms, damage, covered, unit, time };
    if let Err(unreadable) = scan.read(store, log, end, limit) {
        // The reader returns no frame of a block that has a corrupt one.
        if let Some(corrupt_at) = unreadable.corrupt_at {
            let _ = scan.read(store, log, corrupt_at, limit);
        }
        error = Some(unreadable);
    }
    scan.has_reached_limit |= match limit {
        Limit::End => false,
        Limit::Position(position) => {
            position <= if error.is_some() { scan.end.position } else { end }
        }
        Limit::Time(time) => error.is_none() && Some(time) <= scan.end.time,
    };
    scan.damage = error.filter(|_| !scan.has_reached_limit).map(|error| format!("log: {error}"));
    scan
}

impl Scan {
    /// Reads on from `self.end`, up to `end` or the limit.
    fn read(
        &mut self,
        store: &Store,
        log: &Recording,
        end: i64,
        limit: Limit,
    ) -> Result<(), ReadError> {
        let mut frames = FrameReader::new(store, log, self.end.position..end, true);
        while !self.has_reached_limit
            && let Some((position, frame)) = frames.next_frame()?
        {
            self.has_reached_limit = !self.on_frame(position, frame, limit);
        }
        Ok(())
    }

    /// Returns false if the frame is beyond the limit.
    fn on_frame(&mut self, position: i64, frame: &[u8], limit: Limit) -> bool {
        let Some(header) = DataHeader::read(frame) else { return true };
        let length = usize::try_from(header.frame_length).unwrap_or(0);
        let frame_end = position + length.next_multiple_of(DATA_HEADER_LENGTH) as i64;
        let is_data = header.frame_type != FrameType::PADDING;
        let payload = frame.get(DATA_HEADER_LENGTH..length).unwrap_or_default();
        let is_first = is_data && header.flags & flags::BEGIN != 0;
        let entry = is_first.then(|| Log::decode(payload).ok().flatten()).flatten();
        if let Some(Log::NewLeadershipTermEvent(event)) = &entry {
            self.unit = Some(event.time_unit);
        }
        if let (Some(timestamp), Some(unit)) = (entry.as_ref().and_then(timestamp_of), self.unit) {
            self.time = Some(time_of(timestamp, unit));
        }
        let is_beyond = match limit {
            Limit::End => false,
            Limit::Position(position) => frame_end > position,
            Limit::Time(time) => self.time > Some(time),
        };
        if is_beyond {
            return false;
        }
        if let Some(Log::NewLeadershipTermEvent(event)) = entry {
            let term = LeadershipTermId(event.leadership_term_id);
            self.terms.push(TermRecord { term, base: Position(event.term_base_log_position) });
        }
        // The fragments of an entry lie in one term buffer, so no entry continues after padding.
        if !is_data || header.flags & flags::END != 0 {
            self.end = Point { position: frame_end, time: self.time };
        }
        true
    }
}

fn timestamp_of(entry: &Log<'_>) -> Option<i64> {
    Some(match entry {
        Log::SessionMessageHeader(it) => it.timestamp,
        Log::TimerEvent(it) => it.timestamp,
        Log::SessionOpenEvent(it) => it.timestamp,
        Log::SessionCloseEvent(it) => it.timestamp,
        Log::ClusterActionRequest(it) => it.timestamp,
        Log::NewLeadershipTermEvent(it) => it.timestamp,
        Log::MembershipChangeEvent(_) => return None,
    })
}

pub(crate) const fn time_of(timestamp: i64, unit: TimeUnit) -> EpochNanos {
    EpochNanos(timestamp.saturating_mul(match unit {
        TimeUnit::Nanos => 1,
        TimeUnit::Micros => 1_000,
        _ => 1_000_000,
    }))
}
