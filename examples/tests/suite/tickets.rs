//! Tests of the ticket shop.

use std::collections::BTreeSet;
use std::time::Duration;

use coracle::testkit::Simulation;
use coracle::typed::TestService;
use coracle_examples::tickets::{Command, Event, Order, Query, Refusal, Reply, Shop, Show, Status};

const OVERVIEW: Query = Query::Overview { show: 1, before: None };

fn add_show(hold_ms: u32) -> Command {
    Command::AddShow {
        id: 1,
        show: Show { name: "Tosca".into(), seats: 40, cents: 2_500, hold_ms },
    }
}

fn hold(shop: &mut TestService<Shop>, customer: &str, seat: u32) -> Result<Order, Refusal> {
    match shop.set_principal(customer).execute(&Command::Hold { show: 1, seats: vec![seat] })? {
        Reply::Order(order) => Ok(order),
        other => panic!("{other:?}"),
    }
}

fn opened() -> TestService<Shop> {
    let mut shop = TestService::<Shop>::default();
    assert_eq!(shop.set_principal("user:ann").execute(&add_show(1)), Err(Refusal::Forbidden));
    assert_eq!(shop.set_principal("user:admin").execute(&add_show(60_000)), Ok(Reply::Done));
    shop
}

#[test]
fn only_its_customer_buys_an_order_and_only_the_payer_settles_it() {
    let mut shop = opened();
    let order = hold(&mut shop, "user:ann", 7).unwrap().id;
    assert_eq!(hold(&mut shop, "user:bob", 7), Err(Refusal::Conflict));
    assert_eq!(shop.execute(&Command::Buy { order }), Err(Refusal::NotFound));
    shop.set_principal("user:ann").execute(&Command::Buy { order }).unwrap();
    let settle = Command::Settle { order, is_paid: true };
    assert_eq!(shop.execute(&settle), Err(Refusal::Forbidden));
    let paid = shop.set_principal("payer").execute(&settle);
    assert!(matches!(paid, Ok(Reply::Order(Order { status: Status::Paid, code: Some(_), .. }))));
}

#[test]
fn a_customer_sees_all_seats_and_only_their_own_orders() {
    let mut shop = opened();
    let orders = [("user:ann", 1), ("user:bob", 2)].map(|it| hold(&mut shop, it.0, it.1).unwrap());
    let seats = |seat| Event::Seats { show: 1, seats: vec![seat], are_taken: true };
    assert_eq!(shop.events_for("user:ann"), [seats(1), Event::Order(orders[0].clone()), seats(2)]);
    assert_eq!(shop.events_for("reports").len(), 4);
    let Ok(Reply::Overview { taken, orders: own, cursor, .. }) = shop.query(&OVERVIEW) else {
        panic!()
    };
    assert_eq!((taken, &own[..], &*cursor), (vec![1, 2], &orders[1..], "4"));
    shop.advance(Duration::from_secs(60));
    assert!(hold(&mut shop, "user:bob", 1).is_ok());
}

#[test]
fn no_seat_is_held_twice_while_members_fail() {
    let mut is_first = true;
    let summary = Simulation::of::<Shop>()
        .commands_as(move |random| match std::mem::take(&mut is_first) {
            true => ("user:admin".to_string(), add_show(50)),
            false => {
                let seats = vec![random.below(40) as u32];
                (format!("user:{}", random.below(3)), Command::Hold { show: 1, seats })
            }
        })
        .queries_as(|random| (format!("user:{}", random.below(3)), OVERVIEW))
        .events(|_, events| {
            let (mut taken, mut ids) = (BTreeSet::new(), BTreeSet::new());
            for event in events {
                let Event::Order(Order { id, seats, status, .. }) = event else { continue };
                match status {
                    Status::Held => assert!(taken.insert(seats) && ids.insert(id)),
                    _ => assert!(taken.remove(&seats)),
                }
            }
            assert!(ids.len() > 10);
        })
        .seeds(2)
        .run();
    assert!(summary.queries > 12 * summary.seeds);
}
