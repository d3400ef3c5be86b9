//! Exchanges messages with the services of this member, through one publication to all of them and
//! one subscription for messages of services and tools.

pub(crate) mod codec;
pub(crate) mod containers;
pub(crate) mod files;
pub(crate) mod tables;

use std::collections::VecDeque;

use client::{
    Action, AddError, FragmentAssembler, Handle, OfferError, Pending, Publication, Subscription,
};
use consensus::{Consensus, Outcome, ServiceAction, ServiceId, ServiceInput, SnapshotEntry};
use runtime::{Nanos, Now};
use wire::bytes::{DecodeError, EncodeError};
use wire::cluster::feed::FeedSources;
use wire::cluster::files::FileMessage;
use wire::cluster::fingerprint::{Failed, FingerprintMessage, StateVote};
use wire::cluster::rules::{ReleaseReport, RulesReport, SecretReport, UpkeepReport};
use wire::cluster::snapshot_join::LaterSnapshotMessage;
use wire::cluster::state_hash::StateHash;
use wire::counters::{CounterId, CounterTypeId};
use wire::message::Message as _;
use wire::position::StreamId;

use codec::{FromService, LogSource};
use files::ServiceFiles;

use crate::options::config::ChannelsConfig;
use crate::options::members::ClusterMember;

/// Maximum number of fragments that one pass (duty cycle) reads.
const FRAGMENT_LIMIT: usize = 25;
/// How many state hashes wait for the caller beyond one call of [`Services::receive`].
const STATE_HASHES_MAX: usize = 256;
/// Maximum number of attempts to offer a message in one pass.
const SEND_ATTEMPTS: usize = 5;
/// How often the heartbeats of services are checked.
const WATCH_INTERVAL: Nanos = Nanos::from_millis(100);

