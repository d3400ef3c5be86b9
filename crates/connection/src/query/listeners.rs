//! [`Listeners`]: receives the datagrams of the subscriptions by multicast.

use std::collections::BTreeMap;

use runtime::multicast::Group;
use runtime::network::{Network, Socket};
use runtime::{Nanos, Work};

use super::table::{QueryResult, QueryTable};
use crate::ConnectionError;

/// After this time without a datagram, a subscriber reads the feed. It is three heartbeats.
const SILENCE: Nanos = Nanos::from_millis(300);
const DATAGRAM_LIMIT: usize = 64;

#[derive(Default)]
pub(crate) struct Listeners {
    /// By the id of their subscription.
    all: BTreeMap<u64, Listener>,
    received: Vec<(u64, QueryResult)>,
}

struct Listener {
    socket: Box<dyn Socket>,
    /// [`Nanos::MAX`] once the subscriber is told.
    silent_at: Nanos,
}

impl Listeners {
    #[inline]
    pub(crate) fn poll(&mut self, table: &QueryTable, network: &dyn Network, now: Nanos) -> Work {
        if let Some(groups) = table.changed_groups() {
            self.join(groups, network);
        }
        let mut work = Work::NONE;
        for (&id, Listener { socket, silent_at }) in &mut self.all {
            // After an error the group is silent.
            let count = socket.receive(DATAGRAM_LIMIT, &mut |datagram| {
                self.received.push((id, Ok(datagram.bytes.to_vec())));
            });
            if count.is_ok_and(|it| it > 0) {
                *silent_at = now + SILENCE;
            } else if now >= *silent_at {
                *silent_at = Nanos::MAX;
                self.received.push((id, Ok(Vec::new())));
            }
            work = work.due(*silent_at);
        }
        work.done = self.received.len();
        if work.done > 0 {
            table.push(self.received.drain(..));
        }
        work
    }

    fn join(&mut self, mut groups: BTreeMap<u64, Group>, network: &dyn Network) {
        self.all.retain(|id, _| groups.remove(id).is_some());
        for (id, group) in groups {
            match group.join(network) {
                Ok(socket) => _ = self.all.insert(id, Listener { socket, silent_at: Nanos::MAX }),
                Err(error) => {
                    let error = ConnectionError::Failed(format!("multicast={group}: {error}"));
                    self.received.push((id, Err(error)));
                }
            }
        }
    }
}
