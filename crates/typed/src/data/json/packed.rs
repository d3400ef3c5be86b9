//! Turns JSON into MessagePack and back, so that the reader of stored values can read a request.
//! A number that is no integer of 64 bits keeps its digits, as bytes.

use serde::de::IgnoredAny;

use crate::data::pack::{self, Head};
use crate::data::record::append;

/// The limit of `serde_json`.
const DEPTH_MAX: usize = 128;

/// `None` unless the text is JSON.
pub(crate) fn to_packed(mut text: &[u8]) -> Option<Vec<u8>> {
    serde_json::from_slice::<IgnoredAny>(text).ok()?;
    let mut packed = Vec::with_capacity(text.len());
    pack_value(&mut text, &mut packed, 1).map(|()| packed)
}

/// The opposite of [`to_packed`].
pub(crate) fn to_text(mut packed: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    unpack_value(&mut packed, &mut text).map(|()| text)
}

/// In valid JSON, separators say nothing that brackets do not.
fn peek(text: &mut &[u8]) -> Option<u8> {
    *text = &text[text.iter().position(|it| !b" \t\r\n,:".contains(it))?..];
    text.first().copied()
}

fn pack_value(text: &mut &[u8], packed: &mut Vec<u8>, depth: usize) -> Option<()> {
    let (marker, parts_of_item) = match peek(text)? {
        b'[' | b'{' if depth == DEPTH_MAX => return None,
        b'[' => (0xdd, 1),
        b'{' => (0xdf, 2),
        _ => return pack_scalar(text, packed),
    };
    text.split_off_first();
    packed.extend([marker, 0, 0, 0, 0]);
    let (start, mut parts) = (packed.len(), 0_u32);
    while !matches!(peek(text)?, b']' | b'}') {
        pack_value(text, packed, depth + 1)?;
        parts += 1;
    }
    packed[start - 4..start].copy_from_slice(&(parts / parts_of_item).to_be_bytes());
    text.split_off_first().map(drop)
}

fn pack_scalar(text: &mut &[u8], packed: &mut Vec<u8>) -> Option<()> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let length = values.byte_offset();
    match str::from_utf8(text.split_off(..length)?).ok()? {
        "null" => append(packed, &()),
        word @ ("true" | "false") => append(packed, &(word == "true")),
        word if word.starts_with('"') => {
            append(packed, &serde_json::from_str::<String>(word).ok()?)
        }
        word => match (word.parse::<u64>(), word.parse::<i64>()) {
            (Ok(number), _) => append(packed, &number),
            (_, Ok(number @ ..0)) => append(packed, &number),
            _ => append(packed, &serde_bytes::Bytes::new(word.as_bytes())),
        },
    }
    Some(())
}

fn unpack_value(packed: &mut &[u8], text: &mut Vec<u8>) -> Option<()> {
    let (is_true, (head, rest)) = (packed.first() == Some(&0xc3), pack::head(packed)?);
    *packed = rest;
    match head {
        Head::Null => text.extend(b"null"),
        Head::Other => text.extend(is_true.to_string().bytes()),
        Head::Integer(number) => text.extend(number.to_string().bytes()),
        Head::Bytes(digits) => text.extend(digits),
        Head::Text(bytes) => serde_json::to_writer(text, str::from_utf8(bytes).ok()?).ok()?,
        Head::Float(_) => return None,
        Head::Array(count) | Head::Map(count) => {
            let is_map = head == Head::Map(count);
            text.push(if is_map { b'{' } else { b'[' });
            for index in 0..count {
                text.extend((index > 0).then_some(b','));
                if is_map {
                    unpack_value(packed, text)?;
                    text.push(b':');
                }
                unpack_value(packed, text)?;
            }
            text.push(if is_map { b'}' } else { b']' });
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_comes_back_with_all_its_digits() {
        let numbers = format!("[1,-2,-0,0.10,1e400,{}]", u128::MAX);
        let text = r#"{"":{"]\"":[[],{},null,true,false]},"a":"#.to_string() + &numbers + "}";
        let packed = to_packed(text.replace(',', " ,\n").as_bytes()).unwrap();
        assert_eq!(to_text(&packed).unwrap(), text.as_bytes());
    }

    #[test]
    fn what_is_no_json_or_too_deep_is_refused() {
        let deep = "[".repeat(DEPTH_MAX) + &"]".repeat(DEPTH_MAX);
        for text in ["", "[1 2]", "{\"a\"}", "[1,]", "1 1", "\"\\ud800\"", &deep] {
            assert_eq!(to_packed(text.as_bytes()), None, "{text}");
        }
    }
}
