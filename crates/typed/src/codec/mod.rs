//! The bytes of commands, queries, answers and reports (docs/internals/typed.md).

pub(crate) mod messages;
pub(crate) mod unknown_fields;

use serde::Serialize;
use serde::de::{DeserializeOwned, DeserializeSeed, IgnoredAny};
use wire::numbered::envelope::{Envelope, KEY_REUSED, KEYS_FULL};

use crate::codec::messages::read_by_structure;
use crate::codec::unknown_fields::Watched;
use crate::data::hash::{Variants, skips_fields, try_hash_of};
use crate::data::pack::{has_non_finite, is_shallow};
use crate::data::place::Place;
use crate::data::record::encoded;
use crate::data::{Data, json};

/// First bytes, with none of which JSON begins.
const BINARY: u8 = 1;
const COMPACT: u8 = 2;
/// Deeper input could overflow the stack of every member. JSON has the same limit.
pub(crate) const DEPTH_MAX: usize = 128;
/// Up to this depth a look at the markers is enough.
const USUAL_DEPTH_MAX: usize = 16;

/// Precedes a command in the query that asks why it is [invalid](Refusal::Invalid).
pub const EXPLAIN_COMMAND: &[u8] = b"\x04explain command\n";
/// See [`EXPLAIN_COMMAND`].
pub const EXPLAIN_QUERY: &[u8] = b"\x04explain query\n";
/// The query for the JSON Schemas of commands, queries, answers and events.
pub const DESCRIBE_TYPES: &[u8] = b"\x04types";
/// An explanation may quote its input, so it keeps only this many characters at each end.
const EXPLANATION_END_LENGTH: usize = 400;

/// An encoding. Every service accepts all, and answers in that of the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Codec {
    /// MessagePack with the names of fields, so that client and service may differ in them.
    #[default]
    Binary,
    /// MessagePack without these names. Both sides need the same fields in the same order, and no
    /// enum may be untagged or adjacently tagged.
    Compact,
    /// Plain JSON, which clients in any language can send.
    Json,
}

/// An answer that Coracle gives in place of the service. Only after [`Refusal::Unencodable`] has
/// the command been executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // The messages explain the variants.
pub enum Refusal {
    #[error("the rules in force have no such request")]
    Invalid,
    #[error("the key was used for another command")]
    KeyReused,
    #[error("no room for another key until earlier ones expire: see Options::key_bytes")]
    KeysFull,
    #[error("the command has stopped the service, and an operator has skipped it")]
    Skipped,
    #[error("the request was executed, but its codec cannot encode the answer")]
    Unencodable,
    #[error("the service panicked in the command, which has changed nothing")]
    Failed,
    #[error("the command needs more room than a quota or a member has, and has changed nothing")]
    QuotaExceeded,
    #[error("the service admits no end users: set Service::ADMITS_USERS, and raise RULES")]
    Forbidden,
    #[error("the request has a field that the rules in force lack")]
    UnknownField,
    #[error("the connection has ended, so the command was not executed: connect again")]
    Disconnected,
}

impl Refusal {
    /// Answers are state, so these texts never change.
    pub(crate) const fn bytes(self) -> &'static [u8] {
        match self {
            Self::Invalid => b"error: invalid",
            Self::KeyReused => KEY_REUSED,
            Self::KeysFull => KEYS_FULL,
            Self::Skipped => b"error: skipped",
            Self::Unencodable => b"error: unencodable",
            Self::Failed => b"error: failed",
            Self::QuotaExceeded => b"error: quota exceeded",
            Self::Forbidden => b"error: forbidden",
            Self::UnknownField => b"error: unknown field ",
            Self::Disconnected => b"error: disconnected",
        }
    }

    /// The path of the field, such as `Order.legs[1].limt`, if the answer is
    /// [`Refusal::UnknownField`].
    #[must_use]
    pub fn unknown_field(answer: &[u8]) -> Option<&str> {
        str::from_utf8(answer.strip_prefix(Self::UnknownField.bytes())?).ok()
    }

    /// Completes what a request has written from `start` on. The path of an unknown field is
    /// already there.
    pub(crate) fn write(self, answer: &mut Vec<u8>, start: usize) {
        let end = if self == Self::UnknownField { start } else { answer.len() };
        answer.splice(start..end, self.bytes().iter().copied());
    }

    /// The refusal that an answer consists of, if any.
    #[must_use]
    pub fn of_answer(answer: &[u8]) -> Option<Self> {
        let all = [
            Self::Invalid,
            Self::KeyReused,
            Self::KeysFull,
            Self::Skipped,
            Self::Unencodable,
            Self::Failed,
            Self::QuotaExceeded,
            Self::Forbidden,
            Self::Disconnected,
        ];
        let unknown_field = || Self::unknown_field(answer).map(|_| Self::UnknownField);
        all.into_iter().find(|it| it.bytes() == answer).or_else(unknown_field)
    }
}

