//! Walks through a request beside the value that was decoded from it, and finds the first name for
//! which that value has no part. The value knows which variant serde has chosen.

use std::borrow::Cow;
use std::fmt;

use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::codec::reread;
use crate::data::parts::{Found, Parts, Step};

/// Returns the path of the first unknown field, and the number of [tags](Found::Tag).
pub(crate) fn find_unknown(message: &[u8], value: &dyn Parts) -> (Option<String>, usize) {
    let mut result = Findings::default();
    reread(message, Walk(Found::Value(value), &mut result));
    (result.path, result.tags)
}

#[derive(Default)]
struct Findings {
    /// Grows at its front while the error returns from the unknown field.
    path: Option<String>,
    tags: usize,
}

impl Findings {
    #[cold]
    fn leave(&mut self, step: Step<'_>) {
        let Some(path) = &mut self.path else { return };
        let text = match step {
            Step::Index(index) => format!("[{index}]"),
            Step::Name(name) => format!(".{name}"),
            Step::Key(key) => format!(".{key}"),
        };
        path.insert_str(0, &text);
    }
}

struct Walk<'a>(Found<'a>, &'a mut Findings);

#[derive(Deserialize)]
#[serde(untagged)]
enum MapKey<'a> {
    Text(#[serde(borrow)] Cow<'a, str>),
    Other(Value),
    Unreadable(IgnoredAny),
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        match self.0 {
            Found::Value(_) | Found::Content(_) => return input.deserialize_any(self),
            Found::Unknown => {
                self.1.path = Some(String::new());
                return Err(de::Error::custom("unknown field"));
            }
            Found::Tag => self.1.tags += 1,
            Found::Any => {}
        }
        IgnoredAny::deserialize(input).map(drop)
    }
}

macro_rules! scalars {
    ($($method:ident($($type:ty)?))*) => {$(
        fn $method<E>(self $(, _: $type)?) -> Result<(), E> {
            Ok(())
        }
    )*};
}

impl<'de> Visitor<'de> for Walk<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any value")
    }

    scalars! {
        visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_i128(i128) visit_u128(u128)
        visit_f64(f64) visit_str(&str) visit_bytes(&[u8]) visit_unit()
    }

    /// An extension of MessagePack.
    fn visit_newtype_struct<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        IgnoredAny::deserialize(input).map(drop)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        for step in (0..usize::MAX).map(Step::Index) {
            let item = items.next_element_seed(Walk(self.0.step(step), self.1));
            if item.inspect_err(|_| self.1.leave(step))?.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(key) = entries.next_key::<MapKey<'_>>()? {
            let step = match &key {
                MapKey::Text(name) => Step::Name(name),
                MapKey::Other(key) => Step::Key(key),
                MapKey::Unreadable(_) => Step::Key(&Value::Null),
            };
            let value = entries.next_value_seed(Walk(self.0.step(step), self.1));
            value.inspect_err(|_| self.1.leave(step))?;
        }
        Ok(())
    }
}
