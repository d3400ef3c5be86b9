//! Readers and writers for the bodies of commands and events. A text is encoded as its length in
//! bytes (`i32`), followed by these bytes.

use crate::le::bytes_at;

/// Reads a body from its beginning.
pub(super) struct BodyReader<'a> {
    bytes: &'a [u8],
    offset: usize,
}

impl<'a> BodyReader<'a> {
    pub(super) const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, offset: 0 }
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let value = bytes_at(self.bytes, self.offset)?;
        self.offset += N;
        Some(value)
    }

    pub(super) fn i16(&mut self) -> Option<i16> {
        self.array().map(i16::from_le_bytes)
    }

    pub(super) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    pub(super) fn i32(&mut self) -> Option<i32> {
        self.array().map(i32::from_le_bytes)
    }

    pub(super) fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_le_bytes)
    }

    /// Reads an IP address. An IPv4 address uses only the first four bytes.
    pub(super) fn address(&mut self) -> Option<[u8; 16]> {
        self.array()
    }

    pub(super) const fn is_at_end(&self) -> bool {
        self.offset == self.bytes.len()
    }

    /// Reads a length and that many bytes.
    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.i32()?).ok()?;
        let bytes = self.bytes.get(self.offset..)?.get(..length)?;
        self.offset += length;
        Some(bytes)
    }

    /// Reads a length and that many bytes of text.
    pub(super) fn text(&mut self) -> Option<&'a str> {
        core::str::from_utf8(self.bytes()?).ok()
    }

    /// Reads a length and that many bytes of text. Returns the text up to the first byte that is
    /// not valid UTF-8, so that people can read at least that part of an error message.
    pub(super) fn text_lossy(&mut self) -> Option<&'a str> {
        let bytes = self.bytes()?;
        let valid_length = match core::str::from_utf8(bytes) {
            Ok(text) => return Some(text),
            Err(error) => error.valid_up_to(),
        };
        Some(core::str::from_utf8(&bytes[..valid_length]).unwrap_or_default())
    }

    /// Skips to the next multiple of four bytes from the beginning of the body.
    pub(super) const fn align(&mut self) {
        self.offset = self.offset.next_multiple_of(4);
    }
}

/// The output of an encoder: a buffer, or nothing while only the length is computed.
pub(super) struct BodyWriter<'a> {
    bytes: Option<&'a mut [u8]>,
    offset: usize,
    has_overflowed: bool,
}

impl<'a> BodyWriter<'a> {
    /// Computes the length without writing.
    pub(super) const fn measure() -> Self {
        Self { bytes: None, offset: 0, has_overflowed: false }
    }

    pub(super) const fn new(bytes: &'a mut [u8]) -> Self {
        Self { bytes: Some(bytes), offset: 0, has_overflowed: false }
    }

    /// Number of bytes written or measured. `None` if they did not all fit, or if the length of a
    /// text exceeds `i32::MAX`.
    pub(super) const fn finish(self) -> Option<usize> {
        if self.has_overflowed { None } else { Some(self.offset) }
    }

    /// Writes `value` without a length in front of it.
    pub(super) fn raw(&mut self, value: &[u8]) {
        let end = self.offset + value.len();
        if let Some(bytes) = &mut self.bytes {
            match bytes.get_mut(self.offset..end) {
                Some(range) => range.copy_from_slice(value),
                None => self.has_overflowed = true,
            }
        }
        self.offset = end;
    }

    pub(super) fn i16(&mut self, value: i16) {
        self.raw(&value.to_le_bytes());
    }

    pub(super) fn u16(&mut self, value: u16) {
        self.raw(&value.to_le_bytes());
    }

    pub(super) fn i32(&mut self, value: i32) {
        self.raw(&value.to_le_bytes());
    }

    pub(super) fn i64(&mut self, value: i64) {
        self.raw(&value.to_le_bytes());
    }

    /// Writes the length of `value`, then its bytes.
    pub(super) fn bytes(&mut self, value: &[u8]) {
        match i32::try_from(value.len()) {
            Ok(length) => self.i32(length),
            Err(_) => self.has_overflowed = true,
        }
        self.raw(value);
    }

    /// Writes zeros up to the next multiple of four.
    pub(super) fn align(&mut self) {
        let padding = self.offset.next_multiple_of(4) - self.offset;
        self.raw(&[0; 3][..padding]);
    }
}
