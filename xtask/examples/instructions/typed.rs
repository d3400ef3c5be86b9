//! The path of a typed command, without its transport: the client encodes it; the service admits,
//! decodes and executes it in a transaction, and remembers its answer; the client decodes that.

use coracle::typed::{Context, Data, HashTable, QueryContext, Service, State, Table, TestService};
use serde::{Deserialize, Serialize};

use crate::{Failure, run};

const ACCOUNTS: u64 = 1_000;
const TRANSFERS: u64 = 20_000;

#[derive(Clone, Copy, Serialize, Deserialize, Data)]
struct Transfer {
    id: u128,
    from: u64,
    to: u64,
    amount: i64,
}

#[derive(Default, State)]
struct Ledger {
    balances: HashTable<u64, i64>,
    transfers: Table<u128, Transfer>,
}

impl Service for Ledger {
    type Command = Vec<Transfer>;
    type Query = ();
    /// How many of the transfers were new.
    type Answer = usize;

    fn execute(&mut self, _: &mut Context<'_, Self>, transfers: Vec<Transfer>) -> usize {
        let before = self.transfers.len();
        for transfer in transfers {
            if !self.transfers.contains_key(&transfer.id) {
                self.balances.update_or_default(transfer.from, |it| *it -= transfer.amount);
                self.balances.update_or_default(transfer.to, |it| *it += transfer.amount);
                self.transfers.insert(transfer.id, transfer);
            }
        }
        self.transfers.len() - before
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> usize {
        self.transfers.len()
    }
}

/// Executes commands with `batch` transfers each. Returns the number of transfers that were kept.
pub(crate) fn transfers(batch: usize) -> Result<usize, Failure> {
    let transfer = |number: u64| {
        let (from, to) = (number * 7 % ACCOUNTS, (number * 13 + 1) % ACCOUNTS);
        Transfer { id: 1 << 64 | u128::from(number), from, to, amount: 1_000 }
    };
    let all: Vec<_> = (0..TRANSFERS).map(transfer).collect();
    let commands: Vec<_> = all.chunks(batch).map(<[_]>::to_vec).collect();
    let mut ledger = TestService::<Ledger>::default();
    Ok(run(true, || commands.iter().map(|command| ledger.execute(command)).sum()))
}
