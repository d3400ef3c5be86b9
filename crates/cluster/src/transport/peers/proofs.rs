//! Authenticates the messages between members with a secret that all members share.
//!
//! A member with a secret appends a [`Proof`] to each message: an HMAC of the message, with the
//! secret as its key. If the secret is required, the member also drops messages without a valid
//! proof. To the consensus algorithm, dropped messages look like a network partition, so the
//! algorithm needs no change.
//!
//! A proof is valid only for one message to one receiver. It does not reveal the secret, and a
//! receiver cannot reuse the proof to pose as the sender towards a third member. But any process
//! that knows the secret can pose as any member. A proof does not prevent the replay of a captured
//! message to the same receiver.

use std::collections::{BTreeMap, BTreeSet};

use consensus::{MemberId, PeerMessage};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use wire::cluster::proof::{CODE_LENGTH, DEMANDS_PROOF, Proof};
use wire::position::SessionId;

use crate::transport::authentication::MemberAccess;

/// Creates the proofs of this member, and checks those of the others.
pub(super) struct Proofs {
    cluster_id: i32,
    own_id: MemberId,
    others: Vec<MemberId>,
    /// An HMAC for each accepted secret. The first one makes this member's proofs.
    hmacs: Vec<Hmac<Sha256>>,
    /// The member whose key has sent the message that is being read. That replaces a proof.
    pub(super) key_holder: Option<MemberId>,
    /// The number of messages that were refused for their key, until the caller takes it.
    pub(super) unauthorised: i64,
    is_required: bool,
    exempt: Vec<MemberId>,
    /// Members whose last message had a valid proof.
    authenticated: BTreeSet<MemberId>,
    /// For each sender, the session id of its publication when this member last reported a missing
    /// or invalid proof. So this member reports a sender once per start of that sender, not once
    /// per message. The key is `None` for senders that are not among `others`.
    reported: BTreeMap<Option<MemberId>, SessionId>,
}

impl Proofs {
    /// Until [`Proofs::set_access`] is called, this member creates no proofs and accepts every
    /// message.
    pub(super) const fn new(cluster_id: i32, own_id: MemberId, others: Vec<MemberId>) -> Self {
        Self {
            cluster_id,
            own_id,
            others,
            hmacs: Vec::new(),
            key_holder: None,
            unauthorised: 0,
            is_required: false,
            exempt: Vec::new(),
            authenticated: BTreeSet::new(),
            reported: BTreeMap::new(),
        }
    }

    pub(super) fn set_access(&mut self, access: &MemberAccess) {
        self.hmacs =
            runtime::secret::accepted(&access.secret).flat_map(Hmac::new_from_slice).collect();
        self.is_required = access.is_required;
        self.exempt.clone_from(&access.exempt);
    }

    pub(super) fn set_others(&mut self, others: Vec<MemberId>) {
        self.authenticated.retain(|id| others.contains(id));
        self.others = others;
    }

    /// Whether `message` may be sent to the member `to`. If `to` must send proofs and its last
    /// message had no valid one, it gets only the messages that begin an election, and so learns of
    /// no leader to follow. A member with the right secret soon gets all messages: from its start
    /// on, it sends the identity of its log with a proof.
    pub(super) fn may_send(&self, to: MemberId, message: &PeerMessage) -> bool {
        self.is_trusted(to)
            || matches!(message, PeerMessage::CanvassPosition(_) | PeerMessage::RequestVote(_))
    }

    /// Whether a member needs no proof, or its last message had a valid one.
    pub(super) fn is_trusted(&self, member: MemberId) -> bool {
        !self.needs_proof(Some(member)) || self.authenticated.contains(&member)
    }

    /// Whether a message of `member` lacked a valid proof, and none has had one since.
    pub(super) fn has_refused(&self, member: MemberId) -> bool {
        self.reported.contains_key(&Some(member)) && !self.authenticated.contains(&member)
    }

    /// The proof for an encoded message; `None` if this member has no secret.
    pub(super) fn create(&self, to: MemberId, bytes: &[u8]) -> Option<Proof> {
        let flags = if self.needs_proof(Some(to)) { DEMANDS_PROOF } else { 0 };
        let digest = self.digest(self.hmacs.first()?, to, flags, bytes).finalize().into_bytes();
        Some(Proof { flags, code: *digest.first_chunk::<CODE_LENGTH>()? })
    }

    /// Whether to accept `message`, which arrived as `bytes` from the publication with this session
    /// id. Passes a text for the error log to `report` if this member refuses the sender, or if the
    /// sender refuses this member.
    pub(super) fn accept(
        &mut self,
        message: &PeerMessage,
        bytes: &[u8],
        session_id: SessionId,
        report: impl FnOnce(String),
    ) -> bool {
        self.accept_from(sender(message), bytes, session_id, report)
    }

