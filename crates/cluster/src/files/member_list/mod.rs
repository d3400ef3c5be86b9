//! [`MemberList`]: the members that the log wants, with their endpoints.
//!
//! The log decides which ids are members. An endpoint from the log is only a default, because a
//! host may have another name on each member, and an operator may move a cluster by editing its
//! configuration.

mod file;

use consensus::{MEMBERS_MAX, MemberId};
use wire::cluster::identity::LogId;
use wire::position::Position;

use crate::options::members::ClusterMember;
use crate::transport::peers::notice::parse_member;
pub use file::present_members;
pub(crate) use file::{FILE_NAME, MemberListFile};

/// Leaves room for the former members, and for a configured list that is longer than a change may
/// make it.
const ROWS_MAX: usize = 4 * MEMBERS_MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberList {
    pub(crate) log_id: LogId,
    /// Where the leader's log ended before the entry with this list.
    pub(crate) position: Position,
    /// Whether no election needs a former member any more. The list then has none.
    pub(crate) is_in_force: bool,
    /// Sorted by id. At least one is wanted.
    pub(crate) rows: Vec<Row>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) member: ClusterMember,
    /// The position of the list that has added the member; 0 if it was configured. An id that is
    /// removed and added again may have another machine.
    pub(crate) since: Position,
    /// False for a former member, whose vote may still be needed.
    pub(crate) is_wanted: bool,
}

impl Row {
    pub(crate) const fn wanted(member: ClusterMember, since: Position) -> Self {
        Self { member, since, is_wanted: true }
    }

    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.splitn(3, ' ');
        let is_wanted = match fields.next()? {
            "wanted" => true,
            "former" => false,
            _ => return None,
        };
        let since = Position(fields.next()?.parse().ok()?);
        let member = parse_member(fields.next()?.as_bytes()).filter(|it| it.id.0 >= 0)?;
        Some(Self { member, since, is_wanted })
    }
}

impl MemberList {
    /// Reads the fields of a message of [`wire::cluster::member_list`]. `None` if they are invalid.
    pub(crate) fn parse(
        (log_id, position): (i64, i64),
        is_in_force: bool,
        text: &[u8],
    ) -> Option<Self> {
        let lines = str::from_utf8(text).ok()?.lines().take(ROWS_MAX + 1);
        let rows: Vec<Row> = lines.map(Row::parse).collect::<Option<_>>()?;
        let is_valid = rows.len() <= ROWS_MAX
            && rows.is_sorted_by(|one, next| one.member.id < next.member.id)
            && rows.iter().any(|row| row.is_wanted)
            && position > 0;
        let (log_id, position) = (LogId(log_id.cast_unsigned()), Position(position));
        is_valid.then_some(Self { log_id, position, is_in_force, rows })
    }

    /// The field `list` of a message.
    pub(crate) fn to_text(&self) -> String {
        let line = |Row { member, since, is_wanted }: &Row| {
            format!("{} {} {member}\n", if *is_wanted { "wanted" } else { "former" }, since.0)
        };
        self.rows.iter().map(line).collect()
    }

    /// Of two lists of one log, that with the higher version applies.
    pub(crate) const fn version(&self) -> (Position, bool) {
        (self.position, self.is_in_force)
    }

    pub(crate) fn row(&self, id: MemberId) -> Option<&Row> {
        self.rows.iter().find(|row| row.member.id == id)
    }

    pub(crate) fn wanted(&self) -> Vec<MemberId> {
        self.rows.iter().filter(|row| row.is_wanted).map(|row| row.member.id).collect()
    }

    /// The same list, once it is in force.
    pub(crate) fn in_force(&self) -> Self {
        let rows = self.rows.iter().filter(|row| row.is_wanted).cloned().collect();
        Self { is_in_force: true, rows, ..*self }
    }

    /// The members with which `own` exchanges messages, and `own` itself, ordered by id.
    pub(crate) fn members_for(&self, own: &ClusterMember) -> Vec<ClusterMember> {
        let others = self.rows.iter().map(|row| &row.member).filter(|it| it.id != own.id);
        let mut members: Vec<_> = others.chain([own]).cloned().collect();
        members.sort_by_key(|member| member.id);
        members
    }

