//! [`DiskKey`]: bytes that sort as their values do.

use std::cmp::Reverse;
use std::ops::{Bound, Range, RangeBounds};

use cluster_service::disk::{Bytes, DiskMap};

use crate::data::digits::Digits;

/// The encoding of a key of a table or of an index is at most this long.
pub(super) const KEY_LENGTH_MAX: usize = 4096;
/// A number begins with this byte plus its length, and a negative one with less.
const ZERO: u8 = 0x80;

/// A key of a [`DiskTable`](super::DiskTable), or of one of its indexes.
///
/// Derive it beside `Ord`. For a type of another crate, wrap it, and write numbers or texts that
/// have its order:
///
/// ```
/// # use coracle_typed::{DiskKey, KeyWriter};
/// struct Id(uuid::Uuid);
///
/// impl DiskKey for Id {
///     fn write_key(&self, writer: &mut KeyWriter) {
///         self.0.as_u128().write_key(writer);
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a key on disk",
    note = "for a type of your own, add #[derive(DiskKey)]"
)]
pub trait DiskKey {
    /// Writes the parts of the value, the most significant first. Which parts follow may depend
    /// only on the parts before them. A change of this function is a change of the rules.
    fn write_key(&self, writer: &mut KeyWriter);
}

/// Collects the parts of a [`DiskKey`].
// No encoding begins with another of its type. So parts need no separator, and all keys that begin
// with a value form one range.
pub struct KeyWriter(Bytes);

impl KeyWriter {
    /// The width of the type does not matter, so it can grow without a change of the keys.
    #[inline]
    fn number(&mut self, bits: u128, is_negative: bool) {
        let unused = if is_negative { bits.leading_ones() } else { bits.leading_zeros() } / 8;
        let length = 16 - unused as u8;
        self.0.push(if is_negative { ZERO - 1 - length } else { ZERO + length });
        self.0.extend_from_slice_copy(&bits.to_be_bytes()[unused as usize..]);
    }
}

#[inline]
pub(super) fn encode(key: &(impl DiskKey + ?Sized)) -> Bytes {
    let mut writer = KeyWriter(Bytes::new());
    writer.0.push(0);
    key.write_key(&mut writer);
    writer.0
}

/// The lowest key after all that begin with `prefix`.
pub(super) fn after(mut prefix: Bytes) -> Bytes {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX).unwrap_or(0);
    prefix.truncate(last + 1);
    prefix[last] += 1;
    prefix
}

/// The keys that begin with a value of the range.
pub(super) fn encode_range<Q: DiskKey + ?Sized>(range: &impl RangeBounds<Q>) -> Range<Bytes> {
    let start = match range.start_bound() {
        Bound::Included(key) => encode(key),
        Bound::Excluded(key) => after(encode(key)),
        Bound::Unbounded => DiskMap::everything().start,
    };
    let end = match range.end_bound() {
        Bound::Included(key) => after(encode(key)),
        Bound::Excluded(key) => encode(key),
        Bound::Unbounded => DiskMap::everything().end,
    };
    start..end
}

impl<T: DiskKey> DiskKey for Digits<T> {
    fn write_key(&self, writer: &mut KeyWriter) {
        self.0.write_key(writer);
    }
}

macro_rules! numbers {
    ($is_signed:literal: $($type:ty)+) => {$(
        impl DiskKey for $type {
            #[inline]
            fn write_key(&self, writer: &mut KeyWriter) {
                let bits = *self as u128;
                writer.number(bits, $is_signed && bits.cast_signed() < 0);
            }
        }
    )+};
}

numbers!(false: bool char u16 u32 u64 u128 usize);
numbers!(true: i8 i16 i32 i64 i128 isize);

/// As it is, so that arrays of bytes stay short.
impl DiskKey for u8 {
    #[inline]
    fn write_key(&self, writer: &mut KeyWriter) {
        writer.0.push(*self);
    }
}

/// UTF-8 has no byte 255, so adding 1 to each leaves 0 for the end.
impl DiskKey for str {
    fn write_key(&self, writer: &mut KeyWriter) {
        writer.0.extend(self.bytes().map(|byte| byte + 1).chain([0]));
    }
}

impl DiskKey for String {
    fn write_key(&self, writer: &mut KeyWriter) {
        self.as_str().write_key(writer);
    }
}

