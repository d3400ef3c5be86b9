//! The receiver agent: receives data and setups, and sends status messages and NAKs.
//!
//! The receiver owns every receive endpoint with its images. The conductor adds and removes them
//! with [`ReceiverCommand`]s. Once the conductor has created the log of an image, only the receiver
//! writes to it: it inserts the received frames, and zeroes old ones to make room.

pub(crate) mod congestion;
pub(crate) mod connections;
pub(crate) mod dispatcher;
pub(crate) mod endpoint;
pub(crate) mod feedback_delay;
pub(crate) mod image;
pub(crate) mod images;
pub(crate) mod link;
pub(crate) mod loss;
pub(crate) mod loss_generator;
mod nak_backoff;
pub(crate) mod report;

use std::sync::Arc;

use memory::loss_report::LossReport;
use runtime::duty_cycle::StallTracker;
use runtime::{Agent, Halt, Nanos, Now, Work};
use wire::counters::SystemCounter;

use crate::config::Config;
use crate::encryption;
use crate::messages::{ConductorEvent, EndpointId, ReceiverCommand};
use crate::queue::{Inbox, Outbox};
use crate::relay::{Parcels, Relay};
use crate::system::{SystemCounters, record_cycle_time};
use endpoint::ReceiveEndpoint;
use loss_generator::LossGenerators;

/// Maximum number of relayed datagrams in one system call.
const RELAY_BATCH: usize = 64;

/// The receiver agent. Created by [`launch()`](crate::launch()).
pub(crate) struct Receiver {
    commands: Inbox<ReceiverCommand>,
    events: Outbox<ConductorEvent>,
    endpoints: Vec<ReceiveEndpoint>,
    /// Artificial loss; `None` if it is not configured.
    loss: Option<LossGenerators>,
    report: LossReport,
    relay: Arc<Relay>,
    /// Empty between passes. It is a field only so that its memory is reused.
    parcels: Parcels,
    system: SystemCounters,
    pub(crate) encryption: Option<Arc<encryption::Shared>>,
    stall_tracker: StallTracker,
    /// Earliest time at which an endpoint has to act without new input, as last computed.
    deadline: Nanos,
    /// Whether anything was done since the deadline was computed.
    is_deadline_stale: bool,
    /// Whether the last pass found no work.
    was_idle: bool,
}

impl Receiver {
    pub(crate) fn new(
        config: &Config,
        (commands, events): (Inbox<ReceiverCommand>, Outbox<ConductorEvent>),
        report: LossReport,
        relay: Arc<Relay>,
        system: SystemCounters,
    ) -> Self {
        Self {
            commands,
            events,
            endpoints: Vec::new(),
            loss: LossGenerators::new(&config.interceptors),
            report,
            relay,
            parcels: Parcels::default(),
            system,
            stall_tracker: StallTracker::new(config.agents.receiver_cycle_threshold),
            deadline: Nanos(0),
            is_deadline_stale: true,
            was_idle: false,
            encryption: None,
        }
    }

    fn poll_commands(&mut self, now: Now) -> usize {
        let mut count = 0;
        while let Some(command) = self.commands.try_recv() {
            self.on_command(command, now);
            count += 1;
        }
        count
    }

    /// Recomputes the deadline once it has passed, or in the first idle pass after a busy one. All
    /// other passes keep the deadline, because a new computation checks every image.
    fn update_deadline(&mut self, is_busy: bool, now: Nanos) {
        self.is_deadline_stale |= is_busy;
        if self.deadline <= now || self.is_deadline_stale && !is_busy {
            let deadlines = self.endpoints.iter().map(ReceiveEndpoint::next_deadline);
            self.deadline = deadlines.fold(Nanos::MAX, Nanos::min);
            self.is_deadline_stale = false;
        }
    }

    /// Sends the datagrams that the sender agent has passed to the relay.
    #[cold]
    fn send_parcels(&mut self) {
        let mut rest = &self.parcels.bytes[..];
        let runs = self.parcels.list.chunk_by(|one, next| (one.0, &one.2) == (next.0, &next.2));
        for run in runs.flat_map(|run| run.chunks(RELAY_BATCH)) {
            let mut datagrams = [&[][..]; RELAY_BATCH];
            for (datagram, (_, length, _)) in datagrams.iter_mut().zip(run) {
                (*datagram, rest) = rest.split_at(*length);
            }
            // While the socket is closed, as during an election, the datagrams are lost.
            let _is_sent = self
                .endpoints
                .iter_mut()
                .any(|it| it.relay(run[0].0, run[0].2.as_ref(), &datagrams[..run.len()]));
        }
        self.parcels.list.clear();
        self.parcels.bytes.clear();
    }

