//! [`Reader`] and [`Writer`] for little-endian fields in byte slices, and their errors.
//!
//! Lengths inside messages and files come from other processes and may be wrong. So this code never
//! panics: a read past the end is a [`DecodeError`], a write past the end an [`EncodeError`].

/// Longest variable-length field in bytes: the limit in Aeron's SBE schemas.
pub const VARIABLE_LENGTH_MAX: usize = 1 << 30;
/// Largest number of entries in a repeating group. The count is a `u16`, whose highest value is the
/// null value of SBE.
pub const GROUP_COUNT_MAX: usize = 65_534;

/// Why bytes cannot be decoded as the expected message or record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end before the message or record does.
    #[error("{needed} bytes needed, but only {available} left")]
    Truncated {
        /// Length in bytes of the next part of the message or record.
        needed: usize,
        /// Bytes that are left.
        available: usize,
    },
    /// The block of fixed fields ends before a field that every version of the message has.
    #[error("block of {block_length} bytes ends before the field {field} of {message}")]
    BlockTooShort {
        /// Message that was being decoded.
        message: &'static str,
        /// First field that is missing.
        field: &'static str,
        /// Length of the block in bytes, from the message header.
        block_length: u16,
    },
    /// The message belongs to another schema.
    #[error("schema id is {actual}, expected {expected}")]
    OtherSchema {
        /// Schema id that the decoder expects.
        expected: u16,
        /// Schema id in the message header.
        actual: u16,
    },
    /// The message has the expected schema, but another template.
    #[error("template id is {actual}, expected {expected}")]
    OtherTemplate {
        /// Template id that the decoder expects.
        expected: u16,
        /// Template id in the message header.
        actual: u16,
    },
    /// A length or version is invalid, so that the bytes after it cannot be decoded.
    #[error("invalid {field}: {value}")]
    BadValue {
        /// Name of the value.
        field: &'static str,
        /// The value that was read.
        value: i64,
    },
}

/// Why a message or record could not be written. Its first fields may already be in the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodeError {
    /// The buffer ends before the message does.
    #[error("{needed} bytes needed, but only {available} left")]
    BufferTooShort {
        /// Length in bytes of the message, or of its next part.
        needed: usize,
        /// Bytes that are left.
        available: usize,
    },
    /// A variable-length field is longer than [`VARIABLE_LENGTH_MAX`], or an entry of
    /// `recording.log` longer than
    /// [`ENTRY_LENGTH_MAX`](crate::cluster::recording_log::ENTRY_LENGTH_MAX).
    #[error("field or entry of {length} bytes is too long")]
    FieldTooLong {
        /// Length of the field or entry in bytes.
        length: usize,
    },
    /// A repeating group has more than [`GROUP_COUNT_MAX`] entries.
    #[error("group of {count} entries exceeds the limit of 65534")]
    GroupTooLong {
        /// Number of entries in the group.
        count: usize,
    },
}

/// Reads fields one after the other from a byte slice.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Reads from the beginning of `bytes`.
    #[must_use]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes }
    }

    /// The bytes that have not been read yet.
    #[must_use]
    pub const fn rest(&self) -> &'a [u8] {
        self.bytes
    }

    /// Takes the next `length` bytes.
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        let available = self.bytes.len();
        let Some((taken, rest)) = self.bytes.split_at_checked(length) else {
            return Err(DecodeError::Truncated { needed: length, available });
        };
        self.bytes = rest;
        Ok(taken)
    }

    /// Takes the next field.
    #[inline]
    pub fn read<F: Field>(&mut self) -> Result<F, DecodeError> {
        let available = self.bytes.len();
        F::load(self).ok_or(DecodeError::Truncated { needed: F::LENGTH, available })
    }

    /// Takes a variable-length field, which is a length (`u32`) and that many bytes. Returns the
    /// bytes without the length.
    #[inline]
    pub fn variable(&mut self) -> Result<&'a [u8], DecodeError> {
        let length: u32 = self.read()?;
        // A `usize` has at least 32 bits on the targets of this project.
        self.take(length as usize)
    }

    /// Takes the next `N` bytes. Returns `None`, and takes nothing, if fewer are left.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.bytes.split_first_chunk::<N>()?;
        self.bytes = rest;
        Some(*taken)
    }
}

