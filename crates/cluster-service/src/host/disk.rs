//! The calls with which a container reaches the tables on disk of its service.

use std::sync::Arc;

use runtime::files::Files;
use runtime::tables::Folders;
use wire::position::Position;

use super::Host;
use crate::disk::flush::Damage;
use crate::disk::pin::Pin;
use crate::disk::{Store, Visit};

/// The versions at so many requests for snapshots are kept until the member has these snapshots.
const PINS_MAX: usize = 3;

impl Host {
    /// Gives a typed service its store, before it loads a snapshot.
    pub(crate) fn open_store(&mut self, files: &Arc<dyn Files>, folders: Folders, is_member: bool) {
        let Some(service) = self.service.as_managed() else { return };
        let store = service.disk_memory().and_then(|it| Store::new(files, folders, it));
        self.store = store.map(|it| if is_member { it.in_background() } else { it });
        self.store.iter().for_each(|it| service.set_store(it.clone()));
    }

    pub(crate) const fn is_running(&self) -> bool {
        self.is_running
    }

    pub(crate) fn damage(&self) -> Option<&Damage> {
        self.store.as_ref()?.damage()
    }

    pub(crate) fn for_each_disk_map(&mut self, visit: &mut Visit<'_>) {
        self.managed().into_iter().for_each(|it| it.for_each_disk_map(visit));
    }

    pub(crate) fn settle_disk_maps(&mut self, held: Option<Position>) {
        if let Some(store) = self.store.clone() {
            self.for_each_disk_map(&mut |map| map.settle(&store, held));
        }
    }

    pub(crate) fn pin(&mut self) -> Pin {
        let mut pin = Pin { position: self.event.position, flushes: Vec::new() };
        self.for_each_disk_map(&mut |map| pin.add(map));
        pin
    }

    /// Whichever member takes the snapshot names the files that this one has now.
    pub(super) fn on_snapshot_request(&mut self) {
        if self.store.as_ref().is_some_and(Store::names_files) {
            self.call("on_snapshot_request", |it, _| {
                it.as_managed().into_iter().for_each(|it| it.on_snapshot_request());
            });
            let pin = self.pin();
            self.pins.truncate(PINS_MAX - 1);
            self.pins.insert(0, pin);
            (self.has_new_pin, self.busy_time) = (true, runtime::Nanos(0));
        }
    }
}
