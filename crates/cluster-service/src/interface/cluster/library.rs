//! What Coracle's own code does with a [`Cluster`]. These are no methods, so that users do not see
//! them.
//!
//! Each counter is stored as a gauge, which is created when the counter first differs from 0.

use wire::cluster::rules::Signal;
use wire::counters::table::CounterRow;
use wire::counters::table::service::{TABLE_BYTES, TABLE_ROWS};

use super::emit::Cause;
use super::{Cluster, EventTooLong, Gauge, Gauges};
use crate::interface::managed::TableSize;
use crate::interface::service::{ClusterSessionId, TimerId};
use crate::interface::timeline::Timeline;

/// The error for an event that its codec cannot encode.
pub const UNENCODABLE_EVENT: EventTooLong = EventTooLong { length: 0, cause: Cause::Unencodable };

/// The error for an event that consumers could not read as the same value.
#[must_use]
pub const fn unreadable_event(length: usize) -> EventTooLong {
    EventTooLong { length, cause: Cause::Unreadable }
}

/// The error for an event whose topic breaks this rule.
#[must_use]
pub const fn invalid_topic(rule: &'static str) -> EventTooLong {
    EventTooLong { length: 0, cause: Cause::Topic(rule) }
}

/// The same handle with a shorter lifetime.
#[inline]
pub fn reborrow<'a>(cluster: &'a mut Cluster<'_>) -> Cluster<'a> {
    let Cluster { event, requests, egress, gauges, failure, aeron, tail, timeline, format } =
        cluster;
    let (aeron, tail, timeline, format) = (*aeron, tail.as_deref_mut(), *timeline, *format);
    Cluster { event, requests, egress: *egress, gauges, failure, aeron, tail, timeline, format }
}

/// See [`Egress::take_dropped`](super::Egress::take_dropped).
pub fn take_dropped(cluster: &mut Cluster<'_>) -> Option<ClusterSessionId> {
    cluster.egress.take_dropped()
}

/// Like [`Cluster::close_session`], for a cause that only the leader knows. The snapshots of the
/// members stay equal, and a change of the leader may lose the request. Background work may ask.
pub fn drop_session(cluster: &mut Cluster<'_>, session: ClusterSessionId) {
    cluster.requests.drop_session(session.0, cluster.event.position);
}

/// Asks for an entry of the log. All members ask, and the leader appends it.
pub fn propose(cluster: &mut Cluster<'_>, signal: Signal) {
    cluster.schedule_timer(TimerId(signal.id()), 0);
}

/// Takes back a proposal, unless it is in the log already.
pub fn withdraw(cluster: &mut Cluster<'_>, signal: Signal) {
    cluster.cancel_timer(TimerId(signal.id()));
}

/// A typed service has undone the handler at `position`. What it sends from now on waits until a
/// quorum agrees. There is no `cause` if the log has told of the failure in advance.
pub fn on_failed_handler(cluster: &mut Cluster<'_>, position: i64, cause: Option<String>) {
    cluster.egress.on_failed_handler(position, cause);
}

/// What a tool needs in order to repeat this event with [`with_past`].
#[must_use]
pub fn past(cluster: &Cluster<'_>) -> (Option<Timeline>, u32) {
    (cluster.timeline.map(|it| it.at(cluster.event.millis())), cluster.format)
}

/// Sets the timeline by which idempotency keys age, and the format in force.
#[inline]
#[must_use]
pub fn with_past<'a>(
    cluster: Cluster<'a>,
    timeline: Option<&'a Timeline>,
    format: u32,
) -> Cluster<'a> {
    Cluster { timeline, format, ..cluster }
}

/// For simulations, whose runs should fill many files. Call it in `on_start`.
pub fn set_feed_file_length(cluster: &mut Cluster<'_>, length: usize) {
    cluster.tail.iter_mut().for_each(|tail| tail.chunk_length = length);
}

/// Does nothing for no occurrence.
#[inline]
pub fn add_to_counter(cluster: &mut Cluster<'_>, counter: &CounterRow, occurrences: usize) {
    if occurrences > 0 {
        cluster.gauges.change_counter(counter, |value| value + occurrences as i64);
    }
}

/// Replaces the value.
#[inline]
pub fn set_counter(cluster: &mut Cluster<'_>, counter: &CounterRow, value: usize) {
    cluster.gauges.change_counter(counter, |_| value as i64);
}

/// Gauges cannot be removed, so those of all other tables become -1.
pub fn set_table_sizes<'n>(
    cluster: &mut Cluster<'_>,
    tables: impl Iterator<Item = (&'n str, TableSize)>,
) {
    let gauges = &mut cluster.gauges.gauges;
    let types = [TABLE_ROWS, TABLE_BYTES].map(|it| it.type_id.0);
    gauges.iter_mut().filter(|it| types.contains(&it.type_id)).for_each(|it| it.value = -1);
    for (name, size) in tables {
        for (row, value) in [(TABLE_ROWS, size.rows as i64), (TABLE_BYTES, size.bytes as i64)] {
            let (type_id, label) = (row.type_id.0, format!("{}: {name}", row.label));
            match gauges.iter_mut().find(|it| it.type_id == type_id && it.label == label) {
                Some(gauge) => gauge.value = value,
                None => gauges.push(Gauge { label, type_id, value }),
            }
        }
    }
}

impl Gauges {
    pub(crate) fn change_counter(&mut self, counter: &CounterRow, change: impl FnOnce(i64) -> i64) {
        let (type_id, label) = (counter.type_id.0, counter.label);
        match self.gauges.iter_mut().find(|gauge| gauge.type_id == type_id) {
            Some(gauge) => gauge.value = change(gauge.value),
            None => {
                let value = change(0);
                self.gauges.extend((value != 0).then(|| Gauge {
                    label: label.into(),
                    type_id,
                    value,
                }));
            }
        }
    }
}
