//! [`Refusal`]: why a feature of the leader has not executed a request.

use consensus::fingerprints::NotActivated;

/// Why rules, a limit or a format are not in force, a state is not confirmed, or a snapshot is not
/// taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages explain the variants.
pub enum Refusal {
    #[error("this member does not lead, or no longer: repeat the request on the leader's host")]
    NotLeader,
    #[error("the cluster is suspended, or busy with a snapshot: try again later")]
    Busy,
    #[error("later rules are in force, and a switch has no way back: go back with a pause")]
    Backwards,
    #[error("member {0} does not report its rules: start it with the new program")]
    Unheard(i32),
    #[error("the program of member {0} lacks these rules: upgrade it first")]
    Lacking(i32),
    #[error("the migration has failed on member {0}, and the rules in force go on")]
    Migration(i32),
    #[error("member {0} has not rehearsed the migration: try again when it has caught up")]
    Unrehearsed(i32),
    #[error(
        "a standby that asks member {0} lacks these rules, and would end: upgrade it first, or \
         stop it and wait until `coracle rules` no longer shows it"
    )]
    StandbyLacking(i32),
    #[error("limits need format 4, and quotas format 7: run `coracle activate` first")]
    NotActivated,
    #[error("this member knows no such limit, or does not allow the value")]
    InvalidLimit,
    #[error("no service has a state hash or keys, so a later format would change nothing")]
    NoStateHash,
    #[error("member {0} is down, or runs Aeron or an earlier Coracle: start or upgrade it first")]
    FormatLacking(i32),
    #[error("the cluster does not wait for a witness: `coracle describe` shows its state")]
    NothingToConfirm,
    #[error("the snapshot failed: `coracle errors` prints the causes on each member's host")]
    NoSnapshot,
    #[error("the switch was cancelled, and the rules in force go on")]
    Cancelled,
}

impl From<NotActivated> for Refusal {
    fn from(cause: NotActivated) -> Self {
        match cause {
            NotActivated::NoStateHash => Self::NoStateHash,
            NotActivated::Lacking(member) => Self::FormatLacking(member.0),
            _ => Self::NotLeader,
        }
    }
}

impl Refusal {
    /// Its number, which tools of other builds read, and the member that it names.
    pub(super) const fn to_parts(self) -> (i64, i32) {
        match self {
            Self::NotLeader => (0, 0),
            Self::Busy => (1, 0),
            Self::Backwards => (2, 0),
            Self::Unheard(member) => (3, member),
            Self::Lacking(member) => (4, member),
            Self::Migration(member) => (5, member),
            Self::Unrehearsed(member) => (6, member),
            Self::StandbyLacking(member) => (7, member),
            Self::NotActivated => (8, 0),
            Self::InvalidLimit => (9, 0),
            Self::NoStateHash => (10, 0),
            Self::FormatLacking(member) => (11, member),
            Self::NothingToConfirm => (12, 0),
            Self::NoSnapshot => (13, 0),
            Self::Cancelled => (14, 0),
        }
    }

    pub(super) fn from_parts(code: i64, member: i32) -> Option<Self> {
        let all = [
            Self::NotLeader,
            Self::Busy,
            Self::Backwards,
            Self::Unheard(member),
            Self::Lacking(member),
            Self::Migration(member),
            Self::Unrehearsed(member),
            Self::StandbyLacking(member),
            Self::NotActivated,
            Self::InvalidLimit,
            Self::NoStateHash,
            Self::FormatLacking(member),
            Self::NothingToConfirm,
            Self::NoSnapshot,
            Self::Cancelled,
        ];
        all.into_iter().find(|it| it.to_parts().0 == code)
    }
}
