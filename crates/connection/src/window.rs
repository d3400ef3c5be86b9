//! [`Window`]: decides how many messages of a connection may be unfinished.
//!
//! A fast caller needs a window of its rate times the latency. More only fills queues, in which the
//! messages of other clients wait too. So an automatic window times one message after the other.
//! It doubles while callers fill it and answers are quick, and shrinks while they are slow.

use runtime::Nanos;

/// Largest window. It equals the default of `DeduplicationLimits::window`, which limits the number
/// of answers that a service stores for one client.
pub(crate) const WINDOW_MAX: usize = 4_096;
/// Smallest automatic window.
const AUTOMATIC_MIN: usize = 64;
/// Beyond [`AUTOMATIC_MIN`], the messages or the answers of a window have at most this many bytes.
const BYTES_MAX: usize = 512 << 10;
/// An answer is slow if it takes this much longer than twice the quickest one.
const QUEUE_TIME_MAX: Nanos = Nanos::from_millis(10);
/// After a refusal, the window does not grow for this long.
const REFUSAL_MEMORY: Nanos = Nanos::from_secs(10);

pub(crate) struct Window {
    size: usize,
    /// `None` if the user has chosen the size.
    automatic: Option<Automatic>,
}

struct Automatic {
    /// How many messages have to finish until the timed one has, and when that one was sent.
    timed: Option<(usize, Nanos)>,
    /// Most unfinished messages since the timed one was sent.
    unfinished_max: usize,
    /// Length of the longest message or answer since the last timed message has finished.
    length_max: usize,
    quickest: Nanos,
    grows_from: Nanos,
}

impl Window {
    /// An automatic window if `size` is `None`.
    pub(crate) fn new(size: Option<usize>) -> Self {
        let automatic = size.is_none().then_some(Automatic {
            timed: None,
            unfinished_max: 0,
            length_max: 0,
            quickest: Nanos::from_secs(1),
            grows_from: Nanos(i64::MIN),
        });
        Self { size: size.unwrap_or(AUTOMATIC_MIN), automatic }
    }

    pub(crate) const fn size(&self) -> usize {
        self.size
    }

    /// A message or an answer has this length.
    pub(crate) fn on_length(&mut self, length: usize) {
        if let Some(automatic) = self.automatic.as_mut().filter(|it| length > it.length_max) {
            automatic.length_max = length;
            self.size = self.size.min(size_for(length));
        }
    }

    /// The worker has taken messages, so that this many are unfinished.
    pub(crate) fn on_sent(&mut self, unfinished: usize, now: Nanos) {
        let Some(automatic) = &mut self.automatic else { return };
        automatic.timed.get_or_insert((unfinished, now));
        automatic.unfinished_max = automatic.unfinished_max.max(unfinished);
    }

    /// A message is finished.
    pub(crate) fn on_finished(&mut self, now: Nanos) {
        let Some(automatic) = &mut self.automatic else { return };
        let is_last = |(left, _): &mut (usize, Nanos)| {
            *left = left.saturating_sub(1);
            *left == 0
        };
        let Some((_, sent_at)) = automatic.timed.take_if(is_last) else { return };
        let latency = now - sent_at;
        automatic.quickest = automatic.quickest.min(latency);
        let was_filled = std::mem::take(&mut automatic.unfinished_max) > self.size / 2;
        if latency > automatic.quickest + automatic.quickest + QUEUE_TIME_MAX {
            self.size -= self.size / 4;
        } else if was_filled && now >= automatic.grows_from {
            self.size *= 2;
        }
        let length_max = std::mem::take(&mut automatic.length_max);
        self.size = self.size.clamp(AUTOMATIC_MIN, size_for(length_max));
    }

    /// The service has asked for messages again. Perhaps it stores fewer answers than the default.
    pub(crate) fn on_refused(&mut self, now: Nanos) {
        let Some(automatic) = &mut self.automatic else { return };
        // One window of messages causes many refusals.
        let is_news = automatic.grows_from <= now + REFUSAL_MEMORY - QUEUE_TIME_MAX;
        if is_news {
            automatic.grows_from = now + REFUSAL_MEMORY;
            self.size = (self.size / 2).max(AUTOMATIC_MIN);
        }
    }
}

/// The largest automatic window for messages of this length.
fn size_for(length: usize) -> usize {
    (BYTES_MAX / length.max(1)).clamp(AUTOMATIC_MIN, WINDOW_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends up to `wanted` messages of 100 bytes at once, which are answered after `micros`.
    fn round(window: &mut Window, wanted: usize, micros: i64) -> usize {
        let count = wanted.min(window.size());
        window.on_length(100);
        window.on_sent(count, Nanos(0));
        (0..count).for_each(|_| window.on_finished(Nanos::from_micros(micros)));
        window.size()
    }

    fn largest() -> Window {
        let mut window = Window::new(None);
        assert_eq!([0; 7].map(|_| round(&mut window, 10_000, 500))[6], WINDOW_MAX);
        window
    }

    #[test]
    fn the_window_grows_only_as_far_as_callers_fill_it() {
        let mut window = Window::new(None);
        assert_eq!([0; 4].map(|_| round(&mut window, 200, 500)), [128, 256, 512, 512]);
    }

    #[test]
    fn the_window_shrinks_while_answers_are_slow() {
        let mut window = largest();
        assert_eq!(round(&mut window, 10_000, 20_000), 3_072);
        assert_eq!([0; 20].map(|_| round(&mut window, 10_000, 20_000))[19], AUTOMATIC_MIN);
    }

    #[test]
    fn a_distant_cluster_does_not_count_as_slow() {
        let mut window = Window::new(None);
        assert_eq!([80_000, 120_000].map(|it| round(&mut window, 10_000, it)), [128, 256]);
    }

    #[test]
    fn a_long_message_shrinks_the_window_at_once() {
        let mut window = largest();
        window.on_length(1 << 20);
        assert_eq!(window.size(), AUTOMATIC_MIN);
    }

    #[test]
    fn the_refusals_of_one_window_halve_it_once_and_end_its_growth() {
        let mut window = largest();
        (0..100).for_each(|_| window.on_refused(Nanos(0)));
        assert_eq!(round(&mut window, 10_000, 500), WINDOW_MAX / 2);
    }

    #[test]
    fn a_chosen_size_never_changes() {
        let mut window = Window::new(Some(1_000));
        window.on_length(1 << 20);
        window.on_refused(Nanos(0));
        assert_eq!([500, 50_000].map(|it| round(&mut window, 10_000, it)), [1_000; 2]);
    }
}
