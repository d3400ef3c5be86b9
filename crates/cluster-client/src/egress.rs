//! Decodes the messages that a cluster sends to a client, and polls the images that contain them.

use client::{Action, CorrelationId, FragmentAssembler, Subscription};
use wire::cluster::egress::{AdminResponseCode, Egress, EventCode};
use wire::cluster::identity::LogIdentity;
use wire::cluster::ingress::SessionMessageHeader;
use wire::cluster::query::MembersMoved;
use wire::cluster::transfer::TransferNotice;
use wire::message::Message as _;
use wire::numbered::attachment::ATTACH_DETAIL;
use wire::numbered::batch::BATCH_DETAIL;

/// An event of a session, borrowed from the received message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EgressEvent<'a> {
    /// A message of a service.
    Message {
        /// Cluster time of the event that the service was handling when it sent the message. By
        /// default it is in milliseconds since 1970.
        timestamp: i64,
        /// The message without its header.
        payload: &'a [u8],
    },
    /// Another member leads, or the same one in a new leadership term. Messages that were on their
    /// way to or from the old leader may be lost.
    NewLeader {
        /// The new leadership term.
        leadership_term_id: i64,
        /// The new leader.
        leader_member_id: i32,
    },
    /// The answer to [`ClusterClient::request_snapshot`](crate::ClusterClient::request_snapshot).
    AdminResponse {
        /// The id that the request returned.
        correlation_id: i64,
        /// Whether the request was accepted. The snapshot itself may not be finished yet.
        code: AdminResponseCode,
        /// The reason, if it was refused.
        message: &'a [u8],
    },
}

/// A message, decoded for an open session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionUpdate<'a> {
    /// An event that is passed on to the application.
    Event(EgressEvent<'a>),
    /// There is a new leader. The application is notified, and the session connects to that leader.
    NewLeader { leadership_term_id: i64, leader_member_id: i32, endpoints: &'a [u8] },
    /// The cluster has closed the session.
    Closed { detail: &'a [u8] },
    /// The leader is transferring its leadership, or has abandoned the transfer.
    Transfer(TransferNotice),
    /// A machine was replaced.
    MembersMoved { endpoints: &'a [u8] },
    /// The message is for another session, has an unknown type, or changes nothing.
    Ignored,
}

/// Decodes a message for the session `session_id`. `leadership_term_id` is the term of the
/// session's leader. A `NewLeaderEvent` of an older term is ignored, because it has arrived late.
#[inline]
pub(crate) fn decode_update(
    message: &[u8],
    session_id: i64,
    leadership_term_id: i64,
) -> SessionUpdate<'_> {
    match SessionMessageHeader::split(message) {
        Some((header, payload)) if header.cluster_session_id == session_id => {
            SessionUpdate::Event(EgressEvent::Message { timestamp: header.timestamp, payload })
        }
        Some(_) => SessionUpdate::Ignored,
        None => decode_other(message, session_id, leadership_term_id),
    }
}

/// Decodes the messages that the faster [`SessionMessageHeader::split`] does not recognise: other
/// types, and session messages with a header of another length, which a later version may send.
fn decode_other(message: &[u8], session_id: i64, leadership_term_id: i64) -> SessionUpdate<'_> {
    match Egress::decode(message) {
        Ok(Some(Egress::SessionMessageHeader(header)))
            if header.cluster_session_id == session_id =>
        {
            let payload = SessionMessageHeader::payload(message);
            SessionUpdate::Event(EgressEvent::Message { timestamp: header.timestamp, payload })
        }
        Ok(Some(Egress::NewLeaderEvent(event)))
            if event.cluster_session_id == session_id
                && event.leadership_term_id >= leadership_term_id =>
        {
            SessionUpdate::NewLeader {
                leadership_term_id: event.leadership_term_id,
                leader_member_id: event.leader_member_id,
                endpoints: event.ingress_endpoints,
            }
        }
        // Other event codes are ignored. For example, a new leader sends OK again for sessions that
        // an earlier leader opened.
        Ok(Some(Egress::SessionEvent(event)))
            if event.cluster_session_id == session_id && event.code == EventCode::Closed =>
        {
            SessionUpdate::Closed { detail: event.detail }
        }
        Ok(Some(Egress::AdminResponse(response))) if response.cluster_session_id == session_id => {
            SessionUpdate::Event(EgressEvent::AdminResponse {
                correlation_id: response.correlation_id,
                code: response.response_code,
                message: response.message,
            })
        }
        Ok(None) => match TransferNotice::decode(message) {
            Ok(notice)
                if notice.cluster_session_id == session_id
                    && notice.leadership_term_id == leadership_term_id =>
            {
                SessionUpdate::Transfer(notice)
            }
            Ok(_) => SessionUpdate::Ignored,
            Err(_) => match MembersMoved::decode(message) {
                Ok(moved) if moved.cluster_session_id == session_id => {
                    SessionUpdate::MembersMoved { endpoints: moved.ingress_endpoints }
                }
                Ok(_) | Err(_) => SessionUpdate::Ignored,
            },
        },
        Ok(_) | Err(_) => SessionUpdate::Ignored,
    }
}

/// The answer to a request for a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Opened {
        session_id: i64,
        leadership_term_id: i64,
        leader_member_id: i32,
        /// `None` if the leader runs an old version that does not report this timeout.
        leader_heartbeat_timeout_ns: Option<i64>,
        /// The longest payload in bytes that the cluster accepts, if its leader reports it.
        longest_message: Option<usize>,
        log_identity: Option<LogIdentity>,
        is_attachable: bool,
        allows_batches: bool,
        member_count: Option<usize>,
    },
    Redirect {
        leadership_term_id: i64,
        leader_member_id: i32,
        endpoints: String,
    },
    Refused {
        leadership_term_id: i64,
        detail: String,
    },
    AuthenticationRejected {
        detail: String,
    },
    Challenge {
        session_id: i64,
        challenge: Vec<u8>,
    },
}

