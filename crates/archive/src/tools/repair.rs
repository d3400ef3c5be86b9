//! Lists and closes the holes of a recording, with the code that a running archive uses.

use std::io;
use std::ops::Range;

use archive_client::{PieceOrigin, PieceOutcome};
use runtime::files::SyncKind;

use super::{READ_LENGTH, ReadError};
use crate::files::catalog::Recording;
use crate::files::recovery::{self, EndedBy};
use crate::files::segment;
use crate::frames::inspector::Inspector;
use crate::holes::{self, Damage, Extent, Piece, Prepared};
use crate::recorder::writer::Store;

/// Number of bytes to read at once for a piece.
const PIECE_READ_LENGTH: usize = 16 << 10;

/// The holes of a recording in ascending order: the ranges whose frames are damaged or missing.
/// Reads the whole recording, and changes nothing.
///
/// # Errors
/// Files cannot be opened.
pub fn holes(store: &Store, recording: &Recording) -> Result<Vec<Range<i64>>, ReadError> {
    Ok(Repair::open(store, recording)?.holes())
}

/// Like [`end`](super::end), but a hole is no error.
///
/// # Errors
/// Files cannot be opened.
pub fn end_with_holes(store: &Store, recording: &Recording) -> Result<i64, ReadError> {
    Ok(extent(store, recording)?.end)
}

/// At most `length_max` stored bytes of intact frames, from `position + offset` on, for
/// [`Repair::write_piece`]. Empty if no intact frame begins at `position`. The recording ends at
/// `end`.
#[must_use]
pub fn read_piece(
    store: &Store,
    recording: &Recording,
    end: i64,
    position: i64,
    offset: usize,
    length_max: usize,
) -> Vec<u8> {
    let mut inspector = inspector(store, recording, PIECE_READ_LENGTH);
    holes::read_piece(&mut inspector, position..end, offset, length_max).unwrap_or_default()
}

/// Closes the holes of a recording while its archive is stopped. The catalog needs no change: if
/// the last frame was damaged, the next start corrects the stop position.
pub struct Repair {
    store: Store,
    recording: Recording,
    extent: Extent,
    damage: Damage,
}

impl Repair {
    /// Searches the whole recording for holes.
    ///
    /// # Errors
    /// Files cannot be opened.
    pub fn open(store: &Store, recording: &Recording) -> Result<Self, ReadError> {
        let (extent, mut damage) = (extent(store, recording)?, Damage::default());
        let mut inspector = inspector(store, recording, READ_LENGTH as usize);
        let range = recording.start_position..extent.end;
        holes::search(&mut inspector, &mut damage.holes, range, extent.end)?;
        Ok(Self { store: store.clone(), recording: recording.clone(), extent, damage })
    }

    /// The holes that are left, in ascending order.
    #[must_use]
    pub fn holes(&self) -> Vec<Range<i64>> {
        self.damage.holes.iter().collect()
    }

    /// The position at which the recording ends.
    #[must_use]
    pub const fn end(&self) -> i64 {
        self.extent.end
    }

    /// Writes a piece of another copy into the hole at `position`, and syncs it.
    ///
    /// # Errors
    /// Files cannot be read, written or synced. The hole stays.
    pub fn write_piece(
        &mut self,
        position: i64,
        offset: usize,
        bytes: &[u8],
        origin: PieceOrigin,
    ) -> io::Result<PieceOutcome> {
        let piece = Piece { position, offset, bytes, origin };
        self.write(piece).inspect_err(|_| self.damage.abandon_repairs())
    }

    fn write(&mut self, piece: Piece<'_>) -> io::Result<PieceOutcome> {
        let Self { store, recording, extent, damage } = self;
        let mut inspector = inspector(store, recording, PIECE_READ_LENGTH);
        let mut patch = match damage.prepare(&mut inspector, store, *extent, piece)? {
            Prepared::Outcome(outcome) => return Ok(outcome),
            Prepared::Patch(patch) => patch,
        };
        let mut is_written = false;
        while !is_written {
            is_written = damage.write(store, &mut patch)?;
            damage.take_unsynced().iter().try_for_each(|file| file.sync(SyncKind::All))?;
            store.files.sync_directory(&store.directory)?;
        }
        damage.on_synced();
        if patch.range.end >= extent.end {
            *extent = Extent { end: patch.range.end, is_open: false };
        }
        Ok(damage.outcome(&patch))
    }
}

fn inspector<'a>(store: &'a Store, recording: &'a Recording, length: usize) -> Inspector<'a> {
    Inspector::new(&*store.files, &store.directory, recording, store.checksum, length)
}

/// Where the next start of the archive would end a recording.
fn extent(store: &Store, recording: &Recording) -> Result<Extent, ReadError> {
    let (files, directory) = (&*store.files, &*store.directory);
    let mut inspector = inspector(store, recording, READ_LENGTH as usize);
    let found = if recording.is_active() {
        let segments = segment::list(files, directory, recording.id)?;
        recovery::find_end(files, directory, inspector, &segments, EndedBy::PowerCut)?.1
    } else if recording.has_open_end() {
        recovery::check_open_end(&mut inspector)?
    } else {
        return Ok(Extent { end: recording.stop_position, is_open: false });
    };
    Ok(found.extent)
}
