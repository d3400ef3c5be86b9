//! Writes the words of a [digest](crate::Consensus::digest) of the core's state.

use wire::position::Position;

use crate::context::Context;
use crate::context::holes::Holes;
use crate::context::leadership::VerifiedLeader;
use crate::context::own_log::Log;
use crate::id::{LeadershipTermId, MemberId};
use crate::interface::message::{NewLeadershipTerm, PeerMessage};
use crate::log::Loss;

/// Gives every member a new id.
pub type Rename<'a> = &'a dyn Fn(MemberId) -> MemberId;

/// Receives the words of a digest.
pub(crate) struct DigestWriter<'a> {
    pub(crate) rename: Rename<'a>,
    pub(crate) word: &'a mut dyn FnMut(i64),
    /// Set for the fine steps of the model check (`--fine`), each of which is a single event. The
    /// digest then also shows positions below the base of the leader's term, the exact records
    /// of the term table, and which waits are over. The digests of messages and memberships do
    /// not depend on this field.
    pub(crate) with_fine_steps: bool,
}

impl DigestWriter<'_> {
    pub(crate) fn word(&mut self, word: i64) {
        (self.word)(word);
    }

    pub(crate) fn flag(&mut self, flag: bool) {
        self.word(i64::from(flag));
    }

    pub(crate) fn term(&mut self, term: LeadershipTermId) {
        self.word(term.0);
    }

    pub(crate) fn position(&mut self, position: Position) {
        self.word(position.0);
    }

    pub(crate) fn member(&mut self, member: MemberId) {
        let new_id = (self.rename)(member);
        self.word(i64::from(new_id.0));
    }

    /// Adds a set of members, whose new ids must be below 63.
    pub(crate) fn members(&mut self, members: &[MemberId]) {
        let bits = members.iter().map(|&member| 1 << (self.rename)(member).0).sum();
        self.word(bits);
    }

    pub(crate) fn maybe_member(&mut self, member: Option<MemberId>) {
        match member {
            Some(member) => self.member(member),
            None => self.word(-1),
        }
    }

    /// Adds the leader whose term table agreed with that of this member.
    ///
    /// The caller passes `None` if this member has recorded a newer term since the comparison,
    /// because the comparison then has no effect.
    pub(crate) fn verified(&mut self, verified: Option<VerifiedLeader>) {
        let Some(VerifiedLeader { leader, term, log_term }) = verified else {
            return self.word(-1);
        };
        self.member(leader);
        self.term(term);
        self.term(log_term);
    }

    pub(crate) fn loss(&mut self, loss: Option<Loss>) {
        self.flag(loss.is_some());
        if let Some(Loss { cut, term, acknowledged }) = loss {
            self.maybe_position(cut);
            self.term(term);
            self.position(acknowledged);
        }
    }

    /// Adds the log that another member has reported, as far as a member without a leader uses it.
    pub(crate) fn report(&mut self, ctx: &Context, log: Option<(LeadershipTermId, Position)>) {
        self.flag(log.is_some_and(|log| log <= ctx.own_log()));
        if let Some(loss) = ctx.loss {
            // The member compares it with a candidate's log, which has at least the lost one (H1).
            let log = log.map(|it| it.max((loss.term, loss.acknowledged)));
            self.maybe_term(log.map(|(term, _)| term));
            self.maybe_position(log.map(|(_, position)| position));
        }
    }

    /// Leaves out the number of truncations: only its change during the read of a piece has an
    /// effect, and the model keeps that with the read.
    pub(crate) fn holes(&mut self, holes: &Holes) {
        for hole in &holes.ranges {
            self.position(hole.from);
            self.position(hole.to);
        }
        self.word(-13);
    }

    /// Adds the state of the log. The end and the session id of the log publication have an effect
    /// only if this member leads.
    pub(crate) fn log(&mut self, log: &Log, leads: bool) {
        self.position(log.recorded);
        self.position(log.position);
        self.maybe_position(leads.then_some(log.published));
        self.maybe_position(Some(log.written).filter(|written| *written > log.recorded));
        self.word(log.session_id.filter(|_| leads).map_or(-1, i64::from));
    }

    /// Adds a term, or -2 for none, because -1 is [`LeadershipTermId::NONE`].
    pub(crate) fn maybe_term(&mut self, term: Option<LeadershipTermId>) {
        self.word(term.map_or(-2, |term| term.0));
    }

    pub(crate) fn maybe_position(&mut self, position: Option<Position>) {
        self.word(position.map_or(-2, |position| position.0));
    }
}

