//! Walks through a request beside the value that was decoded from it, and finds the first name for
//! which that value has no part. The value knows which variant serde has chosen.

use std::borrow::Cow;
use std::fmt;

use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::Data;
use crate::codec::reread;
use crate::state::derived::Tagging;

/// Leads from a list or a map in a request to one of its values.
#[derive(Clone, Copy)]
#[allow(missing_docs)]
pub enum Step<'a> {
    Index(usize),
    Name(&'a str),
    /// A key in MessagePack that is no text.
    Key(&'a Value),
}

/// What a [`Step`] leads to.
pub enum Found<'a> {
    /// Nothing, so serde has dropped the value.
    Unknown,
    /// A value whose parts are not known.
    Any,
    /// The tag of a struct, which serde writes and then passes over.
    Tag,
    /// A field or an item.
    Value(&'a dyn Parts),
    /// The content of this enum's variant.
    Content(&'a dyn Parts),
}

/// [`Data::part_of_value`] without the type.
pub trait Parts {
    /// See there.
    fn part(&self, step: Step<'_>, is_content: bool) -> Found<'_>;
}

impl<T: Data> Parts for T {
    fn part(&self, step: Step<'_>, is_content: bool) -> Found<'_> {
        T::part_of_value(self, step, is_content)
    }
}

impl Step<'_> {
    /// Takes the step in a value without fields.
    #[must_use]
    pub const fn in_unit<'a>(self) -> Found<'a> {
        if let Self::Name(_) = self { Found::Unknown } else { Found::Any }
    }

    /// Takes the step in the level that names a variant; `None` if it is one within the content.
    /// `names` is empty for the variant that stands for all others.
    pub fn around_content<'a>(
        self,
        this: &'a dyn Parts,
        tagging: Tagging,
        names: &[&str],
    ) -> Option<Found<'a>> {
        let Self::Name(name) = self else { return Some(Found::Any) };
        Some(match tagging {
            Tagging::External if names.is_empty() => Found::Any,
            Tagging::External if names.contains(&name) => Found::Content(this),
            Tagging::Internal(tag) | Tagging::Adjacent(tag, _) if name == tag => Found::Any,
            Tagging::Adjacent(_, content) if name == content => Found::Content(this),
            Tagging::Internal(_) => return None,
            _ => Found::Unknown,
        })
    }

    /// The key of a map. In JSON each is a text, also a number.
    pub(crate) fn key<K: Data>(self) -> Option<K> {
        match self {
            Self::Index(_) => None,
            Self::Name(it) => {
                K::deserialize(Value::from(it)).or_else(|_| serde_json::from_str(it)).ok()
            }
            Self::Key(it) => K::deserialize(it).ok(),
        }
    }
}

impl Found<'_> {
    /// Asks the next flattened field.
    #[must_use]
    pub fn or_else(self, next: impl FnOnce() -> Self) -> Self {
        if let Self::Unknown = self { next() } else { self }
    }

    fn step(&self, step: Step<'_>) -> Self {
        match *self {
            Self::Value(value) => value.part(step, false),
            Self::Content(value) => value.part(step, true),
            _ => Self::Any,
        }
    }
}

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
