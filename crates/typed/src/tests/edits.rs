//! A changed type keeps each stored value, or the restore is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::Deserialize;

use super::{converted, data, table};
use crate::data::Data;
use crate::data::loss::Unfit;
use crate::state::Stored;
use crate::state::table::Table;

fn convert<New: Data>(old: impl Data, dropped: &[&str]) -> Result<New, Unfit> {
    converted::<Table<u64, New>>(&table(old), dropped).map(|mut it| it.remove(&7).unwrap())
}

/// The path by which a conversion that is refused could be allowed.
fn refusal<New: Data + std::fmt::Debug>(old: impl Data) -> Option<String> {
    convert::<New>(old, &[]).unwrap_err().path
}

data! {
    struct Order { seats: u32, code: Option<String> }
    struct Renamed { seats: u32, confirmation: Option<String> }
    struct Aliased { seats: u32, #[serde(alias = "code")] confirmation: Option<String> }
    struct Extended { #[serde(default)] fee: u8, code: Option<String>, seats: u128 }
    struct Demanding { seats: u32, code: Option<String>, fee: u8 }
    struct Customer<T> { orders: BTreeMap<String, Vec<T>> }

    #[derive(Default)]
    #[serde(default)]
    struct Thrifty { #[serde(skip_serializing_if = "is_zero")] seats: u32, fee: u8 }

    struct Flattened {
        #[serde(flatten)] order: Aliased,
        #[serde(flatten)] rest: BTreeMap<String, String>,
    }

    enum State { Open, Paid(u8) }
    enum StateRenamed { Pending, Settled(u8) }
    enum StateAliased { #[serde(alias = "Open")] Pending, #[serde(alias = "Paid")] Settled(u8) }
    enum StateOther { Paid(u8), #[serde(other)] Unknown }

    #[serde(tag = "by")]
    enum Card { Card { from: IpAddr } }
    #[serde(tag = "by")]
    enum CardExtended { Card { from: IpAddr, note: Option<String> } }
}

const fn is_zero(number: &u32) -> bool {
    *number == 0
}

fn order() -> Order {
    Order { seats: 2, code: Some("a".into()) }
}

#[test]
fn only_the_hash_of_names_shows_a_renamed_field() {
    let renamed = || Renamed { seats: order().seats, confirmation: order().code };
    let tables = (table(order()), table(renamed()));
    let pairs: [[&dyn Stored; 2]; 2] = [[&order(), &renamed()], [&tables.0, &tables.1]];
    for [one, other] in pairs {
        assert_eq!(one.state_hash(), other.state_hash());
        assert_ne!(one.names_hash(), other.names_hash());
    }
}

#[test]
fn a_renamed_field_is_refused_unless_it_is_named_or_empty() {
    let unfit = convert::<Renamed>(order(), &["seats", "cod"]).unwrap_err();
    let without = Ok(Renamed { seats: 2, confirmation: None });

    assert_eq!(unfit.text, "row 7: the stored value of `code` would be lost");
    assert_eq!(unfit.path.as_deref(), Some("code"));
    assert_eq!(convert(order(), &["code"]), without);
    assert_eq!(convert(order(), &[""]), without);
    assert_eq!(convert(Order { code: None, ..order() }, &[]), without);
    assert!(converted::<Option<Renamed>>(&Some(order()), &[]).is_err());
}

#[test]
fn a_path_has_no_keys_of_maps_and_no_indexes() {
    let customer = Customer { orders: [("ann", 1), ("bob", 2)].map(orders_of).into() };

    assert_eq!(refusal::<Customer<Renamed>>(customer.clone()).unwrap(), "orders.code");
    assert!(convert::<Customer<Renamed>>(customer, &["orders.code"]).is_ok());
}

fn orders_of((name, count): (&str, usize)) -> (String, Vec<Order>) {
    (name.into(), vec![order(); count])
}

#[test]
fn edits_that_keep_all_values_pass() {
    let (code, from) = (order().code, [10, 0, 0, 1].into());

    assert_eq!(convert(order(), &[]), Ok(Aliased { seats: 2, confirmation: code.clone() }));
    assert_eq!(convert(order(), &[]), Ok(Extended { fee: 0, code, seats: 2 }));
    assert_eq!(convert(Order { seats: 0, code: None }, &[]), Ok(Thrifty::default()));
    assert_eq!(convert(Card::Card { from }, &[]), Ok(CardExtended::Card { from, note: None }));
    assert_eq!(convert(State::Open, &[]), Ok(StateAliased::Pending));
    assert_eq!(convert(State::Paid(1), &[]), Ok(StateAliased::Settled(1)));
    assert_eq!(convert((-5_i64, 3_u8, 0.1_f32), &[]), Ok((-5_i128, 3.0, f64::from(0.1_f32))));
    assert_eq!(convert(vec![2, 1], &[]), Ok(BTreeSet::from([1, 2])));
}

#[test]
fn a_flattened_map_does_not_get_what_an_alias_has_read() {
    let expected = Aliased { seats: 2, confirmation: order().code };
    assert_eq!(convert(order(), &[]), Ok(Flattened { order: expected, rest: BTreeMap::new() }));
}

#[test]
fn edits_that_change_a_value_are_refused() {
    let whole = Some(String::new());

    assert_eq!(refusal::<f32>(0.1_f64), whole);
    assert_eq!(refusal::<f64>(u64::MAX - 1), whole);
    assert_eq!(refusal::<BTreeSet<u8>>(vec![1_u8, 1]), whole);
    assert_eq!(refusal::<StateOther>(State::Open), whole);
}

#[test]
fn rows_that_cannot_be_read_are_refused_whatever_is_named() {
    let unfit = convert::<Demanding>(order(), &[""]).unwrap_err();

    assert_eq!((unfit.text.as_str(), unfit.path), ("row 7: missing field `fee`", None));
    assert_eq!(refusal::<StateRenamed>(State::Paid(1)), None);
    assert_eq!(refusal::<u8>(256_u32), None);
    assert_eq!(refusal::<u128>(-1_i64), None);
}

#[test]
fn keys_that_do_not_fit_or_become_equal_are_refused() {
    let pairs = vec![(1_u8, 1_u8), (1, 2)];

    let text = converted::<Table<String, u8>>(&table(1_u8), &[""]).unwrap_err().text;
    let equal = converted::<Table<u8, u8>>(&pairs, &[""]).unwrap_err();

    assert!(text.starts_with("row 7: the key does not fit: "), "{text}");
    assert_eq!((equal.text.as_str(), equal.path), ("row 1: two rows get this key", None));
}

#[test]
fn a_long_table_does_not_become_a_list_of_its_last_rows() {
    let rows: Table<u64, u64> = (0..5_000).map(|it| (it, it)).collect();
    assert!(converted::<Vec<(u64, u64)>>(&rows, &[]).is_err());
}

#[derive(Debug, PartialEq, serde::Serialize, derive::Data)]
struct Even(u8);

impl<'de> Deserialize<'de> for Even {
    fn deserialize<D: serde::Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let even = Some(u8::deserialize(source)?).filter(|it| it % 2 == 0);
        even.map(Self).ok_or_else(|| serde::de::Error::custom("odd"))
    }
}

#[test]
fn a_deserialize_that_is_written_by_hand_is_not_bypassed() {
    assert_eq!(convert(2_u8, &[]), Ok(Even(2)));
    assert_eq!(convert::<Even>(3_u8, &[]).unwrap_err().text, "row 7: odd");
    assert!(!crate::codec::Codec::Json.is_readable(&Even(3), b"3"));
}
