//! Asks a member where its log and its snapshots are.

use client::{ExclusivePublication, Handle, OfferError, Resource};
use wire::cluster::backup::{BackupQuery, BackupReply};
use wire::cluster::egress::EventCode;
use wire::cluster::ingress::ChallengeResponse;
use wire::message::Message;
use wire::position::{Position, StreamId};
use wire::uri::ChannelUri;

use super::BackupError;
use super::source::Source;
use crate::files::identity;
use crate::options::channels::destination;
use crate::transport::peers::request::{COPIES_TABLES, with_format};

/// A query to one member that has not replied yet.
pub(crate) struct Query {
    /// Consensus endpoint of the member.
    endpoint: String,
    publication: Box<Resource<ExclusivePublication>>,
    /// The encoded query.
    query: Vec<u8>,
    /// The message that is to be sent.
    message: Option<Vec<u8>>,
    /// Id of the query and of the responses to challenges, which the replies repeat.
    correlation_id: i64,
}

/// A decoded reply to this query.
enum Reply {
    Source(Box<Source>),
    /// The member has sent a challenge. Contains the session id that the response must repeat.
    Challenge(i64),
}

impl Query {
    /// Begins to ask the member with this consensus endpoint. The member replies on the channel
    /// `replies`. The query and the reply both use `stream_id`.
    pub(crate) fn with_reply_channel(
        replies: (&ChannelUri, StreamId),
        endpoint: &str,
        credentials: &[u8],
        handle: &Handle,
    ) -> Result<Self, BackupError> {
        Self::up_to(replies, (endpoint, Position(i64::MAX)), credentials, handle)
    }

    /// Like [`Self::with_reply_channel`], but asks for the newest snapshot up to a position.
    pub(crate) fn up_to(
        (replies, stream_id): (&ChannelUri, StreamId),
        (endpoint, position_max): (&str, Position),
        credentials: &[u8],
        handle: &Handle,
    ) -> Result<Self, BackupError> {
        let channel = destination(replies, endpoint).to_string();
        let response_channel = with_format(replies.clone().with(COPIES_TABLES, true)).to_string();
        let publication =
            Box::new(Resource::Requested(handle.add_exclusive_publication(&channel, stream_id)));
        let correlation_id = handle.next_correlation_id().0;
        let query = BackupQuery {
            correlation_id,
            response_stream_id: stream_id.0,
            version: identity::QUERY_VERSION,
            log_position: Some(position_max.0),
            response_channel: response_channel.as_bytes(),
            encoded_credentials: credentials,
        };
        let query = encode(&query)?;
        Ok(Self {
            endpoint: endpoint.to_string(),
            publication,
            message: Some(query.clone()),
            query,
            correlation_id,
        })
    }

    /// Returns the reply if `message` is one. Answers a challenge with `credentials`.
    pub(crate) fn on_message(
        &mut self,
        message: &[u8],
        credentials: &[u8],
    ) -> Result<Option<Source>, BackupError> {
        match self.on_reply(message)? {
            Some(Reply::Source(source)) => return Ok(Some(*source)),
            Some(Reply::Challenge(cluster_session_id)) => {
                self.message = Some(encode(&ChallengeResponse {
                    correlation_id: self.correlation_id,
                    cluster_session_id,
                    encoded_credentials: credentials,
                })?);
            }
            None => {}
        }
        Ok(None)
    }

    /// Lets [`Query::send`] send the query again.
    pub(crate) fn repeat(&mut self) {
        self.message.get_or_insert_with(|| self.query.clone());
    }

    /// Decodes a reply; `None` if this query still has to wait, for example because the reply
    /// belongs to an earlier query.
    fn on_reply(&self, message: &[u8]) -> Result<Option<Reply>, BackupError> {
        let Some(reply) = BackupReply::decode(message)? else { return Ok(None) };
        match reply {
            BackupReply::BackupResponse(it) if it.correlation_id == self.correlation_id => {
                let source = Source { identity: identity::of_reply(message), ..Source::new(&it)? };
                Ok(Some(Reply::Source(Box::new(source))))
            }
            BackupReply::Challenge(it) if it.correlation_id == self.correlation_id => {
                Ok(Some(Reply::Challenge(it.cluster_session_id)))
            }
            BackupReply::SessionEvent(it)
                if it.correlation_id == self.correlation_id && it.code != EventCode::Ok =>
            {
                let detail = String::from_utf8_lossy(it.detail).into_owned();
                Err(BackupError::Refused { endpoint: self.endpoint.clone(), detail })
            }
            _ => Ok(None),
        }
    }

    pub(crate) fn send(&mut self) -> Result<(), BackupError> {
        let (Some(publication), Some(message)) = (self.publication.poll()?, &self.message) else {
            return Ok(());
        };
        match publication.offer(message) {
            Ok(_) => self.message = None,
            Err(OfferError::BackPressured | OfferError::AdminAction | OfferError::NotConnected) => {
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

fn encode<'a>(message: &impl Message<'a>) -> Result<Vec<u8>, BackupError> {
    let mut bytes = vec![0; message.encoded_length()];
    message.encode(&mut bytes)?;
    Ok(bytes)
}
