//! [`Containers`]: finds the containers of a cluster by their error counters. A container sends
//! nothing before its service has loaded the snapshot.

use client::Handle;
use memory::counters::CounterRecord;
use wire::counters::CounterId;
use wire::counters::table::CounterRow;
use wire::counters::table::service::{COPIED_FILES, ERRORS};

/// The containers that were connected to the driver at one time.
#[derive(Default)]
pub(crate) struct Containers {
    /// Each counter with its registration id.
    counters: Vec<(CounterId, i64)>,
    /// A container counts an error whenever damage interrupts its load. Damage in the part that it
    /// has already loaded causes none.
    pub(crate) has_errors: bool,
}

impl Containers {
    pub(crate) fn find(handle: &Handle, cluster_id: i32) -> Self {
        let mut containers = Self::default();
        for record in records(handle, ERRORS, cluster_id) {
            containers.counters.push((record.id, record.registration_id));
            containers.has_errors |= record.value > 0;
        }
        containers
    }

    /// How many files of tables the containers have got from other members.
    pub(crate) fn copied_files(handle: &Handle, cluster_id: i32) -> i64 {
        records(handle, COPIED_FILES, cluster_id).map(|it| it.value).sum()
    }

    pub(crate) fn have_ended(&self, handle: &Handle) -> bool {
        let all = handle.counters();
        !self.counters.iter().any(|&(id, registration_id)| all.is_registered(id, registration_id))
    }
}

fn records(
    handle: &Handle,
    row: &CounterRow,
    cluster_id: i32,
) -> impl Iterator<Item = CounterRecord> {
    let all = handle.counters();
    let ids = all.ids().filter(move |&id| all.type_id(id) == Some(row.type_id));
    let records = ids.filter_map(move |id| all.record(id));
    records.filter(move |it| it.key.starts_with(&cluster_id.to_le_bytes()))
}
