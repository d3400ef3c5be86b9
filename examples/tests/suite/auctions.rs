//! A simulation whose commands name rows by ids that the service has drawn.

use std::sync::atomic::{AtomicU64, Ordering};

use coracle::testkit::Simulation;
use coracle::typed::{Context, Data, QueryContext, Service, State, Table};
use serde::{Deserialize, Serialize};

#[derive(Default, State)]
struct House {
    bids: Table<u64, u64>,
}

#[derive(Debug, Serialize, Deserialize, Data)]
enum Command {
    Open,
    Bid { auction: u64 },
}

impl Service for House {
    type Command = Command;
    type Query = u64;
    type Answer = Option<u64>;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) -> Option<u64> {
        match command {
            Command::Open => self.bids.insert(context.random(), 0),
            Command::Bid { auction } => self.bids.update(&auction, |it| *it += 1).map(|()| auction),
        }
    }

    fn query(&self, _: &QueryContext<'_>, auction: u64) -> Option<u64> {
        self.bids.get(&auction).copied()
    }
}

#[test]
fn revised_commands_and_queries_reach_rows_with_random_ids() {
    static MOST_BIDS: AtomicU64 = AtomicU64::new(0);
    Simulation::of::<House>()
        .commands(|random| match random.chance(0.3) {
            true => Command::Open,
            false => Command::Bid { auction: random.below(100) },
        })
        .revise_commands(|house, _principal, command| {
            if let Command::Bid { auction } = command {
                let index = *auction as usize % house.bids.len().max(1);
                *auction = house.bids.keys().nth(index).copied().unwrap_or(0);
            }
        })
        .queries(|_| 0)
        .revise_queries(|house, principal, auction| {
            let busiest = house.bids.iter().max_by_key(|it| it.1);
            (*principal, *auction) = ("ann".into(), busiest.map_or(0, |it| *it.0));
        })
        .query_answers(|principal, auction, bids| {
            assert_eq!((principal, bids.is_some()), ("ann", auction != 0));
            MOST_BIDS.fetch_max(bids.unwrap_or(0), Ordering::Relaxed);
        })
        .seeds(2)
        .run();
    assert!(MOST_BIDS.load(Ordering::Relaxed) > 3);
}
