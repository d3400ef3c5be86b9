//! Version 1, which the program runs until the switch. It shares state and rules with version 2,
//! and its commands have no memos and no splits. Delete it once no log or snapshot needs it.

use coracle::typed::{Context, Data, QueryContext, Service};
use serde::{Deserialize, Serialize};

use super::api::{self, AccountId, Answer, Command, Read};

pub type Ledger = super::Ledger<1, super::v2::InMemory>;

#[derive(Serialize, Deserialize, Data)]
#[serde(deny_unknown_fields)]
pub struct Payment {
    pub from: AccountId,
    pub to: AccountId,
    pub amount: u32,
}

/// Nothing decodes as this.
#[derive(Serialize, Deserialize, Data)]
pub enum NoSplit {}

impl From<Payment> for api::Payment {
    fn from(Payment { from, to, amount }: Payment) -> Self {
        Self::new(from, to, amount)
    }
}

impl From<NoSplit> for api::Split {
    fn from(never: NoSplit) -> Self {
        match never {}
    }
}

impl Service for Ledger {
    type Command = Command<Payment, NoSplit>;
    type Query = Read;
    type Answer = Answer;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Self::Command) -> Answer {
        self.run(context, command).into()
    }

    fn query(&self, _: &QueryContext<'_>, read: Read) -> Answer {
        self.read(&read).into()
    }
}
