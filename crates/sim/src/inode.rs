//! The content of one simulated file, and the part of it that survives a power cut.

pub(crate) mod pages;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use memory::buffer::AtomicBuffer;
use memory::region::Region;
use runtime::EpochNanos;
use runtime::random::Rng;

use crate::crash::SECTOR;
use crate::disk_faults::DiskFaults;
use crate::journal::{Event, FileId, Journal};
use crate::lock;

/// The current content, as processes see it. It is a plain vector until a process maps the file.
enum Content {
    /// Shared with the disk image from which the file was loaded, until the content changes.
    Plain(Arc<Vec<u8>>),
    Mapped(AtomicBuffer),
}

/// Length of a block in bytes. A power cut keeps or loses whole blocks, unless
/// [`DiskFaults::tear_blocks`] is set.
const BLOCK_LENGTH: u64 = 4_096;

/// What the disk holds, where that may differ from the current content.
#[derive(Default)]
struct Durable {
    /// Length of the file on the disk, in bytes.
    length: u64,
    /// Durable content by block number. A plain file has entries for the blocks that were written
    /// since the last sync, and for those in `unwritten`. A mapped file has entries for all blocks
    /// that were ever synced, because stores to a mapping cannot be observed.
    blocks: BTreeMap<u64, Box<[u8]>>,
    /// Numbers of the blocks of a plain file that a failed sync did not write. No later sync writes
    /// them, unless a process writes to them again. Reads return their new content until their
    /// pages are dropped.
    unwritten: BTreeSet<u64>,
}

impl Durable {
    /// The state of a file whose whole content is durable.
    fn all(length: u64) -> Self {
        Self { length, ..Self::default() }
    }
}

/// One file. Several paths may refer to it over time.
pub(crate) struct Inode {
    faults: Arc<DiskFaults>,
    state: Mutex<State>,
}

struct State {
    content: Content,
    /// The numbers of the reserved pages, from the first reservation on.
    pages: Option<BTreeSet<u64>>,
    durable: Durable,
    journal_link: Option<JournalLink>,
    /// Time of the last write. Stores to a mapping do not change it.
    modified: EpochNanos,
}

/// The journal to which the changes of a file are added.
struct JournalLink {
    journal: Journal,
    /// Id of the file in the journal.
    file: FileId,
    /// Content of a mapped file when the journal last recorded it.
    recorded: Vec<u8>,
}

impl Inode {
    pub(crate) fn new(faults: Arc<DiskFaults>) -> Self {
        let (content, durable) = (Content::Plain(Arc::default()), Durable::default());
        let modified = faults.time();
        let state = State { content, pages: None, durable, journal_link: None, modified };
        Self { faults, state: Mutex::new(state) }
    }

    /// A file with this content, all of it durable.
    pub(crate) fn with_content(
        faults: Arc<DiskFaults>,
        bytes: &Arc<Vec<u8>>,
        modified: EpochNanos,
    ) -> Self {
        let length = bytes.len() as u64;
        faults.allocate_unchecked(length);
        let content = Content::Plain(Arc::clone(bytes));
        let durable = Durable::all(length);
        Self {
            faults,
            state: Mutex::new(State {
                content,
                pages: None,
                durable,
                journal_link: None,
                modified,
            }),
        }
    }

    /// From now on, adds all changes to a journal.
    pub(crate) fn watch(&self, journal: Journal, file: FileId) {
        lock(&self.state).journal_link = Some(JournalLink { journal, file, recorded: Vec::new() });
    }

    /// Adds to the journal what processes have stored into a mapped file since the last call.
    pub(crate) fn capture(&self) {
        lock(&self.state).capture();
    }

    pub(crate) fn length(&self) -> u64 {
        lock(&self.state).content.length()
    }

    pub(crate) fn modified(&self) -> EpochNanos {
        lock(&self.state).modified
    }

    /// The current content.
    pub(crate) fn bytes(&self) -> Arc<Vec<u8>> {
        match &lock(&self.state).content {
            Content::Plain(bytes) => Arc::clone(bytes),
            Content::Mapped(buffer) => {
                let mut bytes = vec![0; buffer.length()];
                buffer.copy_out(0, &mut bytes);
                Arc::new(bytes)
            }
        }
    }

