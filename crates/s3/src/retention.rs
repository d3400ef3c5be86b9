//! Deletes manifests that are no longer needed, and later the objects that no manifest names.
//!
//! All times are those of the store, so the clock of the uploader's host cannot delete anything.
//! The state is in the store too, so that runs from cron delete as a continuous backup does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::Error;
use crate::manifest::{self, Backup, Contents, object_path, writer_of};
use crate::store::{Entry, Store, checksum, get_checked, in_parallel, probe};

/// The retention gives up deleting after so many refusals in a row. A lock may cover very many
/// objects, and ends first for the oldest.
const REFUSALS_MAX: usize = 16;

/// Which points stay restorable. Each manifest records the choice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// What the newest manifest of the history says, or this period in a history without any.
    RecordedOr(Duration),
    /// Every point.
    All,
    /// Those of this last period.
    For(Duration),
}

/// What an [`Uploader`](crate::Uploader) deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retention {
    /// Which points stay restorable.
    pub keep: Keep,
    /// How long an object stays after the last manifest that names it. A download has this long to
    /// finish. All uploaders of a history must have the same value.
    pub grace: Duration,
}

impl Default for Retention {
    fn default() -> Self {
        Self { keep: Keep::All, grace: Duration::from_secs(3_600) }
    }
}

impl Retention {
    pub(crate) fn grace_ms(self) -> i64 {
        millis(self.grace)
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// The result of [`Uploader::prune`](crate::Uploader::prune).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pruned {
    /// Deleted manifests.
    pub backup_count: usize,
    /// Deleted objects.
    pub object_count: usize,
    /// Whether the store has refused a deletion. The next pass tries it again.
    pub is_refused: bool,
}

/// For each manifest that was read, by its checksum: the [`digest`]s of its objects.
pub(crate) type References = BTreeMap<String, Box<[u64]>>;

/// A short form of an object's name, which saves memory. A collision only keeps an object longer.
fn digest(object: &str) -> u64 {
    let hash = ring::digest::digest(&ring::digest::SHA256, object.as_bytes());
    hash.as_ref()[..8].iter().fold(0, |value, &byte| value << 8 | u64::from(byte))
}

fn digests(contents: &Contents) -> Box<[u64]> {
    contents.pieces().map(|piece| digest(&piece.object)).collect()
}

/// Whether a later backup from the same directory has all points of each backup, and was written
/// by `written_by_ms`. `backups` has the newest last.
pub(crate) fn superseded(backups: &[Backup], written_by_ms: i64) -> Vec<bool> {
    let mut later = BTreeSet::new();
    let mut flags = vec![false; backups.len()];
    for (backup, flag) in backups.iter().zip(&mut flags).rev() {
        let series = (&backup.writer, backup.start.position);
        *flag = later.contains(&series);
        if backup.written_ms <= written_by_ms {
            later.insert(series);
        }
    }
    flags
}

/// Whether each backup may be deleted. `backups` has the newest last.
fn obsolete(backups: &[Backup], keep: Option<Duration>, grace_ms: i64, now_ms: i64) -> Vec<bool> {
    // A listing that runs meanwhile must find the old manifest or the new one.
    let mut flags = superseded(backups, now_ms - grace_ms / 12);
    if let Some(keep) = keep {
        let is_old = |backup: &Backup| backup.written_ms < now_ms.saturating_sub(millis(keep));
        // The last old backup has the state at the beginning of the period, and so it stays.
        let last_old = backups.iter().rposition(is_old).unwrap_or(0);
        flags.iter_mut().zip(&backups[..last_old]).for_each(|(flag, it)| *flag |= is_old(it));
    }
    flags
}

/// One application of the retention to a history.
pub(crate) struct Pass<'a> {
    pub(crate) store: &'a dyn Store,
    pub(crate) history: &'a str,
    pub(crate) retention: Retention,
    /// The last backup of this uploader.
    pub(crate) own: &'a (Backup, Contents),
    pub(crate) writer: &'a str,
}

