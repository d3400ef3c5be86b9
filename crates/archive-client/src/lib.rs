//! Layer 4 of ARCHITECTURE.md: asks an archive to record, replay and replicate streams.
//!
//! The archive may be Coracle's or Aeron's. The client sends requests on one stream and receives
//! responses on another. No method blocks: requests are queued, and [`ArchiveClient::poll`] sends
//! them. Any number of requests may wait for an answer, but only one of them may list recordings or
//! subscriptions. [`ArchiveClient::take`] returns the answer to a [`Request`].
//!
//! ```text
//! ArchiveClient::connect(..)  -> Connecting, whose poll(now) returns the ArchiveClient
//! start_recording(..)         -> Request<i64>
//! poll(now)                   sends requests and receives answers: call it regularly
//! take(request)               -> None until the answer arrives, then Some(Ok(id) or Err(error))
//! ```

#![forbid(unsafe_code)]

mod answer;
mod archive_client;
mod config;
mod connect;
mod credentials;
mod deletion;
mod error;
mod inbox;
pub mod local;
mod outbox;
mod parameters;
mod persistent_subscription;
mod recording_events;
mod recording_position;
mod repair;
mod replay_merge;
mod requests;
mod response_replay;

pub use answer::{FromAnswer, Recording, RecordingSubscription, ReplaySession, Request};
pub use archive_client::ArchiveClient;
pub use config::Config;
pub use connect::Connecting;
pub use credentials::{Credentials, FixedCredentials, NoCredentials};
pub use deletion::Deletion;
pub use error::{ArchiveError, ConnectError, Disconnected, RequestError};
pub use parameters::{RecordingMatch, ReplayLength, ReplayParameters, ReplicationParameters};
pub use persistent_subscription::{
    PersistentParameters, PersistentSubscription, PersistentSubscriptionError,
    PersistentSubscriptionEvent, StartPosition,
};
pub use recording_events::{RecordingEvent, RecordingEvents};
pub use recording_position::RecordingPosition;
pub use repair::{
    Holes, PIECE_LENGTH_MAX, PieceOrigin, PieceOutcome, list_holes, read_piece, write_piece,
};
pub use replay_merge::{MergeError, MergeParameters, ReplayMerge};
pub use response_replay::{ResponseReplay, ResponseReplayError};
pub use runtime::secret::{self, Secret};
pub use wire::archive::SourceLocation;
pub use wire::archive::response::{ArchiveErrorCode, RecordingSignal, RecordingSignalEvent};
