//! Finds out that a member has started from an older copy of its directory, such as a snapshot of
//! its volume: rules H5 and H6 of docs/internals/election.md.
//!
//! Such a directory keeps its incarnation, and nothing in it shows what is missing. So each member
//! remembers what the others have synced, and reminds them of it in its reports of progress. It
//! names only entries that are committed, because a member may rightly have truncated all others.

use alloc::collections::BTreeMap;

use wire::cluster::progress::{IN_SERVICE, ProgressReport};
use wire::position::Position;
use wire::time::Nanos;

use crate::context::Context;
use crate::context::waits::Wait;
use crate::election::{Election, restart};
use crate::interface::action::Persist;
use crate::interface::id::{LeadershipTermId, MemberId};
use crate::log::loss::Loss;
use crate::membership::{Incarnation, Seat};

/// What the directory of another member is known to contain.
#[derive(Clone, Copy, Debug)]
struct Stored {
    incarnation: Incarnation,
    candidate: LeadershipTermId,
    /// Term and end of the committed entries.
    log: (LeadershipTermId, Position),
}

impl Stored {
    const fn nothing(incarnation: Incarnation) -> Self {
        let none = LeadershipTermId::NONE;
        Self { incarnation, candidate: none, log: (none, Position(0)) }
    }
}

/// What this member can tell the others about their directories, and what they have told it.
#[derive(Clone, Debug)]
pub(crate) struct Reminders {
    stored: BTreeMap<MemberId, Stored>,
    started_at: Nanos,
    /// The first member that has shown that this one lacks entries.
    pub(crate) witness: Option<MemberId>,
}

impl Reminders {
    pub(crate) const fn new(now: Nanos) -> Self {
        Self { stored: BTreeMap::new(), started_at: now, witness: None }
    }

    /// This directory has reached a candidate term.
    pub(crate) fn on_term(&mut self, seat: Seat, term: LeadershipTermId) {
        let stored = self.entry(seat);
        stored.candidate = stored.candidate.max(term);
    }

    fn entry(&mut self, Seat { member, incarnation }: Seat) -> &mut Stored {
        let stored = self.stored.entry(member).or_insert_with(|| Stored::nothing(incarnation));
        if stored.incarnation != incarnation {
            *stored = Stored::nothing(incarnation);
        }
        stored
    }

    /// Adds to a report what the directory of its receiver has to contain.
    pub(crate) fn add_to(&self, report: ProgressReport, receiver: MemberId) -> ProgressReport {
        let Some(stored) = self.stored.get(&receiver) else { return report };
        ProgressReport {
            receiver_incarnation: stored.incarnation.0,
            receiver_candidate_term_id: stored.candidate.0,
            receiver_log_term_id: stored.log.0.0,
            receiver_log_position: stored.log.1.0,
            ..report
        }
    }
}

impl Context {
    /// Remembers which committed entries of the present term the other members have synced.
    pub(crate) fn remember_synced_entries(&mut self, election: &Election) {
        let (membership, base, committed) = match election {
            Election::Leader(it) => (&self.electorate.membership, it.base, self.log.committed()),
            Election::Follower(it) => {
                (&self.electorate.followed, it.base(), self.leadership.commit_position)
            }
            _ => return,
        };
        let (term, leads) = (self.leadership.term, matches!(election, Election::Leader(_)));
        for &seat in membership.iter().flat_map(|it| &it.seats).filter(|it| self.config.is_peer(it))
        {
            let member = self.members.get(seat.member).filter(|_| leads);
            let reported = self
                .report_of(seat.member)
                .filter(|it| it.flags & IN_SERVICE != 0 && it.leadership_term_id == term.0)
                .map(|it| Position(it.log_position));
            let synced = reported.max(member.and_then(|it| it.acknowledged));
            if let Some(end) = synced.map(|it| it.min(committed)).filter(|&end| end > base) {
                let stored = self.reminders.entry(seat);
                stored.candidate = stored.candidate.max(term);
                stored.log = stored.log.max((term, end));
            }
        }
    }

    /// Whether this member has just started, and must not take part in an election before it has
    /// the report of a further member (H6). A leader in service makes the others unnecessary: its
    /// log has all committed entries, and this member is about to follow it.
    pub(crate) fn awaits_reminders(&self) -> bool {
        let is_unheard = |seat: &Seat| {
            let introduction = self.members.get(seat.member).map(|it| it.introduction.as_ref());
            self.config.is_peer(seat)
                && self.report_of(seat.member).is_none()
                && introduction.is_some_and(|it| it != Some(&crate::Introduction::SILENT))
        };
        let serves =
            |it: &ProgressReport| it.leader_member_id == it.member_id && it.flags & IN_SERVICE != 0;
        self.config.is_log_synced
            && self.mono() < self.reminders.started_at + self.wait(Wait::Reminders)
            && self.electorate.known.settled.iter().flat_map(|it| &it.seats).any(is_unheard)
            && !self.reports().any(serves)
    }

    /// The entries that the report names, and that this member lacks.
    fn missing_entries(&self, report: &ProgressReport) -> Option<Loss> {
        let term = LeadershipTermId(report.receiver_log_term_id);
        let acknowledged = Position(report.receiver_log_position);
        // The true end of such a log is known only after its repair, and R2 covers that case.
        let is_short = self.log.recorded < acknowledged && !self.is_end_damaged();
        (is_short || self.log.terms.last() < term).then_some(Loss { cut: None, term, acknowledged })
    }
}

impl crate::Config {
    /// Whether the seat is that of another member which is known to run Coracle.
    fn is_peer(&self, seat: &Seat) -> bool {
        seat.member != self.member_id
            && ![Incarnation::UNKNOWN, Incarnation::UNREPORTED].contains(&seat.incarnation)
    }
}

/// Compares this member's directory with what another member knows of it (H5). Once the member has
/// been in service, it has the log of a leader, and there is nothing left to find.
pub(crate) fn on_reminder(
    election: Election,
    ctx: &mut Context,
    report: &ProgressReport,
) -> Election {
    let candidate = LeadershipTermId(report.receiver_candidate_term_id);
    let applies = ctx.config.is_log_synced
        && ctx.history.is_node_start
        && ctx.halt.is_none()
        && report.receiver_incarnation == ctx.electorate.incarnation.0
        && report.receiver_log_term_id <= candidate.0;
    if !applies || !ctx.is_plausible(candidate) {
        return election;
    }
    let loss = ctx.missing_entries(report).map(|new| ctx.loss.map_or(new, |old| old.and(new)));
    let loss = loss.filter(|&loss| ctx.loss != Some(loss));
    if loss.is_none() && candidate <= ctx.votes.candidate() {
        return election;
    }
    ctx.raise_candidate(candidate);
    ctx.votes.promise(candidate);
    if let Some(loss) = loss {
        ctx.counters.losses += u64::from(ctx.loss.is_none());
        ctx.reminders.witness.get_or_insert(MemberId(report.member_id));
        ctx.loss = Some(loss);
        ctx.out.persist(Persist::Loss(loss));
    }
    match election {
        Election::Starting | Election::Init => election,
        Election::Follower(_) if ctx.leadership.term >= candidate => election,
        _ => restart(ctx),
    }
}