impl<T: DiskKey> DiskKey for Option<T> {
    fn write_key(&self, writer: &mut KeyWriter) {
        writer.0.push(self.is_some().into());
        self.iter().for_each(|it| it.write_key(writer));
    }
}

// Slices are no keys: an array can be borrowed as one, and has another encoding.
impl<T: DiskKey> DiskKey for Vec<T> {
    fn write_key(&self, writer: &mut KeyWriter) {
        self.iter().map(Some).chain([None]).for_each(|it| it.write_key(writer));
    }
}

impl<T: DiskKey, const N: usize> DiskKey for [T; N] {
    fn write_key(&self, writer: &mut KeyWriter) {
        self.iter().for_each(|it| it.write_key(writer));
    }
}

impl<T: DiskKey + ?Sized> DiskKey for &T {
    fn write_key(&self, writer: &mut KeyWriter) {
        T::write_key(self, writer);
    }
}

impl<T: DiskKey + ?Sized> DiskKey for Box<T> {
    fn write_key(&self, writer: &mut KeyWriter) {
        T::write_key(self, writer);
    }
}

impl<T: DiskKey> DiskKey for Reverse<T> {
    fn write_key(&self, writer: &mut KeyWriter) {
        let start = writer.0.len();
        self.0.write_key(writer);
        writer.0[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

impl DiskKey for () {
    fn write_key(&self, _: &mut KeyWriter) {}
}

macro_rules! tuple {
    ($($place:tt $name:ident)+) => {
        impl<$($name: DiskKey),+> DiskKey for ($($name,)+) {
            #[inline]
            fn write_key(&self, writer: &mut KeyWriter) {
                $(self.$place.write_key(writer);)+
            }
        }
    };
}

tuple!(0 A);
tuple!(0 A 1 B);
tuple!(0 A 1 B 2 C);
tuple!(0 A 1 B 2 C 3 D);
tuple!(0 A 1 B 2 C 3 D 4 E);
tuple!(0 A 1 B 2 C 3 D 4 E 5 F);

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;

    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive::DiskKey)]
    enum Place<T> {
        Nowhere,
        Shelf { row: i16, name: T },
        Box(u8, bool),
    }

    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive::DiskKey)]
    enum Side {
        Buy = 7,
        Hold,
        Sell = -2,
    }

    fn assert_order<T: DiskKey + Ord + Debug>(values: &[T]) {
        for (one, other) in values.iter().flat_map(|it| values.iter().map(move |to| (it, to))) {
            let (bytes, others) = (encode(one), encode(other));
            assert_eq!(bytes.cmp(&others), one.cmp(other), "{one:?} {other:?}");
            assert_eq!(others.starts_with(&bytes), one == other, "{one:?} {other:?}");
            assert_eq!(others >= after(bytes), other > one, "{one:?} {other:?}");
            assert_eq!(encode(&Reverse(one)).cmp(&encode(&Reverse(other))), other.cmp(one));
        }
    }

    #[test]
    fn bytes_sort_as_their_values_and_none_begins_another() {
        let edges = (0..128).flat_map(|it| [1 << it, (1 << it) - 1]).flat_map(|it: u128| [it, !it]);
        assert_order(&edges.clone().collect::<Vec<_>>());
        assert_order(&edges.map(u128::cast_signed).collect::<Vec<_>>());
        let texts = ["", "\0", "\0\0", "a", "a\0", "ab", "\u{e9}", "\u{10ffff}"];
        assert_order(texts.map(|it| [(it, -1), (it, 0), (it, i64::MIN)]).as_flattened());
        assert_order(&[vec![], vec![None], vec![Some([0_u8, 255])], vec![None, Some([255, 255])]]);
        let shelf = |row, name| Place::Shelf { row, name };
        assert_order(&[Place::Nowhere, shelf(-1, "z"), shelf(0, ""), Place::Box(0, true)]);
        assert_order(&[Side::Buy, Side::Hold, Side::Sell]);
    }

    #[test]
    fn the_encoding_is_that_of_the_stored_files() {
        let key = (300_u64, -2, "a", Some(7_u8), vec![true], Side::Hold);
        assert_eq!(&encode(&key)[..], b"\0\x82\x01\x2c\x7e\xfeb\0\x01\x07\x01\x81\x01\0\x81\x08");
    }
}
