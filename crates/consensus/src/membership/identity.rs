//! The decisions about the identity of a log (docs/operating/log-identity.md): which members belong
//! to another history, and how the members of one history agree on its identity.
//!
//! All functions are pure. The agent drops the messages of members that [`excluded_members`]
//! returns, so that the core does not see them, and stores what [`next_identity`] returns.
//!
//! A wrong identity would lock a sound member out, so a cluster must never establish two. The
//! members therefore choose it as in single-decree Paxos, with leadership terms as ballots:
//!
//! 1. The leader waits until a quorum reports that it is in service in the leader's term. These
//!    members never serve in an earlier term again.
//! 2. It proposes the newest proposal among these reports, or else a new identity.
//! 3. The identity is established once a quorum has stored the proposal in that term.
//!
//! Members of Aeron send no reports, and count for neither quorum.

use alloc::vec::Vec;

use wire::cluster::identity::{ForkCause, LogIdentity};
use wire::position::Position;

use crate::id::{LeadershipTermId, MemberId};
use crate::membership::{Incarnation, KnownMemberships};

/// What a directory has stored about the identity of its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IdentityState {
    /// The directory is empty, or its log has no identity yet.
    #[default]
    None,
    /// A backup or a standby has written the directory. Contains the identity of the copied log, if
    /// the source has reported one.
    Copy(Option<LogIdentity>),
    /// The leader of this term has proposed the identity.
    Proposed(LogIdentity, LeadershipTermId),
    /// The identity is final.
    Established(LogIdentity),
}

impl IdentityState {
    /// The identity, if it is established.
    #[must_use]
    pub const fn established(self) -> Option<LogIdentity> {
        match self {
            Self::Established(identity) => Some(identity),
            _ => None,
        }
    }

    /// The log to which the content of the directory certainly belongs.
    #[must_use]
    pub const fn known(self) -> Option<LogIdentity> {
        match self {
            Self::Copy(identity) => identity,
            _ => self.established(),
        }
    }
}

/// What one member reports about the history to which it belongs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogClaim {
    /// The durable state of its directory.
    pub state: IdentityState,
    /// The term in which the member is in service.
    pub term: Option<LeadershipTermId>,
    /// Its own directory, and those of all memberships that it knows, in ascending order.
    pub directories: Vec<Incarnation>,
    /// Whether one of these memberships is settled.
    pub knows_settled: bool,
}

impl LogClaim {
    /// Sets the directories from the member's incarnation and memberships.
    pub fn set_directories(&mut self, own: Incarnation, known: &KnownMemberships) {
        let seats = known.constraints().flat_map(|membership| &membership.seats);
        let all = seats.map(|seat| seat.incarnation).chain([own]);
        self.directories.clear();
        self.directories.extend(all.filter(|&it| it != Incarnation::UNKNOWN));
        self.directories.sort_unstable();
        self.directories.dedup();
        self.knows_settled = known.settled.is_some();
    }

    /// Whether the two members certainly have different histories.
    #[must_use]
    pub fn is_foreign_to(&self, other: &Self) -> bool {
        use IdentityState::{Copy, Established};
        let is_disjoint = !self.may_share_directory(other);
        match (self.state, other.state) {
            (Established(one), Established(two)) | (Copy(Some(one)), Copy(Some(two))) => {
                one.id != two.id
            }
            // A copy may continue in a fork of its log only if it has taken part in that restore.
            // Any other copy may have messages from beyond the fork.
            (Copy(Some(copied)), Established(log)) if log.is_child_of(copied.id) => {
                other.knows_settled && is_disjoint
            }
            (Copy(Some(copied)), Established(log)) if copied.id != log.id => true,
            (Established(_), Copy(Some(_))) => other.is_foreign_to(self),
            // Without two identities, the memberships decide. A cluster keeps the seat of a member
            // that is away, and each change of a membership keeps some of its directories.
            _ => self.knows_settled && other.knows_settled && is_disjoint,
        }
    }

    fn may_share_directory(&self, other: &Self) -> bool {
        let has_unreported = |it: &Self| it.directories.contains(&Incarnation::UNREPORTED);
        has_unreported(self)
            || has_unreported(other)
            || self.directories.iter().any(|it| other.directories.contains(it))
    }

    fn is_child_of(&self, other: &Self) -> bool {
        let logs = self.state.known().zip(other.state.known());
        logs.is_some_and(|(own, other)| own.is_child_of(other.id))
    }
}

