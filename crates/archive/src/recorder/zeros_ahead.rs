//! Writes zeros just ahead of a recording. The writer divides a segment into units of 64 KiB.
//! Before it writes a block that ends in a new unit, it fills this unit with zeros. That saves time
//! in two ways.
//!
//! A sync that reaches a new page of a file also has to write the file's metadata, often through a
//! journal. With the zeros, only one sync in each unit does. Filling whole segments in advance
//! would avoid that one too, but the disk would write everything twice, and syncs would wait.
//!
//! And the kernel can cache the unit in a large folio: a group of pages that it allocates and
//! tracks as one. A new folio is at most as long as the rest of the write, and begins at a multiple
//! of its own length. Blocks of frames begin and end anywhere, so they would get many folios of one
//! or two pages. Allocating these takes longer than copying the frames.
//!
//! No frame has reached the new unit, so it contains only zeros already. Filling it does not change
//! the content of the file, so a kill or a power cut at that moment does no harm.

use std::ops::Range;

use runtime::files::{File, write_all_at};

use crate::frames::payload::PAGE;

/// Length of a unit in bytes. Each segment consists of whole units.
const UNIT: u64 = 64 << 10;

static ZEROS: [u8; UNIT as usize] = [0; UNIT as usize];

/// For which blocks the writer fills units. The content of the segments is the same with each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ZerosAhead {
    Never,
    /// For large folios, in an archive without syncs. Shorter blocks are usual while the archive is
    /// not busy, and low latency then matters more than CPU time.
    LongBlocks,
    /// For syncs. Blocks of a unit or more always reach a new one, so zeros would save nothing.
    ShortBlocks,
}

impl ZerosAhead {
    /// Prepares a segment for the write of a block. `block` has the block's offsets in the file.
    pub(crate) fn prepare(self, file: &dyn File, block: Range<u64>) {
        if let Some(unit) = self.new_unit(block) {
            // An error, such as a full disk, is ignored: the block may still fit.
            let _ = write_all_at(file, &ZEROS, unit);
        }
    }

    /// Offset of the unit to fill: that in which the block ends, unless an earlier one reached it.
    fn new_unit(self, block: Range<u64>) -> Option<u64> {
        let unit = block.end - block.end % UNIT;
        let is_wanted = match self {
            Self::Never => false,
            Self::LongBlocks => block.end - block.start >= PAGE,
            Self::ShortBlocks => block.end - block.start < UNIT,
        };
        (is_wanted && block.contains(&unit)).then_some(unit)
    }
}

#[cfg(test)]
mod tests {
    use super::ZerosAhead::{LongBlocks, Never, ShortBlocks};
    use super::*;

    #[test]
    fn a_unit_is_zeroed_before_the_first_block_that_ends_in_the_unit() {
        assert_eq!(LongBlocks.new_unit(0..8_192), Some(0));
        assert_eq!(LongBlocks.new_unit(60_000..70_000), Some(UNIT));
        assert_eq!(LongBlocks.new_unit(UNIT..UNIT + 8_192), Some(UNIT));
        assert_eq!(LongBlocks.new_unit(100..5 * UNIT + 32), Some(5 * UNIT));
    }

    #[test]
    fn a_unit_that_contains_frames_is_never_zeroed() {
        assert_eq!(ShortBlocks.new_unit(32..1_024), None);
        assert_eq!(LongBlocks.new_unit(UNIT + 32..2 * UNIT - 32), None);
    }

    #[test]
    fn no_unit_is_zeroed_for_a_block_that_ends_at_a_unit_boundary() {
        assert_eq!(ShortBlocks.new_unit(UNIT - 32..UNIT), None);
        assert_eq!(LongBlocks.new_unit(0..3 * UNIT), None);
    }

    #[test]
    fn syncs_need_zeros_for_short_blocks_and_folios_for_long_ones() {
        let units = |end| [Never, LongBlocks, ShortBlocks].map(|zeros| zeros.new_unit(0..end));
        assert_eq!(units(1_024), [None, None, Some(0)]);
        assert_eq!(units(20_000), [None, Some(0), Some(0)]);
        assert_eq!(units(70_000), [None, Some(UNIT), None]);
    }
}
