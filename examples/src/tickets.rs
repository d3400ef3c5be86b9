//! A ticket shop that browsers call directly: docs/ticket-shop.md.

use coracle::typed::{
    Context, Data, Digits, DiskTable, Events, Index, OnTimer, QueryContext, Service, State, Table,
    Timers,
};
use serde::{Deserialize, Serialize};

/// Chosen by the administrator.
pub type ShowId = u32;
/// Random, so that an id tells nothing about other orders.
pub type OrderId = Digits;

const SEATS_OF_AN_ORDER_MAX: usize = 8;
const SEATS_OF_A_SHOW_MAX: u32 = 10_000;

/// The state of the shop.
#[derive(Default, State)]
pub struct Shop {
    shows: Table<ShowId, Show>,
    taken: Table<(ShowId, u32), OrderId>,
    orders: DiskTable<OrderId, Order, ByCustomer>,
    expiry: Timers<OrderId>,
    /// The cents that the payer has yet to charge.
    to_charge: Table<OrderId, u64>,
}

struct ByCustomer;

impl Index for ByCustomer {
    type Row = Order;
    type Key = (String, i64);
    fn keys(order: &Order) -> impl IntoIterator<Item = Self::Key> {
        [(order.customer.clone(), order.time)]
    }
}

/// A performance with numbered seats.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Data)]
#[allow(missing_docs)]
pub struct Show {
    pub name: String,
    pub seats: u32,
    /// The price of one seat.
    pub cents: u32,
    /// For how long a customer may hold seats without buying them.
    pub hold_ms: u32,
}

/// The seats that one customer holds or has bought.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Data)]
#[allow(missing_docs)]
pub struct Order {
    pub id: OrderId,
    pub customer: String,
    pub time: i64,
    pub show: ShowId,
    pub seats: Vec<u32>,
    pub cents: u64,
    pub status: Status,
    /// What the customer shows at the door, once the order is paid.
    pub code: Option<String>,
}

/// How far an order has come.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, Data)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum Status {
    Held,
    Expired,
    Paying,
    Paid,
    Declined,
}

/// What changes the shop.
#[derive(Debug, Serialize, Deserialize, Data)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[allow(missing_docs)]
pub enum Command {
    AddShow {
        id: ShowId,
        show: Show,
    },
    Hold {
        show: ShowId,
        seats: Vec<u32>,
    },
    Buy {
        order: OrderId,
    },
    /// The payer reports the result of a charge.
    Settle {
        order: OrderId,
        is_paid: bool,
    },
}

/// What a customer may ask.
#[derive(Debug, Serialize, Deserialize, Data)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[allow(missing_docs)]
pub enum Query {
    /// A show, and the caller's last 100 orders, or those before a time.
    Overview { show: ShowId, before: Option<i64> },
}

/// The answer to a command or a query that is not refused.
#[derive(Debug, PartialEq, Serialize, Deserialize, Data)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum Reply {
    Done,
    Order(Order),
    /// The events after `cursor` keep it up to date.
    Overview {
        show: Show,
        taken: Vec<u32>,
        orders: Vec<Order>,
        cursor: String,
    },
}

/// Why a command or a query is refused.
#[derive(Debug, PartialEq, Serialize, Deserialize, Data)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum Refusal {
    Forbidden,
    Invalid,
    NotFound,
    Conflict,
}

/// What the feed tells.
#[derive(Debug, PartialEq, Serialize, Deserialize, Data)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum Event {
    /// For everyone.
    Seats { show: ShowId, seats: Vec<u32>, are_taken: bool },
    /// For its customer.
    Order(Order),
}

impl Events for Shop {
    type Event = Event;
}

