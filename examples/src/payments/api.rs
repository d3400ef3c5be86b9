//! What clients send and receive.

use coracle::typed::Data;
use serde::{Deserialize, Serialize};

pub type AccountId = u64;
/// Chosen by the caller, so that it can repeat a command after its own process has died.
pub type TransferId = u64;
pub type HoldId = u32;

/// Version 1 has other types for `P` and `S`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Data)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
pub enum Command<P = Payment, S = Split> {
    Open { first: AccountId, count: u16 },
    Transfer { id: TransferId, payment: P },
    Hold { id: HoldId, payment: P, for_ms: u32 },
    Capture { id: HoldId, transfer: TransferId },
    Release { id: HoldId },
    Read { read: Read },
    Split(S),
}

/// Pays equal shares. The transfers get the ids from `id` on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Data)]
#[serde(deny_unknown_fields)]
pub struct Split {
    pub id: TransferId,
    pub from: AccountId,
    pub to: Vec<AccountId>,
    pub amount: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Data)]
#[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
pub enum Read {
    Balance { account: AccountId },
    Statement { account: AccountId, limit: u16 },
    Totals,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Data)]
#[serde(deny_unknown_fields)]
pub struct Payment {
    pub from: AccountId,
    pub to: AccountId,
    pub amount: u32,
    /// Left out if absent, so that records and hashes stay those of version 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memo: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Data)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum Answer {
    Done,
    Balance { balance: i64, held: i64 },
    Statement { entries: Vec<Entry> },
    Totals { accounts: usize, transfers: usize, open_holds: u64 },
    Refused { reason: Refusal },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Data)]
pub struct Entry {
    pub id: TransferId,
    pub time: i64,
    pub payment: Payment,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Data)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    Invalid,
    Exists,
    NoSuchAccount,
    NoSuchHold,
    NotEnoughMoney,
}

/// A change of the book. The feed has each of them once.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Data)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    Opened { first: AccountId, count: u16 },
    Transferred { entries: Vec<Entry> },
    Held { id: HoldId, payment: Payment, expires_at: i64 },
    Captured { id: HoldId, entry: Entry },
    Released { id: HoldId },
    Expired { id: HoldId },
}

impl Payment {
    pub fn new(from: AccountId, to: AccountId, amount: u32) -> Self {
        Self { from, to, amount, memo: None }
    }
}

impl From<Result<Self, Refusal>> for Answer {
    fn from(result: Result<Self, Refusal>) -> Self {
        result.unwrap_or_else(|reason| Self::Refused { reason })
    }
}
