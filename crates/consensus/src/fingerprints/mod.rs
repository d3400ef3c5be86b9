//! Lets the log record what it has led to (docs/internals/fingerprints.md).
//!
//! ```text
//! marker --> each service hashes and votes --> a quorum agrees --> fingerprint
//! ```
//!
//! [`Recorder`] decides, and knows nothing else of the core, so that a model check can run it
//! beside the containers' side of the protocol. This file connects it with the rest of the core.

mod activation;
mod recorder;
mod votes;

use wire::cluster::fingerprint::StateVote;
use wire::cluster::rules::Signal;
use wire::time::{Nanos, Now};

pub use activation::{Awaited, FormatOptions};
pub use recorder::{Entry, Intent, Recorder};
pub use votes::Doubt;

use crate::Consensus;
use crate::context::Context;
use crate::interface::action::{LogAction, Outcome};
use crate::interface::id::{CorrelationId, MemberId};
use crate::interface::input::Control;
use crate::state::control::ModuleState;

/// A rule of fingerprints. A test switches it off to show what fails without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FingerprintRule {
    /// A fingerprint is the hash of a quorum, and not that of the leader.
    Quorum,
    /// Commands that a build has answered at once are not confirmed by other builds alone.
    Witness,
    /// The log names the handlers that have failed, before a fingerprint confirms their state.
    Failures,
}

/// Why a leader does not activate the newest format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotActivated {
    /// This member does not lead.
    NotLeader,
    /// No service has a state hash or idempotency keys, so the format would change nothing.
    NoStateHash,
    /// This member is down, or one of its programs lacks the format.
    Lacking(MemberId),
}

impl Context {
    pub(crate) fn intent(&self) -> Intent {
        let wants_follower_snapshot = self.control.follower_snapshot.flags_to_append.is_some();
        match self.control.request {
            Some(Control::Shutdown) => Intent::Shutdown,
            Some(Control::Snapshot) => Intent::Snapshot,
            None if wants_follower_snapshot && self.control.state == ModuleState::Active => {
                Intent::Snapshot
            }
            _ => Intent::Serve,
        }
    }

    /// Whether the leader appends nothing but markers and fingerprints.
    pub(crate) fn awaits_fingerprint(&self) -> bool {
        self.fingerprints.is_active()
            && !self.fingerprints.allows(self.intent(), self.log.published, self.mono())
    }

    /// Whether the messages of clients wait, because the state has to stand still for a moment.
    #[inline]
    pub(crate) const fn holds_ingress_for_marker(&self) -> bool {
        self.fingerprints.lacks_first_marker()
            || self.control.follower_snapshot.flags_to_append.is_some()
                && self.fingerprints.is_active()
    }

    fn member_without_format(&self) -> Option<MemberId> {
        let mut ids = self.members.iter().map(|it| it.id);
        ids.find(|id| !self.fingerprints.knows_format(*id, self.mono()))
    }
}

impl Consensus {
    /// Switches a rule off, for tests.
    pub const fn switch_off_for_fingerprints(&mut self, rule: FingerprintRule) {
        self.ctx.fingerprints.switch_off(rule);
    }

    /// Puts the newest format in force, if all members know it.
    pub fn activate(&mut self, now: Now) -> Result<(), NotActivated> {
        self.ctx.now = now;
        if !self.leads() {
            return Err(NotActivated::NotLeader);
        } else if !self.ctx.fingerprints.own_votes().any(|it| it.has_hash) {
            return Err(NotActivated::NoStateHash);
        } else if !self.ctx.fingerprints.has_newest_format()
            && let Some(member) = self.ctx.member_without_format()
        {
            return Err(NotActivated::Lacking(member));
        }
        self.ctx.fingerprints.activate();
        Ok(())
    }

    pub(crate) fn on_state_vote(&mut self, vote: StateVote, now: Now) {
        let member = MemberId(vote.member_id);
        let is_own = member == self.ctx.id();
        // A service that has lost its hash in a release must not stop the markers.
        self.has_state_hash |= is_own && (vote.has_hash || vote.format > 0);
        if is_own || self.ctx.members.contains(member) {
            self.ctx.fingerprints.on_vote(vote, now.mono);
        }
    }

    /// As the leader: calls `append` for each marker or fingerprint that is due. Returns their
    /// number, and when the next call is due.
    pub(crate) fn drain_fingerprints(
        &mut self,
        now: Now,
        mut append: impl FnMut(&LogAction<'_>) -> Outcome,
    ) -> (usize, Nanos) {
        let (leads, is_handing_over) = (self.leads(), self.transfers.blocks_events());
        let ctx = &mut self.ctx;
        ctx.now = now;
        let may_append = ctx.control.is_running() && ctx.control.termination.is_none();
        if !leads || !may_append || !ctx.out.is_consensus_persisted() {
            return (0, Nanos::MAX);
        }
        if ctx.fingerprints.awaits_members()
            && ctx.members.iter().all(|it| ctx.fingerprints.is_heard(it.id, now.mono))
        {
            ctx.fingerprints.activate_common_format(now.mono);
        }
        let intent = if is_handing_over { Intent::HandOver } else { ctx.intent() };
        if intent == Intent::Serve && ctx.control.state == ModuleState::Active {
            ctx.fingerprints.advance_wait(ctx.members.iter().map(|it| it.id), now.mono);
        }
        let mut count = 0;
        while let Some(entry) = ctx.fingerprints.next_entry(intent, ctx.log.published, now.mono) {
            // Markers and fingerprints have no time stamp, so they leave the log's time as it is.
            let timestamp = if entry == Entry::Format { ctx.log_time() } else { ctx.log.time };
            let outcome = match entry {
                Entry::Format => append(&LogAction::Timer {
                    leadership_term_id: ctx.leadership.term,
                    correlation_id: CorrelationId(
                        Signal::Format(ctx.fingerprints.signalled_format()).id(),
                    ),
                    timestamp,
                }),
                Entry::Marker(marker) => append(&LogAction::Fingerprint(&marker.into())),
                Entry::Fingerprint(fingerprint) => {
                    append(&LogAction::Fingerprint(&fingerprint.into()))
                }
                Entry::Failed(failed) => append(&LogAction::Fingerprint(&failed.into())),
            };
            let Outcome::Appended(position) = outcome else {
                return (count, now.mono + Nanos::from_millis(1));
            };
            ctx.log.on_append(position, timestamp);
            let had_running_time = ctx.fingerprints.has_running_time();
            ctx.fingerprints.on_appended(&entry, position, now.mono);
            if ctx.fingerprints.has_running_time() && !had_running_time {
                ctx.anchor_running_time();
            }
            count += 1;
        }
        (count, ctx.fingerprints.due(intent, now.mono))
    }
}