impl Codec {
    pub(crate) const fn of(message: &[u8]) -> Self {
        match message {
            [BINARY, ..] => Self::Binary,
            [COMPACT, ..] => Self::Compact,
            _ => Self::Json,
        }
    }

    /// The place of a whole event or row in this encoding.
    #[inline]
    pub(crate) fn place(self) -> Place {
        Place::new(self != Self::Compact)
    }

    pub(crate) fn encode(self, value: &impl Serialize, target: &mut Vec<u8>) -> Result<(), String> {
        if self == Self::Json {
            return serde_json::to_writer(target, value).map_err(|error| error.to_string());
        }
        target.push(if self == Self::Compact { COMPACT } else { BINARY });
        // Without names, a field would take the place of a skipped one.
        let result = match self == Self::Compact && !skips_fields(value) {
            true => rmp_serde::encode::write(target, value),
            false => rmp_serde::encode::write_named(target, value),
        };
        result.map_err(|error| error.to_string())
    }

    /// Like [`Codec::encode`]. If `is_strict`, it fails where JSON would have `null` for a float.
    #[inline]
    pub(crate) fn encode_data<T: Data>(
        self,
        value: &T,
        target: &mut Vec<u8>,
        is_strict: bool,
    ) -> Result<(), String> {
        if is_strict && self == Self::Json && !T::is_plain_in_event(value, self.place()) {
            return self.encode_finite(value, target);
        }
        self.encode(value, target)
    }

    fn encode_finite(self, value: &impl Serialize, target: &mut Vec<u8>) -> Result<(), String> {
        let start = target.len();
        self.encode(value, target)?;
        let has_null = self == Self::Json && target[start..].windows(4).any(|it| it == b"null");
        match has_null && encoded(value).is_ok_and(|it| has_non_finite(&it)) {
            true => Err("JSON has no NaN and no infinity".to_string()),
            false => Ok(()),
        }
    }

    /// Whether [`decode`] makes `value` of its encoding `bytes` again. What the type itself leaves
    /// out, such as by `serialize_with`, does not count.
    pub(crate) fn is_readable<T: Data>(self, value: &T, bytes: &[u8]) -> bool {
        let hashes = |it: &T| (try_hash_of(it), Variants::of(it));
        T::is_plain_in_event(value, self.place())
            || decode(bytes).is_ok_and(|read| hashes(&read) == hashes(value))
    }
}

/// Decodes a message of any codec. The error is for people, and must not become state.
pub fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, String> {
    decode_request(message, true)
}

/// Like [`decode`]. Unless `is_exact`, a float in JSON may be off by its last bits, as the logs of
/// format 3 need it.
pub(crate) fn decode_request<T: DeserializeOwned>(
    message: &[u8],
    is_exact: bool,
) -> Result<T, String> {
    let [BINARY | COMPACT, body @ ..] = message else {
        let text = without_byte_order_mark(message);
        if is_exact && let Some(value) = json::parse_if_rounded(text) {
            return Ok(value);
        }
        return serde_json::from_slice(text).map_err(|error| error.to_string());
    };
    if body.len() >= DEPTH_MAX && !is_shallow::<USUAL_DEPTH_MAX>(body) {
        check_depth(body)?;
    }
    rmp_serde::from_slice(body).map_err(|error| error.to_string())
}

/// Passes over a message again that [`decode_request`] has accepted.
pub(crate) fn reread<'a>(message: &'a [u8], seed: impl DeserializeSeed<'a>) {
    if let [BINARY | COMPACT, body @ ..] = message {
        let _ = seed.deserialize(&mut rmp_serde::Deserializer::from_read_ref(body));
    } else {
        let text = without_byte_order_mark(message);
        let _ = seed.deserialize(&mut serde_json::Deserializer::from_slice(text));
    }
}

/// A pass of its own, because the library does not count the depth of enums.
#[cold]
fn check_depth(body: &[u8]) -> Result<IgnoredAny, String> {
    let mut reader = rmp_serde::Deserializer::from_read_ref(body);
    reader.set_max_depth(DEPTH_MAX);
    serde::Deserialize::deserialize(&mut reader).map_err(|it| it.to_string())
}

pub(crate) fn without_byte_order_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text)
}

/// Why a message cannot be decoded: for JSON the field, what was expected there, and the position.
/// `None` if it can. The text is for people, and must not become state.
pub(crate) fn explain<T: Data>(message: &[u8], is_exact: bool) -> Option<String> {
    let mut text = decode_request::<Watched<T>>(message, is_exact).err()?;
    let mut reader = serde_json::Deserializer::from_slice(without_byte_order_mark(message));
    if Codec::of(message) == Codec::Json
        && let Err(error) = serde_path_to_error::deserialize::<_, Watched<T>>(&mut reader)
    {
        text = error.to_string();
    }
    // What only serde's buffer refuses is not the cause if there is another.
    let is_of_buffer =
        |it: &str| ["128 is not", "invalid type: string", "key must be"].map(|x| it.contains(x));
    if is_of_buffer(&text).contains(&true)
        && let Some(Err(cause)) = read_by_structure::<T>(message)
        && is_of_buffer(&cause) != is_of_buffer(&text)
    {
        text = cause;
    }
    Some(shorten(text, EXPLANATION_END_LENGTH))
}