/// Writes fields one after the other into a buffer.
#[derive(Debug)]
pub struct Writer<'a> {
    bytes: &'a mut [u8],
    position: usize,
}

impl<'a> Writer<'a> {
    /// Writes from the beginning of `bytes`.
    #[must_use]
    pub const fn new(bytes: &'a mut [u8]) -> Self {
        Self { bytes, position: 0 }
    }

    /// Number of bytes written so far.
    #[must_use]
    pub const fn position(&self) -> usize {
        self.position
    }

    /// Writes `source` without a length in front of it.
    #[inline]
    pub fn put(&mut self, source: &[u8]) -> Result<(), EncodeError> {
        let available = self.bytes.len() - self.position;
        let needed = source.len();
        let target = self.bytes.get_mut(self.position..).and_then(|rest| rest.get_mut(..needed));
        let Some(target) = target else {
            return Err(EncodeError::BufferTooShort { needed, available });
        };
        target.copy_from_slice(source);
        self.position += needed;
        Ok(())
    }

    /// Writes a field.
    #[inline]
    pub fn write<F: Field>(&mut self, field: F) -> Result<(), EncodeError> {
        field.store(self)
    }

    /// Writes a variable-length field: its length as `u32`, then its bytes.
    #[inline]
    pub fn variable(&mut self, source: &[u8]) -> Result<(), EncodeError> {
        let length = source.len();
        let prefix = u32::try_from(length).ok().filter(|_| length <= VARIABLE_LENGTH_MAX);
        let Some(prefix) = prefix else { return Err(EncodeError::FieldTooLong { length }) };
        self.write(prefix)?;
        self.put(source)
    }
}

/// A value with a fixed encoded length, such as the fields in the
/// [block of a message](crate::message).
pub trait Field: Copy {
    /// Length of the encoded field in bytes.
    const LENGTH: usize;

