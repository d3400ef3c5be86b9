//! The conductor agent: executes the commands of clients, and updates publisher limits.
//!
//! Only the conductor adds and removes publications, subscriptions, images, endpoints and counters.
//! It exchanges messages with sender and receiver; stream data does not pass through it.

mod add_publication;
mod clients;
mod commands;
pub(crate) mod counter_space;
mod counters;
mod destinations;
mod elastic;
mod entity_tags;
mod event_log;
mod events;
mod greetings;
mod host_names;
mod image_plan;
mod images;
pub(crate) mod logs;
mod make_image;
mod name_resolver;
mod name_wait;
pub(crate) mod proxy;
mod publication_index;
mod publications;
mod receive_endpoints;
mod reserved_ports;
mod responses;
mod send_endpoints;
pub(crate) mod sessions;
mod shortage;
mod sockets;
mod space;
mod subscribers;
mod subscriptions;
pub(crate) mod untethered;
mod update;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use memory::ring::{RingConsumer, RingProducer};
use runtime::background::{Outcome, Ticket, Workers};
use runtime::duty_cycle::{FullPassTimer, StallTracker};
use runtime::files::{FileLock, Files};
use runtime::network::Network;
use runtime::random::Rng;
use runtime::{Agent, Halt, Nanos, Now, Work};
use wire::counters::SystemCounter;
use wire::ring::to_driver::HEARTBEAT_CLOSED;

use crate::config::Config;
use crate::encryption::keeper::KeyKeeper;
use crate::messages::{ConductorEvent, EndpointId, ReceiverCommand, SenderCommand};
use crate::ports::PortPool;
use crate::queue::{Inbox, Outbox};
use crate::relay::Relay;
use crate::system::record_cycle_time;
use clients::{ClientRecord, CounterLink};
use commands::CurrentCommand;
use elastic::ElasticLogs;
use events::Reresolution;
use host_names::HostNames;
use image_plan::ImagePlan;
use images::ImageRecord;
use logs::Logs;
use name_resolver::NameResolver;
use name_wait::DeferredCommands;
use proxy::ClientProxy;
use publication_index::PublicationIndex;
use publications::PublicationRecord;
use receive_endpoints::ReceiveEndpointRecord;
use reserved_ports::ReservedPort;
use send_endpoints::SendEndpointRecord;
use sessions::SessionIds;
use subscriptions::SubscriptionRecord;
use update::UpdateSchedule;

/// Largest number of commands, and of events, handled in one pass. The others wait for the next
/// pass, so that they do not delay the update of publisher limits.
const BATCH: usize = 16;
/// Time between a failure to reserve space for a log and the next attempt. It is short, because a
/// cluster cannot continue while its log waits for space.
const SPACE_RETRY_INTERVAL: Nanos = Nanos::from_millis(50);

/// One client's reference to a publication.
pub(crate) struct PublicationLink {
    pub(crate) client_id: i64,
    /// Registration id of the publication: the correlation id of the command that created it.
    pub(crate) publication: i64,
}

/// Everything that a conductor needs at its start.
pub(crate) struct ConductorContext {
    pub(crate) config: Config,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) files: Arc<dyn Files>,
    pub(crate) workers: Arc<dyn Workers>,
    pub(crate) commands: RingConsumer,
    pub(crate) proxy: ClientProxy,
    pub(crate) logs: Logs,
    pub(crate) relay: Arc<Relay>,
    pub(crate) to_sender: Outbox<SenderCommand>,
    pub(crate) to_receiver: Outbox<ReceiverCommand>,
    pub(crate) inbox: Inbox<ConductorEvent>,
    pub(crate) rng: Rng,
    pub(crate) keys: Option<KeyKeeper>,
    pub(crate) lock: Box<dyn FileLock>,
}

