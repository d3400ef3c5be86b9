//! A payments ledger as a typed service: accounts, transfers, holds that expire, statements and a
//! feed of events. Version 2 adds memos and splits, and version 3 keeps the transfers on disk.
//! This file connects it to Coracle.

#![allow(missing_docs)] // The names are those of the business.

pub mod api;
mod book;
mod transfers;
pub mod v1;
pub mod v2;

use coracle::typed::{Context, Events, Previous, QueryContext, Service};

use api::{Answer, Command, Event, Read};
pub use book::{Account, Ledger, WORLD};
pub use transfers::{ByAccount, OnDisk, Transfer, Transfers};

impl Service for Ledger {
    type Command = Command;
    type Query = Read;
    type Answer = Answer;
    const RULES: u32 = 3;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) -> Answer {
        self.run(context, command).into()
    }

    fn query(&self, _: &QueryContext<'_>, read: Read) -> Answer {
        self.read(&read).into()
    }

    fn previous() -> Option<Previous<Self>> {
        Some(Previous::new::<v2::Ledger>())
    }
}

impl<const RULES: u32, T: Transfers> Events for Ledger<RULES, T> {
    type Event = Event;
}
