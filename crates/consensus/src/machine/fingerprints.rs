//! Connects the [`Recorder`](crate::fingerprints::Recorder) of fingerprints with the log.

use wire::cluster::fingerprint::StateVote;
use wire::cluster::rules::Signal;
use wire::time::{Nanos, Now};

use crate::fingerprints::{Entry, FingerprintRule, Intent, NotActivated};
use crate::id::{CorrelationId, MemberId};
use crate::interface::action::{LogAction, Outcome};
use crate::machine::Consensus;
use crate::state::control::ModuleState;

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
