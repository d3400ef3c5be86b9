//! Publisher limits: how far publishers may write.
//!
//! Before a limit is raised, the old data in the part of the log that will be written next is
//! cleaned, that is, overwritten with zeros.

use std::ops::Range;
use std::sync::Arc;

use memory::log::watch::FrameWatch;
use wire::position::Position;

use super::{Media, Phase, PublicationRecord};
use crate::shared::{PublicationShared, release_step};

/// A publication can become idle only after this many consecutive updates without a change, so that
/// it does not become idle and busy again for each message.
const IDLE_UPDATES_MIN: u8 = 8;

impl PublicationRecord {
    /// Updates the publisher's position and limit, and cleans consumed parts of the log. Returns
    /// whether anything changed. `is_space_scarce`: whether there is little free disk space.
    pub(crate) fn update(&mut self, is_space_scarce: bool) -> bool {
        let produced = self.log.producer_position().0;
        let has_moved = produced != self.position.get();
        if has_moved {
            self.position.set_release(produced);
        }
        if self.elastic.is_some() {
            self.release_pages();
        }
        match self.phase {
            Phase::Active => {}
            Phase::Draining => {
                self.update_consumed();
                if let Media::Network(network) = &self.media {
                    // The sender position must still advance, because new spies join there. If only
                    // spies are connected (`ssc=true`), the sender moves it to the position of the
                    // furthest spy.
                    network.shared.set_spies(self.bounds().map(|(_, furthest)| furthest));
                }
                return has_moved;
            }
            Phase::Linger { .. } | Phase::Done => return has_moved,
        }
        match &self.media {
            Media::Ipc => self.update_ipc(is_space_scarce) || has_moved,
            Media::Network(network) => {
                let shared = Arc::clone(&network.shared);
                self.update_network(&shared, is_space_scarce) || has_moved
            }
        }
    }

    /// Releases the pages of an elastic log that no receiver and no subscriber needs any more.
    fn release_pages(&mut self) {
        let slowest = self.update_consumed();
        let consumed = match &self.media {
            Media::Ipc => slowest.unwrap_or(self.consumed),
            Media::Network(network) => {
                slowest.unwrap_or(i64::MAX).min(network.shared.acknowledged.get())
            }
        };
        let Some(elastic) = &mut self.elastic else { return };
        elastic.release(consumed, self.subscribers.has_had_untethered());
        self.clean_position = self.clean_position.max(elastic.released());
        self.space.follow_releases(elastic.released());
    }

    /// Called before a client gets the log whose library does not reserve pages.
    pub(crate) fn on_foreign_publisher(&mut self, is_space_scarce: bool) {
        let Some(elastic) = &mut self.elastic else { return };
        // Otherwise the limit falls to the position until a job has reserved pages, and the first
        // offer to a connected publication fails. Services of Aeron often do not repeat it.
        if is_space_scarce && !elastic.has_foreign_publisher() {
            let position = self.log.producer_position().0;
            self.space.reserve_now(position, |positions| elastic.pages.make_room(positions));
        }
        elastic.on_foreign_publisher();
        self.update(is_space_scarce);
    }

    /// Whether the publishers reserve the pages of the log, so that the driver does not have to.
    fn is_reserved_by_publishers(&self) -> bool {
        self.elastic.as_ref().is_some_and(|elastic| !elastic.has_foreign_publisher())
    }

    /// The next range of the file for which the driver has to reserve space.
    pub(crate) fn begin_reservation(&mut self) -> Option<Range<u64>> {
        if self.is_reserved_by_publishers() {
            return None;
        }
        self.space.begin_reservation(self.position.get(), self.waits_for_space)
    }

    /// Whether the publication needs an update only when its receiver has acknowledged another
    /// step, which the sender reports.
    pub(crate) fn follows_acknowledgements(&self) -> bool {
        let is_window_wide =
            i64::from(self.settings.window) >= 16 * release_step(self.shape.term_length);
        self.is_reserved_by_publishers()
            && is_window_wide
            && self.subscribers.is_empty()
            && !self.is_ipc()
    }

    /// Called after each update. Returns a watch for the next frame if the publication is idle: no
    /// update can change anything until a publisher writes that frame, or receivers connect or
    /// disconnect. With `stays_busy`, the publication does not count as idle.
    ///
    /// A publication with subscribers or spies is never idle, because they move its limit.
    pub(crate) fn watch_if_idle(&mut self, stays_busy: bool) -> Option<FrameWatch> {
        self.unchanged_updates =
            if stays_busy { 0 } else { self.unchanged_updates.saturating_add(1) };
        if self.unchanged_updates < IDLE_UPDATES_MIN || !self.subscribers.is_empty() {
            return None;
        }
        let sent = self.network()?.shared.sender_position.get();
        let is_idle = sent == self.position.get()
            && self.limit.get() == sent + i64::from(self.settings.window)
            && !self.space.is_reserving();
        is_idle.then(|| self.log.watch(Position(sent)))
    }