    /// Maps the file. All mappings share one region.
    pub(crate) fn map(&self) -> io::Result<Arc<Region>> {
        let mut state = lock(&self.state);
        let state = &mut *state;
        let bytes = match &state.content {
            Content::Plain(bytes) if bytes.is_empty() => {
                return Err(io::ErrorKind::InvalidData.into());
            }
            Content::Plain(bytes) => bytes,
            Content::Mapped(buffer) => return Ok(Arc::clone(buffer.region())),
        };
        let region = Region::heap(bytes.len());
        let buffer = AtomicBuffer::new(Arc::clone(&region));
        // A new region has only zeros, so chunks of zeros are not copied.
        for (index, chunk) in bytes.chunks(BLOCK_LENGTH as usize).enumerate() {
            if *chunk != [0; BLOCK_LENGTH as usize][..chunk.len()] {
                buffer.copy_in(index * BLOCK_LENGTH as usize, chunk);
            }
        }
        state.save_durable(0..state.durable.length);
        // Syncs of a mapped file also write the blocks that a failed sync did not write.
        state.durable.unwritten.clear();
        if let (Some(journal_link), Content::Plain(bytes)) =
            (&mut state.journal_link, &state.content)
        {
            journal_link.recorded.clone_from(&**bytes);
        }
        state.content = Content::Mapped(buffer);
        Ok(region)
    }

    /// Fills a new file with zeros up to `length`, and maps the file.
    pub(crate) fn create_mapped(&self, length: u64) -> io::Result<Arc<Region>> {
        let size = usize::try_from(length).map_err(|_| io::ErrorKind::FileTooLarge)?;
        if size == 0 {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.faults.allocate(length)?;
        let region = Region::heap(size);
        let mut state = lock(&self.state);
        state.content = Content::Mapped(AtomicBuffer::new(Arc::clone(&region)));
        state.log_event(|file| Event::Resized { file, length });
        if let Some(journal_link) = &mut state.journal_link {
            journal_link.recorded = vec![0; size];
        }
        Ok(region)
    }

    pub(crate) fn read_at(&self, target: &mut [u8], offset: u64) -> io::Result<usize> {
        let count = self.read_without_faults(target, offset);
        self.faults.on_read(&mut target[..count])?;
        Ok(count)
    }

    pub(crate) fn read_without_faults(&self, target: &mut [u8], offset: u64) -> usize {
        lock(&self.state).content.read_at(target, offset)
    }

    pub(crate) fn write_at(&self, source: &[u8], offset: u64) -> io::Result<usize> {
        let (offset, length) = self.faults.on_write((offset, source.len()), self.length())?;
        let source = &source[..length];
        let end = offset.checked_add(source.len() as u64).ok_or(io::ErrorKind::FileTooLarge)?;
        let mut state = lock(&self.state);
        state.capture();
        if end > state.content.length() {
            state.resize(end, &self.faults)?;
        }
        state.save_durable_if_plain(offset..end);
        state.modified = self.faults.time();
        let at = usize::try_from(offset).map_err(|_| io::ErrorKind::FileTooLarge)?;
        state.content.write_at(source, at);
        if matches!(state.content, Content::Mapped(_)) {
            state.capture();
        } else {
            state.log_event(|file| Event::Wrote { file, offset, bytes: source.into() });
        }
        Ok(source.len())
    }

    pub(crate) fn set_length(&self, length: u64) -> io::Result<()> {
        let mut state = lock(&self.state);
        state.capture();
        state.resize(length, &self.faults)?;
        state.modified = self.faults.time();
        state.log_event(|file| Event::Resized { file, length });
        Ok(())
    }

    /// Makes the whole file durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.sync_range(0..usize::MAX)
    }

    /// Makes at least the bytes in `range` durable.
    pub(crate) fn sync_range(&self, range: Range<usize>) -> io::Result<()> {
        match self.faults.on_sync() {
            Ok(true) => self.make_durable(range),
            Ok(false) => {}
            Err(error) => {
                lock(&self.state).on_failed_sync();
                return Err(error);
            }
        }
        Ok(())
    }

    /// Drops the cached pages in a range. Blocks that a failed sync did not write go back to their
    /// content on the disk, unless a process has written to them since. Other blocks do not change.
    pub(crate) fn drop_pages(&self, range: Range<u64>) {
        lock(&self.state).drop_pages(range);
    }

