//! The JSON Schemas that the derives describe.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::data;
use crate::context::Events;
use crate::data::Data;
use crate::data::schema::Types;
use crate::state::State;

/// The schemas of `T` and of all that it refers to, by name.
fn schemas<T: Data>() -> Value {
    let mut types = Types::default();
    T::json_schema_of_type(&mut types);
    types.schemas.into()
}

#[test]
fn a_struct_has_the_names_of_serde_and_requires_what_is_always_there() {
    data! {
        struct Extra { note: String }
        #[serde(rename_all = "camelCase")]
        struct Order {
            seat_count: u8,
            coupon: Option<String>,
            #[serde(default)] tags: BTreeMap<String, bool>,
            #[data(trusted)] id: uuid::Uuid,
            #[serde(flatten)] extra: Extra,
        }
    }
    let properties = json!({
        "seatCount": {"type": "integer", "format": "int32", "minimum": 0, "maximum": 255},
        "coupon": {"anyOf": [{"type": "string"}, {"type": "null"}]},
        "tags": {"type": "object", "additionalProperties": {"type": "boolean"}},
        "id": {},
        "note": {"type": "string"},
    });
    let required = ["seatCount", "id", "note"];
    let expected = json!({"type": "object", "properties": properties, "required": required});
    assert_eq!(schemas::<Order>()["Order"], expected);
}

#[test]
fn an_integer_beyond_31_bits_has_the_format_int64() {
    let schema = <(u16, i32, u32, i64, u64, u128)>::json_schema_of_type(&mut Types::default());
    let formats = schema["prefixItems"].as_array().unwrap().iter().map(|it| &it["format"]);
    assert!(formats.eq(&["int32", "int32", "int64", "int64", "int64", "int64"]), "{schema}");
}

#[test]
fn each_kind_of_enum_has_its_tag_where_serde_puts_it() {
    data! {
        #[serde(deny_unknown_fields)] struct Closed { a: bool }
        enum External { Off, On(bool, bool) }
        #[serde(tag = "op")] enum Internal { Set(Closed) }
        #[serde(tag = "t", content = "c")] enum Adjacent { Set(bool) }
        enum Words { Yes, No }
        #[serde(untagged)] enum Untagged { Flag(bool), Text(String) }
    }
    let all = schemas::<(External, Internal, Adjacent, Words, Untagged)>();
    let (flag, set) = (json!({"type": "boolean"}), json!({"type": "string", "enum": ["Set"]}));
    assert_eq!(all["External"]["oneOf"][0]["enum"], json!(["Off"]));
    assert_eq!(all["External"]["oneOf"][1]["properties"]["On"]["prefixItems"], json!([flag, flag]));
    assert_eq!(all["Internal"]["properties"], json!({"op": set, "a": flag}));
    assert_eq!(all["Internal"]["additionalProperties"], false);
    assert_eq!(all["Adjacent"]["properties"], json!({"t": set, "c": flag}));
    assert_eq!(all["Words"], json!({"type": "string", "enum": ["Yes", "No"]}));
    assert_eq!(all["Untagged"], json!({"anyOf": [flag, {"type": "string"}]}));
}

#[test]
fn each_object_inside_a_variant_has_a_name() {
    data! {
        #[serde(rename_all = "snake_case")]
        enum Command { Stop, WaitFor { spans: Vec<std::time::Duration> } }
    }
    let (all, named) = (schemas::<Command>(), |it| format!("#/components/schemas/{it}"));
    let fields = &all["Command"]["oneOf"][1]["properties"]["wait_for"];
    assert_eq!(fields["$ref"], named("CommandWaitForFields"));
    let span = &all["CommandWaitForFields"]["properties"]["spans"]["items"];
    assert_eq!(span["$ref"], named("CommandWaitForFields2"));
    assert_eq!(all["CommandWaitForFields2"]["required"], json!(["secs", "nanos"]));
}

#[test]
fn recursive_and_generic_types_get_names_of_their_own() {
    data! {
        struct Tree { children: Vec<Self> }
        struct Place<T>(T);
    }
    let all = schemas::<(Tree, Place<bool>, Place<String>)>();
    let children = &all["Tree"]["properties"]["children"]["items"];
    assert_eq!(children["$ref"], "#/components/schemas/Tree");
    assert_eq!([&all["Place2"]["type"], &all["Place3"]["type"]], ["boolean", "string"]);
}

#[test]
fn a_type_whose_encoding_is_not_that_of_its_fields_may_be_anything() {
    #[derive(serde::Serialize, derive::Data)]
    struct ByHand(u8);
    impl<'a> serde::Deserialize<'a> for ByHand {
        fn deserialize<D: serde::Deserializer<'a>>(from: D) -> Result<Self, D::Error> {
            String::deserialize(from).map(|text| Self(text.len() as u8))
        }
    }
    data! { struct Renamed { #[serde(rename(serialize = "b"))] a: u8 } }
    assert_eq!(schemas::<(ByHand, Renamed)>(), json!({}));
}

#[test]
fn only_a_state_with_events_describes_them() {
    #[derive(Default, derive::State)]
    struct Silent(u8);
    #[derive(Default, derive::State)]
    struct Loud(u8);
    impl Events for Loud {
        type Event = bool;
    }
    let types = &mut Types::default();
    assert_eq!(Silent::json_schema_of_events(types), None);
    assert_eq!(Loud::json_schema_of_events(types), Some(json!({"type": "boolean"})));
}
