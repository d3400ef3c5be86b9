//! Segment files: their names, `<recording id>-<position of the first byte>.rec`, and the positions
//! at which they begin.
//!
//! ```text
//!   first byte of the term      start position
//!   |                           |
//!   +---------------------------+----------------+--------------------------------+----
//!   | zeros                     | frames         | frames                         |
//!   +---------------------------+----------------+--------------------------------+----
//!   |<------------- segment file length -------->|<---- segment file length ----->|
//! ```
//!
//! The first segment begins at the first byte of the stream's term that contains the start
//! position. So segments need not begin at multiples of the segment length
//! (docs/internals/archive-files.md).

use core::fmt;

/// Extension of segment files.
pub const EXTENSION: &str = ".rec";

/// Name of a segment file. `Display` prints it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentFileName {
    /// Recording to which the file belongs.
    pub recording_id: i64,
    /// Position in the recording of the first byte of the file.
    pub base_position: i64,
}

impl fmt::Display for SegmentFileName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}{EXTENSION}", self.recording_id, self.base_position)
    }
}

impl SegmentFileName {
    /// Parses a file name; `None` if it is not that of a segment file.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (recording_id, base_position) = name.strip_suffix(EXTENSION)?.split_once('-')?;
        Some(Self {
            recording_id: parse_unsigned(recording_id)?,
            base_position: parse_unsigned(base_position)?,
        })
    }
}

/// Parses a number. Unlike `str::parse`, refuses a sign.
fn parse_unsigned(digits: &str) -> Option<i64> {
    digits.bytes().all(|digit| digit.is_ascii_digit()).then(|| digits.parse().ok())?
}

/// Position of the first byte of the segment file that holds `position`.
///
/// Both lengths must be powers of two. `position` must not lie before the term that contains
/// `start_position`.
#[must_use]
pub const fn segment_base_position(
    start_position: i64,
    position: i64,
    term_length: i32,
    segment_length: i32,
) -> i64 {
    let term_base = start_position - (start_position & (term_length as i64 - 1));
    let offset_from_term_base = position - term_base;
    term_base + (offset_from_term_base - (offset_from_term_base & (segment_length as i64 - 1)))
}

#[cfg(test)]
mod tests {
    use super::*;
    extern crate std;
    use std::string::ToString;

    #[test]
    fn segment_names_survive_a_round_trip() {
        let name = SegmentFileName { recording_id: 0, base_position: 65_536 };
        assert_eq!(name.to_string(), "0-65536.rec");
        assert_eq!(SegmentFileName::parse("0-65536.rec"), Some(name));
        let longest = SegmentFileName { recording_id: i64::MAX, base_position: i64::MAX };
        assert_eq!(SegmentFileName::parse(&longest.to_string()), Some(longest));
    }

    #[test]
    fn names_of_other_files_are_refused() {
        for name in [
            "",
            ".rec",
            "-.rec",
            "1-.rec",
            "-1-2.rec",
            "1--2.rec",
            "+1-2.rec",
            "1-2.rec.del",
            "1-2",
            "1-2-3.rec",
            "1-99999999999999999999.rec",
            "archive.catalog",
        ] {
            assert_eq!(SegmentFileName::parse(name), None, "{name}");
        }
    }

    #[test]
    fn the_first_segment_begins_with_the_term_of_the_start_position() {
        // The recording starts 4 KiB after the beginning of the stream's second term.
        let start = 65_536 + 4_096;
        let base = |position| segment_base_position(start, position, 65_536, 131_072);
        assert_eq!(base(start), 65_536);
        assert_eq!(base(65_536 + 131_071), 65_536);
        assert_eq!(base(65_536 + 131_072), 65_536 + 131_072);
    }
}
