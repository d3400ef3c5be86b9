//! The two streams between the container and the consensus module: commands of the module, and
//! acknowledgements and requests of the service.

pub(crate) mod counters;
pub(crate) mod cycle;
pub(crate) mod piece_stream;
pub(crate) mod sources;
pub(crate) mod stream;

use std::collections::VecDeque;

use client::{
    Action, ExclusivePublication, FragmentAssembler, Handle, OfferError, Pending, Publication,
    Subscription,
};
use wire::cluster::Role;
use wire::cluster::feed::FeedSources;
use wire::cluster::files::KeptSnapshots;
use wire::cluster::retention::SnapshotCommand;
use wire::cluster::rules::RulesReport;
use wire::cluster::service::{ServiceAck, ToService, reserved_value_of};
use wire::cluster::snapshot_join::LaterSnapshotMessage;
use wire::counters::{CounterTypeId, StreamKey};
use wire::message::Message;
use wire::position::Position;
use wire::uri::{ChannelUri, key};

use crate::interface::requests::Requests;

/// Maximum number of acknowledgements that wait to be sent. The module waits for an acknowledgement
/// before it sends more commands, so the queue is normally short. The limit is reached only if the
/// module does not read its stream.
const ACKS_MAX: usize = 16;
/// The newest one may be followed by those of an earlier module.
const KEPT_SNAPSHOTS_MAX: usize = 64;
/// Length of an encoded acknowledgement in bytes.
const ACK_LENGTH: usize = 44;

/// The streams to and from the module.
pub(crate) struct ModuleLink {
    to_module: ModuleStream,
    subscription: Subscription,
    assembler: FragmentAssembler,
    acks: VecDeque<ServiceAck>,
    next_ack_id: i64,
    /// Commands that were read before the service could take them.
    unread: VecDeque<ModuleCommand>,
    /// The last `FeedSources`, and the last few `KeptSnapshots`, until the tables take them.
    pub(crate) sources: Option<Vec<u8>>,
    pub(crate) kept_snapshots: VecDeque<Vec<u8>>,
    service_id: i32,
}

/// The stream to the module.
///
/// The configured channel has short term buffers, which are enough for most services. When the
/// service sends a message that is too long for them, the container replaces the publication by one
/// whose term buffers are as long as those of the log.
enum ModuleStream {
    Configured {
        publication: Publication,
        /// Length of the log's term buffers, and the client's handle. Set when the container joins
        /// a log.
        log: Option<(i32, Handle)>,
        /// The publication with longer term buffers, while the driver creates it.
        pending_long_terms: Option<Pending<ExclusivePublication>>,
    },
    LongTerms(Box<ExclusivePublication>),
}

/// A command of the module to a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ModuleCommand {
    Join(LogToJoin),
    /// End at this log position.
    Terminate {
        position: Position,
        ack_required: bool,
    },
    /// Send an acknowledgement at this log position.
    Acknowledge {
        position: Position,
    },
    /// Take a snapshot at this log position, on this member only. `rate` limits its
    /// recording, in bytes per second; 0 means no limit.
    TakeSnapshot {
        position: Position,
        rate: i64,
    },
    /// Abort the snapshot of `TakeSnapshot` and report it as failed, unless it is complete.
    CancelSnapshot,
    /// The log confirms that the cluster has skipped these positions.
    Skip(Vec<i64>),
    /// An encoded `FeedSources`.
    FeedSources(Vec<u8>),
    /// An encoded `LaterSnapshotMessage`.
    LaterSnapshot(Vec<u8>),
}

/// The log that the module tells a container to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogToJoin {
    /// Position at which the container begins to read. The service must have applied the log
    /// exactly up to there.
    pub(crate) position: Position,
    /// Position at which the log ends; `i64::MAX` for the live log.
    pub(crate) max_position: Position,
    pub(crate) member_id: i32,
    /// Session id of the log's publication or replay.
    pub(crate) session_id: i32,
    pub(crate) stream_id: i32,
    /// Whether the module has just started. If this member leads, the module then closes all client
    /// sessions, so the container opens no channels to the clients.
    pub(crate) is_startup: bool,
    /// Whether the service runs on a standby, which copies snapshots instead of taking them.
    pub(crate) is_standby: bool,
    pub(crate) role: Role,
    pub(crate) channel: String,
}

