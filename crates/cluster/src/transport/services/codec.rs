//! Encodes and decodes the messages between the core (crate `consensus`) and the services.

use consensus::{
    ClusterSessionId, Consensus, CorrelationId, ServiceAction, ServiceId, ServiceInput,
};
use runtime::Now;
use wire::bytes::{DecodeError, EncodeError};
use wire::cluster::Role;
use wire::cluster::ingress::SessionMessageHeader;
use wire::cluster::retention::{CancelSnapshot, SnapshotCommand, TakeSnapshot};
use wire::cluster::service::{
    ClusterMember as WireMember, ClusterMembersExtendedResponse, ClusterMembersResponse, JoinLog,
    ServiceTerminationPosition, ToModule, ToService, position_of,
};
use wire::position::Position;

use super::MembersQuery;
use crate::options::members::{self, ClusterMember};

/// One message of the stream from services and tools to the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FromService<'a> {
    /// An input for the core.
    Input(ServiceInput<'a>),
    /// A tool requests the list of members.
    MembersQuery {
        /// Id of the request, which the answer contains too.
        correlation_id: i64,
        /// Whether the answer contains the log position that each member last reported in an
        /// election.
        is_extended: bool,
    },
}

/// Decodes a message; `None` if the module ignores it. `reserved_value` is a field of the message's
/// frame, in which services of Coracle send their log position. The core needs that position for
/// timers (docs/internals/cluster-protocol.md).
///
/// # Errors
/// The message has another schema, or is too short.
pub(crate) fn decode(
    message: &[u8],
    reserved_value: i64,
) -> Result<Option<FromService<'_>>, DecodeError> {
    let Some(decoded) = ToModule::decode(message)? else { return Ok(None) };
    let input = match decoded {
        ToModule::SessionMessageHeader(m) => {
            // In a message from a service, the field for the session id holds the service id. The
            // core ignores unknown services, such as -1.
            let service = i32::try_from(m.cluster_session_id).unwrap_or(-1);
            ServiceInput::Offered {
                service: ServiceId(service),
                payload: SessionMessageHeader::payload(message),
            }
        }
        ToModule::CloseSession(m) if m.cluster_session_id < 0 => {
            ServiceInput::DropSession { session: ClusterSessionId(!m.cluster_session_id) }
        }
        ToModule::CloseSession(m) => {
            ServiceInput::CloseSession { session: ClusterSessionId(m.cluster_session_id) }
        }
        ToModule::ScheduleTimer(m) => ServiceInput::ScheduleTimer {
            correlation_id: CorrelationId(m.correlation_id),
            deadline: m.deadline,
            asked_at: position_of(reserved_value),
        },
        ToModule::CancelTimer(m) => {
            ServiceInput::CancelTimer { correlation_id: CorrelationId(m.correlation_id) }
        }
        ToModule::ServiceAck(m) => ServiceInput::Ack {
            service: ServiceId(m.service_id),
            ack_id: m.ack_id,
            log_position: Position(m.log_position),
            relevant_id: m.relevant_id,
        },
        ToModule::ClusterMembersQuery(m) => {
            let (correlation_id, is_extended) = (m.correlation_id, m.extended);
            return Ok(Some(FromService::MembersQuery { correlation_id, is_extended }));
        }
        ToModule::RemoveMember(_) => return Ok(None),
    };
    Ok(Some(FromService::Input(input)))
}

/// Fields of a `JoinLog` message that the core does not provide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogSource<'a> {
    /// Id of this member.
    pub member_id: i32,
    /// Channel on which services join the log: that of a replay, of the leader's publication (as a
    /// spy, or by IPC), or of the follower's subscription.
    pub channel: &'a str,
    /// The stream of that channel.
    pub stream_id: i32,
}

/// Encodes an action into `buffer`, which is cleared first. `snapshot_rate` limits a snapshot that
/// a follower takes alone, in bytes per second.
///
/// # Errors
/// The channel is too long.
pub(crate) fn encode(
    action: &ServiceAction,
    log: LogSource<'_>,
    snapshot_rate: i64,
    buffer: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let message: ToService<'_> = match *action {
        ServiceAction::JoinLog { from, to, session_id, is_startup, is_leader } => JoinLog {
            log_position: from.0,
            max_log_position: to.map_or(i64::MAX, |position| position.0),
            member_id: log.member_id,
            log_session_id: session_id,
            log_stream_id: log.stream_id,
            is_startup,
            role: if is_leader { Role::Leader } else { Role::Follower },
            is_standby: false,
            log_channel: log.channel.as_bytes(),
        }
        .into(),
        ServiceAction::Terminate { position, ack_required } => {
            ServiceTerminationPosition { log_position: position.0, ack_required }.into()
        }
        ServiceAction::TakeSnapshot(at) => {
            let command = TakeSnapshot { log_position: at.0, rate: snapshot_rate };
            return encode_command(&command.into(), buffer);
        }
        ServiceAction::CancelSnapshot(at) => {
            return encode_command(&CancelSnapshot { log_position: at.0 }.into(), buffer);
        }
    };
    encode_into(&message, buffer)
}

