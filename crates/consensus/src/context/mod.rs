//! The state of a member that all phases of [`Election`](crate::election::Election) share.

pub(crate) mod apply;
mod background_snapshot;
pub(crate) mod candidacy;
pub(crate) mod clocks;
pub(crate) mod digest;
mod heartbeat_pauses;
pub(crate) mod holes;
pub(crate) mod invariants;
pub(crate) mod leadership;
mod markers;
pub(crate) mod members;
pub(crate) mod older_copy;
pub(crate) mod own_log;
pub(crate) mod progress;
pub(crate) mod random;
mod snapshots;
pub(crate) mod succession;
pub(crate) mod voters;
pub(crate) mod votes;
pub(crate) mod waits;

use alloc::vec::Vec;

use wire::position::Position;
use wire::time::{Nanos, Now};

use crate::context::candidacy::Electorate;
use crate::context::clocks::ClockWatch;
use crate::context::holes::Holes;
use crate::context::leadership::Leadership;
use crate::context::members::Members;
use crate::context::older_copy::Reminders;
use crate::context::own_log::Log;
use crate::context::progress::Progress;
use crate::context::voters::Wanted;
use crate::context::votes::Votes;
use crate::context::waits::{FailedCopies, Wait, Waits};
use crate::fingerprints::Recorder;
use crate::id::{LeadershipTermId, MemberId};
use crate::interface::action::{ActionQueues, ArchiveAction, Persist, ServiceAction};
use crate::interface::config::Config;
use crate::interface::message::{CanvassPosition, PeerMessage};
use crate::log::Loss;
use crate::log::term::{Incoherent, TermRecord, TermTable};
use crate::membership::{KnownMemberships, Membership};
use crate::snapshot::recovery::Recovery;
use crate::state::ReplicatedState;
use crate::state::control::{Control, ModuleState};
use crate::state::service::Barrier;

/// How far a received term may be above the highest known one. A term beyond this limit is refused,
/// so that one faulty message cannot use up all term ids.
const TERM_INCREASE_MAX: i64 = 1 << 20;

/// Why this member must stop, with the values that show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// The leader's log lacks entries that are committed here (rule F5 in
    /// docs/internals/election.md).
    CommittedCut {
        /// The leader whose log differs.
        leader: MemberId,
        /// The leader's term.
        term: LeadershipTermId,
        /// Where the log of this member would have to be truncated.
        position: Position,
        /// Up to where the log is committed or applied here.
        committed: Position,
    },
    /// The recording ends before the position up to which the log was committed here.
    RecordingLost {
        /// The end of the recording.
        recorded: Position,
        /// Up to where the log is committed or applied here.
        committed: Position,
    },
    /// The configuration names only this member, but an earlier membership (set of voting members)
    /// may still be in force, and requires votes of other members.
    Alone {
        /// The members of all memberships that may be in force.
        members: Vec<MemberId>,
    },
    /// The log is corrupt, and cannot be copied from a leader. This member may not vote after it
    /// has lost a part of its log (rule H1), and the other members are too few to elect a leader.
    LogRotten {
        /// Where the corruption begins.
        position: Position,
        /// The end of the recording.
        recorded: Position,
    },
    /// A term contradicts those that are recorded.
    IncoherentTerm {
        /// The newest recorded term.
        last: TermRecord,
        /// The refused term.
        refused: TermRecord,
    },
    /// A service sent an acknowledgement that does not match the requested action.
    UnexpectedAck,
    /// A service failed to start, or its container died.
    ServiceFailed,
    /// A service offered more messages than the limit on pending messages allows.
    TooManyPending,
    /// The log uses another time unit than the configuration.
    TimeUnit,
    /// Storage is full or failing, or the archive is gone.
    Storage,
    /// An orderly shutdown was requested.
    Terminated,
}

