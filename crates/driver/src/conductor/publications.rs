//! Publications in the conductor: positions and life cycle.
//!
//! ```text
//!            last reference gone            all sent and consumed        linger over
//!   Active ----------------------> Draining --------------------> Linger -----------> Done
//!      |                                                            ^
//!      +------------------------------ revoked ---------------------+
//! ```
//! If another channel needs the port of a closed publication, the publication is `Done` as soon as
//! no receiver or subscriber needs its data.

mod limits;

use std::net::SocketAddr;
use std::sync::Arc;

use memory::counters::Counter;
use memory::log::LogBuffer;
use memory::log::unblock::Unblocked;
use runtime::Nanos;
use wire::counters::{CounterId, SystemCounter};
use wire::position::Position;

use super::Conductor;
use super::elastic::ElasticLog;
use super::logs::LogFile;
use super::space::{self, ReservedSpace};
use super::subscribers::{Subscriber, Subscribers};
use super::untethered::UntetheredTimeouts;
use crate::channel::PublicationParameters;
use crate::messages::{EndpointId, SenderCommand};
use crate::shared::{PublicationShared, StreamShape};
use crate::system::SystemCounters;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Active,
    Draining,
    Linger {
        since: Nanos,
    },
    /// The publication is being released.
    Done,
}

/// What a network publication has in addition to an IPC publication.
pub(crate) struct NetworkPart {
    pub(crate) endpoint: EndpointId,
    pub(crate) shared: Arc<PublicationShared>,
    /// Counters that the sender writes.
    pub(crate) sender_counters: Vec<CounterId>,
    /// Canonical form of the channel, by which spies find the publication.
    pub(crate) canonical: Option<String>,
    /// The address of the channel's `endpoint`, unless that is a multicast group.
    pub(crate) destination: Option<SocketAddr>,
    /// Whether the sender may send only rare heartbeats.
    pub(crate) may_be_quiet: bool,
}

/// How subscribers get the data of a publication.
pub(crate) enum Media {
    Ipc,
    Network(NetworkPart),
}

/// Settings from the command that added the publication. The driver's defaults replace those that
/// the channel does not give.
#[derive(Clone, Debug)]
pub(crate) struct PublicationSettings {
    pub(crate) parameters: PublicationParameters,
    pub(crate) channel: String,
    pub(crate) channel_tag: Option<i64>,
    pub(crate) entity_tag: Option<i64>,
    pub(crate) is_exclusive: bool,
    pub(crate) window: i32,
    pub(crate) linger: Nanos,
    pub(crate) untethered: UntetheredTimeouts,
    pub(crate) spies_simulate_connection: bool,
}

/// A publication in the conductor.
pub(crate) struct PublicationRecord {
    pub(crate) shape: StreamShape,
    pub(crate) settings: PublicationSettings,
    pub(crate) log: LogBuffer,
    pub(crate) file: LogFile,
    /// Publisher limit: how far publishers may write.
    pub(crate) limit: Counter,
    /// Publisher position: how far publishers have written.
    pub(crate) position: Counter,
    pub(crate) media: Media,
    pub(crate) subscribers: Subscribers,
    pub(crate) space: ReservedSpace,
    pub(crate) elastic: Option<Box<ElasticLog>>,
    /// Whether the publisher limit is lower than the window allows, because disk space is scarce.
    pub(crate) waits_for_space: bool,
    pub(crate) references: usize,
    pub(crate) phase: Phase,
    /// Set when an IPC subscriber rejected the publication: no subscriber may join before this
    /// time.
    pub(crate) cool_down_until: Option<Nanos>,
    /// Old data is zeroed up to this position, so that publishers can reuse the space.
    clean_position: i64,
    /// Highest position of any subscriber of an IPC publication.
    consumed: i64,
    /// The limit of an IPC publication is raised only to this position or higher, so that it rises
    /// in steps of at least an eighth of the window. The steps may be smaller while disk space is
    /// scarce.
    trip_limit: i64,
    /// Where the stream ends; `i64::MAX` until its publishers have closed it.
    end_position: i64,
    /// The consumer position at the last check, and the time since which the consumer has been
    /// stuck. The consumer is stuck if it does not advance although publishers are ahead of it.
    stuck_at: (i64, Nanos),
    /// Number of consecutive updates that have changed nothing.
    unchanged_updates: u8,
}

/// What the conductor has to do for a publication after a timer pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimerAction {
    None,
    /// Remove the subscribers, and notify their clients that the image is unavailable.
    RemoveSubscribers,
    /// Release the publication.
    Release,
}