/// The conductor agent. Created by [`launch()`](crate::launch()).
pub(crate) struct Conductor {
    config: Config,
    /// Seed of the random NAK delays of all images.
    nak_delay_seed: u64,
    network: Arc<dyn Network>,
    files: Arc<dyn Files>,
    commands: RingConsumer,
    /// Provides the correlation ids of images. Clients take theirs from the same counter in the
    /// ring.
    correlation_ids: RingProducer,
    proxy: ClientProxy,
    logs: Logs,
    elastic: ElasticLogs,
    relay: Arc<Relay>,
    to_sender: Outbox<SenderCommand>,
    to_receiver: Outbox<ReceiverCommand>,
    inbox: Inbox<ConductorEvent>,
    rng: Rng,
    /// Lock of the driver's directory, held until the driver ends.
    _lock: Box<dyn FileLock>,
    /// `None` unless the driver encrypts.
    keys: Option<KeyKeeper>,
    current_command: CurrentCommand,
    deferred_commands: DeferredCommands,
    /// Addresses of the host names that were looked up for the current command; `None` for those
    /// that have no address.
    resolved_hosts: BTreeMap<String, Option<IpAddr>>,
    reresolutions: Vec<Reresolution>,
    host_names: HostNames,
    /// `None` if `aeron.driver.resolver.interface` is not set.
    name_resolver: Option<Box<NameResolver>>,
    clients: BTreeMap<i64, ClientRecord>,
    counter_links: BTreeMap<i64, CounterLink>,
    publications: BTreeMap<i64, PublicationRecord>,
    publication_index: PublicationIndex,
    schedule: UpdateSchedule,
    /// Whether the next pass updates all publications, including those that `schedule` skips. Set
    /// by each timer pass, and by the sender when a publication connects or disconnects.
    must_update_all: Arc<AtomicBool>,
    publication_links: BTreeMap<i64, PublicationLink>,
    subscriptions: BTreeMap<i64, SubscriptionRecord>,
    images: BTreeMap<i64, ImageRecord>,
    pending_images: BTreeMap<Ticket, ImagePlan>,
    send_endpoints: BTreeMap<EndpointId, SendEndpointRecord>,
    receive_endpoints: BTreeMap<EndpointId, ReceiveEndpointRecord>,
    endpoint_count: u64,
    next_receiver_id: i64,
    sessions: SessionIds,
    sender_ports: PortPool,
    receiver_ports: PortPool,
    reserved_ports: Vec<ReservedPort>,
    /// Holds the outcomes of background jobs during a poll. Kept to reuse its memory.
    outcomes: Vec<(Ticket, Outcome)>,
    stall_tracker: StallTracker,
    /// Position of the next command in the ring, and when the timeout for that command began. A
    /// client that died while writing a command never completes it, so the conductor skips the
    /// command after the timeout. At each check, the timeout begins anew if the ring is empty, or
    /// if the current command waits, for example for a host name.
    next_command: Option<(i64, Nanos)>,
    last_timer_pass: Option<Nanos>,
    /// When the driver tries again to reserve space for logs, after a failure. `None` if no attempt
    /// has failed since the last retry.
    space_retry_at: Option<Nanos>,
    /// When the current command tries again to bind a reserved port.
    port_retry_at: Option<Nanos>,
    /// Whether a client has terminated the driver.
    is_terminated: bool,
    /// Decides which passes are *full*. Only full passes do work; the others return at once. That
    /// leaves more time to sender and receiver if they share the conductor's thread. Clients do not
    /// notice the delay: a publisher has a window of half a term by default, and no client needs an
    /// answer within microseconds.
    pass_timer: FullPassTimer,
    /// Whether the last full pass found no work.
    was_idle: bool,
}

impl Conductor {
    pub(crate) fn new(context: ConductorContext) -> Self {
        let ConductorContext { config, mut rng, commands, .. } = context;
        let terms = &config.terms;
        let sessions = SessionIds::new(
            rng.next_i32(),
            terms.reserved_session_low,
            terms.reserved_session_high,
        );
        Self {
            nak_delay_seed: rng.next_u64(),
            next_receiver_id: rng.next_i64(),
            sessions,
            sender_ports: PortPool::new(config.sockets.sender_ports),
            receiver_ports: PortPool::new(config.sockets.receiver_ports),
            reserved_ports: config
                .sockets
                .reserved_ports
                .0
                .iter()
                .copied()
                .map(ReservedPort::new)
                .collect(),
            stall_tracker: StallTracker::new(config.agents.conductor_cycle_threshold),
            name_resolver: NameResolver::new(&config.resolver),
            host_names: HostNames::new(context.workers, config.name_resolver_threshold()),
            elastic: ElasticLogs::new(context.files.memory_capacity(&config.directory.path)),
            relay: context.relay,
            config,
            network: context.network,
            files: context.files,
            correlation_ids: commands.producer(),
            commands,
            proxy: context.proxy,
            logs: context.logs,
            to_sender: context.to_sender,
            to_receiver: context.to_receiver,
            inbox: context.inbox,
            rng,
            _lock: context.lock,
            keys: context.keys,
            current_command: CurrentCommand::default(),
            resolved_hosts: BTreeMap::new(),
            deferred_commands: DeferredCommands::default(),
            reresolutions: Vec::new(),
            clients: BTreeMap::new(),
            counter_links: BTreeMap::new(),
            publications: BTreeMap::new(),
            publication_index: PublicationIndex::default(),
            schedule: UpdateSchedule::default(),
            must_update_all: Arc::new(AtomicBool::new(false)),
            publication_links: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            images: BTreeMap::new(),
            pending_images: BTreeMap::new(),
            send_endpoints: BTreeMap::new(),
            receive_endpoints: BTreeMap::new(),
            endpoint_count: 0,
            outcomes: Vec::new(),
            next_command: None,
            last_timer_pass: None,
            space_retry_at: None,
            port_retry_at: None,
            is_terminated: false,
            pass_timer: FullPassTimer::relaxed(),
            was_idle: false,
        }
    }