/// Event counts since the start. The agent, which does the I/O for this crate, publishes them as
/// counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Elections entered.
    pub elections: u64,
    /// Snapshots recorded.
    pub snapshots: u64,
    /// Refused messages of members, for example with an unknown sender, an implausible term or
    /// inconsistent positions.
    pub refused: u64,
    /// How often a leader was refused, because this member had voted in a newer term (V1).
    pub promises_kept: u64,
    /// How often this member began to truncate its log because it differed from the leader's.
    pub truncations: u64,
    /// How often this member began to copy a part of the log from a leader's archive.
    pub replications: u64,
    /// Catch-ups begun.
    pub catchups: u64,
    /// As the leader: how often the position that a quorum has recorded fell below the commit
    /// position, for example because a member became silent.
    pub quorum_fell: u64,
    /// How often a part of the log was found to be lost.
    pub losses: u64,
    /// How often a lost part of the log was recovered.
    pub regains: u64,
    /// Sessions closed by a timeout (counter type 213).
    pub timed_out_sessions: u64,
    /// Clients that were refused, because too many sessions were open.
    pub sessions_over_limit: u64,
    /// How often this member has handed over its leadership.
    pub transfers: u64,
    /// Snapshots that this member has recorded alone.
    pub snapshots_alone: u64,
}

/// Results of earlier elections that affect the next one.
#[derive(Clone, Debug)]
pub(crate) struct ElectionHistory {
    /// True until the first election after the start of the node has succeeded.
    pub(crate) is_node_start: bool,
    /// True until the first canvass after the start of the node is over. That canvass waits longer
    /// for all members.
    pub(crate) is_extended_canvass: bool,
    /// When this member last forced an election (rule V2).
    pub(crate) last_forced_election: Option<Nanos>,
    /// The last failures to copy a leader's log; `None` after a complete copy.
    pub(crate) failed_copies: Option<FailedCopies>,
}

#[derive(Clone, Debug)]
pub(crate) struct Context {
    pub(crate) config: Config,
    pub(crate) now: Now,
    pub(crate) log: Log,
    pub(crate) votes: Votes,
    pub(crate) electorate: Electorate,
    pub(crate) members: Members,
    /// `None` while the members are those of the configuration.
    pub(crate) wanted: Option<Wanted>,
    pub(crate) leadership: Leadership,
    pub(crate) waits: Waits,
    pub(crate) history: ElectionHistory,
    pub(crate) progress: Progress,
    /// The part of the log that was lost and is not recovered yet (H1).
    pub(crate) loss: Option<Loss>,
    pub(crate) reminders: Reminders,
    pub(crate) holes: Holes,
    pub(crate) state: ReplicatedState,
    pub(crate) control: Control,
    pub(crate) fingerprints: Recorder,
    pub(crate) clocks: ClockWatch,
    pub(crate) out: ActionQueues,
    pub(crate) counters: Counters,
    pub(crate) halt: Option<Halt>,
    pub(crate) checked: Option<invariants::Checked>,
}

