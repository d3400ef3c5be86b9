//! Looks up the host names in channels, and measures how long that takes.
//!
//! For tests, an option can redirect a host name to one of two other hosts. Clients select the host
//! by writing a counter: see docs/udp.md, "Host names in tests".

use std::collections::BTreeMap;

use memory::counters::CounterReader;
use runtime::background::{Job, Ticket};
use runtime::duty_cycle::StallTracker;
use runtime::{Nanos, Now};
use wire::control::ErrorCode;
use wire::counters::{ChannelKey, CounterTypeId, SystemCounter};

use super::Conductor;
use super::commands::{Progress, WaitReason};
use super::proxy::{ClientProxy, CounterOwnership};
use crate::config::ResolverConfig;
use crate::messages::EndpointId;
use crate::refusal::log_text;
use crate::system::{SystemCounters, record_cycle_time};

/// A host name that stands for one of two other hosts.
struct RedirectedName {
    name: String,
    hosts: [String; 2],
    /// Which host the name stands for. Clients write this counter.
    choice: CounterReader,
}

impl RedirectedName {
    /// The host to look up; `None` if a client has set the counter to -1, which makes the name
    /// unknown.
    fn host(&self) -> Option<&str> {
        match self.choice.get() {
            -1 => None,
            0 => Some(&self.hosts[0]),
            1 => Some(&self.hosts[1]),
            _ => Some(&self.name),
        }
    }
}

/// The redirected names, and the running lookups.
pub(crate) struct HostNames {
    redirected: Vec<RedirectedName>,
    /// When each running lookup began.
    running_lookups: BTreeMap<Ticket, Now>,
    lookup_times: StallTracker,
    /// Time of the conductor's current pass.
    pub(super) now: Now,
}

impl HostNames {
    /// A system counter counts the lookups that take longer than `threshold`.
    pub(super) fn new(threshold: Nanos) -> Self {
        Self {
            redirected: Vec::new(),
            running_lookups: BTreeMap::new(),
            lookup_times: StallTracker::new(threshold),
            now: Now::default(),
        }
    }

    /// Redirects the names that the option gives, and allocates their counters.
    pub(super) fn redirect(&mut self, config: &ResolverConfig, proxy: &mut ClientProxy) {
        for [name, first, second] in config.redirected_names() {
            // As in Aeron, the counter's key has the layout of a `ChannelKey`, with the host name
            // in place of a channel.
            let key = ChannelKey { channel: name }.encode();
            let label = format!("Host of {name}: 0={first} 1={second} -1=unknown");
            let ownership = CounterOwnership { registration_id: 0, owner: 0, reference: 0 };
            let type_id = CounterTypeId::REDIRECTED_NAME;
            match proxy.allocate(type_id, key.as_bytes(), &label, ownership, 0) {
                Ok(counter) => self.redirected.push(RedirectedName {
                    name: name.to_string(),
                    hosts: [first.to_string(), second.to_string()],
                    choice: counter.reader(),
                }),
                Err(refusal) => {
                    proxy.error(&format!("cannot redirect the host {name}: {}", refusal.text));
                }
            }
        }
    }

    /// Updates the system counters if `ticket` is that of a lookup, which has now ended.
    pub(super) fn on_outcome(&mut self, ticket: Ticket, system: &SystemCounters, now: Now) {
        let Some(start) = self.running_lookups.remove(&ticket) else { return };
        let counters =
            (SystemCounter::NameResolverMaxTime, SystemCounter::NameResolverTimeThresholdExceeded);
        // Measures the lookup as if it were a duty cycle. The first call passes `true` for
        // `was_idle`, so it only begins a cycle at `start`. The second call ends that cycle, and
        // records its duration.
        record_cycle_time(&mut self.lookup_times, system, counters, true, start);
        record_cycle_time(&mut self.lookup_times, system, counters, false, now);
    }
}

impl Conductor {
    /// Starts to look up a host name of a channel. `None` if a client has made the name unknown.
    pub(super) fn look_up(&mut self, name: &str) -> Option<Ticket> {
        let redirected = self.host_names.redirected.iter().find(|entry| entry.name == name);
        let host = redirected.map_or(Some(name), RedirectedName::host)?;
        let ticket = self.logs.background.submit(Job::Resolve(host.to_string()));
        self.host_names.running_lookups.insert(ticket, self.host_names.now);
        Some(ticket)
    }

    /// Starts to look up a host name for the current command, which then has to wait. `None` if
    /// such a lookup has failed already, or if a client has made the name unknown.
    pub(super) fn look_up_for_command(&mut self, name: &str) -> Option<Progress> {
        // This function is called only for a name without an address. So if the name is in
        // `resolved_hosts`, its lookup has already failed.
        if self.resolved_hosts.contains_key(name) {
            return None;
        }
        let ticket = self.look_up(name)?;
        Some(Progress::Waiting(WaitReason::Name(ticket, name.to_string())))
    }

    /// Reports that a repeated lookup for an endpoint has failed. `name` is `host:port`.
    pub(super) fn report_failed_lookup(&mut self, endpoint: EndpointId, name: &str, error: &str) {
        let parameter = if self.send_endpoints.contains_key(&endpoint) {
            "endpoint"
        } else if self.receive_endpoints.contains_key(&endpoint) {
            "control"
        } else {
            // The endpoint was closed during the lookup.
            return;
        };
        self.proxy.error(&failed_lookup_text(parameter, name, error));
    }
}

/// The text keeps Aeron's words, because programs written for Aeron search the error log for
/// "Unable to resolve host" and for the name of the parameter.
fn failed_lookup_text(parameter: &str, name: &str, error: &str) -> String {
    let text = format!("Unable to resolve host of {parameter}={name}: {error}");
    log_text(ErrorCode::UNKNOWN_HOST, &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_lookup_is_logged_with_the_same_text_as_in_aeron() {
        let text = failed_lookup_text("endpoint", "orders:4000", "no such name");
        let expected = "unknown host: Unable to resolve host of endpoint=orders:4000: no such name";
        assert!(text.ends_with(expected), "{text}");
    }
}
