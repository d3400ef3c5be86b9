//! Parses floats in JSON exactly. `serde_json` may miss the nearest float of a long number, and
//! must go on doing so for old logs. So a second parser reads the texts that have such a number.

pub(crate) mod packed;

use std::sync::LazyLock;

use serde::de::{DeserializeOwned, IgnoredAny};

/// With up to 13 digits, of which 12 follow the point, `serde_json` finds the nearest `f64`, and
/// rounding that again gives the nearest `f32`.
const DECIMAL_LENGTH_MAX: usize = 14;
/// An integer of this length fits 64 bits.
const INTEGER_LENGTH_MAX: usize = 19;

/// Whether the program has the feature `arbitrary_precision` of `serde_json`. Its types then expect
/// all digits, which only that parser gives them.
static KEEPS_DIGITS: LazyLock<bool> =
    LazyLock::new(|| "0.10".parse::<serde_json::Number>().is_ok_and(|it| it.to_string() == "0.10"));

/// The value of a text with a number that `serde_json` might round. `None` leaves the text to
/// `serde_json`, which thus decides what is refused, and why.
pub(crate) fn parse_if_rounded<T: DeserializeOwned>(text: &[u8]) -> Option<T> {
    if !has_long_number(text) || *KEEPS_DIGITS {
        return None;
    }
    // The second parser would also accept comments and trailing commas.
    serde_json::from_slice::<IgnoredAny>(text).ok()?;
    serde_json_lenient::from_slice(text).ok()
}

/// Whether the second parser would drop digits that the program's types expect.
pub(crate) fn may_lose_digits(text: &[u8]) -> bool {
    *KEEPS_DIGITS && has_long_number(text)
}

/// Also looks into strings, because the keys of a map may be floats.
fn has_long_number(text: &[u8]) -> bool {
    let is_sign = |byte: &u8| matches!(byte, b'.' | b'+' | b'-');
    // Such a number has a digit before a point or an exponent, or else very many digits.
    let (mut digits, mut may_have) = (0, false);
    for byte in text {
        may_have |= (digits > 0) & matches!(byte, b'.' | b'e' | b'E');
        digits = if byte.is_ascii_digit() | matches!(byte, b'+' | b'-') { digits + 1 } else { 0 };
        may_have |= digits > INTEGER_LENGTH_MAX;
    }
    may_have
        && text.split(|byte| !byte.is_ascii_alphanumeric() && !is_sign(byte)).any(|word| {
            let is_exponent = |byte: &u8| matches!(byte, b'e' | b'E');
            matches!(word, [b'0'..=b'9' | b'-', ..])
                && (word.len() > INTEGER_LENGTH_MAX
                    || (word.len() > DECIMAL_LENGTH_MAX && word.contains(&b'.'))
                    || word.iter().any(is_exponent))
                && word
                    .iter()
                    .all(|byte| byte.is_ascii_digit() || is_sign(byte) || is_exponent(byte))
        })
}

#[cfg(test)]
mod tests {
    use runtime::random::Rng;
    use serde_json::Value;

    use crate::codec::{decode, decode_request};

    #[test]
    fn each_float_survives_json() {
        let mut rng = Rng::new(1, "floats");
        for _ in 0..20_000 {
            let (bits, fraction) = (rng.next_u64(), rng.next_u64() as f64 / u64::MAX as f64);
            let sent = (f64::from_bits(bits), f32::from_bits(bits as u32), fraction);
            if sent.0.is_finite() && sent.1.is_finite() {
                assert_eq!(decode(&serde_json::to_vec(&sent).unwrap()), Ok(sent));
            }
        }
    }

    #[test]
    fn numbers_of_any_length_become_the_nearest_float() {
        let mut rng = Rng::new(2, "digits");
        let mut digits = |most| -> String {
            (0..=rng.below(most)).map(|_| char::from(b'1' + rng.below(9) as u8)).collect()
        };
        let random = (0..10_000).flat_map(|_| [digits(30), digits(9) + "." + &digits(18)]);
        for text in random.chain(["7.038531e-26", "-0.0", "1E23", "5e-324"].map(String::from)) {
            let bytes = text.as_bytes();
            assert_eq!(decode(bytes).map(f64::to_bits), Ok(text.parse::<f64>().unwrap().to_bits()));
            assert_eq!(decode(bytes), Ok(text.parse::<f32>().unwrap()), "{text}");
        }
    }

    #[test]
    fn format_3_rounds_as_its_logs_expect() {
        let parse = |is_exact| decode_request(b"0.9452706955539223", is_exact);
        assert_eq!([parse(false), parse(true)], [Ok(0.9452706955539224), Ok(0.9452706955539223)]);
    }

    #[test]
    fn both_formats_accept_and_refuse_the_same_texts() {
        let deep = "[".repeat(200) + &"]".repeat(200);
        let ends = ["", ",", "/**/", "//\n", ",{\"a\":1,}", ",\"\\v\"", ",\"\\x41\"", ",\"\n\""];
        let more = [",\"\\ud800\"", ",1e999", ",01", ",NaN", ",-0", "] 1", &format!(",{deep}")];
        for end in ends.into_iter().chain(more) {
            let text = format!("[1e2{end}]");
            let [old, new] = [false, true].map(|it| decode_request::<Value>(text.as_bytes(), it));
            assert_eq!(old, new, "{text}");
        }
    }
}