/// Encodes the list of members for a tool into `buffer`, which is cleared first. `member_id` is the
/// id of this member. The list of passive members is always empty, because Coracle has none.
///
/// # Errors
/// An endpoint is too long.
pub(crate) fn encode_members(
    query: &MembersQuery,
    core: &Consensus,
    members: &[ClusterMember],
    member_id: i32,
    now: Now,
    buffer: &mut Vec<u8>,
) -> Result<(), EncodeError> {
    let correlation_id = query.correlation_id;
    let leader_member_id = core.status().leader.map_or(-1, |leader| leader.0);
    if !query.is_extended {
        let active = members::to_text(members);
        let message = ClusterMembersResponse {
            correlation_id,
            leader_member_id,
            active_members: active.as_bytes(),
            passive_followers: b"",
        };
        return encode_into(&message.into(), buffer);
    }
    let active_members: Vec<WireMember<'_>> =
        members.iter().map(|member| with_last_report(member, core)).collect();
    let message = ClusterMembersExtendedResponse {
        correlation_id,
        current_time_ns: now.mono.0,
        leader_member_id,
        member_id,
        active_members: active_members.as_slice().into(),
        passive_members: [].as_slice().into(),
    };
    encode_into(&message.into(), buffer)
}

/// Describes `member`, with the term and the log position that it last reported in an election.
/// `time_of_last_append_ns` is the later of two times: when any report of `member` last arrived,
/// and when the local member (`core`) last became leader. Unknown values are -1.
fn with_last_report<'a>(member: &'a ClusterMember, core: &Consensus) -> WireMember<'a> {
    let report = core.status().member(member.id).filter(|it| it.is_voter);
    let (reported_log, last_report_at) =
        report.map_or((None, None), |it| (it.reported_log, it.reported_at));
    WireMember {
        leadership_term_id: reported_log.map_or(-1, |(term, _)| term.0),
        log_position: reported_log.map_or(-1, |(_, position)| position.0),
        time_of_last_append_ns: last_report_at.map_or(-1, |time| time.0),
        member_id: member.id.0,
        ingress_endpoint: member.ingress.as_bytes(),
        consensus_endpoint: member.consensus.as_bytes(),
        log_endpoint: member.log.as_bytes(),
        catchup_endpoint: member.catchup.as_bytes(),
        archive_endpoint: member.archive.as_bytes(),
    }
}

fn encode_into(message: &ToService<'_>, buffer: &mut Vec<u8>) -> Result<(), EncodeError> {
    buffer.clear();
    buffer.resize(message.encoded_length(), 0);
    message.encode(buffer).map(|_| ())
}

fn encode_command(command: &SnapshotCommand, buffer: &mut Vec<u8>) -> Result<(), EncodeError> {
    buffer.clear();
    buffer.resize(command.encoded_length(), 0);
    command.encode(buffer).map(|_| ())
}

#[cfg(test)]
mod tests {
    use wire::cluster::service::{
        CancelTimer, CloseSession, ClusterMembersQuery, RemoveMember, ScheduleTimer, ServiceAck,
        reserved_value_of,
    };
    use wire::message::Message;

    use super::*;

