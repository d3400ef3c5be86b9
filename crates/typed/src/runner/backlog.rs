//! [`Backlog`]: the plain messages that their clients cannot take yet.

use std::collections::{BTreeMap, VecDeque};

use cluster_service::library::{add_to_counter, drop_session, take_dropped};
use cluster_service::{Cluster, ClusterSessionId, SendError};
use runtime::{Nanos, Work};
use wire::counters::table::service::CLOSED_SESSIONS;

/// Beyond this, the session with the most waiting bytes is closed.
const BYTES_MAX: usize = 64 << 20;
/// What a waiting message takes besides its bytes.
const OVERHEAD_BYTES: usize = 32;
const RETRY_INTERVAL: Nanos = Nanos::from_millis(1);

/// A plain client repeats nothing, so it must get each message of a leader or lose its session.
/// Only the leader has a backlog, which is no part of the state.
#[derive(Default)]
pub(super) struct Backlog {
    /// One for each session that was sent a message.
    queues: BTreeMap<ClusterSessionId, Queue>,
    bytes: usize,
}

#[derive(Default)]
struct Queue {
    messages: VecDeque<Box<[u8]>>,
    bytes: usize,
    /// Set once a message is dropped. No later one may follow the gap.
    is_closing: bool,
}

impl Backlog {
    /// Sends no empty message.
    #[inline]
    pub(super) fn send(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        message: &[u8],
    ) {
        if message.is_empty() {
            return;
        }
        self.close_dropped(cluster);
        let result = match self.queues.entry(session).or_default() {
            queue if queue.is_closing || queue.bytes > 0 => Err(SendError::BackPressured),
            _ => cluster.send(session, message),
        };
        match result {
            Ok(()) => {}
            Err(SendError::UnknownSession(_)) => self.forget(session),
            Err(_) => self.keep(cluster, session, message),
        }
    }

    #[inline]
    fn close_dropped(&mut self, cluster: &mut Cluster<'_>) {
        while let Some(session) = take_dropped(cluster) {
            if self.queues.contains_key(&session) {
                self.close(cluster, session);
            }
        }
    }

    #[cold]
    fn keep(&mut self, cluster: &mut Cluster<'_>, session: ClusterSessionId, message: &[u8]) {
        let queue = self.queues.entry(session).or_default();
        if queue.is_closing {
            // The request is lost if the leader has changed meanwhile.
            return drop_session(cluster, session);
        }
        queue.messages.push_back(message.into());
        queue.bytes += OVERHEAD_BYTES + message.len();
        self.bytes += OVERHEAD_BYTES + message.len();
        if let Err(SendError::TooLong { .. }) = queue.flush(cluster, session, &mut self.bytes) {
            self.close(cluster, session);
        } else if self.bytes > BYTES_MAX {
            let longest = self.queues.iter().max_by_key(|it| it.1.bytes);
            self.close(cluster, longest.map_or(session, |it| *it.0));
        }
    }

    fn close(&mut self, cluster: &mut Cluster<'_>, session: ClusterSessionId) {
        self.forget(session);
        self.queues.insert(session, Queue { is_closing: true, ..Queue::default() });
        add_to_counter(cluster, CLOSED_SESSIONS, 1);
        drop_session(cluster, session);
    }

    pub(super) fn forget(&mut self, session: ClusterSessionId) {
        self.bytes -= self.queues.remove(&session).map_or(0, |it| it.bytes);
    }

    /// Sends what the clients can take now.
    pub(super) fn flush(&mut self, cluster: &mut Cluster<'_>, now: Nanos) -> Work {
        self.close_dropped(cluster);
        if self.bytes == 0 {
            return Work::NONE;
        }
        let (before, mut undeliverable) = (self.bytes, Vec::new());
        for (session, queue) in &mut self.queues {
            if let Err(SendError::TooLong { .. }) = queue.flush(cluster, *session, &mut self.bytes)
            {
                undeliverable.push(*session);
            }
        }
        undeliverable.into_iter().for_each(|it| self.close(cluster, it));
        Work::done(usize::from(self.bytes < before)).due(now + RETRY_INTERVAL)
    }
}