    /// Like [`Proofs::accept`], for any message. `claimed_sender` is the sender that the message
    /// names.
    pub(super) fn accept_from(
        &mut self,
        claimed_sender: Option<MemberId>,
        bytes: &[u8],
        session_id: SessionId,
        report: impl FnOnce(String),
    ) -> bool {
        if let Some(holder) = self.key_holder {
            return self.accept_key(holder, claimed_sender.unwrap_or(holder), report);
        }
        let split = Proof::split(bytes);
        if split.is_none() && !self.is_required {
            return true;
        }
        let from = claimed_sender.filter(|id| self.others.contains(id));
        if split.is_some_and(|(bytes, proof)| self.is_valid(bytes, &proof)) {
            self.authenticated.extend(from);
            return true;
        }
        if let Some(from) = from {
            self.authenticated.remove(&from);
        }
        let is_refused = self.needs_proof(claimed_sender);
        let sender_requires_proof =
            split.is_some_and(|(_, proof)| proof.flags & DEMANDS_PROOF != 0);
        if (is_refused || sender_requires_proof)
            && self.reported.insert(from, session_id) != Some(session_id)
        {
            report(describe(from, is_refused, split.is_some()));
        }
        !is_refused
    }

    /// Like [`Proofs::accept`], for a notice about replaced machines. A member with a secret
    /// demands a proof for every notice. The list `exempt` is not checked: its members run Aeron,
    /// which sends no such notices.
    pub(super) fn accept_notice(
        &mut self,
        from: MemberId,
        bytes: &[u8],
        session_id: SessionId,
        report: impl FnOnce(String),
    ) -> bool {
        if let Some(holder) = self.key_holder {
            return self.accept_key(holder, from, report);
        }
        let split = Proof::split(bytes);
        if self.hmacs.is_empty() || split.is_some_and(|(bytes, proof)| self.is_valid(bytes, &proof))
        {
            return true;
        }
        let from = Some(from).filter(|id| self.others.contains(id));
        if self.reported.insert(from, session_id) != Some(session_id) {
            report(describe(from, true, split.is_some()));
        }
        false
    }

    fn accept_key(
        &mut self,
        holder: MemberId,
        claimed: MemberId,
        report: impl FnOnce(String),
    ) -> bool {
        if holder != claimed {
            self.unauthorised += 1;
            report(format!("refused the key member-{}: it speaks for another member", holder.0));
        } else if self.is_required {
            self.authenticated.insert(holder);
        }
        holder == claimed
    }

    /// The cluster id and the member id of this member.
    pub(super) const fn sender(&self) -> (i32, MemberId) {
        (self.cluster_id, self.own_id)
    }

    pub(super) const fn cluster_id(&self) -> i32 {
        self.cluster_id
    }

    /// Whether this member refuses messages of `member` that lack a valid proof. `member` is `None`
    /// for a message that does not name its sender. Such a message needs a proof only if no member
    /// is exempt, because an exempt member may have sent it.
    fn needs_proof(&self, member: Option<MemberId>) -> bool {
        self.is_required && member.map_or(self.exempt.is_empty(), |id| !self.exempt.contains(&id))
    }

    fn is_valid(&self, bytes: &[u8], proof: &Proof) -> bool {
        let mut digests =
            self.hmacs.iter().map(|it| self.digest(it, self.own_id, proof.flags, bytes));
        digests.any(|digest| digest.verify_truncated_left(&proof.code).is_ok())
    }

    fn digest(&self, hmac: &Hmac<Sha256>, to: MemberId, flags: u8, bytes: &[u8]) -> Hmac<Sha256> {
        let mut digest = hmac.clone();
        for part in [&self.cluster_id.to_le_bytes()[..], &to.0.to_le_bytes(), &[flags], bytes] {
            digest.update(part);
        }
        digest
    }
}

/// The member that a message names as its sender. `None` for the two types of message that have no
/// such field. Only the leader sends them.
const fn sender(message: &PeerMessage) -> Option<MemberId> {
    match message {
        PeerMessage::CanvassPosition(m) => Some(m.follower_member_id),
        PeerMessage::RequestVote(m) => Some(m.candidate_member_id),
        PeerMessage::Vote(m) => Some(m.follower_member_id),
        PeerMessage::NewLeadershipTerm(m) => Some(m.leader_member_id),
        PeerMessage::AppendPosition(m) => Some(m.follower_member_id),
        PeerMessage::SnapshotPosition(m) => Some(m.follower_member_id),
        PeerMessage::CommitPosition(m) => Some(m.leader_member_id),
        PeerMessage::CatchupPosition(m) => Some(m.follower_member_id),
        PeerMessage::TerminationAck(m) => Some(m.member_id),
        PeerMessage::StopCatchup(_) | PeerMessage::TerminationPosition(_) => None,
    }
}

/// The error for a message without a valid proof. `is_refused` is true if this member refuses the
/// message, and false if the sender refuses this member.
fn describe(from: Option<MemberId>, is_refused: bool, has_proof: bool) -> String {
    let sender =
        from.map_or_else(|| "an unknown member".to_string(), |id| format!("member {}", id.0));
    let advice = "give all members the same secret_file";
    match (is_refused, has_proof) {
        (true, true) => format!("refused {sender}: it has another secret or cluster id; {advice}"),
        (true, false) => format!(
            "refused {sender}: it has no secret; {advice}, and name members of Aeron in \
             coracle.cluster.secret.exempt.members"
        ),
        (false, _) => format!("{sender} refuses this member, which lacks its secret: {advice}"),
    }
}

