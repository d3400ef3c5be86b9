//! [`Uploader`]: stores the pieces that are new, and then a manifest.
//!
//! Several uploaders may use one history, and each of them deletes garbage. These rules keep the
//! objects of an upload that has no manifest yet:
//!
//! - An object has the id of its *writer* in its name. Other uploaders delete it only once that
//!   writer has written no object for the grace period. So a running writer stores a heartbeat
//!   after a quarter of that time. After a third, the next upload takes a new id, and forgets the
//!   objects that no manifest names. After half of it, a running upload fails.
//! - An uploader takes other objects only from the previous manifest, and checks that this still
//!   exists before it writes the next one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ring::rand::{SecureRandom as _, SystemRandom};

use crate::address::is_plain;
use crate::manifest::{self, Backup, Contents, File, Manifest, Piece, object_path, writer_of};
use crate::retention::{Keep, Pass, Pruned, References, Retention};
use crate::store::{Entry, Store, checksum, get_checked, in_parallel, probe};
use crate::{Error, Image, io_error};

/// Each retention asks for so many objects of the newest backup whether they are archived, and the
/// next one for the following. Their names are checksums, so these are a random sample.
const SAMPLE_COUNT: usize = 1_000;

/// Returns milliseconds since 1970. Only differences are used.
pub(crate) type Clock = Arc<dyn Fn() -> i64 + Send + Sync>;

/// Uploads the images of one local copy, and applies the retention.
pub struct Uploader {
    context: Context,
    /// `None` until the store was read, and after it was found to have changed.
    session: Option<Session>,
}

struct Context {
    store: Arc<dyn Store>,
    retention: Retention,
    writer_file: PathBuf,
    clock: Clock,
    sent_bytes: Mutex<u64>,
}

/// What the uploader knows about one history.
struct Session {
    history: String,
    previous: Option<(Backup, Contents)>,
    /// That of the next backup. Unreadable ones count too, so that it comes after them.
    sequence: i64,
    /// `None` keeps all points.
    keep: Option<Duration>,
    /// Objects that were found archived at the start, until the caller takes this number.
    archived_count: usize,
    /// How many objects the samples have had so far.
    sampled_count: usize,
    /// Whether this process has read all files of `previous`.
    is_own: bool,
    writer: Mutex<Writer>,
    references: References,
}

struct Writer {
    id: String,
    /// When the last successful write of an object began, or else when the id was chosen.
    active_ms: i64,
    /// The objects that the next manifest may name, by their checksums.
    known: BTreeMap<String, Piece>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no code panics while it holds this lock")
}

#[allow(clippy::disallowed_methods)] // The wall clock also counts a suspension of the machine.
fn system_time_ms() -> i64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX)
}

impl Uploader {
    /// Sends no request yet. With the small file `writer_file`, a later process continues an
    /// interrupted upload. The caller ensures that only one process uses that file at a time.
    #[must_use]
    pub fn new(store: Arc<dyn Store>, retention: Retention, writer_file: PathBuf) -> Self {
        let (clock, sent_bytes) = (Arc::new(system_time_ms), Mutex::new(0));
        Self {
            context: Context { store, retention, writer_file, clock, sent_bytes },
            session: None,
        }
    }

    #[cfg(test)]
    pub(crate) fn with_clock(mut self, clock: Clock) -> Self {
        self.context.clock = clock;
        self
    }

    /// Length of all objects and manifests that this uploader has stored.
    #[must_use]
    pub fn sent_bytes(&self) -> u64 {
        *lock(&self.context.sent_bytes)
    }

    /// The position at which the previous backup of a history ends; `None` if there is none. The
    /// next image should start there or earlier, so that no point between them is lost.
    ///
    /// # Errors
    /// The store cannot be written, read or listed.
    pub fn stored_end(&mut self, history: &str) -> Result<Option<i64>, Error> {
        let session = self.context.open(&mut self.session, history)?;
        Ok(session.previous.as_ref().map(|(backup, _)| backup.end.position))
    }

    /// How many objects of the previous backup were found archived since the last call. An upload
    /// sends those again that it needs. Earlier backups may still name the archived ones.
    pub fn take_archived_count(&mut self) -> usize {
        self.session.as_mut().map_or(0, |it| std::mem::take(&mut it.archived_count))
    }