    /// Makes the whole file durable, even if the disk ignores syncs or lets them fail.
    pub(crate) fn make_all_durable(&self) {
        lock(&self.state).durable.unwritten.clear();
        self.make_durable(0..usize::MAX);
    }

    fn make_durable(&self, range: Range<usize>) {
        let mut state = lock(&self.state);
        state.capture();
        let is_all = range.start == 0 && range.end as u64 >= state.content.length();
        // Only a sync that makes the whole file durable is added to the journal.
        if is_all && state.durable.unwritten.is_empty() {
            state.log_event(|file| Event::Synced { file });
        }
        let State { content, durable, .. } = &mut *state;
        durable.length = content.length();
        if matches!(content, Content::Plain(_)) {
            let unwritten = &durable.unwritten;
            durable.blocks.retain(|block, _| unwritten.contains(block));
        } else {
            let end = durable.length.min(range.end as u64);
            for block in blocks_of(range.start as u64..end) {
                durable.blocks.insert(block, content.block(block));
            }
        }
    }

    /// Flips one bit of a byte that is not zero, because most zeros are unused space. All reads and
    /// mappings show the change. Returns the offset of the byte, or `None` if the file has only
    /// zeros.
    pub(crate) fn corrupt(&self, rng: &mut Rng) -> Option<u64> {
        let mut state = lock(&self.state);
        let length = state.content.length();
        for _ in 0..16 {
            let at = rng.below(length);
            let mut byte = [0];
            state.content.read_at(&mut byte, at);
            if byte[0] != 0 {
                byte[0] ^= 1 << rng.below(8);
                state.content.write_at(&byte, usize::try_from(at).ok()?);
                return Some(at);
            }
        }
        // All 16 attempts found a zero, so the file probably consists mostly of zeros. Lists all
        // bytes that are not zero, and chooses one of them.
        let mut all = vec![0; usize::try_from(length).ok()?];
        state.content.read_at(&mut all, 0);
        let nonzero: Vec<usize> = (0..all.len()).filter(|&at| all[at] != 0).collect();
        let chosen = rng.below(nonzero.len() as u64);
        let at = *nonzero.get(usize::try_from(chosen).ok()?)?;
        state.content.write_at(&[all[at] ^ 1 << rng.below(8)], at);
        Some(at as u64)
    }

    /// Changes bytes on the disk itself, so that no power cut brings the old ones back. The file
    /// keeps its length and its modification time.
    pub(crate) fn damage(&self, offset: usize, bytes: &[u8]) {
        let mut state = lock(&self.state);
        let length = state.content.length() as usize;
        for (at, &byte) in (offset..length).zip(bytes) {
            state.content.write_at(&[byte], at);
            let block = state.durable.blocks.get_mut(&(at as u64 / BLOCK_LENGTH));
            if let Some(saved) = block.and_then(|it| it.get_mut(at % BLOCK_LENGTH as usize)) {
                *saved = byte;
            }
        }
    }

    /// The content at the last sync.
    pub(crate) fn durable_bytes(&self) -> Vec<u8> {
        let state = lock(&self.state);
        let mut bytes = vec![0; state.durable.length as usize];
        if matches!(state.content, Content::Plain(_)) {
            state.content.read_at(&mut bytes, 0);
        }
        for (block, target) in (0_u64..).zip(bytes.chunks_mut(BLOCK_LENGTH as usize)) {
            if let Some(saved) = state.durable.blocks.get(&block) {
                target.fill(0);
                copy_prefix(saved, target);
            }
        }
        bytes
    }

