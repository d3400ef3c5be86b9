//! The names in a folder, and reads of its files in the background.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};

use wire::cluster::files::Span;

use super::events::{Chunk, Content};
use crate::background::Background;
use crate::files::{File, Files, read_exact_at, write_all_at};
use crate::{Nanos, Ports};

/// No file of events is longer.
pub const FILE_LENGTH_MAX: usize = 2 << 20;
pub(super) const POLL_INTERVAL: Nanos = Nanos::from_millis(1);
pub(super) const RETRY_INTERVAL: Nanos = Nanos::from_millis(500);
/// A file is read and checked in pieces, with pauses between them. A whole one takes a millisecond
/// or more, for which every thread that shares the core would wait, and with it the clients.
const PIECE_LENGTH_MIN: usize = 32 << 10;
const PIECE_PAUSE: Nanos = Nanos::from_micros(100);
/// A piece that cannot be read is tried again in blocks of this length.
const BLOCK_LENGTH: usize = 4096;

/// An entry of the folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Name {
    Events(Span),
    /// An empty file. It keeps a loss among these events visible across a restart.
    Lost(Span),
    /// An empty file. These events and all before them have expired, although an older snapshot
    /// may name them.
    Expired(Span),
}

impl Name {
    pub(super) fn text(self) -> String {
        match self {
            Self::Events(span) => span.name(),
            Self::Lost(span) => span.name() + ".lost",
            Self::Expired(span) => span.name() + ".expired",
        }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        match text.rsplit_once('.')? {
            (name, "lost") => Span::parse(name.as_bytes()).map(Self::Lost),
            (name, "expired") => Span::parse(name.as_bytes()).map(Self::Expired),
            _ => Span::parse(text.as_bytes()).map(Self::Events),
        }
    }
}

/// The bytes of a file, unchecked.
pub struct Stored {
    /// With zeros where the disk has failed to read.
    pub bytes: Vec<u8>,
    /// Why it has.
    pub error: Option<io::Error>,
}

/// The future result of a background task.
pub struct Task<T>(Receiver<io::Result<T>>);

impl<T> Task<T> {
    /// Begins a task that syncs.
    pub fn with_syncs(
        queue: &mut dyn Background,
        task: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Self
    where
        T: Send + 'static,
    {
        let (sender, receiver) = sync_channel(1);
        queue.run_with_syncs(Box::new(move || drop(sender.send(task()))));
        Self(receiver)
    }

    /// Begins a task that may block, but does not sync.
    pub fn begin(
        queue: &mut dyn Background,
        task: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Self
    where
        T: Send + 'static,
    {
        let (sender, receiver) = sync_channel(1);
        queue.run(Box::new(move || drop(sender.send(task()))));
        Self(receiver)
    }

    /// `None` while the task runs.
    pub fn poll(&self) -> io::Result<Option<T>> {
        match self.0.try_recv() {
            Ok(result) => result.map(Some),
            Err(TryRecvError::Empty) => Ok(None),
            Err(TryRecvError::Disconnected) => Err(io::Error::other("cannot start a thread")),
        }
    }
}

/// A queue of tasks in a folder.
pub(super) struct Disk {
    files: Arc<dyn Files>,
    pub(super) folder: PathBuf,
    pub(super) queue: Box<dyn Background>,
    piece_length: usize,
}

impl Disk {
    /// Pieces grow with the rate, so that a higher one has fewer pauses.
    pub(super) fn new(ports: &Ports, folder: PathBuf, bytes_per_second: i64) -> Self {
        let piece_length =
            usize::try_from(bytes_per_second >> 10).unwrap_or(0).max(PIECE_LENGTH_MIN);
        Self { files: Arc::clone(&ports.files), folder, queue: ports.background(), piece_length }
    }

    pub(super) fn read(&mut self, span: Span) -> Task<Stored> {
        let piece_length = self.piece_length;
        self.run(move |files, folder| read(files, &folder.join(span.name()), piece_length))
    }

    /// Reads and checks a file. A scrub drops its pages, so that the next one reads the disk.
    pub(super) fn check(&mut self, span: Span, is_scrub: bool) -> Task<Content> {
        let piece_length = self.piece_length;
        self.run(move |files, folder| {
            let file = files.open_for_reading(&folder.join(span.name()))?;
            let mut chunk = Chunk::after(span.before);
            chunk.bytes.reserve_exact(length_of(&*file)?);
            let pause = || _ = files.pause(PIECE_PAUSE);
            let error = read_pieces(&*file, piece_length, pause, |it| chunk.extend(it))?;
            if is_scrub {
                file.uncache(0..chunk.bytes.len() as u64);
            }
            error.map_or_else(|| Ok(Content::checked(span, chunk)), Err)
        })
    }

    /// Like `run`, for a task that syncs.
    pub(super) fn change<T: Send + 'static>(
        &mut self,
        task: impl FnOnce(&dyn Files, PathBuf) -> io::Result<T> + Send + 'static,
    ) -> Task<T> {
        let (files, folder) = (Arc::clone(&self.files), self.folder.clone());
        Task::with_syncs(&mut *self.queue, move || task(&*files, folder))
    }

    pub(super) fn run<T: Send + 'static>(
        &mut self,
        task: impl FnOnce(&dyn Files, PathBuf) -> io::Result<T> + Send + 'static,
    ) -> Task<T> {
        let (files, folder) = (Arc::clone(&self.files), self.folder.clone());
        Task::begin(&mut *self.queue, move || task(&*files, folder))
    }
}

