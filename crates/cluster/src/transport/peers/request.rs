//! Converts the messages of backups and standbys from their form on the wire.

use consensus::ClusterSessionId;
use runtime::Nanos;
use wire::bytes::SemanticVersion;
use wire::cluster::CLIENT_PROTOCOL_VERSION;
use wire::cluster::peer::Peer;
use wire::cluster::rules::{FORMAT, revision_of};
use wire::position::{Position, StreamId};
use wire::uri::{ChannelUri, key};

/// Alias of the channel on which a joining member receives the reply to its query. Members answer
/// such a query during an election too: the leader may need the joining member for its quorum.
pub(crate) const QUERY_ALIAS: &str = "snapshot-join";
/// A parameter of the response channel of a query. Its sender copies the files of tables on disk.
pub(crate) const COPIES_TABLES: &str = "copies-tables";
/// Another one: `FORMAT.REVISION`, the newest that the sender knows.
const KNOWS_FORMAT: &str = "knows-format";
/// Another one, of a typed standby: `RULES.SECONDS`, its newest rules and the time between queries.
const STANDBY: &str = "standby";

/// What the query of a backup or a standby says about its program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CopyProgram {
    /// Tells the senders apart.
    pub(crate) endpoint: String,
    /// Whether it lacks the newest format.
    pub(crate) is_older: bool,
    /// Of a typed standby: its newest rules, and the time between its queries.
    pub(crate) standby: Option<(i32, Nanos)>,
}

/// Adds the newest format of this build to the response channel of a query.
pub(crate) fn with_format(channel: ChannelUri) -> ChannelUri {
    channel.with(KNOWS_FORMAT, format!("{FORMAT}.{}", revision_of(FORMAT.cast_signed())))
}

/// Adds [`CopyProgram::standby`] to the response channel of a query.
pub(crate) fn with_standby(channel: ChannelUri, rules: i32, interval: Nanos) -> ChannelUri {
    channel.with(STANDBY, format!("{rules}.{}", interval.as_millis() / 1_000))
}

/// A message of a backup or a standby to this member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FromBackup {
    /// A request, which opens a session.
    Request(Request),
    /// The answer to a challenge of the authenticator.
    ChallengeResponse {
        /// The session that the challenge named. Sessions of backups have negative ids.
        session: ClusterSessionId,
        /// Id of this message, which the reply repeats.
        correlation_id: i64,
        /// The answer: opaque bytes for the authenticator.
        credentials: Vec<u8>,
    },
}

/// A request, and where to send the reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    /// Id of the request, which the reply repeats.
    pub correlation_id: i64,
    /// What the sender requests.
    pub kind: RequestKind,
    /// Version of the sender's protocol. A heartbeat request has none, and counts as compatible.
    pub version: SemanticVersion,
    /// Channel of the reply.
    pub response_channel: String,
    /// Stream of the reply.
    pub response_stream_id: StreamId,
    /// Opaque bytes for the authenticator.
    pub credentials: Vec<u8>,
}

/// A request for a file of a snapshot, which a backup or a standby has appended to a request for a
/// heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ForFile {
    /// Has the credentials.
    pub(crate) sender: Request,
    /// The encoded `FileRequest`.
    pub(crate) request: Vec<u8>,
    /// Its response channel, restricted to the sender's key.
    pub(crate) channel: String,
}

/// What a backup or a standby requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// The recordings of the log and of a snapshot.
    Query {
        /// Selects the newest snapshot at or before this position, or the oldest one if all are
        /// later.
        position_max: Position,
    },
    /// A sign of life. This member replies only if its election is complete.
    Heartbeat,
    /// Asks this member to copy a snapshot from the standby.
    StandbySnapshot,
}

impl FromBackup {
    /// Whether the sender may be another member, which wants to copy a snapshot because it is too
    /// far behind to catch up from the log. Always true for a challenge response, because that
    /// message does not show what kind of sender it has.
    pub(crate) fn may_be_from_member(&self) -> bool {
        match self {
            Self::Request(request) => request.is_from_member(),
            Self::ChallengeResponse { .. } => true,
        }
    }
}