    /// Makes `image` a backup. Returns false if the previous backup is the same, and still exists.
    ///
    /// # Errors
    /// See [`Error`]. The store then has the whole backup or none. The next call does not send the
    /// objects again that this one has stored.
    pub fn upload(&mut self, image: &Image) -> Result<bool, Error> {
        let result =
            self.context.open(&mut self.session, &image.history)?.upload(&self.context, image);
        if matches!(result, Err(Error::Changed(_) | Error::Damaged(_))) {
            self.session = None;
        }
        result
    }

    /// Applies the retention to the history of the last upload, and checks that the objects of all
    /// kept backups exist. Does nothing unless this uploader has completed an upload.
    ///
    /// # Errors
    /// See [`Error`]. The next upload sends missing and archived objects of the newest backup
    /// again.
    pub fn prune(&mut self) -> Result<Pruned, Error> {
        let Some(Session {
            history,
            previous: Some(own),
            is_own: true,
            writer,
            references,
            sampled_count,
            ..
        }) = &mut self.session
        else {
            return Ok(Pruned::default());
        };
        let mut writer = lock(writer);
        // The pass may delete the objects of an upload that has failed since.
        writer.known = by_checksum(own.1.pieces());
        let (store, retention) = (&*self.context.store, self.context.retention);
        let count = writer.known.len();
        let sample = writer.known.values().cycle().skip(*sampled_count % count.max(1));
        let result = archived(store, history, sample.take(count.min(SAMPLE_COUNT)));
        *sampled_count += SAMPLE_COUNT;
        let result = result.and_then(|archived| match archived.first() {
            None => Pass { store, history, retention, own, writer: &writer.id }.run(references),
            Some(piece) => Err(Error::Changed(format!(
                "the store has archived {} of the newest backup, which is sent again",
                object_path(history, &piece.object)
            ))),
        });
        drop(writer);
        if matches!(result, Err(Error::Changed(_))) {
            self.session = None;
        }
        result
    }
}

fn by_checksum<'a>(pieces: impl Iterator<Item = &'a Piece>) -> BTreeMap<String, Piece> {
    pieces.map(|piece| (piece.checksum().to_string(), piece.clone())).collect()
}

/// A listing does not show all objects that cannot be read, so this asks for each.
fn archived<'a>(
    store: &dyn Store,
    history: &str,
    pieces: impl Iterator<Item = &'a Piece>,
) -> Result<Vec<Piece>, Error> {
    let check = |piece: &&Piece| {
        Ok(store.is_archived(&object_path(history, &piece.object))?.then(|| (*piece).clone()))
    };
    Ok(in_parallel(&pieces.collect::<Vec<_>>(), check)?.into_iter().flatten().collect())
}

