//! [`ResponseReplay`]: requests a replay to a subscription with `control-mode=response`.
//!
//! With such a channel the subscriber names no address of its own, so it may be behind a NAT. The
//! archive replays to the sender of the publication on which the request arrives. The request
//! therefore needs a separate publication, whose channel refers to the subscription
//! (`response-correlation-id`). The request also needs a token, by which the archive recognises the
//! control session.
//!
//! ```text
//! request a token -> add the publication -> offer the request -> wait for the answer
//! ```

use client::{AddError, ExclusivePublication, Handle, Pending, Subscription};
use wire::position::StreamId;
use wire::uri::{ChannelUri, key};

use crate::answer::{ReplaySession, Request};
use crate::archive_client::ArchiveClient;
use crate::connect::is_temporary;
use crate::error::RequestError;
use crate::parameters::ReplayParameters;

/// Why a replay over a response channel has not begun.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResponseReplayError {
    /// The archive has refused a request or has not answered in time, or the session has ended.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The driver has not added the publication for the request.
    #[error(transparent)]
    Driver(#[from] AddError),
}

/// The request for a replay over a response channel.
///
/// Keep this value until the subscription has an image: the drivers connect the replay by means of
/// the publication that this value owns.
pub struct ResponseReplay {
    recording_id: i64,
    channel: String,
    stream_id: StreamId,
    parameters: ReplayParameters,
    /// Channel and stream of the publication for the request.
    control_channel: String,
    control_stream_id: StreamId,
    handle: Handle,
    publication: PublicationState,
    step: Step,
}

enum PublicationState {
    Adding(Pending<ExclusivePublication>),
    Open(Box<ExclusivePublication>),
}

enum Step {
    Token(Request<i64>),
    /// `unsent` is the encoded request, until the publication has accepted it.
    Replay {
        request: Request<ReplaySession>,
        unsent: Option<Vec<u8>>,
    },
    Started(ReplaySession),
}

impl ResponseReplay {
    /// Whether replays to this channel need a [`ResponseReplay`].
    #[must_use]
    pub fn is_needed_for(channel: &ChannelUri) -> bool {
        channel.value(key::CONTROL_MODE) == Some("response")
    }

    /// Begins to request a replay to `subscription`. The subscription and `archive` must use the
    /// same Aeron client.
    pub fn new(
        archive: &mut ArchiveClient,
        recording_id: i64,
        subscription: &Subscription,
        parameters: &ReplayParameters,
    ) -> Self {
        let (channel, stream_id) = archive.control_stream();
        // Parsing cannot fail, because the session was opened with this channel.
        let channel = ChannelUri::parse(channel).map_or_else(
            |_| channel.to_string(),
            |uri| {
                // These parameters belong to the publication of the session, not to the new one.
                let session_keys =
                    [key::SESSION_ID, key::INITIAL_TERM_ID, key::TERM_ID, key::TERM_OFFSET];
                let uri = session_keys.into_iter().fold(uri, ChannelUri::without);
                uri.with(key::RESPONSE_CORRELATION_ID, subscription.registration_id().0).to_string()
            },
        );
        let handle = archive.handle().clone();
        Self {
            recording_id,
            channel: subscription.channel().to_string(),
            stream_id: subscription.stream_id(),
            parameters: *parameters,
            publication: PublicationState::Adding(
                handle.add_exclusive_publication(&channel, stream_id),
            ),
            control_channel: channel,
            control_stream_id: stream_id,
            handle,
            step: Step::Token(archive.replay_token(recording_id)),
        }
    }

    /// One pass. Returns the replay once the archive has started it. The caller must also poll
    /// `archive`.
    ///
    /// # Errors
    /// See [`ResponseReplayError`]. The message timeout of the session applies separately to the
    /// request for the token and to the request for the replay.
    pub fn poll(
        &mut self,
        archive: &mut ArchiveClient,
    ) -> Result<Option<ReplaySession>, ResponseReplayError> {
        self.poll_publication()?;
        match &mut self.step {
            Step::Token(request) => {
                let Some(token) = archive.take_or_fail(*request, "replay")? else {
                    return Ok(None);
                };
                let parameters = ReplayParameters { token: Some(token), ..self.parameters };
                let (request, bytes) = archive.encode_replay(
                    self.recording_id,
                    &self.channel,
                    self.stream_id,
                    &parameters,
                );
                self.step = Step::Replay { request, unsent: Some(bytes) };
            }
            Step::Replay { request, unsent } => {
                if let Some(session) = archive.take_or_fail(*request, "replay")? {
                    self.step = Step::Started(session);
                    return Ok(Some(session));
                }
                // A failed offer is repeated in each pass, until the request times out.
                if let PublicationState::Open(publication) = &mut self.publication {
                    unsent.take_if(|bytes| publication.offer(bytes).is_ok());
                }
            }
            Step::Started(session) => return Ok(Some(*session)),
        }
        Ok(None)
    }

    fn poll_publication(&mut self) -> Result<(), AddError> {
        let PublicationState::Adding(pending) = &mut self.publication else { return Ok(()) };
        match pending.poll() {
            Ok(None) => {}
            Ok(Some(publication)) => {
                self.publication = PublicationState::Open(Box::new(publication))
            }
            Err(error) if is_temporary(&error) => {
                *pending = self
                    .handle
                    .add_exclusive_publication(&self.control_channel, self.control_stream_id);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