    fn next_endpoint_id(&mut self) -> EndpointId {
        self.endpoint_count += 1;
        EndpointId(self.endpoint_count)
    }

    /// Ends the driver if its files were removed. After such a removal the mappings keep working,
    /// so the process looks healthy, but no client can connect any more.
    fn check_cnc_file(&self) -> Result<(), Halt> {
        let path = self.config.directory.path.join(wire::cnc::FILE_NAME);
        if !matches!(self.files.entry(&path), Ok(None)) {
            return Ok(());
        }
        Err(Halt::Failed(format!(
            "{} was removed while the driver was running, so no client can connect any more. \
             systemd removes an ordinary user's files from /dev/shm when that user logs out \
             (RemoveIPC): run as a system user, set RemoveIPC=no in logind.conf, or run \
             `loginctl enable-linger USER`",
            path.display()
        )))
    }

    fn poll_timer(&mut self, now: Now) -> Result<usize, Halt> {
        let interval = self.config.timeouts.timer_interval;
        if self.last_timer_pass.is_some_and(|last| now.mono < last + interval) {
            return Ok(0);
        }
        self.check_cnc_file()?;
        if self.last_timer_pass.replace(now.mono).is_none() {
            self.hold_reserved_ports();
            self.host_names.redirect(&self.config.resolver, &mut self.proxy);
        }
        self.drain_reserved_ports();
        self.commands.set_heartbeat_ms(now.epoch_millis());
        self.check_clients(now);
        self.check_publications(now.mono);
        // Requests an update of all publications. Other passes skip a publication that has neither
        // subscribers nor receivers. But its position counter may be outdated: a publisher may have
        // completed a message after the last subscriber left. Relaxed: the conductor itself reads
        // this value.
        self.must_update_all.store(true, Ordering::Relaxed);
        self.end_cool_downs(now);
        self.check_images(now.mono);
        self.relay.on_timer(now.mono);
        self.keys.iter_mut().for_each(|keys| keys.on_timer(&mut self.proxy, now));
        let usable = self.check_space();
        self.check_elastic_logs(usable, now.mono);
        self.unblock_stuck_command(now);
        Ok(1)
    }

    fn poll_background(&mut self, now: Now) -> usize {
        let mut outcomes = std::mem::take(&mut self.outcomes);
        let count = self.logs.background.poll(&mut |ticket, outcome| {
            outcomes.push((ticket, outcome));
        });
        for (ticket, outcome) in outcomes.drain(..) {
            self.on_outcome(ticket, outcome, now);
        }
        self.outcomes = outcomes;
        count
    }

    fn on_outcome(&mut self, ticket: Ticket, outcome: Outcome, now: Now) {
        if let Some(id) = self.logs.on_reserved(ticket) {
            return self.on_space_reservation(id, &outcome, now);
        }
        if self.logs.on_removed(ticket, &outcome) {
            return;
        }
        let Some(outcome) = self.on_command_outcome(ticket, outcome, now) else { return };
        self.on_image_outcome(ticket, outcome, now);
    }

