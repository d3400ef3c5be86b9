//! Reads how large the state is and how much room it has, and says when that is an event.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use os::memory_use::{MemoryUse, has_open_file};
use runtime::{Nanos, Now};
use wire::counters::table::service::{
    DISK_BYTES, FEED_GAPS, FULL, KEY_FILL, LACKING_BYTES, LACKING_FILES, QUOTA_FILL, TABLE_BYTES,
    TABLE_ROWS, TABLE_WRITE_FAILURE,
};

use super::counters::Counters;
use super::marks::{MarkFile, cluster_mark_files, process_of};
use super::status::{MemoryStatus, Status, TableStatus};

const READING_INTERVAL: Nanos = Nanos::from_secs(1);
/// Each is reported once, until the use has fallen 10 points below it.
const WARNING_PERCENTS: [u64; 3] = [80, 90, 100];

/// A shorter copy of files is no event.
const COPY_BYTES_MIN: u64 = 64 << 20;

impl Status {
    /// Says why the cluster refuses growth; `None` if it does not.
    #[must_use]
    pub fn fullness(&self) -> Option<String> {
        let resource = self.short_of.as_ref()?;
        Some(format!(
            "a member is short of {resource}, so commands that let the state grow are refused \
             (docs/operating/size.md)"
        ))
    }
}

/// Adds what the services have published.
pub(super) fn read(counters: &Counters, cluster_id: Option<i32>, status: &mut Status) {
    for ids in super::feed::containers(counters, cluster_id) {
        // The counters of a killed container stay for a while.
        let key = ids.map(i32::to_le_bytes).concat();
        let of_service = || counters.0.iter().filter(|it| it.key.starts_with(&key));
        let owner = counters.newest(FEED_GAPS.type_id, &key).map(|it| it.owner_id);
        let mut tables = BTreeMap::<_, TableStatus>::new();
        for record in of_service().filter(|it| Some(it.owner_id) == owner) {
            let Ok(value) = u64::try_from(record.value) else { continue };
            let name = record.label.split_once(": ").map_or("", |it| it.1);
            if record.type_id == KEY_FILL.type_id {
                status.key_fill_percent = status.key_fill_percent.max(value);
            } else if record.type_id == QUOTA_FILL.type_id {
                status.quota_fill_percent = status.quota_fill_percent.max(value);
            } else if record.type_id == DISK_BYTES.type_id {
                status.table_file_bytes = value;
            } else if record.type_id == LACKING_FILES.type_id {
                status.lacking_table_file_count = value;
            } else if record.type_id == LACKING_BYTES.type_id {
                status.lacking_table_bytes = value;
            } else if record.type_id == FULL.type_id && value > 0 {
                status.short_of = Some(if value == 1 { "disk" } else { "memory" }.into());
            } else if record.type_id == TABLE_WRITE_FAILURE.type_id {
                status.table_write_failure = super::feed::write_failure(record.value);
            } else if record.type_id == TABLE_ROWS.type_id {
                tables.entry(name).or_default().row_count = value;
            } else if record.type_id == TABLE_BYTES.type_id {
                tables.entry(name).or_default().bytes = value;
            }
        }
        let named =
            |(name, it): (&str, _)| TableStatus { service_id: ids[1], name: name.into(), ..it };
        status.tables.extend(tables.into_iter().map(named));
    }
}

/// Reads the memory of a member's processes, at most once a second.
#[derive(Clone, Default)]
pub(super) struct MemoryReader {
    last: Option<(Nanos, Option<MemoryStatus>)>,
    /// The ids and start times of the processes that are known to own a mark file.
    verified: Vec<(i64, i64)>,
}

impl MemoryReader {
    pub(super) fn read(&mut self, directory: &Path, now: Now) -> Option<MemoryStatus> {
        if self.last.as_ref().is_none_or(|it| now.mono >= it.0 + READING_INTERVAL) {
            self.last = Some((now.mono, self.read_fullest(directory)));
        }
        self.last.as_ref()?.1.clone()
    }

