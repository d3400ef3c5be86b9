//! The immutable files that belong to a snapshot: how a snapshot names them, where they lie, and
//! how they are copied (docs/internals/feed.md).

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::feed::{FeedTail, Mark};
use super::snapshot::{SnapshotMark, SnapshotMarker};
use crate::message::{Message as _, messages};
use crate::open_enum::open_enum;
use crate::position::StreamId;

/// A snapshot has at most this many entries for its feed. Beyond that, each names several files.
pub const LISTED_MAX: usize = 8192;
/// A [`KeptSnapshots`] or a [`TableReport`] has at most this many ids.
pub const RECORDING_IDS_MAX: usize = 1000;
/// The origin of a file that has the same bytes on each member.
pub const ANY_MEMBER: i64 = -1;
/// A [`FilePiece`] has at most this many bytes.
pub const PIECE_LENGTH_MAX: usize = 32 << 10;

/// The folder with the files of a feed, in the cluster directory or in `coracle.feed.dir`.
#[must_use]
pub fn feed_folder(service_id: i32) -> String {
    format!("feed-{service_id}")
}

/// The folder with the files of a service's tables on disk, in the cluster directory.
#[must_use]
pub fn tables_folder(service_id: i32) -> String {
    format!("tables-{service_id}")
}

/// The IPC stream on which a consensus module passes a [`FileRequest`] to all its containers.
#[must_use]
pub const fn request_stream(service_stream_id: i32) -> StreamId {
    super::query::query_stream(service_stream_id, 98)
}

open_enum! {
    /// What a file has, and so in which folder it lies, and how it is checked and repaired.
    #[non_exhaustive]
    pub enum FileKind {
        /// Events of the feed. Its name is a [`Span`], and its checksum that of its last event.
        Events = 0,
        /// Rows of a table on disk. Its name is a [`TableFile`].
        Table = 1,
    }
}

open_enum! {
    /// What a [`FilePiece`] says.
    #[non_exhaustive]
    pub enum PieceStatus {
        /// It has stored bytes. They are not checked: the receiver may need the intact ones.
        Stored = 0,
        /// The same, but with zeros where the disk has failed to read.
        Unreadable = 1,
        /// The member lacks the file.
        Missing = 2,
        /// The member no longer keeps files that are as old.
        Expired = 3,
        /// The member cannot tell yet, or has yet to write the file.
        Unavailable = 4,
    }
}

messages! {
    /// Only Coracle knows these messages.
    #[non_exhaustive]
    pub enum FileMessage<'a>: schema 111 version 17 {
        /// In the container's part of a snapshot: this many [`SnapshotFile`] records follow.
        SnapshotFileList = 2040 { count: i32 }
        /// Names a file, or a run of files that are chained by their names.
        SnapshotFile = 2041 {
            length: i64,
            /// The member that has written the file, or [`ANY_MEMBER`].
            origin: i64,
            /// How many files; 0 if that is not known.
            count: i32,
            /// The CRC-32 of the file, unless its kind says otherwise.
            checksum: i32,
            kind: FileKind,
            /// Whether the snapshot is invalid without the file.
            is_needed: bool,
        } [name]
        /// Asks a container for the bytes from `offset` on of the file whose name ends so.
        FileRequest = 2042 {
            correlation_id: i64,
            offset: i64,
            cluster_id: i32,
            /// The member that asks; -1 for a backup or a standby.
            member_id: i32,
            /// The member that is asked.
            source_id: i32,
            service_id: i32,
            kind: FileKind,
            response_stream_id: i32,
        } [name, response_channel]
        /// Answers it. The pieces of a file come in order, each with its whole name and length.
        FilePiece = 2043 {
            correlation_id: i64,
            length: i64,
            offset: i64,
            status: PieceStatus,
        } [name, bytes]
        /// From a container to its consensus module: whether it lacks files that others may have,
        /// or cannot write its own.
        FileReport = 2044 { service_id: i32, is_incomplete: bool }
        /// From a container to its consensus module, at its start and after each change. `lost` has
        /// the recordings of the snapshots with a file that no member gives, as i64.
        TableReport = 2045 {
            /// The id of the container's client of the driver.
            client_id: i64,
            /// The candidate of [`KeptSnapshots`] once all its files are durable, otherwise -1.
            whole_recording_id: i64,
            service_id: i32,
            /// Whether files of tables cannot be written.
            has_failure: bool,
            /// Whether its snapshots may name such files.
            has_files: bool = false,
        } [lost]
        /// To the container that has sent a [`TableReport`], after each change: the recordings of
        /// its service's snapshots, as i64, the newest first.
        KeptSnapshots = 2046 {
            client_id: i64,
            /// The position of the first of them; -1 for none.
            newest_position: i64,
            /// A copied snapshot that counts once its files are there; -1 for none.
            candidate_recording_id: i64,
            candidate_position: i64,
            /// Whether the member has no further snapshots, so that all other files may go.
            is_complete: bool,
            /// Whether the service may send [`SnapshotProgress`].
            allows_background: bool,
        } [recording_ids]
        /// From a container to its consensus module. Without `has_ended`: the next acknowledgement
        /// names a recording that is still being written, while the service goes on.
        SnapshotProgress = 2047 { log_position: i64, has_ended: bool, is_recorded: bool }
        /// In the container's part of a snapshot: a piece of the manifest of a map whose files have
        /// all of its rows. `hash` is that of these rows.
        TableVersion = 2048 {
            log_position: i64,
            hash: i64,
            has_filters: bool,
            is_first: bool,
        } [manifest]
    }
}

