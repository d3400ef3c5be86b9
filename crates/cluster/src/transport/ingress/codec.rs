//! Decodes messages of clients for the core (crate `consensus`).

use consensus::{ClusterSessionId, CorrelationId, Ingress, LeadershipTermId};
use wire::bytes::DecodeError;
use wire::cluster::ingress::{Ingress as Wire, SessionMessageHeader};

/// One message of an ingress stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FromClient<'a> {
    /// A session message: if [`consensus::Consensus::admit`] accepts it, it is appended to the log.
    Message {
        /// The leadership term that the client knows. It may be outdated.
        leadership_term_id: LeadershipTermId,
        /// The session that the client names.
        session: ClusterSessionId,
        /// The application's bytes.
        payload: &'a [u8],
    },
    /// A request for a session. The caller has to add the parameters of
    /// `aeron.cluster.egress.channel` to the request's response channel.
    Connect {
        /// The request.
        request: Ingress<'a>,
        /// Name and version of the client; empty if they are not valid UTF-8.
        client_info: &'a str,
    },
    /// Any other request. The caller has to authorise an [`Ingress::Admin`].
    Request(Ingress<'a>),
}

/// Why a message of a client is skipped. The error is recorded in the error log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum IngressError {
    /// A message that cannot be decoded.
    #[error("invalid ingress message from a client: {0}")]
    Undecodable(#[from] DecodeError),
    /// A response channel that is not valid UTF-8.
    #[error("a client's response channel is not valid UTF-8")]
    Channel,
}

/// Decodes a message; `None` if it has a type that clients do not send.
///
/// # Errors
/// See [`IngressError`].
pub(crate) fn decode(message: &[u8]) -> Result<Option<FromClient<'_>>, IngressError> {
    let Some(decoded) = Wire::decode(message)? else { return Ok(None) };
    let request = match decoded {
        Wire::SessionMessageHeader(m) => {
            return Ok(Some(FromClient::Message {
                leadership_term_id: LeadershipTermId(m.leadership_term_id),
                session: ClusterSessionId(m.cluster_session_id),
                payload: SessionMessageHeader::payload(message),
            }));
        }
        Wire::SessionConnectRequest(m) => {
            let request = Ingress::Connect {
                correlation_id: CorrelationId(m.correlation_id),
                response_stream_id: m.response_stream_id,
                version: m.version.0,
                response_channel: std::str::from_utf8(m.response_channel)
                    .map_err(|_| IngressError::Channel)?,
                credentials: m.encoded_credentials,
            };
            let client_info = std::str::from_utf8(m.client_info).unwrap_or_default();
            return Ok(Some(FromClient::Connect { request, client_info }));
        }
        Wire::SessionCloseRequest(m) => Ingress::Close {
            leadership_term_id: LeadershipTermId(m.leadership_term_id),
            session: ClusterSessionId(m.cluster_session_id),
        },
        Wire::SessionKeepAlive(m) => Ingress::KeepAlive {
            leadership_term_id: LeadershipTermId(m.leadership_term_id),
            session: ClusterSessionId(m.cluster_session_id),
        },
        Wire::ChallengeResponse(m) => Ingress::ChallengeResponse {
            correlation_id: CorrelationId(m.correlation_id),
            session: ClusterSessionId(m.cluster_session_id),
            credentials: m.encoded_credentials,
        },
        Wire::AdminRequest(m) => Ingress::Admin {
            leadership_term_id: LeadershipTermId(m.leadership_term_id),
            session: ClusterSessionId(m.cluster_session_id),
            correlation_id: CorrelationId(m.correlation_id),
            request_type: m.request_type.code(),
            is_authorised: false,
        },
    };
    Ok(Some(FromClient::Request(request)))
}

#[cfg(test)]
mod tests {
    use wire::bytes::SemanticVersion;
    use wire::cluster::ingress::{
        AdminRequest, AdminRequestType, ChallengeResponse, SessionCloseRequest,
        SessionConnectRequest, SessionKeepAlive,
    };
    use wire::message::Message;

    use super::*;

