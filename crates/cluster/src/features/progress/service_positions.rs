//! Finds out how far the services of this member have read the log.
//!
//! Services do not report their positions to the consensus module. So the positions are read from
//! the driver, which has a position counter for each subscriber. That also works with Aeron's
//! service containers.

use client::{CounterReader, CounterTypeId, Handle};
use consensus::{ElectionState, LeadershipTermId};
use runtime::Nanos;
use wire::position::Position;

use super::is_of_stream;

/// Containers subscribe to the log with this alias, followed by their service id.
const SERVICE_ALIAS: &str = "alias=log-sc-";
/// Interval of searches for counters while a service has none.
const SEARCH_INTERVAL: Nanos = Nanos::from_millis(100);

/// The position counters of the services' subscriptions to the log, or to a replay of it.
#[derive(Default)]
pub(crate) struct ServicePositions {
    /// The step of the election in which the counters were found. Services join a log between two
    /// steps, and have new counters then.
    step: Option<(LeadershipTermId, ElectionState)>,
    next_search: Nanos,
    /// Each counter with its registration id.
    counters: Vec<(CounterReader, i64)>,
}

impl ServicePositions {
    /// The position of the slowest of `count` services that read one of `streams`; `None` if none
    /// does.
    pub(crate) fn slowest(
        &mut self,
        handle: &Handle,
        (streams, count): ([i32; 2], usize),
        step: (LeadershipTermId, ElectionState),
        now: Nanos,
    ) -> Option<Position> {
        // A freed counter keeps its value until it is used again. So the last position of a service
        // that has just closed its log is still seen.
        let last = self.read();
        let all = handle.counters();
        let is_live = |(reader, id): &(CounterReader, i64)| all.is_registered(reader.id(), *id);
        let is_incomplete = self.counters.len() < count && self.next_search <= now;
        if self.step == Some(step) && self.counters.iter().all(is_live) && !is_incomplete {
            return last;
        }
        (self.step, self.next_search) = (Some(step), now + SEARCH_INTERVAL);
        self.counters = find(handle, streams);
        self.read().or(last)
    }

    fn read(&self) -> Option<Position> {
        let value = |(reader, id): &(CounterReader, i64)| {
            // The id is read last, so that it shows a counter that was reused meanwhile.
            let position = Position(reader.get());
            (reader.registration_id() == *id).then_some(position)
        };
        self.counters.iter().filter_map(value).min()
    }
}

/// Finds the newest counter of each service. A service may still have a counter from an earlier
/// leadership term.
fn find(handle: &Handle, streams: [i32; 2]) -> Vec<(CounterReader, i64)> {
    let all = handle.counters();
    let ids = all.ids().filter(|&id| all.type_id(id) == Some(CounterTypeId::SUBSCRIBER_POSITION));
    let mut records: Vec<_> = ids
        .filter_map(|id| all.record(id))
        .filter(|record| all.is_registered(record.id, record.registration_id))
        .filter(|record| streams.iter().any(|&id| is_of_stream(&record.key, id)))
        .filter_map(|record| Some((service_id(&record.label)?, record)))
        .collect();
    records.sort_by_key(|(service, record)| (*service, std::cmp::Reverse(record.registration_id)));
    records.dedup_by_key(|(service, _)| *service);
    records
        .iter()
        .filter_map(|(_, record)| Some((all.reader(record.id).ok()?, record.registration_id)))
        .collect()
}

/// The service id in the label of a subscriber's position; `None` if the subscriber is not a
/// service.
fn service_id(label: &str) -> Option<u32> {
    let (_, rest) = label.split_once(SERVICE_ALIAS)?;
    rest.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_subscriptions_of_services_have_a_service_id() {
        let label = |alias| format!("sub-pos: 41 -7 100 aeron:udp?tags=9|alias={alias}|x=1 @0");
        assert_eq!(service_id(&label("log-sc-12")), Some(12));
        assert_eq!(service_id(&label("log-cm")), None);
    }
}
