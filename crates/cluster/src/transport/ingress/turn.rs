//! Shares the log among the clients while it takes less than they send.
//!
//! Each poll of a subscription begins at another image, also while the log is full. So it would be
//! chance who gets the room that opens, and a client could be passed over again and again.

use client::CorrelationId;

/// Which image gets the next room in the log, and how many fragments it has had in its turn.
#[derive(Debug, Default)]
pub(super) struct Turn {
    present: Option<(CorrelationId, usize)>,
    next: Option<(CorrelationId, usize)>,
}

impl Turn {
    #[inline]
    pub(super) fn is_of(&self, image: CorrelationId) -> bool {
        self.present.is_some_and(|it| it.0 == image)
    }

    /// Called in the order of a poll, for each image whose message has to wait after `fragments`
    /// were read. The first one has the turn, until it has had `share` fragments.
    #[cold]
    pub(super) fn on_waiting(&mut self, image: CorrelationId, fragments: usize, share: usize) {
        let earlier = self.present.filter(|it| it.0 == image).map_or(0, |it| it.1);
        let had = earlier + fragments;
        self.next = self.next.or_else(|| (had < share).then_some((image, had)));
    }

    /// Ends a poll. Returns the image at which the next one has to begin.
    #[inline]
    pub(super) fn end_poll(&mut self) -> Option<CorrelationId> {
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
    fn nobody_has_the_turn_after_a_poll_in_which_nothing_had_to_wait() {
        let mut turn = Turn::default();
        turn.on_waiting(CorrelationId(7), 0, 2);
        assert_eq!(turn.end_poll(), Some(CorrelationId(7)));
        assert!(turn.is_of(CorrelationId(7)) && !turn.is_of(CorrelationId(8)));
        assert_eq!(turn.end_poll(), None);
    }
}
