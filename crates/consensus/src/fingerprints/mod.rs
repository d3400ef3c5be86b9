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

use wire::cluster::fingerprint::FingerprintMessage;
use wire::cluster::rules::Signal;
use wire::time::{Nanos, Now};

pub use activation::{Awaited, FormatOptions};
pub use recorder::{Entry, Intent, Recorder};
pub use votes::Doubt;

use crate::context::Context;
use crate::interface::action::{LogAction, Outcome};
use crate::interface::id::{CorrelationId, MemberId};
use crate::interface::input::Control;
use crate::state::control::ModuleState;
use crate::{Consensus, Status};

/// A rule of fingerprints. A test switches it off to show what fails without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FingerprintRule {
    /// A fingerprint is the hash of a quorum, and not that of the leader.
    Quorum,
    /// Commands that a build has answered at once are not confirmed by other builds alone.
    Witness,
    /// The log names the handlers that have failed, before a fingerprint confirms their state.
    Failures,
}

/// What [`Consensus::drain_fingerprints`] appends.
#[derive(Clone, Copy, Debug)]
pub enum Append<'a> {
    /// An event that Aeron knows too.
    Event(&'a LogAction<'a>),
    /// A marker or a fingerprint.
    Message(FingerprintMessage),
}

/// Why a leader does not activate the newest format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
    #[doc(hidden)]
    pub const fn switch_off_for_fingerprints(&mut self, rule: FingerprintRule) {
        self.ctx.fingerprints.switch_off(rule);
    }

    /// Puts the newest format in force, if all members know it.
    #[doc(hidden)]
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

    /// As the leader: calls `append` for each marker or fingerprint that is due. Call it after
    /// [`Consensus::drain_log`]. Returns their number, and when the next call is due.
    #[doc(hidden)]
    pub fn drain_fingerprints(
        &mut self,
        now: Now,
        mut append: impl FnMut(Append<'_>) -> Outcome,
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
                Entry::Format => append(Append::Event(&LogAction::Timer {
                    leadership_term_id: ctx.leadership.term,
                    correlation_id: CorrelationId(
                        Signal::Format(ctx.fingerprints.signalled_format()).id(),
                    ),
                    timestamp,
                })),
                Entry::Marker(marker) => append(Append::Message(marker.into())),
                Entry::Fingerprint(fingerprint) => append(Append::Message(fingerprint.into())),
                Entry::Failed(failed) => append(Append::Message(failed.into())),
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

impl<'a> Status<'a> {
    /// The votes about the states of services, and what this member makes of them while it leads.
    #[doc(hidden)]
    #[must_use]
    pub const fn fingerprints(self) -> &'a Recorder {
        &self.0.ctx.fingerprints
    }

    /// What the newest format waits for, and the rest of the delay; `None` if it is in force.
    #[doc(hidden)]
    #[must_use]
    pub fn awaited_for_format(self, now: Nanos) -> Option<(Awaited, Nanos)> {
        let ctx = &self.0.ctx;
        ctx.fingerprints.awaited(ctx.members.iter().map(|it| it.id), self.0.leads(), now)
    }
}