impl PublicationRecord {
    pub(crate) fn new(
        shape: StreamShape,
        settings: PublicationSettings,
        (log, file): (LogBuffer, LogFile),
        (limit, position): (Counter, Counter),
        (media, elastic): (Media, Option<Box<ElasticLog>>),
        (start, now): (i64, Nanos),
    ) -> Self {
        let is_sparse = log.description().switches.sparse;
        let margin = space::publisher_margin(shape.term_length, shape.mtu);
        let space = ReservedSpace::new((start, 0), shape.term_length, is_sparse, margin);
        Self {
            shape,
            settings,
            log,
            file,
            limit,
            position,
            media,
            subscribers: Subscribers::default(),
            space,
            elastic,
            waits_for_space: false,
            references: 1,
            phase: Phase::Active,
            cool_down_until: None,
            clean_position: start,
            consumed: start,
            trip_limit: start,
            end_position: i64::MAX,
            stuck_at: (start, now),
            unchanged_updates: 0,
        }
    }

    pub(crate) fn is_ipc(&self) -> bool {
        matches!(self.media, Media::Ipc)
    }

    pub(crate) fn is_active(&self) -> bool {
        self.phase == Phase::Active
    }

    /// Whether subscribers may join. They may also join a closed publication, as long as it has a
    /// subscriber and still has data for a new one.
    pub(crate) fn is_joinable(&self) -> bool {
        match self.phase {
            Phase::Active => true,
            Phase::Draining => self.bounds().is_some_and(|(slowest, _)| {
                let start = if self.is_ipc() { slowest } else { self.consumer_position() };
                start < self.end_position
            }),
            Phase::Linger { .. } | Phase::Done => false,
        }
    }

    pub(crate) fn network(&self) -> Option<&NetworkPart> {
        match &self.media {
            Media::Ipc => None,
            Media::Network(network) => Some(network),
        }
    }

    /// Position up to which the sender, or the furthest IPC subscriber, has consumed the log.
    pub(crate) fn consumer_position(&self) -> i64 {
        match &self.media {
            Media::Ipc => self.consumed,
            Media::Network(network) => network.shared.sender_position.get(),
        }
    }

    /// Position where a new subscriber starts: the sender position of a network publication, or the
    /// position of the slowest IPC subscriber. Older data may already be zeroed. If an IPC
    /// publication has no subscribers, the new one starts at the highest position that an earlier
    /// subscriber has reached.
    pub(crate) fn join_position(&self) -> i64 {
        let consumer = self.consumer_position();
        match (&self.media, self.bounds()) {
            (Media::Ipc, Some((slowest, _))) => consumer.min(slowest),
            _ => consumer,
        }
    }

    /// Positions of the slowest and of the furthest attached subscriber. Clients write these
    /// positions, so the values may be invalid. They are capped at one term past the publisher
    /// limit, because no publisher can get further.
    fn bounds(&self) -> Option<(i64, i64)> {
        let ceiling = self.limit.get().saturating_add(i64::from(self.shape.term_length));
        self.subscribers.bounds(ceiling)
    }

    /// An untethered subscriber at or below this position is too far behind: three quarters of the
    /// window or more behind the sender, or behind the furthest IPC subscriber.
    pub(crate) fn untethered_limit(&self) -> i64 {
        let window = i64::from(self.settings.window);
        let furthest = self.bounds().map_or(self.consumed, |(_, furthest)| furthest);
        let consumer = if self.is_ipc() { furthest } else { self.consumer_position() };
        consumer - window + window / 4
    }

    /// Whether there are subscribers or receivers. Without any, publishers cannot publish.
    pub(crate) fn has_consumers(&self) -> bool {
        let has_receivers = || self.network().is_some_and(|network| network.shared.has_receivers());
        !self.subscribers.is_empty() || has_receivers()
    }

    /// Adds a subscriber. An IPC publication then counts as connected.
    pub(crate) fn add_subscriber(&mut self, subscriber: Subscriber) {
        self.subscribers.add(subscriber);
        if self.is_ipc() {
            self.log.set_connected(true);
        }
    }

    /// Whether a network publication was closed and no subscriber or receiver still needs its data.
    fn is_closed_and_consumed(&self) -> bool {
        let Media::Network(network) = &self.media else { return false };
        let is_consumed = self.bounds().is_none_or(|(slowest, _)| slowest >= self.end_position);
        match self.phase {
            Phase::Active => false,
            Phase::Draining | Phase::Linger { .. } => {
                is_consumed
                    && (network.shared.has_received_unicast_eos()
                        || !network.shared.has_receivers())
            }
            Phase::Done => true,
        }
    }