    /// Changes an endpoint. Does nothing if the endpoint is closed already.
    fn with_endpoint(&mut self, id: EndpointId, change: impl FnOnce(&mut ReceiveEndpoint)) {
        if let Some(endpoint) = self.endpoints.iter_mut().find(|endpoint| endpoint.id() == id) {
            change(endpoint);
        }
    }

    fn on_command(&mut self, command: ReceiverCommand, time: Now) {
        use ReceiverCommand as Command;
        let now = time.mono;
        match command {
            Command::AddEndpoint(mut endpoint) => {
                endpoint.is_sealed = self.encryption.is_some();
                self.endpoints.push(*endpoint);
            }
            Command::RemoveEndpoint(id) => {
                if let Some(index) = self.endpoints.iter().position(|endpoint| endpoint.id() == id)
                {
                    let endpoint = self.endpoints.remove(index);
                    endpoint.close(&mut self.report, &mut self.events, time);
                }
                self.events.push(ConductorEvent::ReceiveEndpointClosed(id));
            }
            Command::AddInterest { endpoint, stream, session } => {
                self.with_endpoint(endpoint, |e| {
                    e.add_interest(stream.0, session.map(|session| session.0));
                })
            }
            Command::RemoveInterest { endpoint, stream, session } => {
                self.with_endpoint(endpoint, |e| {
                    e.remove_interest(stream.0, session.map(|session| session.0));
                })
            }
            Command::AddTransport(endpoint, transport) => {
                self.with_endpoint(endpoint, |e| e.add_transport(*transport));
            }
            Command::RemoveTransport { endpoint, registration_id } => {
                self.with_endpoint(endpoint, |e| e.remove_transport(registration_id));
                self.events.push(ConductorEvent::TransportClosed { endpoint, registration_id });
            }
            Command::AddImage(endpoint, image) => {
                self.with_endpoint(endpoint, |e| e.add_image(*image))
            }
            Command::RefuseSetup { endpoint, stream, session } => {
                self.with_endpoint(endpoint, |e| e.refuse_setup(stream.0, session.0));
            }
            Command::Deny { endpoint, transport, source, stream } => {
                self.with_endpoint(endpoint, |e| e.deny(transport, source, stream.0));
            }
            Command::Image { endpoint: id, correlation_id, change } => {
                let events = &mut self.events;
                if let Some(endpoint) = self.endpoints.iter_mut().find(|e| e.id() == id) {
                    endpoint.on_image_change(correlation_id, change, events, now);
                }
            }
            Command::EndCoolDown { endpoint, stream, session } => {
                self.with_endpoint(endpoint, |e| e.end_cool_down(stream.0, session.0));
            }
            Command::Greet { endpoint, number, to } => {
                self.with_endpoint(endpoint, |e| e.relaying.greeter.add(number, to, now));
            }
            Command::ElicitSetup { endpoint, stream, session } => {
                self.with_endpoint(endpoint, |e| e.elicit_setup(stream.0, session.0));
            }
            Command::Resolved { endpoint, name, address } => {
                self.with_endpoint(endpoint, |e| e.on_resolved(&name, address));
            }
        }
    }
}

impl Agent for Receiver {
    fn name(&self) -> &str {
        "receiver"
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let cycle_counters = (
            SystemCounter::ReceiverMaxCycleTime,
            SystemCounter::ReceiverCycleTimeThresholdExceeded,
        );
        record_cycle_time(
            &mut self.stall_tracker,
            &self.system,
            cycle_counters,
            self.was_idle,
            now,
        );
        let (time, now) = (now, now.mono);
        self.encryption.iter().for_each(|shared| shared.advance(now));
        self.events.flush();
        let mut done = self.poll_commands(time);
        if self.relay.take_outgoing(&mut self.parcels) {
            self.send_parcels();
        }
        for endpoint in &mut self.endpoints {
            done += endpoint.poll(self.loss.as_mut(), &mut self.events, time);
            done += endpoint.work(&mut self.report, &mut self.events, time);
        }
        self.was_idle = done == 0;
        // Events that did not fit into the conductor's queue need another pass soon.
        if self.events.has_overflow() {
            done += 1;
        }
        self.update_deadline(done > 0, now);
        Ok(Work { done, next_deadline: self.deadline })
    }
}
