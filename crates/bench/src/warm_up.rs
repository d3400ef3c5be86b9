//! Decides when the warm-up of a run is over, in the same way for Coracle and for Aeron.
//!
//! A role warms up in short steps, and prints the messages and the duration of each. It stops at
//! the limit, or when the parent process has created the file that its option `warm` names.

use std::fmt;

use runtime::Nanos;

use crate::Failure;

/// A rate is level if it differs by at most this fraction from that of the window before.
const TOLERANCE: f64 = 0.05;

/// How long a side warms up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    minimum: Nanos,
    pub(crate) limit: Nanos,
    /// The least time over which a rate is averaged.
    window: Nanos,
}

impl Plan {
    pub(crate) const CORACLE: Self = Self::of_seconds(4, 15, 2);
    /// The rate of a JVM can rest for some seconds and then rise again, so the minimum is long.
    pub(crate) const JVM: Self = Self::of_seconds(30, 90, 5);

    const fn of_seconds(minimum: i64, limit: i64, window: i64) -> Self {
        Self {
            minimum: Nanos::from_secs(minimum),
            limit: Nanos::from_secs(limit),
            window: Nanos::from_secs(window),
        }
    }

    /// A warm-up of exactly this length.
    pub(crate) const fn fixed(self, span: Nanos) -> Self {
        Self { minimum: span, limit: span, ..self }
    }
}

/// The steps of a warm-up so far. Displays its length, and how it ended.
#[derive(Clone, Debug)]
pub(crate) struct WarmUp {
    plan: Plan,
    /// Messages and duration of each step.
    steps: Vec<(u64, Nanos)>,
    /// Why the role was told to stop, if it was.
    end: Option<End>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Level,
    ShortOfSpace,
}

impl WarmUp {
    pub(crate) const fn new(plan: Plan) -> Self {
        Self { plan, steps: Vec::new(), end: None }
    }

    /// Adds a step, from what a role prints after `WARMING`. Returns whether the role should stop.
    ///
    /// # Errors
    /// The line does not consist of two numbers.
    pub(crate) fn on_step(&mut self, line: &str, is_short_of_space: bool) -> Result<bool, Failure> {
        let (messages, nanos) = line.split_once(' ').ok_or("WARMING: expected two numbers")?;
        self.steps.push((messages.parse()?, Nanos(nanos.parse()?)));
        if self.end.is_none() && !self.is_fixed() {
            if self.elapsed() >= self.plan.minimum && self.is_level() {
                self.end = Some(End::Level);
            } else if is_short_of_space {
                self.end = Some(End::ShortOfSpace);
            }
        }
        Ok(self.end.is_some())
    }

    /// Whether the role has reported a step. Some measurements have no warm-up.
    pub(crate) const fn has_begun(&self) -> bool {
        !self.steps.is_empty()
    }

    fn is_fixed(&self) -> bool {
        self.plan.minimum == self.plan.limit
    }

    fn elapsed(&self) -> Nanos {
        self.steps.iter().fold(Nanos(0), |sum, &(_, span)| sum + span)
    }

    /// Compares the rates of the last two windows.
    fn is_level(&self) -> bool {
        let mut steps = self.steps.iter().rev();
        let mut next_rate = || {
            let (mut messages, mut span) = (0.0, Nanos(0));
            while span < self.plan.window {
                let step = steps.next()?;
                (messages, span) = (messages + step.0 as f64, span + step.1);
            }
            Some(messages / span.0 as f64)
        };
        match (next_rate(), next_rate()) {
            (Some(last), Some(before)) => last > 0.0 && (last - before).abs() <= TOLERANCE * before,
            _ => false,
        }
    }
}

impl fmt::Display for WarmUp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.end {
            Some(End::Level) => "level",
            Some(End::ShortOfSpace) => "cut short: half of the free disk space is used",
            None if !self.is_fixed() => "not level",
            None if self.is_level() => "fixed, level",
            None => "fixed, not shown to be level",
        };
        write!(formatter, "{:.1} s, {verdict}", self.elapsed().0 as f64 / 1e9)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Warms up as a role does, in steps of a second. `rate` gets the number of the second.
    fn outcome(plan: Plan, rate: impl Fn(u64) -> u64) -> String {
        let mut warm_up = WarmUp::new(plan);
        for second in 0.. {
            let is_over = warm_up.on_step(&format!("{} 1000000000", rate(second)), false).unwrap();
            if is_over || warm_up.elapsed() >= plan.limit {
                break;
            }
        }
        warm_up.to_string()
    }

    #[test]
    fn a_constant_rate_is_level_after_the_minimum() {
        assert_eq!(outcome(Plan::CORACLE, |_| 1000), "4.0 s, level");
        assert_eq!(outcome(Plan::JVM, |second| 1000 + second % 2 * 100), "30.0 s, level");
    }

    #[test]
    fn a_jvm_that_rests_and_rises_again_warms_up_until_the_rise_is_over() {
        let rate = |second: u64| 100 + 10 * (second.clamp(20, 40) - 20);
        assert_eq!(outcome(Plan::JVM, rate), "47.0 s, level");
    }

    #[test]
    fn a_rate_that_rises_or_falls_or_is_zero_ends_at_the_limit() {
        assert_eq!(outcome(Plan::CORACLE, |second| 1 << second), "15.0 s, not level");
        assert_eq!(outcome(Plan::CORACLE, |second| 1 << (20 - second)), "15.0 s, not level");
        assert_eq!(outcome(Plan::JVM, |_| 0), "90.0 s, not level");
    }

    #[test]
    fn a_fixed_warm_up_has_its_length_whatever_the_rate_does() {
        let fixed = |seconds| Plan::JVM.fixed(Nanos::from_secs(seconds));
        assert_eq!(outcome(fixed(100), |_| 1000), "100.0 s, fixed, level");
        assert_eq!(outcome(fixed(3), |_| 1000), "3.0 s, fixed, not shown to be level");
    }

    #[test]
    fn a_warm_up_ends_before_it_fills_the_disk() {
        let mut warm_up = WarmUp::new(Plan::JVM);
        assert!(warm_up.on_step("5 1000000000", true).unwrap());
        assert!(warm_up.to_string().starts_with("1.0 s, cut short"));
    }

    #[test]
    fn a_step_consists_of_two_numbers() {
        for invalid in ["", "5", "a b", "1 2 3", "-1 2"] {
            assert!(WarmUp::new(Plan::JVM).on_step(invalid, false).is_err(), "{invalid}");
        }
    }
}
