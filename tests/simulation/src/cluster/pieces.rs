//! The pieces on the disk of a member: the frames of its log and of its snapshots, and the events
//! of its feeds. The test reads them without the product's checksums, and knows which of them it
//! has damaged.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use archive::segment::file_name;
use runtime::Ports;
use runtime::files::read_exact_at;
use wire::cluster::feed;
use wire::frame::{DATA_HEADER_LENGTH, FrameType, TERM_ID_OFFSET, TYPE_OFFSET};

use super::frames::{ALIGNMENT, normalise};
use super::node::{ARCHIVE_DIRECTORY, CLUSTER_DIRECTORY};
use super::records::{self, read_file};
use super::simulation::SimulationRun;

/// Each event in the feed of another cluster. It is no piece.
pub(super) const FOREIGN_EVENT: &[u8] = b"an event of another cluster";

/// What a piece is a part of. Equal values mean the same data on all members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Whole {
    Log,
    Snapshot { position: i64, service_id: i32 },
    FeedFile(PathBuf),
}

/// Names a piece by its position in the whole.
pub(super) type PieceId = (Whole, i64);

/// One member's copy of a piece.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    pub(super) path: PathBuf,
    pub(super) offset: usize,
    /// As they were written. Of a padding frame only the header.
    pub(super) bytes: Vec<u8>,
    /// The same without the fields that differ between members.
    pub(super) content: Vec<u8>,
    pub(super) is_intact: bool,
    /// Whether a power cut would keep it.
    pub(super) is_durable: bool,
}

impl Piece {
    pub(super) const fn range(&self) -> Range<usize> {
        self.offset..self.offset + self.bytes.len()
    }
}

pub(super) type Pieces = BTreeMap<PieceId, Piece>;

/// Damage that the test has done to a piece. It is kept after the repair, because an old copy of
/// the disk may bring the damage back.
#[derive(Clone, Debug)]
pub(super) struct Scar {
    pub(super) id: PieceId,
    pub(super) piece: Piece,
    /// What the piece was changed to.
    pub(super) damaged: Vec<u8>,
}

impl Scar {
    /// Whether these are the bytes of the piece, with all or some of this damage.
    fn shows_in(&self, bytes: &[u8]) -> bool {
        let choices = self.piece.bytes.iter().zip(&self.damaged);
        bytes != self.piece.bytes
            && bytes.iter().zip(choices).all(|(byte, (old, new))| byte == old || byte == new)
    }

    /// Whether the damage is still there. An event also counts as damaged while its file is gone,
    /// because no run is long enough for events to expire.
    pub(super) fn is_open(&self, ports: &Ports) -> bool {
        let mut bytes = vec![0; self.damaged.len()];
        let is_read = (ports.files.open(&self.piece.path))
            .is_ok_and(|file| read_exact_at(&*file, &mut bytes, self.piece.offset as u64).is_ok());
        match self.id.0 {
            Whole::FeedFile(_) => !is_read || bytes != self.piece.bytes,
            _ => is_read && self.shows_in(&bytes),
        }
    }
}

/// Changes `bytes`, which were read from a file at an offset, back to what was written.
pub(super) fn undo_damage(scars: &[Scar], (path, offset): (&Path, usize), bytes: &mut [u8]) {
    for scar in scars {
        let Some(begin) = scar.piece.offset.checked_sub(offset) else { continue };
        if let Some(part) = bytes.get_mut(begin..begin + scar.damaged.len())
            && scar.piece.path == path
            && scar.shows_in(part)
        {
            part.copy_from_slice(&scar.piece.bytes);
        }
    }
}

/// The files of all feeds on a disk.
pub(super) fn feed_files(ports: &Ports) -> Vec<PathBuf> {
    let list = |directory: &Path| {
        let entries = ports.files.list(directory).unwrap_or_default();
        entries.into_iter().map(|entry| directory.join(entry.name)).collect::<Vec<_>>()
    };
    let directories = (0..3).map(|id| Path::new(CLUSTER_DIRECTORY).join(format!("feed-{id}")));
    let mut files: Vec<_> = directories.flat_map(|it| list(&it)).collect();
    files.retain(|path| feed_span(path).is_some());
    files
}

