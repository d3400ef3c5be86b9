//! What an operator asks for and is told about formats and fingerprints.

use consensus::fingerprints::NotActivated;

/// A value of the counter [`CONTROL`](super::CONTROL).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// Puts the newest format in force.
    Activate = 1,
    /// Accepts the state of a quorum that has no witness.
    Confirm = 2,
}

impl Request {
    /// What to print once it is done.
    #[must_use]
    pub fn result(self) -> String {
        match self {
            Self::Activate => format!("format {} is in force", wire::cluster::rules::FORMAT),
            Self::Confirm => "the state is confirmed, and the cluster answers".to_string(),
        }
    }
}

/// Why a [`Request`] was not executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // The messages explain the variants.
pub enum Refusal {
    #[error("this member does not lead, or no longer: repeat the request on the leader's host")]
    NotLeader,
    #[error("no service has a state hash or keys, so a later format would change nothing")]
    NoStateHash,
    #[error("member {0} is down, or runs Aeron or an earlier Coracle: start or upgrade it first")]
    Lacking(i32),
    #[error("the cluster does not wait for a witness: `coracle describe` shows its state")]
    NothingToConfirm,
}

impl From<NotActivated> for Refusal {
    fn from(cause: NotActivated) -> Self {
        match cause {
            NotActivated::NoStateHash => Self::NoStateHash,
            NotActivated::Lacking(member) => Self::Lacking(member.0),
            _ => Self::NotLeader,
        }
    }
}

impl Refusal {
    pub(super) const fn code(self) -> i64 {
        -match self {
            Self::NotLeader => 1,
            Self::NoStateHash => 2,
            Self::NothingToConfirm => 3,
            Self::Lacking(member) => (member as i64) << 8 | 4,
        }
    }

    /// Reads the counter [`CONTROL`](super::CONTROL); `None` while the request is under way.
    #[must_use]
    pub fn result_of(code: i64) -> Option<Result<(), Self>> {
        let lacking = Self::Lacking((code.wrapping_neg() >> 8) as i32);
        let all = [Self::NotLeader, Self::NoStateHash, Self::NothingToConfirm, lacking];
        let refusal = all.into_iter().find(|it| it.code() == code);
        (code == 0).then_some(Ok(())).or_else(|| refusal.map(Err))
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_survives_its_counter_and_a_request_is_no_result() {
        for refusal in [Refusal::NotLeader, Refusal::Lacking(0), Refusal::Lacking(7)] {
            assert_eq!(Refusal::result_of(refusal.code()), Some(Err(refusal)));
        }
        assert_eq!(Refusal::result_of(Request::Confirm as i64), None);
    }
}