/// Decodes the answer to the request with this id; `None` if the message is not that answer.
pub(crate) fn decode_answer(message: &[u8], correlation_id: i64) -> Option<Answer> {
    match Egress::decode(message).ok()?? {
        Egress::SessionEvent(event) if event.correlation_id == correlation_id => {
            let detail = lossy_text(event.detail);
            match event.code {
                EventCode::Ok => Some(Answer::Opened {
                    session_id: event.cluster_session_id,
                    leadership_term_id: event.leadership_term_id,
                    leader_member_id: event.leader_member_id,
                    leader_heartbeat_timeout_ns: event.leader_heartbeat_timeout_ns,
                    longest_message: longest_message(&detail),
                    log_identity: LogIdentity::from_detail(&detail),
                    is_attachable: detail.split(',').any(|part| part == ATTACH_DETAIL),
                    allows_batches: detail.split(',').any(|part| part == BATCH_DETAIL),
                    member_count: detail
                        .split(',')
                        .find_map(|it| it.strip_prefix("members=")?.parse().ok()),
                }),
                EventCode::Redirect => Some(Answer::Redirect {
                    leadership_term_id: event.leadership_term_id,
                    leader_member_id: event.leader_member_id,
                    endpoints: detail,
                }),
                EventCode::Error => {
                    Some(Answer::Refused { leadership_term_id: event.leadership_term_id, detail })
                }
                EventCode::AuthenticationRejected => {
                    Some(Answer::AuthenticationRejected { detail })
                }
                EventCode::Closed | EventCode::Unknown(_) => None,
            }
        }
        Egress::Challenge(challenge) if challenge.correlation_id == correlation_id => {
            Some(Answer::Challenge {
                session_id: challenge.cluster_session_id,
                challenge: challenge.encoded_challenge.to_vec(),
            })
        }
        Egress::SessionEvent(_)
        | Egress::Challenge(_)
        | Egress::NewLeaderEvent(_)
        | Egress::AdminResponse(_)
        | Egress::SessionMessageHeader(_) => None,
    }
}

/// Finds the length limit for messages in the detail of the event that opens a session. Coracle's
/// leaders send `longest-message=<bytes>`, Aeron's leave the detail empty.
fn longest_message(detail: &str) -> Option<usize> {
    detail.split(',').find_map(|part| part.strip_prefix("longest-message=")?.parse().ok())
}

