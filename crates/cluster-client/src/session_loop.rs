//! [`SessionLoop`]: keeps a session open, and sends what is due to each new leader.
//! [`ExactlyOnce`](crate::ExactlyOnce) and the connections of the crate `connection` both run it.

use runtime::{Nanos, Now, Work};

use crate::client::ClusterClient;
use crate::error::{OfferError, SessionError};
use crate::session::Session;

/// Time until a message is offered again after back pressure. It grows to a quarter of the time
/// that the back pressure has lasted, so that waiting clients leave the cores to the members.
const BACK_PRESSURE_INTERVAL: Nanos = Nanos::from_millis(1);
const BACK_PRESSURE_INTERVAL_MAX: Nanos = Nanos::from_millis(100);

/// The messages of a client, which outlive its sessions.
pub trait Messages {
    /// Called before the first message of each session and of each leadership term.
    fn on_new_leader(&mut self, cluster: &ClusterClient, is_new_session: bool);

    /// Offers the messages that are due, until `offer` returns false.
    fn send_due(&mut self, now: Nanos, offer: impl FnMut(&[u8]) -> bool) -> Work;
}

/// The cluster has lowered its limit since a message was accepted. The lengths include all headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("message of {length} bytes exceeds the limit of {max}")]
pub struct LimitLowered {
    pub(crate) length: usize,
    pub(crate) max: usize,
}

/// The sessions of one client. Each pass calls `keep_open`, polls `cluster`, and calls `send`.
pub struct SessionLoop {
    /// The current session.
    pub cluster: ClusterClient,
    reconnect_after: Nanos,
    /// When to request the next session; `None` while a session is open or being opened.
    reconnect_at: Option<Nanos>,
    /// The leadership term in which the current session has sent last.
    leadership_term_id: Option<i64>,
    back_pressure: BackPressure,
}

impl SessionLoop {
    /// Requests a new session `reconnect_after` the loss of one.
    #[must_use]
    pub const fn new(cluster: ClusterClient, reconnect_after: Nanos) -> Self {
        let back_pressure = BackPressure { since: None };
        Self {
            cluster,
            reconnect_after,
            reconnect_at: None,
            leadership_term_id: None,
            back_pressure,
        }
    }

    pub(crate) fn replace_cluster(&mut self, cluster: ClusterClient) -> ClusterClient {
        std::mem::replace(self, Self::new(cluster, self.reconnect_after)).cluster
    }

    /// Whether a leader is connected, and has not been silent for too long.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.cluster.open_session().is_some_and(Session::is_sound)
    }

    /// Calls `on_loss` once for each session that is lost or cannot be opened.
    ///
    /// # Errors
    /// A new session of this `cluster` would end with the same error.
    pub fn keep_open(
        &mut self,
        now: Now,
        on_loss: impl FnOnce(SessionError),
    ) -> Result<Work, SessionError> {
        let result = self.cluster.do_work(now);
        self.leadership_term_id.take_if(|_| self.cluster.session_id().is_none());
        let error = match result {
            Err(error) if !is_permanent(&error) => error,
            result => return result,
        };
        match self.reconnect_at {
            Some(at) if now.mono < at => return Ok(Work::NONE.due(at)),
            Some(_) => {
                self.reconnect_at = None;
                self.cluster.reconnect(now);
            }
            None => {
                self.reconnect_at = Some(now.mono + self.reconnect_after);
                on_loss(error);
            }
        }
        Ok(Work::done(1))
    }

    /// Sends the messages that are due, if a leader is connected. If one is too long for the term
    /// buffers of the ingress, opens a new session with longer ones.
    ///
    /// # Errors
    /// That would not help. The message cannot be discarded either: it may have been executed, or
    /// the application may have stored the numbers of later messages.
    #[inline]
    pub fn send(&mut self, messages: &mut impl Messages, now: Now) -> Result<Work, LimitLowered> {
        let cluster = &mut self.cluster;
        if !cluster.is_connected() {
            return Ok(Work::NONE);
        }
        let last = std::mem::replace(&mut self.leadership_term_id, cluster.leadership_term_id());
        if last != self.leadership_term_id {
            messages.on_new_leader(cluster, last.is_none());
        }
        let mut refusal = None;
        let work = messages.send_due(now.mono, |message| {
            refusal = cluster.offer(message).err();
            refusal.is_none()
        });
        if let Some(OfferError::MessageTooLong { length, max }) = refusal {
            let has_reconnected = cluster.reconnect_with_longer_terms(length, now);
            return if has_reconnected {
                Ok(Work::done(1))
            } else {
                Err(LimitLowered { length, max })
            };
        }
        Ok(self.back_pressure.after(work, refusal.is_some(), now.mono))
    }
}

struct BackPressure {
    /// Since when all offers are refused.
    since: Option<Nanos>,
}

impl BackPressure {
    /// If the last offer was refused, replaces the deadline of `work`, which may have passed.
    #[inline]
    fn after(&mut self, work: Work, is_refused: bool, now: Nanos) -> Work {
        self.since.take_if(|_| !is_refused || work.done > 0);
        if !is_refused {
            return work;
        }
        let lasted = now - *self.since.get_or_insert(now);
        let interval =
            Nanos(lasted.0 / 4).clamp(BACK_PRESSURE_INTERVAL, BACK_PRESSURE_INTERVAL_MAX);
        Work::done(work.done).due(now + interval)
    }
}

/// Whether a new session would end with the same error.
fn is_permanent(error: &SessionError) -> bool {
    match error {
        SessionError::AuthenticationRejected { .. }
        | SessionError::Endpoints { .. }
        | SessionError::Channel { .. }
        | SessionError::Client(_)
        | SessionError::Closed => true,
        SessionError::ConnectTimeout { .. }
        | SessionError::Refused { .. }
        | SessionError::Egress(_)
        | SessionError::NewLeaderTimeout { .. }
        | SessionError::NewLeaderUnreachable { .. }
        | SessionError::ClosedByCluster { .. }
        | SessionError::PositionsUsedUp => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offers_become_rare_while_back_pressure_lasts_and_frequent_once_one_is_taken() {
        let (mut back_pressure, mut now, mut passes) = (BackPressure { since: None }, Nanos(0), 0);
        while now < Nanos::from_secs(10) {
            now = back_pressure.after(Work::NONE, true, now).next_deadline;
            passes += 1;
        }
        assert!((100..130).contains(&passes), "{passes}");
        let work = back_pressure.after(Work::done(1), true, now);
        assert_eq!((work.done, work.next_deadline), (1, now + BACK_PRESSURE_INTERVAL));
    }
}
