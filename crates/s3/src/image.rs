//! [`Image`]: the files of one backup, and how they are cut into pieces.

use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::{fs, io};

use serde_json::Value;

use crate::manifest::File;
use crate::{Error, Point, io_error};

/// A piece is one request, so it must be sent before the client's timeout.
pub(crate) const PIECE_BYTES_MAX: u64 = 4 << 20;
/// Each upload adds a piece to a growing file. So many small ones at its end are merged.
const SMALL_PIECES_MAX: usize = 16;

/// Files that together restore each point from `start` to `end`.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
#[allow(missing_docs)]
pub struct Image {
    /// Names the log, and its folder in the store.
    pub history: String,
    /// The history from which this one has branched.
    pub parent: Option<String>,
    pub start: Point,
    pub end: Point,
    /// [`History::download`](crate::History::download) returns this.
    pub description: Value,
    pub files: Vec<SourceFile>,
}

/// A file of an [`Image`]. Its `path` is relative, and has the signs that an address may have.
#[derive(Clone, Debug)]
pub struct SourceFile {
    path: String,
    length: u64,
    /// The bytes that are uploaded. A download has zeros elsewhere.
    range: Range<u64>,
    content: Content,
    patches: Option<Patches>,
}

/// An offset in a file, and the bytes that are uploaded in place of those there.
pub type Patch = (u64, [u8; 4]);

/// They are looked for only when the file is read: most uploads leave it alone.
#[derive(Clone, Debug)]
struct Patches {
    find: fn(&Path) -> io::Result<Vec<Patch>>,
    found: Arc<OnceLock<Vec<Patch>>>,
}

impl Patches {
    /// `bytes` are those of `source` from `start` on.
    fn apply(&self, source: &Path, start: u64, bytes: &mut [u8]) -> io::Result<()> {
        if self.found.get().is_none() {
            let _same_as_that_of_another_thread = self.found.set((self.find)(source)?);
        }
        let range = start..start + bytes.len() as u64;
        let all = self.found.get().into_iter().flatten().flat_map(|&(at, new)| (at..).zip(new));
        for (at, byte) in all.filter(|(at, _)| range.contains(at)) {
            bytes[(at - start) as usize] = byte;
        }
        Ok(())
    }
}

#[derive(Clone, Debug)]
enum Content {
    Bytes(Vec<u8>),
    Immutable(PathBuf),
    Growing { source: PathBuf, key: String },
}

/// How a file is uploaded.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// So many pieces of the previous backup are taken without reading the file.
    pub(crate) kept_count: usize,
    /// The pieces that follow. Those that the store already has are read, but not sent.
    pub(crate) ranges: Vec<Range<u64>>,
}

impl SourceFile {
    /// A small file that may change in any way.
    #[must_use]
    pub fn of_bytes(path: String, bytes: Vec<u8>) -> Self {
        let used = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
        let (length, range) = (bytes.len() as u64, 0..used as u64);
        Self { path, length, range, content: Content::Bytes(bytes), patches: None }
    }

    /// A file of `length` bytes, of which `range` is read from `source`, and never changes.
    #[must_use]
    pub const fn immutable(path: String, source: PathBuf, length: u64, range: Range<u64>) -> Self {
        Self { path, length, range, content: Content::Immutable(source), patches: None }
    }

    /// Uploads the source with the patches that `find` returns for it.
    #[must_use]
    pub fn patched(self, find: fn(&Path) -> io::Result<Vec<Patch>>) -> Self {
        Self { patches: Some(Patches { find, found: Arc::default() }), ..self }
    }

    /// Like [`Self::immutable`], but the range may end later in the next image. `key` is the same
    /// for this file in all copies of a history, in which its path may differ.
    #[must_use]
    pub fn growing(
        path: String,
        source: PathBuf,
        length: u64,
        range: Range<u64>,
        key: &str,
    ) -> Self {
        let content = Content::Growing { source, key: key.to_string() };
        Self { path, length, range, content, patches: None }
    }

    pub(crate) const fn is_immutable(&self) -> bool {
        matches!(self.content, Content::Immutable(_))
    }

