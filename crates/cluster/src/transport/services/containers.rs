//! [`Containers`]: finds the containers of a cluster by their error counters. A container sends
//! nothing before its service has loaded the snapshot.

use client::Handle;
use wire::counters::CounterId;
use wire::counters::table::service::ERRORS;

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
        let (all, mut containers) = (handle.counters(), Self::default());
        let ids = all.ids().filter(|&id| all.type_id(id) == Some(ERRORS.type_id));
        let records = ids.filter_map(|id| all.record(id));
        for record in records.filter(|it| it.key.starts_with(&cluster_id.to_le_bytes())) {
            containers.counters.push((record.id, record.registration_id));
            containers.has_errors |= record.value > 0;
        }
        containers
    }

    pub(crate) fn have_ended(&self, handle: &Handle) -> bool {
        let all = handle.counters();
        !self.counters.iter().any(|&(id, registration_id)| all.is_registered(id, registration_id))
    }
}
