//! Does the I/O for the decisions about the identity of the log (docs/operating/log-identity.md).

use consensus::{ElectionState, IdentityRole, Input, next_identity};
use runtime::{Halt, Nanos, Now, Ports, Work};
use wire::position::Position;

use crate::features::{Feature, Member};
use crate::files::identity::IdentityStore;
use crate::files::persist::PersistError;
use crate::member::failed;

/// Longest time for which clients and backups wait for the identity after an election.
const WAIT_MAX: Nanos = Nanos::from_secs(1);
/// Interval of passes while a write, or the wait of clients, lasts.
const POLL_INTERVAL: Nanos = Nanos::from_millis(1);
/// Interval at which the claim of a member with an established identity is renewed.
const CLAIM_INTERVAL: Nanos = Nanos::from_millis(20);

pub(crate) struct IdentityKeeper {
    store: IdentityStore,
    /// The random number for a new identity.
    random: u64,
    /// When this member came into service; `None` while it is not in service.
    serving_since: Option<Nanos>,
    next_claim: Nanos,
}

impl IdentityKeeper {
    pub(crate) fn new(member: &mut Member, store: IdentityStore, ports: &Ports, now: Now) -> Self {
        member.facts.identity = store.state();
        // The time is mixed in, because the random number repeats within a process.
        let random = ports.rng("log identity").next_u64() ^ now.epoch.0.cast_unsigned();
        Self { store, random, serving_since: None, next_claim: Nanos(0) }
    }

    fn step(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let not_durable = |error| failed(PersistError::from(error));
        self.store.poll().map_err(not_durable)?;
        let role = self.role(member);
        let Member { core, peers, facts, settings, .. } = member;
        let is_serving = role.is_some() && core.status().election_state == ElectionState::Closed;
        let state = self.store.state();
        facts.identity = state;
        peers.update_claim(|claim| {
            claim.set_directories(core.status().incarnation, core.status().memberships);
            (claim.state, claim.term) =
                (state, is_serving.then(|| core.status().leadership_term_id));
        });
        peers.send_claim(now.mono);
        self.next_claim = now.mono + CLAIM_INTERVAL;
        if let Some(established) = state.established() {
            core.handle(now, Input::LogIdentity(established));
            let was_awaited = std::mem::take(&mut facts.is_identity_awaited);
            return Ok(Work::done(usize::from(was_awaited)));
        }
        let claims = &peers.identities;
        if let Some(role) = role.filter(|_| !self.store.is_writing())
            && let Some(next) = next_identity(claims.own(), role, claims.reporting())
        {
            self.store.store(next).map_err(not_durable)?;
        }
        self.serving_since = is_serving.then(|| self.serving_since.unwrap_or(now.mono));
        let has_leader = core.status().is_leading
            || claims.reporting().any(|it| Some(it.0) == core.status().leader);
        facts.is_identity_awaited = self.serving_since.is_some_and(|at| now.mono < at + WAIT_MAX)
            && has_leader
            && claims.reporting().count() + 1 >= settings.consensus.quorum();
        let is_busy = facts.is_identity_awaited || self.store.is_writing();
        Ok(Work::NONE.due(if is_busy { now.mono + POLL_INTERVAL } else { Nanos::MAX }))
    }

    fn role(&self, member: &Member) -> Option<IdentityRole> {
        let Member { core, settings, .. } = member;
        if core.status().is_leading {
            let term_base = core
                .status()
                .terms
                .base_of(core.status().leadership_term_id)
                .unwrap_or(Position(0));
            let (quorum, random) = (settings.consensus.quorum(), self.random);
            return Some(IdentityRole::Leader { quorum, term_base, random });
        }
        let follows = core.status().election_state >= ElectionState::FollowerLogReplication;
        let leader = core.status().leader.filter(|&leader| leader != settings.own.id);
        leader.filter(|_| follows && core.status().halted.is_none()).map(IdentityRole::Follower)
    }
}

impl Feature for IdentityKeeper {
    /// Runs between the inputs of the core and its actions, so that a follower stores its
    /// leader's identity before any record of that leader's log.
    #[inline]
    fn after_tick(
        &mut self,
        member: &mut Member,
        is_full_pass: bool,
        now: Now,
    ) -> Result<Work, Halt> {
        let is_due = if self.store.state().established().is_some() {
            is_full_pass && now.mono >= self.next_claim
        } else {
            is_full_pass
                || self.serving_since.is_none()
                || member.core.status().election_state != ElectionState::Closed
        };
        let work = if is_due { self.step(member, now)? } else { Work::NONE };
        member.facts.is_writing_identity = self.store.is_writing();
        Ok(work)
    }
}