/// The entries with their lengths, in order. A folder that does not exist is empty.
pub(super) fn list(files: &dyn Files, folder: &Path) -> io::Result<Vec<(Name, u64)>> {
    let entries = unless_missing(files.list(folder))?.unwrap_or_default();
    let files = entries.iter().filter(|it| !it.is_directory);
    let mut names: Vec<_> =
        files.flat_map(|it| Some((Name::parse(&it.name)?, it.length))).collect();
    names.sort_unstable();
    Ok(names)
}

pub(super) fn read(files: &dyn Files, path: &Path, piece_length: usize) -> io::Result<Stored> {
    let file = files.open_for_reading(path)?;
    let mut bytes = Vec::with_capacity(length_of(&*file)?);
    let pause = || _ = files.pause(PIECE_PAUSE);
    let error = read_pieces(&*file, piece_length, pause, |it| bytes.extend_from_slice(it))?;
    Ok(Stored { bytes, error })
}

/// Writes a file under a temporary name, which a crash may have left.
pub(super) fn create(files: &dyn Files, path: &Path, bytes: &[u8]) -> io::Result<Arc<dyn File>> {
    unless_missing(files.remove(path))?;
    let file = files.create(path)?;
    write_all_at(&*file, bytes, 0).inspect_err(|_| drop(files.remove(path)))?;
    Ok(file)
}

pub(super) fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn length_of(file: &dyn File) -> io::Result<usize> {
    Ok(file.length()?.min(FILE_LENGTH_MAX as u64) as usize)
}

/// Passes on zeros for blocks that cannot be read, and returns the last such error.
fn read_pieces(
    file: &dyn File,
    piece_length: usize,
    mut pause: impl FnMut(),
    mut on_piece: impl FnMut(&[u8]),
) -> io::Result<Option<io::Error>> {
    let (length, mut failure) = (length_of(file)?, None);
    let mut buffer = vec![0; length.min(piece_length)];
    for offset in (0..length).step_by(piece_length) {
        if offset > 0 {
            pause();
        }
        let piece = &mut buffer[..piece_length.min(length - offset)];
        if read_exact_at(file, piece, offset as u64).is_err() {
            for (at, block) in (offset..).step_by(BLOCK_LENGTH).zip(piece.chunks_mut(BLOCK_LENGTH))
            {
                if let Err(error) = read_exact_at(file, block, at as u64) {
                    block.fill(0);
                    failure = Some(error);
                }
            }
        }
        on_piece(piece);
    }
    Ok(failure)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EpochNanos;
    use crate::files::SyncKind;

    /// 100,000 ones, of which the byte at 40,000 cannot be read.
    struct BadSector;

    impl File for BadSector {
        fn read_at(&self, target: &mut [u8], offset: u64) -> io::Result<usize> {
            target.fill(1);
            match (offset..offset + target.len() as u64).contains(&40_000) {
                true => Err(io::Error::other("bad sector")),
                false => Ok(target.len()),
            }
        }

        fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn set_length(&self, _: u64) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn length(&self) -> io::Result<u64> {
            Ok(100_000)
        }

        fn modified(&self) -> io::Result<EpochNanos> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn sync(&self, _: SyncKind) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn the_reader_pauses_between_pieces_and_loses_only_the_block_that_cannot_be_read() {
        let (mut pauses, mut bytes) = (0, Vec::new());
        let on_piece = |it: &[u8]| bytes.extend_from_slice(it);
        let error = read_pieces(&BadSector, PIECE_LENGTH_MIN, || pauses += 1, on_piece).unwrap();
        let zeros = bytes.iter().filter(|it| **it == 0).count();
        assert_eq!((pauses, bytes.len(), zeros, error.is_some()), (3, 100_000, BLOCK_LENGTH, true));
    }
}
