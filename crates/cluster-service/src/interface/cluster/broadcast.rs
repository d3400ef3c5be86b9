//! Sends one message to many sessions.

use wire::counters::table::service::DROPPED_BROADCASTS;

use super::Cluster;
use super::library::add_to_counter;
use crate::interface::service::ClusterSessionId;

impl Cluster<'_> {
    /// Sends a message to each of these sessions. Returns how many of them did not get it because
    /// of a [`SendError`](super::SendError), and adds that number to the counter "Service dropped
    /// broadcast count". A slow client loses the message, and does not delay the others.
    ///
    /// The result differs between members, so the service's state must not depend on it.
    pub fn send_to(
        &mut self,
        sessions: impl IntoIterator<Item = ClusterSessionId>,
        message: &[u8],
    ) -> usize {
        let dropped = sessions.into_iter().filter(|&it| self.send(it, message).is_err()).count();
        add_to_counter(self, DROPPED_BROADCASTS, dropped);
        dropped
    }

    /// Like [`Cluster::send_to`], for all open sessions.
    pub fn send_to_all(&mut self, message: &[u8]) -> usize {
        let indexes = 0..self.sessions().len();
        let dropped =
            indexes.filter(|&index| self.send(self.sessions()[index], message).is_err()).count();
        add_to_counter(self, DROPPED_BROADCASTS, dropped);
        dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::test_handle::TestHandle;

    #[test]
    fn slow_and_closed_sessions_are_counted_and_the_others_get_the_message() {
        let mut handle = TestHandle::with_sessions(&[1, 2, 3]);
        assert_eq!(handle.cluster_at(0).send_to_all(b"price"), 0);
        assert_eq!(handle.gauges.iter().len(), 0);
        handle.clients.slow.push(ClusterSessionId(2));
        assert_eq!(handle.cluster_at(0).send_to_all(b"price"), 1);
        assert_eq!(handle.cluster_at(0).send_to([9, 2, 3].map(ClusterSessionId), b"price"), 2);
        let sessions: Vec<_> = handle.clients.sent.iter().map(|(session, _)| session.0).collect();
        assert_eq!(sessions, [1, 2, 3, 1, 3, 3]);
        let counters: Vec<_> = handle.gauges.iter().collect();
        assert_eq!(counters, [(942, "Service dropped broadcast count", 3)]);
    }
}
