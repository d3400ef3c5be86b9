//! Matches orders by price, then by arrival. The result depends only on the calls and their order.
//!
//! A new order trades with orders of the other side as far as the prices allow. If some of its
//! volume remains, the order *rests* in the book until later orders trade with it.

use std::collections::BTreeMap;
use std::ops::Bound;

use rustc_hash::FxHashMap;

/// The side of an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// The order buys at its price or a lower one.
    Buy,
    /// The order sells at its price or a higher one.
    Sell,
}

/// An order that rests in the book.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    /// Chosen by the client; unique among resting orders.
    pub id: u64,
    /// Buy or sell.
    pub side: Side,
    /// Limit price, in the smallest unit of price.
    pub price: i64,
    /// Volume that has not traded yet, in the smallest unit of volume.
    pub remaining: i64,
    /// Number of the order among all that have arrived, from 1. At the same price, the order with
    /// the lower number trades first.
    pub arrival: u64,
}

/// A match of an incoming order with a resting one, at the resting one's price.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trade {
    /// Id of the resting order.
    pub maker: u64,
    /// Id of the incoming order.
    pub taker: u64,
    /// Price of the resting order.
    pub price: i64,
    /// Traded volume.
    pub amount: i64,
}

/// Why a command changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// No order of this id rests in the book.
    #[error("order {0} is not in the book")]
    UnknownOrder(u64),
    /// An order of this id rests in the book already.
    #[error("order {0} is in the book already")]
    DuplicateOrder(u64),
    /// The volume is not positive.
    #[error("order has a volume of {0}, expected at least 1")]
    Volume(i64),
    /// The price is `i64::MIN`, which cannot be negated.
    #[error("price {0} is out of range")]
    Price(i64),
}

/// A limit order book.
///
/// With `n` resting orders, a command takes O(log n) time, plus O(log n) for each of its trades.
#[derive(Clone, Debug, Default)]
pub struct OrderBook {
    /// Resting orders that buy.
    bids: RestingOrders,
    /// Resting orders that sell.
    asks: RestingOrders,
    /// Side and priority of each resting order, by order id.
    by_id: FxHashMap<u64, (Side, Priority)>,
    /// How many orders have arrived, resting or not.
    arrivals: u64,
    /// Sum of the hashes of all resting orders. When one order changes, only its own hash is
    /// computed again.
    resting_hash: u64,
}

/// Priority of an order on its side: the price, negated for bids, then the arrival. The lowest
/// value trades first.
type Priority = (i64, u64);
type RestingOrders = BTreeMap<Priority, Order>;

impl OrderBook {
    /// An empty book.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Matches a new order against the other side and adds the trades to `trades`. If some volume
    /// remains, the order rests in the book. Returns the remaining volume.
    ///
    /// # Errors
    /// The order is refused, and the book does not change: see [`Rejection`].
    pub fn place(
        &mut self,
        id: u64,
        side: Side,
        price: i64,
        amount: i64,
        trades: &mut Vec<Trade>,
    ) -> Result<i64, Rejection> {
        if amount <= 0 {
            return Err(Rejection::Volume(amount));
        }
        if price == i64::MIN {
            return Err(Rejection::Price(price));
        }
        if self.by_id.contains_key(&id) {
            return Err(Rejection::DuplicateOrder(id));
        }
        let remaining = self.match_resting(id, side, price, amount, trades);
        self.arrivals += 1;
        if remaining > 0 {
            self.add_resting(Order { id, side, price, remaining, arrival: self.arrivals });
        }
        Ok(remaining)
    }

    /// Removes an order from the book and returns its remaining volume.
    ///
    /// # Errors
    /// The order is not in the book: it was never placed, has traded in full, or was cancelled.
    pub fn cancel(&mut self, id: u64) -> Result<i64, Rejection> {
        let (side, priority) = self.by_id.remove(&id).ok_or(Rejection::UnknownOrder(id))?;
        let order =
            self.resting_orders(side).remove(&priority).expect("every indexed order is resting");
        self.resting_hash = self.resting_hash.wrapping_sub(hash_of(&order));
        Ok(order.remaining)
    }

    /// Adds an order from a snapshot without matching it. Orders may be added in any sequence.
    ///
    /// # Errors
    /// The order is invalid, or its id is in the book already. An order with the same side, price
    /// and arrival as a resting one is refused too: [`Rejection::DuplicateOrder`] then has the id
    /// of the resting order.
    pub fn restore(&mut self, order: Order) -> Result<(), Rejection> {
        if order.remaining <= 0 {
            return Err(Rejection::Volume(order.remaining));
        }
        if order.price == i64::MIN {
            return Err(Rejection::Price(order.price));
        }
        if self.by_id.contains_key(&order.id) {
            return Err(Rejection::DuplicateOrder(order.id));
        }
        if let Some(resting) = self.resting_orders(order.side).get(&priority_of(&order)) {
            return Err(Rejection::DuplicateOrder(resting.id));
        }
        self.arrivals = self.arrivals.max(order.arrival);
        self.add_resting(order);
        Ok(())
    }

