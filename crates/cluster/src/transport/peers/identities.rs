//! Exchanges reports about the identity of the log, and drops the messages of members that have
//! another history. To the consensus algorithm, such a member is down.

use std::collections::BTreeMap;

use consensus::{
    IdentityState, Introduction, LogClaim, MemberId, SourceIdentity, excluded_members,
};
use runtime::Nanos;
use wire::cluster::identity::{
    ACCEPTS_BATCHES, IdentityReport, KNOWS_ATTACHMENTS, KNOWS_MEMBER_LISTS,
};
use wire::cluster::proof::Proof;
use wire::position::SessionId;

use super::Peers;
use crate::files::identity::report;

/// Interval of reports that have not changed.
const INTERVAL: Nanos = Nanos::from_secs(1);
/// Replaces `INTERVAL` while this member is in service without an established identity, because
/// clients may be waiting for a report that was lost.
const SHORT_INTERVAL: Nanos = Nanos::from_millis(100);

/// The claims of this member and of the others.
#[derive(Default)]
pub(crate) struct Identities {
    own: LogClaim,
    /// `own` as a message, and as the trailer of an introduction. Empty until it is set.
    encoded: (Vec<u8>, Vec<u8>),
    next_report: Nanos,
    peers: BTreeMap<MemberId, Peer>,
    /// For each member, the last publication that was excluded. It stays if a second machine with
    /// the same member id replaces the entry in `peers`.
    excluded_sessions: BTreeMap<MemberId, SessionId>,
    /// The flags of this member's claims that describe its services.
    service_flags: i32,
    /// The flags of each member's last claim.
    flags: BTreeMap<MemberId, i32>,
    /// Members that were excluded after some of their messages had been accepted.
    pub(super) withdrawn: Vec<MemberId>,
    /// Texts for the error log.
    warnings: Vec<String>,
    /// Memory for the next claim, so that a report without news needs no allocation.
    scratch: LogClaim,
}

struct Peer {
    session: SessionId,
    claim: LogClaim,
    /// False for a member of Aeron or of an earlier version.
    sends_reports: bool,
    /// `None` until the claim was compared.
    is_excluded: Option<bool>,
}

impl Identities {
    pub(crate) const fn own(&self) -> &LogClaim {
        &self.own
    }

    /// The members that are not excluded, and send reports.
    pub(crate) fn reporting(&self) -> impl Iterator<Item = (MemberId, &LogClaim)> + Clone {
        let is_reporting = |peer: &Peer| peer.sends_reports && peer.is_excluded == Some(false);
        self.peers.iter().filter(move |it| is_reporting(it.1)).map(|(&id, peer)| (id, &peer.claim))
    }

    /// Whether the last message of a member has shown another history.
    pub(crate) fn is_excluded(&self, member: MemberId) -> bool {
        self.peers.get(&member).is_some_and(|peer| peer.is_excluded == Some(true))
    }

    /// Whether a snapshot may be copied from a member that has answered a query with `source`.
    pub(crate) fn may_copy_from(&self, member: MemberId, source: SourceIdentity) -> bool {
        let mut claims = [&self.own].into_iter().chain(self.reporting().map(|it| it.1));
        let expected = claims.find_map(|claim| claim.state.established());
        !self.is_excluded(member) && source.may_continue(expected)
    }

    /// Removes and returns a member whose earlier messages the core has to forget.
    pub(crate) fn next_withdrawn(&mut self) -> Option<MemberId> {
        self.withdrawn.pop()
    }

    /// Forgets a member that has left. Another machine may get its id.
    pub(super) fn forget(&mut self, member: MemberId) {
        self.peers.remove(&member);
        self.flags.remove(&member);
        self.excluded_sessions.remove(&member);
    }

    pub(super) fn next_warning(&mut self) -> Option<String> {
        self.warnings.pop()
    }

    pub(super) fn trailer(&self) -> &[u8] {
        &self.encoded.1
    }

    /// Whether to accept a message without a claim from this publication.
    pub(super) fn accepts(&self, session: SessionId) -> bool {
        self.excluded_sessions.values().all(|&excluded| excluded != session)
    }

    /// Whether a claim has come from this publication, and shows no other history.
    pub(super) fn shares_history(&self, session: SessionId) -> bool {
        self.peers.values().any(|peer| peer.session == session && peer.is_excluded == Some(false))
    }

