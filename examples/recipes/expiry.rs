//! Seats that are held for a while, and then are free again: docs/recipes/expiry.md.

use coracle::typed::{Context, Data, OnTimer, QueryContext, Service, State, Table, Timers};
use serde::{Deserialize, Serialize};

const HOLD_MS: i64 = 10 * 60 * 1000;

#[derive(Default, State)]
pub struct Seats {
    holders: Table<u32, String>,
    /// Only seats that are not paid yet have a timer.
    holds: Timers<u32>,
}

#[derive(Serialize, Deserialize, Data)]
pub enum Command {
    Hold { seat: u32, name: String },
    Pay { seat: u32, name: String },
}

impl Service for Seats {
    type Command = Command;
    /// Whether this seat is free.
    type Query = u32;
    type Answer = bool;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) -> bool {
        match command {
            Command::Hold { seat, name } if !self.holders.contains_key(&seat) => {
                self.holders.insert(seat, name);
                self.holds.set(seat, context.time() + HOLD_MS);
                true
            }
            Command::Pay { seat, name } if self.holders.get(&seat) == Some(&name) => {
                self.holds.cancel(&seat);
                true
            }
            _ => false,
        }
    }

    fn query(&self, _: &QueryContext<'_>, seat: u32) -> bool {
        !self.holders.contains_key(&seat)
    }
}

impl OnTimer<u32> for Seats {
    fn on_timer(&mut self, _: &mut Context<'_, Self>, seat: u32) {
        self.holders.remove(&seat);
    }
}
