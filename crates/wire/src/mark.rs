//! Mark files of Aeron before 1.47, which have no message header before their fields.

use alloc::vec::Vec;

use crate::message::{HEADER_LENGTH, Message};

/// The length of the fields of fixed length, and the schema version, in all kinds of mark files.
const BLOCK_LENGTH: u16 = 128;
const SCHEMA_VERSION: u16 = 2;

/// Whether a file that begins with these bytes has the old layout. Requires a likely version and
/// start time, so that a corrupt file of the present layout does not pass.
#[must_use]
pub(crate) fn lacks_header(bytes: &[u8]) -> bool {
    let version = bytes.first_chunk().map(|it| i32::from_le_bytes(*it));
    let start_ms = bytes.get(16..).and_then(<[u8]>::first_chunk).map(|it| i64::from_le_bytes(*it));
    version.is_some_and(|it| it == -1 || (1..4 << 16).contains(&it))
        && start_ms.is_some_and(|it| (1 << 40..1 << 43).contains(&it))
}

/// By how many bytes the fields of this file lie before their offsets in the present layout.
#[must_use]
pub fn shift(bytes: &[u8]) -> usize {
    if lacks_header(bytes) { HEADER_LENGTH } else { 0 }
}

/// The beginning of a mark file in the present layout, with this schema id and template id.
#[must_use]
pub fn with_header(mut bytes: Vec<u8>, schema_id: u16, template_id: u16) -> Vec<u8> {
    if lacks_header(&bytes) {
        let header = [BLOCK_LENGTH, template_id, schema_id, SCHEMA_VERSION];
        bytes.splice(..0, header.into_iter().flat_map(u16::to_le_bytes));
    }
    bytes
}

/// Like [`with_header`], for the header type `M`.
#[must_use]
pub fn with_header_of<'a, M: Message<'a>>(bytes: Vec<u8>) -> Vec<u8> {
    with_header(bytes, M::SCHEMA_ID, M::TEMPLATE_ID)
}
