//! [`Upkeep`]: measures the room of this member, and tells its module what the tables need
//! (docs/internals/room.md).

use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;

use runtime::background::Background;
use runtime::files::Files;
use runtime::snapshot_files::{Shelf, Task};
use runtime::{Nanos, Work};
use wire::cluster::feed::encoded;
use wire::cluster::rules::{Limit, SPARE_MIN, UpkeepReport};

use crate::host::Host;
use crate::interface::managed::Usage;
use crate::link::cycle::Cycle;

const INTERVAL: Nanos = Nanos::from_secs(1);
/// While a ceiling is set, or the leader waits for the next report.
const SHORT_INTERVAL: Nanos = Nanos::from_millis(100);
const POLL_INTERVAL: Nanos = Nanos::from_millis(2);
/// With fewer bytes in a second, writes do not cause enough compactions.
const QUIET_RATE: u64 = 1 << 20;
/// The memory that stays free is this and twice the tables, but at most a fifth of the limit.
const MEMORY_RESERVE: u64 = 256 << 20;
/// With room for this many more bytes of tables, and for four times the present ones, there is no
/// ceiling.
const AMPLE_MEMORY: u64 = 1 << 30;

/// A typed cluster keeps this many snapshots by default.
const KEPT_SNAPSHOTS: usize = 3;

/// The free bytes on the disk, and the use and the limit of the memory.
type Measures = (Option<u64>, Option<[u64; 2]>);

pub(super) struct Upkeep {
    files: Arc<dyn Files>,
    directory: PathBuf,
    /// The report was begun before the measures, so that it errs on the safe side.
    measuring: Option<(UpkeepReport, Task<Measures>)>,
    due: Nanos,
    /// The time and the meter of the last report.
    last: (Nanos, u64),
    preparation: i32,
    /// The most that the tables in memory have had. The allocator keeps that for later rows.
    memory_peak: u64,
    snapshots: Snapshots,
    /// The requests for snapshots since the files have last changed.
    pub(super) requests_since_change: usize,
}

impl Upkeep {
    pub(super) fn new(files: &Arc<dyn Files>, directory: PathBuf, now: Nanos) -> Self {
        let (measuring, preparation, memory_peak, requests_since_change) = Default::default();
        let (files, due, last) = (Arc::clone(files), now, (now, 0));
        Self {
            files,
            directory,
            measuring,
            due,
            last,
            preparation,
            memory_peak,
            snapshots: Snapshots::default(),
            requests_since_change,
        }
    }

    /// The next report follows soon.
    pub(super) fn hurry(&mut self) {
        self.due = self.due.min(self.last.0 + SHORT_INTERVAL);
    }

    /// `kept` is the number of snapshots that the member has.
    pub(super) fn poll(
        &mut self,
        cycle: &mut Cycle<'_>,
        (shelf, kept): (&Shelf, usize),
        queue: &mut dyn Background,
        now: Nanos,
    ) -> Work {
        if let Some((report, task)) = &self.measuring {
            let Some(measures) = task.poll().unwrap_or(Some((None, None))) else {
                return Work::NONE.due(now + POLL_INTERVAL);
            };
            let report = complete(*report, measures, self.memory_peak);
            cycle.link.try_send(&encoded(&report), cycle.host.event.position);
            self.measuring = None;
        }
        if now < self.due {
            return Work::NONE.due(self.due);
        }
        self.due = now + INTERVAL;
        let is_running = cycle.host.is_running();
        let Some(usage) = cycle.host.managed().and_then(|it| it.usage()).filter(|_| is_running)
        else {
            self.due = now + SHORT_INTERVAL;
            return Work::NONE.due(now + INTERVAL);
        };
        if std::mem::replace(&mut self.preparation, usage.preparation) != usage.preparation {
            cycle.host.report_rules();
        }
        let report = self.begin(cycle.host, &usage, (shelf, kept), now);
        if usage.ceilings != [None; 2] || report.is_compaction_due || usage.preparation > 0 {
            self.hurry();
        }
        let (files, directory) = (Arc::clone(&self.files), self.directory.clone());
        let measure = move || Ok((files.usable_space(&directory).ok(), files.memory_use()));
        self.measuring = Some((report, Task::begin(queue, measure)));
        Work::NONE.due(now + POLL_INTERVAL)
    }

