//! Shares the log among the clients while it takes less than they send.
//!
//! Each poll of a subscription begins at another image, also while the log is full. So it would be
//! chance who gets the room that opens, and a client could be passed over again and again. And
//! a poll takes hundreds of fragments from one image, which may be all the room for many seconds.

use client::CorrelationId;

/// The fragments that a poll takes from each image once the log has been full. Each poll that does
/// not fill the log multiplies the share by this number. With less, a burst of long messages would
/// need many turns.
const SHARE_MIN: usize = 16;

/// Which image gets the next room in the log, and how many fragments it has had in its turn.
#[derive(Debug, Default)]
pub(super) struct Turn {
    present: Option<(CorrelationId, usize)>,
    next: Option<(CorrelationId, usize)>,
    /// `None` unless the log has lately been full.
    share: Option<usize>,
}

impl Turn {
    #[inline]
    pub(super) fn is_of(&self, image: CorrelationId) -> bool {
        self.present.is_some_and(|it| it.0 == image)
    }

    /// How many fragments the next poll may take from each of so many images.
    #[inline]
    pub(super) fn share(&self, images: usize, limit: usize) -> usize {
        self.share.filter(|_| images > 1).map_or(limit, |it| it.min(limit))
    }

    /// Called in the order of a poll, for each image whose message has to wait after `fragments`
    /// were read. The first one has the turn, until it has had `share` fragments.
    #[cold]
    pub(super) fn on_waiting(&mut self, image: CorrelationId, fragments: usize, share: usize) {
        let earlier = self.present.filter(|it| it.0 == image).map_or(0, |it| it.1);
        let had = earlier + fragments;
        self.share = Some(1);
        self.next = self.next.or_else(|| (had < share).then_some((image, had)));
    }

    /// Ends a poll. Returns the image at which the next one has to begin.
    #[inline]
    pub(super) fn end_poll(&mut self) -> Option<CorrelationId> {
        self.share = self.share.and_then(|it| it.checked_mul(SHARE_MIN));
        self.present = self.next.take();
        self.present.map(|it| it.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Who gets each fragment of room, if three images never run empty and each has a share of 2.
    fn served(rooms: &[usize]) -> Vec<i64> {
        let (mut turn, mut first, mut served) = (Turn::default(), 0, Vec::new());
        for &room in rooms {
            served.extend(std::iter::repeat_n(first, room));
            for place in 0..3 {
                let fragments = if place == 0 { room } else { 0 };
                turn.on_waiting(CorrelationId((first + place) % 3), fragments, 2);
            }
            first = turn.end_poll().map_or((first + 1) % 3, |image| image.0);
        }
        served
    }

    #[test]
    fn each_image_gets_its_share_however_many_polls_find_the_log_full() {
        for futile_polls in 0..4 {
            let rooms = [vec![0; futile_polls], vec![1]].concat().repeat(8);
            assert_eq!(served(&rooms), [0, 0, 1, 1, 2, 2, 0, 0], "{futile_polls}");
        }
    }

    #[test]
    fn the_share_is_small_after_a_full_log_and_grows_with_each_poll() {
        let mut turn = Turn::default();
        assert_eq!(turn.share(2, 512), 512);
        turn.on_waiting(CorrelationId(7), 0, 512);
        let shares = [(); 3].map(|()| (turn.end_poll(), turn.share(2, 512), turn.share(1, 512)));
        assert_eq!(shares.map(|it| it.1), [16, 256, 512]);
        assert_eq!(shares.map(|it| it.2), [512; 3], "a single client needs to share nothing");
    }

    #[test]
    fn nobody_has_the_turn_after_a_poll_in_which_nothing_had_to_wait() {
        let mut turn = Turn::default();
        turn.on_waiting(CorrelationId(7), 0, 2);
        assert_eq!(turn.end_poll(), Some(CorrelationId(7)));
        assert!(turn.is_of(CorrelationId(7)) && !turn.is_of(CorrelationId(8)));
        assert_eq!(turn.end_poll(), None);
    }
}
