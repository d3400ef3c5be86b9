//! Tests what the recipes promise.

use std::collections::BTreeMap;
use std::time::Duration;

use coracle::typed::TestService;

use super::access::Notes;
use super::expiry::{self, Seats};
use super::member::Member;
use super::other_system::{self, Answer, OrderId, Shop, charge_open_orders};

#[test]
fn a_hold_expires_also_across_a_restart_unless_its_holder_pays() {
    let mut seats = TestService::<Seats>::default();
    let hold = |seat, name: &str| expiry::Command::Hold { seat, name: name.into() };
    let pay = |seat, name: &str| expiry::Command::Pay { seat, name: name.into() };
    assert!(seats.execute(&hold(1, "ann")) && seats.execute(&hold(2, "ann")));
    assert!(!seats.execute(&hold(1, "bob")) && !seats.execute(&pay(1, "bob")));
    seats.advance(Duration::from_secs(599));
    seats.restart();
    assert!(seats.execute(&pay(2, "ann")) && !seats.query(&1));
    seats.advance(Duration::from_secs(1));
    assert!(seats.query(&1) && !seats.query(&2));
    assert!(!seats.execute(&pay(1, "ann")));
}

fn order_id(number: u64) -> OrderId {
    OrderId(uuid::Uuid::from_u64_pair(7, number))
}

#[test]
fn each_order_is_charged_once_although_answers_of_the_provider_are_lost() {
    let member = Member::launch::<Shop>(29_500);
    let shop = member.client::<Shop>();
    for amount in 1..=150 {
        shop.execute(&other_system::Command::Order { order: order_id(amount), amount }).unwrap();
    }
    // The provider charges at the first call with a key. For odd amounts, that answer is lost.
    let (mut charged, mut calls) = (BTreeMap::new(), 0);
    for open_orders in [75, 0, 0] {
        let provider = |key: &str, amount: u64| {
            calls += 1;
            let is_repeated = charged.insert(key.to_owned(), amount).is_some();
            (is_repeated || amount.is_multiple_of(2)).then_some(true)
        };
        charge_open_orders(&shop, provider).unwrap();
        assert!(matches!(shop.query(&None).unwrap(), Answer::Open(it) if it.len() == open_orders));
    }
    assert_eq!((charged.values().sum::<u64>(), calls), (150 * 151 / 2, 150 + 75));
}

#[test]
fn a_second_worker_does_not_change_a_settled_order() {
    let mut shop = TestService::<Shop>::default();
    let order = order_id(1);
    for is_paid in [true, false] {
        shop.execute(&other_system::Command::Order { order, amount: 5 });
        shop.execute(&other_system::Command::Settle { order, is_paid });
    }
    shop.restart();
    assert_eq!(shop.state().settled.get(&order), Some(&true));
}

#[test]
fn only_the_owner_and_the_support_read_a_note() {
    let member = Member::launch::<Notes>(29_750);
    assert_eq!(member.post("ann", "/request", "", r#""mine""#), r#"{"Note":null}"#);
    let read = |caller| member.post(caller, "/query", "", r#""ann""#);
    assert_eq!([read("ann"), read("support")], [r#"{"Note":"mine"}"#; 2]);
    assert_eq!(read("bob"), r#""Forbidden""#);
    let without_name = member.client::<Notes>().execute(&"nobody's".into()).unwrap();
    assert_eq!(without_name, super::access::Answer::Forbidden);
}