impl Context {
    fn open<'a>(
        &self,
        slot: &'a mut Option<Session>,
        history: &str,
    ) -> Result<&'a mut Session, Error> {
        match slot.take().filter(|session| session.history == history) {
            Some(session) => Ok(slot.insert(session)),
            None => Ok(slot.insert(self.read_session(history)?)),
        }
    }

    fn read_session(&self, history: &str) -> Result<Session, Error> {
        if !is_plain(history) {
            return Err(Error::Options(format!("{history:?} cannot be the name of a folder")));
        }
        let (store, began_ms) = (&*self.store, (self.clock)());
        let store_ms = probe(store, history)?;
        let ((backups, has_others), mut previous) = (Backup::list(store, history)?, None);
        for backup in backups.iter().rev() {
            match Contents::read(store, history, backup) {
                Ok(contents) => previous = Some((backup.clone(), contents)),
                Err(Error::Damaged(_)) => continue,
                Err(error) => return Err(error),
            }
            break;
        }
        // An older manifest may have a choice that the user has changed since.
        let newest = previous.as_ref().filter(|(backup, _)| Some(backup) == backups.last());
        let keep = match self.retention.keep {
            Keep::All => None,
            Keep::For(period) => Some(period),
            Keep::RecordedOr(period) if backups.is_empty() && !has_others => Some(period),
            Keep::RecordedOr(_) => newest.and_then(|(_, contents)| contents.manifest.keep),
        };
        let objects = store.list(&format!("{history}/objects"))?;
        let piece_of = |it: &Entry| Piece { object: it.name.clone(), length: it.length_bytes };
        let old_id = fs::read_to_string(&self.writer_file).unwrap_or_default();
        let own: Vec<_> =
            objects.iter().filter(|it| writer_of(&it.name) == Some(&old_id)).collect();
        let silence_ms = own.iter().map(|it| (store_ms - it.written_ms).max(0)).min();
        let mut writer = match silence_ms {
            Some(silence_ms) => {
                let own: Vec<Piece> = own.into_iter().map(piece_of).collect();
                Writer {
                    id: old_id,
                    active_ms: began_ms - silence_ms,
                    known: by_checksum(own.iter()),
                }
            }
            None => self.new_writer()?,
        };
        let existing: BTreeSet<Piece> = objects.iter().map(piece_of).collect();
        let named = previous.iter().flat_map(|(_, contents)| contents.pieces());
        let (present, absent): (Vec<_>, Vec<_>) = named.partition(|it| existing.contains(it));
        writer.known.extend(by_checksum(present.into_iter()));
        // An object with a wrong length is written again.
        writer.known.retain(|_, piece| absent.iter().all(|it| it.object != piece.object));
        let archived = archived(store, history, writer.known.values())?;
        archived.iter().for_each(|piece| drop(writer.known.remove(piece.checksum())));
        Ok(Session {
            history: history.to_string(),
            previous,
            sequence: backups.last().map_or(0, |it| it.sequence.saturating_add(1)),
            keep,
            archived_count: archived.len(),
            sampled_count: 0,
            is_own: false,
            writer: Mutex::new(writer),
            references: References::new(),
        })
    }

    fn new_writer(&self) -> Result<Writer, Error> {
        let mut random = [0; 8];
        let failed = |_| Error::Options("the system provides no random numbers".to_string());
        SystemRandom::new().fill(&mut random).map_err(failed)?;
        let id = hex::encode(random);
        // No sync is needed: without the file, the next process only chooses another id.
        fs::write(&self.writer_file, &id).map_err(io_error(&self.writer_file))?;
        Ok(Writer { id, active_ms: (self.clock)(), known: BTreeMap::new() })
    }

    /// Whether the writer has been silent for more than this fraction of the grace period.
    fn is_silent(&self, writer: &Writer, divisor: i64) -> bool {
        ((self.clock)() - writer.active_ms).abs() > self.retention.grace_ms() / divisor
    }

    fn check_is_active(&self, writer: &Writer) -> Result<(), Error> {
        let text = "the upload has paused for half of the grace period, and has to begin again";
        if self.is_silent(writer, 2) { Err(Error::Changed(text.to_string())) } else { Ok(()) }
    }

    fn put(&self, path: &str, content: Vec<u8>) -> Result<(), Error> {
        let length = content.len() as u64;
        self.store.put(path, content)?;
        *lock(&self.sent_bytes) += length;
        Ok(())
    }
}

impl Session {
    fn upload(&mut self, context: &Context, image: &Image) -> Result<bool, Error> {
        self.renew_writer(context, &mut lock(&self.writer))?;
        let entries = self.store_files(context, image)?.into_iter().zip(&image.files);
        let (indexed, files): (Vec<_>, Vec<_>) = entries.partition(|(_, it)| it.is_immutable());
        let [indexed, files]: [Vec<File>; 2] =
            [indexed, files].map(|list| list.into_iter().map(|(file, _)| file).collect());
        let index = self.store_piece(context, manifest::encode(&indexed))?;
        let manifest = Manifest::new(image, self.keep, files, index);
        let contents = Contents { manifest, indexed };
        if let Some((backup, _)) = &self.previous {
            let path = backup.path(&self.history);
            let removed = || Error::Changed(format!("the previous backup is gone: {path}"));
            context.store.head(&path)?.ok_or_else(removed)?;
        }
        let is_same = |(backup, old): &(Backup, Contents)| {
            (backup.start, backup.end) == (image.start, image.end) && *old == contents
        };
        let is_new = !self.previous.as_ref().is_some_and(is_same);
        let known = by_checksum(contents.pieces());
        if is_new {
            self.previous = Some((self.commit(context, image, &contents)?, contents));
            self.sequence = self.sequence.saturating_add(1);
        }
        (self.is_own, lock(&self.writer).known) = (true, known);
        Ok(is_new)
    }

