//! Lets the log record what it has led to (docs/internals/fingerprints.md).
//!
//! ```text
//! marker --> each service hashes and votes --> a quorum agrees --> fingerprint
//! ```
//!
//! [`Recorder`] decides, and knows nothing else of the core, so that a model check can run it
//! beside the containers' side of the protocol.

mod activation;
mod recorder;
mod votes;

use crate::id::MemberId;

pub use activation::Awaited;
pub use recorder::{Entry, Intent, Recorder};
pub use votes::Doubt;

/// A rule of fingerprints. A test switches it off to show what fails without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FingerprintRule {
    /// A fingerprint is the hash of a quorum, and not that of the leader.
    Quorum,
    /// Commands that a build has answered at once are not confirmed by other builds alone.
    Witness,
    /// The log names the handlers that have failed, before a fingerprint confirms their state.
    Failures,
}

/// Why a leader does not activate the newest format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotActivated {
    /// This member does not lead.
    NotLeader,
    /// No service needs a format: it would change nothing.
    NoStateHash,
    /// This member is down, or one of its programs lacks the format.
    Lacking(MemberId),
}
