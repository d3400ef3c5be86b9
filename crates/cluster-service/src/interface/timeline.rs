//! [`Timeline`]: turns the time of the log into *running time*, by which idempotency keys and
//! events age (docs/internals/time.md). It follows from the log alone.

use runtime::point::is_bug_injected;
use wire::cluster::clock::{RunningTime, SnapshotStretch, SnapshotTimeline, log_span, real_span};

/// Until the leader announces jumps, a longer time between two entries counts as one.
const UNANNOUNCED_GAP_MS_MAX: i64 = 300_000;
/// With more stretches, the smallest jump is counted as if it came later.
const STRETCHES_MAX: usize = 64;

/// A part of the log whose time has no jump, and one pace. All times are in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Stretch {
    /// The time of the log at its beginning, and the running time there.
    time: i64,
    running: i64,
    is_slow: bool,
}

impl Stretch {
    fn running_at(self, time: i64) -> i64 {
        self.running.saturating_add(real_span(time.saturating_sub(self.time).max(0), self.is_slow))
    }
}

/// Where the time of the log has jumped, and by how much.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// Ascending. Before the first, running time is the time of the log.
    stretches: Vec<Stretch>,
    /// Set from format 5 on. Keys are stamped with the running time plus this, which continues the
    /// stamps of earlier formats.
    key_lead: Option<i64>,
    /// Where the second of the last event begins.
    second: i64,
}

impl Timeline {
    /// The time by which idempotency keys age, at an event with this time.
    pub(crate) fn key_time(&self, time: i64) -> i64 {
        match self.key_lead.filter(|_| !is_bug_injected("keys-age-in-outage")) {
            Some(lead) => self.last().running_at(time).saturating_add(lead),
            None => time,
        }
    }

    /// A timeline that knows only the time of keys at an event with this time.
    pub(crate) fn at(&self, time: i64) -> Self {
        Self { key_lead: Some(self.key_time(time).saturating_sub(time)), ..Self::default() }
    }

    /// Events with a time below the result are older than `age` at the last event, at `time`.
    pub(crate) fn time_before(&self, time: i64, age: i64) -> i64 {
        if is_bug_injected("feed-ages-by-jump") {
            return time.saturating_sub(age);
        }
        let running = self.last().running_at(time).saturating_sub(age);
        let next = self.stretches.partition_point(|it| it.running <= running);
        let (stretch, end) = (self.before(next), self.stretches.get(next));
        let span = log_span(running.saturating_sub(stretch.running), stretch.is_slow);
        stretch.time.saturating_add(span).min(end.map_or(time, |it| it.time))
    }

    /// Whether the leader announces jumps.
    pub(crate) const fn is_announced(&self) -> bool {
        self.key_lead.is_some()
    }

    /// The leader announces jumps from now on. `time` is that of the last event.
    pub(crate) fn begin_announcements(&mut self, time: i64) {
        if !self.is_announced() {
            self.skip(time, time);
            self.key_lead = Some(time.saturating_sub(self.last().running));
        }
    }

    pub(crate) fn on_announcement(&mut self, entry: &RunningTime) {
        if self.is_announced() {
            let running = self.last().running.saturating_add(entry.elapsed_ms.max(0));
            self.begin(Stretch { time: entry.time_ms, running, is_slow: entry.is_slow });
        }
    }

    /// The cluster has not served between the last event, at `from`, and one at `to`.
    pub(crate) fn skip(&mut self, from: i64, to: i64) {
        self.begin(Stretch { time: to, running: self.last().running_at(from), is_slow: false });
        self.set_second(to);
    }

    /// Follows the first event of each second, once there are events that could age.
    pub(crate) fn on_second(&mut self, time: i64) {
        if !self.is_announced() && time.saturating_sub(self.second) > UNANNOUNCED_GAP_MS_MAX {
            self.skip(self.second, time);
        }
        self.set_second(time);
    }

    /// `time` is that of the last event.
    pub(crate) const fn set_second(&mut self, time: i64) {
        self.second = time.saturating_sub(time.rem_euclid(1_000));
    }

    /// The records for a snapshot whose last event has `timestamp`.
    pub(crate) fn records(
        &self,
        timestamp: i64,
    ) -> (impl Iterator<Item = SnapshotStretch>, Option<SnapshotTimeline>) {
        let record = |&Stretch { time, running, is_slow }| SnapshotStretch {
            time_ms: time,
            running_ms: running,
            is_slow,
        };
        let (key_lead_ms, is_announced) = (self.key_lead.unwrap_or(0), self.is_announced());
        let end = SnapshotTimeline { timestamp, key_lead_ms, is_announced };
        (self.stretches.iter().map(record), (!self.stretches.is_empty()).then_some(end))
    }

    pub(crate) fn restore_stretch(&mut self, record: &SnapshotStretch) {
        let SnapshotStretch { time_ms: time, running_ms: running, is_slow } = *record;
        self.begin(Stretch { time, running, is_slow });
    }

    pub(crate) fn restore(&mut self, record: &SnapshotTimeline) {
        self.key_lead = record.is_announced.then_some(record.key_lead_ms);
    }

    fn last(&self) -> Stretch {
        self.before(self.stretches.len())
    }

    fn before(&self, index: usize) -> Stretch {
        index.checked_sub(1).map(|it| self.stretches[it]).unwrap_or_default()
    }

