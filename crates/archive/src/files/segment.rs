//! Segment files: layout, names and listing.
//!
//! Layout and names are those of Aeron: see docs/internals/archive-files.md, "Segments". Only a
//! segment that is being prepared has another name, which Aeron ignores: see [`spare_name`]. After
//! a crash, an incomplete segment is therefore not taken for the end of the recording.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use runtime::files::Files;

/// How a recording is divided into segment files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// Position of the first byte of the term in which the recording began. The first segment
    /// begins at this position.
    term_base: i64,
    /// Length in bytes of each segment file.
    pub segment_length: i64,
    /// Length in bytes of each term.
    pub term_length: i64,
}

impl Layout {
    /// The layout of a recording that began at `start_position`. Both lengths are in bytes, and
    /// must be powers of two.
    #[must_use]
    pub const fn new(start_position: i64, term_length: i32, segment_length: i32) -> Self {
        let term_length = term_length as i64;
        let term_base = start_position & -term_length;
        Self { term_base, segment_length: segment_length as i64, term_length }
    }

    /// The base position of the segment that contains `position`: the position of its first byte.
    #[must_use]
    pub const fn base(&self, position: i64) -> i64 {
        self.term_base + ((position - self.term_base) & -self.segment_length)
    }

    /// Offset in bytes of `position` in its segment file.
    #[must_use]
    pub const fn offset(&self, position: i64) -> u64 {
        (position - self.base(position)).cast_unsigned()
    }

    /// Whether `position` is the first byte of a segment.
    #[must_use]
    pub(crate) const fn is_base(&self, position: i64) -> bool {
        self.base(position) == position
    }
}

/// The name of the segment file with this base position.
#[must_use]
pub fn file_name(recording_id: i64, base: i64) -> String {
    format!("{recording_id}-{base}.rec")
}

/// The name under which a segment file is prepared before it is needed.
#[must_use]
pub fn spare_name(recording_id: i64, base: i64) -> String {
    format!("{recording_id}-{base}.rec.next")
}

/// The name that older versions of Aeron's archive gave to a segment file before they deleted it.
#[must_use]
pub fn deleted_name(recording_id: i64, base: i64) -> String {
    format!("{recording_id}-{base}.rec.del")
}

/// What a file name in an archive's directory stands for. Each variant has the recording id and the
/// base position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Name {
    /// A segment.
    Segment(i64, i64),
    /// A segment that an older version of Aeron's archive was deleting: see [`deleted_name`].
    Deleted(i64, i64),
    /// A segment that is being prepared.
    Spare(i64, i64),
}

/// Parses a file name; `None` if the file is not a segment.
#[must_use]
pub fn parse_name(name: &str) -> Option<Name> {
    let (stem, variant): (_, fn(i64, i64) -> Name) = if let Some(stem) = name.strip_suffix(".rec") {
        (stem, Name::Segment)
    } else if let Some(stem) = name.strip_suffix(".rec.del") {
        (stem, Name::Deleted)
    } else {
        (name.strip_suffix(".rec.next")?, Name::Spare)
    };
    let (recording_id, base) = stem.split_once('-')?;
    let number = |text: &str| {
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| text.parse::<i64>().ok())?
    };
    Some(variant(number(recording_id)?, number(base)?))
}

/// One segment file that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Segment {
    /// The position of its first byte.
    pub base: i64,
    /// Its length in bytes.
    pub length: u64,
    /// Whether the file has its [`deleted_name`].
    pub is_deleted: bool,
}

/// The segment files of a recording, by ascending base position.
///
/// Reads the whole directory, which takes longer if it contains many files.
///
/// # Errors
/// The directory cannot be listed.
pub fn list(files: &dyn Files, directory: &Path, recording_id: i64) -> io::Result<Vec<Segment>> {
    Ok(list_all(files, directory)?.remove(&recording_id).unwrap_or_default())
}

/// The segment files of all recordings, by recording id, and then by ascending base position.
/// Recordings without files are left out.
///
/// # Errors
/// The directory cannot be listed.
pub fn list_all(files: &dyn Files, directory: &Path) -> io::Result<BTreeMap<i64, Vec<Segment>>> {
    let mut all: BTreeMap<i64, Vec<Segment>> = BTreeMap::new();
    for entry in files.list(directory)? {
        let (id, base, is_deleted) = match parse_name(&entry.name) {
            Some(Name::Segment(id, base)) => (id, base, false),
            Some(Name::Deleted(id, base)) => (id, base, true),
            Some(Name::Spare(..)) | None => continue,
        };
        all.entry(id).or_default().push(Segment { base, length: entry.length, is_deleted });
    }
    all.values_mut().for_each(|segments| segments.sort_unstable());
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Aeron also names the first file `0-65536.rec` if recording 0 begins at 69632 and has
    /// segments of 128 KiB.
    #[test]
    fn segment_bases_are_relative_to_the_term_in_which_the_recording_began() {
        let layout = Layout::new(69_632, 65_536, 131_072);
        assert_eq!(layout.base(69_632), 65_536);
        assert_eq!(layout.offset(69_632), 4_096);
        assert_eq!(layout.base(65_536 + 131_071), 65_536);
        assert_eq!(layout.base(65_536 + 131_072), 196_608);
        assert!(layout.is_base(196_608) && !layout.is_base(131_072));
        assert_eq!(file_name(0, layout.base(69_632)), "0-65536.rec");
    }

    #[test]
    fn a_segment_name_consists_of_two_unsigned_numbers_and_a_suffix() {
        assert_eq!(parse_name("12-65536.rec"), Some(Name::Segment(12, 65_536)));
        assert_eq!(parse_name("12-0.rec.del"), Some(Name::Deleted(12, 0)));
        assert_eq!(parse_name("12-0.rec.next"), Some(Name::Spare(12, 0)));
        for name in ["archive.catalog", "12.rec", "-5-0.rec", "12--5.rec", "a-0.rec", "12-0.re"] {
            assert_eq!(parse_name(name), None, "{name}");
        }
        assert_eq!(parse_name("12-99999999999999999999.rec"), None);
    }
}