    fn begin(
        &mut self,
        host: &mut Host,
        usage: &Usage,
        (shelf, kept): (&Shelf, usize),
        now: Nanos,
    ) -> UpkeepReport {
        let (since, metered) = std::mem::replace(&mut self.last, (now, usage.metered));
        self.memory_peak = self.memory_peak.max(usage.memory_bytes);
        let (store, mut files, mut is_due) = (host.store.clone(), BTreeSet::new(), false);
        let backlog = store.as_ref().and_then(|it| it.backlog()).map(|it| it.1);
        self.snapshots.observe(usage.memory_bytes, host.snapshot_requests, kept);
        let for_snapshots = self.snapshots.reserve(usage.memory_bytes, kept);
        let mut reserved = for_snapshots + backlog.unwrap_or(0) as u64;
        host.for_each_disk_map(&mut |map| {
            is_due |= store.as_ref().is_some_and(|it| it.is_due(map));
            reserved += map.buffered() as u64 + map.written().map_or(0, |it| it.compaction_bytes());
            files.extend(map.written().into_iter().flat_map(|it| it.manifest().files.clone()));
        });
        // What outlasts all those snapshots is kept for another reason.
        let spare =
            shelf.files().filter(|it| self.requests_since_change <= kept && !files.contains(it));
        let spare =
            spare.map(|it| it.length).sum::<u64>() + self.snapshots.spare(usage.memory_bytes, kept);
        let [disk_ceiling, memory_ceiling] =
            usage.ceilings.map(|it| it.unwrap_or(Limit::VALUE_MAX) as i64);
        let quiet_bytes = QUIET_RATE * (now - since).as_millis().cast_unsigned() / 1_000;
        UpkeepReport {
            written: usage.written as i64,
            memory_bytes: usage.memory_bytes as i64,
            disk_ceiling,
            memory_ceiling,
            wanted_memory_ceiling: Limit::VALUE_MAX as i64,
            free_bytes: Limit::VALUE_MAX as i64,
            reserved_bytes: reserved as i64,
            file_bytes: files.iter().map(|it| it.length as i64).sum(),
            spare_bytes: spare as i64,
            busy_ms: host.busy_time.as_millis(),
            is_compaction_due: is_due && backlog.is_none(),
            is_quiet: usage.metered.saturating_sub(metered) <= quiet_bytes,
            is_memory_exhausted: false,
        }
    }
}

/// What the tables in memory had at the member's last snapshots.
#[derive(Default)]
struct Snapshots {
    /// The newest first. Those from before the start of the process are missing.
    bytes: VecDeque<u64>,
    requests: Option<usize>,
}

impl Snapshots {
    /// `bytes` is what the tables in memory have now, here and below.
    fn observe(&mut self, bytes: u64, requests: usize, kept: usize) {
        let known = self.requests.replace(requests).unwrap_or(requests);
        (known..requests).for_each(|_| self.bytes.push_front(bytes));
        self.bytes.truncate(kept.max(KEPT_SNAPSHOTS));
    }

    /// What later snapshots add. Each is written before the oldest one goes.
    fn reserve(&self, bytes: u64, kept: usize) -> u64 {
        let size = |age| self.bytes.get(age).copied().or_else(|| (age < kept).then_some(bytes));
        let added = (0..KEPT_SNAPSHOTS).map(|age| bytes.saturating_sub(size(age).unwrap_or(0)));
        bytes + added.sum::<u64>()
    }

    /// What later snapshots free. Those of unknown size are worth replacing on a full disk.
    fn spare(&self, bytes: u64, kept: usize) -> u64 {
        let unknown = if self.bytes.len() < kept { SPARE_MIN.cast_unsigned() } else { 0 };
        unknown + self.bytes.iter().take(kept).map(|it| it.saturating_sub(bytes)).sum::<u64>()
    }
}

fn complete(mut report: UpkeepReport, (free, memory): Measures, peak: u64) -> UpkeepReport {
    report.free_bytes = free.map_or(Limit::VALUE_MAX, |it| it.min(Limit::VALUE_MAX)) as i64;
    let Some([used, limit]) = memory else { return report };
    let (bytes, free) = (report.memory_bytes.cast_unsigned(), limit.saturating_sub(used));
    let reserve = (MEMORY_RESERVE + 2 * bytes).min(limit / 5);
    // A byte of a table takes up to four of memory, unless the present ones show that it is less.
    let halves = (2 * used / peak.max(1)).clamp(3, 8);
    let room = 2 * free.saturating_sub(reserve) / halves;
    let is_set = report.memory_ceiling < Limit::VALUE_MAX as i64;
    report.is_memory_exhausted = free < reserve / 2;
    report.wanted_memory_ceiling = match () {
        () if report.is_memory_exhausted => 0,
        () if room > AMPLE_MEMORY.max(4 * bytes) << u32::from(is_set) => Limit::VALUE_MAX,
        () => peak + room,
    } as i64;
    report
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_is_kept_for_each_snapshot_that_is_still_to_hold_the_state() {
        let mut snapshots = Snapshots::default();
        let reserves =
            [(100, 0), (100, 1), (100, 5), (150, 5), (50, 5)].map(|(bytes, requests)| {
                snapshots.observe(bytes, requests, 0);
                snapshots.reserve(bytes, 0)
            });
        assert_eq!(reserves, [400, 300, 100, 300, 50]);
    }

    #[test]
    fn snapshots_have_spare_bytes_until_all_are_from_after_the_start_and_the_removals() {
        let mut snapshots = Snapshots::default();
        let steps = [(100, 7), (100, 10), (100, 11), (40, 11), (40, 12), (40, 15)];
        let spares = steps.map(|(bytes, requests)| {
            snapshots.observe(bytes, requests, 4);
            snapshots.spare(bytes, 4).cast_signed()
        });
        assert_eq!(spares, [SPARE_MIN, SPARE_MIN, 0, 240, 180, 0]);
    }
}
