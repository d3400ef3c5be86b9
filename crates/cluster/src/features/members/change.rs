//! Executes an operator's request to add or remove a member, up to the commit of the new list.

use consensus::{ChangeError, LeadershipTermId, MemberChange, Outcome};
use runtime::{Nanos, Now};
use wire::cluster::member_list::MemberListEntry;
use wire::position::Position;

use super::notices::Notices;
use crate::features::Member;
use crate::features::operators::control::{Failure, Request};
use crate::files::member_list::{MemberList, Row};
use crate::options::channels::is_log_multi_destination;
use crate::options::members::{self, ClusterMember};
use crate::transport::peers::notice::{unreachable_endpoint, would_expose};

/// For how long a request waits for an obstacle that passes, such as the end of an election.
const PATIENCE: Nanos = Nanos::from_secs(3);

/// An entry that this member has appended as the leader.
struct Appended {
    list: MemberList,
    term: LeadershipTermId,
    end: Position,
}

#[derive(Default)]
pub(super) struct Changes {
    /// When the request was first seen.
    requested_at: Option<Nanos>,
    appended: Option<Appended>,
}

impl Changes {
    pub(super) const fn is_busy(&self) -> bool {
        self.requested_at.is_some()
    }

    /// Returns the appended list once it is committed, because a leader does not read its entries.
    /// After the end of its leadership it reads those that were not committed by then.
    pub(super) fn take_committed(&mut self, member: &Member) -> Option<MemberList> {
        let (status, &Appended { term, end, .. }) = (member.core.status(), self.appended.as_ref()?);
        let is_kept = status.terms.records().iter().any(|record| record.term == term)
            && status.terms.end_of(term).is_none_or(|term_end| term_end >= end);
        if is_kept && status.commit_position >= end {
            return self.appended.take().map(|it| it.list);
        }
        self.appended.take_if(|_| !status.is_leading || status.leadership_term_id != term);
        None
    }

    /// Advances the request. Returns the amount of work done.
    pub(super) fn step(
        &mut self,
        member: &mut Member,
        last: Option<&MemberList>,
        notices: &Notices,
        now: Now,
    ) -> usize {
        let is_change = |it: &Request| matches!(it, Request::ChangeMembers(_));
        let request = member.requests.under_way().into_iter().find(is_change);
        let Some(request @ Request::ChangeMembers(change)) = request else { return 0 };
        let is_late = *self.requested_at.get_or_insert(now.mono) + PATIENCE <= now.mono;
        if self.appended.is_some() {
            return 0;
        }
        let result = match next_list(member, (change, last), notices, now.mono) {
            Ok(None) => Ok(()),
            Ok(Some(list)) => match self.append(member, list, now) {
                true => return 1,
                false => Err(ChangeError::NotActive),
            },
            Err(error) => Err(error),
        };
        if !is_late && result.is_err_and(|it| it.may_pass() && it != ChangeError::NotLeader) {
            return 0;
        }
        member.requests.finish(request, &result.map(|()| 0).map_err(Failure::NotChanged));
        self.requested_at = None;
        1
    }

    fn append(&mut self, member: &mut Member, list: MemberList, now: Now) -> bool {
        let Member { core, log, errors, .. } = member;
        let Some(publisher) = log.publisher() else { return false };
        let (text, term) = (list.to_text(), core.status().leadership_term_id);
        let (log_id, log_position) = (list.log_id.0.cast_signed(), list.position.0);
        let entry = MemberListEntry { log_id, log_position, list: text.as_bytes() };
        // The publication is unusable after an error, so the next event ends the member.
        let end = core.append_member_list(now, || {
            publisher.append_entry(&entry).unwrap_or_else(|error| {
                errors.report(error);
                Outcome::BackPressured
            })
        });
        self.appended = end.map(|end| Appended { list, term, end });
        end.is_some()
    }
}

/// The list after `change`; `None` if `last`, or the configuration, has that change already.
fn next_list(
    member: &Member,
    (change, last): (MemberChange, Option<&MemberList>),
    notices: &Notices,
    now: Nanos,
) -> Result<Option<MemberList>, ChangeError> {
    let Member { core, settings, peers, facts, .. } = member;
    let Some(wanted) = core.status().plan_change(change)? else { return Ok(None) };
    if !settings.log.is_udp()
        || is_log_multi_destination(&settings.log) && is_unreachable(&settings.own)
    {
        return Err(ChangeError::StaticList);
    }
    if let Some(id) = peers
        .member_without_lists()
        .filter(|&id| MemberChange::Remove(id) != change || last.is_none())
    {
        return Err(ChangeError::OtherVersion(id));
    }
    let log_id = facts.identity.established().ok_or(ChangeError::NotActive)?.id;
    let position = core.status().log_position;
    // A member that is still leaving, and has no vote any more, has to join again.
    let joins = |id| change == MemberChange::Add(id) && !core.status().voters.contains(&id);
    let since = |id| last.and_then(|last| last.row(id)).map_or(Position(0), |row| row.since);
    let row = |member: &ClusterMember| Row {
        member: member.clone(),
        since: if joins(member.id) { position } else { since(member.id) },
        is_wanted: wanted.contains(&member.id),
    };
    let mut rows: Vec<Row> = settings.members.iter().map(row).collect();
    if let MemberChange::Add(id) = change
        && rows.iter().all(|row| row.member.id != id)
    {
        let applicant = notices.applicant(id, now).filter(|it| !is_unreachable(it));
        let applicant = applicant.ok_or(ChangeError::NotHeard(id))?;
        if would_expose(settings, applicant) {
            return Err(ChangeError::BeyondLoopback(id));
        }
        let clashes = |it: &&ClusterMember| members::parse(&format!("{it}|{applicant}")).is_err();
        if let Some(other) = settings.members.iter().find(clashes) {
            return Err(ChangeError::EndpointTaken(other.id));
        }
        rows.push(Row::wanted(applicant.clone(), position));
        rows.sort_by_key(|row| row.member.id);
    }
    let list = MemberList { log_id, position, is_in_force: false, rows };
    // All members must be able to read the entry.
    let read = MemberList::parse((1, position.0), false, list.to_text().as_bytes());
    read.map(|_| Some(list)).ok_or(ChangeError::StaticList)
}

fn is_unreachable(member: &ClusterMember) -> bool {
    unreachable_endpoint(member).is_some()
}
