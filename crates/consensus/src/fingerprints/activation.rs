//! Decides when a leader activates the newest format by itself (docs/internals/fingerprints.md).

use wire::time::Nanos;

use crate::id::MemberId;

const CHECK_INTERVAL: Nanos = Nanos::from_millis(100);
/// A longer time between two checks counts only this much: the leader has seen nothing in it.
const GAP_MAX: Nanos = Nanos::from_secs(2);
/// A member of Aeron sends no votes, like one that is down. So a longer silence may have been a
/// return to another program, and not only a restart.
const SILENCE_MAX: Nanos = Nanos::from_secs(600);
/// The log records the wait in this many steps. A change of the leader loses at most one.
const STEP_COUNT: i64 = 100;
const SECOND: i64 = 1_000_000_000;

/// Why the newest format is not in force yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// This member holds the format back.
    Hold(MemberId),
    /// This member is down, or one of its programs lacks the format.
    Member(MemberId),
    /// An older backup or standby has asked this member within the delay.
    OlderCopy(MemberId),
    /// Only the rest of the delay.
    Time,
}

/// What the votes of all members show at one time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Survey {
    pub(super) held_by: Option<MemberId>,
    /// The first member that is not heard, or lacks the format.
    pub(super) lacking: Option<MemberId>,
    /// Whether a member is heard that lacks it.
    pub(super) has_older_member: bool,
    /// How long ago an older backup or standby has last asked, and which member.
    pub(super) older_copy: Option<(Nanos, MemberId)>,
}

impl Survey {
    pub(super) fn awaited(&self, delay: Nanos) -> Awaited {
        let copy = self.older_copy.filter(|it| it.0 < delay).map(|it| Awaited::OlderCopy(it.1));
        let of_member =
            self.held_by.map(Awaited::Hold).or_else(|| self.lacking.map(Awaited::Member));
        of_member.or(copy).unwrap_or(Awaited::Time)
    }
}

/// The part of the delay that has passed, as a leader counts it.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Wait {
    pub(super) waited: Nanos,
    /// What the last marker says.
    pub(super) logged_s: i32,
    /// What the next one is to say.
    pub(super) next_s: i32,
    checked_at: Nanos,
    /// When all members were last heard with the newest format.
    complete_at: Nanos,
}

impl Wait {
    /// Continues the wait of earlier leaders.
    pub(super) const fn resume(logged_s: i32, now: Nanos) -> Self {
        let waited = Nanos::from_secs(logged_s as i64);
        Self { waited, logged_s, next_s: logged_s, checked_at: now, complete_at: now }
    }

    #[inline]
    pub(super) fn is_check_due(&self, now: Nanos) -> bool {
        now - self.checked_at >= CHECK_INTERVAL
    }

    /// Returns whether the format is to be activated.
    pub(super) fn advance(&mut self, survey: &Survey, delay: Nanos, now: Nanos) -> bool {
        let passed = (now - core::mem::replace(&mut self.checked_at, now)).min(GAP_MAX);
        if survey.lacking.is_none() {
            (self.waited, self.complete_at) = ((self.waited + passed).min(delay), now);
        } else if survey.has_older_member || now - self.complete_at > SILENCE_MAX {
            self.waited = Nanos(0);
        }
        self.waited = survey.older_copy.map_or(self.waited, |it| self.waited.min(it.0));
        let step_s = (delay.0 / SECOND / STEP_COUNT).max(1);
        self.next_s = (self.waited.0 / SECOND / step_s * step_s).try_into().unwrap_or(i32::MAX);
        self.waited >= delay && survey.awaited(delay) == Awaited::Time
    }
}
