//! A snapshot gives the same state, or is refused when it is written.

use std::collections::BTreeMap;
use std::net::IpAddr;

use runtime::random::Rng;

use super::shapes::{Dice, Discount, Tree};
use super::{checked_records, converted, data, table};
use crate::data::Data;
use crate::data::hash::hash_of;
use crate::state::Stored;
use crate::state::table::Table;
use crate::state::timers::Timers;

fn dice(seed: u64, has_odd_values: bool) -> Dice {
    Dice { rng: Rng::new(seed, "shapes"), has_odd_values }
}

#[test]
fn ordinary_shapes_are_never_refused() {
    for seed in 0..40 {
        let mut dice = dice(seed, false);
        let rows: Table<u64, Tree> = (0..100).map(|key| (key, dice.tree(key as u32 % 5))).collect();

        let records = checked_records(&rows).unwrap_or_else(|it| panic!("seed {seed}: {it}"));

        assert!(records.len() > 1 && records.into_iter().eq(rows.records_after(&[])));
        assert!(converted(&rows, &[]) == Ok(rows), "seed {seed}");
    }
}

#[test]
fn a_value_is_refused_exactly_if_it_would_come_back_as_another() {
    let mut refusals = 0;
    for seed in 0..4_000 {
        let value = Some(dice(seed, true).tree(seed as u32 % 4));
        let rows = table(value.clone());

        let is_same = converted(&value, &[]).as_ref() == Ok(&value);

        assert_eq!(checked_records(&value).is_ok(), is_same, "seed {seed}: {value:?}");
        assert_eq!(checked_records(&rows).is_ok(), is_same, "seed {seed}: {value:?}");
        refusals += usize::from(!is_same);
    }
    assert!((300..2_000).contains(&refusals), "{refusals}");
}

#[test]
fn damaged_records_cause_no_panic() {
    let (mut dice, mut rng) = (dice(1, true), Rng::new(1, "damage"));
    for _ in 0..200 {
        let rows = table(dice.tree(3));
        let record = rows.records_after(&[]).next().unwrap();
        for _ in 0..30 {
            let (mut damaged, at) = (record.clone(), rng.below(record.len() as u64) as usize);
            damaged[at] = rng.next_u64() as u8;
            let _ = (rows.clone().restore(&damaged, true), rows.check(&damaged));
            assert!(rows.clone().restore(&record[..at], true).is_err());
        }
    }
}

data! {
    #[serde(tag = "by")]
    enum Payment {
        Card { from: IpAddr },
        Coin { wei: u128 },
    }
}