impl LogToJoin {
    pub(crate) fn is_live(&self) -> bool {
        self.max_position == Position(i64::MAX)
    }
}

impl ModuleLink {
    pub(crate) fn new(publication: Publication, subscription: Subscription, service: i32) -> Self {
        Self {
            to_module: ModuleStream::Configured {
                publication,
                log: None,
                pending_long_terms: None,
            },
            subscription,
            assembler: FragmentAssembler::new(),
            acks: VecDeque::with_capacity(ACKS_MAX),
            next_ack_id: 0,
            unread: VecDeque::new(),
            sources: None,
            kept_snapshots: VecDeque::new(),
            service_id: service,
        }
    }

    /// Sets the length of the log's term buffers, which allows the service to send longer messages.
    pub(crate) fn set_log_term_length(&mut self, term_length: i32, handle: &Handle) {
        if let ModuleStream::Configured { log, .. } = &mut self.to_module {
            *log = Some((term_length, handle.clone()));
        }
    }

    /// Queues an acknowledgement. Its id is one higher than that of the previous one.
    ///
    /// `relevant_id` depends on what is acknowledged:
    ///
    /// - The service has started: the id of the container's Aeron client.
    /// - A snapshot is complete: the id of its recording.
    /// - The container has joined a log: the constant `ACCEPTS_SNAPSHOT_COMMANDS`.
    /// - It has given up joining a log: the constant `LOG_NOT_JOINED`.
    /// - Anything else, including a failure: -1.
    ///
    /// # Errors
    /// Too many acknowledgements wait to be sent.
    pub(crate) fn acknowledge(
        &mut self,
        position: Position,
        timestamp: i64,
        relevant_id: i64,
    ) -> Result<(), String> {
        if self.acks.len() == ACKS_MAX {
            return Err(format!(
                "the consensus module is not responding: {ACKS_MAX} acknowledgements are waiting"
            ));
        }
        self.acks.push_back(ServiceAck {
            log_position: position.0,
            timestamp,
            ack_id: self.next_ack_id,
            relevant_id,
            service_id: self.service_id,
        });
        self.next_ack_id += 1;
        Ok(())
    }

    /// Sends queued messages: first the requests of the service, then acknowledgements. So an
    /// acknowledgement reaches the module only after all earlier requests of the service.
    /// Returns how many messages were sent, and whether none is left.
    pub(crate) fn flush(&mut self, requests: &mut Requests) -> Result<(usize, bool), String> {
        let mut failure = None;
        let to_module = &mut self.to_module;
        let mut send = |message: &[u8], at| match to_module.offer(message, at) {
            Ok(is_sent) => is_sent,
            Err(error) => {
                failure = Some(format!("cannot send to the consensus module: {error}"));
                false
            }
        };
        let mut done = requests.drain(&mut send);
        while requests.is_empty()
            && let Some(ack) = self.acks.front()
        {
            let mut bytes = [0; ACK_LENGTH];
            let ack_position = Position(ack.log_position);
            let encoded = ack.encode(&mut bytes);
            assert!(encoded.is_ok(), "cannot encode an acknowledgement: {encoded:?}");
            if !send(&bytes, ack_position) {
                break;
            }
            self.acks.pop_front();
            done += 1;
        }
        match failure {
            Some(error) => Err(error),
            None => Ok((done, requests.is_empty() && self.acks.is_empty())),
        }
    }

    /// Sends a message of the container whose order does not matter. Returns false if that is not
    /// possible now.
    pub(crate) fn try_send(&mut self, message: &[u8], at: Position) -> bool {
        (0..2).any(|_| self.to_module.offer(message, at) == Ok(true))
    }

    /// Returns the next command of the module, if there is one. Skips lists of members: the module
    /// sends them on the same stream, to answer tools.
    pub(crate) fn poll(&mut self) -> Result<Option<ModuleCommand>, String> {
        self.unread.pop_front().map_or_else(|| self.read(), |command| Ok(Some(command)))
    }

