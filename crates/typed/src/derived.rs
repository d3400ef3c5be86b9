//! What the code of `derive(Data)` calls. Nothing here is for programs.

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{self, DeserializeOwned, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::codec::messages::check_report;
use crate::context::{Events, Reports};
use crate::data::Data;
pub use crate::data::hash::Variants;
use crate::data::hash::try_hash_of;
pub use crate::data::loss::Unfit;
pub use crate::data::parts::{Found, Parts, Step};
pub use crate::data::place::Place;
pub use crate::data::reader::{Fault, Fields, Input, Key, Read, Tagging, Variant};
pub use crate::data::record::copy_by_encoding;
use crate::data::record::encoded;
pub use crate::data::schema::{FieldLayout, Layout, Schema, Style, Types, VariantLayout};
pub use crate::state::Visit;
pub use crate::state::disk::build::Shape;

/// What a type can do of which the derive knows nothing. Where a bound does not hold, the function
/// of [`Fallback`] is called.
pub struct Any<T>(PhantomData<T>);

// With `DeserializeOwned`, the compiler would choose this for a `&'static str`, and then fail.
#[allow(missing_docs)]
impl<T: Deserialize<'static>> Any<T> {
    pub fn parse(input: Input<'_>) -> Read<T> {
        input.parse_trusted()
    }
}

#[allow(missing_docs)]
impl<T: Serialize> Any<T> {
    pub fn encode(value: &T) -> Option<Vec<u8>> {
        encoded(value).ok()
    }

    pub fn is_same(one: &T, other: &T) -> bool {
        try_hash_of(one) == try_hash_of(other)
    }
}

#[allow(missing_docs)]
impl<T: Default> Any<T> {
    pub fn by_default() -> Option<T> {
        Some(T::default())
    }
}

#[allow(missing_docs)]
impl<T: Clone> Any<T> {
    pub fn copy(value: &T) -> Option<T> {
        Some(value.clone())
    }
}

#[allow(missing_docs)]
impl<T: Events> Any<T> {
    pub fn event_schema(types: &mut Types) -> Option<Schema> {
        T::CODEC.is_none().then(|| T::Event::json_schema_of_type(types))
    }

    pub fn own_event_text(payload: &[u8]) -> Option<String> {
        (T::CODEC?.decode)(payload).map(|it| crate::codec::text(&it))
    }
}

#[allow(missing_docs)]
impl<T: Reports> Any<T> {
    pub fn check_report(report: &[u8], dropped: &[&str]) -> Result<(), Unfit> {
        check_report::<T::Report>(report, dropped)
    }

    pub fn report_schema(types: &mut Types) -> Option<Schema> {
        Some(T::Report::json_schema_of_type(types))
    }

    pub const fn has_reports() -> bool {
        true
    }
}

/// See [`Any`].
#[allow(missing_docs)]
pub trait Fallback<T> {
    fn parse(_: Input<'_>) -> Read<T> {
        Err(Fault::new(format!("serde cannot read a {}", type_name::<T>())))
    }

    fn encode(_: &T) -> Option<Vec<u8>> {
        None
    }

    fn is_same(_: &T, _: &T) -> bool {
        true
    }

    fn by_default() -> Option<T> {
        None
    }

    fn copy(_: &T) -> Option<T> {
        None
    }

    fn event_schema(_: &mut Types) -> Option<Schema> {
        None
    }

    fn own_event_text(_: &[u8]) -> Option<String> {
        None
    }

    fn report_schema(_: &mut Types) -> Option<Schema> {
        None
    }

    fn check_report(_: &[u8], _: &[&str]) -> Result<(), Unfit> {
        Ok(())
    }

    fn has_reports() -> bool {
        false
    }
}

impl<T> Fallback<T> for Any<T> {}

/// Whether serde has derived the `Deserialize` of `T`, which a derive macro cannot see. One that is
/// written by hand may check or convert, so the fields say nothing about it. The optimiser makes a
/// constant of this.
#[inline]
#[must_use]
pub fn is_derived<T: DeserializeOwned>() -> bool {
    matches!(T::deserialize(Probe::<T>(PhantomData)), Err(Verdict(true)))
}

/// Looks at the first visitor that it gets, and fails.
struct Probe<T>(PhantomData<T>);

#[derive(Debug, thiserror::Error)]
#[error("there is nothing to read")]
struct Verdict(bool);

impl de::Error for Verdict {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self(false)
    }
}

impl<'de, T> Deserializer<'de> for Probe<T> {
    type Error = Verdict;

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Verdict> {
        // Only the first test is done at compile time.
        let name = type_name::<V>();
        let is_generated = name.ends_with("::__Visitor<'_>") || name.contains("::__Visitor");
        Err(Verdict(is_generated && type_name::<V::Value>() == type_name::<T>()))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option
        unit unit_struct newtype_struct seq tuple tuple_struct map struct enum identifier
        ignored_any
    }
}
