//! The pages of a mapped file in memory whose users reserve and release them.
//!
//! A mapped file takes its whole length until its first reservation. From then on it takes only the
//! reserved pages, and bytes that were stored elsewhere are counted: on a full file system, such a
//! store ends a real process.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use memory::buffer::AtomicBuffer;
use memory::log::LogBuffer;
use runtime::files::Mapping;

use super::{BLOCK_LENGTH, Content, Inode, State};
use crate::lock;

impl Inode {
    pub(crate) fn reserve_pages(&self, range: Range<u64>) -> io::Result<()> {
        let state = &mut *lock(&self.state);
        let State { content: Content::Mapped(buffer), pages, .. } = state else { return Ok(()) };
        let pages = pages.get_or_insert_with(|| {
            // The last page has the metadata of the log.
            self.faults.free(buffer.length() as u64 - BLOCK_LENGTH);
            BTreeSet::from([buffer.length() as u64 / BLOCK_LENGTH - 1])
        });
        for page in range.start / BLOCK_LENGTH..range.end.div_ceil(BLOCK_LENGTH) {
            if !pages.contains(&page) {
                self.faults.allocate(BLOCK_LENGTH)?;
                self.check_unused(buffer, page);
                pages.insert(page);
            }
        }
        Ok(())
    }

    pub(crate) fn release_pages(&self, range: Range<u64>) -> io::Result<()> {
        let state = &mut *lock(&self.state);
        let State { content: Content::Mapped(buffer), pages: Some(pages), .. } = state else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        for page in range.start / BLOCK_LENGTH..range.end / BLOCK_LENGTH {
            if pages.remove(&page) {
                self.faults.free(BLOCK_LENGTH);
            } else {
                self.check_unused(buffer, page);
            }
            buffer.zero(offset_of(page), offset_of(1));
        }
        Ok(())
    }

    fn check_unused(&self, buffer: &AtomicBuffer, page: u64) {
        let mut words = (offset_of(page)..offset_of(page + 1)).step_by(8);
        if words.any(|offset| buffer.load_i64(offset) != 0) {
            self.faults.count_unreserved_page();
        }
    }
}

impl State {
    /// The bytes that the file takes.
    pub(super) fn used(&self) -> u64 {
        let of_pages = |pages: &BTreeSet<u64>| pages.len() as u64 * BLOCK_LENGTH;
        self.pages.as_ref().map_or_else(|| self.content.length(), of_pages)
    }
}

/// What a background job does to give a part of a log its pages. Other logs than elastic ones have
/// all pages from their creation on.
pub(crate) fn reserve_if_elastic(mapping: &Mapping, range: Range<u64>) -> io::Result<()> {
    let log = LogBuffer::open(mapping.region().clone());
    if log.is_ok_and(|log| log.elastic().is_some()) { mapping.reserve(range) } else { Ok(()) }
}

fn offset_of(page: u64) -> usize {
    usize::try_from(page * BLOCK_LENGTH).unwrap_or(usize::MAX)
}
