//! [`Adoption`]: lets a member whose files differ go on with those of a snapshot.
//!
//! A request for a snapshot empties the buffers, so the later batches are the same on all members.
//! A member that has needed the files of others keeps these batches for a while. When it has the
//! files of the snapshot, it flushes them again on top of those.

use std::sync::Arc;

use runtime::background::Background;
use runtime::snapshot_files::{Shelf, Task};
use runtime::tables::Manifest;
use wire::position::Position;

use crate::disk::flush::{Content, Flush};
use crate::host::Host;

/// The batches that are kept may take this multiple of the room for buffers.
const HELD_MULTIPLE: usize = 2;

type Opened = Vec<(Content, Arc<Flush>)>;

/// The versions of a snapshot.
pub(super) struct Offer {
    pub(super) position: Position,
    pub(super) versions: Vec<(Content, Manifest)>,
}

#[derive(Default)]
pub(super) struct Adoption {
    /// The request after which the maps keep their batches.
    held: Option<Position>,
    /// How many files the shelf had copied at the last request.
    copied_count: u64,
    offer: Option<Offer>,
    opening: Option<(Position, Task<Opened>)>,
}

impl Adoption {
    pub(super) fn on_request(&mut self, position: Position, shelf: &Shelf) {
        let copied_count = std::mem::replace(&mut self.copied_count, shelf.copied_count());
        let differs = copied_count < self.copied_count || self.offer.is_some();
        self.held = (differs || self.held.is_some()).then_some(position);
    }

    /// This member has taken the snapshot, so no offer follows.
    pub(super) const fn release(&mut self) {
        self.held = None;
    }

    pub(super) fn on_offer(&mut self, offer: Offer) {
        if self.offer.as_ref().is_none_or(|it| it.position < offer.position) {
            self.offer = Some(offer);
        }
    }

    /// Lets the maps give up the batches that they need no longer.
    pub(super) fn settle(&self, host: &mut Host) {
        host.settle_disk_maps(self.held);
        if let Some(store) = host.store.as_ref().filter(|_| self.held.is_some()) {
            let (limit, mut bytes) = (HELD_MULTIPLE * store.buffer_bytes, 0);
            host.for_each_disk_map(&mut |map| bytes += map.held_bytes());
            if bytes > limit {
                host.settle_disk_maps(None);
            }
        }
    }

    pub(super) fn poll(&mut self, host: &mut Host, shelf: &Shelf, queue: &mut dyn Background) {
        let Some(store) = host.store.clone().filter(|_| host.is_running()) else { return };
        if let Some((position, task)) = &self.opening {
            // After an error, the next snapshot brings another offer.
            let Some(opened) = task.poll().unwrap_or_else(|_| Some(Vec::new())) else { return };
            host.for_each_disk_map(&mut |map| {
                let pin = map.base().and_then(|it| it.pin());
                if let Some((_, base)) = opened.iter().find(|it| pin == Some((*position, it.0))) {
                    map.rebase(&store, Arc::clone(base));
                }
            });
            store.retire(opened);
            return self.end(*position, host);
        }
        let is_ready = |offer: &mut Offer| {
            let mut files = offer.versions.iter().flat_map(|(_, it)| &it.files);
            let is_written =
                host.pins.iter().all(|it| it.position != offer.position || it.is_written());
            host.event.position >= offer.position && is_written && files.all(|it| shelf.has(it))
        };
        let Some(Offer { position, mut versions }) = self.offer.take_if(is_ready) else { return };
        let mut own = Vec::new();
        host.settle_disk_maps(Some(position));
        host.for_each_disk_map(&mut |map| own.extend(map.base().cloned()));
        versions.retain(|(content, theirs)| {
            let differs = |it: &Arc<Flush>| it.version().is_some_and(|it| it.manifest() != theirs);
            own.iter().any(|it| it.pin() == Some((position, *content)) && differs(it))
        });
        if versions.is_empty() {
            return self.end(position, host);
        }
        let open = move || {
            let open = |(content, it): (Content, _)| Ok((content, store.open(it, content.1)?));
            versions.into_iter().map(open).collect()
        };
        (self.held, self.opening) =
            (Some(position), Some((position, Task::with_syncs(queue, open))));
    }

    pub(super) const fn is_busy(&self) -> bool {
        self.opening.is_some()
    }

    fn end(&mut self, position: Position, host: &mut Host) {
        self.opening = None;
        self.held.take_if(|it| *it <= position);
        self.settle(host);
    }
}