/// The ids in a [`KeptSnapshots`] or a [`TableReport`].
pub fn recording_ids(bytes: &[u8]) -> impl Iterator<Item = i64> {
    bytes.as_chunks().0.iter().map(|word| i64::from_le_bytes(*word))
}

/// Names a file of a table by its content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableFile {
    /// XXH3 of its bytes.
    pub checksum: u128,
    /// In bytes.
    pub length: u64,
}

impl TableFile {
    /// The name in its folder.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{:032x}-{}.table", self.checksum, self.length)
    }

    /// `None` unless [`TableFile::name`] could have returned the name.
    #[must_use]
    pub fn parse(name: &[u8]) -> Option<Self> {
        let (checksum, length) =
            str::from_utf8(name).ok()?.strip_suffix(".table")?.split_once('-')?;
        let checksum = u128::from_str_radix(checksum, 16).ok()?;
        let file = Self { checksum, length: length.parse::<u32>().ok()?.into() };
        (file.name().as_bytes() == name).then_some(file)
    }
}

/// Consecutive events, between two marks. Ordered by their end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub struct Span {
    pub last: Mark,
    pub before: Mark,
}

impl Span {
    /// The name of their file. It has both marks, so the names alone form a chain.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{}{}", mark_text(self.before), Self::ending(self.last))
    }

    /// How the name of the file with this last event ends.
    #[must_use]
    pub fn ending(last: Mark) -> String {
        format!("_{}.events", mark_text(last))
    }

    /// `None` unless [`Span::name`] could have returned the name.
    #[must_use]
    pub fn parse(name: &[u8]) -> Option<Self> {
        let (before, _) = str::from_utf8(name).ok()?.split_once('_')?;
        let span = Self { before: parse_mark(before)?, last: Self::parse_ending(name)? };
        (span.before.number < span.last.number && span.name().as_bytes() == name).then_some(span)
    }

    /// The last mark in a name or its ending.
    #[must_use]
    pub fn parse_ending(name: &[u8]) -> Option<Mark> {
        parse_mark(str::from_utf8(name).ok()?.strip_suffix(".events")?.split_once('_')?.1)
    }
}

fn mark_text(mark: Mark) -> String {
    format!("{:012}-{:08x}-{}", mark.number, mark.checksum, mark.time)
}

fn parse_mark(text: &str) -> Option<Mark> {
    let (number, rest) = text.split_once('-')?;
    let (checksum, time) = rest.split_once('-')?;
    let checksum = u32::from_str_radix(checksum, 16).ok()?.cast_signed();
    Some(Mark { number: number.parse().ok()?, checksum, time: time.parse().ok()? })
}

/// One file of a feed, or a run of them: see [`SnapshotFile`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Listed {
    pub span: Span,
    pub length: u64,
    pub count: i32,
}

/// What a snapshot of a service says about its files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileList {
    /// The end of the newest file of the feed. The snapshot itself has the later events.
    pub end: Mark,
    /// False for a snapshot of an earlier version, which has only `end`.
    pub is_listed: bool,
    /// The files of the feed, oldest first.
    pub events: Vec<Listed>,
    /// The files of the tables on disk. The snapshot is invalid without them.
    pub tables: Vec<TableFile>,
    /// Whether the snapshot needs a file of a kind that this version does not know.
    pub needs_unknown_file: bool,
}

