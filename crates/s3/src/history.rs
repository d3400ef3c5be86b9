//! [`History`]: finds, checks and downloads the backups of one log. Only reads the store.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use crate::address::is_plain;
use crate::manifest::{Backup, Contents, Manifest, Piece};
use crate::retention::superseded;
use crate::store::{Store, in_parallel};
use crate::upload::check_path;
use crate::{Error, Point, io_error};

/// The backups of one log, at the time of a listing.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct History {
    /// See [`Image::history`](crate::Image::history).
    pub name: String,
    /// The history from which this one has branched.
    pub parent: Option<String>,
    /// The period that its uploader keeps; `None` if that keeps all points.
    pub keep: Option<Duration>,
    /// At least one, the newest last.
    backups: Vec<Backup>,
}

/// The point that a backup must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Target {
    /// The end of the newest backup.
    End,
    /// A log position.
    Position(i64),
    /// A time stamp of the log, in nanoseconds since 1970.
    TimeNs(i64),
}

impl History {
    /// The histories that have a complete backup, in the order of their last uploads.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn list(store: &dyn Store) -> Result<Vec<Self>, Error> {
        let mut histories = Vec::new();
        for name in store.folders()?.into_iter().filter(|name| is_plain(name)) {
            let (backups, _) = Backup::list(store, &name)?;
            let (mut parent, mut keep) = (None, None);
            for backup in backups.iter().rev() {
                match Manifest::read(store, &name, backup) {
                    Ok(manifest) => (parent, keep) = (manifest.parent, manifest.keep),
                    Err(Error::Damaged(_) | Error::Changed(_)) => continue,
                    Err(error) => return Err(error),
                }
                break;
            }
            histories.extend((!backups.is_empty()).then_some(Self { name, parent, keep, backups }));
        }
        histories.sort_by_cached_key(|it| (it.newest().written_ms, it.name.clone()));
        Ok(histories)
    }

    /// The history with this name. Without a name, the only one. Neither the last upload nor a
    /// branch decides: either may be that of a rehearsal, or of a cluster which came back empty.
    #[must_use]
    pub fn select<'a>(all: &'a [Self], name: Option<&str>) -> Option<&'a Self> {
        match (all, name) {
            ([only], None) => Some(only),
            _ => all.iter().find(|it| Some(it.name.as_str()) == name),
        }
    }

    /// The backup that reaches farthest.
    #[must_use]
    pub fn newest(&self) -> &Backup {
        self.backups.last().expect("a history has a backup")
    }

    /// The first and the last point of each stretch of the log that can be restored, in order.
    #[must_use]
    pub fn ranges(&self) -> Vec<(Point, Point)> {
        let mut ranges: Vec<(Point, Point)> = Vec::new();
        for backup in self.backups.iter().rev() {
            match ranges.last_mut() {
                Some((start, _)) if start.position <= backup.start.position => {}
                Some((start, _)) if start.position <= backup.end.position => *start = backup.start,
                _ => ranges.push((backup.start, backup.end)),
            }
        }
        ranges.reverse();
        ranges
    }

    /// The backup that has `target`, and ends soonest after it. Damage in later backups therefore
    /// does not affect a restore to an earlier point.
    #[must_use]
    pub fn find(&self, target: Target) -> Option<&Backup> {
        let has_target = |Backup { start, end, .. }: &&Backup| match target {
            Target::End => end.position == self.newest().end.position,
            Target::Position(position) => (start.position..=end.position).contains(&position),
            Target::TimeNs(time) => (start.time_ns..=end.time_ns).contains(&time),
        };
        // A later backup may have more entries with the time stamp at which this one ends.
        let passes_it = |it: &&Backup| target != Target::TimeNs(it.end.time_ns);
        let mut candidates = self.backups.iter().filter(has_target);
        let end =
            candidates.clone().find(passes_it).or_else(|| candidates.clone().next_back())?.end;
        candidates.rfind(|it| it.end == end)
    }

    /// Writes the files of a backup into `directory`, which must not have them yet, and compares
    /// all checksums. Only the owner may enter the directories that this creates. Syncs nothing.
    /// Returns the description of the image.
    ///
    /// # Errors
    /// See [`Error`]. The files are then incomplete.
    pub fn download(
        &self,
        store: &dyn Store,
        backup: &Backup,
        directory: &Path,
    ) -> Result<Value, Error> {
        let contents = Contents::read(store, &self.name, backup)?;
        let mut jobs = Vec::new();
        for file in contents.files() {
            check_path(&file.path).map_err(Error::Damaged)?;
            let (path, mut offset) = (directory.join(&file.path), file.offset);
            let folder = path.parent().unwrap_or(directory);
            fs::DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(folder)
                .map_err(io_error(folder))?;
            let created = fs::File::create_new(&path).and_then(|it| it.set_len(file.length));
            created.map_err(io_error(&path))?;
            for piece in &file.pieces {
                jobs.push((path.clone(), offset, piece));
                offset = offset.saturating_add(piece.length);
            }
        }
        in_parallel(&jobs, |(path, offset, piece)| {
            let content = piece.read(store, &self.name)?;
            let file = fs::OpenOptions::new().write(true).open(path);
            file.and_then(|it| it.write_all_at(&content, *offset)).map_err(io_error(path))
        })?;
        Ok(contents.manifest.description.clone())
    }

    /// Reads the objects of all backups that a later one has not replaced, except those of
    /// `downloaded`. Returns a text for each damaged backup.
    ///
    /// # Errors
    /// A request has failed.
    pub fn check(
        &self,
        store: &dyn Store,
        downloaded: Option<&Backup>,
    ) -> Result<Vec<String>, Error> {
        let (mut intact, mut damage) = (BTreeSet::new(), Vec::new());
        if let Some(backup) = downloaded {
            match Contents::read(store, &self.name, backup) {
                Ok(contents) => intact.extend(contents.pieces().cloned()),
                Err(Error::Changed(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let backups = self.backups.iter().zip(superseded(&self.backups, i64::MAX));
        for (backup, _) in backups.filter(|(_, is_superseded)| !is_superseded) {
            match self.check_backup(store, backup, &mut intact) {
                // Retention may have deleted the backup meanwhile.
                Ok(()) | Err(Error::Changed(_)) => {}
                Err(Error::Damaged(_)) if store.head(&backup.path(&self.name))?.is_none() => {}
                Err(Error::Damaged(text)) => {
                    let (start, end) = (backup.start.position, backup.end.position);
                    damage.push(format!("backup of the positions {start} to {end}: {text}"));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(damage)
    }

    fn check_backup(
        &self,
        store: &dyn Store,
        backup: &Backup,
        intact: &mut BTreeSet<Piece>,
    ) -> Result<(), Error> {
        let contents = Contents::read(store, &self.name, backup)?;
        let unread: Vec<&Piece> = contents.pieces().filter(|it| !intact.contains(it)).collect();
        in_parallel(&unread, |piece| piece.read(store, &self.name).map(drop))?;
        intact.extend(unread.into_iter().cloned());
        Ok(())
    }
}