impl Queue {
    fn flush(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        all_bytes: &mut usize,
    ) -> Result<(), SendError> {
        while let Some(message) = self.messages.front() {
            cluster.send(session, message)?;
            self.bytes -= OVERHEAD_BYTES + message.len();
            *all_bytes -= OVERHEAD_BYTES + message.len();
            self.messages.pop_front();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use cluster_service::TimeUnit;
    use cluster_service::cluster::{Egress, Event, Gauges};
    use cluster_service::requests::Requests;
    use wire::cluster::Role;
    use wire::position::Position;

    use super::*;

    const SESSIONS: [ClusterSessionId; 2] = [ClusterSessionId(0), ClusterSessionId(1)];

    /// For each session: how many more messages it takes, and the first bytes of those so far.
    #[derive(Default)]
    struct Clients([(usize, Vec<u8>); 2]);

    impl Egress for Clients {
        fn send(&mut self, session: ClusterSessionId, parts: &[&[u8]]) -> Result<(), SendError> {
            let ((room, received), length) = (&mut self.0[session.0 as usize], parts[0].len());
            if length > 1 << 20 {
                return Err(SendError::TooLong { length, longest: 1 << 20 });
            }
            *room = room.checked_sub(1).ok_or(SendError::BackPressured)?;
            received.push(parts[0][0]);
            Ok(())
        }

        fn sessions(&self) -> &[ClusterSessionId] {
            &SESSIONS
        }

        fn principal(&self, _: ClusterSessionId) -> Option<&[u8]> {
            None
        }
    }

    /// Returns whether a session is to be closed.
    fn on_leader(clients: &mut Clients, call: impl FnOnce(&mut Cluster<'_>)) -> bool {
        let event = Event {
            time: 0,
            time_unit: TimeUnit::Millis,
            position: Position(0),
            leadership_term_id: 0,
            role: Role::Leader,
            member_id: 0,
            service_id: 0,
        };
        let (mut requests, mut gauges) = (Requests::default(), Gauges::default());
        call(&mut Cluster::new(&event, &mut requests, clients, &mut gauges, &mut None));
        requests.drain(|request, _| {
            let id = i64::from_le_bytes(*request.last_chunk().unwrap());
            assert!(id < 0, "the other members would not know of the request");
            true
        }) > 0
    }

    #[test]
    fn a_slow_client_gets_all_in_order_and_one_that_never_reads_is_closed_alone() {
        let (mut backlog, mut clients) = (Backlog::default(), Clients::default());
        assert!(!on_leader(&mut clients, |it| backlog.send(it, SESSIONS[0], &[1])));
        let closes = |_| on_leader(&mut clients, |it| backlog.send(it, SESSIONS[1], &[9; 1 << 20]));
        assert_eq!((0..64).position(closes), Some(63));
        clients.0.iter_mut().for_each(|it| it.0 = 9);
        on_leader(&mut clients, |cluster| {
            SESSIONS.iter().for_each(|it| backlog.send(cluster, *it, &[2]));
            let _ = backlog.flush(cluster, Nanos(0));
        });
        assert_eq!((clients.0.map(|it| it.1), backlog.bytes), ([vec![1, 2], vec![]], 0));
    }

    #[test]
    fn a_message_that_is_too_long_closes_its_session() {
        let (mut backlog, long) = (Backlog::default(), vec![0; 2 << 20]);
        let mut clients = Clients::default();
        assert!(on_leader(&mut clients, |it| backlog.send(it, SESSIONS[0], &long)));

        // Also behind another one, and although no further event comes.
        for message in [&[1][..], &long] {
            assert!(!on_leader(&mut clients, |it| backlog.send(it, SESSIONS[1], message)));
        }
        clients.0[1].0 = 1;
        assert!(on_leader(&mut clients, |it| _ = backlog.flush(it, Nanos(0))));
        assert_eq!(clients.0[1].1, [1]);
    }
}
