//! A ledger as a replicated service. Replace its commands and its state with your own.
//!
//! Every member executes the same commands in the same order. So the state must depend on nothing
//! else: no clock except `Context::time`, no random numbers, and no files.

use coracle::typed::{Context, Data, QueryContext, Service, State, Table};
use serde::{Deserialize, Serialize};

/// The state. Coracle writes it into snapshots, restores it, and compares it between members.
#[derive(Default, State)]
pub struct Ledger {
    /// The balance of each account, by name.
    pub accounts: Table<String, u64>,
}

/// What changes the state. Each has an account and an amount.
#[derive(Debug, Serialize, Deserialize, Data)]
pub enum Command {
    /// Adds money.
    Deposit(String, u64),
    /// Takes money.
    Withdraw(String, u64),
}

/// What reads the state.
#[derive(Debug, Serialize, Deserialize, Data)]
pub enum Query {
    /// The balance of an account.
    Balance(String),
}

/// Why a command changes nothing.
#[derive(Debug, PartialEq, Serialize, Deserialize, Data)]
pub enum Refusal {
    /// The balance would be negative.
    NotEnoughMoney,
    /// The balance would overflow.
    TooMuchMoney,
}

impl Service for Ledger {
    type Command = Command;
    type Query = Query;
    /// The balance of the account.
    type Answer = Result<u64, Refusal>;
    /// Raise this when an edit changes the state's types, or what a command does.
    const RULES: u32 = 1;

    /// A command takes effect wholly or not at all: an `Err` undoes it, and so does a panic.
    fn execute(&mut self, _: &mut Context<'_, Self>, command: Command) -> Self::Answer {
        self.apply(command)
    }

    fn query(&self, _: &QueryContext<'_>, Query::Balance(account): Query) -> Self::Answer {
        Ok(self.balance(&account))
    }
}

impl Ledger {
    fn apply(&mut self, command: Command) -> Result<u64, Refusal> {
        let (balance, account) = match command {
            Command::Deposit(account, amount) => {
                (self.balance(&account).checked_add(amount).ok_or(Refusal::TooMuchMoney)?, account)
            }
            Command::Withdraw(account, amount) => {
                let rest = self.balance(&account).checked_sub(amount);
                (rest.ok_or(Refusal::NotEnoughMoney)?, account)
            }
        };
        self.accounts.insert(account, balance);
        Ok(balance)
    }

    fn balance(&self, account: &str) -> u64 {
        self.accounts.get(account).copied().unwrap_or(0)
    }
}
