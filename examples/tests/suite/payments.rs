//! Tests of the payments ledger.

use std::time::Duration;

use coracle::testkit::{Rng, Simulation};
use coracle::typed::TestService;
use coracle_examples::payments::api::{Answer, Command, Event, Payment, Read, Split};
use coracle_examples::payments::{Ledger, v1};

fn command(random: &mut Rng) -> Command {
    let (from, to, amount) = (random.below(3), random.below(4), random.below(50) as u32);
    let payment = Payment { from, to, amount, memo: random.chance(0.2).then(|| "rent".into()) };
    let (id, hold) = (random.below(1000), random.below(15) as u32);
    match random.below(8) {
        0 => Command::Open { first: 0, count: 4 },
        1 => Command::Split(Split { id, from, to: vec![to, 3], amount }),
        2 => Command::Capture { id: hold, transfer: id },
        3 => Command::Release { id: hold },
        4 | 5 => Command::Hold { id: hold, payment, for_ms: random.below(300) as u32 },
        _ => Command::Transfer { id, payment },
    }
}

#[test]
fn money_feed_and_statements_agree_under_faults_and_through_an_upgrade() {
    let summary = Simulation::of::<Ledger>()
        .commands(command)
        .queries(|random| match random.below(5) {
            4 => Read::Totals,
            account => Read::Statement { account, limit: 5 },
        })
        .always(|ledger| assert_eq!(ledger.accounts.values().map(|it| it.balance).sum::<i64>(), 0))
        .events(|ledger, events| {
            let mut copy: Ledger = Ledger::default();
            events.into_iter().for_each(|event| copy.apply(event));
            assert_eq!(copy.accounts, ledger.accounts);
            assert!(copy.transfers.iter().eq(ledger.transfers.iter()));
        })
        .upgrade_from::<v1::Ledger>()
        .seeds(2)
        .run();
    assert!(summary.queries > 6 * summary.seeds && summary.switches == summary.seeds);
}

#[test]
fn what_version_2_adds_is_invalid_until_the_switch_and_holds_and_keys_outlive_that() {
    const DONE: &[u8] = br#"{"is":"done"}"#;
    let open =
        [&b"\x03\xc7caller\0\x03key"[..], br#"{"op":"open","first":0,"count":50000}"#].concat();
    let hold = r#"{"op":"hold","id":7,"payment":{"from":0,"to":1,"amount":5},"for_ms":10}"#;
    let memo = r#"{"op":"transfer","id":1,"payment":{"from":0,"to":1,"amount":5,"memo":null}}"#;
    let split = r#"{"op":"split","id":2,"from":0,"to":[1,2],"amount":8}"#;
    let mut old = TestService::<v1::Ledger>::default();
    assert_eq!([&open, hold.as_bytes()].map(|it| old.request(it)), [DONE; 2]);
    assert_eq!([memo, split, ""].map(|it| old.request(it.as_bytes())), [b"error: invalid"; 3]);
    let mut new = old.upgrade::<Ledger>();
    assert_eq!([&open, memo.as_bytes(), split.as_bytes()].map(|it| new.request(it)), [DONE; 3]);
    new.advance(Duration::from_millis(10));
    assert_eq!(new.events().pop(), Some(Event::Expired { id: 7 }));
    assert_eq!(new.query(&Read::Balance { account: 0 }), Answer::Balance { balance: -13, held: 0 });
}
