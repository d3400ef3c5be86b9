//! [`Wait`]: what an operator is told about output that waits for a fingerprint.

/// A value of the counter [`WAIT`](super::WAIT).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // The messages explain the variants.
pub enum Wait {
    #[error("nothing waits")]
    None = 0,
    #[error("the member waits until a fingerprint in the log confirms its state")]
    Unconfirmed = 1,
    #[error(
        "answers wait for a fingerprint, and the services of no quorum keep up with the log \
         (docs/services/state-hash.md)"
    )]
    TooFewVotes = 2,
    #[error(
        "answers wait for a fingerprint, and the members have different states: start the same \
         release on a quorum (docs/services/state-hash.md)"
    )]
    Disagreement = 3,
    #[error(
        "the last commands were answered by an earlier build that did not end in order on all \
         members, so nothing shows that this build agrees with it. Start the earlier program on \
         one member until it is ready, or accept the risk with `coracle confirm` \
         (docs/services/state-hash.md)"
    )]
    NoWitness = 4,
}

impl Wait {
    /// [`Self::None`] for an unknown value.
    #[must_use]
    pub fn from_code(code: i64) -> Self {
        let all = [Self::Unconfirmed, Self::TooFewVotes, Self::Disagreement, Self::NoWitness];
        all.into_iter().find(|it| *it as i64 == code).unwrap_or(Self::None)
    }
}