/// Errors of the streams between module and services.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ServicesError {
    /// A message that cannot be decoded.
    #[error("invalid message from a service: {0}")]
    Undecodable(#[from] DecodeError),
    /// A field is too long for the wire.
    #[error("a message to services cannot be encoded: {0}")]
    Encode(#[from] EncodeError),
    /// The publication to the services is closed or at its last position, or a message is too long
    /// for it.
    #[error("cannot send to the services: {0}")]
    Offer(#[from] OfferError),
}

/// A request of a tool for the list of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MembersQuery {
    /// Id of the request, which the answer contains too.
    pub correlation_id: i64,
    /// Whether the answer contains the log position that each member last reported in an election.
    pub is_extended: bool,
}

/// The publication and the subscription while the driver creates them.
pub(crate) struct PendingServices {
    publication: Pending<Publication>,
    subscription: Pending<Subscription>,
    /// The streams that the driver has created so far.
    created: (Option<Publication>, Option<Subscription>),
}

impl PendingServices {
    /// Requests both streams from the driver.
    #[must_use]
    pub(crate) fn ask(handle: &Handle, config: &ChannelsConfig) -> Self {
        let channel = &config.control_channel;
        let stream = StreamId(config.service_stream_id);
        let publication = handle.add_publication(channel, stream);
        let stream = StreamId(config.consensus_module_stream_id);
        let subscription = handle.add_subscription(channel, stream);
        Self { publication, subscription, created: (None, None) }
    }

    /// Returns [`Services`] once the driver has created both streams.
    ///
    /// # Errors
    /// A stream could not be added, or the client has ended.
    pub(crate) fn poll(&mut self, handle: &Handle) -> Result<Option<Services>, AddError> {
        if self.created.0.is_none() {
            self.created.0 = self.publication.poll()?;
        }
        if self.created.1.is_none() {
            self.created.1 = self.subscription.poll()?;
        }
        if self.created.0.is_none() || self.created.1.is_none() {
            return Ok(None);
        }
        let (Some(publication), Some(subscription)) = std::mem::take(&mut self.created) else {
            return Ok(None);
        };
        Ok(Some(Services::new(handle.clone(), publication, subscription)))
    }
}

/// The container of a service: the id of its driver client, and the heartbeat counter of that
/// client.
struct Container {
    service: ServiceId,
    client_id: i64,
    /// `None` until the counter is found.
    heartbeat: Option<CounterId>,
}

/// Sends and receives the messages between module and services. Never blocks.
pub(crate) struct Services {
    handle: Handle,
    publication: Publication,
    subscription: Subscription,
    assembler: FragmentAssembler,
    containers: Vec<Container>,
    next_watch: Nanos,
    queries: Vec<MembersQuery>,
    /// The hashes that [`Services::receive`] has read, and the caller has not taken yet.
    state_hashes: VecDeque<StateHash>,
    /// The newest vote of each service, until the caller takes it.
    pub(crate) votes: Vec<StateVote>,
    /// The failures that precede those votes.
    pub(crate) failures: Vec<Failed>,
    /// Whether a service has to start again from its snapshot.
    pub(crate) wants_reload: bool,
    /// The last report of a typed service.
    rules: Option<Vec<u8>>,
    release: Vec<u8>,
    /// Whether the typed service has last asked for a new secret.
    pub(crate) wants_secret: bool,
    /// The last report of its container, from format 9 on.
    pub(crate) upkeep: Option<UpkeepReport>,
    /// Whether a container has asked from where to copy events.
    pub(crate) wants_feed_sources: bool,
    pub(crate) files: ServiceFiles,
    /// At most two messages of a service that needs a later snapshot, until they are taken.
    pub(crate) later_snapshot: VecDeque<Vec<u8>>,
    buffer: Vec<u8>,
}

impl Services {
    fn new(handle: Handle, publication: Publication, subscription: Subscription) -> Self {
        Self {
            handle,
            publication,
            subscription,
            assembler: FragmentAssembler::new(),
            containers: Vec::new(),
            next_watch: Nanos(0),
            queries: Vec::new(),
            state_hashes: VecDeque::new(),
            votes: Vec::new(),
            failures: Vec::new(),
            wants_reload: false,
            rules: None,
            release: Vec::new(),
            wants_secret: false,
            upkeep: None,
            wants_feed_sources: false,
            files: ServiceFiles::default(),
            later_snapshot: VecDeque::new(),
            buffer: Vec::new(),
        }
    }

    /// Passes the messages of services to `on_input`. Stops after an acknowledgement, so that the
    /// module performs the resulting actions before it reads the next message. Stores requests of
    /// tools for [`Services::answer`]. Returns the number of fragments read.
    pub(crate) fn receive(
        &mut self,
        mut on_input: impl FnMut(ServiceInput<'_>),
        mut on_error: impl FnMut(ServicesError),
    ) -> usize {
        let Self { assembler, containers, queries, state_hashes, rules, release, .. } = self;
        let wants_secret = &mut self.wants_secret;
        state_hashes.drain(..state_hashes.len().saturating_sub(STATE_HASHES_MAX));
        self.subscription.controlled_poll(FRAGMENT_LIMIT, |fragment| {
            assembler.on_fragment_controlled(fragment, |message| {
                match codec::decode(message.payload(), message.reserved_value()) {
                    Ok(Some(FromService::Input(input))) => {
                        let is_ack = matches!(input, ServiceInput::Ack { .. });
                        containers.extend(new_container(&input));
                        on_input(input);
                        return if is_ack { Action::Break } else { Action::Continue };
                    }
                    Ok(Some(FromService::MembersQuery { correlation_id, is_extended })) => {
                        queries.push(MembersQuery { correlation_id, is_extended });
                    }
                    Ok(None) if RulesReport::decode(message.payload()).is_ok() => {
                        *rules = Some(message.payload().to_vec());
                    }
                    Ok(None) if ReleaseReport::decode(message.payload()).is_ok() => {
                        message.payload().clone_into(release);
                    }
                    Ok(None) if SecretReport::decode(message.payload()).is_ok() => {
                        let report = SecretReport::decode(message.payload());
                        *wants_secret = report.is_ok_and(|it| it.is_wanted);
                    }
                    Ok(None)
                        if matches!(
                            LaterSnapshotMessage::decode(message.payload()),
                            Ok(Some(_))
                        ) =>
                    {
                        self.later_snapshot.truncate(1);
                        self.later_snapshot.push_back(message.payload().to_vec());
                    }
                    Ok(None) if UpkeepReport::decode(message.payload()).is_ok() => {
                        self.upkeep = UpkeepReport::decode(message.payload()).ok();
                    }
                    Ok(None) if FeedSources::decode(message.payload()).is_ok() => {
                        self.wants_feed_sources = true;
                    }
                    Ok(None) if matches!(FileMessage::decode(message.payload()), Ok(Some(_))) => {
                        self.files.on_message(message.payload());
                    }
                    Ok(None) => match FingerprintMessage::decode(message.payload()) {
                        Ok(Some(FingerprintMessage::StateVote(vote))) => {
                            self.votes.retain(|it| it.service_id != vote.service_id);
                            self.votes.push(vote);
                        }
                        Ok(Some(FingerprintMessage::Failed(it))) => self.failures.push(it),
                        Ok(Some(FingerprintMessage::ReloadWanted(_))) => self.wants_reload = true,
                        _ => state_hashes.extend(StateHash::decode(message.payload())),
                    },
                    Err(error) => on_error(error.into()),
                }
                Action::Continue
            })
        })
    }

    /// Removes and returns the oldest state hash that [`Services::receive`] has read.
    pub(crate) fn next_state_hash(&mut self) -> Option<StateHash> {
        self.state_hashes.pop_front()
    }

    /// `None` unless a typed service has started.
    #[inline]
    pub(crate) fn rules(&self) -> Option<RulesReport<'_>> {
        RulesReport::decode(self.rules.as_ref()?).ok()
    }

    /// `None` unless a typed service that rehearses migrations has started.
    pub(crate) fn release(&self) -> Option<ReleaseReport<'_>> {
        ReleaseReport::decode(&self.release).ok()
    }

    /// Gives the services a message that is repeated, so it may be lost.
    pub(crate) fn pass_on(&self, message: &[u8]) {
        let _ = offer(&self.publication, message);
    }

    /// See [`tables::ServiceTables::announce`].
    pub(crate) fn announce_snapshots(
        &mut self,
        snapshots: (impl Iterator<Item = SnapshotEntry>, &[SnapshotEntry]),
        allows_background: bool,
    ) {
        let send = |message: &[u8]| offer(&self.publication, message).unwrap_or(false);
        self.files.tables.announce(snapshots, allows_background, send);
    }

    /// Reports each container that has died: the heartbeat counter of its client is gone. Returns
    /// the time at which the next call is due; [`Nanos::MAX`] while there is no container.
    pub(crate) fn watch(&mut self, now: Now, mut on_input: impl FnMut(ServiceInput<'_>)) -> Nanos {
        if self.containers.is_empty() {
            return Nanos::MAX;
        }
        if now.mono < self.next_watch {
            return self.next_watch;
        }
        self.next_watch = now.mono + WATCH_INTERVAL;
        let counters = self.handle.counters();
        let find = |id| counters.find(CounterTypeId::CLIENT_HEARTBEAT, id);
        self.containers.retain_mut(|container| {
            let id = container.client_id;
            container.heartbeat = container.heartbeat.or_else(|| find(id));
            let is_alive = match container.heartbeat {
                Some(counter) => counters.is_registered(counter, id),
                // It has ended before the first check, unless this driver shows no client at all.
                None => find(self.handle.client_id().0).is_none(),
            };
            if !is_alive {
                on_input(ServiceInput::Died { service: container.service });
            }
            is_alive
        });
        self.next_watch
    }

    /// Sends an action of the core to the services.
    ///
    /// # Errors
    /// See [`ServicesError`]. After an error the module must end, because its services would wait
    /// forever.
    pub(crate) fn perform(
        &mut self,
        action: &ServiceAction,
        log: LogSource<'_>,
        snapshot_rate: i64,
    ) -> Result<Outcome, ServicesError> {
        codec::encode(action, log, snapshot_rate, &mut self.buffer)?;
        Ok(if offer(&self.publication, &self.buffer)? {
            Outcome::Done
        } else {
            Outcome::BackPressured
        })
    }

    /// Sends the list of members to the tools that requested it. Returns how many requests were
    /// answered.
    ///
    /// # Errors
    /// See [`ServicesError`].
    pub(crate) fn answer(
        &mut self,
        core: &Consensus,
        members: &[ClusterMember],
        member_id: i32,
        now: Now,
    ) -> Result<usize, ServicesError> {
        let mut count = 0;
        while let Some(query) = self.queries.first() {
            codec::encode_members(query, core, members, member_id, now, &mut self.buffer)?;
            if !offer(&self.publication, &self.buffer)? {
                break;
            }
            self.queries.remove(0);
            count += 1;
        }
        Ok(count)
    }
}

/// Returns the container of a service, if the input is the first acknowledgement of the service.
/// The relevant id of that acknowledgement is the client id of the container; -1 means that the
/// service failed to start.
fn new_container(input: &ServiceInput<'_>) -> Option<Container> {
    match *input {
        ServiceInput::Ack { service, ack_id: 0, relevant_id, .. } if relevant_id != -1 => {
            Some(Container { service, client_id: relevant_id, heartbeat: None })
        }
        _ => None,
    }
}

/// Offers a message. Returns false if there is back pressure, or no service is connected yet.
fn offer(publication: &Publication, message: &[u8]) -> Result<bool, OfferError> {
    for _ in 0..SEND_ATTEMPTS {
        match publication.offer(message) {
            Ok(_) => return Ok(true),
            Err(OfferError::BackPressured | OfferError::AdminAction | OfferError::NotConnected) => {
            }
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use wire::position::Position;

    use super::*;

    #[test]
    fn the_first_acknowledgement_of_a_service_names_its_container_unless_the_service_failed() {
        let ack = |ack_id, relevant_id| ServiceInput::Ack {
            service: ServiceId(1),
            ack_id,
            log_position: Position(0),
            relevant_id,
        };
        assert_eq!(
            new_container(&ack(0, 77)).map(|it| (it.service, it.client_id)),
            Some((ServiceId(1), 77))
        );
        assert!(new_container(&ack(0, -1)).is_none());
        assert!(new_container(&ack(1, 77)).is_none());
        assert!(new_container(&ServiceInput::Died { service: ServiceId(1) }).is_none());
    }
}
