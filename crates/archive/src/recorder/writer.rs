//! Writes the blocks of one recording into its segment files.
//!
//! Input: blocks of complete frames, in the order of the stream. Output: segment files, and the
//! list of files that the next sync has to cover. The recorder handles images, counters and syncs.
//!
//! The next segment is prepared in advance under a temporary name, and gets its final name when the
//! current segment is full. The list below names the states that a kill or a power cut can leave.
//! [`recovery`](crate::files::recovery) describes what the next start does.
//!
//! 1. The first segment is created, but does not have its full length: it is read as empty.
//! 2. The prepared segment is incomplete: the next start removes it.
//! 3. A block is partly written, and was never acknowledged. After a kill its first frame has no
//!    length, so that the recording ends before it. After a power cut a frame may be torn, and is
//!    removed.
//! 4. A segment is full, but the prepared segment is not renamed yet: the highest segment is full.
//! 5. The prepared segment is renamed, but the directory is not synced: after a power cut, the
//!    state is 4 or 6.
//! 6. The next segment has its final name, but no frame: the highest segment is empty.

use std::io;
use std::path::Path;
use std::sync::Arc;

use memory::aligned::AlignedBytes;
use runtime::background::{Background, Job, Ticket};
use runtime::files::{File, Files, read_exact_at, write_all_at};

use crate::files::catalog::Recording;
use crate::files::recovery::zero_tail;
use crate::files::segment::{self, Layout};
use crate::frames::checksum::Checksum;
use crate::frames::frame::{HEADER_LENGTH, Header, store_checksums};
use crate::frames::header_checksums::{self, ChecksumWriter};
use crate::frames::payload::{PAGE, has_zero_unit};
use crate::recorder::page_cache::{PageAdvice, PageCacheTracker};
use crate::recorder::zeros_ahead::ZerosAhead;

pub(crate) use spares::KeptSegments;
use spares::{NextSegment, PreparedSegment};

/// Divisor of the segment length: the next segment is prepared once an eighth of the current one is
/// used, so that it usually exists before it is needed.
const PREPARE_DIVISOR: i64 = 8;

/// Where the files of an archive are, and how they are written.
#[derive(Clone)]
pub struct Store {
    /// Access to the file system.
    pub files: Arc<dyn Files>,
    /// The archive's directory.
    pub directory: Arc<Path>,
    /// Checksum written into each data frame.
    pub checksum: Option<Checksum>,
    /// Whether segments are synced.
    pub is_synced: bool,
    /// Whether each segment has header checksums ("sums"): a `.rec.sum` file with a checksum for
    /// each frame header.
    pub has_sums: bool,
}

/// Writes one recording.
pub struct Writer {
    store: Store,
    recording_id: i64,
    layout: Layout,
    position: i64,
    /// Base position of the current segment.
    base: i64,
    file: Arc<dyn File>,
    next: NextSegment,
    /// Files written since the last call of [`Writer::take_unsynced`].
    unsynced: Vec<Arc<dyn File>>,
    is_directory_unsynced: bool,
    /// Copy of a block, into which checksums are written.
    scratch: AlignedBytes,
    header_checksums: Option<ChecksumWriter>,
    /// Whether the last frame may look as if a power cut had torn it. This is so if the frame has
    /// no checksum and contains a page of zeros. It is also so if the frame was written before this
    /// writer was opened and has no header checksum. Always false if segments are not synced.
    looks_torn: bool,
    page_cache: PageCacheTracker,
    zeros_ahead: ZerosAhead,
}

impl Writer {
    /// Opens or creates the segment that contains `position`, where the next block is written.
    ///
    /// Removes all old data beyond `position`, including later segments. Otherwise, once the
    /// recording has grown, the old data could be mistaken for new frames.
    ///
    /// # Errors
    /// The files cannot be read or changed.
    pub fn open(store: &Store, recording: &Recording, position: i64) -> io::Result<Self> {
        let (files, base) = (&*store.files, recording.layout().base(position));
        for segment in segment::list(files, &store.directory, recording.id)?.iter().rev() {
            if segment.base > base && !segment.is_deleted {
                let name = segment::file_name(recording.id, segment.base);
                files.remove(&store.directory.join(name))?;
                header_checksums::remove(files, &store.directory, recording.id, segment.base)?;
            }
        }
        Self::open_without_cleanup(store, recording, position)
    }

