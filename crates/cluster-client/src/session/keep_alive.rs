//! Keeps the cluster from closing a session that has nothing to send.

use runtime::{Nanos, Now};
use wire::cluster::ingress::SessionKeepAlive;
use wire::message::Message;

use super::{Session, State};

impl Session {
    /// Sends a keep-alive if one is due; returns the number of messages sent.
    pub(super) fn keep_alive(&mut self, now: Now) -> usize {
        if now.mono < self.next_keep_alive {
            return 0;
        }
        let (State::Connected(publication) | State::Paused(publication)) = &mut self.state else {
            return 0;
        };
        match publication.offer(&encode_keep_alive(self.leadership_term_id, self.id)) {
            Ok(_) => {
                self.next_keep_alive = next_keep_alive(self.keep_alive_interval, now);
                1
            }
            Err(error) => {
                // A deadline in the past would keep the caller's thread from sleeping.
                self.next_keep_alive = now.mono + Nanos(self.keep_alive_interval.0 / 20);
                self.on_offer_error(&error);
                0
            }
        }
    }
}

/// Keep-alives are sent at multiples of a tenth of their interval on the wall clock. Those of
/// many idle clients then arrive in groups, each of which wakes the leader once.
fn next_keep_alive(interval: Nanos, now: Now) -> Nanos {
    now.mono + interval - Nanos(now.epoch.0.rem_euclid((interval.0 / 10).max(1)))
}

pub(super) fn encode_keep_alive(leadership_term_id: i64, cluster_session_id: i64) -> [u8; 24] {
    let mut bytes = [0; 24];
    let result = SessionKeepAlive { leadership_term_id, cluster_session_id }.encode(&mut bytes);
    assert!(result.is_ok(), "cannot encode a keep-alive: {result:?}");
    bytes
}
