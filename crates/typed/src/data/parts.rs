//! The parts of a decoded value, as a walk through its request finds them.

use serde_json::Value;

use super::Data;
use super::reader::Tagging;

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

    pub(crate) fn step(&self, step: Step<'_>) -> Self {
        match *self {
            Self::Value(value) => value.part(step, false),
            Self::Content(value) => value.part(step, true),
            _ => Self::Any,
        }
    }
}
