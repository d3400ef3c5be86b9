//! Looks after the maps of tables and keys on disk: seals their buffers, and writes and restores
//! them (docs/internals/disk-tables.md).
//!
//! ```text
//! of a table:  name | 0 | record of a map
//! of keys:     0 | time of the first key | time of the last key | record of a map
//! ```

use std::panic::resume_unwind;

use cluster_service::deduplication::disk_keys;
use cluster_service::disk::{DiskMap, Store, StoredMap, Visit, meter};
use cluster_service::managed::Managed as _;
use cluster_service::snapshot::{encode_words, split_words};

use super::Runner;
use super::snapshot::{named, split_name, unrestorable};
use crate::state::Stored;
use crate::state::disk::{Scrutiny, row_records};

type MapRecords = Box<dyn Iterator<Item = Vec<u8>> + Send>;

#[derive(Default)]
pub(super) struct Disk {
    /// Without one, as in tests of a service, all rows stay in the buffers.
    pub(super) store: Option<Store>,
    /// How much may be written before a buffer can be due.
    pub(super) slack: u64,
    /// The sum of what was written.
    pub(super) metered: u64,
    /// Whether the start has to check all entries of the indexes.
    pub(super) is_new_build: bool,
    /// The rest of the section that is being written.
    pub(super) unwritten: Option<MapRecords>,
    /// What a snapshot has, until the start. Its files may come only after its records.
    restored: Vec<(Owner, Vec<StoredMap>)>,
}

#[derive(PartialEq, Eq)]
enum Owner {
    Table(String),
    Keys([i64; 2]),
}

impl Disk {
    /// Dropping a map deletes files, so another thread does that.
    pub(super) fn retire(&self, garbage: impl Send + 'static) {
        if let Some(store) = &self.store {
            store.retire(garbage);
        }
    }
}

impl Runner {
    /// Follows each event, so that all members seal at the same points.
    #[inline]
    pub(super) fn make_room(&mut self) {
        disk_keys(&mut self.answers).tidy(self.disk.store.as_ref());
        let (written, has_cloned) = meter::take();
        self.disk.metered += written;
        match self.disk.slack.checked_sub(written).filter(|_| !has_cloned) {
            Some(slack) => self.disk.slack = slack,
            None => self.seal_what_is_due(),
        }
    }

    #[inline(never)]
    pub(super) fn seal_what_is_due(&mut self) {
        let Some(store) = self.disk.store.clone() else { return self.disk.slack = u64::MAX };
        let (has_sealed, slack) =
            store.make_room(|visit: &mut Visit<'_>| self.for_each_disk_map(visit));
        self.disk.slack = slack;
        if has_sealed {
            self.run.end();
        }
    }

    /// Lets the store change the layout of each map, at a point of the log.
    pub(super) fn rearrange_maps(&mut self, change: fn(&Store, &mut DiskMap)) {
        if let Some(store) = self.disk.store.clone() {
            self.run.end();
            self.for_each_disk_map(&mut |map| change(&store, map));
            self.disk.slack = 0;
        }
    }

    /// Follows the user's code, which may have caught the panic of a failed read. Such a failure is
    /// this member's own, so nothing may be undone, refused or answered because of it.
    #[inline]
    pub(super) fn stop_if_damaged(&self) {
        if self.disk.store.as_ref().is_some_and(Store::is_damaged) {
            resume_unwind(Box::new("a table on disk has failed"));
        }
    }

    /// Runs a migration. See [`Store::while_spilling`].
    pub(super) fn while_spilling<T>(
        &mut self,
        room: Option<u64>,
        run: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.handler_mark.set_migrating(true);
        let result = Store::while_spilling(self.disk.store.clone().as_ref(), room, || run(self));
        self.handler_mark.set_migrating(false);
        self.stop_if_damaged();
        result
    }

    fn names_files(&self) -> bool {
        self.disk.store.as_ref().is_some_and(Store::names_files)
    }

    /// Whether a snapshot has the maps of this field in place of its rows.
    pub(super) fn writes_maps_of(&self, field: &dyn Stored) -> bool {
        self.names_files() && field.as_disk_table().is_some()
    }

    pub(super) fn map_records(&mut self) -> MapRecords {
        let mut maps = Vec::new();
        for (name, field) in self.fields().into_iter().filter(|it| self.writes_maps_of(it.1)) {
            let own = field.as_disk_table().into_iter().flat_map(|it| it.maps());
            maps.extend(own.map(|map| (named(name, &[]), map.clone())));
        }
        let periods = disk_keys(&mut self.answers).periods.iter();
        maps.extend(periods.map(|(times, map)| (named("", &encode_words(times)), map.clone())));
        let names_files = self.names_files();
        Box::new(maps.into_iter().flat_map(move |(prefix, map)| {
            map.into_records(names_files).map(move |record| [&prefix[..], &record].concat())
        }))
    }

    /// `None` if the record is invalid.
    pub(super) fn restore_map(&mut self, record: &[u8]) -> Option<()> {
        let (owner, record) = match split_name(record)? {
            ("", rest) => split_words(rest).map(|(times, rest)| (Owner::Keys(times), rest))?,
            (name, rest) => (Owner::Table(name.to_string()), rest),
        };
        if self.disk.restored.last().is_none_or(|(last, _)| *last != owner) {
            self.disk.restored.push((owner, Vec::new()));
        }
        StoredMap::read(&mut self.disk.restored.last_mut()?.1, record)
    }

    pub(super) fn open_maps(&mut self) -> Result<(), String> {
        for (owner, maps) in std::mem::take(&mut self.disk.restored) {
            let maps = maps.into_iter().map(|it| it.open(self.disk.store.as_ref()));
            let maps = maps.collect::<Result<Vec<_>, _>>()?;
            match owner {
                Owner::Table(name) => self.restore_table(&name, &maps)?,
                Owner::Keys(times) => {
                    disk_keys(&mut self.answers)
                        .periods
                        .extend(maps.into_iter().map(|it| (times, it)));
                }
            }
        }
        Ok(())
    }

    /// In a release with a pause, a table that cannot take over the maps gets their rows.
    fn restore_table(&mut self, name: &str, maps: &[DiskMap]) -> Result<(), String> {
        let (field, is_converted) = (self.service.field_mut(name), self.pause.is_some());
        // One record shows whether rows are lost with their field.
        let count = if field.is_some() { usize::MAX } else { 1 };
        let table = field.and_then(|it| it.as_disk_table_mut()).ok_or("no such table on disk");
        let may_differ = is_converted || self.disk.is_new_build && maps.len() > 1;
        let scrutiny = if may_differ { Scrutiny::AllRows } else { Scrutiny::Sample };
        match table.map_err(String::from).and_then(|it| it.adopt(maps, scrutiny)) {
            Err(_) if is_converted => {
                let mut records = row_records(&maps[0], None).take(count).enumerate();
                records.try_for_each(|(index, it)| self.restore_field(name, &it, index == 0))
            }
            result => result.map_err(|cause| unrestorable(name, &cause)),
        }
    }
}
