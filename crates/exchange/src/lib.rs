//! Layer 8 of ARCHITECTURE.md: a small exchange, written as a user writes a typed service.
//! `coracle demo` runs it.
//!
//! It matches by price and time. Each instrument has a public topic for its market data, and each
//! firm a private one for its fills. The orders of a connection are cancelled when that ends.
//! It also serves the clients of the same exchange in Java, and can take its place.

#![forbid(unsafe_code)]

mod depth;
mod messages;
mod sbe;
#[cfg(test)]
mod tests;

use coracle::typed::{
    ConnectionId, Context, Data, Disconnect, Disconnects, Events, Import, Index, IndexedTable,
    OnDisconnect, PlainMessages, QueryContext, Rows, Service, State, WithAnswer,
};
use serde::{Deserialize, Serialize};

pub use depth::Depth;
pub use messages::{Answer, Command, Event, Order, Quote, Rejection, Side, Summary, Totals};
pub use sbe::Fill;

/// The state of the exchange.
#[derive(Default, State)]
pub struct Exchange {
    /// By connection, and by the id that its client has chosen.
    orders: IndexedTable<(ConnectionId, u64), Resting, ByPrice>,
    totals: Totals,
    disconnects: Disconnects,
}

/// An order in the book. Its amount is what has not traded yet.
#[derive(Clone, Copy, Serialize, Deserialize, Data)]
struct Resting {
    /// Its number in the market data, which grows with the time of arrival.
    number: u64,
    order: Order,
}

/// The order that trades first comes first.
struct ByPrice;

impl Index for ByPrice {
    type Row = Resting;
    type Key = (u16, Side, i64, u64);

    fn keys(Resting { number, order }: &Resting) -> impl IntoIterator<Item = Self::Key> {
        [(order.instrument, order.side, order.side.rank(order.price), *number)]
    }
}

impl Service for Exchange {
    type Command = Command;
    type Query = WithAnswer<(), Summary>;
    type Answer = Answer;
    const PLAIN_MESSAGES: Option<PlainMessages<Self>> = Some(PlainMessages::new());
    const IMPORT: Option<Import<Self>> = Some(sbe::import);

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) -> Answer {
        self.totals.commands += 1;
        let result = match (context.connection(), command) {
            (None, _) => Err(Rejection::NoConnection),
            (Some(connection), Command::Place(order)) => self.place(context, connection, order),
            (Some(connection), Command::Cancel { id }) => self.cancel(context, (connection, id)),
        };
        result.unwrap_or_else(|rejection| {
            self.totals.rejected += 1;
            Answer::Rejected(rejection)
        })
    }

    fn query(&self, context: &QueryContext<'_>, (): ()) -> Summary {
        let (resting, cursor) = (self.orders.len(), context.feed_place().to_string());
        Summary { totals: self.totals, resting, cursor }
    }

    fn may_read_all_events(&self, principal: &str) -> bool {
        acts_for_all(principal)
    }

    fn is_public_topic(topic: &str) -> bool {
        topic.starts_with("book/")
    }

    /// Shows the orders without their firms.
    fn copy_topic(&self, _: &str, topic: &str, rows: &mut Rows<'_>) -> bool {
        let Some(Ok(instrument)) = topic.strip_prefix("book/").map(str::parse) else {
            return false;
        };
        let all =
            (instrument, Side::Buy, i64::MIN, 0)..=(instrument, Side::Sell, i64::MAX, u64::MAX);
        for (_, resting) in self.orders.by(ByPrice).range(all) {
            rows.add(&resting.number, &resting.order.quote());
        }
        true
    }
}

impl Events for Exchange {
    type Event = Event;
}

impl OnDisconnect for Exchange {
    fn on_disconnect(&mut self, context: &mut Context<'_, Self>, disconnect: Disconnect) {
        let own = (disconnect.connection, 0)..=(disconnect.connection, u64::MAX);
        let keys: Vec<_> = self.orders.range(own).map(|(key, _)| *key).collect();
        for key in keys {
            let _rests = self.cancel(context, key);
        }
    }
}

impl Exchange {
    fn place(
        &mut self,
        context: &mut Context<'_, Self>,
        connection: ConnectionId,
        mut order: Order,
    ) -> Result<Answer, Rejection> {
        let caller = context.principal();
        if !acts_for_all(caller) && caller != principal_of(order.firm) {
            return Err(Rejection::OtherFirm);
        } else if order.amount <= 0 || order.price == i64::MIN {
            return Err(Rejection::BadOrder);
        } else if self.orders.contains_key(&(connection, order.id)) {
            return Err(Rejection::DuplicateOrder);
        }
        let (amount, mut trades) = (order.amount, 0);
        while order.amount > 0
            && let Some((key, maker)) = self.best_match(&order)
        {
            order.amount -= self.trade(context, (key, maker), (connection, order));
            trades += 1;
        }
        if order.amount > 0 {
            let number = self.totals.commands;
            self.orders.insert((connection, order.id), Resting { number, order });
            publish(context, &order, &Event::Added(number, order.quote()));
        }
        Ok(Answer::Done { open: order.amount, trades, volume: amount - order.amount })
    }

    fn best_match(&self, taker: &Order) -> Option<((ConnectionId, u64), Resting)> {
        let (instrument, side) = (taker.instrument, taker.side.opposite());
        let crossing =
            (instrument, side, i64::MIN, 0)..=(instrument, side, side.rank(taker.price), u64::MAX);
        self.orders.by(ByPrice).range(crossing).next().map(|(key, resting)| (*key, *resting))
    }

    /// Returns the amount that has traded.
    fn trade(
        &mut self,
        context: &mut Context<'_, Self>,
        (key, Resting { number, order: maker }): ((ConnectionId, u64), Resting),
        (connection, taker): (ConnectionId, Order),
    ) -> i64 {
        let (price, amount, time) =
            (maker.price, maker.amount.min(taker.amount), context.timestamp());
        match amount == maker.amount {
            true => _ = self.orders.remove(&key),
            false => _ = self.orders.update(&key, |it| it.order.amount -= amount),
        }
        self.totals.trades += 1;
        self.totals.volume = self.totals.volume.saturating_add(amount);
        publish(context, &maker, &Event::Traded { number, price, amount, time });
        for (connection, Order { id, firm, .. }) in [(key.0, maker), (connection, taker)] {
            context.send(connection, &Fill { firm, id, price, amount, time });
            let (fill, reader) = (Event::Fill { id, price, amount, time }, principal_of(firm));
            context
                .topic(format_args!("firm/{firm}"))
                .emit_to([reader], &fill)
                .expect("it is short");
        }
        amount
    }

    fn cancel(
        &mut self,
        context: &mut Context<'_, Self>,
        key: (ConnectionId, u64),
    ) -> Result<Answer, Rejection> {
        let Resting { number, order } = self.orders.remove(&key).ok_or(Rejection::UnknownOrder)?;
        publish(context, &order, &Event::Removed(number));
        Ok(Answer::Done { open: order.amount, trades: 0, volume: 0 })
    }
}

/// The key `client` is the venue's own. The other two names are those of clients without keys.
fn acts_for_all(principal: &str) -> bool {
    matches!(principal, "client" | "" | "trusted")
}

/// The name of a firm's key.
fn principal_of(firm: u32) -> String {
    format!("firm-{firm}")
}

fn publish(context: &mut Context<'_, Exchange>, order: &Order, event: &Event) {
    let topic = format_args!("book/{}", order.instrument);
    context.topic(topic).emit(event).expect("there are no more instruments than public topics");
}
