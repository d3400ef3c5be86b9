//! What clients send to the exchange, and what they get.

#![allow(missing_docs)] // The types explain their fields.

use coracle::typed::{Data, Timestamp};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Data)]
pub enum Side {
    Buy,
    Sell,
}

/// A limit order. Price and amount are in their smallest units.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub struct Order {
    /// Differs from those of the other resting orders of its connection.
    pub id: u64,
    /// Only the key `firm-N`, and that of the venue, may trade for firm N.
    pub firm: u32,
    pub instrument: u16,
    pub side: Side,
    pub price: i64,
    pub amount: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub enum Command {
    Place(Order),
    Cancel { id: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub enum Answer {
    /// `open` is the amount that rests now, or that was cancelled.
    Done {
        open: i64,
        trades: u64,
        volume: i64,
    },
    Rejected(Rejection),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub enum Rejection {
    UnknownOrder,
    DuplicateOrder,
    BadOrder,
    OtherFirm,
    /// A request by HTTP has none, so nothing would ever cancel its order.
    NoConnection,
}

/// What the market sees of a resting order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub struct Quote {
    pub side: Side,
    pub price: i64,
    pub amount: i64,
}

/// A fill is on the topic `firm/N`. The others are on `book/N`, and name an order by its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub enum Event {
    Added(u64, Quote),
    Removed(u64),
    Traded { number: u64, price: i64, amount: i64, time: Timestamp },
    Fill { id: u64, price: i64, amount: i64, time: Timestamp },
}

/// Counts since the exchange began. The commands include the rejected ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Data)]
pub struct Totals {
    pub commands: u64,
    pub rejected: u64,
    pub trades: u64,
    pub volume: i64,
}

/// The answer to a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub struct Summary {
    pub totals: Totals,
    /// The number of orders in the books.
    pub resting: usize,
    /// The end of the feed, with the checksum of all its events.
    pub cursor: String,
}

impl Side {
    pub(crate) const fn opposite(self) -> Self {
        match self {
            Self::Buy => Self::Sell,
            Self::Sell => Self::Buy,
        }
    }

    /// Of two orders on this side, the one with the lower rank trades first.
    pub(crate) const fn rank(self, price: i64) -> i64 {
        match self {
            Self::Buy => -price,
            Self::Sell => price,
        }
    }
}

impl Order {
    pub(crate) const fn quote(&self) -> Quote {
        Quote { side: self.side, price: self.price, amount: self.amount }
    }
}