/// The numbers of the event before a file of a feed, and of its last one.
pub(super) fn feed_span(path: &Path) -> Option<(u64, u64)> {
    let (before, last) = path.file_name()?.to_str()?.strip_suffix(".events")?.split_once('_')?;
    let number = |mark: &str| mark.split_once('-')?.0.parse().ok();
    Some((number(before)?, number(last)?))
}

/// A file as it is, as it was written, and as a power cut would leave it at worst.
struct Versions {
    path: PathBuf,
    present: Vec<u8>,
    written: Vec<u8>,
    durable: Vec<u8>,
}

impl Versions {
    fn piece(&self, range: Range<usize>, content: Vec<u8>) -> Piece {
        let present = self.present.get(range.clone());
        let bytes = self.written[range.clone()].to_vec();
        Piece {
            path: self.path.clone(),
            offset: range.start,
            is_intact: present == Some(&bytes),
            is_durable: self.durable.get(range) == present,
            bytes,
            content,
        }
    }

    /// The frame at this offset; `None` if there is no whole one.
    fn frame(&self, offset: usize) -> Option<Piece> {
        let rest = self.written.get(offset..)?;
        let length = usize::try_from(i32::from_le_bytes(*rest.first_chunk()?)).ok()?;
        let mut content = rest.get(..length.next_multiple_of(ALIGNMENT))?.to_vec();
        (length > 0 && normalise(&mut content)).then_some(())?;
        let is_padding = content[TYPE_OFFSET..][..2] == FrameType::PADDING.0.to_le_bytes();
        let length = if is_padding { DATA_HEADER_LENGTH } else { content.len() };
        Some(self.piece(offset..offset + length, content))
    }

    fn event(&self, offset: usize) -> Option<Piece> {
        let rest = self.written.get(offset..)?;
        let length = u32::from_le_bytes(*rest.first_chunk()?) as usize;
        let content = rest.get(..feed::HEADER_LENGTH + length).filter(|_| length > 0)?;
        (!content.ends_with(FOREIGN_EVENT))
            .then(|| self.piece(offset..offset + content.len(), content.to_vec()))
    }
}

impl SimulationRun {
    pub(super) fn ports_of(&self, member: usize) -> Ports {
        self.world.ports(self.members[member].observer)
    }

    /// All pieces that a member has.
    pub(super) fn pieces_of(&self, member: usize) -> Pieces {
        let (ports, mut pieces) = (self.ports_of(member), Pieces::new());
        let snapshots = records::snapshot_recordings(&ports).into_iter();
        let snapshots = snapshots
            .map(|(id, position, service_id)| (id, Whole::Snapshot { position, service_id }));
        let log = records::log_recording(&ports).map(|id| (id, Whole::Log));
        for (id, whole) in snapshots.chain(log) {
            self.add_frames(member, id, &whole, &mut pieces);
        }
        for file in feed_files(&ports).into_iter().filter_map(|it| self.versions(member, it)) {
            let mut offset = 0;
            while let Some(piece) = file.event(offset) {
                let id = (Whole::FeedFile(file.path.clone()), offset as i64);
                offset = piece.range().end;
                pieces.insert(id, piece);
            }
        }
        pieces
    }

    fn add_frames(&self, member: usize, id: i64, whole: &Whole, pieces: &mut Pieces) -> Option<()> {
        let (mut position, layout) = records::layout_of(&self.ports_of(member), id)?;
        loop {
            let base = layout.base(position);
            let path = Path::new(ARCHIVE_DIRECTORY).join(file_name(id, base));
            let file = self.versions(member, path)?;
            while position < base + layout.segment_length {
                let mut piece = file.frame((position - base) as usize)?;
                if *whole != Whole::Log {
                    // The stream of a snapshot begins with a random term id.
                    piece.content[TERM_ID_OFFSET..][..4].fill(0);
                }
                let id = (whole.clone(), position);
                position += piece.content.len() as i64;
                pieces.insert(id, piece);
            }
        }
    }

    fn versions(&self, member: usize, path: PathBuf) -> Option<Versions> {
        let present = read_file(&self.ports_of(member), &path)?;
        let mut written = present.clone();
        undo_damage(self.checker.scars(member), (&path, 0), &mut written);
        let durable = self.world.durable_bytes(self.members[member].host, &path);
        Some(Versions { path, present, written, durable: durable.unwrap_or_default() })
    }
}