    /// Reads what the tables need before the service starts. Reports of skips are repeated, and the
    /// other commands wait.
    pub(crate) fn read_ahead(&mut self) -> Result<(), String> {
        match self.read()? {
            None | Some(ModuleCommand::FeedSources(_) | ModuleCommand::Skip(_)) => {}
            Some(command) => self.unread.push_back(command),
        }
        Ok(())
    }

    fn read(&mut self) -> Result<Option<ModuleCommand>, String> {
        let (mut command, mut failure) = (None, None);
        let assembler = &mut self.assembler;
        self.subscription.controlled_poll(10, |fragment| {
            // `Action::Break` ends the poll of one image only: another image may have fragments.
            if command.is_some() || failure.is_some() {
                return Action::Abort;
            }
            assembler.on_fragment_controlled(fragment, |message| {
                if KeptSnapshots::decode(message.payload()).is_ok() {
                    let kept = &mut self.kept_snapshots;
                    kept.drain(..kept.len().saturating_sub(KEPT_SNAPSHOTS_MAX - 1));
                    kept.push_back(message.payload().to_vec());
                }
                match decode_command(message.payload()) {
                    Ok(None) => return Action::Continue,
                    Ok(decoded) => command = decoded,
                    Err(error) => failure = Some(error),
                }
                Action::Break
            })
        });
        if let Some(ModuleCommand::FeedSources(bytes)) = &command {
            self.sources = Some(bytes.clone());
        }
        failure.map_or(Ok(command), Err)
    }

    /// Whether the stream of a module that has ended still has messages. A poll that returns no
    /// command does not tell that: it may have read only lists of members, or padding.
    pub(crate) fn has_unread_earlier_stream(&self) -> bool {
        self.subscription.images().any(|image| {
            image.end_of_stream_position() < Position(i64::MAX) && !image.is_end_of_stream()
        })
    }
}

