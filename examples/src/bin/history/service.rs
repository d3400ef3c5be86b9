//! Balances in memory, and every transfer on disk under its id and under both of its accounts.

use coracle::typed::{
    Context, Data, DiskTable, HashTable, Index, Options, QueryContext, Service, State,
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Data)]
pub(crate) struct Payment {
    pub(crate) from: u32,
    pub(crate) to: u32,
    pub(crate) amount: u32,
}

#[derive(Serialize, Deserialize, Data)]
struct Transfer {
    time: i64,
    payment: Payment,
}

struct ByAccount;

impl Index for ByAccount {
    type Row = Transfer;
    type Key = u32;

    fn keys(transfer: &Transfer) -> impl IntoIterator<Item = u32> {
        [transfer.payment.from, transfer.payment.to]
    }
}

#[derive(Serialize, Deserialize, Data)]
pub(crate) enum Query {
    Transfer(u128),
    /// Sums up a page of all transfers, after this id.
    Page(Option<u128>),
    /// Sums up the transfers of an account.
    Statement(u32),
    Balances,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Data)]
pub(crate) enum Answer {
    Done,
    /// The id has a transfer already, so a key has failed to prevent a second execution.
    Exists,
    Transfer(Option<Payment>),
    Sum {
        digest: u64,
        next: Option<u128>,
    },
}

#[derive(Default, State)]
pub(crate) struct History {
    balances: HashTable<u32, i64>,
    transfers: DiskTable<u128, Transfer, ByAccount>,
}

impl Service for History {
    type Command = (u128, Payment);
    type Query = Query;
    type Answer = Answer;

    fn execute(&mut self, context: &mut Context<'_, Self>, (id, payment): Self::Command) -> Answer {
        if self.transfers.insert(id, Transfer { time: context.time(), payment }).is_some() {
            context.undo();
            return Answer::Exists;
        }
        self.balances.update_or_default(payment.from, |it| *it -= i64::from(payment.amount));
        self.balances.update_or_default(payment.to, |it| *it += i64::from(payment.amount));
        Answer::Done
    }

    fn query(&self, _: &QueryContext<'_>, query: Query) -> Answer {
        let of_row = |(id, transfer): (u128, Transfer)| transfer.payment.digest(id);
        match query {
            Query::Transfer(id) => Answer::Transfer(self.transfers.get(&id).map(|it| it.payment)),
            Query::Page(after) => {
                let page = self.transfers.page(.., after.as_ref(), 10_000);
                sum(page.rows.into_iter().map(of_row), page.next)
            }
            Query::Statement(it) => {
                sum(self.transfers.by(ByAccount).range(it..=it).map(of_row), None)
            }
            Query::Balances => sum(self.balances.iter().map(|(id, it)| weigh(*id, *it)), None),
        }
    }

    /// With a small buffer, a test meets many flushes and compactions.
    fn configure(options: &mut Options) {
        if let Some(bytes) = std::env::var("HISTORY_BUFFER").ok().and_then(|it| it.parse().ok()) {
            (options.disk_buffer_bytes, options.disk_cache_bytes) = (bytes, bytes);
        }
    }
}

impl Payment {
    pub(crate) fn digest(self, id: u128) -> u64 {
        let words = [(id >> 64) as u64, id as u64, self.from.into(), self.to.into()];
        words.into_iter().fold(self.amount.into(), |sum, word| mix(sum ^ word))
    }
}

pub(crate) fn weigh(account: u32, amount: i64) -> u64 {
    mix(account.into()).wrapping_mul(amount.cast_unsigned())
}

/// The output function of `SplitMix64`.
pub(crate) const fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ value >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ value >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ value >> 31
}

fn sum(digests: impl Iterator<Item = u64>, next: Option<u128>) -> Answer {
    Answer::Sum { digest: digests.fold(0, u64::wrapping_add), next }
}
