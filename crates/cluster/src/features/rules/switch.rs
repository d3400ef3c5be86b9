//! [`Switch`]: decides the steps of a switch on the leader. Does no I/O.
//!
//! ```text
//! Rehearsing --all members have succeeded--> Switching
//!    ^   | all have prepared their tables on disk
//!    '---'
//! ```
//!
//! A rehearsal changes no state, so after a refusal any program can replay the log: the earlier
//! one, and one with a corrected migration.

use runtime::Nanos;
use wire::cluster::rules::{Choices, PREPARED, ReleaseReport, Signal};

use super::Refusal;

/// How long after the leader's rehearsal those of the others may end.
const FOLLOWER_TIMEOUT: Nanos = Nanos::from_secs(60);
/// How long all preparations may stand still. A member that restarts is silent meanwhile.
const PREPARATION_TIMEOUT: Nanos = Nanos::from_secs(600);

/// The last rehearsal or switch of a member's service.
#[derive(Clone, Debug, Default)]
pub(super) struct Attempt {
    /// How far the service has read the log.
    log_position: i64,
    position: i64,
    rules: u32,
    choices: Choices,
    /// Empty after a success.
    pub(super) refusal: String,
    /// See [`ReleaseReport::standby_rules`].
    pub(super) standby_rules: i32,
    /// See [`ReleaseReport::preparation`].
    pub(super) preparation: i32,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Switch {
    rules: u32,
    /// Those of the leader's program, from its rehearsal.
    choices: Choices,
    /// The end of the log when the signal of this phase was proposed.
    after: i64,
    is_rehearsing: bool,
    /// Set when the leader's rehearsal has succeeded.
    deadline: Option<Nanos>,
    /// Whether a member has begun to prepare its tables.
    pub(super) has_prepared: bool,
    /// The sum of how far they were at the last step.
    preparations: i32,
}

impl Attempt {
    pub(super) fn of(report: &ReleaseReport<'_>) -> Self {
        Self {
            log_position: report.log_position,
            position: report.attempt_position,
            rules: report.attempt_rules.cast_unsigned(),
            choices: Choices::of_bits(report.attempt_choices),
            refusal: String::from_utf8_lossy(report.refusal).into_owned(),
            standby_rules: report.standby_rules,
            preparation: report.preparation,
        }
    }
}

impl Switch {
    pub(super) const fn new(rules: u32, is_rehearsing: bool, after: i64) -> Self {
        let (choices, deadline) = (Choices::of_bits(0), None);
        Self {
            rules,
            choices,
            after,
            is_rehearsing,
            deadline,
            has_prepared: false,
            preparations: 0,
        }
    }

    pub(super) const fn is_rehearsing(self) -> bool {
        self.is_rehearsing
    }

    /// What the leader logs in this phase.
    pub(super) const fn signal(self) -> Signal {
        match self.is_rehearsing {
            true => Signal::Rehearse(self.rules),
            false => Signal::SwitchWith(self.rules, self.choices),
        }
    }

