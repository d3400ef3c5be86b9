//! The signal and the brake: how late a member's work is, and how late a leader's work may be.

use wire::cluster::progress::StallCause;
use wire::time::Nanos;

/// After this many changes of the leader without relief, clients cause no further one.
const CLIENT_CHANGES_MAX: u32 = 3;
/// The brake doubles a limit at most this many times.
const DOUBLINGS_MAX: u32 = 6;

/// A kind of work that a member has to finish. Each comes before those that it can hold up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// Log or a record to sync.
    Disk,
    /// A committed entry to execute.
    Service,
    /// A stream that needs shared memory.
    Memory,
    /// As the leader: an entry to commit, or followers to bring into its term.
    Commit,
    /// As the leader: a client that tries to reach it.
    Clients,
}

impl Work {
    pub(super) const ALL: [Self; 5] =
        [Self::Disk, Self::Service, Self::Memory, Self::Commit, Self::Clients];

    /// The work that waits under a reported cause. `None` for a cause that a leader cannot have.
    pub(super) const fn of(cause: StallCause) -> Option<Self> {
        match cause {
            StallCause::Recording => Some(Self::Disk),
            StallCause::Service | StallCause::SlowService => Some(Self::Service),
            StallCause::SharedMemory => Some(Self::Memory),
            StallCause::Replication => Some(Self::Commit),
            StallCause::Ingress => Some(Self::Clients),
            _ => None,
        }
    }
}

/// For how long work of one kind has waited while another member was ahead. It shrinks only a
/// quarter as fast as it grows, so waits in a row add up, as they do for a client.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lateness {
    age: Nanos,
    pub(super) total: Nanos,
}

impl Lateness {
    /// Below an age of `usual` the other members report no lag, so `is_behind` says nothing.
    pub(super) fn observe(&mut self, age: Nanos, usual: Nanos, is_behind: bool, span: Nanos) {
        let shrunk = self.total - Nanos(span.0 / 4);
        self.total = match age {
            _ if age < usual => shrunk.max(age),
            _ if is_behind => self.total + span.max(age - self.age),
            _ => shrunk.max(Nanos(0)),
        };
        self.age = age;
    }

    /// Forgets what only earlier waits have added beyond `limit`.
    pub(super) fn cap(&mut self, limit: Nanos) {
        self.total = self.total.min(self.age.max(limit));
    }

    /// Many short waits are no reason for an election, so the present one needs half of the limit.
    pub(super) fn has_reached(&self, limit: Nanos) -> bool {
        self.total >= limit && self.age.0 >= limit.0 / 2
    }
}

/// Counts the leaders that have given way since one has last served promptly. Each member counts
/// for itself, from the reports.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Brake {
    /// By [`Work`], so that a client's fault does not slow down the answer to a hung disk.
    changes: [u32; Work::ALL.len()],
    last_term: Option<i64>,
}

impl Brake {
    /// Counts the leader of `term` once, however often it reports that it gave way.
    pub(super) fn on_gave_way(&mut self, term: i64, work: Work) {
        if self.last_term < Some(term) {
            self.last_term = Some(term);
            self.changes[work as usize] = self.changes[work as usize].saturating_add(1);
        }
    }

    pub(super) fn on_relief(&mut self) {
        self.changes = Self::default().changes;
    }

    /// The limit at which the present leader gives way. Only its successor's giving way shows that
    /// a change has brought no relief. `None` if clients may be causing the wait on each leader.
    pub(super) fn apply(&self, work: Work, limit: Nanos) -> Option<Nanos> {
        let changes = self.changes[work as usize];
        let is_of_clients = matches!(work, Work::Memory | Work::Clients);
        let factor = 1 << changes.saturating_sub(1).min(DOUBLINGS_MAX);
        (!is_of_clients || changes < CLIENT_CHANGES_MAX)
            .then_some(Nanos(limit.0.saturating_mul(factor)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Nanos = Nanos(1_200);

    #[test]
    fn waits_just_below_the_limit_add_up_unless_they_are_far_apart() {
        let reaches_limit = |pause| {
            let (mut lateness, round) =
                (Lateness::default(), (0..100).chain((0..pause).map(|_| 0)));
            round.cycle().take(10_000).any(|step| {
                lateness.observe(Nanos(step * 10), Nanos(600), true, Nanos(10));
                lateness.has_reached(LIMIT)
            })
        };
        assert_eq!([0, 50, 200].map(reaches_limit), [true, true, false]);
    }

    #[test]
    fn each_change_without_relief_doubles_the_limit_and_clients_cause_only_three() {
        let limits = |work| {
            let mut brake = Brake::default();
            [0, 1, 2, 3].map(|term| {
                let limit = brake.apply(work, LIMIT);
                (0..2).for_each(|_| brake.on_gave_way(term, work));
                limit.map_or(-1, |it| it.0)
            })
        };
        assert_eq!(limits(Work::Commit), [1_200, 1_200, 2_400, 4_800]);
        assert_eq!(limits(Work::Memory), [1_200, 1_200, 2_400, -1]);
    }

    #[test]
    fn the_brake_holds_only_for_its_kind_of_work_and_until_relief() {
        let mut brake = Brake::default();
        (0..3).for_each(|term| brake.on_gave_way(term, Work::Clients));
        assert_eq!(
            [Work::Clients, Work::Disk].map(|it| brake.apply(it, LIMIT)),
            [None, Some(LIMIT)]
        );
        brake.on_relief();
        assert_eq!(brake.apply(Work::Clients, LIMIT), Some(LIMIT));
    }
}
