//! The step in which an operator lets history branch with `keep-log`, while the other members go on
//! with their old directories. One of them may later get an empty disk.
//!
//! From then on the invariants are those of the new history, and no member of either history may
//! get an entry of the other. [`excluded_members`] decides which messages a member drops, from the
//! present identities of all members.
//!
//! The first write of `keep-log` stores the new identity, and a start completes the other writes.
//! So a crash between them leads to the same state as the whole step.

use consensus::{
    ForkCause, IdentityState, Incarnation, KnownMemberships, LogClaim, LogIdentity, MemberId,
    PeerMessage, excluded_members,
};
use wire::position::Position;

use crate::member::{Ghost, MemberState};
use crate::message::{Body, Message};
use crate::node::Disk;
use crate::world::{EventKey, State, World};

/// The history to which a directory belongs after the fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    /// The directory is empty, and its member has followed no leader.
    None,
    /// The history before the fork, which may go on.
    Old,
    /// The fork.
    New,
}

impl Disk {
    /// This disk after `keep-log` on its member.
    pub(crate) fn kept(self, member: usize) -> Self {
        let replacements = self.replacements + 1;
        let incarnation = Incarnation(Incarnation::FIRST.0 + i64::from(replacements));
        let memberships = Some(KnownMemberships::alone(MemberId(member as i32), incarnation));
        Self { replacements, memberships, loss: None, ..self }
    }
}

impl Ghost {
    /// Whether the invariants hold for this member: before a fork they hold for all.
    pub(crate) fn covers(&self, member: usize) -> bool {
        self.histories.get(member) != Some(&History::Old)
    }

    /// Follows a step of `member`, after which the members are in the states `cluster`.
    pub(crate) fn update_histories(
        &mut self,
        cluster: &[&MemberState],
        member: usize,
        key: EventKey,
    ) {
        let node = &cluster[member].node;
        if key == EventKey::KeepLog {
            // The operator gives up what this member lacks.
            let pairs = self.committed.iter().zip(&node.disk.log);
            let kept = pairs.take_while(|(committed, own)| committed == own).count();
            self.committed.truncate(kept);
            self.committed_in.truncate(kept);
            self.leaders.fill(None);
            self.histories = vec![History::Old; cluster.len()];
            self.histories[member] = History::New;
        } else if !self.histories.is_empty() {
            let leader = node.core.status().leader.and_then(|id| usize::try_from(id.0).ok());
            self.histories[member] = match (self.histories[member], leader) {
                _ if key == EventKey::ReplaceDisk => History::None,
                // It has listened to the fork alone, and takes the identity from its voters.
                (History::None, Some(leader)) if leader == member => History::New,
                (History::None, Some(leader)) => self.histories[leader],
                (history, _) => history,
            };
        }
    }
}

impl World {
    /// The steps of the operator that are possible at a member.
    pub(crate) fn fork_event(&self, state: &State, member: usize) -> Option<EventKey> {
        let ghost = self.ghost(state);
        match ghost.histories.get(member) {
            None if self.setup.has_fork => Some(EventKey::KeepLog),
            Some(History::Old) if ghost.replaced_disks == 0 => Some(EventKey::ReplaceDisk),
            _ => None,
        }
    }

    /// Whether `member` drops the message of this event, because its sender has another history.
    pub(crate) fn is_dropped(&self, state: &State, member: usize, key: EventKey) -> bool {
        let EventKey::Deliver(id) = key else { return false };
        if !self.setup.compares_identities || self.ghost(state).histories.is_empty() {
            return false;
        }
        let claims: Vec<_> = (0..self.setup.members).map(|it| self.claim(state, it)).collect();
        let mut peers: Vec<_> = (0..).map(MemberId).zip(&claims).collect();
        peers.remove(member);
        let excluded = excluded_members(&claims[member], &peers);
        sender(self.message(id)).is_some_and(|from| excluded.contains(&from))
    }

    fn claim(&self, state: &State, member: usize) -> LogClaim {
        let old = LogIdentity::new(1);
        let new = LogIdentity::new(2).forked(Some(old.id), Position(0), ForkCause::KeepLog);
        let state = match self.ghost(state).histories[member] {
            History::None => IdentityState::None,
            History::Old => IdentityState::Established(old),
            History::New => IdentityState::Established(new),
        };
        LogClaim { state, ..LogClaim::default() }
    }

    /// Checks that a member records no entry from a member of the other history.
    pub(crate) fn check_source(
        &self,
        state: &State,
        member: usize,
        key: EventKey,
    ) -> Option<String> {
        let (histories, agent) =
            (&self.ghost(state).histories, &self.member(state, member).node.agent);
        let source = agent
            .replication
            .map(|it| it.from)
            .or_else(|| agent.image.as_ref().map(|it| it.leader))?;
        (matches!(key, EventKey::RecordRemote(_)) && histories.get(member) != histories.get(source))
            .then(|| format!("records an entry of member {source}, which has another history"))
    }
}

fn sender(message: &Message) -> Option<MemberId> {
    let Body::Peer(message) = &message.body else { return None };
    match message {
        PeerMessage::AppendPosition(m) => Some(m.follower_member_id),
        PeerMessage::CatchupPosition(m) => Some(m.follower_member_id),
        PeerMessage::CommitPosition(m) => Some(m.leader_member_id),
        other => Message::introduced_sender(other),
    }
}