    /// Like [`Writer::open`], but does not search for old segments to remove. No segment may exist
    /// after the one that contains `position`.
    ///
    /// # Errors
    /// The files cannot be read or changed.
    pub(crate) fn open_without_cleanup(
        store: &Store,
        recording: &Recording,
        position: i64,
    ) -> io::Result<Self> {
        let layout = recording.layout();
        let base = layout.base(position);
        let files = &*store.files;
        let (directory, id) = (&store.directory, recording.id);
        let mut unsynced = Vec::new();
        // With syncs on, the segment is already synced up to `position`. Either the archive that
        // wrote the recording has synced it, or this archive did so at startup.
        let synced = store.is_synced.then_some(position);
        let checksums = match store.has_sums {
            true => Some(ChecksumWriter::open(files, directory, id, base, position, synced)?),
            false => {
                // Old header checksums must not be compared with new frames.
                unsynced.extend(header_checksums::truncate(
                    files, directory, id, base, position, None,
                )?);
                None
            }
        };
        let path = store.directory.join(segment::file_name(recording.id, base));
        let length = layout.segment_length.cast_unsigned();
        let file = match files.entry(&path)? {
            Some(_) => {
                let file = files.open(&path)?;
                let offset = layout.offset(position);
                if file.length()? != length || !has_no_frame_at(&*file, offset)? {
                    zero_tail(files, &path, offset, length)?;
                }
                file
            }
            None => {
                let file = files.create(&path)?;
                file.set_length(length)?;
                file
            }
        };
        // The header checksums are synced too, so that a power cut cannot bring back old ones.
        unsynced.extend(checksums.iter().map(|it| it.file().clone()).chain([file.clone()]));
        Ok(Self {
            store: store.clone(),
            recording_id: recording.id,
            layout,
            position,
            base,
            unsynced,
            file,
            next: NextSegment::NotRequested,
            is_directory_unsynced: true,
            scratch: AlignedBytes::default(),
            header_checksums: checksums,
            // Without header checksums, the frame before `position` may look torn. With them, the
            // synced position in the `.rec.sum` file already shows that the frame is complete.
            looks_torn: store.is_synced && !store.has_sums && position > recording.start_position,
            page_cache: PageCacheTracker::new(recording.id, layout, position),
            zeros_ahead: ZerosAhead::Never,
        })
    }

    /// [`ZerosAhead::Never`] until the first call.
    pub(crate) fn set_zeros_ahead(&mut self, zeros_ahead: ZerosAhead) {
        self.zeros_ahead = zeros_ahead;
    }

    /// The position after the last block written.
    #[must_use]
    pub const fn position(&self) -> i64 {
        self.position
    }

    /// Whether the segment of the next block is in place. If not, it is being prepared in the
    /// background.
    #[must_use]
    pub const fn is_ready(&self) -> bool {
        self.position < self.base + self.layout.segment_length
    }

    /// Number of bytes that fit into the rest of the current segment.
    #[must_use]
    pub const fn room(&self) -> i64 {
        self.base + self.layout.segment_length - self.position
    }

