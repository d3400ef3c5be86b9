//! Orders that a payment provider charges once: docs/recipes/other-system.md.

use std::error::Error;

use coracle::typed::{Client, Context, Data, QueryContext, Service, State, Table};
use serde::{Deserialize, Serialize};

#[derive(Default, State)]
pub struct Shop {
    last_order: u64,
    /// The amount of each order for which the provider has not answered yet.
    open: Table<u64, u64>,
    /// Whether the provider has accepted the charge.
    pub settled: Table<u64, bool>,
}

#[derive(Serialize, Deserialize, Data)]
pub enum Command {
    Order { amount: u64 },
    Settle { order: u64, is_paid: bool },
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Data)]
pub enum Answer {
    Order(u64),
    Open(Vec<(u64, u64)>),
}

impl Service for Shop {
    type Command = Command;
    /// Returns open orders after this one.
    type Query = u64;
    type Answer = Answer;

    fn execute(&mut self, _: &mut Context<'_, Self>, command: Command) -> Answer {
        match command {
            Command::Order { amount } => {
                self.last_order += 1;
                self.open.insert(self.last_order, amount);
                Answer::Order(self.last_order)
            }
            Command::Settle { order, is_paid } => {
                if self.open.remove(&order).is_some() {
                    self.settled.insert(order, is_paid);
                }
                Answer::Order(order)
            }
        }
    }

    fn query(&self, _: &QueryContext<'_>, after: u64) -> Answer {
        let open = self.open.range(after.saturating_add(1)..).take(100);
        Answer::Open(open.map(|(order, amount)| (*order, *amount)).collect())
    }
}

/// Tries each open order once. `charge` gets an idempotency key and an amount, and returns the
/// provider's decision, or `None` if no decision has arrived.
pub fn charge_open_orders(
    shop: &Client<Shop>,
    mut charge: impl FnMut(&str, u64) -> Option<bool>,
) -> Result<(), Box<dyn Error>> {
    let mut after = 0;
    while let Answer::Open(orders) = shop.query(&after)?
        && !orders.is_empty()
    {
        for (order, amount) in orders {
            if let Some(is_paid) = charge(&format!("order-{order}"), amount) {
                shop.execute(&Command::Settle { order, is_paid })?;
            }
            after = order;
        }
    }
    Ok(())
}
