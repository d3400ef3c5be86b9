//! JSON Schemas of [`Data`] types, for a gateway's OpenAPI description.
//!
//! One schema covers what a type reads and what it writes. Where the encoding is not known, as for
//! a trusted field, the schema allows any value.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::{net, num};

use serde_json::{Map, Value, json};

use super::reader::Tagging;
use crate::data::Data;

const REFERENCE: &str = "#/components/schemas/";
/// The gateway's description has a schema of this name.
const RESERVED: &str = "Place";

/// A JSON Schema.
pub type Schema = Value;

/// The named types that schemas refer to.
#[derive(Default)]
pub struct Types {
    names: BTreeMap<TypeId, String>,
    pub(crate) schemas: Map<String, Schema>,
}

/// What `derive(Data)` knows of a struct or an enum.
#[allow(missing_docs)]
pub struct Layout<'a> {
    pub name: &'static str,
    /// If not, the fields say nothing about the encoding.
    pub is_derived: bool,
    pub tagging: Tagging,
    /// Whether unknown fields are refused.
    pub is_closed: bool,
    /// A struct has one, without a tag.
    pub variants: &'a [VariantLayout<'a>],
}

/// See [`Layout`].
#[allow(missing_docs)]
pub struct VariantLayout<'a> {
    pub tag: Option<&'static str>,
    pub style: Style,
    pub fields: &'a [FieldLayout],
}

/// See [`Layout`].
#[allow(missing_docs)]
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Style {
    Unit,
    Newtype,
    Tuple,
    Named,
}

/// See [`Layout`].
#[allow(missing_docs)]
pub struct FieldLayout {
    pub name: &'static str,
    pub is_optional: bool,
    pub is_flattened: bool,
    pub schema: fn(&mut Types) -> Schema,
}

impl Types {
    /// The schema that allows any value.
    pub fn unknown(&mut self) -> Schema {
        json!({})
    }

    /// Returns a reference to the schema of `T`, which may be recursive.
    pub fn define<T: Data>(&mut self, layout: &Layout<'_>) -> Schema {
        self.define_id(TypeId::of::<T>(), layout)
    }

    fn define_id(&mut self, id: TypeId, layout: &Layout<'_>) -> Schema {
        if !layout.is_derived {
            return self.unknown();
        }
        if !self.names.contains_key(&id) {
            let name = self.unused_name(layout.name);
            self.names.insert(id, name.clone());
            self.schemas.insert(name.clone(), Value::Null);
            let all = layout.variants.iter().map(|it| self.variant(&name, layout, it));
            let mut all: Vec<_> = all.collect();
            self.schemas[&name] = match layout.variants.iter().all(|it| it.tag.is_some()) {
                _ if all.is_empty() => json!({"not": {}}),
                _ if all.len() == 1 => all.remove(0),
                true if all.iter().all(|it| it["enum"].is_array()) => {
                    let words: Vec<_> = all.iter().map(|it| &it["enum"][0]).collect();
                    json!({"type": "string", "enum": words})
                }
                true => json!({"oneOf": all}),
                false => json!({"anyOf": all}),
            };
        }
        json!({"$ref": format!("{REFERENCE}{}", self.names[&id])})
    }

    /// Types of several modules, and those of one generic type, have the same name in Rust.
    fn unused_name(&self, name: &str) -> String {
        let name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
        let mut names = std::iter::once(name.clone()).chain((2..).map(|it| format!("{name}{it}")));
        names.find(|it| it != RESERVED && !self.schemas.contains_key(it)).unwrap_or_default()
    }