impl Context {
    /// The state with which a member starts.
    pub(crate) fn start(config: Config, recovery: &Recovery, seed: u64, now: Now) -> Self {
        let rules = config.rules;
        let repair = rules.p3_drop_terms_past_end_at_load;
        let loaded = TermTable::load(&recovery.terms, recovery.recorded, repair);
        let (terms, dropped, refused) = match loaded {
            Ok((terms, dropped)) => (terms, dropped, None),
            Err(incoherent) => (TermTable::default(), None, Some(incoherent)),
        };
        let known = recovery.known.clone().unwrap_or_else(|| KnownMemberships {
            settled: Some(Membership::first(&config.members)),
            proposed: Vec::new(),
        });
        let snapshot_term = recovery.snapshot.map_or(LeadershipTermId::NONE, |(term, ..)| term);
        let term = terms.last().max(snapshot_term);
        let candidate =
            if rules.vote_saved { recovery.candidate_term } else { LeadershipTermId::NONE };
        let mut ctx = Self {
            now,
            log: Log::new(recovery, terms),
            // After a restart, this member refuses leaders of terms below its candidate term, as if
            // it had voted in that term (V1).
            votes: Votes::new(candidate.max(term), candidate),
            electorate: Electorate {
                incarnation: recovery.incarnation,
                known,
                membership: None,
                followed: None,
            },
            members: Members::new(config.member_id, &config.members),
            wanted: None,
            leadership: Leadership::new(term, now.mono),
            waits: Waits::new(config.timeouts, seed),
            history: ElectionHistory {
                is_node_start: true,
                is_extended_canvass: true,
                last_forced_election: None,
                failed_copies: None,
            },
            progress: Progress::new(),
            loss: recovery.loss,
            reminders: Reminders::new(now.mono),
            holes: Holes::new(&recovery.terms, recovery.recorded),
            state: ReplicatedState::new(&config),
            control: Control::new(),
            fingerprints: Recorder::new(
                config.member_id,
                config.members.len(),
                config.service_count,
            ),
            clocks: ClockWatch::default(),
            out: ActionQueues::default(),
            counters: Counters {
                // If `cut` is `None`, an earlier run has already counted the loss and truncated the
                // recording. Such a loss is not counted again.
                losses: u64::from(recovery.loss.is_some_and(|loss| loss.cut.is_some())),
                ..Counters::default()
            },
            halt: None,
            checked: None,
            config,
        };
        if let Some(from) = dropped {
            ctx.out.persist(Persist::DropTerms { from });
        }
        // A candidate first stores the membership that it proposes, and then its candidate term.
        // After a crash between the two, the stored proposal has a higher term than the stored
        // candidate term. This member must not propose a second membership in the same term, so the
        // candidate term is raised to the term of the proposal.
        if let Some(term) = ctx.electorate.known.newest_proposal_of(ctx.id()) {
            ctx.raise_candidate(term);
        }
        if let Some(Incoherent { last, refused }) = refused {
            ctx.halt(Halt::IncoherentTerm { last, refused });
        }
        ctx
    }

    /// Called after the start. `committed` is the position of the snapshot, so the log was
    /// committed up to there. Halts this member if its recording ends before `committed`, except in
    /// two cases. If the recording is empty, the log begins at `committed`. If a loss of log data
    /// is already known, the missing part is copied from the leader again.
    pub(crate) fn expect_recorded(&mut self, committed: Position) {
        let recorded = self.log.recorded;
        if self.loss.is_some() {
            return;
        }
        if recorded < committed && recorded.0 > 0 {
            self.halt(Halt::RecordingLost { recorded, committed });
        }
        self.log.recorded = recorded.max(committed);
    }

    pub(crate) fn mono(&self) -> Nanos {
        self.now.mono
    }

    pub(crate) fn id(&self) -> MemberId {
        self.config.member_id
    }

    /// Whether this member lost a part of its log, and so neither votes nor becomes candidate (H1).
    pub(crate) fn is_non_voting(&self) -> bool {
        self.loss.is_some() && self.config.rules.h1_silent_after_loss
    }

    /// Whether this member may become candidate: no other member is the appointed leader, and this
    /// one is a voter, and has neither lost a part of its log (H1), nor a needed hole (R3).
    pub(crate) fn may_be_candidate(&self) -> bool {
        let is_other_appointed = self.config.appointed_leader.is_some_and(|id| id != self.id());
        !is_other_appointed && self.is_voter() && !self.is_non_voting() && !self.stands_back()
    }

    /// Whether an election waits for the report and the vote of a member, until a timeout. It does
    /// not wait for a leader that has shut down or probably crashed, nor for a member that lets
    /// this one stand first.
    pub(crate) fn is_awaited(&self, member: MemberId) -> bool {
        self.leadership.closed_leader != Some(member) && !self.outranks(member)
    }

    /// The log term (the term of the last term record) and the append position of this member.
    pub(crate) fn own_log(&self) -> (LeadershipTermId, Position) {
        self.log.end()
    }

    /// Timestamp for entries that are appended to the log now.
    pub(crate) fn log_time(&self) -> i64 {
        self.log_time_at(self.now)
    }

    /// Timestamp for entries that are appended to the log at `now`.
    pub(crate) fn log_time_at(&self, now: Now) -> i64 {
        self.log.clock.time(now, self.config.time_unit, self.log.time)
    }