    /// Whether publishers have used more than their window divided by `divisor` since `position`.
    pub(crate) fn has_used_part_of_window_since(&self, position: i64, divisor: i64) -> bool {
        self.position.get() - position > i64::from(self.settings.window) / divisor
    }

    /// Updates the highest position of IPC subscribers. Returns the position of the slowest
    /// subscriber or spy; `None` if there is none.
    fn update_consumed(&mut self) -> Option<i64> {
        let (slowest, furthest) = self.bounds()?;
        if self.is_ipc() {
            self.consumed = self.consumed.max(furthest);
        }
        Some(slowest)
    }

    /// Returns the proposed limit, capped while disk space is scarce: then publishers may write
    /// only up to the position for which disk space is reserved. Also lowers the current limit to
    /// that position, if a higher limit was set before disk space became scarce.
    fn cap_limit(&mut self, proposed: i64, is_space_scarce: bool) -> i64 {
        let is_capped = is_space_scarce && !self.is_reserved_by_publishers();
        let reserved = if is_capped { self.space.limit(self.position.get()) } else { i64::MAX };
        self.waits_for_space = proposed > reserved;
        if self.waits_for_space && self.limit.get() > reserved {
            self.limit.set_release(reserved);
            // Lowers `trip_limit` too, because an IPC limit is raised only once it can reach
            // `trip_limit`. With the old `trip_limit`, publishers would still wait when there is
            // space again.
            self.trip_limit = reserved;
        }
        proposed.min(reserved)
    }

    fn update_ipc(&mut self, is_space_scarce: bool) -> bool {
        let has_subscribers = self.subscribers.has_attached();
        if has_subscribers != self.log.is_connected() {
            self.log.set_connected(has_subscribers);
        }
        let Some(slowest) = self.update_consumed() else {
            // Without subscribers, nothing more may be written.
            if self.limit.get() > self.consumed {
                self.limit.set_release(self.consumed);
                self.trip_limit = self.consumed;
                self.clean(self.consumed);
                return true;
            }
            return false;
        };
        let window = i64::from(self.settings.window);
        let proposed = self.cap_limit(slowest + window, is_space_scarce);
        let is_step_too_small = proposed < self.trip_limit && !self.waits_for_space;
        if is_step_too_small || proposed <= self.limit.get() {
            return false;
        }
        self.clean(slowest);
        self.limit.set_release(proposed);
        self.trip_limit = proposed + window / 8;
        true
    }

    fn update_network(&mut self, shared: &PublicationShared, is_space_scarce: bool) -> bool {
        let sent = shared.sender_position.get();
        let spies = self.bounds();
        shared.set_spies(spies.map(|(_, furthest)| furthest));
        let is_connected = shared.is_connected();
        if is_connected != self.log.is_connected() {
            self.log.set_connected(is_connected);
        }
        let term_length = i64::from(self.shape.term_length);
        if shared.has_receivers() || (shared.spies_simulate_connection && shared.has_spies()) {
            let slowest = spies.map_or(sent, |(slowest, _)| slowest.min(sent));
            let proposed =
                self.cap_limit(slowest + i64::from(self.settings.window), is_space_scarce);
            if proposed <= self.limit.get() {
                return false;
            }
            // Keeps the last term, from which the sender retransmits lost data.
            self.clean(slowest - term_length);
            if self.is_clean_enough(proposed) {
                self.limit.set_release(proposed);
            }
            true
        } else if self.limit.get() > sent {
            // Without receivers, nothing more may be written.
            self.limit.set_release(sent);
            self.clean(sent - term_length);
            true
        } else {
            false
        }
    }

    /// Whether the log is clean enough for this limit, which lies in some term `n`.
    ///
    /// The log has memory for three terms, so term `n` reuses the memory of term `n - 3`. All of
    /// this memory must be clean. Term `n + 1` reuses the memory of term `n - 2`. There, only the
    /// length of the first frame must be clean, because readers load it at the end of term `n`. So
    /// the clean position must be beyond the start of term `n - 2`.
    fn is_clean_enough(&self, limit: i64) -> bool {
        let bits = self.shape.bits();
        let terms = (limit >> bits) - (self.clean_position >> bits);
        let is_at_start = self.shape.offset(self.clean_position) == 0;
        terms < 2 || (terms == 2 && !is_at_start)
    }

    /// Cleans the log up to the position `target`.
    fn clean(&mut self, target: i64) {
        // An elastic log is clean as far as its pages are released.
        if self.elastic.is_some() {
            return;
        }
        while self.clean_position < target {
            let (from, to) = (Position(self.clean_position), Position(target));
            let cleaned = if self.subscribers.has_had_untethered() {
                self.log.clean(from, to, usize::MAX)
            } else {
                self.log.clean_consumed(from, to)
            };
            if cleaned.0 == self.clean_position {
                return;
            }
            self.clean_position = cleaned.0;
        }
    }
}
