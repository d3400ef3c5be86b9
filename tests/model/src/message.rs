//! The messages that a simulated member can receive.

use consensus::{Introduction, MemberId, PeerMessage, Rename};

/// A message and its receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Member id of the receiver.
    pub to: usize,
    /// Content of the message.
    pub body: Body,
    /// The sender's *introduction*. It identifies the sender's cluster directory, so that a
    /// replaced disk is noticed, and lists the cluster memberships that the sender knows. `None` if
    /// members send no introductions in this model check
    /// ([`Setup::has_introductions`](crate::setup::Setup::has_introductions)), or if this kind of
    /// message carries none ([`Message::introduced_sender`]).
    pub introduction: Option<Introduction>,
}

/// Content of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// A message of the consensus protocol from another member.
    Peer(PeerMessage),
    /// The leader's replay of its log reaches a follower that catches up.
    Replay {
        /// Aeron session id of the leader's publication. In the model it is the leadership term id
        /// plus one, so that each term has its own.
        session: i32,
        /// Log position at which the replay begins, in bytes.
        from: i64,
    },
}

impl Message {
    /// Passes the words of this message's digest to `word`. `rename` replaces the member ids,
    /// so that states that differ only in these ids have equal digests.
    pub fn digest(&self, rename: Rename<'_>, word: &mut dyn FnMut(i64)) {
        word(i64::from(rename(MemberId(self.to as i32)).0));
        if let Some(introduction) = &self.introduction {
            introduction.digest(rename, word);
        }
        match &self.body {
            Body::Peer(message) => message.digest(rename, word),
            Body::Replay { session, from } => {
                // Marks a replay: the digests of peer messages begin with other numbers.
                word(1);
                word(i64::from(*session));
                word(*from);
            }
        }
    }

    /// The sender, if this kind of message carries the sender's introduction; otherwise `None`.
    #[must_use]
    pub fn introduced_sender(message: &PeerMessage) -> Option<MemberId> {
        match message {
            PeerMessage::CanvassPosition(m) => Some(m.follower_member_id),
            PeerMessage::RequestVote(m) => Some(m.candidate_member_id),
            PeerMessage::Vote(m) => Some(m.follower_member_id),
            PeerMessage::NewLeadershipTerm(m) => Some(m.leader_member_id),
            _ => None,
        }
    }

    /// The candidate term if the message is a vote or a request for votes. Otherwise the leadership
    /// term of the message.
    #[must_use]
    pub fn term(&self) -> i64 {
        match &self.body {
            Body::Replay { session, .. } => i64::from(*session) - 1,
            Body::Peer(message) => match message {
                PeerMessage::CanvassPosition(m) => m.leadership_term_id.0,
                PeerMessage::RequestVote(m) => m.candidate_term_id.0,
                PeerMessage::Vote(m) => m.candidate_term_id.0,
                PeerMessage::NewLeadershipTerm(m) => m.leadership_term_id.0,
                PeerMessage::AppendPosition(m) => m.leadership_term_id.0,
                PeerMessage::CommitPosition(m) => m.leadership_term_id.0,
                PeerMessage::CatchupPosition(m) => m.leadership_term_id.0,
                PeerMessage::StopCatchup(m) => m.leadership_term_id.0,
                PeerMessage::TerminationPosition(m) => m.leadership_term_id.0,
                PeerMessage::TerminationAck(m) => m.leadership_term_id.0,
                PeerMessage::SnapshotPosition(m) => m.leadership_term_id.0,
            },
        }
    }

    /// The message as text, for a line of a scenario. Positions are numbers of log entries, each of
    /// which has [`ENTRY`](crate::node::ENTRY) = 32 bytes.
    #[must_use]
    pub fn describe(&self) -> String {
        let to = self.to;
        match &self.body {
            Body::Replay { from, .. } => format!("replay from {} -> {to}", from / 32),
            Body::Peer(message) => format!("{} -> {to}", describe(message)),
        }
    }
}

/// The message as text, without its receiver. Positions are numbers of log entries. A commit
/// position of -1 means that the message has none.
fn describe(message: &PeerMessage) -> String {
    match message {
        PeerMessage::CanvassPosition(m) => format!(
            "{} CanvassPosition(log term {}, at {})",
            m.follower_member_id.0,
            m.log_leadership_term_id.0,
            m.log_position.0 / 32
        ),
        PeerMessage::RequestVote(m) => format!(
            "{} RequestVote(term {}, log term {}, at {})",
            m.candidate_member_id.0,
            m.candidate_term_id.0,
            m.log_leadership_term_id.0,
            m.log_position.0 / 32
        ),
        PeerMessage::Vote(m) => {
            format!("{} Vote(term {}, {})", m.follower_member_id.0, m.candidate_term_id.0, m.vote)
        }
        PeerMessage::NewLeadershipTerm(m) => format!(
            "{} NewLeadershipTerm(after {}: next {:?} at {:?} to {:?}; \
             term {} at {}, log {}, commit {})",
            m.leader_member_id.0,
            m.log_leadership_term_id.0,
            m.next_leadership_term_id.map(|term| term.0),
            m.next_term_base_log_position.map(|base| base.0 / 32),
            m.next_log_position.map(|end| end.0 / 32),
            m.leadership_term_id.0,
            m.term_base_log_position.0 / 32,
            m.log_position.0 / 32,
            m.commit_position.map_or(-1, |commit| commit.0 / 32)
        ),
        PeerMessage::AppendPosition(m) => format!(
            "{} AppendPosition(term {}, at {})",
            m.follower_member_id.0,
            m.leadership_term_id.0,
            m.log_position.0 / 32
        ),
        PeerMessage::CommitPosition(m) => format!(
            "{} CommitPosition(term {}, at {})",
            m.leader_member_id.0,
            m.leadership_term_id.0,
            m.log_position.0 / 32
        ),
        PeerMessage::CatchupPosition(m) => format!(
            "{} CatchupPosition(term {}, at {})",
            m.follower_member_id.0,
            m.leadership_term_id.0,
            m.log_position.0 / 32
        ),
        other => format!("{other:?}"),
    }
}