    /// Sets the count of arrivals from a snapshot. The count cannot be derived from the restored
    /// orders: the last order that arrived may have traded in full, or been cancelled.
    pub fn restore_arrivals(&mut self, arrivals: u64) {
        self.arrivals = self.arrivals.max(arrivals);
    }

    /// How many orders have arrived, resting or not.
    #[must_use]
    pub fn arrivals(&self) -> u64 {
        self.arrivals
    }

    /// Number of resting orders.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether there are no resting orders.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The resting orders: bids, then asks, the best first on each side.
    pub fn orders(&self) -> impl Iterator<Item = &Order> {
        self.bids.values().chain(self.asks.values())
    }

    /// The resting orders after `last`, in the sequence of [`OrderBook::orders`].
    pub fn orders_after(&self, last: &Order) -> impl Iterator<Item = &Order> {
        let after_last = (Bound::Excluded(priority_of(last)), Bound::Unbounded);
        let (bids, asks) = match last.side {
            Side::Buy => (Some(self.bids.range(after_last)), self.asks.range(..)),
            Side::Sell => (None, self.asks.range(after_last)),
        };
        bids.into_iter().flatten().chain(asks).map(|(_, order)| order)
    }

    /// The best price of the resting orders on a side: the highest to buy, the lowest to sell.
    /// `None` if there are none.
    #[must_use]
    pub fn best(&self, side: Side) -> Option<i64> {
        let resting_orders = if side == Side::Buy { &self.bids } else { &self.asks };
        resting_orders.first_key_value().map(|(_, order)| order.price)
    }

    /// A hash over every resting order and the count of arrivals.
    ///
    /// It does not depend on how the orders came into the book, so it is the same after a restore
    /// from a snapshot.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        mix(self.resting_hash ^ mix(self.arrivals))
    }

    /// Trades a new order with the resting orders of the other side. Returns the remaining volume.
    fn match_resting(
        &mut self,
        id: u64,
        side: Side,
        price: i64,
        amount: i64,
        trades: &mut Vec<Trade>,
    ) -> i64 {
        let mut remaining = amount;
        while remaining > 0 {
            let opposite = if side == Side::Buy { &mut self.asks } else { &mut self.bids };
            let Some(mut best) = opposite.first_entry() else { break };
            let order = best.get_mut();
            let crosses = match side {
                Side::Buy => order.price <= price,
                Side::Sell => order.price >= price,
            };
            if !crosses {
                break;
            }
            let traded = remaining.min(order.remaining);
            self.resting_hash = self.resting_hash.wrapping_sub(hash_of(order));
            order.remaining -= traded;
            remaining -= traded;
            trades.push(Trade { maker: order.id, taker: id, price: order.price, amount: traded });
            if order.remaining == 0 {
                self.by_id.remove(&order.id);
                best.remove();
            } else {
                self.resting_hash = self.resting_hash.wrapping_add(hash_of(order));
            }
        }
        remaining
    }

    /// Adds an order to its side without matching it.
    fn add_resting(&mut self, order: Order) {
        let priority = priority_of(&order);
        self.resting_hash = self.resting_hash.wrapping_add(hash_of(&order));
        self.by_id.insert(order.id, (order.side, priority));
        self.resting_orders(order.side).insert(priority, order);
    }

    fn resting_orders(&mut self, side: Side) -> &mut RestingOrders {
        match side {
            Side::Buy => &mut self.bids,
            Side::Sell => &mut self.asks,
        }
    }
}

fn priority_of(order: &Order) -> Priority {
    let rank = if order.side == Side::Buy { -order.price } else { order.price };
    (rank, order.arrival)
}

fn hash_of(order: &Order) -> u64 {
    let side = u64::from(order.side == Side::Sell);
    [order.id, side, order.price.cast_unsigned(), order.remaining.cast_unsigned(), order.arrival]
        .into_iter()
        .fold(0x9e37_79b9_7f4a_7c15, |hash, word| mix(hash ^ word))
}