    fn begin(&mut self, stretch: Stretch) {
        // A jump may be taken back before any event has its time.
        self.stretches.retain(|it| it.time < stretch.time);
        self.stretches.push(stretch);
        if self.stretches.len() <= STRETCHES_MAX {
            return;
        }
        // The stretch before takes the place of the removed one. If it is no faster, events can
        // only seem younger.
        let pairs = self.stretches[..STRETCHES_MAX].windows(2).enumerate();
        let jumps = pairs.filter(|(_, it)| it[0].is_slow || !it[1].is_slow).map(|(index, it)| {
            (it[0].running_at(it[1].time).saturating_sub(it[1].running), index + 1)
        });
        let index = jumps.min().map_or(1, |it| it.1);
        self.stretches.remove(index);
    }
}

#[cfg(test)]
mod tests {
    use runtime::random::Rng;

    use super::*;

    const START: i64 = 1_800_000_000_000;
    const HOUR: i64 = 3_600_000;
    const MONTH: i64 = 720 * HOUR;

    fn announced() -> Timeline {
        let mut timeline = Timeline::default();
        timeline.begin_announcements(START);
        timeline
    }

    fn announce(timeline: &mut Timeline, time_ms: i64, elapsed_ms: i64, is_slow: bool) {
        timeline.on_announcement(&RunningTime { time_ms, elapsed_ms, is_slow });
    }

    fn restored(timeline: &Timeline, time: i64) -> Timeline {
        let (mut restored, (stretches, end)) = (Timeline::default(), timeline.records(time));
        stretches.for_each(|it| restored.restore_stretch(&it));
        end.iter().for_each(|it| restored.restore(it));
        restored.set_second(time);
        restored
    }

    #[test]
    fn idle_time_counts_and_an_outage_does_not() {
        let mut timeline = announced();
        assert_eq!(timeline.key_time(START + HOUR), START + HOUR);
        timeline.skip(START + HOUR, START + MONTH);
        assert_eq!(timeline.key_time(START + MONTH + 5), START + HOUR + 5);
        assert_eq!(timeline.time_before(START + MONTH + 5, HOUR), START + 5);
    }

    #[test]
    fn after_a_jump_and_its_correction_all_ages_at_the_normal_pace() {
        let mut timeline = announced();
        announce(&mut timeline, START + MONTH, 1_000, false);
        announce(&mut timeline, START + MONTH + 2_000, 2_000, true);
        let later = START + MONTH + 2_000 + 7 * HOUR;
        assert_eq!(timeline.key_time(later), START + 3_000 + 8 * HOUR);
        assert_eq!(timeline.time_before(later, 8 * HOUR + 2_500), START + 500);
        assert_eq!(timeline.time_before(later, 8 * HOUR), START + MONTH + 2_000);
    }

    #[test]
    fn in_an_earlier_format_keys_have_the_time_of_the_log_and_events_skip_long_gaps() {
        let mut timeline = Timeline::default();
        timeline.set_second(START);
        timeline.on_second(START + 60_000);
        timeline.on_second(START + MONTH);
        announce(&mut timeline, START + 2 * MONTH, 5, true);
        assert_eq!(timeline.key_time(START + MONTH), START + MONTH);
        assert_eq!(timeline.time_before(START + MONTH, HOUR), START + 60_000 - HOUR);
        timeline.begin_announcements(START + MONTH);
        assert_eq!(timeline.key_time(START + MONTH + 1), START + MONTH + 1);
    }

    #[test]
    fn extreme_values_do_not_overflow() {
        let values = [i64::MIN, -1, 0, i64::MAX];
        let mut timeline = announced();
        for (first, second) in values.into_iter().flat_map(|a| values.map(|b| (a, b))) {
            announce(&mut timeline, first, second, true);
            assert!(timeline.time_before(second, i64::MAX) <= timeline.time_before(second, 0));
            timeline.skip(first, second);
            assert_eq!(restored(&timeline, second), timeline);
        }
    }

    #[test]
    fn no_event_seems_older_than_it_is_after_any_jumps_outages_and_snapshots() {
        for seed in 0..50 {
            let (mut rng, mut timeline) = (Rng::new(seed, "timeline"), announced());
            let (mut time, mut running, mut anchor, mut is_slow) = (START, 0, 0, false);
            let mut events = Vec::new();
            for step in 0..400 {
                let span = 8 * (1 + rng.below(10_000).cast_signed());
                (time, running) = (time + log_span(span, is_slow), running + span);
                events.push((time, running));
                assert_eq!(timeline.key_time(time) - START, running, "seed {seed}");
                let age = rng.below(2_000_000).cast_signed();
                let time_min = timeline.time_before(time, age);
                for &(at, then) in &events {
                    assert!(at >= time_min || running - then >= age, "seed {seed}: too early");
                    let is_exact = step < STRETCHES_MAX && running - then > age + 8;
                    assert!(!is_exact || at <= time_min, "seed {seed}: too late");
                }
                let jump = rng.below(2).cast_signed() * rng.below(MONTH as u64).cast_signed();
                is_slow = false;
                if rng.chance(0.5) {
                    timeline.skip(time, time + jump);
                } else {
                    is_slow = rng.chance(0.5);
                    announce(&mut timeline, time + jump, running - anchor, is_slow);
                }
                (time, anchor) = (time + jump, running);
                timeline = restored(&timeline, time);
                assert!(timeline.stretches.len() <= STRETCHES_MAX);
            }
        }
    }
}