impl FileList {
    /// Takes the next message of a snapshot. Returns false at the end of the container's part.
    pub fn read(&mut self, message: &[u8]) -> bool {
        match FileMessage::decode(message) {
            Ok(Some(FileMessage::SnapshotFileList(_))) => self.is_listed = true,
            Ok(Some(FileMessage::SnapshotFile(file))) if file.kind == FileKind::Events => {
                let (length, count) = (u64::try_from(file.length).unwrap_or(0), file.count.max(0));
                let span = Span::parse(file.name);
                self.events.extend(span.map(|span| Listed { span, length, count }));
            }
            Ok(Some(FileMessage::SnapshotFile(file))) => match TableFile::parse(file.name) {
                Some(table) if file.kind == FileKind::Table => self.tables.push(table),
                _ => self.needs_unknown_file |= file.is_needed,
            },
            _ => {}
        }
        if let Ok(FeedTail { number, time, checksum, .. }) = FeedTail::decode(message) {
            self.end = Mark { number, checksum, time };
        }
        !SnapshotMarker::decode(message).is_ok_and(|it| it.mark == SnapshotMark::End)
    }

    /// Passes on the records of a snapshot. [`FeedTail`] has the end.
    pub fn write(&self, mut write: impl FnMut(&FileMessage<'_>)) {
        for table in &self.tables {
            let name = table.name();
            let file = SnapshotFile {
                length: table.length.cast_signed(),
                origin: ANY_MEMBER,
                count: 1,
                checksum: 0,
                kind: FileKind::Table,
                is_needed: true,
                name: name.as_bytes(),
            };
            write(&file.into());
        }
        if !self.is_listed {
            return;
        }
        write(&SnapshotFileList { count: self.events.len().try_into().unwrap_or(i32::MAX) }.into());
        for &Listed { span, length, count } in &self.events {
            let name = span.name();
            let file = SnapshotFile {
                length: length.cast_signed(),
                origin: ANY_MEMBER,
                count,
                checksum: span.last.checksum,
                kind: FileKind::Events,
                is_needed: false,
                name: name.as_bytes(),
            };
            write(&file.into());
        }
    }

    /// The events up to this mark had expired when the snapshot was taken.
    #[must_use]
    pub fn start(&self) -> Mark {
        match self.is_listed {
            true => self.events.first().map_or(self.end, |it| it.span.before),
            false => Mark::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::feed::encoded;
    use super::*;

    const SPAN: Span = Span {
        before: Mark { number: 3, checksum: -1, time: 5 },
        last: Mark { number: 9, checksum: 2, time: 7 },
    };

    #[test]
    fn a_name_has_both_marks_in_one_spelling() {
        let name = "000000000003-ffffffff-5_000000000009-00000002-7.events";
        assert_eq!((SPAN.name().as_str(), Span::parse(name.as_bytes())), (name, Some(SPAN)));
        assert_eq!(Span::parse_ending(Span::ending(SPAN.last).as_bytes()), Some(SPAN.last));
        for other in [&name[1..], &name.replace('9', "3"), &format!("{name}.new"), "_.events"] {
            assert_eq!(Span::parse(other.as_bytes()), None);
        }
    }

    #[test]
    fn a_list_is_read_as_it_was_written_and_an_earlier_snapshot_has_only_its_end() {
        let events = alloc::vec![Listed { span: SPAN, length: 99, count: 2 }];
        let tables = alloc::vec![TableFile { checksum: 7 << 100, length: 9 }];
        let list =
            FileList { end: SPAN.last, is_listed: true, events, tables, ..FileList::default() };
        let mut read = FileList::default();
        assert!(read.read(&encoded(&FeedTail { number: 9, time: 7, checksum: 2, bytes: b"x" })));
        assert_eq!((read.end, read.start()), (SPAN.last, Mark::default()));
        list.write(|record| {
            let mut bytes = [0; 128];
            record.encode(&mut bytes).unwrap();
            assert!(read.read(&bytes));
        });
        assert_eq!((read.start(), read), (SPAN.before, list));
    }

    #[test]
    fn only_a_needed_file_of_an_unknown_kind_matters() {
        let (kind, name, mut list) = (FileKind::Unknown(7), b"table", FileList::default());
        for is_needed in [false, true] {
            let file =
                SnapshotFile { length: 1, origin: 2, count: 1, checksum: 3, kind, is_needed, name };
            list.read(&encoded(&file));
            assert_eq!((list.needs_unknown_file, list.events.len()), (is_needed, 0));
        }
    }
}
