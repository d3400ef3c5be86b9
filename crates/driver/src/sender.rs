//! The sender agent: sends data, setups and heartbeats, and receives status messages and NAKs.
//!
//! The sender owns every send endpoint with its publications. The conductor adds and removes them
//! with [`SenderCommand`]s.

pub(crate) mod batch;
pub(crate) mod destinations;
pub(crate) mod endpoint;
pub(crate) mod flow;
pub(crate) mod publication;
mod quiet;
mod refusals;
pub(crate) mod retransmit;
mod setups;
mod sleepers;

use std::sync::Arc;

use runtime::duty_cycle::StallTracker;
use runtime::point::{Point, should_inject};
use runtime::{Agent, Halt, Nanos, Now, Work};
use wire::counters::SystemCounter;

use crate::config::Config;
use crate::encryption;
use crate::messages::{ConductorEvent, EndpointId, SenderCommand};
use crate::queue::{Inbox, Outbox};
use crate::receiver::loss_generator::LossGenerators;
use crate::system::{SystemCounters, record_cycle_time};
use endpoint::SendEndpoint;
use sleepers::Sleepers;

/// Maximum number of setups that one pass sends for publications without a receiver. Each takes a
/// system call of up to 20 us. Thousands of them in one pass would delay data. They would also
/// delay the conductor if it runs on the same thread.
const UNANSWERED_SETUPS_MAX: u32 = 16;

/// The sender agent. Created by [`launch()`](crate::launch()).
pub(crate) struct Sender {
    commands: Inbox<SenderCommand>,
    events: Outbox<ConductorEvent>,
    /// The endpoints that are awake.
    endpoints: Vec<SendEndpoint>,
    sleepers: Sleepers,
    /// Index of the endpoint that sends first in the next pass.
    next_endpoint: usize,
    /// Artificial loss of datagrams from receivers; `None` if it is not configured.
    loss: Option<LossGenerators>,
    system: SystemCounters,
    pub(crate) encryption: Option<Arc<encryption::Shared>>,
    stall_tracker: StallTracker,
    /// Number of passes with data after which the sender polls for status messages.
    poll_ratio: u32,
    /// Longest time between two polls for status messages: half the interval at which receivers
    /// send status messages.
    poll_interval: Nanos,
    /// How often endpoints check for silent receivers, to look up their host names again; 0 for
    /// never.
    timer_interval: Nanos,
    passes_since_poll: u32,
    last_poll: Nanos,
    last_timer: Nanos,
    /// Earliest time at which an endpoint has to act without new input, as last computed.
    deadline: Nanos,
    /// Whether anything was done since the deadline was computed.
    is_deadline_stale: bool,
    /// Whether the last pass found no work.
    was_idle: bool,
}

impl Sender {
    pub(crate) fn new(
        config: &Config,
        commands: Inbox<SenderCommand>,
        events: Outbox<ConductorEvent>,
        system: SystemCounters,
    ) -> Self {
        Self {
            commands,
            events,
            endpoints: Vec::new(),
            sleepers: Sleepers::default(),
            next_endpoint: 0,
            loss: LossGenerators::new(&config.interceptors),
            system,
            stall_tracker: StallTracker::new(config.agents.sender_cycle_threshold),
            poll_ratio: config.sockets.status_poll_ratio,
            poll_interval: Nanos(config.timeouts.status_message.0 / 2),
            timer_interval: config.timeouts.reresolution_check,
            passes_since_poll: 0,
            last_poll: Nanos(0),
            last_timer: Nanos(0),
            deadline: Nanos(0),
            is_deadline_stale: true,
            was_idle: false,
            encryption: None,
        }
    }

    fn poll_commands(&mut self, now: Nanos) -> usize {
        let mut count = 0;
        while let Some(command) = self.commands.try_recv() {
            self.on_command(command, now);
            count += 1;
        }
        count
    }

    fn endpoint(&mut self, id: EndpointId) -> Option<&mut SendEndpoint> {
        self.sleepers.wake(id, &mut self.endpoints);
        // Most commands concern the newest endpoint.
        self.endpoints.iter_mut().rev().find(|endpoint| endpoint.id == id)
    }

    fn on_command(&mut self, command: SenderCommand, now: Nanos) {
        match command {
            SenderCommand::AddEndpoint(endpoint) => self.endpoints.push(*endpoint),
            SenderCommand::RemoveEndpoint(id) => {
                self.sleepers.wake(id, &mut self.endpoints);
                self.endpoints.retain(|endpoint| endpoint.id != id);
                self.next_endpoint = 0;
                self.events.push(ConductorEvent::SendEndpointClosed(id));
            }
            SenderCommand::AddPublication(id, publication) => {
                if let Some(endpoint) = self.endpoint(id) {
                    endpoint.add_publication(*publication, now);
                }
            }
            SenderCommand::RemovePublication { endpoint: id, registration_id } => {
                if let Some(endpoint) = self.endpoint(id) {
                    endpoint
                        .publications
                        .retain(|publication| publication.registration_id() != registration_id);
                }
                self.events.push(ConductorEvent::PublicationReleased { registration_id });
            }
            SenderCommand::Wake(id) => {
                let publications =
                    self.endpoint(id).into_iter().flat_map(|it| &mut it.publications);
                publications.for_each(|publication| publication.end_quiet(now));
            }
            SenderCommand::AddDestination(id, destination) => {
                if let Some(endpoint) = self.endpoint(id) {
                    endpoint.add_destination(destination, now);
                }
            }
            SenderCommand::RemoveDestination { endpoint: id, key } => {
                if let Some(endpoint) = self.endpoint(id) {
                    endpoint.remove_destination(&key);
                }
            }
            SenderCommand::Resolved { endpoint: id, name, address } => {
                if let Some(endpoint) = self.endpoint(id) {
                    endpoint.on_resolved(&name, address, now);
                }
            }
        }
    }

