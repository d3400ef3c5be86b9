//! The history of the ledger. It only grows, so it is on disk.

use std::ops::RangeInclusive;

use coracle::typed::{Data, DiskTable, Index};
use serde::{Deserialize, Serialize};

use super::api::{AccountId, Entry, Payment, TransferId};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Data)]
pub struct Transfer {
    pub sequence: usize,
    pub time: i64,
    pub payment: Payment,
}

/// Finds a transfer under both of its accounts, in the order of execution.
pub struct ByAccount;

impl Index for ByAccount {
    type Row = Transfer;
    type Key = (AccountId, usize);

    fn keys(Transfer { sequence, payment, .. }: &Transfer) -> impl IntoIterator<Item = Self::Key> {
        [(payment.from, *sequence), (payment.to, *sequence)]
    }
}

pub type OnDisk = DiskTable<TransferId, Transfer, ByAccount>;

/// Lets the earlier versions, whose history is in memory, share the rules.
pub trait Transfers: Default + Send + 'static {
    fn count(&self) -> usize;
    fn has_any(&self, ids: RangeInclusive<TransferId>) -> bool;
    fn add(&mut self, id: TransferId, transfer: Transfer);
    /// The newest first.
    fn statement(&self, account: AccountId) -> impl Iterator<Item = Entry>;
}

impl Transfers for OnDisk {
    fn count(&self) -> usize {
        self.len()
    }

    /// A look-up of a missing key rarely reads the disk, and a range does.
    fn has_any(&self, mut ids: RangeInclusive<TransferId>) -> bool {
        ids.any(|id| self.contains_key(&id))
    }

    fn add(&mut self, id: TransferId, transfer: Transfer) {
        self.insert(id, transfer);
    }

    fn statement(&self, account: AccountId) -> impl Iterator<Item = Entry> {
        let all = self.by(ByAccount).range((account, 0)..(account, usize::MAX));
        all.rev().map(|(id, Transfer { time, payment, .. })| Entry { id, time, payment })
    }
}