    /// Ends the stream, because the last client has closed the publication. Subscribers can still
    /// read to the end.
    pub(crate) fn end(&mut self) {
        let produced = self.log.producer_position().0;
        self.end_at(produced);
        self.phase = Phase::Draining;
    }

    /// The publisher revokes the publication: data that was not sent yet is dropped.
    pub(crate) fn revoke(&mut self, now: Nanos) {
        self.log.set_revoked();
        if let Media::Network(network) = &self.media {
            network.shared.revoke();
        }
        let produced = self.log.producer_position().0;
        self.end_at(produced);
        self.log.set_connected(false);
        self.phase = Phase::Linger { since: now };
    }

    fn end_at(&mut self, produced: i64) {
        self.limit.set_release(produced);
        self.end_position = produced;
        self.log.set_end_of_stream_position(Position(produced));
        if let Media::Network(network) = &self.media {
            network.shared.set_end_position(produced);
        }
    }

    pub(crate) fn on_timer(
        &mut self,
        unblock_timeout: Nanos,
        system: &SystemCounters,
        now: Nanos,
    ) -> TimerAction {
        match self.phase {
            Phase::Active => {
                // An unfinished frame of an exclusive publication blocks no other publisher.
                if !self.settings.is_exclusive {
                    self.unblock_if_stuck(unblock_timeout, system, now);
                }
                TimerAction::None
            }
            Phase::Draining => {
                if !self.drain(system) {
                    return TimerAction::None;
                }
                self.phase = Phase::Linger { since: now };
                TimerAction::RemoveSubscribers
            }
            Phase::Linger { since } => {
                let has_linger_ended = match &self.media {
                    Media::Ipc => true,
                    // The log is kept for retransmissions. The receiver of a unicast publication
                    // needs none once it has signalled the end of the stream.
                    Media::Network(network) => {
                        since + self.settings.linger <= now
                            || network.shared.has_received_unicast_eos()
                    }
                };
                if !has_linger_ended {
                    return TimerAction::None;
                }
                self.phase = Phase::Done;
                TimerAction::Release
            }
            Phase::Done => TimerAction::None,
        }
    }

    /// Returns whether no receiver or subscriber waits for data any more. Unblocks the log if a
    /// client has closed the publication without completing its last frame.
    fn drain(&mut self, system: &SystemCounters) -> bool {
        let is_consumed = self.bounds().is_none_or(|(slowest, _)| slowest >= self.end_position);
        match &self.media {
            Media::Ipc => {
                if !is_consumed {
                    let slowest = self.bounds().map_or(0, |(slowest, _)| slowest);
                    self.unblock(slowest, system);
                }
                is_consumed
            }
            Media::Network(network) => {
                let sent = network.shared.sender_position.get();
                if sent < self.end_position && network.shared.has_receivers() {
                    self.unblock(sent, system);
                    return false;
                }
                is_consumed
            }
        }
    }

    /// Unblocks the log if a client has claimed a frame but not completed it within the timeout.
    fn unblock_if_stuck(&mut self, timeout: Nanos, system: &SystemCounters, now: Nanos) {
        let consumer = self.consumer_position();
        let (position, since) = self.stuck_at;
        // If a publisher died while it rotated the log, the consumer may have reached a term that
        // is not active yet. The log must be unblocked then too.
        let is_ahead = self.log.active_term_count() != self.shape.term_count(consumer)
            || self.log.producer_position().0 > consumer;
        if consumer != position || !is_ahead {
            self.stuck_at = (consumer, now);
        } else if now - since > timeout {
            self.unblock(consumer, system);
        }
    }

    fn unblock(&self, position: i64, system: &SystemCounters) {
        if self.log.unblock(Position(position)) != Unblocked::No {
            system.increment(SystemCounter::UnblockedPublications);
        }
    }
}

impl Conductor {
    /// Removes one client's reference to a publication. `revoke` ends the publication for all
    /// clients.
    pub(super) fn unlink_publication(&mut self, link_id: i64, revoke: bool, now: runtime::Now) {
        let Some(link) = self.publication_links.remove(&link_id) else { return };
        let Some(record) = self.publications.get_mut(&link.publication) else { return };
        record.references = record.references.saturating_sub(1);
        if !record.is_active() {
            return;
        }
        let mut wake = None;
        if let Some(network) = record.network().filter(|network| network.may_be_quiet)
            && (revoke || record.references == 0)
        {
            wake = Some(SenderCommand::Wake(network.endpoint));
        }
        if revoke {
            record.revoke(now.mono);
            self.proxy.system.increment(SystemCounter::PublicationsRevoked);
            self.remove_subscribers(link.publication);
        } else if record.references == 0 {
            record.end();
        }
        wake.into_iter().for_each(|command| self.to_sender.push(command));
    }