/// The members of `peers` whose messages the member with the claim `own` must drop.
///
/// A member without an established identity, such as one with an empty directory, may fit members
/// that are foreign to each other. It then listens to one side only, because it would otherwise
/// carry the memberships of one history into the elections of the other. It prefers a fork to its
/// parent, then the side with more members, then a side that is in service.
#[must_use]
pub fn excluded_members(own: &LogClaim, peers: &[(MemberId, &LogClaim)]) -> Vec<MemberId> {
    let fitting = || peers.iter().map(|peer| peer.1).filter(|peer| !own.is_foreign_to(peer));
    let weight = |claim: &LogClaim| {
        let side = || fitting().filter(|peer| !claim.is_foreign_to(peer));
        (side().count(), side().any(|peer| peer.term.is_some()))
    };
    let prevails = |one: &LogClaim, two: &LogClaim| {
        one.is_child_of(two) || !two.is_child_of(one) && weight(one) > weight(two)
    };
    let is_excluded = |claim: &LogClaim| {
        own.is_foreign_to(claim)
            || own.state.established().is_none()
                && fitting().any(|rival| rival.is_foreign_to(claim) && !prevails(claim, rival))
    };
    peers.iter().filter(|peer| is_excluded(peer.1)).map(|peer| peer.0).collect()
}

/// The part that a member has in its cluster, for [`next_identity`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdentityRole {
    /// The member follows this leader, or has begun to.
    Follower(MemberId),
    /// The member leads, and is in service.
    Leader {
        /// The number of members that is a majority.
        quorum: usize,
        /// Where the leader's term begins.
        term_base: Position,
        /// The random number for a new identity.
        random: u64,
    },
}

/// The state that the member has to store next, if it has to. `peers` are the members that are not
/// excluded. The member may report the new state only once it is durable.
#[must_use]
pub fn next_identity<'a>(
    own: &'a LogClaim,
    role: IdentityRole,
    peers: impl Iterator<Item = (MemberId, &'a LogClaim)> + Clone,
) -> Option<IdentityState> {
    if own.state.established().is_some() {
        return None;
    }
    let serves_along = |peer: &LogClaim| own.term.is_some() && peer.term == own.term;
    let is_established = |peer: &LogClaim| peer.state.established().is_some();
    let next = match role {
        IdentityRole::Follower(leader) => {
            let is_proposal = |peer: &LogClaim| match peer.state {
                IdentityState::Proposed(_, term) => Some(term) == own.term,
                _ => false,
            };
            let mut trusted = peers.filter(|&(id, peer)| id == leader || serves_along(peer));
            let established = trusted.clone().find(|(_, peer)| is_established(peer));
            let proposed = || trusted.find(|&(id, peer)| id == leader && is_proposal(peer));
            established.or_else(proposed)?.1.state
        }
        // Before the first commit of a new cluster, an old directory would not count as foreign.
        IdentityRole::Leader { .. } if !own.knows_settled => return None,
        IdentityRole::Leader { quorum, term_base, random } => {
            let claims = peers.map(|peer| peer.1);
            match claims.clone().find(|peer| is_established(peer)) {
                Some(peer) => peer.state,
                None => {
                    let serving = claims.filter(|peer| serves_along(peer)).chain([own]);
                    let fresh = (LogIdentity::new(random), term_base);
                    lead(own, serving.map(|claim| claim.state), quorum, fresh)?
                }
            }
        }
    };
    (next != own.state).then_some(next)
}

/// The leader's step. `states` are those of the members in service, the leader included.
fn lead(
    own: &LogClaim,
    states: impl Iterator<Item = IdentityState> + Clone,
    quorum: usize,
    (fresh, term_base): (LogIdentity, Position),
) -> Option<IdentityState> {
    let term = own.term?;
    if let IdentityState::Proposed(identity, proposed_in) = own.state
        && proposed_in == term
    {
        let stored = states.filter(|&state| state == own.state).count();
        return (stored >= quorum).then_some(IdentityState::Established(identity));
    }
    if states.clone().count() < quorum {
        return None;
    }
    let proposals = states.clone().filter_map(|state| match state {
        IdentityState::Proposed(identity, term) => Some((identity, term)),
        _ => None,
    });
    // No member has an established identity, so a copy has not joined the cluster that it was
    // copied from: an operator has begun a cluster from it.
    let copies = states.filter(|state| matches!(state, IdentityState::Copy(_)));
    let parent = copies.map(|state| state.known().map(|identity| identity.id)).max();
    let new = parent.map_or(fresh, |parent| fresh.forked(parent, term_base, ForkCause::Restore));
    let newest = proposals.max_by_key(|&(_, term)| term).map(|(identity, _)| identity);
    Some(IdentityState::Proposed(newest.unwrap_or(new), term))
}

/// What a member has answered to the query of a backup or a standby.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SourceIdentity {
    /// The member runs Aeron.
    #[default]
    Unreported,
    /// The member knows no established identity.
    Pending,
    /// The established identity of its log.
    Known(LogIdentity),
}

impl SourceIdentity {
    /// Whether a copy of the log `copied` may be continued from this member. `copied` is `None` if
    /// the copy is empty, or has no identity.
    #[must_use]
    pub fn may_continue(self, copied: Option<LogIdentity>) -> bool {
        match (self, copied) {
            (Self::Unreported, _) | (_, None) => true,
            // A majority of the copied cluster knows the identity, so another member can be asked.
            (Self::Pending, Some(_)) => false,
            (Self::Known(source), Some(copied)) => source.id == copied.id,
        }
    }
}

#[cfg(test)]
mod tests;