impl Pass<'_> {
    pub(crate) fn run(&self, references: &mut References) -> Result<Pruned, Error> {
        let &Self { store, history, .. } = self;
        let now_ms = probe(store, history)?;
        // Objects are listed first, so that the manifests are at least as new as that listing.
        let objects = store.list(&format!("{history}/objects"))?;
        let (backups, has_others) = Backup::list(store, history)?;
        if has_others {
            return Err(Error::Damaged(format!(
                "{history}/manifests has an object that is no manifest of this version, so nothing \
                 is deleted"
            )));
        }
        self.check_own(&objects, &backups)?;
        let (own, keep) = (self.own.0.path(history), self.own.1.manifest.keep);
        let flags = obsolete(&backups, keep, self.retention.grace_ms(), now_ms);
        let doomed = backups.iter().zip(flags).filter(|(_, is_obsolete)| *is_obsolete);
        let doomed: Vec<_> =
            doomed.map(|(it, _)| it.path(history)).filter(|it| *it != own).collect();
        // A manifest that the store refuses to delete keeps its objects.
        let deleted = delete(store, &doomed)?;
        let kept: Vec<_> =
            backups.iter().filter(|it| !deleted.contains(&it.path(history))).collect();
        let (backup_count, is_refused) = (deleted.len(), deleted.len() < doomed.len());
        let mut pruned = Pruned { backup_count, object_count: 0, is_refused };
        self.read_references(&kept, references)?;
        let named: BTreeSet<u64> = references.values().flatten().copied().collect();
        self.collect(self.garbage(&objects, &named, now_ms), now_ms, &mut pruned)?;
        let existing: BTreeSet<u64> = objects.iter().map(|it| digest(&it.name)).collect();
        let lacks_objects =
            |it: &Backup| references[&it.checksum].iter().any(|it| !existing.contains(it));
        match kept.iter().rfind(|it| it.written_ms < now_ms && lacks_objects(it)) {
            Some(backup) => Err(Error::Damaged(format!(
                "objects of the backup up to position {} are missing: check that no rule of the \
                 bucket deletes objects",
                backup.end.position
            ))),
            None => Ok(pruned),
        }
    }

    /// Older backups may go only while the uploader's last one is whole.
    fn check_own(&self, objects: &[Entry], backups: &[Backup]) -> Result<(), Error> {
        let (own, contents) = self.own;
        let existing: BTreeSet<_> = objects.iter().map(|it| (&it.name, it.length_bytes)).collect();
        let missing = contents.pieces().filter(|it| !existing.contains(&(&it.object, it.length)));
        let count = missing.count() + usize::from(backups.iter().all(|it| it.name() != own.name()));
        if count == 0 {
            return Ok(());
        }
        Err(Error::Changed(format!(
            "the store has lost {count} objects of the newest backup, which are sent again"
        )))
    }

    /// Leaves exactly the entries of `kept` in `references`.
    fn read_references(&self, kept: &[&Backup], references: &mut References) -> Result<(), Error> {
        let wanted: BTreeSet<&String> = kept.iter().map(|it| &it.checksum).collect();
        references.retain(|checksum, _| wanted.contains(checksum));
        references.insert(self.own.0.checksum.clone(), digests(&self.own.1));
        let unread: Vec<_> =
            kept.iter().filter(|it| !references.contains_key(&it.checksum)).collect();
        let read = in_parallel(&unread, |backup| {
            match Contents::read(self.store, self.history, backup) {
                Ok(contents) => Ok((backup.checksum.clone(), digests(&contents))),
                Err(Error::Damaged(text)) => Err(Error::Damaged(format!(
                    "{text}, so no object is deleted until {} has expired or is removed",
                    backup.path(self.history)
                ))),
                Err(error) => Err(error),
            }
        })?;
        references.extend(read);
        Ok(())
    }

    /// The objects that no manifest names, except those that another uploader may still name.
    fn garbage<'a>(
        &self,
        all: &'a [Entry],
        named: &BTreeSet<u64>,
        now_ms: i64,
    ) -> BTreeSet<&'a str> {
        let recent = all.iter().filter(|it| it.written_ms >= now_ms - self.retention.grace_ms());
        let mut active: BTreeSet<&str> = recent.filter_map(|it| writer_of(&it.name)).collect();
        active.remove(self.writer);
        let is_garbage = |name: &&str| {
            writer_of(name).is_some_and(|it| !active.contains(it)) && !named.contains(&digest(name))
        };
        all.iter().map(|it| it.name.as_str()).filter(is_garbage).collect()
    }

    /// Deletes the garbage that has been in a list for the grace period, and writes a list of new
    /// garbage.
    fn collect(
        &self,
        mut garbage: BTreeSet<&str>,
        now_ms: i64,
        pruned: &mut Pruned,
    ) -> Result<(), Error> {
        let (store, folder) = (self.store, format!("{}/garbage", self.history));
        for list in store.list(&folder)?.iter().filter(|it| manifest::is_hex(&it.name, 64)) {
            let path = format!("{folder}/{}", list.name);
            let read = get_checked(store, &path, &list.name);
            let mut names: Vec<String> = match read.and_then(|it| manifest::decode(&path, &it)) {
                // Its objects get into the next list.
                Err(Error::Damaged(_)) => Vec::new(),
                result => result?,
            };
            names.retain(|name| garbage.remove(name.as_str()));
            if list.written_ms < now_ms - self.retention.grace_ms() {
                let paths: Vec<_> = names.iter().map(|it| object_path(self.history, it)).collect();
                let count = delete(store, &paths)?.len();
                pruned.object_count += count;
                pruned.is_refused |= count < paths.len() || !store.delete(&path)?;
            }
        }
        if !garbage.is_empty() {
            let content = manifest::encode(&garbage);
            store.put(&format!("{folder}/{}", checksum(&content)), content)?;
        }
        Ok(())
    }
}

/// Returns the paths that the store has deleted.
fn delete<'a>(store: &dyn Store, paths: &'a [String]) -> Result<BTreeSet<&'a String>, Error> {
    let mut deleted = BTreeSet::new();
    for chunk in paths.chunks(REFUSALS_MAX) {
        let results = in_parallel(chunk, |path| store.delete(path))?;
        if !results.contains(&true) {
            break;
        }
        deleted.extend(
            chunk.iter().zip(results).filter_map(|(path, is_gone)| is_gone.then_some(path)),
        );
    }
    Ok(deleted)
}
