//! A digest of the consensus core's state, by which the model check recognises equivalent
//! states: see docs/internals/model-check.md, "States that count as one".
//!
//! A digest is a sequence of words. It does not contain times, only whether timeouts have
//! expired. It also leaves out data that no later step uses, such as the reports of other members
//! in some phases. Sessions, timers and messages of services are left out too, because the model
//! has none. Constants such as -9 separate parts whose length varies.
//!
//! The caller renames the members, so that states which differ only in member ids are equivalent.

use alloc::vec::Vec;

use wire::position::Position;
use wire::time::Nanos;

use crate::context::digest::{DigestWriter, Rename};
use crate::context::leadership::Leadership;
use crate::context::members::{Member, Members, Replacement};
use crate::context::waits::{Wait, is_due};
use crate::context::{Context, ElectionHistory};
use crate::election::Election;
use crate::id::LeadershipTermId;
use crate::interface::config::Rules;
use crate::interface::message::PeerMessage;
use crate::log::term::TermTable;
use crate::machine::Consensus;
use crate::membership::{Introduction, KnownMemberships, Membership, Seat};

impl Consensus {
    /// Passes the words of this core's digest to `word`.
    ///
    /// Without `with_fine_steps`, all waits of a canvass count as over, except the one between
    /// forced elections (rule V2 in docs/internals/election.md). Configure timeouts of at least 10
    /// s: shorter ones grow with each failed election, and the digest does not contain their
    /// growth.
    ///
    /// Call this only for a core that has no sessions, services, timers or operator requests. Its
    /// queues must be drained, its wall clock must stand still, and no two inputs may have the same
    /// time.
    pub fn digest(&self, with_fine_steps: bool, rename: Rename<'_>, word: &mut dyn FnMut(i64)) {
        let Self {
            ctx,
            election,
            is_log_back_pressured: _,
            transfers: _,
            reads: _,
            reply: _,
            has_state_hash: _,
            marker_due: _,
        } = self;
        let mut writer = DigestWriter { rename, word, with_fine_steps };
        ctx.digest(election, &mut writer);
        election.digest(ctx, &mut writer);
    }
}

impl PeerMessage {
    /// Passes the words of this message's digest to `word`. Leaves out the fields on which no
    /// decision in the model depends, such as timestamps.
    pub fn digest(&self, rename: Rename<'_>, word: &mut dyn FnMut(i64)) {
        self.write_digest(&mut DigestWriter { rename, word, with_fine_steps: true });
    }
}

