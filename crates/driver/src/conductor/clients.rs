//! Registers the driver's clients. Removes those that have closed or died, with their resources.

use wire::control::{ClientId, CorrelationId, Event};
use wire::counters::{ClientHeartbeatKey, CounterId, CounterTypeId, Label, SystemCounter};

use memory::counters::CounterReader;

use super::Conductor;
use super::proxy::CounterOwnership;
use crate::refusal::Refusal;
use runtime::Now;
use runtime::liveness::LivenessTracker;

/// A registered client.
pub(crate) struct ClientRecord {
    /// Epoch milliseconds of the client's last heartbeat. Written by the client, and by the
    /// conductor on keepalive commands.
    heartbeat: CounterReader,
    liveness: LivenessTracker,
    /// Whether the client has sent the command to close.
    is_closed: bool,
}

/// A counter that a client added.
pub(crate) struct CounterLink {
    pub(crate) client_id: i64,
    pub(crate) id: CounterId,
}

impl Conductor {
    /// Registers a client and allocates its heartbeat counter. Called for each command that adds a
    /// resource. Does nothing if the client is registered already.
    pub(super) fn register_client(&mut self, client_id: i64) -> Result<(), Refusal> {
        if self.clients.contains_key(&client_id) {
            return Ok(());
        }
        let key = ClientHeartbeatKey { client_id }.encode();
        let label = Label::of_client_heartbeat(client_id);
        let ownership =
            CounterOwnership { registration_id: client_id, owner: client_id, reference: 0 };
        let value = self.proxy.epoch_ms;
        let counter = self.proxy.allocate(
            CounterTypeId::CLIENT_HEARTBEAT,
            key.as_bytes(),
            label.as_str(),
            ownership,
            value,
        )?;
        let counter_id = counter.id();
        let (heartbeat, liveness) = (counter.reader(), LivenessTracker::new());
        self.clients.insert(client_id, ClientRecord { heartbeat, liveness, is_closed: false });
        let correlation_id = CorrelationId(client_id);
        // Sends the client the id of its heartbeat counter. As in Aeron, the correlation id of the
        // event is the client id.
        self.proxy.send(&Event::CounterReady { correlation_id, counter_id });
        Ok(())
    }

    /// Handles a keepalive command. Clients of old Aeron versions send it, as they do not write to
    /// their heartbeat counter.
    pub(super) fn on_keepalive(&mut self, client_id: i64) {
        let Some(client) = self.clients.get(&client_id) else { return };
        if let Ok(mut counter) = self.proxy.counters.writer(client.heartbeat.id()) {
            counter.set_release(self.proxy.epoch_ms);
        }
    }

    /// Handles the command with which a client closes. Its resources are removed at once, because
    /// the client may be a cluster's consensus module: a clustered service that starts now must not
    /// find the counters of a module that has ended.
    pub(super) fn on_client_close(&mut self, client_id: i64, now: Now) {
        if let Some(client) = self.clients.get_mut(&client_id) {
            client.is_closed = true;
        }
        self.remove_client(client_id, now);
    }

    /// Removes clients whose heartbeat has not changed for the client liveness timeout.
    ///
    /// When a client closes, Aeron's driver sets the client's heartbeat to 0, and removes the
    /// client later. This driver removes the client at once, so a heartbeat of 0 has no special
    /// meaning here.
    pub(super) fn check_clients(&mut self, now: Now) {
        let timeout = self.config.timeouts.client_liveness;
        let mut timed_out = Vec::new();
        for (&client_id, client) in &mut self.clients {
            if client.liveness.age(client.heartbeat.get(), now.mono) > timeout {
                timed_out.push(client_id);
            }
        }
        for client_id in timed_out {
            self.remove_client(client_id, now);
        }
    }

    fn remove_client(&mut self, client_id: i64, now: Now) {
        self.deferred_commands.remove_client(client_id);
        let Some(client) = self.clients.remove(&client_id) else { return };
        if !client.is_closed {
            self.proxy.system.increment(SystemCounter::ClientTimeouts);
            self.proxy.send(&Event::ClientTimedOut { client_id: ClientId(client_id) });
        }
        let heartbeat = client.heartbeat.id();
        self.proxy.send(&Event::UnavailableCounter {
            registration_id: CorrelationId(client_id),
            counter_id: heartbeat,
        });
        self.remove_resources_of(client_id, now);
        self.proxy.free(heartbeat);
    }

    fn remove_resources_of(&mut self, client_id: i64, now: Now) {
        let links: Vec<i64> =
            matching_ids(&self.publication_links, |link| link.client_id == client_id);
        // Other clients may still use the publications.
        let revoke = false;
        for registration_id in links {
            self.unlink_publication(registration_id, revoke, now);
        }
        let subscriptions =
            matching_ids(&self.subscriptions, |record| record.client_id == client_id);
        for registration_id in subscriptions {
            self.drop_subscription(registration_id);
        }
        for registration_id in matching_ids(&self.counter_links, |link| link.client_id == client_id)
        {
            self.drop_counter(registration_id);
        }
    }
}

fn matching_ids<T>(
    all: &std::collections::BTreeMap<i64, T>,
    is_match: impl Fn(&T) -> bool,
) -> Vec<i64> {
    all.iter().filter(|(_, value)| is_match(value)).map(|(id, _)| *id).collect()
}
