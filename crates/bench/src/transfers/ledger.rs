//! The service of `coracle bench transfers`, written as a user would write it.

use coracle::typed::{
    Context, Data, DiskTable, Events, HashTable, Index, Lookahead, QueryContext, Service, State,
};
use serde::{Deserialize, Serialize};

/// The name by which `coracle node` runs this service.
pub(crate) const NAME: &str = "bench-ledger";
/// What each transfer of the benchmark moves.
pub(crate) const AMOUNT: u64 = 1_000;
/// By how much the debits of an account may exceed its credits.
pub(crate) const OVERDRAFT: u64 = 1 << 40;

#[derive(Clone, Copy, Serialize, Deserialize, Data)]
pub(crate) struct Transfer {
    pub(crate) id: u128,
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) amount: u64,
}

#[derive(Serialize, Deserialize, Data)]
pub(crate) enum Command {
    Open { first: u64, count: u64 },
    Transfer(Transfer),
    TransferWithEvent(Transfer),
    Batch(Vec<Transfer>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub(crate) enum Outcome {
    Done,
    Exists,
    NoAccount,
    NoFunds,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub(crate) enum Answer {
    One(Outcome),
    Many(Vec<Outcome>),
    /// `is_indexed`: the statements of the first accounts add up to their debits and credits.
    Audit {
        transfers: u64,
        debits: u64,
        credits: u64,
        is_indexed: bool,
    },
}

#[derive(Default, Serialize, Deserialize, Data)]
struct Account {
    debits: u64,
    credits: u64,
}

#[derive(Clone, Serialize, Deserialize, Data)]
struct Entry {
    from: u64,
    to: u64,
    amount: u64,
    time: i64,
}

struct ByAccount;

impl Index for ByAccount {
    type Row = Entry;
    type Key = u64;

    fn keys(entry: &Entry) -> impl IntoIterator<Item = u64> {
        [entry.from, entry.to]
    }
}

#[derive(Default, State)]
pub(crate) struct Ledger {
    accounts: HashTable<u64, Account>,
    transfers: DiskTable<u128, Entry, ByAccount>,
}

impl Ledger {
    fn transfer(&mut self, Transfer { id, from, to, amount }: Transfer, time: i64) -> Outcome {
        if self.transfers.contains_key(&id) {
            return Outcome::Exists;
        }
        let Some(payer) = self.accounts.get(&from).filter(|_| self.accounts.contains_key(&to))
        else {
            return Outcome::NoAccount;
        };
        if payer.debits.saturating_add(amount) > payer.credits + OVERDRAFT {
            return Outcome::NoFunds;
        }
        self.accounts.update(&from, |it| it.debits += amount);
        self.accounts.update(&to, |it| it.credits += amount);
        self.transfers.insert(id, Entry { from, to, amount, time });
        Outcome::Done
    }
}

impl Events for Ledger {
    type Event = Transfer;
}

impl Service for Ledger {
    type Command = Command;
    type Query = ();
    type Answer = Answer;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) -> Answer {
        let time = context.time();
        match command {
            Command::Open { first, count } => {
                self.accounts.extend((first..first + count).map(|id| (id, Account::default())));
                Answer::One(Outcome::Done)
            }
            Command::Transfer(it) => Answer::One(self.transfer(it, time)),
            Command::TransferWithEvent(it) => {
                let outcome = self.transfer(it, time);
                if outcome == Outcome::Done {
                    assert!(context.emit(&it).is_ok(), "a transfer fits into an event");
                }
                Answer::One(outcome)
            }
            Command::Batch(all) => {
                Answer::Many(all.into_iter().map(|it| self.transfer(it, time)).collect())
            }
        }
    }

    fn look_ahead<'a>(&'a self, ahead: &mut Lookahead<'a>, command: &Command) {
        let transfers = match command {
            Command::Open { .. } => &[],
            Command::Transfer(it) | Command::TransferWithEvent(it) => std::slice::from_ref(it),
            Command::Batch(all) => &all[..],
        };
        for transfer in transfers {
            self.accounts.prefetch(ahead, &transfer.from);
            self.accounts.prefetch(ahead, &transfer.to);
            self.transfers.prefetch(ahead, &transfer.id);
        }
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Answer {
        let is_indexed = self.accounts.iter().take(10).all(|(&id, account)| {
            let statement = self.transfers.by(ByAccount).range(id..=id);
            statement.map(|(_, it)| it.amount).sum::<u64>() == account.debits + account.credits
        });
        Answer::Audit {
            transfers: self.transfers.len() as u64,
            debits: self.accounts.values().map(|it| it.debits).sum(),
            credits: self.accounts.values().map(|it| it.credits).sum(),
            is_indexed,
        }
    }
}

#[cfg(test)]
mod tests {
    use coracle::typed::TestService;

    use super::*;

    #[test]
    fn only_a_new_and_covered_transfer_between_accounts_is_kept() {
        let mut ledger = TestService::<Ledger>::default();
        ledger.execute(&Command::Open { first: 0, count: 2 });
        let all = [(1, 1, 5), (1, 1, 5), (2, 2, 5), (3, 1, OVERDRAFT)];
        let all = all.map(|(id, to, amount)| Transfer { id, from: 0, to, amount });
        let outcomes = [Outcome::Done, Outcome::Exists, Outcome::NoAccount, Outcome::NoFunds];
        assert_eq!(ledger.execute(&Command::Batch(all.into())), Answer::Many(outcomes.into()));
        let audit = Answer::Audit { transfers: 1, debits: 5, credits: 5, is_indexed: true };
        assert_eq!(ledger.query(&()), audit);
    }
}