    /// Takes a new id if other uploaders may soon delete the unnamed objects of the present one.
    fn renew_writer(&self, context: &Context, writer: &mut Writer) -> Result<(), Error> {
        if context.is_silent(writer, 3) {
            let named = self.previous.iter().flat_map(|(_, contents)| contents.pieces());
            let known = by_checksum(named.filter(|it| writer.known.get(it.checksum()) == Some(it)));
            *writer = Writer { known, ..context.new_writer()? };
        }
        Ok(())
    }

    /// Returns the entries in the order of the image.
    fn store_files(&self, context: &Context, image: &Image) -> Result<Vec<File>, Error> {
        let key_of = |file: &File| file.key.as_ref().unwrap_or(&file.path).clone();
        let previous = self.previous.iter().flat_map(|(_, contents)| contents.files());
        let previous: BTreeMap<String, &File> = previous.map(|it| (key_of(it), it)).collect();
        let (mut entries, mut jobs) = (Vec::new(), Vec::new());
        for (index, file) in image.files.iter().enumerate() {
            let mut entry = file.entry();
            check_path(&entry.path).map_err(Error::Options)?;
            let old = previous.get(&key_of(&entry)).copied();
            let plan = file.plan(old, self.is_own);
            entry.pieces.extend(old.iter().flat_map(|it| &it.pieces[..plan.kept_count]).cloned());
            jobs.extend(plan.ranges.into_iter().map(|range| (index, range)));
            entries.push(entry);
        }
        let pieces = in_parallel(&jobs, |(index, range)| {
            self.store_piece(context, image.files[*index].read(range)?)
        })?;
        jobs.iter().zip(pieces).for_each(|((index, _), piece)| entries[*index].pieces.push(piece));
        Ok(entries)
    }

    fn store_piece(&self, context: &Context, content: Vec<u8>) -> Result<Piece, Error> {
        let checksum = checksum(&content);
        let known = lock(&self.writer).known.get(&checksum).cloned();
        let Some(piece) = known else { return self.send(context, checksum, content) };
        if context.is_silent(&lock(&self.writer), 4) {
            let heartbeat = format!("heartbeat {}", (context.clock)()).into_bytes();
            self.send(context, crate::store::checksum(&heartbeat), heartbeat)?;
        }
        Ok(piece)
    }

    fn send(&self, context: &Context, checksum: String, content: Vec<u8>) -> Result<Piece, Error> {
        let object = format!("{checksum}-{}", lock(&self.writer).id);
        let (piece, began_ms) = (Piece { object, length: content.len() as u64 }, (context.clock)());
        context.put(&object_path(&self.history, &piece.object), content)?;
        let mut writer = lock(&self.writer);
        context.check_is_active(&writer)?;
        writer.active_ms = writer.active_ms.max(began_ms);
        writer.known.insert(checksum, piece.clone());
        Ok(piece)
    }

    /// Writes the manifest, and reads it back.
    fn commit(&self, context: &Context, image: &Image, new: &Contents) -> Result<Backup, Error> {
        let (content, writer) = (manifest::encode(&new.manifest), lock(&self.writer));
        context.check_is_active(&writer)?;
        let backup = Backup {
            start: image.start,
            end: image.end,
            written_ms: 0,
            sequence: self.sequence,
            writer: writer.id.clone(),
            checksum: checksum(&content),
        };
        let path = backup.path(&self.history);
        context.put(&path, content)?;
        get_checked(&*context.store, &path, &backup.checksum)?;
        Ok(backup)
    }
}

/// Checks that the path of a file stays within the directory of a download.
pub(crate) fn check_path(path: &str) -> Result<(), String> {
    let is_valid = path.split('/').all(is_plain);
    if is_valid { Ok(()) } else { Err(format!("{path:?} cannot be a file of a backup")) }
}
