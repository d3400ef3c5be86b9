//! Decides when a client may send unanswered messages again.
//!
//! The stream to a leader loses nothing, so a repetition helps only if the service could not send
//! its answer. If the cluster is merely slow, repetitions make it slower.

use runtime::{Nanos, Work};

use super::{Numbered, Stage};
use crate::ClusterClient;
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
        self.allow_batches(cluster.allows_batches());
        self.resends = Resends::default();
    }

    fn send_due(&mut self, now: Nanos, offer: impl FnMut(&[u8]) -> bool) -> Work {
        if self.resends.window_start != self.window_start {
            self.resends = Resends { window_start: self.window_start, doublings: 0 };
            self.postpone_resends(now + self.resend_after);
        }
        let is_overdue =
            self.next_deadline() <= now && !matches!(self.stage, Stage::Opening { .. });
        let sent = self.poll_send(now, offer);
        if is_overdue && self.next_deadline() > now {
            self.resends.doublings = DOUBLINGS_MAX.min(self.resends.doublings + 1);
            let interval = self.resend_after.0.saturating_mul(1 << self.resends.doublings);
            self.postpone_resends(now + Nanos(interval));
        }
        Work::done(sent).due(self.next_deadline())
    }
}