#[cfg(test)]
mod tests {
    use archive_client::Secret;
    use consensus::{CommitPosition, LeadershipTermId, TerminationPosition};
    use wire::position::Position;

    use super::*;

    /// One of the members 0, 1 and 2. An empty secret stands for none.
    fn member(id: i32, secret: &str, is_required: bool, exempt: &[i32]) -> Proofs {
        let others = (0..3).filter(|&other| other != id).map(MemberId).collect();
        let mut proofs = Proofs::new(0, MemberId(id), others);
        let exempt = exempt.iter().copied().map(MemberId).collect();
        proofs.set_access(&MemberAccess { secret: Secret::new(secret), is_required, exempt });
        proofs
    }

    fn commit(leader: MemberId) -> PeerMessage {
        PeerMessage::CommitPosition(CommitPosition {
            leadership_term_id: LeadershipTermId(1),
            log_position: Position(64),
            leader_member_id: leader,
        })
    }

    fn encode(from: &Proofs, to: MemberId) -> Vec<u8> {
        let proof = from.create(to, b"message").map(|proof| proof.to_bytes());
        b"message".iter().copied().chain(proof.into_iter().flatten()).collect()
    }

    /// Returns whether `to` accepts a message of `from`, and the error that it reports.
    fn deliver(from: &Proofs, to: &mut Proofs) -> (bool, String) {
        let (bytes, mut error) = (encode(from, to.own_id), String::new());
        let is_accepted = to.accept(&commit(from.own_id), &bytes, SessionId(1), |it| error = it);
        (is_accepted, error)
    }

    #[test]
    fn the_leader_sends_commit_positions_only_to_members_that_prove_the_secret() {
        let mut leader = member(0, "sesame", true, &[]);
        let may_follow = |leader: &Proofs| leader.may_send(MemberId(1), &commit(MemberId(0)));
        assert!(!may_follow(&leader));
        assert_eq!(deliver(&member(1, "sesame", true, &[]), &mut leader), (true, String::new()));
        assert!(may_follow(&leader));
        assert!(!deliver(&member(1, "", false, &[]), &mut leader).0);
        assert!(!may_follow(&leader));
    }

    #[test]
    fn a_missing_or_wrong_secret_is_reported_once_on_both_sides() {
        for (secret, cause) in [("", "it has no secret"), ("other", "it has another secret")] {
            let (mut strict, mut wrong) =
                (member(0, "sesame", true, &[]), member(1, secret, false, &[]));
            let (is_accepted, error) = deliver(&wrong, &mut strict);
            assert!(!is_accepted && error.starts_with(&format!("refused member 1: {cause}")));
            assert_eq!(deliver(&wrong, &mut strict), (false, String::new()));
            let (is_accepted, error) = deliver(&strict, &mut wrong);
            assert!(is_accepted && error.starts_with("member 0 refuses this member"), "{error}");
        }
    }

    #[test]
    fn a_secret_can_be_introduced_one_member_at_a_time() {
        let stages = [("", false), ("sesame", false), ("sesame", true)];
        for pair in stages.windows(2) {
            let mut old = member(0, pair[0].0, pair[0].1, &[]);
            let mut new = member(1, pair[1].0, pair[1].1, &[]);
            assert_eq!(deliver(&old, &mut new), (true, String::new()));
            assert_eq!(deliver(&new, &mut old), (true, String::new()));
        }
    }

    #[test]
    fn only_exempt_members_need_no_proof() {
        let mut strict = member(0, "sesame", true, &[1]);
        let mut exempt = member(1, "", false, &[]);
        assert!(strict.may_send(MemberId(1), &commit(MemberId(0))));
        assert_eq!(deliver(&exempt, &mut strict), (true, String::new()));
        assert_eq!(deliver(&strict, &mut exempt), (true, String::new()));
        assert!(!deliver(&member(2, "", false, &[]), &mut strict).0);
        let without_sender = PeerMessage::TerminationPosition(TerminationPosition {
            leadership_term_id: LeadershipTermId(1),
            log_position: Position(64),
        });
        assert!(strict.accept(&without_sender, b"", SessionId(1), drop));
        assert!(!member(0, "sesame", true, &[]).accept(&without_sender, b"", SessionId(1), drop));
    }

    #[test]
    fn a_proof_is_invalid_for_another_receiver_or_after_any_change() {
        let bytes = encode(&member(0, "sesame", true, &[]), MemberId(1));
        let accepts = |id, bytes: &[u8]| {
            member(id, "sesame", true, &[]).accept(&commit(MemberId(0)), bytes, SessionId(1), drop)
        };
        assert!(accepts(1, &bytes) && !accepts(2, &bytes));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(!accepts(1, &changed), "{at}");
        }
    }
}