    /// Writes a block, and requests the next segment in time. The block consists of complete data
    /// frames, or is one padding frame, of which only the header is stored. `length` is the number
    /// of bytes by which the block advances the stream.
    ///
    /// # Errors
    /// The block could not be written, or the next segment could not be opened. No other block may
    /// be written then. The writer's position is the end of the last complete block.
    pub fn write(
        &mut self,
        block: &[u8],
        length: i64,
        background: &mut dyn Background,
    ) -> io::Result<()> {
        if !(0..=self.room()).contains(&length) || !self.is_ready() {
            let text = "block exceeds the end of its segment";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        let is_padding = Header::read(block).is_some_and(|header| header.is_padding());
        let stored = if is_padding { &block[..HEADER_LENGTH] } else { block };
        let offset = self.layout.offset(self.position);
        self.zeros_ahead.prepare(&*self.file, offset..offset + stored.len() as u64);
        match self.store.checksum {
            Some(checksum) if !is_padding => {
                self.scratch.reset(stored.len());
                self.scratch.copy_from_slice(stored);
                store_checksums(&mut self.scratch, checksum);
                write_marked_block(&*self.file, &mut self.scratch, offset)?;
                if let Some(checksums) = &mut self.header_checksums {
                    checksums.append(&self.scratch, offset)?;
                }
            }
            _ => {
                write_block(&*self.file, stored, offset)?;
                if let Some(checksums) = &mut self.header_checksums {
                    checksums.append(stored, offset)?;
                }
            }
        }
        self.looks_torn = self.store.is_synced
            && self.store.checksum.is_none()
            && !is_padding
            && last_frame_has_zero_page(stored, offset);
        if !self.unsynced.iter().any(|it| Arc::ptr_eq(it, &self.file)) {
            self.unsynced.push(self.file.clone());
        }
        self.position += length;
        self.prepare(background);
        if self.is_ready() { Ok(()) } else { self.roll(background) }
    }

    /// Requests the next segment, once enough of the current one is used.
    fn prepare(&mut self, background: &mut dyn Background) {
        let used = self.position - self.base;
        if matches!(self.next, NextSegment::NotRequested)
            && used >= self.layout.segment_length / PREPARE_DIVISOR
        {
            let path = self.store.directory.join(self.prepared_segment_name());
            let length = self.layout.segment_length.cast_unsigned();
            let job = Job::CreateZeroed { path, length, sync: false };
            self.next = NextSegment::Preparing(background.submit(job));
        }
    }

    /// Makes the next segment the current one, if it is prepared. The current one must be full.
    fn roll(&mut self, background: &mut dyn Background) -> io::Result<()> {
        self.prepare(background);
        let NextSegment::Ready(file) = &self.next else { return Ok(()) };
        let file = file.clone();
        let base = self.base + self.layout.segment_length;
        let directory = &self.store.directory;
        let target = directory.join(segment::file_name(self.recording_id, base));
        if self.store.files.entry(&target)?.is_some() {
            let text = "file of the next segment already exists";
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
        }
        self.store.files.rename(&directory.join(self.prepared_segment_name()), &target)?;
        self.finish_checksums();
        if self.store.has_sums {
            let (files, id) = (&*self.store.files, self.recording_id);
            let directory = &self.store.directory;
            let checksums = ChecksumWriter::open(files, directory, id, base, base, Some(base))?;
            self.unsynced.push(checksums.file().clone());
            self.header_checksums = Some(checksums);
        }
        self.file = file;
        self.unsynced.push(self.file.clone());
        self.is_directory_unsynced = true;
        self.base = base;
        self.next = NextSegment::NotRequested;
        Ok(())
    }

    /// Stops writing header checksums for the current segment. Adds their file to the next sync.
    pub(crate) fn finish_checksums(&mut self) {
        if let Some(checksums) = self.header_checksums.take() {
            self.unsynced.push(checksums.file().clone());
        }
    }

    /// Writes `position` as the synced position into the current segment's `.rec.sum` file, if
    /// there is one.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn on_synced(&mut self, position: i64) -> io::Result<()> {
        match &mut self.header_checksums {
            Some(checksums) if position > self.base => checksums.on_synced(position),
            _ => Ok(()),
        }
    }

    /// Whether the last frame may look torn. If so, the `.rec.sum` file has to show that the frame
    /// is synced, and therefore complete: see [`Writer::store_synced_position`].
    pub(crate) const fn looks_torn(&self) -> bool {
        self.looks_torn
    }