    const TERM: LeadershipTermId = LeadershipTermId(4);
    const SESSION: ClusterSessionId = ClusterSessionId(8);

    fn decoded<'a>(message: &impl Message<'a>, read: impl FnOnce(FromClient<'_>)) {
        let mut buffer = vec![0; message.encoded_length()];
        message.encode(&mut buffer).unwrap();
        read(decode(&buffer).unwrap().unwrap());
    }

    fn connect(response_channel: &[u8]) -> SessionConnectRequest<'_> {
        SessionConnectRequest {
            correlation_id: 5,
            response_stream_id: 102,
            version: SemanticVersion::new(0, 3, 0),
            response_channel,
            encoded_credentials: b"key",
            client_info: b"name=x",
        }
    }

    #[test]
    fn a_session_message_is_decoded_with_its_payload() {
        let header =
            SessionMessageHeader { leadership_term_id: 4, cluster_session_id: 8, timestamp: 0 };
        // The message header and the fields take 32 bytes, so the payload has 3 bytes.
        let mut buffer = [9; 35];
        header.encode(&mut buffer).unwrap();
        let message =
            FromClient::Message { leadership_term_id: TERM, session: SESSION, payload: &[9, 9, 9] };
        assert_eq!(decode(&buffer), Ok(Some(message)));
    }

    #[test]
    fn every_request_is_decoded_with_its_fields() {
        decoded(&connect(b"aeron:ipc"), |request| {
            let expected = FromClient::Connect {
                client_info: "name=x",
                request: Ingress::Connect {
                    correlation_id: CorrelationId(5),
                    response_stream_id: 102,
                    version: 768, // 0.3.0, with 8 bits for each number.
                    response_channel: "aeron:ipc",
                    credentials: b"key",
                },
            };
            assert_eq!(request, expected);
        });
        let (leadership_term_id, cluster_session_id) = (TERM.0, SESSION.0);
        decoded(&SessionCloseRequest { leadership_term_id, cluster_session_id }, |request| {
            let expected = Ingress::Close { leadership_term_id: TERM, session: SESSION };
            assert_eq!(request, FromClient::Request(expected));
        });
        decoded(&SessionKeepAlive { leadership_term_id, cluster_session_id }, |request| {
            let expected = Ingress::KeepAlive { leadership_term_id: TERM, session: SESSION };
            assert_eq!(request, FromClient::Request(expected));
        });
        let answer =
            ChallengeResponse { correlation_id: 6, cluster_session_id, encoded_credentials: b"c" };
        decoded(&answer, |request| {
            let expected = Ingress::ChallengeResponse {
                correlation_id: CorrelationId(6),
                session: SESSION,
                credentials: b"c",
            };
            assert_eq!(request, FromClient::Request(expected));
        });
    }

    #[test]
    fn an_administrative_request_is_not_authorised_by_decoding_it() {
        let request = AdminRequest {
            leadership_term_id: TERM.0,
            cluster_session_id: SESSION.0,
            correlation_id: 7,
            request_type: AdminRequestType::Snapshot,
            payload: b"",
        };
        decoded(&request, |request| {
            let expected = Ingress::Admin {
                leadership_term_id: TERM,
                session: SESSION,
                correlation_id: CorrelationId(7),
                request_type: 0,
                is_authorised: false,
            };
            assert_eq!(request, FromClient::Request(expected));
        });
    }

    #[test]
    fn invalid_messages_are_errors_and_unknown_ones_are_skipped() {
        assert!(matches!(decode(&[1, 2, 3]), Err(IngressError::Undecodable(_))));
        let mut buffer = vec![0; 256];
        connect(&[0xFF, 0xFE]).encode(&mut buffer).unwrap();
        assert_eq!(decode(&buffer), Err(IngressError::Channel));
        // The message header has the template id at offset 2, and the schema id at 4. Only members
        // send messages with template id 50.
        buffer[2] = 50;
        assert_eq!(decode(&buffer), Ok(None));
        buffer[4] = 7;
        let cause = DecodeError::OtherSchema { expected: 111, actual: 7 };
        assert_eq!(decode(&buffer), Err(IngressError::Undecodable(cause)));
    }
}
