//! [`Watched`]: decodes a value as serde does, and notes where a field may have been dropped.

use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;

use serde::de::{
    self, DeserializeOwned, DeserializeSeed, EnumAccess, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};
use serde::{Deserialize, Deserializer};
use serde_path_to_error::{Segment, Track};

use crate::codec::reread;
use crate::data::digits::reads_digits;

/// All that reads requests uses this, so that the decoders of a type are compiled only once.
pub(crate) struct Watched<T> {
    pub(crate) value: T,
    /// How many values the type has passed over.
    pub(super) ignored: usize,
    /// Whether it has asked for a value of any kind, as serde does to fill its buffer. `Digits`
    /// asks so too, but hides no field.
    pub(crate) is_buffered: bool,
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Watched<T> {
    #[inline]
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let notes = Notes::allowing(usize::MAX);
        let value = T::deserialize(Watch(input, &notes))?;
        Ok(Self { value, ignored: notes.ignored.get(), is_buffered: notes.may_hide_fields.get() })
    }
}

/// The path of the value that `T` passes over after `allowed` others. It becomes state, so its text
/// is not left to the library.
#[cold]
pub(super) fn locate<T: DeserializeOwned>(message: &[u8], allowed: usize) -> String {
    let mut track = Track::new();
    reread(message, Locate::<T>(&mut track, Notes::allowing(allowed), PhantomData));
    let text = |segment: &Segment| match segment {
        Segment::Seq { index } => format!("[{index}]"),
        Segment::Map { key: name } | Segment::Enum { variant: name } => format!(".{name}"),
        Segment::Unknown => ".?".to_string(),
    };
    track.path().iter().map(text).collect()
}

/// Whether serde uses its buffer before it accepts or refuses a message.
pub(crate) fn is_buffered<T: DeserializeOwned>(message: &[u8]) -> bool {
    let notes = Notes::allowing(usize::MAX);
    reread(message, Watch(PhantomData::<T>, &notes));
    notes.is_buffered.get()
}

struct Locate<'a, T>(&'a mut Track, Notes, PhantomData<T>);

impl<'de, T: Deserialize<'de>> DeserializeSeed<'de> for Locate<'_, T> {
    type Value = T;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<T, D::Error> {
        T::deserialize(Watch(serde_path_to_error::Deserializer::new(input, self.0), &self.1))
    }
}

struct Notes {
    ignored: Cell<usize>,
    ignored_max: usize,
    is_buffered: Cell<bool>,
    may_hide_fields: Cell<bool>,
}

impl Notes {
    const fn allowing(ignored_max: usize) -> Self {
        let (is_buffered, may_hide_fields) = (Cell::new(false), Cell::new(false));
        Self { ignored: Cell::new(0), ignored_max, is_buffered, may_hide_fields }
    }
}

/// Wraps each of the objects that a decoder and a type pass to each other.
struct Watch<'a, T>(T, &'a Notes);

/// Methods of a decoder that take a visitor. Only that of a value with parts needs a wrapper.
macro_rules! requests {
    (scalar: $($method:ident)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method(visitor)
        }
    )*};
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        #[inline]
        fn $method<V>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, Self::Error>
        where
            V: Visitor<'de>,
        {
            self.0.$method($($argument,)* Watch(visitor, self.1))
        }
    )*};
}

type Name = &'static str;

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Watch<'_, D> {
    type Error = D::Error;

    requests! {
        scalar: deserialize_bool deserialize_char deserialize_f32 deserialize_f64 deserialize_unit
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf
        deserialize_identifier
    }

    requests! {
        deserialize_option() deserialize_seq() deserialize_map() deserialize_tuple(length: usize)
        deserialize_unit_struct(name: Name) deserialize_newtype_struct(name: Name)
        deserialize_tuple_struct(name: Name, length: usize)
        deserialize_struct(name: Name, fields: &'static [Name])
        deserialize_enum(name: Name, variants: &'static [Name])
    }

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.1.is_buffered.set(true);
        self.1.may_hide_fields.update(|it| it || !reads_digits::<V>());
        self.0.deserialize_any(Watch(visitor, self.1))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        if self.1.ignored.replace(self.1.ignored.get() + 1) == self.1.ignored_max {
            return Err(de::Error::custom("unknown field"));
        }
        self.0.deserialize_ignored_any(visitor)
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

/// Methods of a visitor that take a scalar, or the access to parts.
macro_rules! visits {
    ($($method:ident($($value:ident: $type:ty)?))*) => {$(
        #[inline]
        fn $method<E: de::Error>(self $(, $value: $type)?) -> Result<V::Value, E> {
            self.0.$method($($value)?)
        }
    )*};
    ($($method:ident: $access:ident)*) => {$(
        #[inline]
        fn $method<A: $access<'de>>(self, access: A) -> Result<V::Value, A::Error> {
            self.0.$method(Watch(access, self.1))
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Watch<'_, V> {
    type Value = V::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(formatter)
    }

    visits! {
        visit_bool(it: bool) visit_char(it: char) visit_f32(it: f32) visit_f64(it: f64)
        visit_i8(it: i8) visit_i16(it: i16) visit_i32(it: i32) visit_i64(it: i64)
        visit_u8(it: u8) visit_u16(it: u16) visit_u32(it: u32) visit_u64(it: u64)
        visit_i128(it: i128) visit_u128(it: u128) visit_none() visit_unit()
        visit_str(it: &str) visit_borrowed_str(it: &'de str) visit_string(it: String)
        visit_bytes(it: &[u8]) visit_borrowed_bytes(it: &'de [u8]) visit_byte_buf(it: Vec<u8>)
    }

    visits! {
        visit_some: Deserializer visit_newtype_struct: Deserializer
        visit_seq: SeqAccess visit_map: MapAccess visit_enum: EnumAccess
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Watch<'_, S> {
    type Value = S::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Watch(input, self.1))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Watch<'_, A> {
    type Error = A::Error;

    #[inline]
    fn next_element_seed<S>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error>
    where
        S: DeserializeSeed<'de>,
    {
        self.0.next_element_seed(Watch(seed, self.1))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Watch<'_, A> {
    type Error = A::Error;

    #[inline]
    fn next_key_seed<S>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error>
    where
        S: DeserializeSeed<'de>,
    {
        self.0.next_key_seed(Watch(seed, self.1))
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Watch(seed, self.1))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Watch<'a, A> {
    type Error = A::Error;
    type Variant = Watch<'a, A::Variant>;

    #[inline]
    fn variant_seed<S>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error>
    where
        S: DeserializeSeed<'de>,
    {
        self.0.variant_seed(seed).map(|(name, content)| (name, Watch(content, self.1)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Watch<'_, A> {
    type Error = A::Error;

    requests!(tuple_variant(length: usize) struct_variant(fields: &'static [Name]));

    #[inline]
    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    #[inline]
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Watch(seed, self.1))
    }
}
