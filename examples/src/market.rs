//! An order book with price-time priority. Its feed shows the market to all, and its reports take
//! each trade to the clearing house.

#![allow(missing_docs)] // The names are those of the business.

use coracle::typed::{Context, Data, Events, QueryContext, Reports, Service, State, Table};
use serde::{Deserialize, Serialize};

pub const CLEARING: i64 = 1;
const DEPTH: usize = 10;

#[derive(Serialize, Deserialize, Data)]
pub struct Order {
    pub buys: bool,
    pub price: u32,
    pub quantity: u32,
}

#[derive(Clone, Serialize, Deserialize, Data)]
pub struct Offer {
    pub trader: String,
    pub price: u32,
    pub quantity: u32,
}

/// The best offers.
#[derive(Serialize, Deserialize, Data)]
pub struct Book {
    pub orders: u64,
    pub volume: u64,
    pub bids: Vec<Offer>,
    pub asks: Vec<Offer>,
}

#[derive(Default, State)]
pub struct Market {
    /// By side, rank of the price, and time.
    offers: Table<(bool, i64, u64), Offer>,
    pub orders: u64,
    pub volume: u64,
}

impl Market {
    fn side(&self, buys: bool) -> impl Iterator<Item = (&(bool, i64, u64), &Offer)> {
        self.offers.range((buys, i64::MIN, 0)..(buys, i64::MAX, 0))
    }

    fn book(&self) -> Book {
        let best = |buys| self.side(buys).take(DEPTH).map(|it| it.1.clone()).collect();
        Book { orders: self.orders, volume: self.volume, bids: best(true), asks: best(false) }
    }
}

impl Service for Market {
    type Command = Order;
    type Query = ();
    type Answer = Book;

    fn execute(&mut self, context: &mut Context<'_, Self>, order: Order) -> Book {
        let (Order { buys, price, mut quantity }, trader) =
            (order, context.principal().to_string());
        let rank = if buys { -i64::from(price) } else { price.into() };
        self.orders += 1;
        while quantity > 0 {
            let Some((&key, best)) = self.side(!buys).next().filter(|it| it.0.1 <= -rank) else {
                self.offers.insert((buys, rank, self.orders), Offer { trader, price, quantity });
                break;
            };
            let (traded, left) =
                (quantity.min(best.quantity), best.quantity.saturating_sub(quantity));
            // What cannot be cleared is cancelled.
            if context
                .report(CLEARING, &(trader.clone(), Offer { quantity: traded, ..best.clone() }))
                .is_err()
            {
                break;
            }
            match left {
                0 => drop(self.offers.remove(&key)),
                _ => drop(self.offers.update(&key, |offer| offer.quantity = left)),
            }
            (quantity, self.volume) = (quantity - traded, self.volume + u64::from(traded));
        }
        let book = self.book();
        context.emit(&book).expect("twenty offers fit into an event");
        book
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Book {
        self.book()
    }

    fn may_read_feed(&self, principal: &str) -> bool {
        principal != "guest"
    }

    /// A client without a key has the empty name.
    fn may_receive(&self, principal: &str, _: i64) -> bool {
        ["clearing", "trusted", ""].contains(&principal)
    }
}

impl Events for Market {
    type Event = Book;
}

impl Reports for Market {
    /// Who has taken which offer.
    type Report = (String, Offer);
}