    /// Reads the field. Returns `None`, and reads nothing, if too few bytes are left.
    fn load(reader: &mut Reader<'_>) -> Option<Self>;

    /// Writes the field.
    fn store(self, writer: &mut Writer<'_>) -> Result<(), EncodeError>;
}

macro_rules! integer_fields {
    ($($type:ty: null $null:expr;)*) => {$(
        impl Field for $type {
            const LENGTH: usize = size_of::<$type>();

            #[inline]
            fn load(reader: &mut Reader<'_>) -> Option<Self> {
                reader.array().map(Self::from_le_bytes)
            }

            #[inline]
            fn store(self, writer: &mut Writer<'_>) -> Result<(), EncodeError> {
                writer.put(&self.to_le_bytes())
            }
        }

        /// `None` is encoded as the null value that SBE defines for this type.
        impl Field for Option<$type> {
            const LENGTH: usize = size_of::<$type>();

            #[inline]
            fn load(reader: &mut Reader<'_>) -> Option<Self> {
                <$type>::load(reader).map(|value| (value != $null).then_some(value))
            }

            #[inline]
            fn store(self, writer: &mut Writer<'_>) -> Result<(), EncodeError> {
                self.unwrap_or($null).store(writer)
            }
        }
    )*};
}

integer_fields! {
    i8: null i8::MIN;
    u8: null u8::MAX;
    u16: null u16::MAX;
    i32: null i32::MIN;
    u32: null u32::MAX;
    i64: null i64::MIN;
}

/// Encoded as an `i32`: 1 is true and 0 is false. Any other value that is read, such as the null
/// value of SBE, counts as false.
impl Field for bool {
    const LENGTH: usize = 4;

    #[inline]
    fn load(reader: &mut Reader<'_>) -> Option<Self> {
        i32::load(reader).map(|value| value == 1)
    }

    #[inline]
    fn store(self, writer: &mut Writer<'_>) -> Result<(), EncodeError> {
        i32::from(self).store(writer)
    }
}

/// `N` unused bytes: written as zeros, ignored when read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Padding<const N: usize>;

impl<const N: usize> Field for Padding<N> {
    const LENGTH: usize = N;

    #[inline]
    fn load(reader: &mut Reader<'_>) -> Option<Self> {
        reader.array::<N>().map(|_| Self)
    }

    #[inline]
    fn store(self, writer: &mut Writer<'_>) -> Result<(), EncodeError> {
        writer.put(&[0; N])
    }
}

/// A version with three parts, packed into an `i32`: `major << 16 | minor << 8 | patch`. Zero
/// stands for a missing version.
///
/// Two programs, or a program and a file, are compatible if the major parts of their versions are
/// equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SemanticVersion(pub i32);

impl SemanticVersion {
    /// No version. Messages of old senders, which do not have the field, are decoded to this value.
    pub const NONE: Self = Self(0);

    /// Packs three parts into a version.
    #[must_use]
    pub const fn new(major: u8, minor: u8, patch: u8) -> Self {
        Self(((major as i32) << 16) | ((minor as i32) << 8) | patch as i32)
    }

    /// The part that decides on compatibility: the upper 16 bits. In an invalid version, which
    /// another process may send, it can be negative or exceed 255.
    #[must_use]
    pub const fn major(self) -> i32 {
        self.0 >> 16
    }

    /// The second part: it grows with additions.
    #[must_use]
    pub const fn minor(self) -> u8 {
        self.0.to_le_bytes()[1]
    }

    /// The third part: it grows with corrections.
    #[must_use]
    pub const fn patch(self) -> u8 {
        self.0.to_le_bytes()[0]
    }
}

impl core::fmt::Display for SemanticVersion {
    fn fmt(&self, out: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(out, "{}.{}.{}", self.major(), self.minor(), self.patch())
    }
}

impl Field for SemanticVersion {
    const LENGTH: usize = 4;

    #[inline]
    fn load(reader: &mut Reader<'_>) -> Option<Self> {
        i32::load(reader).map(Self)
    }

    #[inline]
    fn store(self, writer: &mut Writer<'_>) -> Result<(), EncodeError> {
        self.0.store(writer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_read_consumes_no_bytes() {
        let mut reader = Reader::new(&[1, 0, 0, 0, 2]);
        assert_eq!(reader.read::<i32>(), Ok(1));
        let error = DecodeError::Truncated { needed: 2, available: 1 };
        assert_eq!(reader.read::<u16>(), Err(error));
        assert_eq!(reader.read::<u8>(), Ok(2));
    }

    #[test]
    fn a_length_beyond_the_end_is_refused() {
        let mut reader = Reader::new(&[0xff, 0xff, 0xff, 0xff, 1]);
        let error = DecodeError::Truncated { needed: 0xffff_ffff, available: 1 };
        assert_eq!(reader.variable(), Err(error));
    }

    #[test]
    fn a_writer_refuses_a_field_that_does_not_fit() {
        let mut buffer = [0; 6];
        let mut writer = Writer::new(&mut buffer);
        writer.write(-1_i32).unwrap();
        let error = EncodeError::BufferTooShort { needed: 4, available: 2 };
        assert_eq!(writer.write(1_i32), Err(error));
        assert_eq!(writer.position(), 4);
    }

    #[test]
    fn none_is_encoded_as_the_null_value() {
        let mut buffer = [0; 8];
        Writer::new(&mut buffer).write(None::<i64>).unwrap();
        assert_eq!(buffer, i64::MIN.to_le_bytes());
        assert_eq!(Reader::new(&buffer).read::<Option<i64>>(), Ok(None));
    }

    #[test]
    fn only_the_value_1_is_true() {
        for (bytes, expected) in [(1_i32, true), (0, false), (i32::MIN, false), (2, false)] {
            assert_eq!(Reader::new(&bytes.to_le_bytes()).read::<bool>(), Ok(expected));
        }
    }

    #[test]
    fn a_version_keeps_its_parts() {
        let version = SemanticVersion::new(3, 1, 7);
        assert_eq!(version.0, 0x0003_0107);
        assert_eq!((version.major(), version.minor(), version.patch()), (3, 1, 7));
    }
}
