//! The program of `bank.rs`, or with `BANK_RULES=2` its next version, whose `Err` is undone.

#![allow(clippy::disallowed_methods)] // The environment selects the version.

mod bank;

use std::error::Error;
use std::process::ExitCode;

use bank::{Answer, Attempts, Bank, Query, Withdrawal};
use coracle::typed::{Context, Events, Previous, QueryContext, Service, State};

#[derive(Default, State)]
struct NextBank {
    attempts: Attempts,
}

impl Events for NextBank {
    type Event = u64;
}

impl Service for NextBank {
    type Command = Withdrawal;
    type Query = Query;
    type Answer = Answer;

    const RULES: u32 = 2;
    const ERR_KEEPS_CHANGES: Option<bool> = Some(false);

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Withdrawal) -> Answer {
        bank::withdraw(&mut self.attempts, context, command, "undone")
    }

    fn query(&self, _: &QueryContext<'_>, query: Query) -> Answer {
        Ok(bank::read(&self.attempts, &query))
    }

    fn previous() -> Option<Previous<Self>> {
        Some(Previous::new::<Bank>())
    }
}

fn main() -> Result<ExitCode, Box<dyn Error + Send + Sync>> {
    match std::env::var("BANK_RULES").is_ok_and(|it| it == "2") {
        true => Ok(coracle::typed::run::<NextBank>()),
        false => bank::main(),
    }
}