    fn variant(&mut self, name: &str, layout: &Layout<'_>, variant: &VariantLayout<'_>) -> Schema {
        let mut each = variant.fields.iter();
        let content = match variant.style {
            Style::Unit => json!({"type": "null"}),
            Style::Newtype => each.next().map_or_else(|| json!({}), |it| (it.schema)(self)),
            Style::Tuple => {
                let required = each.clone().filter(|it| !it.is_optional).count();
                let mut schema = tuple(each.map(|it| (it.schema)(self)).collect());
                schema["minItems"] = required.into();
                schema
            }
            Style::Named => self.fields(variant.fields, layout.is_closed),
        };
        let Some(tag) = variant.tag else { return content };
        let word = json!({"type": "string", "enum": [tag]});
        let mut schema = match (layout.tagging, variant.style) {
            (Tagging::External, Style::Unit) => return word,
            (Tagging::External, _) => object([(tag, content)]),
            (Tagging::Internal(key) | Tagging::Adjacent(key, _), Style::Unit) => {
                object([(key, word)])
            }
            (Tagging::Adjacent(key, inner), _) => object([(key, word), (inner, content)]),
            (Tagging::Internal(key), _) => self.merge(object([(key, word)]), content),
        };
        // Generators name their classes after the title.
        if layout.variants.len() > 1 {
            schema["title"] = format!("{name} {tag}").into();
            let words = tag.split(|it: char| !it.is_ascii_alphanumeric());
            let words: String = words.map(capitalised).collect();
            self.name_parts(&mut schema, &format!("{name}{words}Fields"));
        }
        schema
    }

    /// Replaces each object within a schema by a reference. The usual generator for Python fails at
    /// an object without a name inside a variant.
    fn name_parts(&mut self, schema: &mut Schema, name: &str) {
        let Some(keywords) = schema.as_object_mut() else { return };
        for (keyword, value) in keywords {
            let parts: Vec<_> = match (keyword.as_str(), value) {
                ("properties", Value::Object(all)) => all.values_mut().collect(),
                ("anyOf" | "oneOf" | "prefixItems", Value::Array(all)) => all.iter_mut().collect(),
                ("items" | "additionalProperties", part) => vec![part],
                _ => continue,
            };
            parts.into_iter().for_each(|part| self.name_object(part, name));
        }
    }

    fn name_object(&mut self, schema: &mut Schema, wanted: &str) {
        let Some(name) = schema.get("properties").map(|_| self.unused_name(wanted)) else {
            return self.name_parts(schema, wanted);
        };
        let mut object = std::mem::replace(schema, json!({"$ref": format!("{REFERENCE}{name}")}));
        self.schemas.insert(name.clone(), Value::Null);
        self.name_parts(&mut object, wanted);
        self.schemas[&name] = object;
    }

    fn fields(&mut self, fields: &[FieldLayout], is_closed: bool) -> Schema {
        let (mut properties, mut required) = (Map::new(), Vec::new());
        for field in fields.iter().filter(|it| !it.is_flattened) {
            let schema = (field.schema)(self);
            // serde reads a missing `Option` as `None`.
            let is_option = schema["anyOf"][1]["type"] == "null";
            required.extend((!field.is_optional && !is_option).then_some(field.name));
            properties.insert(field.name.into(), schema);
        }
        let mut schema = json!({"type": "object", "properties": properties, "required": required});
        for field in fields.iter().filter(|it| it.is_flattened && !it.is_optional) {
            let inner = (field.schema)(self);
            schema = self.merge(schema, inner);
            // Only the outer type sees unknown fields.
            schema.as_object_mut().map(|it| it.remove("additionalProperties"));
        }
        if is_closed && fields.iter().all(|it| !it.is_flattened) {
            schema["additionalProperties"] = false.into();
        }
        schema
    }

    /// An object with the properties of both. `allOf` would not do for a closed object, which
    /// refuses the properties of the other one.
    fn merge(&self, mut outer: Schema, inner: Schema) -> Schema {
        let name = inner["$ref"].as_str().and_then(|it| it.strip_prefix(REFERENCE));
        let target = name.and_then(|it| self.schemas.get(it)).unwrap_or(&inner);
        let is_open = |it: &Schema| it["type"] == "object" && it["additionalProperties"] != false;
        if let Some(properties) = target["properties"].as_object() {
            properties.iter().for_each(|(name, it)| outer["properties"][name] = it.clone());
            let required =
                [&outer, target].map(|it| it["required"].as_array().into_iter().flatten());
            outer["required"] = required.into_iter().flatten().cloned().collect();
            if target["additionalProperties"] == false {
                outer["additionalProperties"] = false.into();
            }
        } else if target["oneOf"].as_array().is_some_and(|all| all.iter().all(is_open)) {
            let earlier = outer["allOf"].as_array().into_iter().flatten().cloned();
            outer["allOf"] = earlier.chain([inner]).collect();
        }
        outer
    }
}

