//! Hashes a serde value without encoding it. The result depends on no version of a library.

use std::fmt::Error;

use cluster_service::StateHasher;
use serde::{Serialize, ser};

use crate::data::Data;

/// Ends a sequence, so that `[[1], []]` differs from `[[], [1]]`.
const END: u64 = 0x656e_6420_6f66_2069;
/// A type with more containers in each other than this is taken for recursive.
pub(crate) const LEVELS_MAX: u8 = 8;
/// An outline has up to this many items of lists and maps. So many bytes of a text count as one.
const OUTLINE_ITEMS_MAX: usize = 128;

/// The hash of the untagged variants in a value, which serde does not show. 0 without any.
pub struct Variants(u64);

impl Variants {
    /// Adds a variant.
    #[inline]
    pub fn add(&mut self, name: &str) {
        self.0 = StateHasher::new().bytes(name.as_bytes()).hash(self.0).finish();
    }

    #[inline]
    pub(crate) fn of<T: Data>(value: &T) -> u64 {
        let mut variants = Self(0);
        T::add_untagged_variants(value, &mut variants);
        variants.0
    }
}

#[derive(Default)]
struct Walker<const IS_OUTLINE: bool = false> {
    hasher: StateHasher,
    /// Of the names of fields, in their order.
    names: u64,
    has_skipped: bool,
    /// About the bytes of all values.
    length: usize,
    /// See [`Survey::bytes`].
    bytes: usize,
    /// For an outline: how many items it has, and whether it has left any out.
    items: usize,
    is_cut: bool,
}

impl<const IS_OUTLINE: bool> Walker<IS_OUTLINE> {
    /// Fails if an outline has no room for a list, a map or a text. The walk then goes on after it.
    #[inline(always)]
    fn enter(&mut self, length: usize, length_of_item: usize) -> Done {
        if IS_OUTLINE {
            let items = self.items + length / length_of_item;
            if items > OUTLINE_ITEMS_MAX {
                (self.hasher, self.is_cut) = (self.hasher.hash(length as u64), true);
                return Err(Error);
            }
            self.items = items;
        }
        Ok(())
    }

    /// Names are constants, so the compiler can compute this for a whole struct.
    // Inlined, the hash of the name is a constant.
    #[inline(always)]
    fn add_name(&mut self, name: Name) {
        #[inline(always)]
        const fn add(hash: u64, word: u64) -> u64 {
            hash.wrapping_mul(0x0100_0000_01b3).wrapping_add(word)
        }
        self.names = add(self.names, name.bytes().map(u64::from).fold(1, add));
    }
}

/// # Panics
/// Serde cannot represent the value. No snapshot could have it either.
#[inline]
pub(crate) fn hash_of(value: &impl Serialize) -> u64 {
    try_hash_of(value).expect("serde can represent each value of the state")
}

/// What one walk over a value finds.
pub(crate) struct Survey {
    /// The result of [`hash_of`].
    pub(crate) state: u64,
    /// A hash of the names of the fields that a snapshot would have.
    pub(crate) names: u64,
    /// The widths of all numbers, and the lengths of all texts and names of variants.
    pub(crate) bytes: usize,
}

impl Survey {
    #[inline]
    pub(crate) fn of(value: &impl Serialize) -> Self {
        let mut walker = <Walker>::default();
        value.serialize(&mut walker).expect("serde can represent each value of the state");
        Self { state: walker.hasher.finish(), names: walker.names, bytes: walker.bytes }
    }
}

#[inline]
pub(crate) fn try_hash_of(value: &impl Serialize) -> Option<u64> {
    let mut walker = <Walker>::default();
    value.serialize(&mut walker).ok().map(|()| walker.hasher.finish())
}

/// About how many bytes a value has on the heap.
#[inline]
pub(crate) fn heap_length<T: Serialize>(value: &T) -> usize {
    let mut walker = <Walker>::default();
    if std::mem::needs_drop::<T>() {
        let _ = value.serialize(&mut walker);
    }
    walker.length
}

/// See [`Stored::outline`](crate::state::Stored::outline).
#[inline]
pub(crate) fn outline_of(value: &impl Serialize) -> Option<u64> {
    let mut walker = Walker::<true>::default();
    let _ = value.serialize(&mut walker);
    walker.is_cut.then(|| walker.hasher.finish())
}

pub(crate) fn skips_fields(value: &impl Serialize) -> bool {
    let mut walker = <Walker>::default();
    value.serialize(&mut walker).is_err() || walker.has_skipped
}

type Done = Result<(), Error>;
type Name = &'static str;

macro_rules! numbers {
    ($($method:ident($value:ident: $type:ty) $word:expr $(, $length:expr)?;)*) => {$(
        #[inline]
        fn $method(self, $value: $type) -> Done {
            $(self.enter($length, OUTLINE_ITEMS_MAX)?;)?
            self.hasher = self.hasher.hash($word);
            self.length += size_of::<$type>() $(+ $length)?;
            self.bytes += [$($length,)? size_of::<$type>()][0];
            Ok(())
        }
    )*};
}