impl Context {
    fn digest(&self, election: &Election, writer: &mut DigestWriter<'_>) {
        let Self {
            config,
            now,
            log,
            votes,
            electorate: _,
            members,
            wanted: _,
            leadership,
            // `waits` affects only two things. One is timeouts below 10 s, which the model does not
            // have. The other is how long a nomination lasts, but the model check ends each
            // nomination in the step in which it begins.
            waits: _,
            history,
            // Only liveness checks observe the progress, and they compare no states.
            progress: _,
            loss,
            // The model makes the reminders from its own history.
            reminders: _,
            holes,
            state,
            control,
            // They have a model check of their own.
            fingerprints: _,
            // Only the time stamps of entries depend on it.
            clocks: _,
            out: _,
            counters: _,
            halt,
            checked: _,
        } = self;
        let Leadership {
            term,
            leader,
            role,
            commit_position,
            closed_leader,
            unreachable_term: _,
            // Apart from `proposes_wanted`, `succession` affects only the time at which waits end.
            // In the model, each wait may end at any time.
            succession: _,
            last_update,
            verified,
            is_commit_awaited: _,
        } = leadership;
        let ElectionHistory { is_extended_canvass, last_forced_election, .. } = history;
        // Commit positions below the base of the leader's term have no effect (rule F4 in
        // docs/internals/election.md). They are kept only if a test switches off rules, and for
        // fine steps of the model check.
        let with_all_positions = writer.with_fine_steps || config.rules != Rules::default();
        let leads = matches!(election, Election::Leader(_));
        let follows = matches!(election, Election::Follower(_));
        log.terms.digest(writer);
        members.digest(self, election, writer);
        writer.log(log, leads);
        writer.word(control.state as i64);
        // Without a leader, the last term that this member followed or led has no effect: the
        // candidate term is at least as high.
        writer.maybe_term((leads || follows).then_some(*term));
        writer.term(votes.candidate());
        writer.term(votes.promised());
        writer.loss(*loss);
        writer.holes(holes);
        self.write_memberships(leads || follows, writer);
        writer.maybe_member(*leader);
        writer.word(*role as i64);
        writer.position(log.committed());
        let matters = |at: &&Position| follows && (with_all_positions || **at >= election.base());
        writer.maybe_position(Some(commit_position).filter(matters).copied());
        writer.maybe_member(*closed_leader);
        if writer.with_fine_steps {
            writer.flag(*is_extended_canvass);
            writer.flag(*last_update + self.wait(Wait::LeaderInCanvass) <= now.mono);
        }
        if writer.with_fine_steps || !(leads || follows) {
            writer.flag(is_due(*last_forced_election, self.wait(Wait::ForcedElection), now.mono));
        }
        writer.verified(verified.filter(|verified| verified.log_term >= log.terms.last()));
        writer.flag(state.services.is_joined());
        writer.flag(halt.is_some());
    }
}

impl KnownMemberships {
    /// Passes the words of these memberships' digest to `word`.
    pub fn digest(&self, rename: Rename<'_>, word: &mut dyn FnMut(i64)) {
        let mut writer = DigestWriter { rename, word, with_fine_steps: true };
        writer.flag(self.settled.is_some());
        self.constraints().for_each(|known| known.write_digest(&mut writer));
    }
}

impl Introduction {
    /// Passes the words of this introduction's digest to `word`.
    pub fn digest(&self, rename: Rename<'_>, word: &mut dyn FnMut(i64)) {
        word(self.incarnation.0);
        word(self.candidate.0);
        self.known.digest(rename, word);
        word(-12);
        if let Some(membership) = &self.membership {
            membership.write_digest(&mut DigestWriter { rename, word, with_fine_steps: true });
        }
    }
}

impl Membership {
    fn write_digest(&self, writer: &mut DigestWriter<'_>) {
        let renamed = |seat: &Seat| ((writer.rename)(seat.member).0, seat.incarnation.0);
        let mut seats: Vec<_> = self.seats.iter().map(renamed).collect();
        seats.sort_unstable();
        writer.term(self.since);
        writer.maybe_member(self.by);
        for (member, incarnation) in seats {
            writer.word(i64::from(member));
            writer.word(incarnation);
        }
    }
}

impl Context {
    /// Adds the memberships (sets of voting members) that depend on what other members have
    /// reported: the one that this member would propose, and those in which it needs a majority.
    /// They are left out while this member follows or leads.
    ///
    /// If this member is a candidate or the leader, also adds the membership that it has proposed.
    /// The stored memberships and the wanted members come first.
    fn write_memberships(&self, has_leader: bool, writer: &mut DigestWriter<'_>) {
        self.electorate.known.constraints().for_each(|known| known.write_digest(writer));
        if let Some(wanted) = &self.wanted {
            writer.members(&wanted.members);
            writer.members(&self.config.members);
            writer.flag(wanted.is_in_force);
            writer.flag(self.proposes_wanted());
        }
        if !has_leader {
            self.membership_in(LeadershipTermId::NONE).write_digest(writer);
            let mut constraints: Vec<_> = self.constraints();
            constraints.sort_unstable_by_key(|known| {
                (known.since, known.by.map(|by| (writer.rename)(by)))
            });
            constraints.dedup();
            constraints.into_iter().for_each(|known| known.write_digest(writer));
        }
        if let Some(membership) = &self.electorate.membership {
            writer.word(-11);
            membership.write_digest(writer);
        }
    }
}