fn capitalised(word: &str) -> String {
    let (first, rest) = word.split_at_checked(1).unwrap_or_default();
    first.to_ascii_uppercase() + rest
}

/// An object that has all of these properties.
pub(super) fn object<const N: usize>(properties: [(&str, Schema); N]) -> Schema {
    let required: Vec<_> = properties.iter().map(|it| it.0).collect();
    let properties: Map<_, _> = properties.into_iter().map(|(it, of)| (it.into(), of)).collect();
    json!({"type": "object", "properties": properties, "required": required})
}

pub(super) fn tuple(items: Vec<Schema>) -> Schema {
    json!({"type": "array", "minItems": items.len(), "maxItems": items.len(), "prefixItems": items})
}

pub(super) fn list(item: Schema, length: Option<usize>) -> Schema {
    match length {
        Some(it) => json!({"type": "array", "items": item, "minItems": it, "maxItems": it}),
        None => json!({"type": "array", "items": item}),
    }
}

pub(super) fn map(value: Schema) -> Schema {
    json!({"type": "object", "additionalProperties": value})
}

pub(super) fn option(inner: Schema) -> Schema {
    json!({"anyOf": [inner, {"type": "null"}]})
}

pub(super) fn result(ok: Schema, error: Schema) -> Schema {
    json!({"oneOf": [object([("Ok", ok)]), object([("Err", error)])]})
}

/// The schema of a type without parts. For an unknown type it allows any value.
pub(super) fn leaf(id: TypeId) -> Schema {
    macro_rules! is {
        ($($type:ty),*) => { [$(TypeId::of::<$type>()),*].contains(&id) };
    }
    // Generators take 32 bits for an integer without a format, and most do for an unsigned format.
    let range = |min: i64, max: u64| {
        let format = if i32::try_from(max).is_ok() { "int32" } else { "int64" };
        json!({"type": "integer", "format": format, "minimum": min, "maximum": max})
    };
    let least = i64::from(is!(num::NonZeroU8, num::NonZeroU16, num::NonZeroU32))
        + i64::from(is!(num::NonZeroU64, num::NonZeroUsize));
    match () {
        () if is!(()) => json!({"type": "null"}),
        () if is!(bool) => json!({"type": "boolean"}),
        () if is!(String, Box<str>, net::IpAddr, net::SocketAddr) => json!({"type": "string"}),
        () if is!(net::Ipv4Addr) => json!({"type": "string", "format": "ipv4"}),
        () if is!(net::Ipv6Addr) => json!({"type": "string", "format": "ipv6"}),
        () if is!(char) => json!({"type": "string", "minLength": 1, "maxLength": 1}),
        () if is!(f32, f64) => json!({"type": "number"}),
        () if is!(u8, num::NonZeroU8) => range(least, u8::MAX.into()),
        () if is!(u16, num::NonZeroU16) => range(least, u16::MAX.into()),
        () if is!(u32, num::NonZeroU32) => range(least, u32::MAX.into()),
        () if is!(u64, usize, num::NonZeroU64, num::NonZeroUsize) => range(least, u64::MAX),
        () if is!(i8) => range(-(1 << 7), (1 << 7) - 1),
        () if is!(i16) => range(-(1 << 15), (1 << 15) - 1),
        () if is!(i32) => range(-(1 << 31), (1 << 31) - 1),
        () if is!(i64, isize) => range(i64::MIN, (1 << 63) - 1),
        () if is!(u128) => json!({"type": "integer", "format": "int64", "minimum": 0}),
        () if is!(i128) => json!({"type": "integer", "format": "int64"}),
        () if is!(serde_bytes::ByteBuf) => list(range(0, u8::MAX.into()), None),
        () if is!(std::time::Duration) => {
            object([("secs", range(0, u64::MAX)), ("nanos", range(0, 999_999_999))])
        }
        () => json!({}),
    }
}
