//! Acts on the [reminders](crate::context::older_copy) of what a directory has to contain (H5).

use wire::cluster::progress::{IN_SERVICE, ProgressReport};
use wire::position::Position;

use crate::context::Context;
use crate::election::{Election, restart};
use crate::id::{LeadershipTermId, MemberId};
use crate::interface::action::Persist;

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
