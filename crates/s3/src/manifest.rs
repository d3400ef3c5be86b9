//! The names and the content of manifests. A manifest is what makes a backup complete.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::store::{Entry, Store, checksum, get_checked};
use crate::{Error, Image};

/// Version of the layout. Readers and retention refuse a manifest with another one.
const FORMAT: u32 = 1;

/// A place in the log between two entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Point {
    /// The log position in bytes.
    pub position: i64,
    /// Time stamp of the entry before it in nanoseconds since 1970, or 0 if there is none.
    pub time_ns: i64,
}

impl Point {
    /// A point with these fields.
    #[must_use]
    pub const fn new(position: i64, time_ns: i64) -> Self {
        Self { position, time_ns }
    }
}

/// A complete upload, as the name of its manifest describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backup {
    /// The earliest point that it restores.
    pub start: Point,
    /// The latest one.
    pub end: Point,
    /// By the store's clock, in milliseconds since 1970.
    pub written_ms: i64,
    /// One more than that of the backup which the uploader had last read or written.
    pub(crate) sequence: i64,
    pub(crate) writer: String,
    pub(crate) checksum: String,
}

impl Backup {
    pub(crate) fn name(&self) -> String {
        let Self { start, end, sequence, writer, checksum, .. } = self;
        let (start_ns, end_ns) = (start.time_ns, end.time_ns);
        let range = format!("{:020}_{end_ns}_{}_{start_ns}", end.position, start.position);
        format!("{range}_{sequence}_{writer}_{checksum}.json")
    }

    pub(crate) fn path(&self, history: &str) -> String {
        format!("{history}/manifests/{}", self.name())
    }

    fn parse(entry: &Entry) -> Option<Self> {
        let fields: Vec<&str> = entry.name.strip_suffix(".json")?.split('_').collect();
        let [end, end_ns, start, start_ns, sequence, writer, checksum] = fields[..] else {
            return None;
        };
        let backup = Self {
            start: Point::new(start.parse().ok()?, start_ns.parse().ok()?),
            end: Point::new(end.parse().ok()?, end_ns.parse().ok()?),
            written_ms: entry.written_ms,
            sequence: sequence.parse().ok()?,
            writer: writer.to_string(),
            checksum: checksum.to_string(),
        };
        (backup.name() == entry.name).then_some(backup)
    }

    /// The backups of a history, the newest last. Also returns whether the folder has anything
    /// else, which may be a manifest of a later version.
    pub(crate) fn list(store: &dyn Store, history: &str) -> Result<(Vec<Self>, bool), Error> {
        let entries = store.list(&format!("{history}/manifests"))?;
        let mut backups: Vec<Self> = entries.iter().filter_map(Self::parse).collect();
        backups.sort_by_cached_key(|it| (it.end.position, it.sequence, it.name()));
        let has_others = backups.len() < entries.len();
        Ok((backups, has_others))
    }
}

/// An object with a part of a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Piece {
    /// `SHA256-WRITER`. Only that writer creates the object, so no other uploader can write it
    /// again while retention is deleting it.
    pub(crate) object: String,
    pub(crate) length: u64,
}

impl Piece {
    pub(crate) fn checksum(&self) -> &str {
        self.object.split_once('-').map_or("", |(checksum, _)| checksum)
    }

    pub(crate) fn read(&self, store: &dyn Store, history: &str) -> Result<Vec<u8>, Error> {
        get_checked(store, &object_path(history, &self.object), self.checksum())
    }
}

pub(crate) fn object_path(history: &str, object: &str) -> String {
    format!("{history}/objects/{object}")
}

/// The writer in the name of an object; `None` if an uploader would not have chosen the name.
pub(crate) fn writer_of(object: &str) -> Option<&str> {
    let (checksum, writer) = object.split_once('-')?;
    (is_hex(checksum, 64) && is_hex(writer, 16)).then_some(writer)
}

pub(crate) fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// A file has its pieces from `offset` on, and zeros elsewhere.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct File {
    pub(crate) path: String,
    /// See [`SourceFile::growing`](crate::SourceFile::growing).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    pub(crate) length: u64,
    pub(crate) offset: u64,
    pub(crate) pieces: Vec<Piece>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    format: u32,
    pub(crate) parent: Option<String>,
    /// The period that the uploader keeps; `None` if it keeps all points.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) keep: Option<Duration>,
    pub(crate) description: Value,
    /// The files that change from one backup to the next.
    pub(crate) files: Vec<File>,
    /// An object with the list of the other files. That list is long, and rarely changes.
    pub(crate) index: Piece,
}

impl Manifest {
    pub(crate) fn new(
        image: &Image,
        keep: Option<Duration>,
        files: Vec<File>,
        index: Piece,
    ) -> Self {
        let (parent, description) = (image.parent.clone(), image.description.clone());
        Self { format: FORMAT, parent, keep, description, files, index }
    }

    /// Returns [`Error::Changed`] if retention has removed the manifest since it was listed.
    pub(crate) fn read(store: &dyn Store, history: &str, backup: &Backup) -> Result<Self, Error> {
        let path = backup.path(history);
        let removed = || Error::Changed(format!("{path} was removed after it was listed"));
        let content = store.get(&path)?.ok_or_else(removed)?;
        if checksum(&content) != backup.checksum {
            return Err(Error::Damaged(format!("{path} does not have the checksum in its name")));
        }
        let format = &decode::<Value>(&path, &content)?["format"];
        if *format != FORMAT {
            let text = format!("{path} has format {format}, not {FORMAT}: use a newer Coracle");
            return Err(Error::Options(text));
        }
        decode(&path, &content)
    }
}

/// A manifest together with its index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Contents {
    pub(crate) manifest: Manifest,
    pub(crate) indexed: Vec<File>,
}

impl Contents {
    pub(crate) fn read(store: &dyn Store, history: &str, backup: &Backup) -> Result<Self, Error> {
        let manifest = Manifest::read(store, history, backup)?;
        let indexed = decode(&manifest.index.object, &manifest.index.read(store, history)?)?;
        Ok(Self { manifest, indexed })
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &File> {
        self.manifest.files.iter().chain(&self.indexed)
    }

    /// All objects that the backup needs. One may occur several times.
    pub(crate) fn pieces(&self) -> impl Iterator<Item = &Piece> {
        self.files().flat_map(|file| &file.pieces).chain([&self.manifest.index])
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("the keys of all maps are texts")
}

pub(crate) fn decode<T: DeserializeOwned>(name: &str, content: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(content).map_err(|error| Error::Damaged(format!("{name}: {error}")))
}