    /// The entry of a manifest, still without pieces.
    pub(crate) fn entry(&self) -> File {
        let key = match &self.content {
            Content::Growing { key, .. } => Some(key.clone()),
            _ => None,
        };
        let (path, pieces) = (self.path.clone(), Vec::new());
        File { path, key, length: self.length, offset: self.range.start, pieces }
    }

    /// `previous` is this file in the previous backup. `is_own` tells that this process has read
    /// that backup from the same directory, so that its bytes need no comparison.
    pub(crate) fn plan(&self, previous: Option<&File>, is_own: bool) -> Plan {
        let total = self.range.end - self.range.start;
        let previous = previous.filter(|it| it.offset == self.range.start);
        let mut lengths: Vec<u64> =
            previous.iter().flat_map(|it| &it.pieces).map(|it| it.length).collect();
        let old_total = lengths.iter().fold(0, |sum: u64, it| sum.saturating_add(*it));
        match self.content {
            Content::Growing { .. } if old_total <= total => merge(&mut lengths, total - old_total),
            Content::Immutable(_) if old_total == total => {}
            _ => lengths.clear(),
        }
        let is_known = is_own && previous.is_some_and(|it| it.path == self.path);
        let kept_count = if is_known { lengths.len() } else { 0 };
        let mut at = self.range.start + lengths[..kept_count].iter().sum::<u64>();
        let (mut lengths, mut ranges) = (lengths[kept_count..].iter(), Vec::new());
        while at < self.range.end {
            let length =
                lengths.next().map_or(PIECE_BYTES_MAX, |it| (*it).clamp(1, PIECE_BYTES_MAX));
            let end = self.range.end.min(at + length);
            ranges.push(at..end);
            at = end;
        }
        Plan { kept_count, ranges }
    }

    pub(crate) fn read(&self, range: &Range<u64>) -> Result<Vec<u8>, Error> {
        let source = match &self.content {
            Content::Bytes(all) => return Ok(all[range.start as usize..range.end as usize].into()),
            Content::Immutable(source) | Content::Growing { source, .. } => source,
        };
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let file = fs::File::open(source).map_err(io_error(source))?;
        file.read_exact_at(&mut bytes, range.start).map_err(io_error(source))?;
        if let Some(patches) = &self.patches {
            patches.apply(source, range.start, &mut bytes).map_err(io_error(source))?;
        }
        Ok(bytes)
    }
}

/// Removes the last pieces if they are to be sent again as one with `added` new bytes. A piece is
/// merged only with at least as many bytes, so that a byte is sent again only a few times.
fn merge(lengths: &mut Vec<u64>, added: u64) {
    let (mut later, mut small_count, mut kept_count) = (added, 0, lengths.len());
    for (index, &length) in lengths.iter().enumerate().rev() {
        if later + length > PIECE_BYTES_MAX {
            break;
        }
        if length <= later {
            kept_count = index;
        }
        (later, small_count) = (later + length, small_count + 1);
    }
    if added > 0 && small_count >= SMALL_PIECES_MAX {
        lengths.truncate(kept_count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patches_apply_wherever_the_pieces_are_cut() {
        let source = tempfile::NamedTempFile::new().unwrap();
        fs::write(&source, b"0123456789").unwrap();
        let file = SourceFile::immutable("a".into(), source.path().into(), 10, 0..10)
            .patched(|_| Ok(vec![(1, *b"abcd"), (8, *b"wxyz")]));
        for cut in 0..=10 {
            let pieces = [0..cut, cut..10].map(|range| file.read(&range).unwrap());
            assert_eq!(pieces.concat(), b"0abcd567wx");
        }
    }

    #[test]
    fn a_slowly_growing_file_keeps_few_pieces_and_is_rarely_sent_again() {
        let (mut lengths, mut sent) = (Vec::new(), 0);
        for total in (1..=10_000).map(|round| round * 100) {
            merge(&mut lengths, 100);
            let length = total - lengths.iter().sum::<u64>();
            lengths.push(length);
            sent += length;
            assert!(lengths.len() <= 2 * SMALL_PIECES_MAX, "{lengths:?}");
        }
        assert!(sent < 8 * 1_000_000, "{sent}");
    }
}