    pub(super) fn on_report(&mut self, session: SessionId, report: &IdentityReport<'_>) {
        report::read_claim(report, &mut self.scratch);
        self.flags.insert(MemberId(report.member_id), report.flags);
        self.on_claim((MemberId(report.member_id), session), true);
    }

    /// Whether to accept a message that may have an introduction.
    pub(super) fn admit(
        &mut self,
        sender: (MemberId, SessionId),
        bytes: &[u8],
        introduction: &Introduction,
    ) -> bool {
        let bytes = Proof::split(bytes).map_or(bytes, |(message, _)| message);
        let report = IdentityReport::from_trailer(bytes);
        if let Some(report) = &report {
            report::read_claim(report, &mut self.scratch);
        } else {
            (self.scratch.state, self.scratch.term) = (IdentityState::None, None);
            self.scratch.set_directories(introduction.incarnation, &introduction.known);
        }
        self.flags.insert(sender.0, report.as_ref().map_or(0, |report| report.flags));
        self.on_claim(sender, report.is_some());
        // The core must forget a withdrawn member before it acts on the message of another one.
        !self.is_excluded(sender.0) && self.withdrawn.is_empty()
    }

    /// Handles the claim in `scratch`.
    fn on_claim(&mut self, (member, session): (MemberId, SessionId), sends_reports: bool) {
        match self.peers.get_mut(&member).filter(|peer| peer.session == session) {
            Some(peer) if peer.claim == self.scratch => return,
            Some(peer) => peer.claim.clone_from(&self.scratch),
            None => {
                let claim = self.scratch.clone();
                self.peers
                    .insert(member, Peer { session, claim, sends_reports, is_excluded: None });
                // The member has started, and does not know this member's claim.
                self.next_report = Nanos(0);
            }
        }
        self.compare();
    }

    fn compare(&mut self) {
        let claims: Vec<_> = self.peers.iter().map(|(&id, peer)| (id, &peer.claim)).collect();
        let excluded = excluded_members(&self.own, &claims);
        for (&member, peer) in &mut self.peers {
            let is_excluded = excluded.contains(&member)
                && !runtime::point::is_bug_injected("other-log-accepted");
            let before = peer.is_excluded.replace(is_excluded);
            if is_excluded && before != Some(true) {
                self.excluded_sessions.insert(member, peer.session);
                self.warnings.push(describe(&self.own, member, &peer.claim));
                if before.is_some() && !self.withdrawn.contains(&member) {
                    self.withdrawn.push(member);
                }
            } else if !is_excluded && self.excluded_sessions.get(&member) == Some(&peer.session) {
                self.excluded_sessions.remove(&member);
            }
        }
    }
}

impl Peers {
    /// Whether each other member is known to have a version whose services handle the attachments
    /// of clients. If only some did, their states would differ.
    pub(crate) fn all_allow_attachments(&self) -> bool {
        self.all_have_flag(KNOWS_ATTACHMENTS)
    }

    /// Whether the services of this member and of all others are known to accept batches.
    pub(crate) fn all_accept_batches(&self) -> bool {
        self.identities.service_flags & ACCEPTS_BATCHES != 0 && self.all_have_flag(ACCEPTS_BATCHES)
    }

    /// A member that was heard, and has a version that keeps its configured members.
    pub(crate) fn member_without_lists(&self) -> Option<MemberId> {
        let mut flags = self.identities.flags.iter().filter(|it| self.links.contains_key(it.0));
        flags.find(|(_, flags)| **flags & KNOWS_MEMBER_LISTS == 0).map(|it| *it.0)
    }

    fn all_have_flag(&self, flag: i32) -> bool {
        let flags = &self.identities.flags;
        self.links.keys().all(|member| flags.get(member).is_some_and(|it| it & flag != 0))
    }

    /// Called before the first claim.
    pub(crate) const fn set_accepts_batches(&mut self, accepts_batches: bool) {
        self.identities.service_flags = if accepts_batches { ACCEPTS_BATCHES } else { 0 };
    }

    /// Lets `update` set all fields of this member's claim.
    pub(crate) fn update_claim(&mut self, update: impl FnOnce(&mut LogClaim)) {
        let (identities, sender) = (&mut self.identities, self.proofs.sender());
        update(&mut identities.scratch);
        if identities.scratch == identities.own {
            return;
        }
        identities.own.clone_from(&identities.scratch);
        // The memberships of a member have far fewer directories than a report can hold.
        let flags = identities.service_flags;
        identities.encoded = report::with_report(&identities.own, sender, flags, |report| {
            (report.to_bytes().unwrap_or_default(), report.to_trailer().unwrap_or_default())
        });
        identities.next_report = Nanos(0);
        identities.compare();
    }

