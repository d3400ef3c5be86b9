//! Watches whether the leader reads what the client sends.
//!
//! Messages from the leader do not show that: it may send some although it hears nothing, and a
//! service need not answer. But the limit of the driver's sender is the position up to which the
//! leader has read, plus the leader's receiver window.

use client::{ExclusivePublication, Handle};
use memory::counters::CounterReader;
use runtime::Nanos;
use wire::counters::CounterTypeId;

use super::patience::Patience;

/// The sender's limit of a publication; `None` for IPC.
pub(super) fn sender_limit(
    publication: &ExclusivePublication,
    handle: &Handle,
) -> Option<CounterReader> {
    let (counters, id) = (handle.counters(), publication.original_registration_id());
    counters.reader(counters.find(CounterTypeId::SENDER_LIMIT, id.0)?).ok()
}

/// The acknowledgements of one ingress publication.
pub(super) struct Delivery {
    pub(super) patience: Patience,
    limit: i64,
    /// The largest lead of the limit over the publication. It equals the receiver window once the
    /// leader has been seen to have read everything.
    window: i64,
    /// The position after the last message. Keep-alives do not count, so idle clients never ask.
    awaited: Option<i64>,
    /// False if the leader acknowledges only each quarter of its window, as it does to a client
    /// that does not greet.
    is_prompt: bool,
}

impl Delivery {
    pub(super) const NEW: Self = Self {
        patience: Patience::FOR_ACKNOWLEDGEMENTS,
        limit: 0,
        window: 0,
        awaited: None,
        is_prompt: true,
    };

    /// Called in each pass, with the position of the publication and the limit of its sender.
    #[inline]
    pub(super) fn observe(&mut self, (position, limit): (i64, i64), has_offered: bool, now: Nanos) {
        self.window = self.window.max(limit - position);
        if limit > self.limit {
            self.is_prompt |= limit - self.limit < self.window / 4;
            self.limit = limit;
            self.patience.on_sign(now);
        }
        let awaited = if has_offered { Some(position) } else { self.awaited };
        self.awaited = awaited.filter(|&it| self.is_prompt && it > limit - self.window);
        if self.awaited.is_some() {
            self.patience.expect_sign(now);
        }
    }

    /// The leader is reachable. If an acknowledgement is overdue nevertheless, the leader sends
    /// them rarely, or its window has shrunk.
    pub(super) fn on_needless_inquiry(&mut self, now: Nanos) {
        if now >= self.patience.ends_at {
            (self.is_prompt, self.window) = (false, 0);
            self.patience.on_sign(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::patience::{INGRESS_PATIENCE_MAX, PATIENCE_MIN};
    use super::*;

    /// The remaining patience, once `read` of `sent` bytes are acknowledged at this second.
    fn patience(it: &mut Delivery, [sent, read, second]: [i64; 3], offers: bool) -> Option<Nanos> {
        let now = Nanos::from_secs(second);
        it.observe((sent, read + 4_096), offers, now);
        Some(it.patience.ends_at).filter(|at| *at != Nanos::MAX).map(|at| at - now)
    }

    #[test]
    fn the_client_waits_until_its_last_message_is_acknowledged_but_not_for_keep_alives() {
        let delivery = &mut { Delivery::NEW };
        assert_eq!(patience(delivery, [0, 0, 0], false), None);
        assert_eq!(patience(delivery, [128, 0, 0], true), Some(PATIENCE_MIN));
        assert_eq!(patience(delivery, [128, 64, 9], false), Some(INGRESS_PATIENCE_MAX));
        assert_eq!(patience(delivery, [192, 128, 9], false), None);
    }

    #[test]
    fn a_leader_that_acknowledges_rarely_is_asked_once() {
        let delivery = &mut { Delivery::NEW };
        patience(delivery, [0, 0, 0], false);
        patience(delivery, [64, 0, 0], true);
        delivery.on_needless_inquiry(PATIENCE_MIN);
        assert_eq!(patience(delivery, [128, 0, 1], true), None);
        assert_eq!(patience(delivery, [1_280, 1_088, 8], true), None);
        assert_eq!(patience(delivery, [1_536, 1_280, 9], true), Some(PATIENCE_MIN));
    }
}