impl TermTable {
    fn digest(&self, writer: &mut DigestWriter<'_>) {
        if writer.with_fine_steps {
            for record in self.records() {
                writer.term(record.term);
                writer.position(record.base);
            }
        } else {
            // Tables are equivalent if they begin with the same term and give each term the same
            // base. A term without a record has the base of the next record.
            let first = self.records().first().map_or(0, |record| record.term.0);
            writer.word(first);
            for id in first..=self.last().0 {
                writer.maybe_position(self.base_of(LeadershipTermId(id)));
            }
        }
        writer.word(-9);
    }
}

impl Members {
    /// Adds the reports of the other members, as far as the present phase uses them. The new ids of
    /// members must be below 16.
    ///
    /// Without a leader, a member only checks whether a reported log is newer than its own. So only
    /// the result of this check is added. The result stays the same until the member forgets the
    /// reports. A member with a loss also compares the reports with the log of a candidate (H1).
    fn digest(&self, ctx: &Context, election: &Election, writer: &mut DigestWriter<'_>) {
        let timeout = ctx.wait(Wait::Heartbeat);
        let is_active = |reported_at: Nanos| reported_at + timeout > ctx.now.mono;
        let with_all_positions = writer.with_fine_steps || ctx.config.rules != Rules::default();
        let mut members: [Option<&Member>; 16] = [None; 16];
        for member in self.with_guests() {
            let new_id = (writer.rename)(member.id).0;
            if let Some(slot) =
                usize::try_from(new_id).ok().and_then(|index| members.get_mut(index))
            {
                *slot = Some(member);
            }
        }
        for member in members.into_iter().flatten() {
            let Member {
                id,
                reported_log,
                vote,
                acknowledged,
                ready_position,
                last_report_at,
                acknowledged_at: _,
                newcomer_at: _,
                introduction: _,
                replacement,
                catchup,
                terminated: _,
            } = member;
            if ctx.wanted.is_some() {
                writer.member(*id);
            }
            if *id == ctx.id() {
                writer.word(-7);
                continue;
            }
            if let Some(Replacement { old, new }) = replacement {
                [-19, old.0, new.0].into_iter().for_each(|word| writer.word(word));
            }
            if matches!(election, Election::Leader(_)) {
                // The catch-up request for which this leader already replays the log. If the member
                // repeats the request, that has no effect.
                writer.maybe_position(catchup.as_ref().map(|request| request.log_position));
            }
            match election {
                Election::Leader(leader) if leader.is_election_complete() => {
                    // A position up to the commit position has no effect, because it cannot advance
                    // the commit position.
                    writer.position(acknowledged.unwrap_or(Position(0)).max(ctx.log.committed()));
                    writer.flag(last_report_at.is_some_and(is_active));
                }
                Election::Leader(leader) => {
                    let matters = |at: &Position| with_all_positions || *at >= leader.base;
                    writer.maybe_position(acknowledged.filter(matters));
                    writer.flag(ready_position.is_some_and(|at| at >= leader.base));
                    writer.flag(last_report_at.is_some_and(is_active));
                }
                Election::Canvass(_)
                | Election::Nominate(_)
                | Election::CandidateBallot(_)
                | Election::FollowerBallot(_) => {
                    writer.report(ctx, *reported_log);
                    if matches!(election, Election::CandidateBallot(_)) {
                        let current_vote = vote.filter(|(term, _)| *term == ctx.votes.candidate());
                        writer.word(current_vote.map_or(-1, |(_, vote)| i64::from(vote)));
                    }
                }
                Election::Starting
                | Election::Init
                | Election::Truncation(_)
                | Election::Follower(_)
                | Election::Halted => {}
            }
        }
    }
}