    fn read_fullest(&mut self, directory: &Path) -> Option<MemoryStatus> {
        let services = MarkFile::of_cluster(directory).ok()?.services_directory;
        let owners =
            cluster_mark_files(directory, &services).ok()?.into_iter().filter_map(|path| {
                let owner = process_of(&path)?;
                (self.verified.contains(&owner) || has_open_file(owner.0, &path)).then_some(owner)
            });
        self.verified = owners.collect();
        let ids: BTreeSet<_> = self.verified.iter().map(|it| it.0).collect();
        let fullest =
            ids.into_iter().filter_map(MemoryUse::of_process).min_by_key(MemoryUse::room)?;
        let MemoryUse { limited_by, used_bytes, limit_bytes, .. } = fullest;
        Some(MemoryStatus { limited_by: limited_by.into(), used_bytes, limit_bytes })
    }
}

/// The highest warning that was given for memory, for keys and for the quotas.
#[derive(Default)]
pub(super) struct SizeReporter {
    memory: u64,
    keys: u64,
    quota: u64,
    is_full: bool,
    /// The bytes of the files that were lacking at the last event about them, and at the first.
    lacking: [u64; 2],
}

impl SizeReporter {
    /// The names and texts of the events that are due.
    pub(super) fn on_status(&mut self, status: &Status) -> Vec<(&'static str, String)> {
        let mut events = Vec::new();
        if let Some(memory) = &status.memory
            && is_due(&mut self.memory, memory.percent())
        {
            let mut text = format!("memory: {memory}");
            if let Some(table) = status.tables.iter().max_by_key(|it| it.bytes) {
                text += &format!(
                    "; the largest table is {}, with {} rows",
                    table.name, table.row_count
                );
            }
            events.push(("MEMORY_LOW", text + " (docs/operating/size.md)"));
        }
        if is_due(&mut self.keys, status.key_fill_percent) {
            let text = format!(
                "a caller uses {} % of its room for idempotency keys, and at 100 % its new keys \
                 are refused: `coracle limits` sets key_bytes and key_time",
                status.key_fill_percent
            );
            events.push(("KEYS_FILLING", text));
        }
        if is_due(&mut self.quota, status.quota_fill_percent) {
            let text = format!(
                "the tables use {} % of their quota, and at 100 % commands that let them grow are \
                 refused: `coracle limits` sets memory_quota and disk_quota",
                status.quota_fill_percent
            );
            events.push(("QUOTA_FILLING", text));
        }
        match (std::mem::replace(&mut self.is_full, status.short_of.is_some()), status.fullness()) {
            (false, Some(text)) => events.push(("CLUSTER_FULL", text)),
            (true, None) => events.push(("CLUSTER_HAS_ROOM", "the state may grow again".into())),
            _ => {}
        }
        let (bytes, [last, first]) = (status.lacking_table_bytes, self.lacking);
        if bytes > first.max(COPY_BYTES_MIN) || bytes + first / 10 < last {
            self.lacking = [bytes, if bytes == 0 { 0 } else { first.max(bytes) }];
            let (count, mib) = (status.lacking_table_file_count, bytes >> 20);
            let text = format!("{count} files of tables with {mib} MiB are yet to be copied");
            events.push(("COPYING_TABLES", text));
        }
        events
    }
}

fn is_due(reported: &mut u64, percent: u64) -> bool {
    let level = WARNING_PERCENTS.into_iter().rfind(|it| percent >= *it).unwrap_or(0);
    let is_higher = level > *reported;
    if is_higher || percent < reported.saturating_sub(10) {
        *reported = level;
    }
    is_higher
}

#[cfg(test)]
mod tests {
    use memory::counters::CounterRecord;

    use super::super::counters::test_record;
    use super::*;

    #[test]
    fn a_use_that_wavers_is_reported_once() {
        let mut reported = 0;
        let uses = [10, 80, 79, 81, 91, 85, 92, 60, 83].into_iter();
        assert!(uses.filter(|it| is_due(&mut reported, *it)).eq([80, 91, 83]));
    }

    #[test]
    fn tables_of_earlier_rules_and_of_killed_containers_are_left_out() {
        let rows = |label, value| test_record(TABLE_ROWS.type_id.0, &[], label, value);
        let records = vec![
            test_record(FEED_GAPS.type_id.0, &[], "", 0),
            rows("Table rows: orders", 3),
            test_record(TABLE_BYTES.type_id.0, &[], "Table bytes: orders", 70),
            rows("Table rows: dropped", -1),
            CounterRecord { owner_id: 5, ..rows("Table rows: orders", 9) },
        ];
        let mut status = Status::default();
        read(&Counters(records), Some(0), &mut status);
        let orders = TableStatus { service_id: 0, name: "orders".into(), row_count: 3, bytes: 70 };
        assert_eq!(status.tables, [orders]);
    }
}