impl Request {
    /// Whether the sender claims to be another member that wants to copy a snapshot. Such a sender
    /// is authenticated like any backup.
    pub(crate) fn is_from_member(&self) -> bool {
        let channel = ChannelUri::parse(&self.response_channel);
        channel.is_ok_and(|channel| channel.value(key::ALIAS) == Some(QUERY_ALIAS))
    }

    /// `None` unless this is the query of a backup or a standby.
    pub(crate) fn copy_program(&self) -> Option<CopyProgram> {
        let is_of_copy = matches!(self.kind, RequestKind::Query { .. }) && !self.is_from_member();
        let channel = ChannelUri::parse(&self.response_channel).ok().filter(|_| is_of_copy)?;
        let pair = |name| -> Option<(i32, i32)> {
            let (first, second) = channel.value(name)?.split_once('.')?;
            first.parse().ok().zip(second.parse().ok())
        };
        let own = (FORMAT.cast_signed(), revision_of(FORMAT.cast_signed()));
        Some(CopyProgram {
            endpoint: channel.value(key::ENDPOINT).unwrap_or_default().to_string(),
            is_older: !pair(KNOWS_FORMAT).is_some_and(|it| it == own || it.0 > own.0),
            standby: pair(STANDBY).map(|(rules, it)| (rules, Nanos::from_secs(it.into()))),
        })
    }

    /// Whether a backup asks for a snapshot that it would store without the files of its tables.
    pub(crate) fn would_omit_tables(&self) -> bool {
        let copies_them =
            ChannelUri::parse(&self.response_channel).is_ok_and(|it| it.has(COPIES_TABLES));
        matches!(self.kind, RequestKind::Query { .. }) && !copies_them && !self.is_from_member()
    }
}

/// Converts a request or a challenge response. Returns `None` for any other type of message, such
/// as a vote. Also returns `None` if the response channel is not valid UTF-8.
#[must_use]
pub(crate) fn from_wire(message: &Peer<'_>) -> Option<FromBackup> {
    let (correlation_id, kind, version, channel, stream_id, credentials) = match message {
        Peer::BackupQuery(m) => {
            // A missing position and -1 both request the newest snapshot.
            let position = m.log_position.filter(|&position| position != -1);
            let kind = RequestKind::Query { position_max: Position(position.unwrap_or(i64::MAX)) };
            let (channel, stream_id) = (m.response_channel, m.response_stream_id);
            (m.correlation_id, kind, m.version, channel, stream_id, m.encoded_credentials)
        }
        Peer::HeartbeatRequest(m) => {
            let (kind, version) = (RequestKind::Heartbeat, CLIENT_PROTOCOL_VERSION);
            let (channel, stream_id) = (m.response_channel, m.response_stream_id);
            (m.correlation_id, kind, version, channel, stream_id, m.encoded_credentials)
        }
        Peer::StandbySnapshot(m) => {
            let kind = RequestKind::StandbySnapshot;
            let (channel, stream_id) = (m.response_channel, m.response_stream_id);
            (m.correlation_id, kind, m.version, channel, stream_id, m.encoded_credentials)
        }
        Peer::ChallengeResponse(m) => {
            return Some(FromBackup::ChallengeResponse {
                session: ClusterSessionId(m.cluster_session_id),
                correlation_id: m.correlation_id,
                credentials: m.encoded_credentials.to_vec(),
            });
        }
        _ => return None,
    };
    Some(FromBackup::Request(Request {
        correlation_id,
        kind,
        version,
        response_channel: std::str::from_utf8(channel).ok()?.to_string(),
        response_stream_id: StreamId(stream_id),
        credentials: credentials.to_vec(),
    }))
}

#[cfg(test)]
mod tests {
    use wire::cluster::backup::{BackupQuery, HeartbeatRequest, StandbySnapshot};
    use wire::cluster::ingress::ChallengeResponse;
    use wire::cluster::peer::StopCatchup;
    use wire::message::Group;

    use super::*;

