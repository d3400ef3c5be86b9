//! Passes the entries that concern running time to the [`Timeline`](super::Timeline).

use wire::cluster::clock::{ClockMessage, RunningTime};
use wire::message::Message as _;

use super::Host;

impl Host {
    /// Follows the first event of each second.
    pub(super) fn on_second(&mut self) {
        match self.can_age() {
            true => self.timeline.on_second(self.event.millis()),
            false => self.timeline.set_second(self.event.millis()),
        }
    }

    /// The cluster has not served between the event at `last`, in milliseconds, and this one.
    pub(super) fn on_outage(&mut self, last: i64) {
        if self.can_age() {
            self.timeline.skip(last, self.event.millis());
        }
    }

    /// Handles an entry that is neither one of Aeron nor about fingerprints.
    pub(super) fn on_time_entry(&mut self, message: &[u8]) {
        RunningTime::decode(message).iter().for_each(|it| self.timeline.on_announcement(it));
    }

    /// Restores a record of the container's part of a snapshot, if it is one of the timeline.
    pub(crate) fn restore_timeline(&mut self, message: &[u8]) {
        match ClockMessage::decode(message) {
            Ok(Some(ClockMessage::SnapshotStretch(it))) => self.timeline.restore_stretch(&it),
            Ok(Some(ClockMessage::SnapshotTimeline(it))) => {
                self.timeline.restore(&it);
                // A restored recording.log may name another time than the log had.
                self.event.time = it.timestamp;
            }
            _ => {}
        }
    }

    /// Otherwise the timeline stays empty, and a snapshot is as that of Aeron.
    const fn can_age(&self) -> bool {
        self.timeline.is_announced() || self.tail.newest() > 0
    }
}

#[cfg(test)]
mod tests {
    use wire::cluster::feed::encoded;
    use wire::cluster::fingerprint::{Marker, SnapshotFingerprint};
    use wire::cluster::log::{ClusterAction, ClusterActionRequest};
    use wire::position::Position;

    use super::*;
    use crate::archive::container_part::{self, LoadProgress};
    use crate::config::Config;
    use crate::interface::cluster::Cluster;
    use crate::interface::service::{ClusterSessionId, ClusteredService};
    use crate::snapshot::{PendingSnapshot, SnapshotWriter, Step};

    const START: i64 = 1_800_000_000_000;
    const HOUR: i64 = 3_600_000;

    struct Idle;

    impl ClusteredService for Idle {
        fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}

        fn on_session_message(
            &mut self,
            _: &mut Cluster<'_>,
            _: Option<ClusterSessionId>,
            _: &[u8],
        ) {
        }

        fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
            Step::Done
        }
    }

    fn act(host: &mut Host, action: ClusterAction, timestamp: i64) {
        let (leadership_term_id, log_position, flags) = (0, 0, 0);
        let event =
            ClusterActionRequest { leadership_term_id, log_position, timestamp, action, flags };
        host.on_log(&encoded(&event), Position(0), None).unwrap();
    }

    /// Has emitted an event at `START`, in this format. The cluster is suspended since.
    fn host(format: i32) -> Host {
        let mut host = Host::new(Box::new(Idle), &Config::default());
        act(&mut host, ClusterAction::Suspend, START);
        host.tail.push(START, b"event");
        let marker = Marker::of_format(format);
        host.on_log(&encoded(&marker), Position(0), None).unwrap();
        host
    }

    fn restored(host: &Host) -> Host {
        let mut pending = PendingSnapshot::default();
        container_part::begin(host, &mut pending).write(host, &mut pending);
        let mut restored = Host::new(Box::new(Idle), &Config::default());
        let read = |progress, it| container_part::read(&mut restored, progress, it);
        pending.messages().try_fold(LoadProgress::Start, read).unwrap();
        restored.on_start();
        restored
    }

    #[test]
    fn the_log_and_the_snapshots_of_another_revision_are_refused() {
        let (mut host, marker) = (host(9), Marker::of_format(9));
        let record = restored(&host).gate.record().unwrap();
        for revision in [0, marker.revision + 1] {
            let of_log = host.on_own_entry(&encoded(&Marker { revision, ..marker }));
            let of_snapshot =
                host.on_snapshot_fingerprint(SnapshotFingerprint { revision, ..record });
            assert_eq!(of_log, of_snapshot);
            assert!(of_log.unwrap_err().contains(&format!("has revision {revision} of format 9")));
        }
    }

    #[test]
    fn events_do_not_age_in_a_suspension_in_any_format_and_keys_not_from_format_5_on() {
        for (format, key_age) in [(4, HOUR + 9), (5, 0)] {
            let mut host = host(format);
            act(&mut host, ClusterAction::Resume, START + HOUR);
            let mut other = restored(&host);
            for host in [&mut host, &mut other] {
                act(host, ClusterAction::Resume, START + HOUR + 9);
                assert_eq!(host.timeline.key_time(START + HOUR + 9), START + key_age);
                assert_eq!(host.timeline.time_before(START + HOUR + 9, 5), START - 5);
            }
            assert_eq!(host.timeline, other.timeline);
        }
    }

    #[test]
    fn a_jump_ages_no_event_whether_it_is_announced_or_not() {
        for format in [4, 5] {
            let mut host = host(format);
            let entry = RunningTime { time_ms: START + HOUR, elapsed_ms: 0, is_slow: false };
            host.on_log(&encoded(&entry), Position(0), None).unwrap();
            act(&mut host, ClusterAction::Snapshot, START + HOUR);
            assert_eq!(restored(&host).timeline.time_before(START + HOUR, 5), START - 5);
        }
    }
}
