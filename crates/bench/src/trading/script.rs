//! [`Script`]: the orders of `coracle bench exchange`, and the trades that they have to cause.
//!
//! The instruments take turns. Each loops the same steps, from another first one and with fresh
//! ids.

use std::collections::BTreeMap;
use std::path::Path;

use exchange::{Command, Order, Side};
use order_book::book::{self, OrderBook};
use order_book::command::Command as Request;
use runtime::random::Rng;

use crate::{Failure, latency};

pub(crate) const INSTRUMENTS: u64 = 100;
pub(crate) const FIRMS: u64 = 10;
/// The id of the first command, if it places an order. A cancel may name an earlier one.
pub(crate) const FIRST_ID: u64 = 1 << 32;

/// For each step: how many steps ago the order that it cancels was placed, or else 0; 1 if it
/// sells; the price; the amount.
pub(crate) struct Script(Vec<[i64; 4]>);

/// Hashes of the fills, and of the trades in the market data, in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trades {
    pub(crate) fills: i64,
    pub(crate) public: i64,
}

pub(crate) fn add_trade(hash: &mut i64, id: u64, price: i64, amount: i64) {
    let add = |hash: i64, word| hash.wrapping_mul(31).wrapping_add(word);
    *hash = [id.cast_signed(), price, amount].into_iter().fold(*hash, add);
}

impl Script {
    /// Leaves out the cancels of orders that were placed before these requests.
    pub(crate) fn of(requests: &[Request]) -> Self {
        let (mut steps, mut places) = (Vec::new(), BTreeMap::new());
        for request in requests {
            let index = steps.len() as i64;
            match *request {
                Request::Place { id, side, price, amount } => {
                    places.insert(id, index);
                    steps.push([0, i64::from(side == book::Side::Sell), price, amount]);
                }
                Request::Cancel { id } => {
                    steps.extend(places.remove(&id).map(|it| [index - it, 0, 0, 0]));
                }
            }
        }
        Self(steps)
    }

    /// In turn: an order that rests, a smaller one that trades, and the cancel of an old one.
    pub(crate) fn with_many_trades() -> Self {
        let mut random = Rng::new(1, "orders");
        let mut below = |bound| random.below(bound).cast_signed();
        let three = |_| {
            let ([rests, takes], distance) = ([below(2), below(2)], 1 + below(20));
            [
                [0, rests, 10_000 + (2 * rests - 1) * distance, 1 + below(100)],
                [0, takes, 10_000 - (2 * takes - 1) * 20, 1 + below(20)],
                [3 * 200 + 2, 0, 0, 0],
            ]
        };
        Self((0..10_000).flat_map(three).collect())
    }

    pub(crate) fn write(&self, path: &Path) -> Result<(), Failure> {
        latency::write(path, self.0.as_flattened())
    }

    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let bytes = std::fs::read(path)?;
        let steps = bytes.as_chunks::<8>().0.as_chunks::<4>().0;
        Ok(Self(steps.iter().map(|it| it.map(i64::from_le_bytes)).collect()))
    }

    /// The command with this number, from 0.
    pub(crate) fn command(&self, number: u64) -> Command {
        let (round, instrument) = (number / INSTRUMENTS, number % INSTRUMENTS);
        let length = self.0.len() as u64;
        let step = (round + instrument * length / INSTRUMENTS) % length;
        let [back, sells, price, amount] = self.0[step as usize];
        let id = FIRST_ID + number - back.cast_unsigned() * INSTRUMENTS;
        if back > 0 {
            return Command::Cancel { id };
        }
        let side = if sells > 0 { Side::Sell } else { Side::Buy };
        let (firm, instrument) = ((round % FIRMS) as u32, instrument as u16);
        Command::Place(Order { id, firm, instrument, side, price, amount })
    }

    /// What a third matching makes of the first commands, and how many of them trade.
    pub(crate) fn trades(&self, count: u64) -> (Trades, u64) {
        let mut books: Vec<_> = (0..INSTRUMENTS).map(|_| OrderBook::new()).collect();
        let (mut all, mut takers, mut trades) = (Trades::default(), 0, Vec::new());
        for number in 0..count {
            let book = &mut books[(number % INSTRUMENTS) as usize];
            let _may_be_rejected = match self.command(number) {
                Command::Cancel { id } => book.cancel(id),
                Command::Place(Order { id, side, price, amount, .. }) => {
                    let side = if side == Side::Buy { book::Side::Buy } else { book::Side::Sell };
                    book.place(id, side, price, amount, &mut trades)
                }
            };
            takers += u64::from(!trades.is_empty());
            for book::Trade { maker, taker, price, amount } in trades.drain(..) {
                add_trade(&mut all.public, maker - FIRST_ID + 1, price, amount);
                add_trade(&mut all.fills, maker, price, amount);
                add_trade(&mut all.fills, taker, price, amount);
            }
        }
        (all, takers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_third_of_the_generated_orders_trade() {
        let (_, takers) = Script::with_many_trades().trades(300_000);
        assert!((99_000..101_000).contains(&takers), "{takers}");
    }

    #[test]
    fn a_cancel_names_the_order_of_its_own_loop() {
        let place = Request::Place { id: 7, side: book::Side::Buy, price: 1, amount: 1 };
        let script = Script::of(&[Request::Cancel { id: 3 }, place, Request::Cancel { id: 7 }]);
        for number in [0, 200] {
            let Command::Place(Order { id, .. }) = script.command(number) else { panic!() };
            assert_eq!(script.command(number + 100), Command::Cancel { id });
        }
    }
}
