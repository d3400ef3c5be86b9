//! Keeps a copy that purges have overtaken for the rest of its period.
//!
//! A copy has one log without a gap. So the old copy moves into a folder `until-MILLISECONDS`
//! beside the cluster directory, and a new one begins. The folder has the name `until-now` during
//! the move, which the next start finishes after a crash.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io, thread};

use cluster::cluster_backup::{KEEP_FILE_NAME, Keep, MEMBERS_FILE_NAME};
use os::clock;
use os::files::OsFiles;
use runtime::Nanos;
use runtime::files::{Files, create_durable_directory};

use crate::Failure;
use crate::copy::{self, Directories};
use crate::repair::recordings::ReadOnlyFiles;
use crate::terminal::output;

const PREFIX: &str = "until-";
const MOVING_NAME: &str = "until-now";
/// The files that the new copy takes over: what the backup has been told, and has learned.
const INHERITED: [&str; 3] = [KEEP_FILE_NAME, MEMBERS_FILE_NAME, "revoked-keys.txt"];
/// How often a running backup looks for expired folders.
const EXPIRY_INTERVAL: Nanos = Nanos::from_secs(3_600);

/// Call this after the backup has ended. Returns its error again if the copy cannot be moved.
/// `is_new` says that this backup has begun without an archive.
pub(super) fn move_aside(copy: &Directories, is_new: bool) -> Result<(), Failure> {
    let folder = copy.cluster.with_file_name(MOVING_NAME);
    // No start could finish a move to another file system.
    if !is_movable(copy, &copy.cluster.with_file_name(".")).unwrap_or(false) {
        return Err(runtime::Halt::Overtaken.into());
    }
    // A purge may overtake a new copy before that has any point to restore.
    let recording_log = copy.cluster.join(cluster::recording_log::FILE_NAME);
    let has_no_point = is_new && recording_log.metadata().is_ok_and(|it| it.len() == 0);
    create_durable_directory(&OsFiles, &folder)?;
    match has_no_point {
        true => Ok(fs::remove_dir_all(move_into(copy, &folder)?)?),
        false => finish_move(copy),
    }
}

fn is_movable(copy: &Directories, parent: &Path) -> io::Result<bool> {
    let device = parent.metadata()?.dev();
    let is_plain =
        |path: &Path| path.symlink_metadata().map(|it| it.is_dir() && it.dev() == device);
    Ok(is_plain(&copy.cluster)?
        && is_plain(&copy.archive)?
        && !copy.archive.starts_with(&copy.cluster))
}

pub(super) fn finish_move(copy: &Directories) -> Result<(), Failure> {
    let folder = copy.cluster.with_file_name(MOVING_NAME);
    if !folder.exists() {
        return Ok(());
    }
    let target = move_into(copy, &folder)?;
    output::report(format_args!(
        "warning: all members have deleted the log that follows the copy. A new copy begins at a \
         snapshot, and {} has the earlier points",
        target.display()
    ));
    Ok(())
}

/// Returns the final name of the folder.
fn move_into(copy: &Directories, folder: &Path) -> Result<PathBuf, String> {
    let target = folder.with_file_name(format!("{PREFIX}{}", clock::now().epoch_millis()));
    let failed = |error| format!("cannot move the copy into {}: {error}", folder.display());
    move_files(copy, folder, &target).map(|()| target).map_err(failed)
}

fn move_files(copy: &Directories, folder: &Path, target: &Path) -> io::Result<()> {
    let (old, parent) = (Directories::within(folder), folder.with_file_name("."));
    for (from, to) in [(&copy.archive, &old.archive), (&copy.cluster, &old.cluster)] {
        if !to.exists() {
            OsFiles.rename(from, to)?;
        }
    }
    create_durable_directory(&OsFiles, &copy.cluster)?;
    for name in INHERITED {
        if old.cluster.join(name).exists() {
            fs::copy(old.cluster.join(name), copy.cluster.join(name))?;
            fs::File::open(copy.cluster.join(name))?.sync_all()?;
        }
    }
    for directory in [folder, &copy.cluster, &copy.archive.with_file_name("."), &parent] {
        OsFiles.sync_directory(directory)?;
    }
    OsFiles.rename(folder, target)?;
    OsFiles.sync_directory(&parent)
}

/// Deletes the folders that are older than the recorded period, if the present copy restores.
pub(super) fn expire(copy: &Directories) -> io::Result<()> {
    let files: Arc<dyn Files> = Arc::new(ReadOnlyFiles);
    let Keep::For(period) = Keep::read(&files, &copy.cluster)? else { return Ok(()) };
    let age_ms =
        |name: &str, now_ms: i64| Some(now_ms - name.strip_prefix(PREFIX)?.parse::<i64>().ok()?);
    let is_expired = |name: &str, now_ms| age_ms(name, now_ms) > Some(period.as_millis());
    let mut folders = OsFiles.list(&copy.cluster.with_file_name("."))?;
    folders.retain(|it| is_expired(&it.name, clock::now().epoch_millis()));
    let contents = (!folders.is_empty()).then(|| copy::verify(&files, copy));
    let Some(Ok(contents)) = contents else { return Ok(()) };
    // The cluster's clock has to agree, so that one that runs ahead deletes nothing.
    let Some(end) = contents.end.time.filter(|_| super::verify::is_intact(&contents)) else {
        return Ok(());
    };
    for folder in folders.iter().filter(|it| is_expired(&it.name, end.as_millis())) {
        let path = copy.cluster.with_file_name(&folder.name);
        fs::remove_dir_all(&path)?;
        output::report(format_args!("deleted the earlier copy {}", path.display()));
    }
    Ok(())
}

/// The thread ends with the process. The next one deletes the rest of a folder.
pub(super) fn expire_in_background(copy: Directories) -> io::Result<()> {
    let run = move || loop {
        if let Err(error) = expire(&copy) {
            output::report(format_args!("cannot delete earlier copies: {error}"));
        }
        os::thread::sleep(EXPIRY_INTERVAL);
    };
    thread::Builder::new().name("expiry".to_string()).spawn(run).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_copy_without_any_point_leaves_no_folder() {
        for (is_new, entries, folders) in [(true, "", 0), (true, "a term", 1), (false, "", 1)] {
            let home = tempfile::tempdir().unwrap();
            let copy = Directories::within(home.path());
            [&copy.cluster, &copy.archive].iter().for_each(|it| fs::create_dir(it).unwrap());
            fs::write(copy.cluster.join(cluster::recording_log::FILE_NAME), entries).unwrap();
            fs::write(copy.cluster.join(KEEP_FILE_NAME), "7d").unwrap();
            move_aside(&copy, is_new).unwrap();
            assert_eq!(fs::read_dir(home.path()).unwrap().count(), 1 + folders);
            assert!(copy.cluster.join(KEEP_FILE_NAME).exists() && !copy.archive.exists());
        }
    }
}
