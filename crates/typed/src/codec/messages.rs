//! Reads requests, answers and reports by the structure of their types, where serde cannot: see
//! [`reader`](crate::data::reader). In JSON, serde also reads no key of a map that has parts.

use std::cell::RefCell;

use crate::codec::unknown_fields::parts::find_unknown;
use crate::codec::unknown_fields::{Watched, is_buffered};
use crate::codec::{Codec, DEPTH_MAX, decode, without_byte_order_mark};
use crate::data::json::packed::to_packed;
use crate::data::loss::{Comparison, Note, Unfit};
use crate::data::reader::{Form, Input};
use crate::data::record::Cursor;
use crate::data::{Data, pack};

/// Like [`decode`], but also reads what serde cannot.
pub fn decode_data<T: Data>(message: &[u8]) -> Result<T, String> {
    match decode::<Watched<T>>(message) {
        Ok(it) if it.is_buffered && find_unknown(message, &it.value).0.is_some() => {
            Ok(read_without_unknown(message, 0).unwrap_or(it.value))
        }
        Ok(it) => Ok(it.value),
        Err(cause) => read_by_structure(message).and_then(Result::ok).ok_or(cause),
    }
}

/// Another reading, after serde has dropped a field: where its buffer fails, it takes another
/// untagged variant, or a flattened `None`. `ignored` counts the values that it has passed over
/// outside its buffer, of which each has to be the tag of a struct.
pub(crate) fn read_without_unknown<T: Data>(message: &[u8], ignored: usize) -> Option<T> {
    let value = read_by_structure::<T>(message)?.ok()?;
    let (path, tags) = find_unknown(message, &value);
    (path.is_none() && ignored <= tags).then_some(value)
}

/// `None` if serde's verdict on the message stands.
#[cold]
pub(crate) fn read_by_structure<T: Data>(message: &[u8]) -> Option<Result<T, String>> {
    let (form, packed) = match Codec::of(message) {
        Codec::Json => (Form::Json, to_packed(without_byte_order_mark(message))?),
        _ if !pack::is_shallow::<{ DEPTH_MAX - 1 }>(&message[1..]) => return None,
        _ => (Form::Binary, message[1..].to_vec()),
    };
    let notes = RefCell::default();
    let result = T::read_stored_value(Input::new(&packed, &notes, form));
    let is_needed = notes.borrow().contains(&Note::QuotedKey) || is_buffered::<T>(message);
    is_needed.then(|| result.map_err(|it| it.into_text()))
}

/// Whether a client with the type `T` reads a report. Only what is below the paths `dropped` may
/// be lost or changed, which for the empty path is everything.
pub(crate) fn check_report<T: Data>(report: &[u8], dropped: &[&str]) -> Result<(), Unfit> {
    let unfit = |text| Unfit { path: Some(String::new()), text };
    let (codec, mut again) = (Codec::of(report), Vec::new());
    codec.encode(&decode_data::<T>(report).map_err(unfit)?, &mut again).map_err(unfit)?;
    let [kept, read] = match codec {
        _ if again == report => return Ok(()),
        Codec::Binary => return Cursor::new(&report[1..]).read::<T>(dropped).map(drop),
        Codec::Compact => [report, &again].map(|it| it[1..].to_vec()),
        Codec::Json => [report, &again].map(|it| to_packed(it).unwrap_or_default()),
    };
    Comparison::of(&kept, &read, &[], dropped).first.map_or(Ok(()), Err)
}
