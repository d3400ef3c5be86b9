//! Decides which member a backup tries next, and when. Does no I/O.

use consensus::{LeadershipTermId, MemberId};
use runtime::Nanos;
use runtime::sources::{Pace, Sources};

use crate::snapshots::remote::{BackupError, Source};

/// The pauses after errors. The options of the backup limit them.
const PACE: Pace =
    Pace { first_pause: Nanos::from_millis(50), pause_max: Nanos::MAX, ..Pace::DEFAULT };
/// The times after which a backup that copies from a follower looks for the leader again.
const FOLLOWER_PACE: Pace = Pace { first_pause: Nanos::from_millis(200), ..PACE };

/// How the attempts to copy have ended since the last complete copy.
pub(super) struct Attempts {
    /// Whether a copy has been completed since the backup started.
    has_succeeded: bool,
    /// The member of the present attempt, with its term.
    current: Option<(MemberId, LeadershipTermId)>,
    /// In a new term a member counts as untried. A search without a reply counts as no failure.
    sources: Sources<(MemberId, LeadershipTermId)>,
    /// Whether attempts have failed with all members that reply.
    has_tried_all: bool,
    /// Whether a search has found no member.
    has_found_none: bool,
    /// Whether a member had deleted the part of the log that the copy needs next.
    has_found_log_purged: bool,
    /// Number of copies in a row that were completed from a follower.
    follower_count: u32,
}

impl Attempts {
    pub(super) const fn new() -> Self {
        Self {
            has_succeeded: false,
            current: None,
            sources: Sources::new(PACE),
            has_tried_all: false,
            has_found_none: false,
            has_found_log_purged: false,
            follower_count: 0,
        }
    }

    /// Orders the members that have replied: the highest is the best source.
    pub(super) fn rank(&self, source: &Source) -> (bool, LeadershipTermId, bool) {
        (!self.sources.has_tried(key(source)), source.last_term.term, source.is_leader())
    }

    /// Whether no other member can be a better source.
    pub(super) fn is_first_choice(&self, source: &Source) -> bool {
        source.is_leader() && !self.sources.has_tried(key(source))
    }

    /// Called when a search has chosen `source`.
    pub(super) fn on_source(&mut self, source: &Source) {
        if self.sources.has_tried(key(source)) {
            self.has_tried_all = true;
            self.sources.begin_round();
        }
        self.current = Some(key(source));
    }

    /// Returns the pause before the next search, which is at most `cool_down`.
    pub(super) fn on_error(&mut self, error: &BackupError, cool_down: Nanos) -> Nanos {
        let current = self.current.take();
        if let Some(current) = current {
            // Its earlier terms are never compared again.
            self.sources.readmit(|(member, _)| member == current.0);
            self.sources.end_turn(current);
        }
        self.has_found_none |= current.is_none();
        self.has_found_log_purged |= matches!(error, BackupError::Purged { .. });
        // The search itself has waited, and a pause would delay the copy after an election.
        if matches!(error, BackupError::NoReply(_)) {
            return Nanos(0);
        }
        self.sources.back_off().min(cool_down)
    }

    /// Called before [`Self::on_error`] if the log has grown before its copy stopped. Members may
    /// have holes at different places, so those that have failed may have the next part.
    pub(super) fn on_progress(&mut self) {
        (self.sources, self.has_tried_all) = (Sources::new(PACE), false);
    }

    /// Called when the source has ended a complete copy, as each member does in an election.
    pub(super) const fn on_end_of_log(&mut self) {
        self.current = None;
    }

    /// Called when the copy is complete. Returns the time until the next search, which is at most
    /// `interval`.
    pub(super) fn on_success(&mut self, is_from_leader: bool, interval: Nanos) -> Nanos {
        let follower_count = if is_from_leader { 0 } else { self.follower_count.saturating_add(1) };
        *self = Self { has_succeeded: true, current: self.current, follower_count, ..Self::new() };
        match follower_count {
            0 => interval,
            count => FOLLOWER_PACE.pause(count).min(interval),
        }
    }

    pub(super) const fn has_succeeded(&self) -> bool {
        self.has_succeeded
    }

    pub(super) const fn has_tried_all(&self) -> bool {
        self.has_tried_all
    }

    /// Whether the services of a standby may start. They wait for the cluster's newest snapshot,
    /// unless the standby cannot get it. They also wait for a new copy that replaces the old one.
    pub(super) const fn may_start_services(&self) -> bool {
        self.has_succeeded
            || !self.has_found_log_purged && (self.has_found_none || self.has_tried_all)
    }

    /// Whether further attempts would most likely end with `error` too.
    pub(super) const fn is_hopeless(&self, error: &BackupError) -> bool {
        matches!(error, BackupError::Refused { .. } | BackupError::BeyondRepair(_))
            || self.has_tried_all
                && self.sources.failure_count() > 4
                && !matches!(error, BackupError::PieceLacking { .. })
    }
}

const fn key(source: &Source) -> (MemberId, LeadershipTermId) {
    (source.member.id, source.last_term.term)
}

#[cfg(test)]
mod tests {
    use super::super::plan::tests::source;
    use super::*;

    const COOL_DOWN: Nanos = Nanos::from_secs(1);

    #[test]
    fn the_leader_is_preferred_until_it_fails_and_again_in_its_next_term() {
        let (leader, follower) = (source(0, &[]).unwrap(), source(1, &[]).unwrap());
        let mut attempts = Attempts::new();
        assert!(attempts.rank(&leader) > attempts.rank(&follower));
        assert!(attempts.is_first_choice(&leader) && !attempts.is_first_choice(&follower));
        attempts.on_source(&leader);
        attempts.on_error(&BackupError::Stalled, COOL_DOWN);
        assert!(attempts.rank(&leader) < attempts.rank(&follower));
        let mut elected_again = leader.clone();
        elected_again.last_term.term.0 += 1;
        assert!(attempts.is_first_choice(&elected_again) && !attempts.has_tried_all());
        attempts.on_source(&leader);
        assert!(attempts.has_tried_all());
    }

    #[test]
    fn a_member_that_has_failed_is_tried_again_once_another_has_given_more_of_the_log() {
        let (leader, follower) = (source(0, &[]).unwrap(), source(1, &[]).unwrap());
        let mut attempts = Attempts::new();
        for (source, other) in [(&leader, &follower), (&follower, &leader)].repeat(4) {
            attempts.on_source(source);
            attempts.on_progress();
            attempts.on_error(&BackupError::LogEnded, COOL_DOWN);
            assert!(attempts.rank(other) > attempts.rank(source));
        }
        assert!(!attempts.is_hopeless(&BackupError::LogEnded));
    }

    #[test]
    fn pauses_grow_with_errors_but_not_while_no_member_replies() {
        let mut attempts = Attempts::new();
        let mut pause = |error| attempts.on_error(&error, COOL_DOWN).as_millis();
        assert_eq!([(); 6].map(|()| pause(BackupError::Stalled)), [50, 100, 200, 400, 800, 1_000]);
        assert_eq!(pause(BackupError::NoReply(String::new())), 0);
    }

    #[test]
    fn a_backup_that_copies_from_a_follower_soon_looks_for_the_leader() {
        let mut attempts = Attempts::new();
        let mut next = |is_leader| attempts.on_success(is_leader, Nanos::from_secs(60)).as_millis();
        assert_eq!([false, false, true, false].map(&mut next), [200, 400, 60_000, 200]);
    }
}
