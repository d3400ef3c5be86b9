//! Orders that a payment provider charges once: docs/recipes/other-system.md.

use std::error::Error;
use std::ops::Bound::{Excluded, Unbounded};

use coracle::typed::{Client, Context, Data, QueryContext, Service, State, Table};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The customer's program chooses it at random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Data)]
pub struct OrderId(#[data(trusted)] pub Uuid);

#[derive(Default, State)]
pub struct Shop {
    /// The amount of each order for which the provider has not answered yet.
    open: Table<OrderId, u64>,
    /// Whether the provider has accepted the charge.
    pub settled: Table<OrderId, bool>,
}

#[derive(Serialize, Deserialize, Data)]
pub enum Command {
    Order { order: OrderId, amount: u64 },
    Settle { order: OrderId, is_paid: bool },
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Data)]
pub enum Answer {
    Order(OrderId),
    Open(Vec<(OrderId, u64)>),
}

impl Service for Shop {
    type Command = Command;
    /// Returns open orders after this one, or from the first on.
    type Query = Option<OrderId>;
    type Answer = Answer;

    fn execute(&mut self, _: &mut Context<'_, Self>, command: Command) -> Answer {
        match command {
            Command::Order { order, amount } => {
                if !self.open.contains_key(&order) && !self.settled.contains_key(&order) {
                    self.open.insert(order, amount);
                }
                Answer::Order(order)
            }
            Command::Settle { order, is_paid } => {
                if self.open.remove(&order).is_some() {
                    self.settled.insert(order, is_paid);
                }
                Answer::Order(order)
            }
        }
    }

    fn query(&self, _: &QueryContext<'_>, after: Option<OrderId>) -> Answer {
        let open = self.open.range((after.map_or(Unbounded, Excluded), Unbounded)).take(100);
        Answer::Open(open.map(|(order, amount)| (*order, *amount)).collect())
    }
}

/// Tries each open order once. `charge` gets an idempotency key and an amount, and returns the
/// provider's decision, or `None` if no decision has arrived.
pub fn charge_open_orders(
    shop: &Client<Shop>,
    mut charge: impl FnMut(&str, u64) -> Option<bool>,
) -> Result<(), Box<dyn Error>> {
    let mut after = None;
    while let Answer::Open(orders) = shop.query(&after)?
        && !orders.is_empty()
    {
        for (order, amount) in orders {
            if let Some(is_paid) = charge(&order.0.to_string(), amount) {
                shop.execute(&Command::Settle { order, is_paid })?;
            }
            after = Some(order);
        }
    }
    Ok(())
}
