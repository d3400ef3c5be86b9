//! Version 2, whose history is in memory. The switch to version 3 moves the rows to disk by itself.

use std::ops::RangeInclusive;

use coracle::typed::{Context, IndexedTable, Previous, QueryContext, Service};

use super::api::{AccountId, Answer, Command, Entry, Read, TransferId};
use super::{ByAccount, Transfer, Transfers, v1};

pub type InMemory = IndexedTable<TransferId, Transfer, ByAccount>;
pub type Ledger = super::Ledger<2, InMemory>;

impl Transfers for InMemory {
    fn count(&self) -> usize {
        self.len()
    }

    fn has_any(&self, ids: RangeInclusive<TransferId>) -> bool {
        self.range(ids).next().is_some()
    }

    fn add(&mut self, id: TransferId, transfer: Transfer) {
        self.insert(id, transfer);
    }

    fn statement(&self, account: AccountId) -> impl Iterator<Item = Entry> {
        let all = self.by(ByAccount).range((account, 0)..(account, usize::MAX));
        all.rev().map(|(&id, it)| Entry { id, time: it.time, payment: it.payment.clone() })
    }
}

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
        Some(Previous::new::<v1::Ledger>())
    }
}
