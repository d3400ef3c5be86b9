//! Three programs of one service: the old one, the new one with a bug, and the fixed one. And
//! the releases of a second service.

use std::process::ExitCode;

use coracle::typed::{
    self, Context, Data, OnTimer, Options, Previous, QueryContext, Service, State, Table, Timers,
};
use serde::{Deserialize, Serialize};

/// The environment variable that makes this test a member, with one of these programs.
pub(crate) const PROGRAM: &str = "TYPED_PROGRAM";
/// With the bug, this amount panics. The next one sets a timer that adds it.
pub(crate) const PANIC: u64 = 700;
pub(crate) const PANICKING_TIMER: u64 = 70;
/// With the bug, this amount ends the process.
pub(crate) const POISON: u64 = 13;
/// Sets timers that add 12, [`POISON`] and 14.
pub(crate) const POISONED_TIMERS: u64 = 0;
/// With the bug, a query of this sum ends the process.
pub(crate) const FATAL_SUM: u64 = 5;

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
        assert!(!HAS_BUG || amount != PANIC, "unlucky\n");
        if HAS_BUG && amount == POISON {
            std::process::abort();
        } else if amount == PANICKING_TIMER {
            self.timers.set(PANIC, context.time());
        }
        if amount == POISONED_TIMERS {
            (12..=14).for_each(|amount| self.timers.set(amount, context.time() + 200));
        }
        (self.sum, RULES)
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> (u64, u32) {
        if HAS_BUG && self.sum == FATAL_SUM {
            std::process::abort();
        }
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

/// Declares a release of a service that adds a row with these fields for each command. It answers
/// with the number of rows, and the rules.
macro_rules! orders {
    ($name:ident $row:ident { $($field:ident),* } $rules:literal, $key_bytes:expr,
     $previous:expr) => {
        #[derive(Default, State)]
        pub(crate) struct $name {
            orders: Table<usize, $row>,
        }

        #[derive(Serialize, Deserialize, Data)]
        struct $row { $($field: Option<u32>),* }

        impl Service for $name {
            type Command = ();
            type Query = ();
            type Answer = (usize, u32);
            const RULES: u32 = $rules;

            fn configure(options: &mut Options) {
                options.key_bytes = $key_bytes;
            }

            fn execute(&mut self, _: &mut Context<'_, Self>, (): ()) -> (usize, u32) {
                self.orders.insert(self.orders.len() + 1, $row { $($field: Some(7)),* });
                (self.orders.len(), $rules)
            }

            fn query(&self, _: &QueryContext<'_>, (): ()) -> (usize, u32) {
                (self.orders.len(), $rules)
            }

            fn previous() -> Option<Previous<Self>> {
                $previous
            }
        }
    };
}

orders!(Orders Order { code } 1, 2 << 10, None);
orders!(Roomy RoomyOrder { code } 1, 1 << 20, None);
orders!(Careless CarelessOrder { code, fee } 1, 1 << 20, None);
orders!(Lossy LossyOrder { voucher } 2, 1 << 20, Some(Previous::new::<Roomy>()));
orders!(Dropping DroppingOrder { voucher } 2, 1 << 20,
    Some(Previous::new::<Roomy>().dropping(["orders.code"])));
orders!(Fees OrderWithFee { code, fee } 2, 1 << 20, None);

pub(crate) fn run(program: &str) -> ExitCode {
    match program {
        "old" => typed::run::<Sum<1>>(),
        "new" => typed::run::<Sum<2, true>>(),
        "orders" => typed::run::<Orders>(),
        "roomy" => typed::run::<Roomy>(),
        "careless" => typed::run::<Careless>(),
        "lossy" => typed::run::<Lossy>(),
        "dropping" => typed::run::<Dropping>(),
        "squares" => typed::run::<crate::disk::Squares>(),
        "fees" => typed::run::<Fees>(),
        _ => typed::run::<Sum>(),
    }
}
