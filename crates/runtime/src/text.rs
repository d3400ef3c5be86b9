//! [`decode`]: the text of a file that a person has saved.

use std::borrow::Cow;

/// Decodes UTF-8, or UTF-16 with a byte order mark, as editors and shells on Windows write it.
/// Drops the mark. Returns `None` if the bytes are neither.
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<Cow<'_, str>> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => from_utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => from_utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => str::from_utf8(rest).ok().map(Cow::Borrowed),
    }
}

fn from_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<Cow<'static, str>> {
    let (pairs, []) = bytes.as_chunks() else { return None };
    char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_selects_the_encoding_and_is_dropped() {
        let all: [&[u8]; 4] =
            [b"a\xc3\xa4", b"\xef\xbb\xbfa\xc3\xa4", b"\xff\xfea\0\xe4\0", b"\xfe\xff\0a\0\xe4"];
        for bytes in all {
            assert_eq!(decode(bytes).as_deref(), Some("a\u{e4}"), "{bytes:?}");
        }
    }

    #[test]
    fn other_encodings_and_half_characters_are_refused() {
        for bytes in [&b"\xe4"[..], b"\xff\xfea", b"\xfe\xff\xd8\0"] {
            assert_eq!(decode(bytes), None, "{bytes:?}");
        }
    }
}
