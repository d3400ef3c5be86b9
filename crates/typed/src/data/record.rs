//! Writes the values of a record, reads them without loss, and checks that they come back.

use std::cell::RefCell;

use serde::Serialize;

use super::hash::try_hash_of;
use super::loss::{Comparison, Note, Unfit};
use super::pack;
use super::reader::{Form, Input};
use crate::data::Data;

/// With the names of fields, so that a later version may add and reorder them.
pub(crate) fn append(record: &mut Vec<u8>, value: &impl Serialize) {
    rmp_serde::encode::write_named(record, value).expect("the state can be encoded");
}

/// What [`append`] would add.
pub(crate) fn encoded(value: &impl Serialize) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    rmp_serde::encode::write_named(&mut bytes, value).map_err(|it| it.to_string())?;
    Ok(bytes)
}

/// Whether a value has come back as it was written.
pub(crate) fn is_same<T: Data>(written: &T, read: &T) -> bool {
    // The hash covers the fields that the derive does not compare.
    T::is_same_value(written, read) && try_hash_of(written) == try_hash_of(read)
}

/// Reads the values of a record one after the other.
pub(crate) struct Cursor<'a> {
    pub(crate) rest: &'a [u8],
    buffer: Vec<u8>,
}

impl<'a> Cursor<'a> {
    pub(crate) const fn new(rest: &'a [u8]) -> Self {
        Self { rest, buffer: Vec::new() }
    }

    /// Reads the next value. Only what is below the paths `dropped` may be lost or changed.
    pub(crate) fn read<T: Data>(&mut self, dropped: &[&str]) -> Result<T, Unfit> {
        self.buffer.clear();
        // No value of MessagePack begins with another, so an equal beginning is the whole value.
        match rmp_serde::from_slice::<T>(self.rest) {
            Ok(value)
                if rmp_serde::encode::write_named(&mut self.buffer, &value).is_ok()
                    && self.rest.starts_with(&self.buffer) =>
            {
                self.rest = &self.rest[self.buffer.len()..];
                Ok(value)
            }
            parsed => self.read_by_structure(parsed.ok(), dropped),
        }
    }

    #[cold]
    fn read_by_structure<T: Data>(
        &mut self,
        parsed: Option<T>,
        dropped: &[&str],
    ) -> Result<T, Unfit> {
        let stored = pack::take(&mut self.rest).ok_or_else(Unfit::damaged)?;
        let notes = RefCell::default();
        let (value, notes) =
            match (T::read_stored_value(Input::new(stored, &notes, Form::Stored)), parsed) {
                (Ok(value), _) => (value, notes.take()),
                (Err(fault), Some(value)) if !fault.is_final => (value, Vec::new()),
                (Err(fault), _) => return Err(Unfit::new(fault.into_text())),
            };
        check_loss(stored, encoded(&value), &notes, dropped)?;
        Ok(value)
    }

    /// Reads the next value as a restore would, and returns it if it is the same as `written`.
    pub(crate) fn read_back<T: Data>(&mut self, written: &T) -> Result<T, String> {
        let read = self.read(&[]).map_err(|it| it.text)?;
        if is_same(written, &read) {
            return Ok(read);
        }
        Err("it would be read back as another value, because its encoding leaves something out, \
             such as the variant of an untagged enum, or `Some` around `None`"
            .into())
    }
}

/// Compares stored bytes with the encoding of the value that was read from them.
fn check_loss(
    stored: &[u8],
    read: Result<Vec<u8>, String>,
    notes: &[Note],
    dropped: &[&str],
) -> Result<(), Unfit> {
    match read.map_err(Unfit::new)? {
        bytes if bytes == stored => Ok(()),
        bytes => Comparison::of(stored, &bytes, notes, dropped).first.map_or(Ok(()), Err),
    }
}

/// Copies a value as a snapshot would; `None` if that changes it.
pub fn copy_by_encoding<T: Data>(value: &T) -> Option<T> {
    Cursor::new(&encoded(value).ok()?).read_back(value).ok()
}
