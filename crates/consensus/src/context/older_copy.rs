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
use crate::id::{LeadershipTermId, MemberId};
use crate::interface::config::Config;
use crate::log::Loss;
use crate::membership::{Incarnation, Introduction, Seat};

/// What the directory of another member is known to contain.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored {
    pub(crate) incarnation: Incarnation,
    pub(crate) candidate: LeadershipTermId,
    /// Term and end of the committed entries.
    pub(crate) log: (LeadershipTermId, Position),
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

    pub(crate) fn entry(&mut self, Seat { member, incarnation }: Seat) -> &mut Stored {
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
    /// Whether this member has just started, and must not take part in an election before it has
    /// the report of a further member (H6). A leader in service makes the others unnecessary: its
    /// log has all committed entries, and this member is about to follow it.
    pub(crate) fn awaits_reminders(&self) -> bool {
        let is_unheard = |seat: &Seat| {
            let introduction = self.members.get(seat.member).map(|it| it.introduction.as_ref());
            self.config.is_peer(seat)
                && self.report_of(seat.member).is_none()
                && introduction.is_some_and(|it| it != Some(&Introduction::SILENT))
        };
        let serves =
            |it: &ProgressReport| it.leader_member_id == it.member_id && it.flags & IN_SERVICE != 0;
        self.config.is_log_synced
            && self.mono() < self.reminders.started_at + self.wait(Wait::Reminders)
            && self.electorate.known.settled.iter().flat_map(|it| &it.seats).any(is_unheard)
            && !self.reports().any(serves)
    }

    /// The entries that the report names, and that this member lacks.
    pub(crate) fn missing_entries(&self, report: &ProgressReport) -> Option<Loss> {
        let term = LeadershipTermId(report.receiver_log_term_id);
        let acknowledged = Position(report.receiver_log_position);
        // The true end of such a log is known only after its repair, and R2 covers that case.
        let is_short = self.log.recorded < acknowledged && !self.is_end_damaged();
        (is_short || self.log.terms.last() < term).then_some(Loss { cut: None, term, acknowledged })
    }
}

impl Config {
    /// Whether the seat is that of another member which is known to run Coracle.
    pub(crate) fn is_peer(&self, seat: &Seat) -> bool {
        seat.member != self.member_id
            && ![Incarnation::UNKNOWN, Incarnation::UNREPORTED].contains(&seat.incarnation)
    }
}
