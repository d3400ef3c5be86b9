//! The heartbeat counter of a client.
//!
//! The driver allocates the counter when the client adds its first resource. The client finds the
//! counter by the client id in the key, appends the client's name and version to the label, and
//! then regularly stores the time in the counter.

use memory::counters::Counter;
use runtime::Now;
use wire::control::ClientId;
use wire::counters::{ClientHeartbeatKey, CounterId, CounterTypeId};

use crate::cnc::Cnc;
use crate::error::ClientError;

/// Maximum length of the client's name in the label, in characters: the same as in Aeron.
const NAME_LENGTH_MAX: usize = 100;

pub(crate) struct Heartbeat {
    client_id: ClientId,
    label_suffix: String,
    counter: Option<Counter>,
}

impl Heartbeat {
    pub(crate) fn new(client_id: ClientId, name: &str) -> Self {
        let name: String = name.chars().filter(char::is_ascii).take(NAME_LENGTH_MAX).collect();
        let version = env!("CARGO_PKG_VERSION");
        // Aeron's format, with the word `coracle` in place of a commit hash.
        let suffix = format!(" name={name} version={version} commit=coracle");
        Self { client_id, label_suffix: suffix, counter: None }
    }

    /// Stores the time in epoch milliseconds. Does nothing until the driver has allocated the
    /// counter.
    ///
    /// # Errors
    /// The driver has freed the counter, because it has removed this client.
    pub(crate) fn beat(&mut self, cnc: &Cnc, now: Now) -> Result<(), ClientError> {
        if let Some(counter) = &mut self.counter {
            if !is_own(cnc, counter.id(), self.client_id) {
                return Err(ClientError::ClientTimeout { client_id: self.client_id });
            }
            counter.set_release(now.epoch_millis());
            return Ok(());
        }
        let key = ClientHeartbeatKey { client_id: self.client_id.0 };
        let mut counter_id = None;
        cnc.for_each_counter(CounterTypeId::CLIENT_HEARTBEAT, |id, bytes| {
            if ClientHeartbeatKey::decode(bytes) == Some(key) && is_own(cnc, id, self.client_id) {
                counter_id = Some(id);
            }
        });
        let Some(mut counter) = counter_id.and_then(|id| cnc.counter_writer(id)) else {
            return Ok(());
        };
        counter.set_release(now.epoch_millis());
        // An error means that the counter was freed just now. The next call reports that.
        let _ = cnc.counters().append_label(counter.id(), self.client_id.0, &self.label_suffix);
        self.counter = Some(counter);
        Ok(())
    }
}

/// Whether the counter still belongs to this client.
fn is_own(cnc: &Cnc, id: CounterId, client_id: ClientId) -> bool {
    let counters = cnc.counters();
    counters.type_id(id) == Some(CounterTypeId::CLIENT_HEARTBEAT)
        && counters.is_registered(id, client_id.0)
}
