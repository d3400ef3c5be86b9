//! Decides when a client may send unanswered messages again.
//!
//! The stream to a leader loses nothing, so a repetition helps only if the service could not send
//! its answer. If the cluster is merely slow, repetitions make it slower.

use runtime::{Nanos, Work};

use super::{Numbered, Stage, allow_batches};
use crate::client::{ClusterClient, allows_batches};
use crate::session_loop::Messages;

/// While repetitions bring no answer, the time between them doubles this many times.
const DOUBLINGS_MAX: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct Resends {
    /// The start of the window at the last look.
    window_start: i64,
    doublings: u32,
}

impl Messages for Numbered {
    fn on_new_leader(&mut self, cluster: &ClusterClient, _: bool) {
        Self::on_new_leader(self);
        self.attach_to(cluster.attachable_session_id());
        allow_batches(self, allows_batches(cluster));
        self.resends = Resends::default();
    }

    fn send_due(&mut self, now: Nanos, offer: impl FnMut(&[u8]) -> bool) -> Work {
        if self.resends.window_start != self.window_start {
            self.resends = Resends { window_start: self.window_start, doublings: 0 };
            self.resends_from = now + self.resend_after;
        }
        let is_overdue =
            self.next_deadline() <= now && !matches!(self.stage, Stage::Opening { .. });
        if is_overdue && self.resends.doublings > 0 && self.too_long.is_empty() {
            // Copies of the whole window would pile up in front of other clients' messages. The
            // answer to the oldest message shows when a repetition of the rest is of use.
            let later = self.entries.iter_mut().take(self.sent_count).skip(1);
            later.for_each(|entry| entry.sent_at = now);
        }
        let sent = self.poll_send(now, offer);
        if is_overdue && self.next_deadline() > now {
            self.resends.doublings = DOUBLINGS_MAX.min(self.resends.doublings + 1);
            let interval = self.resend_after.0.saturating_mul(1 << self.resends.doublings);
            self.resends_from = now + Nanos(interval);
        }
        Work::done(sent).due(self.next_deadline())
    }
}

#[cfg(test)]
mod tests {
    use wire::numbered::EpochOpened;

    use super::*;

    #[test]
    fn the_window_is_repeated_once_and_then_only_its_oldest_message_until_that_is_answered() {
        let mut numbered = Numbered::new(7, 64, Nanos(100));
        let opened =
            EpochOpened { client: 7, current: 0, epoch: 1, first: 1, earlier: 0, executed: 0 };
        numbered.on_message(&opened.encode());
        (0..5).for_each(|_| assert!(numbered.submit(b"a").is_ok()));
        let sent = |numbered: &mut Numbered, now| {
            let mut count = 0;
            let _ = numbered.send_due(Nanos(now), |_| {
                count += 1;
                true
            });
            count
        };
        assert_eq!([0, 100, 300, 700, 1_100].map(|now| sent(&mut numbered, now)), [5, 5, 1, 1, 1]);
        numbered.on_executed(1, b"");
        assert_eq!([1_110, 1_210].map(|now| sent(&mut numbered, now)), [0, 4]);
    }
}