    /// Loses a random part of the blocks that are not durable. `append_rng` decides about bytes
    /// that were appended to the last durable block, and `rng` about everything else.
    pub(crate) fn power_cut(&self, rng: &mut Rng, append_rng: &mut Rng) {
        let mut state = lock(&self.state);
        let State { content, durable, modified, .. } = &*state;
        let modified = *modified;
        let (old_length, is_mapped) = (content.length(), matches!(content, Content::Mapped(_)));
        let length = if rng.chance(0.5) { old_length } else { durable.length };
        let mut bytes = vec![0; usize::try_from(length).unwrap_or_default()];
        for (block, target) in (0_u64..).zip(bytes.chunks_mut(BLOCK_LENGTH as usize)) {
            let begin = block * BLOCK_LENGTH;
            let saved = durable.blocks.get(&block);
            // Whether the bytes that this block had at the last sync are certainly on the disk,
            // because they were not overwritten since then. Bytes that were appended to the block
            // after that sync may still be lost.
            let is_old_content_durable = saved.is_none() && !is_mapped && begin < durable.length;
            let new = content.block(block);
            // The content of this block at its last sync; empty if it was never synced.
            let old: &[u8] = match saved {
                Some(saved) => saved,
                None if is_old_content_durable => {
                    let on_disk = usize::try_from(durable.length - begin).unwrap_or(usize::MAX);
                    &new[..on_disk.min(new.len())]
                }
                None => &[],
            };
            let rng = if is_old_content_durable { &mut *append_rng } else { &mut *rng };
            if durable.unwritten.contains(&block) {
                // A failed sync did not write the new content, and no later sync has written it.
                copy_prefix(old, target);
            } else if is_old_content_durable && old.len() >= target.len() {
                // `target` has room only for the old bytes. They are on the disk, and `new` begins
                // with them.
                copy_prefix(&new, target);
            } else if self.faults.tears() {
                tear(&new, old, target, rng);
            } else {
                copy_prefix(if rng.chance(0.5) { &new } else { old }, target);
            }
        }
        self.faults.free(state.used());
        self.faults.allocate_unchecked(length);
        *state = State {
            pages: None,
            content: Content::Plain(Arc::new(bytes)),
            durable: Durable::all(length),
            journal_link: None,
            modified,
        };
    }
}

/// Copies as much of `source` as fits into `target`.
fn copy_prefix(source: &[u8], target: &mut [u8]) {
    let count = source.len().min(target.len());
    target[..count].copy_from_slice(&source[..count]);
}

/// Fills each sector of a block at random with its new or its old content. Beyond the old length
/// the old content is zeros.
fn tear(new: &[u8], old: &[u8], target: &mut [u8], rng: &mut Rng) {
    for (number, sector) in target.chunks_mut(SECTOR).enumerate() {
        let source = if rng.chance(0.5) { new } else { old };
        copy_prefix(source.get(number * SECTOR..).unwrap_or(&[]), sector);
    }
}

/// Numbers of the blocks that contain bytes of `range`.
fn blocks_of(range: Range<u64>) -> Range<u64> {
    if range.is_empty() {
        return 0..0;
    }
    range.start / BLOCK_LENGTH..range.end.div_ceil(BLOCK_LENGTH)
}

impl State {
    fn log_event(&self, event: impl FnOnce(FileId) -> Event) {
        if let Some(journal_link) = &self.journal_link {
            journal_link.journal.push(event(journal_link.file));
        }
    }

    /// Adds the changed sectors of a mapped file to the journal.
    fn capture(&mut self) {
        let (Some(journal_link), Content::Mapped(buffer)) = (&mut self.journal_link, &self.content)
        else {
            return;
        };
        let mut bytes = vec![0; buffer.length()];
        buffer.copy_out(0, &mut bytes);
        journal_link.recorded.resize(bytes.len(), 0);
        for (number, (old, new)) in
            (0_u64..).zip(journal_link.recorded.chunks(SECTOR).zip(bytes.chunks(SECTOR)))
        {
            if old != new {
                let (file, offset) = (journal_link.file, number * SECTOR as u64);
                journal_link.journal.push(Event::Wrote { file, offset, bytes: new.into() });
            }
        }
        journal_link.recorded = bytes;
    }

    /// Saves the durable content of the blocks in `range` before they are overwritten.
    fn save_durable(&mut self, range: Range<u64>) {
        for block in blocks_of(range.start..range.end.min(self.durable.length)) {
            if !self.durable.blocks.contains_key(&block) {
                self.durable.blocks.insert(block, self.content.block(block));
            }
        }
    }

    /// Called before a write or a change of length. Mapped files have saved their durable content
    /// when they were mapped.
    fn save_durable_if_plain(&mut self, range: Range<u64>) {
        if matches!(self.content, Content::Plain(_)) {
            self.save_durable(range.clone());
            // The next sync writes these blocks completely, including the bytes that a failed sync
            // did not write.
            for block in blocks_of(range) {
                self.durable.unwritten.remove(&block);
            }
        }
    }

