//! Updates the limits of publications in each full pass of the conductor, and reserves disk space
//! for the logs of publications and images.
//!
//! A driver may have thousands of streams, and an update of one stream causes several cache misses.
//! So a pass skips the publications that cannot have changed, and updates only some of the images.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use memory::log::watch::FrameWatch;
use runtime::Now;

use super::Conductor;
use super::publications::PublicationRecord;

/// Maximum number of images for which one pass reserves space, unless space is scarce. With plenty
/// of space, an image receives data even without a reservation, so a later pass is early enough.
const IMAGES_PER_PASS: usize = 32;

/// Decides which publications and images the next pass updates. It holds their registration ids.
#[derive(Debug, Default)]
pub(crate) struct UpdateSchedule {
    /// Publications that each pass updates.
    busy: BTreeSet<i64>,
    /// Publications that need no update until a publisher writes the watched frame. Publications
    /// without subscribers or receivers are neither busy nor idle: clients cannot write to them.
    /// Nor are those that follow the acknowledgements of their receiver.
    idle: Vec<(i64, FrameWatch)>,
    /// The images for which the conductor reserves space: all but the elastic ones.
    pub(crate) images: BTreeSet<i64>,
    /// The next pass begins with the image that has this id, or the next higher one.
    next_image: i64,
    /// Whether disk space was scarce in the last pass.
    was_space_scarce: bool,
}

impl UpdateSchedule {
    /// Lets the next pass update a publication, because it is new or has a new subscriber.
    pub(crate) fn set_busy(&mut self, id: i64) {
        self.remove(id);
        self.busy.insert(id);
    }

    pub(crate) fn remove(&mut self, id: i64) {
        if !self.busy.remove(&id) {
            self.idle.retain(|(idle_id, _)| *idle_id != id);
        }
    }

    /// Makes each idle publication busy if a publisher has written to it.
    fn find_new_frames(&mut self) {
        let written = self.idle.extract_if(.., |(_, watch)| watch.has_frame());
        self.busy.extend(written.map(|(id, _)| id));
    }
}

impl Conductor {
    /// Updates publications and images. Returns the number of publications that changed.
    pub(super) fn update_streams(&mut self, now: Now) -> usize {
        let is_scarce = self.logs.is_space_scarce;
        let was_scarce = std::mem::replace(&mut self.schedule.was_space_scarce, is_scarce);
        // Acquire: pairs with the release store in `PublicationShared::set_receivers`.
        let must_update_all = self.must_update_all.swap(false, Ordering::Acquire);
        let count = self.update_publications(must_update_all || is_scarce != was_scarce, now);
        self.update_images(if is_scarce || was_scarce { usize::MAX } else { IMAGES_PER_PASS });
        count
    }

    /// Updates the limits of the busy publications, or of all, and starts to reserve space for
    /// them. Returns the number of publications that changed.
    fn update_publications(&mut self, must_update_all: bool, now: Now) -> usize {
        if must_update_all {
            self.schedule.idle.clear();
        }
        self.schedule.find_new_frames();
        let UpdateSchedule { busy, idle, .. } = &mut self.schedule;
        let (mut count, mut needs_new_limit_soon, mut is_fast) = (0, false, false);
        // Returns whether the publication is busy after the update.
        let mut update = |id: i64, record: &mut PublicationRecord| {
            let is_scarce = self.logs.is_space_scarce;
            let position_before = record.position.get();
            let has_changed = record.update(is_scarce);
            count += usize::from(has_changed);
            needs_new_limit_soon |= record.has_used_part_of_window_since(position_before, 8);
            is_fast |= record.has_used_part_of_window_since(position_before, 128);
            if let Some(range) = record.begin_reservation() {
                self.logs.reserve(id, &record.file, range);
            }
            if !record.has_consumers() || record.follows_acknowledgements() {
                return false;
            }
            let Some(watch) = record.watch_if_idle(has_changed || is_scarce) else { return true };
            idle.push((id, watch));
            false
        };
        if must_update_all {
            for (&id, record) in &mut self.publications {
                if update(id, record) {
                    busy.insert(id);
                } else {
                    busy.remove(&id);
                }
            }
        } else {
            busy.retain(|&id| self.publications.get_mut(&id).is_some_and(|it| update(id, it)));
        }
        // If a fast publisher will need a new limit soon, the next full pass comes earlier.
        self.pass_timer.set_awaited(needs_new_limit_soon);
        if is_fast {
            self.pass_timer.on_rare_event(now);
        }
        count
    }

    /// Starts to reserve space for at most `count_max` images, which take turns.
    fn update_images(&mut self, count_max: usize) {
        let UpdateSchedule { images, next_image, .. } = &mut self.schedule;
        let first = if images.len() > count_max { *next_image } else { i64::MIN };
        let mut ids = images.range(first..);
        for id in ids.by_ref().take(count_max) {
            let Some(image) = self.images.get_mut(id) else { continue };
            if let Some(range) = image.update_space(self.logs.is_space_scarce) {
                self.logs.reserve(*id, &image.file, range);
            }
        }
        *next_image = ids.next().copied().unwrap_or(i64::MIN);
    }
}