    fn decoded<'a>(message: &impl Message<'a>) -> Option<FromService<'static>> {
        let mut buffer = vec![0; message.encoded_length()];
        message.encode(&mut buffer).unwrap();
        decode(Vec::leak(buffer), reserved_value_of(Position(128))).unwrap()
    }

    #[test]
    fn every_message_of_a_service_is_decoded_for_the_core() {
        let input = |input| Some(FromService::Input(input));
        let session = ClusterSessionId(3);
        let close = decoded(&CloseSession { cluster_session_id: 3 });
        assert_eq!(close, input(ServiceInput::CloseSession { session }));
        let drop = decoded(&CloseSession { cluster_session_id: !3 });
        assert_eq!(drop, input(ServiceInput::DropSession { session }));
        let correlation_id = CorrelationId(4);
        let schedule = decoded(&ScheduleTimer { correlation_id: 4, deadline: 99 });
        let (deadline, asked_at) = (99, Some(Position(128)));
        let expected = ServiceInput::ScheduleTimer { correlation_id, deadline, asked_at };
        assert_eq!(schedule, input(expected));
        let cancel = decoded(&CancelTimer { correlation_id: 4 });
        assert_eq!(cancel, input(ServiceInput::CancelTimer { correlation_id }));
        let ack = ServiceAck {
            log_position: 640,
            timestamp: 1,
            ack_id: 2,
            relevant_id: -1,
            service_id: 1,
        };
        let expected = ServiceInput::Ack {
            service: ServiceId(1),
            ack_id: 2,
            log_position: Position(640),
            relevant_id: -1,
        };
        assert_eq!(decoded(&ack), input(expected));
    }

    #[test]
    fn a_message_of_a_service_has_the_service_id_in_place_of_the_session_id() {
        let header =
            SessionMessageHeader { leadership_term_id: 4, cluster_session_id: 1, timestamp: 0 };
        // The header takes the first 32 bytes, so the payload is the last two.
        let mut buffer = [7; 34];
        header.encode(&mut buffer).unwrap();
        let offered = ServiceInput::Offered { service: ServiceId(1), payload: &[7, 7] };
        assert_eq!(decode(&buffer, 0), Ok(Some(FromService::Input(offered))));
    }

    #[test]
    fn queries_of_tools_are_decoded_and_obsolete_messages_are_skipped() {
        let query = decoded(&ClusterMembersQuery { correlation_id: 8, extended: true });
        let expected = FromService::MembersQuery { correlation_id: 8, is_extended: true };
        assert_eq!(query, Some(expected));
        assert_eq!(decoded(&RemoveMember { member_id: 0, is_passive: false }), None);
    }

    #[test]
    fn a_live_log_has_no_maximum_position_and_a_replay_has_one() {
        let log = LogSource { member_id: 1, channel: "aeron:ipc", stream_id: 100 };
        let mut join = JoinLog {
            log_position: 64,
            max_log_position: i64::MAX,
            member_id: 1,
            log_session_id: -9,
            log_stream_id: 100,
            is_startup: true,
            role: Role::Leader,
            is_standby: false,
            log_channel: b"aeron:ipc",
        };
        let mut buffer = vec![1];
        let action = |to, is_leader| ServiceAction::JoinLog {
            from: Position(64),
            to,
            session_id: -9,
            is_startup: true,
            is_leader,
        };
        encode(&action(None, true), log, 0, &mut buffer).unwrap();
        assert_eq!(ToService::decode(&buffer), Ok(Some(join.into())));
        encode(&action(Some(Position(128)), false), log, 0, &mut buffer).unwrap();
        (join.max_log_position, join.role) = (128, Role::Follower);
        assert_eq!(ToService::decode(&buffer), Ok(Some(join.into())));
    }

    #[test]
    fn a_tool_gets_the_list_of_members_in_the_short_and_the_extended_format() {
        let members = members::parse("0,a:1,a:2,a:3,a:0,a:5|1,b:1,b:2,b:3,b:0,b:5").unwrap();
        let ids = members.iter().map(|member| member.id).collect();
        let config = consensus::Config::new(consensus::MemberId(1), ids);
        let empty = consensus::Recovery::empty();
        let core = Consensus::new(config, &empty, 1, Now::default());
        let mut buffer = Vec::new();
        let mut answer = |is_extended| {
            let query = MembersQuery { correlation_id: 8, is_extended };
            encode_members(&query, &core, &members, 1, Now::default(), &mut buffer).unwrap();
            buffer.clone()
        };
        let plain = answer(false);
        let Ok(Some(ToService::ClusterMembersResponse(plain))) = ToService::decode(&plain) else {
            panic!("unexpected type of message");
        };
        assert_eq!((plain.correlation_id, plain.leader_member_id), (8, -1));
        assert_eq!(plain.active_members, members::to_text(&members).as_bytes());
        let extended = answer(true);
        let Ok(Some(ToService::ClusterMembersExtendedResponse(extended))) =
            ToService::decode(&extended)
        else {
            panic!("unexpected type of message");
        };
        assert_eq!((extended.member_id, extended.active_members.len()), (1, 2));
        assert_eq!(extended.passive_members.len(), 0);
    }

    #[test]
    fn a_termination_has_its_position_and_whether_to_acknowledge_it() {
        let log = LogSource { member_id: 1, channel: "", stream_id: 100 };
        let action = ServiceAction::Terminate { position: Position(96), ack_required: false };
        let mut buffer = Vec::new();
        encode(&action, log, 0, &mut buffer).unwrap();
        let expected = ServiceTerminationPosition { log_position: 96, ack_required: false };
        assert_eq!(ToService::decode(&buffer), Ok(Some(expected.into())));
    }
}
