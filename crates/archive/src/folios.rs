//! Makes the kernel cache segments in large folios, so that recording takes less CPU time.
//!
//! A folio is a group of pages that the kernel allocates and tracks as one. If a write reaches
//! pages that are not cached, it gets new folios. Each is at most as long as the rest of the write,
//! and begins at a multiple of its own length. Blocks of frames begin and end anywhere, so they get
//! many folios of one or two pages. Allocating these takes longer than copying the frames.
//!
//! So the writer divides a segment into units of 64 KiB. Before it writes a block that ends in a
//! new unit, it fills this unit with zeros. The unit then has one folio, into which the next blocks
//! are copied.
//!
//! No frame has reached the new unit, so it contains only zeros already. Filling it does not change
//! the content of the file, so a kill or a power cut at that moment does no harm.

use std::ops::Range;

use runtime::files::{File, write_all_at};

use crate::payload::PAGE;

/// Length of a unit in bytes. Each segment consists of whole units.
const UNIT: u64 = 64 << 10;
/// Minimum length of a block for which a unit is filled. Shorter blocks are usual while the archive
/// is not busy, and low latency then matters more than CPU time.
const BLOCK_MIN: u64 = PAGE;

static ZEROS: [u8; UNIT as usize] = [0; UNIT as usize];

/// Prepares a segment for the write of a block. `block` has the offsets of the block in the file.
pub(crate) fn prepare(file: &dyn File, block: Range<u64>) {
    if let Some(unit) = new_unit(block) {
        // An error, such as a full disk, is ignored: the block may still fit.
        let _ = write_all_at(file, &ZEROS, unit);
    }
}

/// Offset of the unit in which a block ends, if the block is the first one to reach this unit.
/// `None` otherwise, and for blocks shorter than `BLOCK_MIN`.
fn new_unit(block: Range<u64>) -> Option<u64> {
    let unit = block.end - block.end % UNIT;
    let is_long = block.end - block.start >= BLOCK_MIN;
    (is_long && block.contains(&unit)).then_some(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_zeroed_before_the_first_block_that_ends_in_the_unit() {
        assert_eq!(new_unit(0..8_192), Some(0));
        assert_eq!(new_unit(60_000..70_000), Some(UNIT));
        assert_eq!(new_unit(UNIT..UNIT + 8_192), Some(UNIT));
        assert_eq!(new_unit(100..5 * UNIT + 32), Some(5 * UNIT));
    }

    #[test]
    fn a_unit_that_contains_frames_is_never_zeroed() {
        assert_eq!(new_unit(32..8_192), None);
        assert_eq!(new_unit(UNIT + 32..2 * UNIT - 32), None);
    }

    #[test]
    fn no_unit_is_zeroed_for_a_short_block_or_one_that_ends_at_a_unit_boundary() {
        assert_eq!(new_unit(0..1_024), None);
        assert_eq!(new_unit(32..UNIT), None);
        assert_eq!(new_unit(0..3 * UNIT), None);
    }
}
