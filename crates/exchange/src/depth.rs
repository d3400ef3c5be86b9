//! [`Depth`]: the book as a subscriber of market data knows it.

use std::collections::BTreeMap;

use crate::messages::{Event, Quote};

/// The resting orders by their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Depth(pub BTreeMap<u64, Quote>);

impl Depth {
    /// Returns false if the event does not fit, because one is missing or has come twice.
    pub fn apply(&mut self, event: Event) -> bool {
        match event {
            Event::Added(number, quote) => self.0.insert(number, quote).is_none(),
            Event::Removed(number) => self.0.remove(&number).is_some(),
            Event::Traded { number, amount, .. } => {
                let Some(quote) = self.0.get_mut(&number) else { return false };
                quote.amount -= amount;
                quote.amount > 0 || self.0.remove(&number).is_some_and(|it| it.amount == 0)
            }
            Event::Fill { .. } => true,
        }
    }
}
