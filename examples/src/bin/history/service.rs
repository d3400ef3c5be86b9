//! Balances in memory, and every transfer on disk under its id and under both of its accounts.
//! The second version adds a field and an index.

use std::marker::PhantomData;

use coracle::typed::{
    Context, Data, DiskIndexes, DiskTable, HashTable, Index, Lookahead, Options, Previous,
    QueryContext, Service, State,
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Data)]
pub(crate) struct Payment {
    pub(crate) from: u32,
    pub(crate) to: u32,
    pub(crate) amount: u32,
}

#[derive(Serialize, Deserialize, Data)]
pub(crate) struct Transfer {
    time: i64,
    payment: Payment,
}

#[derive(Serialize, Deserialize, Data)]
pub(crate) struct ChargedTransfer {
    time: i64,
    payment: Payment,
    #[serde(default)]
    fee: u32,
}

type Transfers<R> = DiskTable<u128, R, <R as Row>::Indexes>;

/// What differs between the versions.
pub(crate) trait Row: Data {
    const RULES: u32;
    type Indexes: DiskIndexes<Self>;

    fn new(time: i64, payment: Payment) -> Self;
    fn payment(&self) -> Payment;
    fn statement(all: &Transfers<Self>, account: u32) -> impl Iterator<Item = (u128, Self)>;
}

impl Row for Transfer {
    const RULES: u32 = 1;
    type Indexes = ByAccount<Self>;

    fn new(time: i64, payment: Payment) -> Self {
        Self { time, payment }
    }

    fn payment(&self) -> Payment {
        self.payment
    }

    fn statement(all: &Transfers<Self>, account: u32) -> impl Iterator<Item = (u128, Self)> {
        all.by(ByAccount(PhantomData)).range(account..=account)
    }
}

impl Row for ChargedTransfer {
    const RULES: u32 = 2;
    type Indexes = (ByAccount<Self>, ByPayee);

    fn new(time: i64, payment: Payment) -> Self {
        Self { time, payment, fee: payment.amount / 100 }
    }

    fn payment(&self) -> Payment {
        self.payment
    }

    /// Reads the credits through the new index, so that an audit checks it.
    fn statement(all: &Transfers<Self>, account: u32) -> impl Iterator<Item = (u128, Self)> {
        let both = all.by(ByAccount::<Self>(PhantomData)).range(account..=account);
        let debits = both.filter(move |(_, it)| it.payment.from == account);
        debits.chain(all.by(ByPayee).range(account..=account))
    }
}

pub(crate) struct ByAccount<R>(PhantomData<R>);

impl<R: Row> Index for ByAccount<R> {
    type Row = R;
    type Key = u32;

    fn keys(transfer: &R) -> impl IntoIterator<Item = u32> {
        [transfer.payment().from, transfer.payment().to]
    }
}

pub(crate) struct ByPayee;

impl Index for ByPayee {
    type Row = ChargedTransfer;
    type Key = u32;

    fn keys(transfer: &ChargedTransfer) -> impl IntoIterator<Item = u32> {
        [transfer.payment.to]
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

#[derive(State)]
pub(crate) struct History<R: Row = Transfer> {
    balances: HashTable<u32, i64>,
    transfers: Transfers<R>,
}

impl<R: Row> Default for History<R> {
    fn default() -> Self {
        Self { balances: HashTable::default(), transfers: DiskTable::default() }
    }
}

impl<R: Row> Service for History<R> {
    type Command = (u128, Payment);
    type Query = Query;
    type Answer = Answer;
    const RULES: u32 = R::RULES;

    fn execute(&mut self, context: &mut Context<'_, Self>, (id, payment): Self::Command) -> Answer {
        if self.transfers.insert(id, R::new(context.time(), payment)).is_some() {
            context.undo();
            return Answer::Exists;
        }
        self.balances.update_or_default(payment.from, |it| *it -= i64::from(payment.amount));
        self.balances.update_or_default(payment.to, |it| *it += i64::from(payment.amount));
        Answer::Done
    }

    fn look_ahead<'a>(&'a self, ahead: &mut Lookahead<'a>, (id, payment): &Self::Command) {
        self.transfers.prefetch(ahead, id);
        self.balances.prefetch(ahead, &payment.from);
        self.balances.prefetch(ahead, &payment.to);
    }

    fn query(&self, _: &QueryContext<'_>, query: Query) -> Answer {
        let of_row = |(id, transfer): (u128, R)| transfer.payment().digest(id);
        match query {
            Query::Transfer(id) => Answer::Transfer(self.transfers.get(&id).map(|it| it.payment())),
            Query::Page(after) => {
                let page = self.transfers.page(.., after.as_ref(), 10_000);
                sum(page.rows.into_iter().map(of_row), page.next)
            }
            Query::Statement(it) => sum(R::statement(&self.transfers, it).map(of_row), None),
            Query::Balances => sum(self.balances.iter().map(|(id, it)| weigh(*id, *it)), None),
        }
    }

    fn previous() -> Option<Previous<Self>> {
        (R::RULES > 1).then(Previous::new::<History>)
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
