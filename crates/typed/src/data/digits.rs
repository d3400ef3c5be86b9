//! [`Digits`]: an integer that JavaScript does not round.

use std::any::type_name;
use std::fmt::{self, Display};
use std::marker::PhantomData;

use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::json;

use crate::data::Data;
use crate::data::place::Place;
use crate::data::reader::{Input, Read};
use crate::data::schema::{Schema, Types};

/// An integer of 64 or 128 bits that is a string in JSON, such as `"9007199254740993"`. JavaScript
/// would round a number above 2^53. A number in a request is accepted too.
///
/// Snapshots, keys on disk and the binary codecs have the bare integer. So a new version can wrap
/// the integers of its state without a migration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digits<T = u64>(pub T);

impl<T> From<T> for Digits<T> {
    fn from(number: T) -> Self {
        Self(number)
    }
}

impl<T: Display> Display for Digits<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl<T: Display + Serialize> Serialize for Digits<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => serializer.collect_str(&self.0),
            false => self.0.serialize(serializer),
        }
    }
}

/// Inside a tagged enum, serde calls every encoding human-readable. So this takes the forms of all.
struct AnyForm<T>(PhantomData<T>);

/// Whether a visitor is that of a [`Digits`] of 64 bits. A visitor has no `TypeId`, because it may
/// borrow.
#[inline]
pub(crate) fn reads_digits<V>() -> bool {
    type_name::<V>() == type_name::<AnyForm<i64>>()
        || type_name::<V>() == type_name::<AnyForm<u64>>()
}

macro_rules! integers {
    ($($type:ty, $pattern:literal;)*) => {$(
        impl Visitor<'_> for AnyForm<$type> {
            type Value = $type;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str(concat!("the digits of ", stringify!($type)))
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<$type, E> {
                text.parse().map_err(|_| E::invalid_value(de::Unexpected::Str(text), &self))
            }

            fn visit_u64<E: de::Error>(self, number: u64) -> Result<$type, E> {
                <$type>::deserialize(de::value::U64Deserializer::new(number))
            }

            fn visit_i64<E: de::Error>(self, number: i64) -> Result<$type, E> {
                <$type>::deserialize(de::value::I64Deserializer::new(number))
            }

            /// MessagePack has no integers of 128 bits.
            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<$type, E> {
                let invalid = |_| E::invalid_length(bytes.len(), &self);
                bytes.try_into().map(<$type>::from_be_bytes).map_err(invalid)
            }
        }

        impl<'de> Deserialize<'de> for Digits<$type> {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_any(AnyForm::<$type>(PhantomData)).map(Self)
            }
        }

        #[diagnostic::do_not_recommend]
        impl Data for Digits<$type> {
            const IS_BARE: bool = true;

            fn read_stored_value(input: Input<'_>) -> Read<Self> {
                <$type>::read_stored_value(input).map(Self)
            }

            fn json_schema_of_type(_: &mut Types) -> Schema {
                json!({"type": "string", "pattern": $pattern})
            }

            #[inline]
            fn copy_of_value(this: &Self) -> Option<Self> {
                Some(*this)
            }

            #[inline]
            fn is_same_value(one: &Self, other: &Self) -> bool {
                one == other
            }

            #[inline]
            fn is_plain_in_event(_: &Self, _: Place) -> bool {
                true
            }
        }
    )*};
}

integers! {
    u64, "^[0-9]{1,20}$";
    i64, "^-?[0-9]{1,19}$";
    u128, "^[0-9]{1,39}$";
    i128, "^-?[0-9]{1,39}$";
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{Codec, decode, encode_request};
    use crate::data::hash::hash_of;
    use crate::data::record::encoded;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "op")]
    enum Command {
        Pay { id: Digits, debt: Digits<i64>, sum: Digits<u128> },
    }

    #[test]
    fn digits_survive_each_codec_inside_a_tagged_enum() {
        let pay = Command::Pay { id: u64::MAX.into(), debt: (-1).into(), sum: u128::MAX.into() };
        for codec in [Codec::Binary, Codec::Compact, Codec::Json] {
            assert_eq!(decode(&encode_request(codec, None, &pay).unwrap()).as_ref(), Ok(&pay));
        }
        assert!(crate::codec::text(&pay).contains(r#""id":"18446744073709551615","debt":"-1""#));
    }

    #[test]
    fn json_may_have_a_number_but_no_rounded_one() {
        let read = |text: &str| decode::<Digits>(text.as_bytes()).map(|it| it.0);
        assert_eq!(
            ["9007199254740993", "\"9007199254740993\""].map(read),
            [Ok((1 << 53) + 1), Ok((1 << 53) + 1)]
        );
        assert!(["1e21", "1.0", "-1", "\"\"", "\"1x\""].map(read).iter().all(Result::is_err));
    }

    #[test]
    fn the_state_has_the_bare_integer() {
        assert_eq!(
            (encoded(&Digits(7_u64)), hash_of(&Digits(7_u64))),
            (encoded(&7_u64), hash_of(&7_u64))
        );
    }
}
