//! Tests of the market.

use coracle::testkit::Simulation;
use coracle_examples::market::{CLEARING, Market, Order};

#[test]
fn the_book_never_crosses_and_each_trade_is_cleared_once() {
    let summary = Simulation::of::<Market>()
        .commands(|it| Order {
            buys: it.chance(0.5),
            price: it.below(9) as u32,
            quantity: it.below(9) as u32,
        })
        .events(|market, books| {
            assert!(books.iter().map(|book| book.orders).eq(1..=market.orders));
            let mut pairs = books.iter().flat_map(|book| book.bids.iter().zip(&book.asks));
            assert!(pairs.all(|(bid, ask)| bid.price < ask.price));
        })
        .reports(CLEARING, |market, trades| {
            assert_eq!(
                trades.iter().map(|it| u64::from(it.1.quantity)).sum::<u64>(),
                market.volume
            );
        })
        .seeds(2)
        .run();
    assert!(summary.reports > 6 * summary.seeds);
}
