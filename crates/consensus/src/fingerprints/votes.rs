//! [`Votes`]: what the services of all members have last reported, and what follows from it.

use alloc::collections::BTreeMap;

use wire::cluster::fingerprint::StateVote;
use wire::cluster::rules::FORMAT;
use wire::position::Position;
use wire::time::Nanos;

use super::FingerprintRule;
use super::activation::Survey;
use crate::id::MemberId;
use crate::interface::config::Rules;

/// After this time without a report, a member may be down or have another program.
const LIFETIME: Nanos = Nanos::from_secs(1);

/// Why a marker has no fingerprint yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The services of fewer members than a quorum have reached the marker.
    TooFewVotes,
    /// A quorum has reached it, but with different states.
    Disagreement,
    /// A quorum agrees, but cannot know what another build has answered before the marker.
    NoWitness,
}

#[derive(Clone, Copy, Debug, Hash)]
struct Heard {
    vote: StateVote,
    at: Nanos,
    /// Whether this build has once caught up. Until then it could only delay fingerprints.
    has_caught_up: bool,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Votes {
    own_id: MemberId,
    member_count: usize,
    pub(super) service_count: i32,
    /// By member id and service id.
    heard: BTreeMap<(i32, i32), Heard>,
    /// An operator has taken the place of a witness.
    pub(super) is_witness_waived: bool,
    pub(super) switched_off: Option<FingerprintRule>,
}

impl Votes {
    pub(super) fn new(own_id: MemberId, member_count: usize, service_count: usize) -> Self {
        Self {
            own_id,
            member_count,
            service_count: i32::try_from(service_count).unwrap_or(0),
            heard: BTreeMap::new(),
            is_witness_waived: false,
            switched_off: None,
        }
    }

    pub(super) fn set_members(&mut self, members: &[MemberId]) {
        self.member_count = members.len();
        self.heard.retain(|&(id, _), _| id == self.own_id.0 || members.contains(&MemberId(id)));
    }

    pub(super) fn add(&mut self, vote: StateVote, now: Nanos) {
        if !(0..self.service_count).contains(&vote.service_id) {
            return;
        }
        let key = (vote.member_id, vote.service_id);
        let continues = |it: &Heard| it.vote.build == vote.build && now - it.at < LIFETIME;
        let has_caught_up =
            self.heard.get(&key).is_some_and(|it| it.has_caught_up && continues(it))
                || self
                    .own(vote.service_id)
                    .is_some_and(|it| vote.marker_position >= it.marker_position);
        self.heard.insert(key, Heard { vote, at: now, has_caught_up });
    }

    pub(super) fn own(&self, service_id: i32) -> Option<&StateVote> {
        self.heard.get(&(self.own_id.0, service_id)).map(|it| &it.vote)
    }

    pub(super) fn all_own(&self) -> impl Iterator<Item = &StateVote> + Clone {
        let own = (self.own_id.0, 0)..=(self.own_id.0, i32::MAX);
        self.heard.range(own).map(|(_, it)| &it.vote)
    }

    fn fresh(&self, now: Nanos) -> impl Iterator<Item = &Heard> + Clone {
        let is_fresh =
            move |it: &&Heard| it.vote.member_id == self.own_id.0 || now - it.at < LIFETIME;
        self.heard.values().filter(is_fresh)
    }

    /// The newest format that all services which are heard know.
    pub(super) fn common_format(&self, now: Nanos) -> u32 {
        self.fresh(now).map(|it| it.vote.known_format()).fold(FORMAT, u32::min)
    }

    /// Whether all services of this member are heard, and know `format`.
    pub(super) fn knows_format(&self, member: MemberId, format: u32, now: Nanos) -> bool {
        let knows = |it: &&Heard| it.vote.member_id == member.0 && it.vote.known_format() >= format;
        self.fresh(now).filter(knows).count() == self.service_count as usize
    }

    /// `own` are the votes of this member, with the fields that its module sets.
    pub(super) fn survey(
        &self,
        own: impl Iterator<Item = StateVote> + Clone,
        mut members: impl Iterator<Item = MemberId>,
        now: Nanos,
    ) -> Survey {
        let others = self.fresh(now).map(|it| it.vote).filter(|it| it.member_id != self.own_id.0);
        let all = own.chain(others);
        let asked = all.clone().filter(|it| it.older_copy_age_s >= 0);
        Survey {
            held_by: all.clone().find(|it| it.holds_format).map(|it| MemberId(it.member_id)),
            lacking: members.find(|id| !self.knows_format(*id, FORMAT, now)),
            has_older_member: self.common_format(now) < FORMAT,
            older_copy: asked
                .map(|it| (Nanos::from_secs(it.older_copy_age_s.into()), MemberId(it.member_id)))
                .min(),
        }
    }

    pub(super) fn do_builds_differ(&self, now: Nanos) -> bool {
        self.fresh(now).filter(|it| it.has_caught_up).any(|Heard { vote, .. }| {
            self.own(vote.service_id).is_some_and(|own| own.has_hash && own.build != vote.build)
        })
    }

    /// Whether waiting cannot bring further votes for this marker.
    pub(super) fn have_all_voted(&self, marker: Position, now: Nanos) -> bool {
        self.fresh(now).all(|it| it.vote.marker_position == marker.0)
    }

    /// A vote with the state that the log may record for a service at a marker.
    pub(super) fn decide(
        &self,
        service_id: i32,
        marker: Position,
        now: Nanos,
    ) -> Result<StateVote, Doubt> {
        let is_cast =
            move |it: &&StateVote| (it.service_id, it.marker_position) == (service_id, marker.0);
        let cast = self.fresh(now).map(|it| &it.vote).filter(is_cast);
        if self.lacks(FingerprintRule::Quorum) {
            return self.own(service_id).filter(is_cast).copied().ok_or(Doubt::TooFewVotes);
        }
        let quorum = self.member_count / 2 + 1;
        if cast.clone().count() < quorum {
            return Err(Doubt::TooFewVotes);
        }
        let agreeing = |with: StateVote| cast.clone().filter(move |it| it.hash == with.hash);
        let winner = cast.clone().find(|it| agreeing(**it).count() >= quorum);
        let winner = *winner.ok_or(Doubt::Disagreement)?;
        // Any member may have given the last answer, so receipts prove something only together.
        let is_witnessed = agreeing(winner).any(|it| it.is_witness)
            || agreeing(winner).filter(|it| it.has_receipt).count() == self.member_count
            || self.is_witness_waived
            || self.lacks(FingerprintRule::Witness);
        if is_witnessed { Ok(winner) } else { Err(Doubt::NoWitness) }
    }

    pub(super) fn lacks(&self, rule: FingerprintRule) -> bool {
        Rules::ARE_SWITCHABLE && self.switched_off == Some(rule)
    }
}