    /// The present length of this timeout or interval.
    #[inline(always)]
    pub(crate) fn wait(&self, wait: Wait) -> Nanos {
        self.waits.length(wait)
    }

    /// Called when copying the log from the leader of `term` has failed.
    pub(crate) fn on_failed_copy(&mut self, term: LeadershipTermId) {
        let earlier = self.history.failed_copies;
        self.history.failed_copies = Some(FailedCopies::add(earlier, term, self.mono()));
    }

    pub(crate) fn halt(&mut self, reason: Halt) {
        if self.halt.is_none() {
            self.halt = Some(reason);
            self.control.state = ModuleState::Closed;
        }
    }

    pub(crate) fn send(&mut self, to: MemberId, message: PeerMessage) {
        self.out.send(to, message);
    }

    pub(crate) fn send_all(&mut self, message: &PeerMessage) {
        for to in self.members.receivers() {
            self.out.send(to, message.clone());
        }
    }

    /// A canvass position with the log term and append position of this member. A leader counts
    /// that position as an acknowledgement, so it ends where a needed hole begins (R4).
    pub(crate) fn canvass_position(&self) -> PeerMessage {
        let (log_leadership_term_id, end) = self.own_log();
        let log_position = self.unacknowledged_hole().map_or(end, |hole| hole.from.min(end));
        PeerMessage::CanvassPosition(CanvassPosition {
            log_leadership_term_id,
            log_position,
            leadership_term_id: self.leadership.term,
            follower_member_id: self.id(),
        })
    }

    /// Sends a canvass position to a leader, with `log_term` instead of this member's log term. The
    /// leader answers with the next term in its log, which shows where the term tables differ (F1).
    /// If `log_term` is above the leader's term, the leader steps down (V2).
    pub(crate) fn send_probe(&mut self, to: MemberId, log_term: LeadershipTermId) {
        let message = PeerMessage::CanvassPosition(CanvassPosition {
            log_leadership_term_id: log_term,
            log_position: Position(0),
            leadership_term_id: self.leadership.term,
            follower_member_id: self.id(),
        });
        self.out.send(to, message);
    }

    /// Whether a received term is within bounds; -1 stands for an empty log. Counts the refused
    /// terms.
    pub(crate) fn is_plausible(&mut self, term: LeadershipTermId) -> bool {
        let known = self.votes.candidate().max(self.leadership.term).max(self.log.terms.last());
        let plausible = term.0 >= -1 && term.0 <= known.0.saturating_add(TERM_INCREASE_MAX);
        self.counters.refused += u64::from(!plausible);
        plausible
    }

    /// Raises the candidate term: the highest term in which this member voted, was candidate or
    /// followed a leader. Messages that depend on this term are sent only after it is durable (P1).
    pub(crate) fn raise_candidate(&mut self, term: LeadershipTermId) {
        if self.votes.raise(term) && self.config.rules.vote_saved {
            let log_position = self.log.recorded;
            self.out.persist(Persist::CandidateTerm { term, log_position });
        }
    }

    /// Records a term, in memory and on disk. If it contradicts older ones, halts this member and
    /// returns false.
    pub(crate) fn record_term(&mut self, term: LeadershipTermId, base: Position) -> bool {
        let gap_from = LeadershipTermId(self.log.terms.last().0 + 1);
        match self.log.terms.record(TermRecord { term, base }) {
            Ok(true) => self.persist_term(term, base, gap_from),
            Ok(false) => {}
            Err(incoherent) => {
                let Incoherent { last, refused } = incoherent;
                self.halt(Halt::IncoherentTerm { last, refused });
                return false;
            }
        }
        true
    }

    /// Writes the record of `term` first, and then those of the empty terms from `gap_from` to the
    /// one before `term` (P2). In the opposite order, a crash could leave an empty term as the
    /// newest one, although this member never followed a leader of that term.
    fn persist_term(&mut self, term: LeadershipTermId, base: Position, gap_from: LeadershipTermId) {
        let mut gap_from = gap_from;
        // Only tests switch this rule off. The empty terms are then written first, one by one.
        if !self.config.rules.p2_term_first {
            for id in gap_from.0..term.0 {
                let id = LeadershipTermId(id);
                self.out.persist(Persist::Term { term: id, base, gap_from: id });
            }
            gap_from = term;
        }
        self.out.persist(Persist::Term { term, base, gap_from });
    }