    /// Advances the life cycle of all publications in a timer pass.
    pub(super) fn check_publications(&mut self, now: Nanos) {
        let timeout = self.config.timeouts.publication_unblock;
        let mut actions = Vec::new();
        for (id, record) in &mut self.publications {
            let action = record.on_timer(timeout, &self.proxy.system, now);
            if action != TimerAction::None {
                actions.push((*id, action));
            }
        }
        for (id, action) in actions {
            match action {
                TimerAction::None => {}
                TimerAction::RemoveSubscribers => self.remove_subscribers(id),
                TimerAction::Release => self.release_publication(id),
            }
        }
        self.check_untethered_publications(now);
    }

    /// Called when a subscriber has rejected an IPC publication. Removes all subscribers of the
    /// publication. No subscriber may join before the time `until`.
    pub(super) fn reject_publication(&mut self, id: i64, until: Nanos) {
        if let Some(record) = self.publications.get_mut(&id) {
            record.cool_down_until = Some(until);
        }
        self.remove_subscribers(id);
    }

    /// Lets subscribers join rejected publications again once their cool-down is over.
    pub(super) fn end_cool_downs(&mut self, now: runtime::Now) {
        let has_cool_down_ended = |record: &PublicationRecord| {
            record.cool_down_until.is_some_and(|until| until <= now.mono)
        };
        let publication_ids: Vec<i64> = self
            .publications
            .iter()
            .filter(|(_, r)| has_cool_down_ended(r))
            .map(|(id, _)| *id)
            .collect();
        for id in publication_ids {
            if let Some(record) = self.publications.get_mut(&id) {
                record.cool_down_until = None;
            }
            self.join_subscribers(id, now);
        }
    }

    /// Removes all subscribers of a publication and notifies their clients.
    pub(super) fn remove_subscribers(&mut self, publication: i64) {
        let Some(record) = self.publications.get_mut(&publication) else { return };
        for subscriber in record.subscribers.take_all() {
            self.send_unavailable(publication, subscriber.subscription);
            self.proxy.free(subscriber.position.id());
        }
    }

    /// Whether an endpoint has an active publication.
    pub(super) fn has_active_publication(&self, endpoint: EndpointId) -> bool {
        self.publications.values().any(|record| {
            record.is_active()
                && record.network().is_some_and(|network| network.endpoint == endpoint)
        })
    }

    /// Releases the publications of an endpoint before their linger time is over, if all are closed
    /// and no receiver or subscriber needs their data. Returns whether all are being released, and
    /// false if there are none.
    pub(super) fn release_closed_publications(&mut self, endpoint: EndpointId) -> bool {
        let is_at_endpoint = |record: &PublicationRecord| {
            record.network().is_some_and(|network| network.endpoint == endpoint)
        };
        let publication_ids: Vec<i64> = self
            .publications
            .iter()
            .filter(|(_, r)| is_at_endpoint(r))
            .map(|(id, _)| *id)
            .collect();
        let is_closed_and_consumed =
            |id| self.publications.get(id).is_some_and(PublicationRecord::is_closed_and_consumed);
        if publication_ids.is_empty() || !publication_ids.iter().all(is_closed_and_consumed) {
            return false;
        }
        for id in publication_ids {
            let Some(record) = self.publications.get_mut(&id) else { continue };
            if record.phase != Phase::Done {
                record.phase = Phase::Done;
                self.release_publication(id);
            }
        }
        true
    }

    fn release_publication(&mut self, publication: i64) {
        self.remove_subscribers(publication);
        let Some(record) = self.publications.get(&publication) else { return };
        match &record.media {
            Media::Ipc => self.free_publication(publication),
            Media::Network(network) => {
                let endpoint = network.endpoint;
                self.to_sender.push(SenderCommand::RemovePublication {
                    endpoint,
                    registration_id: publication,
                });
            }
        }
    }

    /// Removes a publication that no agent uses any more.
    pub(super) fn free_publication(&mut self, publication: i64) {
        let Some(record) = self.publications.remove(&publication) else { return };
        self.publication_index.remove(publication, &record);
        self.schedule.remove(publication);
        self.proxy.free(record.limit.id());
        self.proxy.free(record.position.id());
        let mut endpoint = None;
        if let Media::Network(network) = &record.media {
            endpoint = Some(network.endpoint);
            for id in &network.sender_counters {
                self.proxy.free(*id);
            }
        }
        let PublicationRecord { log, media, elastic, file, .. } = record;
        drop((log, media, elastic));
        self.logs.remove(file);
        if let Some(endpoint) = endpoint {
            self.release_send_endpoint(endpoint);
        }
    }
}
