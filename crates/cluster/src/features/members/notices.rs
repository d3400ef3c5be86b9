//! Passes the list on to members that lack its entry, and learns which machines wait to be added.

use std::collections::BTreeMap;

use consensus::{MEMBERS_MAX, MemberId};
use runtime::Nanos;
use wire::cluster::member_list::MemberListNotice;
use wire::cluster::query::encode_into;
use wire::message::Message as _;
use wire::position::Position;

use crate::features::Member;
use crate::files::member_list::MemberList;
use crate::options::members::ClusterMember;
use crate::transport::peers::notice::parse_member;

/// Interval of notices while a member may be waiting for one.
const SHORT_INTERVAL: Nanos = Nanos::from_millis(100);
const INTERVAL: Nanos = Nanos::from_secs(1);
/// A member without a list introduces itself once it has had no leader for this long. So a cluster
/// whose members never change has no notices while it serves.
const LEADERLESS_TIME: Nanos = Nanos::from_secs(1);
/// A machine that is not heard for this long cannot be added.
const APPLICANT_LIFETIME: Nanos = Nanos::from_secs(3);

#[derive(Debug, thiserror::Error)]
#[error("dropped a notice with an invalid list of members")]
struct InvalidNotice;

#[derive(Default)]
pub(super) struct Notices {
    next_send: Nanos,
    leaderless_since: Option<Nanos>,
    /// The machines that are no members, and when each was last heard.
    applicants: BTreeMap<MemberId, (ClusterMember, Nanos)>,
}

fn encode(member: &Member, list: Option<&MemberList>) -> Vec<u8> {
    let (text, sender) = (list.map(MemberList::to_text), member.settings.own.to_string());
    let notice = MemberListNotice {
        log_id: list.map_or(0, |list| list.log_id.0.cast_signed()),
        log_position: list.map_or(0, |list| list.position.0),
        member_id: member.settings.own.id.0,
        cluster_id: member.settings.cluster_id,
        is_in_force: list.is_some_and(|list| list.is_in_force),
        list: text.as_deref().unwrap_or_default().as_bytes(),
        sender: sender.as_bytes(),
    };
    let mut bytes = Vec::new();
    encode_into(&notice, &mut bytes);
    bytes
}

impl Notices {
    pub(super) const fn send_soon(&mut self) {
        self.next_send = Nanos(0);
    }

    /// The endpoints of a machine that has recently asked to be the member `id`.
    pub(super) fn applicant(&self, id: MemberId, now: Nanos) -> Option<&ClusterMember> {
        let (member, heard_at) = self.applicants.get(&id)?;
        (now < *heard_at + APPLICANT_LIFETIME).then_some(member)
    }

    pub(super) fn send(&mut self, member: &mut Member, list: Option<&MemberList>, now: Nanos) {
        let since = self.leaderless_since.unwrap_or(now);
        self.leaderless_since = member.core.status().leader.is_none().then_some(since);
        let is_leaderless = self.leaderless_since.is_some_and(|at| at + LEADERLESS_TIME <= now);
        if now < self.next_send || list.is_none() && !is_leaderless {
            return;
        }
        let is_at_rest = list.is_some_and(|list| {
            list.is_in_force && (!is_leaderless || list.row(member.settings.own.id).is_none())
        });
        self.next_send = now + if is_at_rest { INTERVAL } else { SHORT_INTERVAL };
        let bytes = encode(member, list);
        member.peers.send_notice(&bytes);
    }

    /// Returns the sender's list, if it may be newer than `own`.
    pub(super) fn receive(
        &mut self,
        member: &mut Member,
        own: Option<&MemberList>,
        bytes: &[u8],
        now: Nanos,
    ) -> Option<MemberList> {
        let notice = MemberListNotice::decode(bytes).ok()?;
        let (id, version) =
            (MemberId(notice.member_id), (Position(notice.log_position), notice.is_in_force));
        let is_listed = match own {
            Some(own) => own.row(id).is_some(),
            None => member.settings.members.iter().any(|it| it.id == id),
        };
        if !is_listed && let Some(sender) = parse_member(notice.sender).filter(|it| it.id == id) {
            // No other notice tells a removed member that it is not needed any more.
            if own.is_some_and(|own| own.version() > version) {
                let bytes = encode(member, own);
                let Member { peers, settings, config, .. } = member;
                peers.answer_with(
                    (id, sender.consensus.clone()),
                    &bytes,
                    settings,
                    &config.channels,
                );
            }
            self.applicants.retain(|_, (_, heard_at)| now < *heard_at + APPLICANT_LIFETIME);
            if self.applicants.len() < MEMBERS_MAX || self.applicants.contains_key(&id) {
                self.applicants.insert(id, (sender, now));
            }
        }
        if notice.list.is_empty() || own.is_some_and(|own| own.version() >= version) {
            return None;
        }
        let list = MemberList::parse((notice.log_id, version.0.0), version.1, notice.list);
        member.errors.report_all(list.is_none().then_some(InvalidNotice));
        // A removed member may outlive its cluster, and must not impose its list on a new one.
        list.filter(|list| own.is_some() || list.row(id).is_some())
    }
}