/// Converts received bytes to text. Replaces invalid UTF-8.
pub(crate) fn lossy_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Polls the images one by one. Passes each message to the handler, together with the correlation
/// id of its image. Returns the number of fragments read, at most `limit`.
pub(crate) fn poll_images(
    egress: &mut Subscription,
    assembler: &mut FragmentAssembler,
    limit: usize,
    mut on_message: impl FnMut(CorrelationId, &[u8]) -> Action,
) -> usize {
    egress.update();
    let mut done = 0;
    for image in egress.images_mut() {
        let id = image.correlation_id();
        done += image.controlled_poll(limit.saturating_sub(done), |fragment| {
            assembler.on_fragment_controlled(fragment, |message| on_message(id, message.payload()))
        });
    }
    done
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::bytes::SemanticVersion;
    use wire::cluster::egress::{Challenge, NewLeaderEvent, SessionEvent};
    use wire::message::Message;

    fn encode<'a>(message: &impl Message<'a>) -> Vec<u8> {
        let mut bytes = vec![0; message.encoded_length()];
        message.encode(&mut bytes).unwrap();
        bytes
    }

    fn event(code: EventCode, detail: &[u8]) -> Vec<u8> {
        encode(&SessionEvent {
            cluster_session_id: 5,
            correlation_id: 9,
            leadership_term_id: 3,
            leader_member_id: 1,
            code,
            version: SemanticVersion::new(0, 3, 0),
            leader_heartbeat_timeout_ns: Some(7),
            detail,
        })
    }

    #[test]
    fn messages_to_other_sessions_and_truncated_messages_are_ignored() {
        let header =
            SessionMessageHeader { leadership_term_id: 3, cluster_session_id: 5, timestamp: 11 };
        let mut message = encode(&header);
        message.extend(b"payload");
        let message_event = EgressEvent::Message { timestamp: 11, payload: b"payload" };
        assert_eq!(decode_update(&message, 5, 3), SessionUpdate::Event(message_event));
        assert_eq!(decode_update(&message, 6, 3), SessionUpdate::Ignored);
        // A truncated header.
        assert_eq!(decode_update(&message[..20], 5, 3), SessionUpdate::Ignored);
        let leader = encode(&NewLeaderEvent {
            leadership_term_id: 4,
            cluster_session_id: 5,
            leader_member_id: 2,
            ingress_endpoints: b"2=h:1",
        });
        let expected = SessionUpdate::NewLeader {
            leadership_term_id: 4,
            leader_member_id: 2,
            endpoints: b"2=h:1",
        };
        assert_eq!(decode_update(&leader, 5, 3), expected);
        assert_eq!(decode_update(&leader, 5, 4), expected);
        assert_eq!(decode_update(&leader, 6, 3), SessionUpdate::Ignored);
    }

    #[test]
    fn a_delayed_message_of_an_earlier_leader_is_ignored() {
        let leader = encode(&NewLeaderEvent {
            leadership_term_id: 4,
            cluster_session_id: 5,
            leader_member_id: 2,
            ingress_endpoints: b"2=h:1",
        });
        assert_eq!(decode_update(&leader, 5, 5), SessionUpdate::Ignored);
    }

    #[test]
    fn an_open_session_ignores_session_events_except_closed() {
        let closed = event(EventCode::Closed, b"TIMEOUT");
        assert_eq!(decode_update(&closed, 5, 3), SessionUpdate::Closed { detail: b"TIMEOUT" });
        assert_eq!(decode_update(&closed, 6, 3), SessionUpdate::Ignored);
        for code in [EventCode::Ok, EventCode::Error, EventCode::Redirect] {
            assert_eq!(decode_update(&event(code, b""), 5, 3), SessionUpdate::Ignored);
        }
    }

    #[test]
    fn a_request_accepts_only_answers_with_its_correlation_id() {
        let opened = |longest_message| Answer::Opened {
            session_id: 5,
            leadership_term_id: 3,
            leader_member_id: 1,
            leader_heartbeat_timeout_ns: Some(7),
            longest_message,
            log_identity: None,
            is_attachable: false,
            allows_batches: false,
            member_count: None,
        };
        assert_eq!(decode_answer(&event(EventCode::Ok, b""), 9), Some(opened(None)));
        let with_limit = event(EventCode::Ok, b"longest-message=8160");
        assert_eq!(decode_answer(&with_limit, 9), Some(opened(Some(8_160))));
        assert_eq!(decode_answer(&event(EventCode::Ok, b""), 8), None);
        let redirect = Answer::Redirect {
            leadership_term_id: 3,
            leader_member_id: 1,
            endpoints: "1=h:1".to_string(),
        };
        assert_eq!(decode_answer(&event(EventCode::Redirect, b"1=h:1"), 9), Some(redirect));
        let refused = Answer::Refused { leadership_term_id: 3, detail: "no".to_string() };
        assert_eq!(decode_answer(&event(EventCode::Error, b"no"), 9), Some(refused));
        let challenge = encode(&Challenge {
            correlation_id: 9,
            cluster_session_id: 5,
            encoded_challenge: b"who",
        });
        let expected = Answer::Challenge { session_id: 5, challenge: b"who".to_vec() };
        assert_eq!(decode_answer(&challenge, 9), Some(expected));
        assert_eq!(decode_answer(&challenge, 8), None);
        assert_eq!(decode_answer(b"nonsense", 9), None);
    }
}
