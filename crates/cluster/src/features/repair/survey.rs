//! [`Survey`]: finds out from the archive which of this member's recordings have holes, and where.
//! The archive shows each such recording with a counter of type 1140 (docs/reference/counters.md).

use std::collections::BTreeMap;

use archive_client::{Holes, Request};
use client::{CounterTypeId, Handle};
use consensus::RecordingId;
use runtime::Nanos;
use wire::archive::corruption::{CorruptionKey, TYPE_ID};
use wire::position::Position;

use super::Parts;

const POLL_INTERVAL: Nanos = Nanos::from_millis(200);
/// Replaces `POLL_INTERVAL` while the member cannot serve: a hole may be the cause.
const URGENT_POLL_INTERVAL: Nanos = Nanos::from_millis(20);

pub(super) type Range = (Position, Position);

/// What is known about a recording with holes.
pub(super) struct Damage {
    /// In ascending order.
    pub(super) holes: Vec<Range>,
    /// The range that the archive has yet to search.
    pub(super) unsearched: Option<Range>,
    /// False as long as the archive has not listed the holes, which an earlier version never does.
    pub(super) is_listed: bool,
    is_listing_due: bool,
}

#[derive(Debug, thiserror::Error)]
enum Event {
    #[error("the log recording is corrupt at {position}: recovering it from the other members")]
    Log { position: i64 },
    #[error(
        "snapshot {recording_id} is corrupt at {position} and is not used until it is repaired"
    )]
    Snapshot { recording_id: i64, position: i64 },
    #[error("recording {0} is repaired")]
    Repaired(i64),
}

#[derive(Default)]
pub(super) struct Survey {
    damaged: BTreeMap<RecordingId, Damage>,
    listing: Option<(RecordingId, Request<Holes>)>,
    next_poll: Nanos,
}

impl Survey {
    pub(super) fn iter(&self) -> impl Iterator<Item = (RecordingId, &Damage)> {
        self.damaged.iter().map(|(&id, damage)| (id, damage))
    }

    pub(super) fn get(&self, id: RecordingId) -> Option<&Damage> {
        self.damaged.get(&id)
    }

    pub(super) fn hole_count(&self) -> usize {
        self.damaged.values().map(|damage| damage.holes.len()).sum()
    }

    pub(super) const fn is_busy(&self) -> bool {
        self.listing.is_some()
    }

    pub(super) const fn due(&self) -> Nanos {
        self.next_poll
    }

    /// Called when the hole that ends at `end` is closed.
    pub(super) fn on_closed(&mut self, id: RecordingId, end: Position) {
        if let Some(damage) = self.damaged.get_mut(&id) {
            damage.holes.retain(|hole| hole.1 != end);
            damage.is_listing_due = true;
        }
    }

    /// Returns the amount of work done.
    pub(super) fn step(&mut self, parts: &mut Parts<'_>, is_urgent: bool, now: Nanos) -> usize {
        if now >= self.next_poll {
            self.next_poll = now + if is_urgent { URGENT_POLL_INTERVAL } else { POLL_INTERVAL };
            self.poll_counters(parts);
        }
        if let Some((id, request)) = self.listing {
            let Some(answer) = parts.archive.take(request) else { return 0 };
            self.listing = None;
            self.on_listing(parts, id, answer.ok());
        }
        let due = self.damaged.iter_mut().find(|(_, damage)| damage.is_listing_due);
        let Some((&id, damage)) = due else { return 0 };
        damage.is_listing_due = false;
        self.listing = Some((id, archive_client::list_holes(parts.archive, id.0)));
        1
    }

    fn poll_counters(
        &mut self,
        Parts { handle, archive, recording_log, errors, .. }: &mut Parts<'_>,
    ) {
        let is_log = |id| recording_log.recording_id() == Some(id);
        let is_own = |id| is_log(id) || recording_log.valid_snapshot(id).is_some();
        self.damaged.retain(|&id, _| is_own(id));
        self.damaged.values_mut().for_each(|damage| damage.is_listing_due = true);
        for CorruptionKey { recording_id, position, end, .. } in
            reports(handle, archive.archive_id())
        {
            let id = RecordingId(recording_id);
            if !is_own(id) || self.damaged.contains_key(&id) {
                continue;
            }
            let event = match is_log(id) {
                true => Event::Log { position },
                false => Event::Snapshot { recording_id, position },
            };
            errors.push(event.to_string());
            let unsearched = Some((Position(position), Position(end)));
            let holes = vec![(Position(position), Position(position.saturating_add(1)))];
            self.damaged
                .insert(id, Damage { holes, unsearched, is_listed: false, is_listing_due: true });
        }
    }

    /// `holes` is `None` if the request has failed.
    fn on_listing(&mut self, parts: &mut Parts<'_>, id: RecordingId, holes: Option<Holes>) {
        let Some(damage) = self.damaged.get_mut(&id) else { return };
        let is_whole = match holes {
            Some(Holes { ranges, unsearched, .. }) => {
                (damage.holes, damage.unsearched, damage.is_listed) = (ranges, unsearched, true);
                damage.holes.is_empty() && unsearched.is_none()
            }
            None => {
                reports(parts.handle, parts.archive.archive_id()).all(|it| it.recording_id != id.0)
            }
        };
        if is_whole {
            self.damaged.remove(&id);
            parts.errors.push(Event::Repaired(id.0).to_string());
        }
    }
}

/// The reports of the archive `archive_id`, or of all archives of this driver if that is `None`.
pub(crate) fn reports(
    handle: &Handle,
    archive_id: Option<i64>,
) -> impl Iterator<Item = CorruptionKey> {
    let counters = handle.counters();
    let ids = counters.ids().filter(|&id| counters.type_id(id) == Some(CounterTypeId(TYPE_ID)));
    let keys = ids.filter_map(|id| CorruptionKey::decode(&counters.record(id)?.key).ok());
    let keys: Vec<_> =
        keys.filter(|key| archive_id.is_none_or(|id| id == key.archive_id)).collect();
    keys.into_iter()
}
