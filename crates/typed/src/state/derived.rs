//! What the code of `derive(Data)` calls. Nothing here is for programs.

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{self, DeserializeOwned, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

pub use super::hash::Variants;
use super::hash::try_hash_of;
pub use super::reader::{Fault, Fields, Input, Key, Read, Tagging, Variant};
use super::record::{Cursor, encoded};
pub use super::schema::{FieldLayout, Layout, Schema, Style, Types, VariantLayout};
pub use crate::Unfit;
pub use crate::unknown_fields::parts::{Found, Parts, Step};
use crate::{Codec, Data, Events, Reports};

/// A level is at most two levels of an encoding, of which consumers read 128.
const PLAIN_LEVELS_MAX: u8 = 32;

/// Where in an event or a row a value is. A value is plain if it certainly comes back from there,
/// so that it need not be read back.
#[derive(Clone, Copy)]
pub struct Place {
    levels: u8,
    has_names: bool,
    /// Inside a tagged enum, where serde reads only simple values.
    pub(crate) is_buffered: bool,
    /// Directly inside a `Some`, where null would be read as `None`.
    pub(crate) is_optional: bool,
}

impl Place {
    pub(crate) fn new(codec: Codec) -> Self {
        let has_names = codec != Codec::Compact;
        Self { levels: 0, has_names, is_buffered: false, is_optional: false }
    }

    /// The place of an item or a field; `None` if nothing is plain there.
    #[inline]
    #[must_use]
    pub fn nested(self) -> Option<Self> {
        let levels = self.levels + 1;
        (levels <= PLAIN_LEVELS_MAX).then_some(Self { levels, is_optional: false, ..self })
    }

    /// The same for an internally tagged enum.
    #[inline]
    #[must_use]
    pub fn buffered(self) -> Option<Self> {
        Self { is_buffered: true, ..self }.nested().filter(|it| it.has_names)
    }

    #[inline]
    pub(crate) const fn optional(self) -> Self {
        Self { is_optional: true, ..self }
    }
}

/// What a type can do of which the derive knows nothing. Where a bound does not hold, the function
/// of [`Fallback`] is called.
pub struct Any<T>(PhantomData<T>);

// With `DeserializeOwned`, the compiler would choose this for a `&'static str`, and then fail.
#[allow(missing_docs)]
impl<T: Deserialize<'static>> Any<T> {
    pub fn parse(input: Input<'_>) -> Read<T> {
        input.parse()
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
        Some(T::Event::json_schema_of_type(types))
    }
}

#[allow(missing_docs)]
impl<T: Reports> Any<T> {
    pub fn check_report(report: &[u8], dropped: &[&str]) -> Result<(), Unfit> {
        super::messages::check_report::<T::Report>(report, dropped)
    }

    pub const fn has_reports() -> bool {
        true
    }
}

/// Copies a value as a snapshot would; `None` if that changes it.
pub fn copy_by_encoding<T: Data>(value: &T) -> Option<T> {
    Cursor::new(&encoded(value).ok()?).read_back(value).ok()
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
