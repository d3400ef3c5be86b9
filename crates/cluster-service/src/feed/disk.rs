//! Lists, writes and reads the files of a feed in the background.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};

use runtime::background::{Background, Job, Outcome};
use runtime::files::{File, Files, SyncKind, read_exact_at, write_all_at};
use runtime::{Nanos, Ports};
use wire::cluster::feed::Mark;

use super::tail::Chunk;

/// No chunk is longer.
pub(super) const FILE_LENGTH_MAX: usize = 2 << 20;
/// A file is read and checked in pieces, with pauses between them. A whole one takes a millisecond
/// or more, for which every thread that shares the core would wait, and with it the clients.
const PIECE_LENGTH_MIN: usize = 32 << 10;
const PIECE_PAUSE: Nanos = Nanos::from_micros(100);

/// A file. Its name has both marks, so a listing shows what is missing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) before: Mark,
    pub(super) last: Mark,
    pub(super) length: u64,
}

impl Span {
    pub(super) const fn of(chunk: &Chunk) -> Self {
        Self { before: chunk.before, last: chunk.last, length: chunk.bytes.len() as u64 }
    }

    pub(super) fn name(&self) -> String {
        let text = |it: Mark| format!("{:012}-{:08x}-{}", it.number, it.checksum, it.time);
        format!("{}_{}.events", text(self.before), text(self.last))
    }

    fn parse(name: &str, length: u64) -> Option<Self> {
        let mark = |text: &str| {
            let (number, rest) = text.split_once('-')?;
            let (checksum, time) = rest.split_once('-')?;
            let checksum = u32::from_str_radix(checksum, 16).ok()?.cast_signed();
            Some(Mark { number: number.parse().ok()?, checksum, time: time.parse().ok()? })
        };
        let (before, last) = name.strip_suffix(".events")?.split_once('_')?;
        Some(Self { before: mark(before)?, last: mark(last)?, length })
            .filter(|it| it.before.number < it.last.number)
    }
}

/// The future result of a background task.
pub(super) struct Task<T>(Receiver<io::Result<T>>);

impl<T> Task<T> {
    pub(super) fn poll(&self) -> io::Result<Option<T>> {
        match self.0.try_recv() {
            Ok(result) => result.map(Some),
            Err(TryRecvError::Empty) => Ok(None),
            Err(TryRecvError::Disconnected) => Err(io::Error::other("cannot start a thread")),
        }
    }
}

/// A queue of tasks in the directory of a feed.
pub(super) struct Disk {
    files: Arc<dyn Files>,
    pub(super) directory: PathBuf,
    queue: Box<dyn Background>,
}

impl Disk {
    pub(super) fn new(ports: &Ports, directory: PathBuf) -> Self {
        Self { files: Arc::clone(&ports.files), directory, queue: ports.background() }
    }

    pub(super) fn list(&mut self) -> Task<Vec<Span>> {
        self.run(|files, directory| {
            files.create_directory(&directory)?;
            Ok(files
                .list(&directory)?
                .iter()
                .flat_map(|it| Span::parse(&it.name, it.length))
                .collect())
        })
    }

