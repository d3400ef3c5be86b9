//! Three programs of one service: the old one, the new one with a bug, and the fixed one.

use std::process::ExitCode;

use coracle::typed::{self, Context, OnTimer, Previous, QueryContext, Service, State, Timers};

/// The environment variable that makes this test a member, with one of these programs.
pub(crate) const PROGRAM: &str = "TYPED_PROGRAM";
pub(crate) const POISON: u64 = 13;
/// Sets timers that add 12, [`POISON`] and 14.
pub(crate) const POISONED_TIMERS: u64 = 0;

#[derive(Default, State)]
pub(crate) struct Sum<const RULES: u32 = 2, const HAS_BUG: bool = false> {
    sum: u64,
    timers: Timers<u64>,
}

impl<const RULES: u32, const HAS_BUG: bool> Service for Sum<RULES, HAS_BUG> {
    type Command = u64;
    type Query = ();
    /// The sum, and the rules.
    type Answer = (u64, u32);
    const RULES: u32 = RULES;

    fn execute(&mut self, context: &mut Context<'_, Self>, amount: u64) -> (u64, u32) {
        self.sum += amount;
        assert!(!HAS_BUG || amount != POISON, "unlucky");
        if amount == POISONED_TIMERS {
            (12..=14).for_each(|amount| self.timers.set(amount, context.time() + 200));
        }
        (self.sum, RULES)
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> (u64, u32) {
        (self.sum, RULES)
    }

    fn previous() -> Option<Previous<Self>> {
        (RULES == 2).then(Previous::new::<Sum<1>>)
    }
}

impl<const RULES: u32, const HAS_BUG: bool> OnTimer<u64> for Sum<RULES, HAS_BUG> {
    fn on_timer(&mut self, context: &mut Context<'_, Self>, amount: u64) {
        self.execute(context, amount);
    }
}

pub(crate) fn run(program: &str) -> ExitCode {
    match program {
        "old" => typed::run::<Sum<1>>(),
        "new" => typed::run::<Sum<2, true>>(),
        _ => typed::run::<Sum>(),
    }
}
