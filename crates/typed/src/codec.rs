//! The bytes of commands, queries, answers and reports (docs/internals/typed.md).

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use wire::numbered::envelope::{Envelope, KEY_REUSED, KEYS_FULL};

use crate::state::derived::Place;
use crate::state::hash::{Variants, skips_fields, try_hash_of};
use crate::{Data, json};

/// First bytes, with none of which JSON begins.
const BINARY: u8 = 1;
const COMPACT: u8 = 2;
/// Deeper input could overflow the stack of every member. JSON has the same limit.
const DEPTH_MAX: usize = 128;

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
    #[error("the command would take the tables beyond their quota, and has changed nothing")]
    QuotaExceeded,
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
        }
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
        ];
        all.into_iter().find(|it| it.bytes() == answer)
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

    /// Whether [`decode`] makes `value` of its encoding `bytes` again. What the type itself leaves
    /// out, such as by `serialize_with`, does not count.
    pub(crate) fn is_readable<T: Data>(self, value: &T, bytes: &[u8]) -> bool {
        let hashes = |it: &T| (try_hash_of(it), Variants::of(it));
        T::is_plain_in_event(value, Place::new(self))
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
        let text = message.strip_prefix(b"\xef\xbb\xbf").unwrap_or(message);
        if is_exact && let Some(value) = json::parse_if_rounded(text) {
            return Ok(value);
        }
        return serde_json::from_slice(text).map_err(|error| error.to_string());
    };
    if body.len() >= DEPTH_MAX {
        // In a pass of its own, because the library does not count the depth of enums.
        let mut reader = rmp_serde::Deserializer::from_read_ref(body);
        reader.set_max_depth(DEPTH_MAX);
        <IgnoredAny as serde::Deserialize>::deserialize(&mut reader)
            .map_err(|it| it.to_string())?;
    }
    rmp_serde::from_slice(body).map_err(|error| error.to_string())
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
    codec.encode(value, &mut bytes).map(|()| bytes)
}

/// A value as JSON, for people.
pub(crate) fn text(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_else(|error| format!("(no JSON: {error})"))
}

#[cfg(test)]
mod tests {
    use runtime::random::Rng;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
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
    fn deep_input_does_not_overflow_the_stack() {
        for (start, level) in [(BINARY, &b"\x81\xa3Not"[..]), (b' ', b"{\"Not\":")] {
            assert!(decode::<Filter>(&[&[start][..], &level.repeat(300_000)].concat()).is_err());
        }
    }
}