    /// Called when a sync has failed. For a plain file, `unwritten` gets the blocks that this sync
    /// should have written.
    fn on_failed_sync(&mut self) {
        let Self { content, durable, .. } = self;
        if !matches!(content, Content::Plain(_)) {
            return;
        }
        // Blocks that were appended since the last sync have no saved content yet. Of these blocks,
        // only the first can be partly on the disk: it may contain the old end of the file.
        for block in blocks_of(durable.length..content.length()) {
            let on_disk = durable.length.saturating_sub(block * BLOCK_LENGTH);
            durable.blocks.entry(block).or_insert_with(|| {
                let mut bytes = content.block(block).into_vec();
                bytes.truncate(usize::try_from(on_disk).unwrap_or(usize::MAX));
                bytes.into()
            });
        }
        durable.unwritten.extend(durable.blocks.keys());
    }

    /// Drops the new content of blocks that a failed sync did not write. They get the content that
    /// the disk holds.
    fn drop_pages(&mut self, range: Range<u64>) {
        let length = self.content.length();
        for block in blocks_of(range.start..range.end.min(length)) {
            if !self.durable.unwritten.remove(&block) {
                continue;
            }
            let begin = block * BLOCK_LENGTH;
            let mut bytes = vec![0; (length - begin).min(BLOCK_LENGTH) as usize];
            copy_prefix(&self.durable.blocks.remove(&block).unwrap_or_default(), &mut bytes);
            self.content.write_at(&bytes, begin as usize);
            self.log_event(|file| Event::Wrote { file, offset: begin, bytes: bytes.into() });
        }
    }

    /// Changes the length. Fails while a process has the file mapped: a simulated mapping has a
    /// fixed length, and a new mapping would not share memory with it.
    fn resize(&mut self, length: u64, faults: &DiskFaults) -> io::Result<()> {
        let old = self.content.length();
        if length == old {
            return Ok(());
        }
        let size = usize::try_from(length).map_err(|_| io::ErrorKind::FileTooLarge)?;
        if let Content::Mapped(buffer) = &self.content {
            if Arc::strong_count(buffer.region()) > 1 {
                return Err(io::Error::other("a file that is mapped cannot change its length"));
            }
            let mut bytes = vec![0; buffer.length()];
            buffer.copy_out(0, &mut bytes);
            // The disk has zeros in blocks of a mapped file that were never synced. An empty entry
            // stands for such a block.
            for block in blocks_of(0..self.durable.length) {
                self.durable.blocks.entry(block).or_default();
            }
            self.content = Content::Plain(Arc::new(bytes));
        }
        if length > old {
            faults.check_length(length)?;
            faults.allocate(length - old)?;
        } else {
            faults.free(old - length);
        }
        // Saves the blocks that are cut off. The range is empty if the file grows.
        self.save_durable_if_plain(length..old);
        if let Content::Plain(bytes) = &mut self.content {
            Arc::make_mut(bytes).resize(size, 0);
        }
        Ok(())
    }
}

impl Drop for Inode {
    fn drop(&mut self) {
        self.faults.free(lock(&self.state).used());
    }
}

impl Content {
    fn length(&self) -> u64 {
        match self {
            Self::Plain(bytes) => bytes.len() as u64,
            Self::Mapped(buffer) => buffer.length() as u64,
        }
    }

    fn read_at(&self, target: &mut [u8], offset: u64) -> usize {
        let left = self.length().saturating_sub(offset);
        let count = usize::try_from(left).unwrap_or(usize::MAX).min(target.len());
        let Ok(offset) = usize::try_from(offset) else { return 0 };
        match self {
            _ if count == 0 => {}
            Self::Plain(bytes) => target[..count].copy_from_slice(&bytes[offset..offset + count]),
            Self::Mapped(buffer) => buffer.copy_out(offset, &mut target[..count]),
        }
        count
    }

    fn write_at(&mut self, source: &[u8], at: usize) {
        match self {
            Self::Plain(bytes) => {
                Arc::make_mut(bytes)[at..at + source.len()].copy_from_slice(source);
            }
            Self::Mapped(buffer) => buffer.copy_in(at, source),
        }
    }

    /// The bytes of one block; fewer at the end of the file.
    fn block(&self, block: u64) -> Box<[u8]> {
        let mut bytes = vec![0; BLOCK_LENGTH as usize];
        let count = self.read_at(&mut bytes, block * BLOCK_LENGTH);
        bytes.truncate(count);
        bytes.into()
    }
}