    /// A file that exists gets the same bytes again, in place. So a crash damages no complete file,
    /// and a replay completes a torn one.
    pub(super) fn write(
        &mut self,
        old: Vec<Span>,
        new: Vec<Arc<Chunk>>,
    ) -> Task<Vec<Arc<dyn File>>> {
        self.run(move |files, directory| {
            for span in old {
                match files.remove(&directory.join(span.name())) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    result => result?,
                }
            }
            files.create_directory(&directory)?;
            let write = |chunk: &Arc<Chunk>| {
                let path = directory.join(Span::of(chunk).name());
                let file = files.open(&path).or_else(|_| files.create(&path))?;
                write_all_at(&*file, &chunk.bytes, 0)?;
                file.set_length(chunk.bytes.len() as u64).map(|()| file)
            };
            new.iter().map(write).collect()
        })
    }

    pub(super) fn sync(&mut self, files: Vec<Arc<dyn File>>) {
        let directories = self.directory.ancestors().take(2).map(PathBuf::from).collect();
        self.queue.submit(Job::Sync { files, sync: SyncKind::Data, directories });
    }

    pub(super) fn is_synced(&mut self) -> io::Result<bool> {
        let mut result = Ok(false);
        self.queue.poll(&mut |_, outcome| {
            result = if let Outcome::Failed(error) = outcome { Err(error) } else { Ok(true) };
        });
        result
    }

    /// Pieces grow with the rate of the feed, so that a higher rate has fewer pauses.
    pub(super) fn read(&mut self, span: Span, bytes_per_second: i64) -> Task<Chunk> {
        let piece = usize::try_from(bytes_per_second >> 10).unwrap_or(0).max(PIECE_LENGTH_MIN);
        self.run(move |files, directory| {
            let file = files.open_for_reading(&directory.join(span.name()))?;
            read_chunk(&*file, (span, piece), || _ = files.pause(PIECE_PAUSE))
        })
    }

    fn run<T: Send + 'static>(
        &mut self,
        task: impl FnOnce(&dyn Files, PathBuf) -> io::Result<T> + Send + 'static,
    ) -> Task<T> {
        let (files, directory) = (Arc::clone(&self.files), self.directory.clone());
        let (sender, receiver) = sync_channel(1);
        self.queue.run(Box::new(move || drop(sender.send(task(&*files, directory)))));
        Task(receiver)
    }
}

fn read_chunk(
    file: &dyn File,
    (span, piece_length): (Span, usize),
    mut pause: impl FnMut(),
) -> io::Result<Chunk> {
    let length = file.length()?.min(FILE_LENGTH_MAX as u64) as usize;
    let (mut chunk, mut buffer) = (Chunk::after(span.before), vec![0; length.min(piece_length)]);
    chunk.bytes.reserve_exact(length);
    for offset in (0..length).step_by(piece_length) {
        if offset > 0 {
            pause();
        }
        let piece = &mut buffer[..piece_length.min(length - offset)];
        read_exact_at(file, piece, offset as u64)?;
        chunk.extend(piece);
    }
    match chunk.last == span.last && chunk.is_whole() {
        true => Ok(chunk),
        false => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("damaged after event {}", chunk.last.number),
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::super::tail::Tail;
    use super::*;

    /// A chunk of ten events, of which some cross the ends of pieces, and its file.
    fn stored(world: &mut sim::World) -> (Chunk, Arc<dyn File>) {
        let host = world.add_host("member", &[Ipv4Addr::new(10, 0, 0, 1).into()]);
        let process = world.spawn_observer(host);
        let mut tail = Tail::default();
        (0..10).for_each(|it| tail.push(0, &vec![it; usize::from(it) * 5_000]));
        let file = world.ports(process).files.create("/events".as_ref()).unwrap();
        write_all_at(&*file, &tail.open.bytes, 0).unwrap();
        (tail.open, file)
    }

    #[test]
    fn the_reader_gives_its_core_away_between_the_pieces_of_a_file() {
        let (world, mut pauses) = (&mut sim::World::new(1), 0);
        let (chunk, file) = stored(world);
        let read =
            read_chunk(&*file, (Span::of(&chunk), PIECE_LENGTH_MIN), || pauses += 1).unwrap();
        assert_eq!((pauses, &read.bytes), (6, &chunk.bytes));
        assert!(
            (0..=10)
                .all(|after| read.page((after, i64::MAX), 1) == chunk.page((after, i64::MAX), 1))
        );
    }

    #[test]
    fn a_changed_short_or_long_file_is_damaged() {
        let world = &mut sim::World::new(1);
        let (chunk, file) = stored(world);
        let (span, end) = (Span::of(&chunk), chunk.bytes.len() as u64);
        let error =
            || read_chunk(&*file, (span, PIECE_LENGTH_MIN), || {}).err().unwrap().to_string();
        for (length, last) in [(end + 1, 10), (end - 1, 9), (2 * PIECE_LENGTH_MIN as u64, 5)] {
            file.set_length(length).unwrap();
            assert_eq!(error(), format!("damaged after event {last}"));
        }
        write_all_at(&*file, &[0], PIECE_LENGTH_MIN as u64).unwrap();
        assert_eq!(error(), "damaged after event 4");
    }
}