    /// Returns whether a phase begins. `attempts` has the members that rehearse, the leader first.
    pub(super) fn step(
        &mut self,
        attempts: &[(i32, &Attempt)],
        log_position: i64,
        now: Nanos,
    ) -> Result<bool, Refusal> {
        let is_current = |it: &Attempt| it.position > self.after && it.rules == self.rules;
        let Some((_, own)) = attempts.first().filter(|it| is_current(it.1)) else {
            return Ok(false);
        };
        let is_same = |it: &Attempt| it.position == own.position;
        if let Some((id, _)) = attempts.iter().find(|it| is_same(it.1) && !it.1.refusal.is_empty())
        {
            return Err(Refusal::Migration(*id));
        }
        if !self.is_rehearsing {
            return Ok(false);
        }
        let preparations = attempts.iter().map(|it| it.1.preparation).sum();
        if std::mem::replace(&mut self.preparations, preparations) != preparations {
            (self.has_prepared, self.deadline) = (true, Some(now + PREPARATION_TIMEOUT));
        }
        let deadline = *self.deadline.get_or_insert(now + FOLLOWER_TIMEOUT);
        let is_preparing = |it: &Attempt| (1..PREPARED).contains(&it.preparation);
        let lacking = attempts.iter().find(|it| !is_same(it.1));
        *self = match lacking.or_else(|| attempts.iter().find(|it| is_preparing(it.1))) {
            None if preparations > 0 => Self { after: log_position, ..*self },
            None => {
                Self { choices: own.choices, after: log_position, is_rehearsing: false, ..*self }
            }
            Some((id, _)) if now >= deadline => return Err(Refusal::Unrehearsed(*id)),
            // It has started since, and a start repeats no rehearsal.
            Some((_, it)) if !is_same(it) && it.log_position >= own.position => {
                Self { after: log_position, ..*self }
            }
            Some(_) => return Ok(false),
        };
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(log_position: i64, position: i64, refusal: &str) -> Attempt {
        Attempt {
            log_position,
            position,
            rules: 2,
            refusal: refusal.to_string(),
            ..Attempt::default()
        }
    }

    fn step(switch: &mut Switch, all: [&Attempt; 2], seconds: i64) -> Result<bool, Refusal> {
        switch.step(&[(0, all[0]), (1, all[1])], 256, Nanos::from_secs(seconds))
    }

    #[test]
    fn the_switch_has_the_choices_of_the_leader() {
        let (done, choices) = (attempt(192, 192, ""), Choices::of_bits(1));
        let mut switch = Switch::new(2, true, 128);
        assert_eq!(step(&mut switch, [&Attempt { choices, ..done.clone() }, &done], 0), Ok(true));
        assert_eq!(switch.signal(), Signal::SwitchWith(2, choices));
    }

    #[test]
    fn the_switch_follows_only_a_rehearsal_by_all_members() {
        let (earlier, done) = (attempt(64, 64, "an earlier refusal"), attempt(192, 192, ""));
        let mut switch = Switch::new(2, true, 128);
        assert_eq!(step(&mut switch, [&earlier, &earlier], 0), Ok(false));
        assert_eq!(step(&mut switch, [&done, &earlier], 0), Ok(false));
        assert_eq!(step(&mut switch.clone(), [&done, &earlier], 60), Err(Refusal::Unrehearsed(1)));
        assert_eq!(step(&mut switch, [&done, &done], 1), Ok(true));
        assert_eq!(switch.signal().id(), Signal::Switch(2).id());
        assert_eq!(step(&mut switch, [&done, &done], 2), Ok(false));
        assert_eq!(
            step(&mut switch, [&attempt(320, 320, "late"), &done], 2),
            Err(Refusal::Migration(0))
        );
    }

    #[test]
    fn the_rehearsal_is_repeated_once_all_members_have_prepared_however_long_that_takes() {
        let at = |preparation| Attempt { preparation, ..attempt(192, 192, "") };
        let mut switch = Switch::new(2, true, 128);
        for (seconds, preparation) in [(0, 1), (500, 2), (1_000, 1_000)] {
            assert_eq!(step(&mut switch, [&at(PREPARED), &at(preparation)], seconds), Ok(false));
        }
        let all = [&at(PREPARED), &at(1_000)];
        assert_eq!(step(&mut switch.clone(), all, 1_600), Err(Refusal::Unrehearsed(1)));
        assert_eq!(step(&mut switch, [&at(PREPARED), &at(PREPARED)], 1_001), Ok(true));
        assert_eq!(switch.signal(), Signal::Rehearse(2));
    }

    #[test]
    fn one_member_refuses_for_all() {
        let all = [&attempt(192, 192, ""), &attempt(192, 192, "lost")];
        assert_eq!(step(&mut Switch::new(2, true, 128), all, 0), Err(Refusal::Migration(1)));
    }

    #[test]
    fn the_rehearsal_is_repeated_for_a_member_that_has_started_after_it() {
        let (mut switch, all) =
            (Switch::new(2, true, 128), [&attempt(192, 192, ""), &attempt(224, 0, "")]);
        assert_eq!(step(&mut switch, all, 0), Ok(true));
        assert_eq!(switch.signal(), Signal::Rehearse(2));
        assert_eq!(step(&mut switch, all, 0), Ok(false));
    }
}