/// The finaliser of the random number generator `SplitMix64`: each bit of the input affects each
/// bit of the output.
pub(crate) fn mix(word: u64) -> u64 {
    let mut bits = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use Side::{Buy, Sell};

    fn place(book: &mut OrderBook, id: u64, side: Side, price: i64, amount: i64) -> Vec<Trade> {
        let mut trades = Vec::new();
        book.place(id, side, price, amount, &mut trades).unwrap();
        trades
    }

    #[test]
    fn orders_trade_by_price_then_arrival() {
        let mut book = OrderBook::new();
        place(&mut book, 1, Sell, 102, 5);
        place(&mut book, 2, Sell, 101, 5);
        place(&mut book, 3, Sell, 101, 5);
        let trades = place(&mut book, 4, Buy, 102, 12);
        let maker = |maker, price, amount| Trade { maker, taker: 4, price, amount };
        assert_eq!(trades, [maker(2, 101, 5), maker(3, 101, 5), maker(1, 102, 2)]);
        assert_eq!(book.best(Sell), Some(102));
        assert_eq!(book.best(Buy), None);
    }

    #[test]
    fn an_order_that_does_not_cross_rests_in_the_book() {
        let mut book = OrderBook::new();
        place(&mut book, 1, Buy, 99, 5);
        assert_eq!(place(&mut book, 2, Sell, 100, 5), []);
        assert_eq!((book.best(Buy), book.best(Sell), book.len()), (Some(99), Some(100), 2));
    }

    #[test]
    fn an_order_keeps_its_priority_after_a_partial_trade() {
        let mut book = OrderBook::new();
        place(&mut book, 1, Buy, 100, 10);
        place(&mut book, 2, Buy, 100, 10);
        place(&mut book, 3, Sell, 100, 4);
        let trades = place(&mut book, 4, Sell, 100, 8);
        assert_eq!(
            trades.iter().map(|t| (t.maker, t.amount)).collect::<Vec<_>>(),
            [(1, 6), (2, 2)]
        );
    }

    #[test]
    fn a_cancel_returns_the_open_volume_and_rejects_an_unknown_order() {
        let mut book = OrderBook::new();
        place(&mut book, 1, Buy, 100, 10);
        place(&mut book, 2, Sell, 100, 4);
        assert_eq!(book.cancel(1), Ok(6));
        assert_eq!(book.cancel(1), Err(Rejection::UnknownOrder(1)));
        assert_eq!(book.cancel(2), Err(Rejection::UnknownOrder(2)));
        assert!(book.is_empty());
    }

    #[test]
    fn invalid_orders_are_rejected_and_change_nothing() {
        let mut book = OrderBook::new();
        place(&mut book, 1, Buy, 100, 10);
        let before = book.state_hash();
        let mut trades = Vec::new();
        let mut refused = |id, price, amount| book.place(id, Buy, price, amount, &mut trades);
        assert_eq!(refused(2, 100, 0), Err(Rejection::Volume(0)));
        assert_eq!(refused(1, 100, 1), Err(Rejection::DuplicateOrder(1)));
        assert_eq!(refused(3, i64::MIN, 1), Err(Rejection::Price(i64::MIN)));
        assert_eq!(book.state_hash(), before);
    }

    #[test]
    fn a_restored_book_has_the_same_hash_and_trades() {
        let mut book = OrderBook::new();
        for id in 0..40_u64 {
            let side = if id % 2 == 0 { Buy } else { Sell };
            let distance = i64::try_from(id % 7).unwrap();
            let price = if side == Buy { 100 - distance } else { 101 + distance };
            place(&mut book, id, side, price, 10 + distance);
        }
        place(&mut book, 100, Sell, 98, 25);
        let mut restored = OrderBook::new();
        let mut orders: Vec<Order> = book.orders().copied().collect();
        orders.reverse();
        for order in orders {
            restored.restore(order).unwrap();
        }
        restored.restore_arrivals(book.arrivals());
        assert_eq!(restored.state_hash(), book.state_hash());
        assert_eq!(place(&mut restored, 200, Buy, 107, 90), place(&mut book, 200, Buy, 107, 90));
        assert_eq!(restored.state_hash(), book.state_hash());
    }

    #[test]
    fn a_restored_order_does_not_replace_one_with_the_same_priority() {
        let order = Order { id: 1, side: Buy, price: 100, remaining: 5, arrival: 7 };
        let mut book = OrderBook::new();
        book.restore(order).unwrap();
        assert_eq!(book.restore(Order { id: 2, ..order }), Err(Rejection::DuplicateOrder(1)));
        assert_eq!(book.cancel(2), Err(Rejection::UnknownOrder(2)));
        assert_eq!(book.cancel(1), Ok(5));
    }

    #[test]
    fn the_hash_depends_on_the_open_volume() {
        let (mut one, mut other) = (OrderBook::new(), OrderBook::new());
        place(&mut one, 1, Buy, 100, 10);
        place(&mut other, 1, Buy, 100, 11);
        assert_ne!(one.state_hash(), other.state_hash());
    }
}
