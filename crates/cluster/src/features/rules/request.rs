//! What an operator is told about the rules.

/// Why the rules were not switched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // The messages explain the variants.
pub enum SwitchError {
    #[error("this member does not lead, or no longer: repeat the request on the leader's host")]
    NotLeader,
    #[error("later rules are in force, and a switch has no way back: go back with a pause")]
    Backwards,
    #[error("the cluster is suspended, or busy with a snapshot: try again later")]
    Busy,
    #[error("member {0} does not report its rules: start it with the new program")]
    Unheard(i32),
    #[error("the program of member {0} lacks these rules: upgrade it first")]
    Lacking(i32),
    #[error("the migration has failed on member {0}, and the rules in force go on")]
    Refused(i32),
    #[error("member {0} has not rehearsed the migration: try again when it has caught up")]
    Unrehearsed(i32),
    #[error(
        "a standby that asks member {0} lacks these rules, and would end: upgrade it first, or \
         stop it and wait until `coracle rules` no longer shows it"
    )]
    StandbyLacking(i32),
}

impl SwitchError {
    pub(super) const fn code(self) -> i64 {
        let (kind, member) = match self {
            Self::NotLeader => (1, 0),
            Self::Backwards => (2, 0),
            Self::Busy => (3, 0),
            Self::Unheard(member) => (4, member),
            Self::Lacking(member) => (5, member),
            Self::Refused(member) => (6, member),
            Self::Unrehearsed(member) => (7, member),
            Self::StandbyLacking(member) => (8, member),
        };
        -((member as i64) << 8 | kind)
    }

    /// Reads the counter [`CONTROL`](super::CONTROL); `None` while the request is under way.
    #[must_use]
    pub fn result_of(code: i64) -> Option<Result<(), Self>> {
        let id = (code.wrapping_neg() >> 8) as i32;
        let of_member =
            [Self::Unheard, Self::Lacking, Self::Refused, Self::Unrehearsed, Self::StandbyLacking];
        let all = [Self::NotLeader, Self::Backwards, Self::Busy];
        let mut all = all.into_iter().chain(of_member.map(|error| error(id)));
        (code == 0).then_some(Ok(())).or_else(|| all.find(|it| it.code() == code).map(Err))
    }
}

/// The output of `coracle rules`. `members` has the id and the newest rules of each, and
/// `standbys` the value of [`STANDBY_RULES`](super::STANDBY_RULES).
pub fn overview(
    rules: i64,
    members: impl IntoIterator<Item = (i32, i64)>,
    standbys: i64,
) -> String {
    let lines = members.into_iter().map(|(id, newest)| match newest {
        0 => format!("\nmember {id} is not heard"),
        _ => format!("\nmember {id} has rules up to {newest}"),
    });
    let standby = (standbys > 0).then(|| format!("\na standby has rules up to {standbys}"));
    format!("rules {rules} are in force{}", lines.chain(standby).collect::<String>())
}