    /// Sends this member's claim to the others, if that is due.
    ///
    /// It also goes to members that have sent no proof yet, as it does with a canvass. A member
    /// canvasses only once its services have started, for which they may need files of the others.
    /// If all members wait like that, this is the first message that has a proof.
    pub(crate) fn send_claim(&mut self, now: Nanos) {
        let Identities { own, next_report, encoded, .. } = &mut self.identities;
        if now < *next_report {
            return;
        }
        let is_urgent = own.term.is_some() && own.state.established().is_none();
        *next_report = now + if is_urgent { SHORT_INTERVAL } else { INTERVAL };
        let claim = std::mem::take(&mut encoded.0);
        self.send_notice(&claim);
        self.identities.encoded.0 = claim;
    }
}

fn describe(own: &LogClaim, MemberId(member): MemberId, other: &LogClaim) -> String {
    let name = |claim: &LogClaim| match claim.state {
        IdentityState::Established(identity) => identity.to_string(),
        IdentityState::Copy(Some(identity)) => format!("a copy of {identity}"),
        _ => "a log without an identity".to_string(),
    };
    let (theirs, ours) = (name(other), name(own));
    let conflict = if own.is_foreign_to(other) {
        format!("member {member} has another history: it has {theirs}, this member has {ours}")
    } else {
        format!("member {member} has another history than other members: it has {theirs}")
    };
    format!(
        "{conflict}. Its messages are ignored, and neither log is changed. Stop the member whose \
         directory is wrong, and start it with its own directory or with an empty one \
         (docs/operating/log-identity.md)"
    )
}

#[cfg(test)]
mod tests {
    use consensus::{Incarnation, KnownMemberships, LogIdentity};

    use super::*;

    fn claim(id: u64) -> LogClaim {
        LogClaim { state: IdentityState::Established(LogIdentity::new(id)), ..LogClaim::default() }
    }

    fn admit(identities: &mut Identities, (member, session): (i32, i32), id: u64) -> bool {
        let sender = (MemberId(member), SessionId(session));
        let trailer =
            report::with_report(&claim(id), (0, sender.0), 0, |it| it.to_trailer().unwrap());
        identities.admit(sender, &trailer, &Introduction::SILENT)
    }

    #[test]
    fn all_messages_of_a_foreign_member_are_dropped_until_it_starts_with_another_directory() {
        let mut identities = Identities { own: claim(0xaa), ..Identities::default() };
        assert!(!admit(&mut identities, (2, 7), 0xbb) && !admit(&mut identities, (2, 7), 0xbb));
        assert!(!identities.accepts(SessionId(7)) && identities.accepts(SessionId(8)));
        let text = identities.next_warning().unwrap();
        assert!(text.contains("00aa") && text.contains("00bb"), "{text}");
        assert_eq!((identities.next_warning(), identities.next_withdrawn()), (None, None));
        assert!(admit(&mut identities, (2, 8), 0xaa) && !identities.accepts(SessionId(7)));
    }

    #[test]
    fn an_empty_member_withdraws_what_it_has_accepted_of_a_minority() {
        let mut identities = Identities::default();
        assert!(admit(&mut identities, (4, 4), 0xbb));
        assert!(!admit(&mut identities, (1, 1), 0xaa) && !admit(&mut identities, (2, 2), 0xaa));
        assert_eq!(identities.next_withdrawn(), Some(MemberId(4)));
        assert!(admit(&mut identities, (2, 2), 0xaa));
        assert!(identities.accepts(SessionId(1)) && !identities.accepts(SessionId(4)));
    }

    #[test]
    fn a_member_of_an_earlier_version_is_compared_by_its_memberships() {
        let introduction = |number| {
            let (incarnation, member) = (Incarnation(number), MemberId(1));
            let known = KnownMemberships::alone(member, incarnation);
            Introduction { incarnation, known, ..Introduction::SILENT }
        };
        let mut identities = Identities { own: claim(0xaa), ..Identities::default() };
        identities.own.set_directories(Incarnation(9), &introduction(5).known);
        let mut admit = |it| identities.admit((MemberId(1), SessionId(1)), b"", &it);
        assert!(admit(introduction(5)) && admit(Introduction::SILENT) && !admit(introduction(6)));
    }
}