    /// Keeps the endpoints under which this member knows a machine already, from the list `last`
    /// or from its configuration.
    pub(crate) fn keep_endpoints(&mut self, last: Option<&Self>, configured: &[ClusterMember]) {
        for Row { member, since, .. } in &mut self.rows {
            let listed = last.and_then(|last| last.row(member.id)).filter(|it| it.since == *since);
            let configured = configured.iter().find(|it| it.id == member.id && since.0 == 0);
            if let Some(known) = listed.map(|row| &row.member).or(configured) {
                member.clone_from(known);
            }
        }
    }

    /// Takes the endpoints that an operator has changed in the configuration. An entry that is new
    /// there counts too, because it is newer than this list.
    pub(crate) fn take_edits(&mut self, before: &[ClusterMember], configured: &[ClusterMember]) {
        for edited in configured.iter().filter(|it| !before.contains(it)) {
            let row = self.rows.iter_mut().find(|row| row.member.id == edited.id);
            row.into_iter().for_each(|row| row.member.clone_from(edited));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::members;

    fn entry(id: i32, host: &str) -> String {
        format!("{id},{host}:1,{host}:2,{host}:3,{host}:0,{host}:5")
    }

    fn list(rows: &[(&str, i32, &str)]) -> Option<MemberList> {
        let line =
            |(start, id, host): &(&str, i32, &str)| format!("{start} {}\n", entry(*id, host));
        MemberList::parse((7, 96), false, rows.iter().map(line).collect::<String>().as_bytes())
    }

    fn configured(hosts: &[&str]) -> Vec<ClusterMember> {
        let entries: Vec<_> = (0..).zip(hosts).map(|(id, host)| entry(id, host)).collect();
        members::parse(&entries.join("|")).unwrap()
    }

    fn hosts(list: &MemberList) -> Vec<&str> {
        list.rows.iter().map(|row| row.member.log.trim_end_matches(":3")).collect()
    }

    #[test]
    fn a_list_is_read_as_it_was_written_and_loses_its_former_members_once_in_force() {
        let list = list(&[("wanted 0", 0, "a"), ("former 0", 1, "b"), ("wanted 64", 4, "c")]);
        let list = list.unwrap();
        assert_eq!(MemberList::parse((7, 96), false, list.to_text().as_bytes()).unwrap(), list);
        assert_eq!(list.wanted(), [MemberId(0), MemberId(4)]);
        assert_eq!(hosts(&list.in_force()), ["a", "c"]);
        assert!(list.in_force().version() > list.version());
    }

    #[test]
    fn an_invalid_list_is_refused() {
        assert_eq!(list(&[]), None);
        assert_eq!(list(&[("former 0", 0, "a")]), None);
        assert_eq!(list(&[("wanted 0", 1, "a"), ("wanted 0", 1, "b")]), None);
        assert_eq!(list(&[("wanted 0", -1, "a")]), None);
        assert_eq!(list(&[("voter 0", 0, "a")]), None);
        assert_eq!(list(&[("wanted 0", 0, "a|mtu=8k")]), None);
        let many: Vec<_> = (0..=ROWS_MAX as i32).map(|id| ("wanted 0", id, "a")).collect();
        assert_eq!(list(&many), None);
    }

    #[test]
    fn a_known_machine_keeps_its_name_and_an_id_that_is_added_again_does_not() {
        let last = list(&[("wanted 0", 0, "a1"), ("wanted 32", 1, "b1"), ("former 32", 2, "c1")]);
        let mut next = list(&[("wanted 0", 0, "a"), ("wanted 32", 1, "b"), ("wanted 64", 2, "c")]);
        let (mut first, names) = (next.clone().unwrap(), configured(&["a2", "b2", "c2"]));
        next.as_mut().unwrap().keep_endpoints(last.as_ref(), &names);
        assert_eq!(hosts(&next.unwrap()), ["a1", "b1", "c"]);
        first.keep_endpoints(None, &names);
        assert_eq!(hosts(&first), ["a2", "b", "c"]);
    }

    #[test]
    fn only_what_an_operator_has_edited_replaces_the_stored_endpoints() {
        let mut list = list(&[("wanted 0", 0, "a"), ("wanted 32", 1, "new")]).unwrap();
        list.take_edits(&configured(&["a", "old"]), &configured(&["moved", "old", "unwanted"]));
        assert_eq!(hosts(&list), ["moved", "new"]);
    }
}