impl ModuleStream {
    /// Sends a message. Each of its frames contains `at`, the service's log position, which the
    /// module needs for timers (docs/internals/cluster-protocol.md, "Timers"). Returns false if the
    /// message cannot be sent yet, because of back pressure or because the module is not connected.
    fn offer(&mut self, message: &[u8], at: Position) -> Result<bool, String> {
        let reserved = |_, _| reserved_value_of(at);
        let offered = match self {
            Self::Configured { publication, log, .. } => {
                let offered = publication.offer_with_reserved(&[message], reserved);
                if log.is_some() && matches!(offered, Err(OfferError::MessageTooLong { .. })) {
                    return self.switch_to_long_terms();
                }
                offered
            }
            Self::LongTerms(publication) => publication.offer_with_reserved(&[message], reserved),
        };
        match offered {
            Ok(_) => Ok(true),
            Err(OfferError::AdminAction | OfferError::BackPressured | OfferError::NotConnected) => {
                Ok(false)
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Replaces the publication by one with the log's term length, once the driver has created the
    /// new publication and the module has read everything from the old one. So messages stay in
    /// order. Always returns false, because the caller has to offer the message again.
    fn switch_to_long_terms(&mut self) -> Result<bool, String> {
        let Self::Configured { publication, log: Some((term_length, handle)), pending_long_terms } =
            self
        else {
            return Ok(false);
        };
        let Some(pending) = pending_long_terms else {
            let channel = ChannelUri::parse(publication.channel());
            let channel = channel.map_err(|error| error.to_string())?;
            let channel = channel.with(key::TERM_LENGTH, *term_length).to_string();
            *pending_long_terms =
                Some(handle.add_exclusive_publication(&channel, publication.stream_id()));
            return Ok(false);
        };
        if !is_consumed(publication, handle) {
            return Ok(false);
        }
        if let Some(publication) = pending.poll().map_err(|error| error.to_string())? {
            *self = Self::LongTerms(Box::new(publication));
        }
        Ok(false)
    }
}

/// Whether every subscriber has read everything that was published.
fn is_consumed(publication: &Publication, handle: &Handle) -> bool {
    let (session_id, stream_id) = (publication.session_id(), publication.stream_id());
    let counters = handle.counters();
    let mut positions = counters.records().filter(|record| {
        let key = StreamKey::decode(&record.key);
        record.type_id == CounterTypeId::SUBSCRIBER_POSITION
            && key.is_some_and(|key| key.session_id == session_id && key.stream_id == stream_id)
    });
    positions.all(|record| record.value >= publication.position().0)
}

fn decode_command(message: &[u8]) -> Result<Option<ModuleCommand>, String> {
    let invalid = |error| format!("invalid message from the consensus module: {error}");
    if let Ok(report) = RulesReport::decode(message) {
        let confirmed = report.skips().filter(|(_, is_confirmed)| *is_confirmed);
        return Ok(Some(ModuleCommand::Skip(confirmed.map(|(at, _)| at).collect())));
    }
    if FeedSources::decode(message).is_ok() {
        return Ok(Some(ModuleCommand::FeedSources(message.to_vec())));
    }
    if matches!(LaterSnapshotMessage::decode(message), Ok(Some(_))) {
        return Ok(Some(ModuleCommand::LaterSnapshot(message.to_vec())));
    }
    let decoded = ToService::decode(message).map_err(invalid)?;
    Ok(match decoded {
        Some(ToService::JoinLog(join)) => Some(ModuleCommand::Join(LogToJoin {
            position: Position(join.log_position),
            max_position: Position(join.max_log_position),
            member_id: join.member_id,
            session_id: join.log_session_id,
            stream_id: join.log_stream_id,
            is_startup: join.is_startup,
            is_standby: join.is_standby,
            role: join.role,
            channel: String::from_utf8_lossy(join.log_channel).into_owned(),
        })),
        Some(ToService::ServiceTerminationPosition(end)) => {
            let position = Position(end.log_position);
            Some(ModuleCommand::Terminate { position, ack_required: end.ack_required })
        }
        Some(ToService::RequestServiceAck(request)) => {
            Some(ModuleCommand::Acknowledge { position: Position(request.log_position) })
        }
        Some(
            ToService::ClusterMembersResponse(_) | ToService::ClusterMembersExtendedResponse(_),
        ) => None,
        None => SnapshotCommand::decode(message).map_err(invalid)?.map(|command| match command {
            SnapshotCommand::TakeSnapshot(take) => ModuleCommand::TakeSnapshot {
                position: Position(take.log_position),
                rate: take.rate,
            },
            SnapshotCommand::CancelSnapshot(_) => ModuleCommand::CancelSnapshot,
        }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::cluster::service::{ClusterMembersResponse, JoinLog, ServiceTerminationPosition};

    fn encode<'a>(message: &impl Message<'a>) -> Vec<u8> {
        let mut bytes = vec![0; message.encoded_length()];
        message.encode(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn commands_of_the_module_are_decoded_and_answers_to_tools_ignored() {
        let join = JoinLog {
            log_position: 64,
            max_log_position: i64::MAX,
            member_id: 1,
            log_session_id: 7,
            log_stream_id: 100,
            is_startup: false,
            role: Role::Leader,
            is_standby: false,
            log_channel: b"aeron-spy:aeron:udp?tags=1",
        };
        let expected = LogToJoin {
            position: Position(64),
            max_position: Position(i64::MAX),
            member_id: 1,
            session_id: 7,
            stream_id: 100,
            is_startup: false,
            is_standby: false,
            role: Role::Leader,
            channel: "aeron-spy:aeron:udp?tags=1".to_string(),
        };
        assert_eq!(decode_command(&encode(&join)), Ok(Some(ModuleCommand::Join(expected))));
        let end = ServiceTerminationPosition { log_position: 0, ack_required: true };
        let terminate = ModuleCommand::Terminate { position: Position(0), ack_required: true };
        assert_eq!(decode_command(&encode(&end)), Ok(Some(terminate)));
        let members = ClusterMembersResponse {
            correlation_id: 1,
            leader_member_id: 0,
            active_members: b"",
            passive_followers: b"",
        };
        assert_eq!(decode_command(&encode(&members)), Ok(None));
        assert!(decode_command(&[0; 8]).is_err());
    }
}
