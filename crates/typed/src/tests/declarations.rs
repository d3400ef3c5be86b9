//! Unusual types that derive `Data`: each compiles without a warning, and survives a snapshot.

use std::cell::Cell;
use std::marker::PhantomData;
use std::net::IpAddr;

use derive::Data;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{checked_records, converted, data, table};

/// Names that hide those of the prelude.
#[allow(dead_code)]
mod own_names {
    type Result<T> = std::result::Result<T, ()>;
    struct Option;
    struct Some;
    struct Ok;

    super::data! {
        pub(super) struct Row { pub(super) input: u8, pub(super) fields: u8 }
    }
}

type Name = &'static str;

/// Neither field is a serde type that can be read.
#[derive(Data)]
struct ByHand {
    #[data(trusted)]
    name: Name,
    #[data(trusted)]
    cache: Cell<Option<std::ops::ControlFlow<u8>>>,
}

impl Serialize for ByHand {
    fn serialize<S: Serializer>(&self, target: S) -> Result<S::Ok, S::Error> {
        target.serialize_bool(self.name == "yes")
    }
}

impl<'de> Deserialize<'de> for ByHand {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let name = if bool::deserialize(source)? { "yes" } else { "no" };
        Ok(Self { name, cache: Cell::default() })
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Listed(u8);

impl crate::data::Data for Listed {}

macro_rules! renamed {
    ($name:literal, $rule:meta) => {
        data! {
            #[serde($rule)]
            struct FromMacro { #[serde(rename = $name)] one: IpAddr, other_one: u8 }
        }
    };
}
renamed!("first", rename_all = "camelCase");

data! {
    enum Never {}
    struct Unit;
    struct NoItems();

    #[derive(Copy)]
    #[repr(C, packed)]
    struct Packed { small: u8, large: u64 }

    #[serde(try_from = "u8", into = "u8")]
    struct Flag { is_set: bool }

    #[serde(bound = "T: crate::data::Data")]
    struct Generic<T, const N: usize> where T: Clone {
        items: Vec<(T, Option<Box<Self>>)>,
        #[data(trusted)]
        #[serde(skip)]
        marker: PhantomData<[T; N]>,
    }

    struct Dropping(String, #[serde(default = "highest")] u8);

    #[serde(tag = "kind")]
    enum Buffered<T> {
        With { value: T, wide: u128 },
        #[deprecated]
        Earlier { value: T },
        #[serde(skip)]
        #[allow(dead_code)]
        Skipped(#[data(trusted)] Cell<u8>),
    }
}

impl Drop for Dropping {
    fn drop(&mut self) {
        self.0.clear();
    }
}

impl TryFrom<u8> for Flag {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, &'static str> {
        (number < 2).then_some(Self { is_set: number == 1 }).ok_or("expected 0 or 1")
    }
}

impl From<Flag> for u8 {
    fn from(flag: Flag) -> Self {
        flag.is_set.into()
    }
}

#[test]
fn unusual_types_survive_where_serde_cannot_read_them() {
    let generic = Generic::<u8, 2> { items: vec![(1, None)], marker: PhantomData };
    let first = (None::<Never>, Unit, NoItems(), Packed { small: 1, large: 2 }, Listed(1));
    let from_macro = FromMacro { one: [1; 4].into(), other_one: 1 };
    let second = (Flag { is_set: true }, generic, Dropping("a".into(), 1), from_macro);
    let value = (first, second, own_names::Row { input: 1, fields: 2 });
    let rows = table(Buffered::With { value, wide: 1 });

    checked_records(&rows).unwrap();
    assert_eq!(converted(&rows, &[]), Ok(rows));
}

#[test]
fn a_type_with_its_own_encoding_may_leave_out_a_trusted_field() {
    let cache = Cell::new(Some(std::ops::ControlFlow::Break(1)));
    let rows = table(Buffered::With { value: ByHand { name: "yes", cache }, wide: 1 });

    checked_records(&rows).unwrap();
    let restored =
        converted::<crate::state::table::Table<u64, Buffered<ByHand>>>(&rows, &[]).unwrap();

    let Buffered::With { value, .. } = &restored[&7] else { panic!("another variant") };
    assert_eq!((value.name, value.cache.get()), ("yes", None));
}

const fn highest() -> u8 {
    u8::MAX
}
