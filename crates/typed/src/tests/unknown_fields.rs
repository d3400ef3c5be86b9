//! A request with a field that its type lacks is refused, and no other.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::data;
use crate::codec::unknown_fields::decode_known;
use crate::codec::{Codec, Refusal, encode_request};
use crate::data::Data;

#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Foreign {
    price: u8,
}

data! {
    #[derive(Eq, PartialOrd, Ord)]
    struct Leg {
        #[serde(alias = "qty")]
        quantity: u8,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        limit: Option<u8>,
    }

    #[serde(tag = "kind")]
    struct Labelled {
        id: u8,
    }

    #[serde(tag = "op", rename_all = "snake_case")]
    enum Internal {
        Stop,
        Wrap(Leg),
        Many { legs: Vec<Leg>, by_id: BTreeMap<String, (u8, Box<Leg>)>, result: Result<Leg, u8> },
    }

    #[serde(tag = "t", content = "c")]
    enum Adjacent {
        One(Leg),
        Two { t: u8 },
    }

    #[serde(untagged)]
    enum Untagged {
        Market { size: u8 },
        Limit { size: u8, limit: u8 },
        Legs(Vec<Leg>),
    }

    enum Command {
        Plain { legs: Vec<Leg>, set: BTreeSet<Leg>, #[data(trusted)] foreign: Foreign },
        Labelled(Labelled),
        Internal(Internal),
        Adjacent(u8, Adjacent),
        Untagged(Untagged),
        ByNumber(BTreeMap<u32, Internal>),
        Flat { id: u8, #[serde(flatten)] leg: Option<Leg>, #[serde(flatten)] how: Adjacent },
        Open { id: u8, #[serde(flatten)] rest: BTreeMap<String, Leg> },
    }
}

fn refusal<T: Data>(bytes: &[u8], is_strict: bool) -> Option<String> {
    let mut path = Vec::new();
    let refusal = decode_known::<T>(bytes, (true, is_strict), &mut path).err()?;
    assert_eq!(refusal, Refusal::UnknownField, "{}", bytes.escape_ascii());
    Some(String::from_utf8(path).unwrap())
}

/// Each copy of a value in which one object has the further field `zz`, with its path.
fn with_unknown_field(value: &Value) -> Vec<(String, Value)> {
    let mut all = Vec::new();
    for (name, part) in value.as_object().into_iter().flatten() {
        for (path, part) in with_unknown_field(part) {
            all.push((format!(".{name}{path}"), value.clone()));
            all.last_mut().unwrap().1[name] = part;
        }
    }
    for (index, part) in value.as_array().into_iter().flatten().enumerate() {
        for (path, part) in with_unknown_field(part) {
            all.push((format!("[{index}]{path}"), value.clone()));
            all.last_mut().unwrap().1[index] = part;
        }
    }
    if value.is_object() {
        all.push((".zz".into(), value.clone()));
        all.last_mut().unwrap().1["zz"] = Value::Null;
    }
    all
}

#[test]
fn an_unknown_field_is_named_at_any_depth_and_in_each_codec_with_names() {
    let (leg, mut count) = (json!({"qty": 1, "limit": null}), 0);
    let many =
        json!({"op": "many", "legs": [leg], "by_id": {"a": [1, leg]}, "result": {"Ok": leg}});
    for valid in [
        json!({"Plain": {"legs": [leg, leg], "set": [leg], "foreign": {"price": 1}}}),
        json!({"Labelled": {"kind": "Labelled", "id": 1}}),
        json!({"Internal": {"op": "stop"}}),
        json!({"Internal": {"op": "wrap", "quantity": 1}}),
        json!({"Internal": many}),
        json!({"Adjacent": [1, {"t": "One", "c": leg}]}),
        json!({"Adjacent": [1, {"t": "Two", "c": {"t": 1}}]}),
        json!({"Untagged": {"size": 1}}),
        json!({"Untagged": [leg]}),
        json!({"Flat": {"id": 1, "qty": 1, "t": "One", "c": leg}}),
        json!({"Open": {"id": 1, "any": leg}}),
    ] {
        for codec in [Codec::Json, Codec::Binary] {
            let encode = |value| encode_request(codec, None, value).unwrap();
            assert_eq!(refusal::<Command>(&encode(&valid), true), None, "{valid}");
            for (path, value) in &with_unknown_field(&valid) {
                let bytes = encode_request(codec, None, value).unwrap();
                // serde itself refuses a second variant, and `null` in a map of other values.
                if crate::codec::decode::<Command>(&bytes).is_ok() {
                    assert_eq!(refusal::<Command>(&bytes, true).as_deref(), Some(&path[1..]));
                    assert_eq!(refusal::<Command>(&bytes, false), None);
                    count += 1;
                }
            }
        }
    }
    assert_eq!(count, 2 * 21);
}

#[test]
fn an_untagged_variant_that_has_all_fields_is_taken_in_place_of_an_earlier_one() {
    let request = br#"{"Untagged":{"size":1,"limit":2}}"#;
    let limit = Command::Untagged(Untagged::Limit { size: 1, limit: 2 });
    assert_eq!(decode_known(request, (true, true), &mut Vec::new()), Ok(limit));
}

#[test]
fn a_field_that_serde_would_drop_for_another_reading_is_refused() {
    let path = |text: &str| refusal::<Command>(text.as_bytes(), true).unwrap();
    assert_eq!(path(r#"{"Flat":{"id":1,"limit":2,"t":"Two","c":{"t":1}}}"#), "Flat.limit");
    assert_eq!(path(r#"{"ByNumber":{"7":{"op":"stop","x":0.12345678901234567}}}"#), "ByNumber.7.x");
    assert!(path(&format!(r#"{{"Labelled":{{"id":1,"{}":1}}}}"#, "x".repeat(9_000))).len() < 300);
    let by_number =
        BTreeMap::from([("ByNumber", BTreeMap::from([(7, json!({"op": "stop", "x": 1}))]))]);
    let bytes = encode_request(Codec::Binary, None, &by_number).unwrap();
    assert_eq!(refusal::<Command>(&bytes, true).unwrap(), "ByNumber.7.x");
}

#[test]
fn what_a_client_encodes_is_accepted_in_each_codec() {
    let leg = Leg { quantity: 1, limit: Some(2) };
    let by_id = BTreeMap::from([("1".into(), (1, Box::new(leg.clone())))]);
    let many = Internal::Many { legs: vec![leg.clone()], by_id, result: Err(1) };
    let commands = [
        Command::Internal(many),
        Command::ByNumber([(1, Internal::Wrap(leg.clone())), (2, Internal::Stop)].into()),
        Command::Open { id: 1, rest: [("a".into(), leg)].into() },
    ];
    for codec in [Codec::Json, Codec::Binary, Codec::Compact] {
        assert_eq!(
            refusal::<[Command; 3]>(&encode_request(codec, None, &commands).unwrap(), true),
            None
        );
    }
}
