//! The second release of the ledger of docs/tutorial.md.

// In the tutorial's project, `v1` is a dependency on the shipped commit.
pub mod v1;

use coracle::typed::{
    Context, Data, Digits, Events, OnTimer, Previous, QueryContext, Service, State, Table, Timers,
};
use serde::{Deserialize, Serialize};

const FEE: u64 = 1;

#[derive(Default, State)]
pub struct Ledger {
    pub accounts: Table<String, u64>,
    pub last_id: u64,
    pub scheduled: Table<u64, Transfer>,
    pub due: Timers<u64>,
    pub fees: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Data)]
pub struct Transfer {
    pub from: String,
    pub to: String,
    pub amount: u64,
}

#[derive(Debug, Serialize, Deserialize, Data)]
pub enum Command {
    Deposit(String, u64),
    Withdraw(String, u64),
    Transfer(Transfer),
    Schedule { transfer: Transfer, in_seconds: u32 },
}

#[derive(Debug, Serialize, Deserialize, Data)]
pub enum Query {
    Balance(String),
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Data)]
pub enum Refusal {
    NotEnoughMoney,
    TooMuchMoney,
    NameTooLong,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Data)]
pub enum Event {
    Paid(Transfer),
    Failed { id: Digits, refusal: Refusal },
}

impl Events for Ledger {
    type Event = Event;
}

impl Service for Ledger {
    type Command = Command;
    type Query = Query;
    type Answer = Result<u64, Refusal>;
    const RULES: u32 = 2;

    fn previous() -> Option<Previous<Self>> {
        Some(Previous::new::<v1::Ledger>())
    }

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) -> Self::Answer {
        match command {
            Command::Deposit(account, amount) => self.deposit(&account, amount),
            Command::Withdraw(account, amount) => self.withdraw(&account, amount),
            Command::Transfer(transfer) => self.transfer(context, transfer),
            Command::Schedule { transfer, in_seconds } => {
                self.last_id += 1;
                self.scheduled.insert(self.last_id, transfer);
                self.due.set(self.last_id, context.time() + 1000 * i64::from(in_seconds));
                Ok(self.last_id)
            }
        }
    }

    fn query(&self, _: &QueryContext<'_>, Query::Balance(account): Query) -> Self::Answer {
        Ok(self.balance(&account))
    }
}

impl OnTimer<u64> for Ledger {
    fn on_timer(&mut self, context: &mut Context<'_, Self>, id: u64) {
        let Some(transfer) = self.scheduled.remove(&id) else { return };
        if let Err(refusal) = self.transfer(context, transfer) {
            context.emit(&Event::Failed { id: Digits(id), refusal }).expect("this event is short");
        }
    }
}

impl Ledger {
    fn balance(&self, account: &str) -> u64 {
        self.accounts.get(account).copied().unwrap_or(0)
    }

    fn deposit(&mut self, account: &str, amount: u64) -> Result<u64, Refusal> {
        let balance = self.balance(account).checked_add(amount).ok_or(Refusal::TooMuchMoney)?;
        self.accounts.insert(account.to_owned(), balance);
        Ok(balance)
    }

    fn withdraw(&mut self, account: &str, amount: u64) -> Result<u64, Refusal> {
        let balance = self.balance(account).checked_sub(amount).ok_or(Refusal::NotEnoughMoney)?;
        self.accounts.insert(account.to_owned(), balance);
        Ok(balance)
    }

    /// Returns the balance of the payer. A refusal comes before the first change.
    fn transfer(&mut self, context: &mut Context<'_, Self>, it: Transfer) -> Result<u64, Refusal> {
        let cost = it.amount.checked_add(FEE).ok_or(Refusal::TooMuchMoney)?;
        self.balance(&it.from).checked_sub(cost).ok_or(Refusal::NotEnoughMoney)?;
        self.balance(&it.to).checked_add(it.amount).ok_or(Refusal::TooMuchMoney)?;
        context.emit(&Event::Paid(it.clone())).map_err(|_| Refusal::NameTooLong)?;
        self.withdraw(&it.from, cost)?;
        self.fees += FEE;
        self.deposit(&it.to, it.amount)?;
        Ok(self.balance(&it.from))
    }
}