/// Cuts the middle, because the field comes first, and what was expected comes last.
pub(crate) fn shorten(mut text: String, length: usize) -> String {
    let mut starts = text.char_indices().map(|it| it.0);
    if let (Some(from), Some(to)) = (starts.nth(length), starts.nth_back(length)) {
        text.replace_range(from..to, "...");
    }
    text
}

/// Encodes a command or a query.
pub fn encode_request(
    codec: Codec,
    key: Option<&[u8]>,
    value: &impl Serialize,
) -> Result<Vec<u8>, String> {
    let mut bytes = match key {
        None => Vec::with_capacity(128),
        Some(key) => (Envelope { key, ..Envelope::default() }.encode().filter(|_| !key.is_empty()))
            .ok_or_else(|| format!("a key of {} bytes: expected 1 to 255", key.len()))?,
    };
    codec.encode_finite(value, &mut bytes).map(|()| bytes)
}

/// A value as JSON, for people.
pub(crate) fn text(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_else(|error| format!("(no JSON: {error})"))
}

#[cfg(test)]
mod tests {
    use runtime::random::Rng;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, serde::Deserialize, derive::Data)]
    enum Filter {
        Not(Box<Self>),
        Range {
            #[serde(default, skip_serializing_if = "Option::is_none")]
            low: Option<u8>,
            high: Option<u8>,
        },
    }

    #[test]
    fn values_survive_each_codec_and_damaged_ones_cause_no_panic() {
        let mut rng = Rng::new(1, "damage");
        for codec in [Codec::Binary, Codec::Compact, Codec::Json] {
            for low in [None, Some(1)] {
                let value = Filter::Not(Box::new(Filter::Range { low, high: Some(2) }));
                let bytes = encode_request(codec, Some(b"key"), &value).unwrap();
                let Envelope { key, payload: body, .. } = Envelope::decode(&bytes).unwrap();
                assert_eq!((key, Codec::of(body), decode(body)), (&b"key"[..], codec, Ok(value)));
                for at in (0..body.len()).cycle().take(5_000) {
                    assert!(decode::<Filter>(&body[..at]).is_err());
                    let mut damaged = body.to_vec();
                    damaged[at] = rng.next_u64() as u8;
                    let _ = decode::<Filter>(&damaged);
                }
            }
        }
    }

    #[test]
    fn an_explanation_names_the_field_what_was_expected_and_the_position() {
        let why = |text: &str| explain::<Filter>(text.as_bytes(), true);
        assert_eq!(why("\u{feff}{\"Range\":{}}"), None);
        let expected =
            "Not.Range.high: invalid type: floating point `1.0`, expected u8 at line 2 column 13";
        assert_eq!(why("{\"Not\":{\"Range\":\n  {\"high\":1.0}}}").unwrap(), expected);
        assert!(why(r#"{"Rnage":{}}"#).unwrap().contains("expected `Not` or `Range`"));
        assert!(why(r#"{"Range":{}} x"#).unwrap().starts_with("trailing characters"));
        let long = why(&format!(r#"{{"Range":{{"low":"{}"}}}}"#, "\u{e9}".repeat(9_000))).unwrap();
        assert!(
            long.starts_with("Range.low: ") && long.contains("expected u8") && long.len() < 2_000
        );
    }

    /// Old logs need that the quick look accepts nothing which the library has refused.
    #[test]
    fn what_is_shallow_passes_the_check_of_the_depth() {
        let (mut rng, mut shallow) = (Rng::new(2, "depth"), 0);
        for _ in 0..50_000 {
            let mut byte = |_| [0x91, 0x81, 0x92, 1, rng.next_u64() as u8][rng.below(5) as usize];
            let body: Vec<u8> = (0..60).map(&mut byte).collect();
            if is_shallow::<USUAL_DEPTH_MAX>(&body) {
                assert!(check_depth(&body).is_ok(), "{body:x?}");
                shallow += 1;
            }
        }
        assert!((10_000..45_000).contains(&shallow), "{shallow}");
    }

    #[test]
    fn deep_input_does_not_overflow_the_stack() {
        for (start, level) in [(BINARY, &b"\x81\xa3Not"[..]), (b' ', b"{\"Not\":")] {
            let message = [&[start][..], &level.repeat(300_000)].concat();
            assert!(decode::<Filter>(&message).is_err());
            assert!(explain::<Filter>(&message, true).is_some());
        }
    }
}