    fn query(log_position: Option<i64>, response_channel: &[u8]) -> BackupQuery<'_> {
        BackupQuery {
            correlation_id: 7,
            response_stream_id: 108,
            version: CLIENT_PROTOCOL_VERSION,
            log_position,
            response_channel,
            encoded_credentials: b"secret",
        }
    }

    /// The message after it was encoded and decoded.
    fn received(message: &Peer<'_>) -> Option<FromBackup> {
        let mut buffer = vec![0; message.encoded_length()];
        message.encode(&mut buffer).unwrap();
        from_wire(&Peer::decode(&buffer).unwrap().unwrap())
    }

    #[test]
    fn a_query_without_a_position_asks_for_the_newest_snapshot() {
        let position = |log_position| {
            let message = received(&Peer::BackupQuery(query(log_position, b"aeron:udp")));
            match message {
                Some(FromBackup::Request(Request {
                    kind: RequestKind::Query { position_max },
                    ..
                })) => position_max.0,
                other => panic!("{other:?}"),
            }
        };
        for newest in [None, Some(-1), Some(i64::MAX)] {
            assert_eq!(position(newest), i64::MAX, "{newest:?}");
        }
        assert_eq!(position(Some(640)), 640);
    }

    #[test]
    fn a_query_tells_whether_its_sender_is_older_and_which_rules_a_standby_has() {
        let program =
            |channel: &str| match received(&Peer::BackupQuery(query(None, channel.as_bytes()))) {
                Some(FromBackup::Request(it)) => {
                    it.copy_program().map(|it| (it.is_older, it.standby))
                }
                other => panic!("{other:?}"),
            };
        for older in ["", "|copies-tables=true", "|knows-format=9.0", "|knows-format=x"] {
            assert_eq!(program(&format!("aeron:udp?endpoint=a:1{older}")), Some((true, None)));
        }
        assert_eq!(program("aeron:udp?endpoint=a:1|alias=snapshot-join"), None);
        let own = with_format(ChannelUri::parse("aeron:udp?endpoint=a:1").unwrap());
        let standby = with_standby(own, 2, Nanos::from_secs(10)).to_string();
        assert_eq!(program(&standby), Some((false, Some((2, Nanos::from_secs(10))))));
    }

    #[test]
    fn each_request_keeps_its_channel_and_credentials() {
        let (response_channel, encoded_credentials) = (&b"aeron:udp"[..], &b"secret"[..]);
        let request = |kind| {
            Some(FromBackup::Request(Request {
                correlation_id: 7,
                kind,
                version: CLIENT_PROTOCOL_VERSION,
                response_channel: "aeron:udp".to_string(),
                response_stream_id: StreamId(108),
                credentials: b"secret".to_vec(),
            }))
        };
        let heartbeat = HeartbeatRequest {
            correlation_id: 7,
            response_stream_id: 108,
            response_channel,
            encoded_credentials,
        };
        let expected = request(RequestKind::Heartbeat);
        assert_eq!(received(&Peer::HeartbeatRequest(heartbeat)), expected);
        let snapshot = StandbySnapshot {
            correlation_id: 7,
            version: CLIENT_PROTOCOL_VERSION,
            response_stream_id: 108,
            snapshots: Group::default(),
            response_channel,
            encoded_credentials,
        };
        let expected = request(RequestKind::StandbySnapshot);
        assert_eq!(received(&Peer::StandbySnapshot(snapshot)), expected);
    }

    #[test]
    fn the_answer_to_a_challenge_names_its_session() {
        let response = ChallengeResponse {
            correlation_id: 8,
            cluster_session_id: -3,
            encoded_credentials: b"secret",
        };
        let expected = FromBackup::ChallengeResponse {
            session: ClusterSessionId(-3),
            correlation_id: 8,
            credentials: b"secret".to_vec(),
        };
        assert_eq!(received(&Peer::ChallengeResponse(response)), Some(expected));
    }

    #[test]
    fn messages_of_members_and_invalid_channels_are_ignored() {
        assert_eq!(received(&Peer::BackupQuery(query(None, &[0xff]))), None);
        let other = StopCatchup { leadership_term_id: 1, follower_member_id: 2 };
        assert_eq!(received(&other.into()), None);
    }
}