impl PeerMessage {
    /// Adds the message to a digest of the model check: its template id, then the fields.
    /// Timestamps, recording ids, `is_startup` and the catch-up endpoint are left out, because no
    /// decision in the model depends on them.
    pub(crate) fn write_digest(&self, writer: &mut DigestWriter<'_>) {
        match self {
            Self::CanvassPosition(m) => {
                writer.word(50);
                writer.term(m.log_leadership_term_id);
                writer.position(m.log_position);
                // The leadership term is left out, because receivers do not use it.
                writer.member(m.follower_member_id);
            }
            Self::RequestVote(m) => {
                writer.word(51);
                writer.term(m.log_leadership_term_id);
                writer.position(m.log_position);
                writer.term(m.candidate_term_id);
                writer.member(m.candidate_member_id);
            }
            Self::Vote(m) => {
                writer.word(52);
                writer.term(m.candidate_term_id);
                writer.term(m.log_leadership_term_id);
                writer.position(m.log_position);
                writer.member(m.candidate_member_id);
                writer.member(m.follower_member_id);
                writer.flag(m.vote);
            }
            Self::NewLeadershipTerm(m) => m.write_digest(writer),
            Self::AppendPosition(m) => {
                writer.word(54);
                writer.term(m.leadership_term_id);
                writer.position(m.log_position);
                writer.member(m.follower_member_id);
                writer.flag(m.is_catchup);
            }
            Self::CommitPosition(m) => {
                writer.word(55);
                writer.term(m.leadership_term_id);
                writer.position(m.log_position);
                writer.member(m.leader_member_id);
            }
            Self::CatchupPosition(m) => {
                writer.word(56);
                writer.term(m.leadership_term_id);
                writer.position(m.log_position);
                writer.member(m.follower_member_id);
            }
            Self::StopCatchup(m) => {
                writer.word(57);
                writer.term(m.leadership_term_id);
                writer.member(m.follower_member_id);
            }
            Self::TerminationPosition(m) => {
                writer.word(75);
                writer.term(m.leadership_term_id);
                writer.position(m.log_position);
            }
            Self::SnapshotPosition(m) => {
                // The template id is that of `AppendPosition`. To tell the two apart, this word is
                // 540 plus the state.
                writer.word(540 + m.state as i64);
                writer.term(m.leadership_term_id);
                writer.position(m.log_position);
                writer.member(m.follower_member_id);
            }
            Self::TerminationAck(m) => {
                writer.word(76);
                writer.term(m.leadership_term_id);
                writer.position(m.log_position);
                writer.member(m.member_id);
            }
        }
    }
}

impl NewLeadershipTerm {
    fn write_digest(&self, writer: &mut DigestWriter<'_>) {
        writer.word(53);
        writer.term(self.log_leadership_term_id);
        writer.maybe_term(self.next_leadership_term_id);
        writer.maybe_position(self.next_term_base_log_position);
        writer.maybe_position(self.next_log_position);
        writer.term(self.leadership_term_id);
        writer.position(self.term_base_log_position);
        writer.position(self.log_position);
        writer.member(self.leader_member_id);
        writer.word(i64::from(self.log_session_id));
        writer.maybe_position(self.commit_position);
    }
}
