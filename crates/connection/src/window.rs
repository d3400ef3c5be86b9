//! [`Window`]: decides how many messages of a connection may be unfinished.
//!
//! A fast caller needs a window of its rate times the latency. More only fills queues, in which the
//! messages of other clients wait too. So an automatic window times one message after the other.
//! It doubles while callers fill it and answers are quick, and shrinks while they are slow.

use runtime::Nanos;
use wire::numbered::window::{NARROW_WINDOW, WIDE_WINDOW};

/// Largest window, once the service has said that it stores so many answers for one client.
pub(crate) const WINDOW_MAX: usize = WIDE_WINDOW;
/// Smallest automatic window.
const AUTOMATIC_MIN: usize = 64;
/// Beyond [`AUTOMATIC_MIN`], the messages or the answers of a window have at most this many bytes,
/// and a wide window has as many more as it has more messages.
const BYTES_MAX: usize = 512 << 10;
/// The messages may have more if the cluster is far: this much for each millisecond that its
/// quickest answer took. The answers may not, because each member stores them.
const BYTES_PER_MILLI: usize = 128 << 10;
const FAR_BYTES_MAX: usize = 4 << 20;
/// An answer is slow if it takes this much longer than twice the quickest one.
const QUEUE_TIME_MAX: Nanos = Nanos::from_millis(10);
/// After a refusal, the window does not grow for this long.
const REFUSAL_MEMORY: Nanos = Nanos::from_secs(10);

pub(crate) struct Window {
    size: usize,
    /// How many answers the service stores, as far as that is known.
    limit: usize,
    /// `None` if the user has chosen the size.
    automatic: Option<Automatic>,
}

struct Automatic {
    /// How many messages have to finish until the timed one has, and when that one was sent.
    timed: Option<(usize, Nanos)>,
    /// Most unfinished messages since the timed one was sent.
    unfinished_max: usize,
    /// The largest window for the messages and answers since the last timed message has finished.
    size_max: usize,
    message_bytes_max: usize,
    quickest: Nanos,
    grows_from: Nanos,
}

impl Window {
    /// An automatic window if `size` is `None`.
    pub(crate) fn new(size: Option<usize>) -> Self {
        let automatic = size.is_none().then_some(Automatic {
            timed: None,
            unfinished_max: 0,
            size_max: NARROW_WINDOW,
            message_bytes_max: BYTES_MAX,
            quickest: Nanos::from_secs(1),
            grows_from: Nanos(i64::MIN),
        });
        Self { size: size.unwrap_or(AUTOMATIC_MIN), limit: NARROW_WINDOW, automatic }
    }

    pub(crate) fn size(&self) -> usize {
        self.size.min(self.limit)
    }

    pub(crate) fn set_limit(&mut self, limit: usize) {
        self.limit = limit.clamp(1, WINDOW_MAX);
    }

    pub(crate) fn on_message(&mut self, length: usize) {
        self.fit(length, self.automatic.as_ref().map_or(0, |it| it.message_bytes_max));
    }

    pub(crate) fn on_answer(&mut self, length: usize) {
        self.fit(length, BYTES_MAX);
    }

    #[inline]
    fn fit(&mut self, length: usize, bytes_max: usize) {
        let bytes_max = bytes_max.max(BYTES_MAX * (self.limit / NARROW_WINDOW));
        let is_over = |it: &&mut Automatic| length.saturating_mul(it.size_max) > bytes_max;
        if let Some(automatic) = self.automatic.as_mut().filter(is_over) {
            automatic.size_max = (bytes_max / length).max(AUTOMATIC_MIN);
            self.size = self.size.min(automatic.size_max);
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
        let size_max = std::mem::replace(&mut automatic.size_max, self.limit.max(AUTOMATIC_MIN));
        self.size = self.size.clamp(AUTOMATIC_MIN, size_max);
        let millis = usize::try_from(automatic.quickest.as_millis()).unwrap_or(0);
        automatic.message_bytes_max = (millis * BYTES_PER_MILLI).clamp(BYTES_MAX, FAR_BYTES_MAX);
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends up to `wanted` messages of 100 bytes at once, which are answered after `micros`.
    fn round(window: &mut Window, wanted: usize, micros: i64) -> usize {
        let count = wanted.min(window.size());
        window.on_message(100);
        window.on_sent(count, Nanos(0));
        (0..count).for_each(|_| window.on_finished(Nanos::from_micros(micros)));
        window.size()
    }

    fn largest() -> Window {
        let mut window = Window::new(None);
        assert_eq!([0; 7].map(|_| round(&mut window, 10_000, 500))[6], NARROW_WINDOW);
        window
    }

    #[test]
    fn the_window_grows_only_as_far_as_callers_fill_it() {
        let mut window = Window::new(None);
        assert_eq!([0; 4].map(|_| round(&mut window, 200, 500)), [128, 256, 512, 512]);
    }

    #[test]
    fn only_the_word_of_the_service_makes_a_window_wide() {
        for mut window in [largest(), Window::new(Some(WINDOW_MAX))] {
            assert_eq!(round(&mut window, 20_000, 500), NARROW_WINDOW);
            window.set_limit(WIDE_WINDOW);
            assert_eq!([0; 3].map(|_| round(&mut window, 20_000, 500))[2], WIDE_WINDOW);
        }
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
    fn only_the_bytes_of_messages_follow_the_distance() {
        for (micros, answer, expected) in
            [(500, 8, 256), (16_000, 8, 1_024), (300_000, 8, 2_048), (300_000, 2_048, 256)]
        {
            let mut window = Window::new(None);
            for _ in 0..8 {
                window.on_message(2_048);
                window.on_answer(answer);
                round(&mut window, 10_000, micros);
            }
            assert_eq!(window.size(), expected, "{micros} us, answers of {answer}");
        }
    }

    #[test]
    fn a_long_message_shrinks_the_window_at_once() {
        let mut window = largest();
        window.on_message(1 << 20);
        assert_eq!(window.size(), AUTOMATIC_MIN);
    }

    #[test]
    fn the_refusals_of_one_window_halve_it_once_and_end_its_growth() {
        let mut window = largest();
        (0..100).for_each(|_| window.on_refused(Nanos(0)));
        assert_eq!(round(&mut window, 10_000, 500), NARROW_WINDOW / 2);
    }

    #[test]
    fn a_chosen_size_never_changes() {
        let mut window = Window::new(Some(1_000));
        window.on_message(1 << 20);
        window.on_refused(Nanos(0));
        assert_eq!([500, 50_000].map(|it| round(&mut window, 10_000, it)), [1_000; 2]);
    }
}