#[test]
fn records_that_serde_alone_cannot_read_are_loaded() {
    let card = b"\x92\x01\x82\xa2by\xa4Card\xa4from\x81\xa2V4\x94\x7f\0\0\x01";
    let coin = b"\x92\x02\x82\xa2by\xa4Coin\xa3wei\xc4\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x05";
    let record = [&b"\xdc\0\x02"[..], card, coin].concat();
    let mut rows = Table::<u8, Payment>::default();

    assert!(rows.restore_unchecked(&record, true).is_err());
    rows.restore(&record, true).unwrap();

    assert_eq!(rows[&1], Payment::Card { from: [127, 0, 0, 1].into() });
    assert_eq!(rows[&2], Payment::Coin { wei: 5 });
    assert_eq!(rows.describe(&record).unwrap()[1], r#"[2] = {"by":"Coin","wei":5}"#);
    assert_eq!(checked_records(&rows), Ok(vec![record]));
}

#[test]
fn a_refusal_names_the_row_and_the_cause() {
    let error = checked_records(&table(Discount::Percent(50))).unwrap_err();
    assert!(error.starts_with("row 7: it would be read back as another value"), "{error}");
}

/// Each row fills a record, and all have the same value.
fn long_rows<K: Data + Ord>(keys: impl IntoIterator<Item = K>) -> Table<K, String> {
    keys.into_iter().map(|key| (key, "x".repeat(5_000))).collect()
}

#[test]
fn a_key_is_refused_whose_record_equals_that_of_another() {
    let later = long_rows([Discount::Cents(1), Discount::Cents(2), Discount::Percent(1)]);
    let lowest = long_rows([Some(()), None].map(std::cmp::Reverse));
    for error in [checked_records(&later), checked_records(&lowest)].map(Result::unwrap_err) {
        assert!(error.contains("the key does not survive"), "{error}");
    }
}

data! {
    #[derive(Eq, PartialOrd, Ord)]
    struct Ranked {
        #[data(trusted)]
        #[serde(skip)]
        rank: u8,
        id: u8,
    }

    #[derive(Eq, PartialOrd, Ord)]
    struct Unreadable(#[serde(deserialize_with = "refuse")] u8);
}

fn refuse<'de, D: serde::Deserializer<'de>>(_: D) -> Result<u8, D::Error> {
    Err(serde::de::Error::custom("never"))
}

#[test]
fn a_key_is_refused_whose_order_would_change() {
    let rows = long_rows([Ranked { rank: 0, id: 2 }, Ranked { rank: 1, id: 1 }]);
    assert!(checked_records(&rows).unwrap_err().contains("another place in the order"));
}

#[test]
fn a_table_continues_after_a_key_that_cannot_be_read() {
    let rows = long_rows((0..6).map(Unreadable));
    let records: Vec<_> = rows.records_after(&[]).collect();

    assert!(rows.records_after(&records[0]).eq(records[1..].iter().cloned()));
    assert_eq!(rows.check(&records[0]), Err("row 0: the key does not survive: never".into()));
}

#[test]
fn only_the_hash_of_variants_tells_untagged_ones_apart() {
    let [cents, percent] = [Discount::Cents(50), Discount::Percent(50)];
    let deep = |it: &Discount| BTreeMap::from([(1, vec![Some(Box::new((it.clone(),)))])]);
    let keyed = |it: &Discount| long_rows([it.clone()]);
    let pairs: [[&dyn Stored; 2]; 3] = [
        [&deep(&cents), &deep(&percent)],
        [&table(deep(&cents)), &table(deep(&percent))],
        [&keyed(&cents), &keyed(&percent)],
    ];
    for [one, other] in pairs {
        assert_eq!(one.state_hash(), other.state_hash());
        assert_ne!(one.variants_hash(), other.variants_hash());
    }
}

#[test]
fn the_hashes_of_a_table_depend_only_on_its_rows() {
    let mut rows = table(Discount::Cents(1));
    rows.insert(8, Discount::Cents(2));
    rows.update(&7, |it| *it = Discount::Percent(3));
    rows.remove(&8);

    assert_eq!(rows, table(Discount::Percent(3)));
    assert_eq!(rows.state_hash(), hash_of(&(hash_of(&7), 3)));
    assert_eq!(table(Payment::Coin { wei: 1 }).variants_hash(), 0);
}

#[test]
fn timers_come_back_in_the_order_of_their_deadlines() {
    let mut timers = Timers::default();
    (0..2_000_u64).for_each(|key| timers.set(key, -key.cast_signed()));

    assert!(checked_records(&timers).unwrap().len() > 1);
    assert_eq!(converted(&timers, &[]), Ok(timers));
}

#[test]
fn only_fields_without_content_are_empty() {
    let empty: [&dyn Stored; 4] =
        [&None::<u8>, &Vec::<u8>::new(), &Table::<u8, u8>::default(), &Timers::<u8>::default()];
    let full: [&dyn Stored; 4] = [&0_u8, &false, &vec![None::<u8>], &table(())];

    assert!(empty.iter().all(|it| it.is_empty_value() && checked_records(*it).is_ok()));
    assert!(!full.iter().any(|it| it.is_empty_value()));
}
