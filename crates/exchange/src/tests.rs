//! Tests the exchange with the test kit, as a user would.

use std::time::Duration;

use coracle::testkit::Simulation;
use coracle::typed::{TestService, Timestamp};

use super::*;

fn place(id: u64, firm: u32, side: Side, price: i64) -> Command {
    Command::Place(Order { id, firm, instrument: 1, side, price, amount: 10 })
}

#[test]
fn the_best_price_trades_first_and_only_its_firms_see_the_fills() {
    let mut exchange = TestService::<Exchange>::default();
    exchange.execute(&place(1, 1, Side::Sell, 101));
    exchange.execute(&place(2, 2, Side::Sell, 100));
    exchange.advance(Duration::from_millis(7));
    let answer = exchange.execute(&place(3, 3, Side::Buy, 101));
    assert_eq!(answer, Answer::Done { open: 0, trades: 1, volume: 10 });
    let fill =
        Event::Fill { id: 2, price: 100, amount: 10, time: Timestamp::from_nanos(7_000_000) };
    assert_eq!(exchange.set_principal("firm-2").events_on("firm/2"), [fill]);
    assert_eq!(exchange.set_principal("firm-1").events_on("firm/2"), []);
    assert_eq!(exchange.events_on("book/1").len(), 3);
    let quote = Quote { side: Side::Sell, price: 101, amount: 10 };
    assert_eq!(exchange.copy_topic("book/1"), Some(vec![(1_u64, quote)]));
    assert_eq!(exchange.copy_topic::<u64, Quote>("firm/1"), None);
}

#[test]
fn a_disconnect_cancels_only_the_orders_of_its_connection() {
    let mut exchange = TestService::<Exchange>::default();
    let first = exchange.connect();
    exchange.execute(&place(1, 1, Side::Buy, 99));
    exchange.connect();
    exchange.execute(&place(1, 1, Side::Buy, 98));
    exchange.restart();
    exchange.events();
    exchange.disconnect(first);
    exchange.disconnect(first);
    assert_eq!((exchange.events(), exchange.query(&()).resting), (vec![Event::Removed(1)], 1));
}

#[test]
fn market_data_shows_the_book_under_faults_and_disconnects() {
    let mut last_id = 1;
    Simulation::of::<Exchange>()
        .first_commands([place(1, 1, Side::Buy, 1)])
        .commands(move |random| {
            last_id += 1;
            let side = if random.chance(0.5) { Side::Buy } else { Side::Sell };
            place(last_id, 1, side, 95 + random.below(10).cast_signed())
        })
        .faults(&[coracle::testkit::Fault::Disconnect, coracle::testkit::Fault::KillLeader])
        .events_on("anyone", "book/1", |exchange, events| {
            assert!(matches!(events[0], Event::Added(1, Quote { price: 1, .. })));
            assert!(events.iter().any(|it| matches!(it, Event::Removed(_))), "no disconnect");
            let mut depth = Depth::default();
            assert!(events.into_iter().all(|event| depth.apply(event)));
            assert_eq!(depth.0.len(), exchange.orders.len());
        })
        .message_count(300)
        .seeds(2)
        .run();
}

/// An SBE message of schema 7, written without the generated codecs.
fn message(template: u16, numbers: &[i64], rest: &[u8]) -> Vec<u8> {
    let header = [(numbers.len() * 8 + rest.len()) as u16, template, 7, 0].map(u16::to_le_bytes);
    let numbers = numbers.iter().flat_map(|it| it.to_le_bytes());
    header.into_iter().flatten().chain(numbers).chain(rest.iter().copied()).collect()
}

#[test]
fn a_client_of_aeron_gets_its_fills_and_answers_in_sbe() {
    let mut exchange = TestService::<Exchange>::default();
    let client = exchange.connect_plain();
    let sell = message(1, &[5, 100, 30], &[9, 0, 0, 0, 1, 0, 1]);
    for bytes in [&sell[..], &sell[..sell.len() - 1], &message(2, &[5, 100, 30], &[0; 7])] {
        exchange.send_plain(client, bytes);
    }
    exchange.execute(&place(1, 1, Side::Buy, 101));
    let (rests, refused) = (message(2, &[30, 0, 0], &[]), message(2, &[-1, 0, 0], &[]));
    let fill = message(3, &[5, 100, 10, 0, 0], &[9, 0, 0, 0, 3]);
    assert_eq!(exchange.received_plain(client), [rests, refused.clone(), refused, fill]);
}