macro_rules! openings {
    ($($name:ident $method:ident($($argument:tt: $type:ty),*) $($variant:ident)?;)*) => {$(
        type $name = Self;

        #[inline]
        fn $method(self, $($argument: $type),*) -> Result<Self, Error> {
            $(self.serialize_str($variant)?;)?
            Ok(self)
        }
    )*};
}

impl<const IS_OUTLINE: bool> ser::Serializer for &mut Walker<IS_OUTLINE> {
    type Ok = ();
    type Error = Error;

    numbers! {
        serialize_bool(it: bool) it.into();
        serialize_char(it: char) it.into();
        serialize_i8(it: i8) it as u64;
        serialize_i16(it: i16) it as u64;
        serialize_i32(it: i32) it as u64;
        serialize_i64(it: i64) it as u64;
        serialize_i128(it: i128) hash_of(&(it as u128));
        serialize_u8(it: u8) it.into();
        serialize_u16(it: u16) it.into();
        serialize_u32(it: u32) it.into();
        serialize_u64(it: u64) it;
        serialize_u128(it: u128) hash_of(&(it as u64, (it >> 64) as u64));
        serialize_f32(it: f32) hash_of(&f64::from(it));
        // The bits of a NaN depend on the processor.
        serialize_f64(it: f64) if it.is_nan() { END } else { it.to_bits() };
        serialize_str(it: &str) StateHasher::new().bytes(it.as_bytes()).finish(), it.len();
        serialize_bytes(it: &[u8]) StateHasher::new().bytes(it).finish(), it.len();
        serialize_unit_struct(_name: Name) 0, 0;
    }

    type SerializeSeq = Self;
    type SerializeMap = Self;

    #[inline]
    fn serialize_seq(self, length: Option<usize>) -> Result<Self, Error> {
        self.enter(length.unwrap_or(0), 1).map(|()| self)
    }

    #[inline]
    fn serialize_map(self, length: Option<usize>) -> Result<Self, Error> {
        self.serialize_seq(length)
    }

    openings! {
        SerializeTuple serialize_tuple(_: usize);
        SerializeStruct serialize_struct(_: Name, _: usize);
        SerializeTupleStruct serialize_tuple_struct(_: Name, _: usize);
        SerializeTupleVariant serialize_tuple_variant(_: Name, _: u32, it: Name, _: usize) it;
        SerializeStructVariant serialize_struct_variant(_: Name, _: u32, it: Name, _: usize) it;
    }

    fn serialize_unit(self) -> Done {
        self.serialize_u8(0)
    }

    fn serialize_none(self) -> Done {
        self.serialize_u8(0)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        (1_u8, value).serialize(self)
    }

    fn serialize_unit_variant(self, _: Name, _: u32, variant: Name) -> Done {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T>(self, _: Name, _: u32, variant: Name, value: &T) -> Done
    where
        T: Serialize + ?Sized,
    {
        (variant, value).serialize(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

macro_rules! compounds {
    ($($name:ident: $($method:ident($($key:ident)?))+ $(, $skip:ident)?;)*) => {$(
        impl<const IS_OUTLINE: bool> ser::$name for &mut Walker<IS_OUTLINE> {
            type Ok = ();
            type Error = Error;

            $(#[inline(always)]
            fn $method<T: Serialize + ?Sized>(&mut self, $($key: Name,)? value: &T) -> Done {
                $(self.add_name($key);)?
                let result = value.serialize(&mut **self);
                if IS_OUTLINE { Ok(()) } else { result }
            })+

            // Like the snapshot, the hash is that of a version without the field.
            $(fn $skip(&mut self, _: Name) -> Done {
                self.has_skipped = true;
                Ok(())
            })?

            #[inline]
            fn end(self) -> Done {
                self.hasher = self.hasher.hash(END);
                self.length += size_of_val(&END);
                Ok(())
            }
        }
    )*};
}

compounds! {
    SerializeSeq: serialize_element();
    SerializeMap: serialize_key() serialize_value();
    SerializeTuple: serialize_element();
    SerializeStruct: serialize_field(name), skip_field;
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeStructVariant: serialize_field(name), skip_field;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_values_have_different_hashes() {
        assert_ne!(hash_of(&[vec![1], vec![]]), hash_of(&[vec![], vec![1]]));
        assert_ne!(hash_of(&("ab", "c")), hash_of(&("a", "bc")));
        assert_ne!(hash_of(&Some(None::<u8>)), hash_of(&None::<Option<u8>>));
        assert_ne!(hash_of(&Ok::<u8, u8>(1)), hash_of(&Err::<u8, u8>(1)));
        assert_ne!(hash_of(&(1_u128 << 64)), hash_of(&0_u128));
    }
}