    /// Handles the outcome of reserving space for the log of the publication or image `id`. After a
    /// failure the stream waits, and the next attempt follows after `SPACE_RETRY_INTERVAL`.
    fn on_space_reservation(&mut self, id: i64, outcome: &Outcome, now: Now) {
        let space = match (self.publications.get_mut(&id), self.images.get_mut(&id)) {
            (Some(record), _) => &mut record.space,
            (None, Some(image)) => &mut image.space,
            // The publication or image was closed meanwhile.
            (None, None) => return,
        };
        let must_report = space.on_outcome(!matches!(outcome, Outcome::Failed(_)));
        if let Outcome::Failed(error) = outcome {
            self.logs.is_space_scarce = true;
            self.logs.shortage.on_failed_reservation();
            self.space_retry_at.get_or_insert(now.mono + SPACE_RETRY_INTERVAL);
            if !must_report {
                return;
            }
            let text = format!(
                "publication or image {id} waits for space in {}: {error}",
                self.config.directory.path.display()
            );
            self.proxy.error(&text);
        }
    }

    /// Checks whether space is scarce, and allows another attempt for logs without space. Returns
    /// the number of free bytes.
    fn check_space(&mut self) -> Option<u64> {
        self.space_retry_at = None;
        self.publications.values_mut().for_each(|record| record.space.retry());
        self.images.values_mut().for_each(|image| image.space.retry());
        self.logs.measure_free_space()
    }
}

impl Agent for Conductor {
    fn name(&self) -> &str {
        "conductor"
    }

    fn clients(&self) -> Option<usize> {
        Some(self.clients.len())
    }

    /// Whether a client's command is waiting in the ring.
    fn is_called(&self) -> bool {
        self.commands.producer_position() != self.commands.consumer_position()
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        if !self.pass_timer.is_full_pass(now) {
            return Ok(self.pass_timer.after_short_pass(Work::NONE));
        }
        let cycle_counters = (
            SystemCounter::ConductorMaxCycleTime,
            SystemCounter::ConductorCycleTimeThresholdExceeded,
        );
        record_cycle_time(
            &mut self.stall_tracker,
            &self.proxy.system,
            cycle_counters,
            self.was_idle,
            now,
        );
        self.proxy.epoch_ms = now.epoch_millis();
        self.proxy.event_log.begin_pass(now);
        self.host_names.now = now;
        self.to_sender.flush();
        self.to_receiver.flush();
        let mut done = self.poll_timer(now)? + self.poll_background(now) + self.poll_lookups(now);
        self.keys.iter_mut().for_each(|keys| keys.poll(&mut self.proxy, now.mono));
        let (events, requests) = self.poll_inbox(now);
        done += requests;
        if self.port_retry_at.take_if(|due| *due <= now.mono).is_some() {
            self.on_socket_closed(now);
            done += 1;
        }
        for _ in 0..BATCH {
            match self.poll_commands(now) {
                0 => break,
                count => done += count,
            }
        }
        self.pass_timer.on_requests(done, now);
        done += events - requests + self.poll_name_resolver(now.mono)?;
        if self.space_retry_at.is_some_and(|due| due <= now.mono) {
            self.check_space();
        }
        done += self.update_streams(now) + self.trim_elastic_logs();
        self.logs.shortage.publish(&mut self.proxy, now.mono);
        // Commands that did not fit into the queue of sender or receiver need another pass soon.
        if self.to_sender.has_overflow() || self.to_receiver.has_overflow() {
            done += 1;
        }
        self.was_idle = done == 0;
        if self.is_terminated {
            return Err(Halt::Terminated);
        }
        let interval = self.config.timeouts.timer_interval;
        let next_timer = self.last_timer_pass.map_or(now.mono, |last| last + interval);
        let next_name_exchange =
            self.name_resolver.as_ref().map(|resolver| resolver.next_deadline());
        let other_deadlines =
            [self.space_retry_at, self.port_retry_at, next_name_exchange, self.lookup_deadline()];
        let next_deadline = other_deadlines.into_iter().flatten().fold(next_timer, Nanos::min);
        Ok(self.pass_timer.after_full_pass(Work { done, next_deadline }))
    }

    fn on_close(&mut self, _now: Now) {
        self.commands.set_heartbeat_ms(HEARTBEAT_CLOSED);
        if self.config.directory.delete_on_shutdown {
            let directory = &self.config.directory.path;
            // Begins with the log files, because their removal can take long. Meanwhile the lock
            // file still exists, so no other driver can start in the directory.
            // A failure cannot be reported any more; the next start cleans up.
            for path in [&directory.join("publications"), &directory.join("images"), directory] {
                let _removed = self.files.remove_tree(path);
            }
        }
    }
}
