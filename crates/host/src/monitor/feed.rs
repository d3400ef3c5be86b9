//! Reads the state of the feeds from the counters of the containers, and says what it means.

use std::collections::BTreeSet;

use wire::counters::table::{CounterRow, service};

use super::counters::{Counters, key_i32};
use super::status::{FeedStatus, Status};

const MANUAL: &str = "(section \"Events of the feed\" of docs/operating/damage.md)";

/// The cluster id and service id of each container; of all clusters if `cluster_id` is `None`.
pub(super) fn containers(counters: &Counters, cluster_id: Option<i32>) -> BTreeSet<[i32; 2]> {
    let keys =
        counters.of_type(service::FEED_GAPS.type_id).map(|it| [0, 4].map(|at| key_i32(it, at)));
    keys.filter(|key| cluster_id.is_none_or(|id| id == key[0])).collect()
}

/// Leaves out the services that have no events.
pub(super) fn read(counters: &Counters, cluster_id: Option<i32>) -> Vec<FeedStatus> {
    let feeds = containers(counters, cluster_id).into_iter().map(|ids| {
        let key = ids.map(i32::to_le_bytes).concat();
        let value = |row: &CounterRow| counters.value(row.type_id, &key).unwrap_or(0);
        FeedStatus {
            service_id: ids[1],
            oldest_event: value(service::FEED_OLDEST),
            newest_event: value(service::FEED_NEWEST),
            bytes: value(service::FEED_BYTES),
            gap_count: value(service::FEED_GAPS),
            missing_event_count: value(service::FEED_MISSING),
            lost_event_count: value(service::FEED_LOST),
            foreign_file_count: value(service::FEED_FOREIGN),
            write_failure: write_failure(value(service::FEED_WRITE_FAILURE)),
        }
    });
    feeds.filter(|it| it.newest_event > 0 || it.gap_count > 0).collect()
}

pub(super) fn write_failure(code: i64) -> Option<String> {
    match code {
        0 => None,
        1 => Some("there is no space left on its volume".to_string()),
        _ => Some("`coracle errors` has the cause".to_string()),
    }
}

/// This also explains a service that waits for its disk, so it goes before a stall.
pub(super) fn why_unwritable(feeds: &[FeedStatus]) -> Option<String> {
    feeds.iter().find_map(|it| {
        let (id, cause) = (it.service_id, it.write_failure.as_ref()?);
        Some(format!("the feed of service {id} cannot be written: {cause} {MANUAL}"))
    })
}

/// Lost events do not count: waiting would not bring them back.
pub(super) fn why_incomplete(feeds: &[FeedStatus]) -> Option<String> {
    let feed = feeds.iter().find(|it| it.gap_count > 0)?;
    let id = feed.service_id;
    Some(match feed.missing_event_count {
        0 => format!("the files of the feed of service {id} are not known to be complete yet"),
        count => format!(
            "the feed of service {id} lacks {count} events that other members may have: wait until \
             they are copied, and start the members that are down {MANUAL}"
        ),
    })
}

/// What a place that is ready has to mention all the same.
pub(super) fn loss(status: &Status) -> Option<String> {
    let count = status.feeds.iter().map(|it| it.lost_event_count).fold(0, i64::saturating_add);
    (count > 0).then(|| format!("{count} events of the feed are lost"))
}

#[cfg(test)]
mod tests {
    use super::super::counters::test_record;
    use super::super::health::tests::{judged, stall};
    use super::super::health::{History, judge};
    use super::super::status::ClusterState;
    use super::*;
    use wire::cluster::progress::StallCause;

    fn with_counters(mut status: Status, values: &[(&CounterRow, i64)]) -> Status {
        let all = [(service::FEED_GAPS, 0), (service::FEED_NEWEST, 900)];
        let records = all.iter().chain(values).map(|it| test_record(it.0.type_id.0, &[], "", it.1));
        status.feeds = read(&Counters(records.collect()), Some(0));
        judge(&mut status, None, &History::default());
        status
    }

    #[test]
    fn a_member_that_lacks_events_is_healthy_but_not_ready() {
        assert!(with_counters(judged(|_, _| {}), &[]).is_ready);
        let values = [(service::FEED_GAPS, 1), (service::FEED_MISSING, 70)];
        let status = with_counters(judged(|_, _| {}), &values);
        assert!(status.is_healthy && status.problem.unwrap().contains("lacks 70 events"));
    }

    #[test]
    fn lost_events_are_shown_and_stop_no_rolling_restart() {
        let status = with_counters(judged(|_, _| {}), &[(service::FEED_LOST, 5)]);
        let summary = status.summary.unwrap();
        assert_eq!(summary.text, "3 of 3 members sound; 5 events of the feed are lost");
        assert_eq!((status.is_ready, summary.state), (true, ClusterState::Degraded));
    }

    #[test]
    fn a_full_volume_is_named_in_place_of_the_stall_that_it_causes() {
        let stalled = judged(|_, it| stall(it, 0, StallCause::Service, 900_000));
        assert!(stalled.needs_restart);
        let status = with_counters(stalled, &[(service::FEED_WRITE_FAILURE, 1)]);
        assert!(status.problem.unwrap().contains("no space left") && !status.needs_restart);
        assert!(status.stalls[0].text.contains("no space left"));
    }
}