    /// Lets every endpoint send. If the pass reaches [`UNANSWERED_SETUPS_MAX`], the next one starts
    /// with the endpoint where this happened. Returns the number of data bytes sent.
    fn send(&mut self, now: Now) -> usize {
        let (before_next, from_next) = self.endpoints.split_at_mut(self.next_endpoint);
        let (mut setups_left, mut sent) = (UNANSWERED_SETUPS_MAX, 0);
        let mut limit_reached_at = None;
        for (index, endpoint) in from_next.iter_mut().chain(before_next).enumerate() {
            sent += endpoint.send(&mut setups_left, now);
            if setups_left == 0 {
                limit_reached_at.get_or_insert(index);
            }
        }
        if let Some(index) = limit_reached_at {
            self.next_endpoint = (self.next_endpoint + index) % self.endpoints.len();
        }
        sent
    }

    /// Polls for status messages and NAKs in each pass that has sent nothing. While data is sent,
    /// polls after `poll_ratio` passes or after `poll_interval`, whichever comes first.
    fn poll_endpoints(&mut self, sent: usize, now: Nanos) -> usize {
        self.passes_since_poll += 1;
        let is_due = sent == 0
            || self.passes_since_poll >= self.poll_ratio
            || now - self.last_poll >= self.poll_interval;
        if !is_due {
            return 0;
        }
        self.passes_since_poll = 0;
        self.last_poll = now;
        let (loss, events) = (&mut self.loss, &mut self.events);
        self.endpoints.iter_mut().map(|endpoint| endpoint.poll(loss.as_mut(), events, now)).sum()
    }

    /// Runs the timers of all endpoints at the deadline, and also every `timer_interval`. Only the
    /// runs at this interval look for silent receivers, whose host names are then resolved again.
    fn on_timer(&mut self, now: Nanos) {
        let checks_names =
            self.timer_interval > Nanos(0) && now - self.last_timer >= self.timer_interval;
        if checks_names {
            self.last_timer = now;
        }
        if checks_names || self.deadline <= now {
            for endpoint in &mut self.endpoints {
                endpoint.on_timer(checks_names, &mut self.events, now);
            }
            self.sleepers.take_silent(&mut self.endpoints, now);
            if self.next_endpoint >= self.endpoints.len() {
                self.next_endpoint = 0;
            }
            self.is_deadline_stale = true;
        }
    }

    /// Lets the sleeping endpoints whose turn has come read their sockets and send heartbeats.
    #[cold]
    fn serve_sleepers(&mut self, now: Now) {
        let (loss, events) = (&mut self.loss, &mut self.events);
        self.sleepers.take_turns(&mut self.endpoints, now.mono, |endpoint| {
            endpoint.poll(loss.as_mut(), events, now.mono);
            endpoint.send(&mut 1, now);
            endpoint.on_timer(false, events, now.mono);
        });
        self.deadline = self.next_deadline();
    }

    /// Recomputes the deadline once it has passed, or in the first idle pass after a busy one. All
    /// other passes keep the deadline, because a new computation checks every publication.
    fn update_deadline(&mut self, is_busy: bool, now: Nanos) {
        self.is_deadline_stale |= is_busy;
        if self.deadline <= now || self.is_deadline_stale && !is_busy {
            self.deadline = self.next_deadline();
            self.is_deadline_stale = false;
        }
    }

    fn next_deadline(&self) -> Nanos {
        let endpoints = self.endpoints.iter().map(SendEndpoint::next_deadline);
        let mut deadline = endpoints.fold(self.sleepers.next_deadline(), Nanos::min);
        let has_timers =
            self.timer_interval > Nanos(0) && self.endpoints.iter().any(SendEndpoint::has_timers);
        if has_timers {
            deadline = deadline.min(self.last_timer + self.timer_interval);
        }
        deadline
    }
}

impl Agent for Sender {
    fn name(&self) -> &str {
        "sender"
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let cycle_counters =
            (SystemCounter::SenderMaxCycleTime, SystemCounter::SenderCycleTimeThresholdExceeded);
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
        let mut done = self.poll_commands(now) + self.sleepers.listen(&mut self.endpoints);
        if self.sleepers.next_deadline() <= now {
            self.serve_sleepers(time);
        }
        // Simulation tests skip some sends here to inject a fault.
        let sent = if should_inject(Point::SendLeft) { 0 } else { self.send(time) };
        done += usize::from(sent > 0) + self.poll_endpoints(sent, now);
        self.on_timer(now);
        self.was_idle = done == 0;
        // Events that did not fit into the conductor's queue need another pass soon.
        if self.events.has_overflow() {
            done += 1;
        }
        self.update_deadline(done > 0, now);
        Ok(Work { done, next_deadline: self.deadline })
    }

    fn on_close(&mut self, now: Now) {
        self.endpoints.iter_mut().for_each(|endpoint| endpoint.announce_ends(now.mono));
    }
}