impl Service for Shop {
    type Command = Command;
    type Query = Query;
    type Answer = Result<Reply, Refusal>;
    const ADMITS_USERS: bool = true;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) -> Self::Answer {
        let caller = context.principal().to_owned();
        match command {
            Command::AddShow { id, show } => {
                check(caller == "user:admin", Refusal::Forbidden)?;
                check(show.seats <= SEATS_OF_A_SHOW_MAX, Refusal::Invalid)?;
                check(!self.shows.contains_key(&id), Refusal::Conflict)?;
                self.shows.insert(id, show);
                Ok(Reply::Done)
            }
            Command::Hold { show, seats } => self.hold(context, caller, show, seats),
            Command::Buy { order } => {
                let order = self.orders.get(&order).filter(|it| it.customer == caller);
                let order = order.ok_or(Refusal::NotFound)?;
                check(order.status == Status::Held, Refusal::Conflict)?;
                self.expiry.cancel(&order.id);
                self.to_charge.insert(order.id, order.cents);
                Ok(self.store(context, Order { status: Status::Paying, ..order }))
            }
            Command::Settle { order, is_paid } => {
                check(caller == "payer", Refusal::Forbidden)?;
                self.to_charge.remove(&order).ok_or(Refusal::Conflict)?;
                let order = self.orders.get(&order).ok_or(Refusal::NotFound)?;
                let code = is_paid.then(|| format!("{:016X}", context.random()));
                let status = if is_paid { Status::Paid } else { Status::Declined };
                Ok(self.store(context, Order { status, code, ..order }))
            }
        }
    }

    fn query(&self, context: &QueryContext<'_>, query: Query) -> Self::Answer {
        let (Query::Overview { show: id, before }, caller) = (query, context.principal());
        let show = self.shows.get(&id).ok_or(Refusal::NotFound)?.clone();
        let taken =
            self.taken.range((id, 0)..=(id, u32::MAX)).map(|((_, seat), _)| *seat).collect();
        let own = (caller.to_owned(), 0)..(caller.to_owned(), before.unwrap_or(i64::MAX));
        let orders = self.orders.by(ByCustomer).range(own).rev().take(100).map(|it| it.1).collect();
        Ok(Reply::Overview { show, taken, orders, cursor: context.feed_place().to_string() })
    }

    fn may_read_all_events(&self, principal: &str) -> bool {
        principal == "reports"
    }

    fn may_copy(&self, principal: &str, table: &str) -> bool {
        matches!((principal, table), ("reports", "orders") | ("payer", "to_charge"))
    }
}

impl OnTimer<OrderId> for Shop {
    fn on_timer(&mut self, context: &mut Context<'_, Self>, id: OrderId) {
        if let Some(order) = self.orders.get(&id) {
            self.store(context, Order { status: Status::Expired, ..order });
        }
    }
}

impl Shop {
    fn hold(
        &mut self,
        context: &mut Context<'_, Self>,
        customer: String,
        show: ShowId,
        mut seats: Vec<u32>,
    ) -> Result<Reply, Refusal> {
        check(customer.starts_with("user:"), Refusal::Forbidden)?;
        let it = self.shows.get(&show).ok_or(Refusal::NotFound)?;
        seats.sort_unstable();
        seats.dedup();
        check((1..=SEATS_OF_AN_ORDER_MAX).contains(&seats.len()), Refusal::Invalid)?;
        check(seats.iter().all(|&seat| seat < it.seats), Refusal::Invalid)?;
        check(
            seats.iter().all(|&seat| !self.taken.contains_key(&(show, seat))),
            Refusal::Conflict,
        )?;
        let (id, time) = (Digits(context.random()), context.time());
        check(!self.orders.contains_key(&id), Refusal::Conflict)?;
        let (cents, status) = (u64::from(it.cents) * seats.len() as u64, Status::Held);
        self.expiry.set(id, time + i64::from(it.hold_ms));
        Ok(self
            .store(context, Order { id, customer, time, show, seats, cents, status, code: None }))
    }

    fn store(&mut self, context: &mut Context<'_, Self>, order: Order) -> Reply {
        let are_taken = !matches!(order.status, Status::Expired | Status::Declined);
        for &seat in &order.seats {
            match are_taken {
                true => self.taken.insert((order.show, seat), order.id),
                false => self.taken.remove(&(order.show, seat)),
            };
        }
        let seats = Event::Seats { show: order.show, seats: order.seats.clone(), are_taken };
        context.emit(&seats).expect("an order has few seats");
        context.emit_to([&order.customer], &Event::Order(order.clone())).expect("it is short");
        self.orders.insert(order.id, order.clone());
        Reply::Order(order)
    }
}

fn check(holds: bool, refusal: Refusal) -> Result<(), Refusal> {
    if holds { Ok(()) } else { Err(refusal) }
}
