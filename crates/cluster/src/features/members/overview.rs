//! The table that `coracle member list` prints. It is also the form in which the command gets the
//! members from another host.

use std::fmt;

use consensus::MemberId;
use wire::cluster::progress::{LEADER_ID_TYPE, MEMBER_CONDITION_TYPE, MemberCondition};

use super::PART;
use crate::features::operators::control::Counters;
use crate::files::member_list::MemberList;

/// The part that a member has in its cluster. The numbers appear in a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Part {
    /// It counts for quorums.
    Voter = 1,
    /// It catches up, and may not count yet.
    Joining = 2,
    /// It is being removed, and an election may still need it.
    Leaving = 3,
    /// It was removed, or is not added yet. Only the member itself shows this.
    Unlisted = 4,
}

const WORDS: [(Part, &str); 4] = [
    (Part::Voter, "voter"),
    (Part::Joining, "joining"),
    (Part::Leaving, "leaving"),
    (Part::Unlisted, "unlisted"),
];

impl Part {
    pub(super) fn of(list: &MemberList, id: MemberId) -> Self {
        match list.row(id) {
            None => Self::Unlisted,
            Some(row) if !row.is_wanted => Self::Leaving,
            Some(row) if row.since == list.position && !list.is_in_force => Self::Joining,
            Some(_) => Self::Voter,
        }
    }

    /// Reads the id and the part of each member from the answer to
    /// [`Request::Members`](crate::control::Request::Members).
    #[must_use]
    pub fn read_table(table: &str) -> Vec<(MemberId, Self)> {
        let row = |line: &str| {
            let mut words = line.split_whitespace();
            let (id, word) = (words.next()?.parse().ok()?, words.next()?);
            Some((MemberId(id), WORDS.into_iter().find(|it| it.1 == word)?.0))
        };
        table.lines().filter_map(row).collect()
    }
}

impl fmt::Display for Part {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(WORDS.into_iter().find(|it| it.0 == *self).map_or("", |it| it.1))
    }
}

/// `None` if the member shows no members, as one of Aeron does.
pub(crate) fn table(counters: &dyn Counters) -> Option<String> {
    let (conditions, mut parts) =
        (counters.values(MEMBER_CONDITION_TYPE), counters.values(PART.type_id));
    if parts.is_empty() {
        parts.extend(conditions.iter().map(|&(id, _)| (id, Part::Voter as i64)));
    }
    parts.sort_unstable();
    let leader = counters.get(LEADER_ID_TYPE);
    let line = |&(id, code): &(i32, i64)| {
        let part = WORDS.into_iter().find(|it| it.0 as i64 == code).map_or(Part::Voter, |it| it.0);
        let condition = conditions.iter().find(|it| it.0 == id);
        let condition = match condition.map(|it| MemberCondition::from_code(it.1)) {
            _ if part == Part::Unlisted => "idle",
            Some(MemberCondition::Sound) if leader == Some(id.into()) => "leads",
            Some(MemberCondition::Sound) => "sound",
            Some(MemberCondition::Stalled(_)) => "stalled",
            Some(MemberCondition::Unheard) => "unheard",
            Some(MemberCondition::Electing) => "behind",
            Some(MemberCondition::Incomplete) => "incomplete",
            _ => "unknown",
        };
        let endpoint = counters.endpoint_of(id).unwrap_or_default();
        format!("\n{id:<6}  {part:<8}  {condition:<10}  {endpoint}")
    };
    let lines: String = parts.iter().map(line).collect();
    (!lines.is_empty()).then(|| format!("member  part      condition   endpoint{lines}"))
}
