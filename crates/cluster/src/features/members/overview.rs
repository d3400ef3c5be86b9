//! The table that `coracle member list` prints. It is also the form in which the command gets the
//! members from another host.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use consensus::MemberId;
use wire::cluster::progress::{LEADER_ID_TYPE, MEMBER_CONDITION_TYPE, MemberCondition};
use wire::counters::CounterTypeId;

use super::PART;
use crate::features::operators::control::Counters;
use crate::files::member_list::MemberList;

/// The part that a member has in its cluster. The numbers appear in a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Part {
    /// Its counter has no value yet.
    Unknown = 0,
    /// It counts for quorums.
    Voter = 1,
    /// It catches up, and may not count yet.
    Joining = 2,
    /// It is being removed, and an election may still need it.
    Leaving = 3,
    /// It was removed, or is not added yet. Only the member itself shows this.
    Unlisted = 4,
}

const WORDS: [(Part, &str); 5] = [
    (Part::Unknown, "unknown"),
    (Part::Voter, "voter"),
    (Part::Joining, "joining"),
    (Part::Leaving, "leaving"),
    (Part::Unlisted, "unlisted"),
];

impl Part {
    /// The type of the counters with the parts. The member id follows the cluster id in the key.
    pub const TYPE: CounterTypeId = PART.type_id;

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
    let [conditions, parts] =
        [MEMBER_CONDITION_TYPE, Part::TYPE].map(|it| BTreeMap::from_iter(counters.values(it)));
    // An earlier Coracle shows no parts while it has the configured members.
    let default = if parts.is_empty() { Part::Voter } else { Part::Unknown };
    let is_unlisted = parts.values().any(|&code| code == Part::Unlisted as i64);
    let leader = counters.get(LEADER_ID_TYPE);
    let line = |&id: &i32| {
        let word = WORDS.into_iter().find(|it| parts.get(&id) == Some(&(it.0 as i64)));
        let part = word.map_or(default, |it| it.0);
        let condition = match conditions.get(&id).copied().map(MemberCondition::from_code) {
            _ if part == Part::Unlisted => "idle",
            // The members send no reports to a node that they do not list.
            _ if is_unlisted || part == Part::Unknown => "unknown",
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
    let ids: BTreeSet<&i32> = parts.keys().chain(conditions.keys()).collect();
    let lines: String = ids.into_iter().map(line).collect();
    (!lines.is_empty()).then(|| format!("member  part      condition   endpoint{lines}"))
}
