//! A payments ledger as a typed service: accounts, transfers, holds that expire, statements and a
//! feed of events. Version 2 adds memos and splits. This file connects it to Coracle.

#![allow(missing_docs)] // The names are those of the business.

pub mod api;
mod book;
pub mod v1;

use coracle::typed::{Context, Events, Previous, QueryContext, Service};

use api::{Answer, Command, Event, Read};
pub use book::{Account, ByAccount, Ledger, Transfer, WORLD};

impl Service for Ledger {
    type Command = Command;
    type Query = Read;
    type Answer = Answer;
    const RULES: u32 = 2;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) -> Answer {
        self.run(context, command).into()
    }

    fn query(&self, _: &QueryContext<'_>, read: Read) -> Answer {
        self.read(&read).into()
    }

    fn previous() -> Option<Previous<Self>> {
        Some(Previous::new::<Ledger<1>>())
    }
}

impl<const RULES: u32> Events for Ledger<RULES> {
    type Event = Event;
}
