//! Refuses a request with a field that its type lacks (docs/internals/typed.md).
//!
//! serde asks the decoder to pass over an unknown field, which [`watch`] counts at next to no cost.
//! But it first copies what is tagged, untagged or flattened into a buffer, and drops fields from
//! there unseen. Only after either of these does [`parts`] compare the request with its value.

pub(crate) mod parts;
mod watch;

use crate::codec::messages::{read_by_structure, read_without_unknown};
use crate::codec::{Refusal, decode_request, shorten};
use crate::data::Data;
pub(crate) use watch::{Watched, is_buffered};

/// A path quotes its request, so it keeps only this many characters at each end.
const PATH_END_LENGTH: usize = 100;

/// Whether floats are exact, and whether unknown fields are refused.
pub(crate) type Decoding = (bool, bool);

/// Decodes a command or a query. Appends the path of an unknown field to `answer`.
#[inline]
pub(crate) fn decode_known<T: Data>(
    message: &[u8],
    (is_exact, is_strict): Decoding,
    answer: &mut Vec<u8>,
) -> Result<T, Refusal> {
    let by_structure = || read_by_structure::<T>(message).and_then(Result::ok);
    let Watched::<T> { value, ignored, is_buffered } = match decode_request(message, is_exact) {
        Ok(watched) => watched,
        Err(_) => {
            let value = is_strict.then(by_structure).flatten().ok_or(Refusal::Invalid)?;
            Watched { value, ignored: 0, is_buffered: true }
        }
    };
    if is_strict && (ignored > 0 || is_buffered) {
        let (path, tags) = parts::find_unknown(message, &value);
        if path.is_some()
            && let Some(value) = read_without_unknown(message, ignored)
        {
            return Ok(value);
        }
        // The derive does not see into all types, but serde has passed over something there.
        let path = path.or_else(|| (ignored > tags).then(|| watch::locate::<T>(message, tags)));
        if let Some(path) = path {
            let path = path.strip_prefix('.').unwrap_or(&path).to_string();
            answer.extend(shorten(path, PATH_END_LENGTH).bytes());
            return Err(Refusal::UnknownField);
        }
    }
    Ok(value)
}