    /// Writes `position` as the synced position into the `.rec.sum` file of the segment whose
    /// frames end there. Creates the file if necessary, and returns it. The caller has to sync the
    /// file and the directory before it publishes the position.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn store_synced_position(&self, position: i64) -> io::Result<Arc<dyn File>> {
        // If the last frame fills its segment, `position` is already the base of the next one.
        let base = self.layout.base(position - 1);
        let (files, directory) = (&*self.store.files, &self.store.directory);
        match &self.header_checksums {
            Some(checksums) if base == self.base => {
                checksums.on_synced(position)?;
                Ok(checksums.file().clone())
            }
            _ => header_checksums::store_synced_position(
                files,
                directory,
                self.recording_id,
                base,
                position,
            ),
        }
    }

    /// Adds old pages of this recording to `advice`, so that the host writes them to the disk or
    /// drops them from its cache. The last `cached_length` bytes stay cached.
    pub(crate) fn add_page_advice(&mut self, cached_length: i64, advice: &mut PageAdvice) {
        self.page_cache.advise(self.position, cached_length, &self.store.directory, advice);
    }

    fn prepared_segment_name(&self) -> String {
        segment::spare_name(self.recording_id, self.base + self.layout.segment_length)
    }

    /// Whether this is the ticket of the segment being prepared.
    #[must_use]
    pub fn awaits(&self, ticket: Ticket) -> bool {
        matches!(self.next, NextSegment::Preparing(awaited) if awaited == ticket)
    }

    /// Handles the result of preparing the next segment.
    ///
    /// # Errors
    /// The segment could not be created or renamed, and the current one is full: the recording has
    /// to end.
    pub(crate) fn on_prepared(
        &mut self,
        outcome: io::Result<Arc<dyn File>>,
        background: &mut dyn Background,
    ) -> io::Result<()> {
        match outcome {
            Ok(file) => self.next = NextSegment::Ready(file),
            Err(_) if self.is_ready() => {
                // The next block requests the segment again. The disk may have space by then.
                self.next = NextSegment::NotRequested;
            }
            Err(error) => return Err(error),
        }
        if self.is_ready() { Ok(()) } else { self.roll(background) }
    }

    /// Moves the list of unsynced files to the end of `into`. Returns whether the directory has to
    /// be synced too.
    pub fn take_unsynced(&mut self, into: &mut Vec<Arc<dyn File>>) -> bool {
        into.append(&mut self.unsynced);
        std::mem::take(&mut self.is_directory_unsynced)
    }

    /// Clears the list of files to sync. Called instead of [`Writer::take_unsynced`] by an archive
    /// that does not sync.
    pub(crate) fn forget_unsynced(&mut self) {
        self.unsynced.clear();
        self.is_directory_unsynced = false;
    }

    /// Whether anything was written since the last call of [`Writer::take_unsynced`].
    #[must_use]
    pub(crate) fn is_unsynced(&self) -> bool {
        !self.unsynced.is_empty() || self.is_directory_unsynced
    }

    /// Ends the recording. If the next segment was requested, removes it in the background.
    pub fn close(self, background: &mut dyn Background) {
        if let Some(prepared) = self.into_prepared_segment() {
            prepared.remove(background);
        }
    }

    /// Ends the recording. Returns the next segment, if it was requested.
    pub(crate) fn into_prepared_segment(self) -> Option<PreparedSegment> {
        let base = self.base + self.layout.segment_length;
        let path = self.store.directory.join(self.prepared_segment_name());
        let Self { recording_id, next: segment, .. } = self;
        let is_requested = !matches!(segment, NextSegment::NotRequested);
        is_requested.then_some(PreparedSegment { recording_id, base, path, segment })
    }

    /// Uses the segment that an earlier writer of this recording has prepared, or removes it if it
    /// is not the next one.
    pub(crate) fn reuse_prepared_segment(
        &mut self,
        prepared: PreparedSegment,
        background: &mut dyn Background,
    ) {
        if prepared.base == self.base + self.layout.segment_length {
            self.next = prepared.segment;
        } else {
            prepared.remove(background);
        }
    }
}

/// Writes a block of complete frames. The length of the first frame is written last. If the process
/// is killed during the write, that length is missing, so the recording ends before the block.
fn write_block(file: &dyn File, block: &[u8], offset: u64) -> io::Result<()> {
    let Some((length, rest)) = block.split_first_chunk::<4>() else { return Ok(()) };
    // A kill cannot interrupt a write that lies within one page.
    if offset % PAGE + block.len() as u64 <= PAGE {
        return write_all_at(file, block, offset);
    }
    write_all_at(file, rest, offset + 4).inspect_err(|_| {
        // A length of -1 marks the partly written block, so that it is removed before the recording
        // is extended.
        let _ = write_all_at(file, &(-1_i32).to_le_bytes(), offset);
    })?;
    write_all_at(file, length, offset)
}

/// Like [`write_block`], but the first frame has the length -1 until the block is written. A length
/// of 0 before a valid checksum then shows damage: one changed bit turns a power of two into 0.
fn write_marked_block(file: &dyn File, block: &mut [u8], offset: u64) -> io::Result<()> {
    let is_within_page = offset % PAGE + block.len() as u64 <= PAGE;
    let Some(first) = block.first_chunk_mut::<4>().filter(|_| !is_within_page) else {
        return write_all_at(file, block, offset);
    };
    let length = std::mem::replace(first, (-1_i32).to_le_bytes());
    let written = write_all_at(file, block, offset);
    block[..4].copy_from_slice(&length);
    written.and_then(|()| write_all_at(file, &length, offset))
}

/// Whether the last frame of a block contains a page of zeros.
fn last_frame_has_zero_page(block: &[u8], offset: u64) -> bool {
    let (mut at, mut last) = (0, None);
    while let Some(header) = block.get(at..).and_then(Header::read)
        && header.frame_length > 0
    {
        last = Some((at, header));
        at += header.stored_length();
    }
    last.is_some_and(|(at, header)| has_zero_unit(&block[at..], &header, offset + at as u64, PAGE))
}

/// Whether no frame begins at `offset`.
fn has_no_frame_at(file: &dyn File, offset: u64) -> io::Result<bool> {
    let mut length = [0; 4];
    if offset + 4 > file.length()? {
        return Ok(true);
    }
    read_exact_at(file, &mut length, offset)?;
    Ok(length == [0; 4])
}

mod spares;
#[cfg(test)]
mod tests;