    /// Drops a term and all later ones, in memory and on disk. If the log has data of these terms,
    /// it must be truncated first (P3).
    ///
    /// recording.log may have records of empty terms that the table in memory lacks. Such records
    /// above the last remaining term are dropped too: after a restart they would be the newest
    /// terms, with an outdated base.
    pub(crate) fn drop_terms(&mut self, from: LeadershipTermId) {
        if self.log.terms.drop_from(from) {
            let from = LeadershipTermId(self.log.terms.last().0 + 1);
            self.out.persist(Persist::DropTerms { from });
        }
    }

    /// Drops the terms that begin beyond the end of the recording (P3).
    pub(crate) fn drop_terms_past_end(&mut self) {
        let end = self.log.recorded;
        let beyond = self.log.terms.records().iter().find(|record| record.base > end);
        if let Some(from) = beyond.map(|record| record.term) {
            self.drop_terms(from);
        }
    }

    /// Asks the services to join the log, and expects their acknowledgements.
    pub(crate) fn join_log(&mut self, join: ServiceAction) {
        if let ServiceAction::JoinLog { from, .. } = join {
            self.state.services.expect(Barrier::Join, from);
            self.out.service(join);
            self.complete_barriers();
        }
    }

    /// Completes the actions that every service has acknowledged. Halts this member if an
    /// acknowledgement is not the expected one, or if a service failed to start. A service reports
    /// a failed start with -1 in the field `relevantId` of its first acknowledgement.
    pub(crate) fn complete_barriers(&mut self) {
        loop {
            match self.state.services.poll_barrier() {
                Ok(None) => return,
                Ok(Some((Barrier::Join, _, relevant_ids))) => {
                    self.control.follower_snapshot.on_joined(&relevant_ids);
                }
                Ok(Some((Barrier::Start, _, relevant_ids))) => {
                    if relevant_ids.contains(&-1) {
                        self.halt(Halt::ServiceFailed);
                    } else if self.control.state == ModuleState::Init {
                        self.control.state = ModuleState::Active;
                    }
                }
                Ok(Some((Barrier::Snapshot, _, relevant_ids))) => {
                    self.state.timers.on_snapshot();
                    self.on_services_snapshot(&relevant_ids);
                }
                Ok(Some((Barrier::Termination, ..))) => {
                    if let Some(termination) = &mut self.control.termination {
                        termination.services_done = true;
                    }
                }
                Err(_) => {
                    self.halt(Halt::UnexpectedAck);
                    return;
                }
            }
        }
    }

    /// Closes the log, and rolls back what is not committed. The agent answers with `LogLeft`.
    pub(crate) fn leave_log(&mut self) {
        self.assert_log_and_votes();
        // Services that have already received the request to join the log still acknowledge it.
        let is_join_unsent = self.out.discard_log_actions();
        self.state.services.abandon_join(!is_join_unsent);
        self.log.roll_back();
        self.control.follower_snapshot.on_log_left(self.log.position);
        self.give_up_background_snapshot();
        // The services read only the committed log. If this leader appended the request for a
        // snapshot, but it was not committed, the services never acknowledge that snapshot.
        if self.control.roll_back() && self.control.snapshot.take().is_some() {
            self.state.services.retract(Barrier::Snapshot);
        }
        let info = self.leadership.cluster_info(&self.config);
        self.state.roll_back(self.log.committed(), info, self.now.mono);
        self.leadership.leave();
        self.electorate.membership = None;
        self.out.archive(ArchiveAction::LeaveLog);
    }

    /// Raises the commit position. Changes up to it are not rolled back any more.
    pub(crate) fn commit(&mut self, position: Position) {
        if self.log.commit(position) {
            self.state.on_commit(position);
            self.control.on_commit(position);
        }
    }
}
