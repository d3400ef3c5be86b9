//! Checks the shared memory and the disk of a node.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use cluster::retention::counters::SnapshotCounter;
use cluster::rules::RULES;
use host::cluster_control::ClusterControl;
use node::Config;
use os::files::OsFiles;
use runtime::Nanos;
use runtime::files::Files as _;

use super::{Verdict, read_kernel_file};

/// Number of writes whose syncs are timed.
const SYNC_COUNT: usize = 21;
/// A disk is reported as slow if its median sync takes longer.
const SLOW_SYNC: Nanos = Nanos::from_millis(5);

/// The directory itself, or the nearest parent that exists. A node creates missing directories.
fn existing_ancestor(directory: &Path) -> &Path {
    directory.ancestors().find(|path| path.exists()).unwrap_or_else(|| Path::new("."))
}

/// The type of the file system with this directory, such as `ext4`.
fn file_system_of(directory: &Path) -> Option<String> {
    let mounts = read_kernel_file("/proc/self/mounts")?;
    type_in_mounts(&mounts, &existing_ancestor(directory).canonicalize().ok()?).map(str::to_string)
}

fn type_in_mounts<'a>(mounts: &'a str, path: &Path) -> Option<&'a str> {
    let mounts = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        Some((fields.next()?.replace(r"\040", " "), fields.next()?))
    });
    // Chooses the longest mount point that contains the path. Among several mounts at that point,
    // chooses the last one.
    let mount = mounts.filter(|(point, _)| path.starts_with(point)).max_by_key(|it| it.0.len());
    mount.map(|(_, kind)| kind)
}

pub(super) fn check_shared_memory(config: &Config) -> Verdict {
    let directory = &config.driver.directory.path;
    let (path, needed) = (existing_ancestor(directory), config.shared_memory() >> 20);
    let free = match OsFiles.usable_space(path) {
        Ok(bytes) => bytes >> 20,
        Err(error) => return Verdict::Failure(format!("{}: {error}", path.display())),
    };
    let text = format!("{} has {free} MiB free, and {needed} MiB may be needed", path.display());
    match file_system_of(path) {
        // No warning if the driver's directory has the files of an earlier run: they already occupy
        // a part of the needed space, so less has to be free.
        _ if free < needed && !directory.join(wire::cnc::FILE_NAME).exists() => {
            Verdict::Warning(format!("{text}: make room, or set term_length"))
        }
        Some(kind) if kind != "tmpfs" => Verdict::Warning(format!(
            "{} is on {kind}, which is slow: use a tmpfs with {needed} MiB free, such as /dev/shm",
            directory.display()
        )),
        _ => Verdict::Ok(text),
    }
}

pub(super) fn check_file_system(directory: &Path) -> Verdict {
    let Some(kind) = file_system_of(directory) else {
        return Verdict::Ok("not checked: the kernel does not list its mounts".to_string());
    };
    let text = format!("{} is on {kind}", existing_ancestor(directory).display());
    match kind.as_str() {
        "tmpfs" | "ramfs" => Verdict::Warning(format!("{text}: a reboot deletes the log")),
        "overlay" => Verdict::Warning(format!("{text}: use a volume that outlives the container")),
        "nfs" | "nfs4" | "cifs" | "smb3" | "9p" | "ceph" | "fuse.sshfs" => {
            Verdict::Warning(format!("{text}, whose locks are not reliable: use a local disk"))
        }
        _ => Verdict::Ok(text),
    }
}

/// Only a member that runs can show that its service is typed.
pub(super) fn check_growth(config: &Config) -> Verdict {
    let control =
        ClusterControl::open(&config.driver.directory.path, config.cluster.member.cluster_id);
    let value = |type_id| control.as_ref().ok()?.value_of_type(type_id);
    let logged = value(SnapshotCounter::LoggedKeep.type_id());
    match host::growth_warning(config, value(RULES.type_id).map(|_| true), logged != Some(0)) {
        Some(text) => Verdict::Warning(text),
        None => {
            let count = logged.unwrap_or_else(|| config.cluster.snapshots.keep.into());
            Verdict::Ok(format!("the log before the newest {count} snapshots is purged"))
        }
    }
}

/// `threshold` is the archive's threshold for low storage space, in bytes.
pub(super) fn check_free_space(directory: &Path, threshold: u64) -> Verdict {
    let path = existing_ancestor(directory);
    match OsFiles.usable_space(path) {
        Ok(free) => assess_free_space(free, threshold),
        Err(error) => Verdict::Failure(format!("{}: {error}", path.display())),
    }
}

/// The limits are those in docs/operating/hosts.md, "When the disk fills up".
fn assess_free_space(free: u64, threshold: u64) -> Verdict {
    let text = format!("{} MiB free", free >> 20);
    let advice = format!(
        "{text}, and aeron.archive.low.storage.space.threshold is {} MiB: make room",
        threshold >> 20
    );
    if free <= threshold / 4 {
        Verdict::Failure(advice)
    } else if free <= threshold.saturating_mul(2) {
        Verdict::Warning(advice)
    } else {
        Verdict::Ok(text)
    }
}

/// Times some syncs of a temporary file. This also shows whether the user may write there.
pub(super) fn check_sync_time(directory: &Path) -> Verdict {
    let directory = existing_ancestor(directory);
    let path = directory.join(format!("coracle-doctor-{}.tmp", std::process::id()));
    let times = File::create_new(&path).and_then(|mut file| {
        // The open file stays usable without its name, and nothing is left if this process dies.
        fs::remove_file(&path)?;
        (0..SYNC_COUNT).map(|_| time_sync(&mut file)).collect::<io::Result<Vec<i64>>>()
    });
    let mut times_ns = match times {
        Ok(times) => times,
        Err(error) => {
            return Verdict::Failure(format!("cannot write in {}: {error}", directory.display()));
        }
    };
    times_ns.sort_unstable();
    let (median, longest) = (times_ns[SYNC_COUNT / 2], times_ns[SYNC_COUNT - 1]);
    let text = format!(
        "writing and syncing 4 KiB takes {:.2} ms, at worst {:.2} ms",
        median as f64 / 1e6,
        longest as f64 / 1e6
    );
    if median > SLOW_SYNC.0 {
        return Verdict::Warning(format!(
            "{text}: with the profile `safe`, each commit waits for such a sync"
        ));
    }
    Verdict::Ok(text)
}

/// Appends a page and syncs it. Returns the time in nanoseconds.
fn time_sync(file: &mut File) -> io::Result<i64> {
    let start = os::clock::now_mono();
    file.write_all(&[1; 4096])?;
    file.sync_data()?;
    Ok(os::clock::now_mono().0 - start.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_mount_gives_the_file_system() {
        let mounts =
            "a / ext4 rw 0 0\nb /data xfs rw 0 0\nc /data nfs4 rw 0 0\nd /a\\040b tmpfs rw 0 0";
        let paths = ["/data/node", "/database", "/a b"];
        let types = paths.map(|path| type_in_mounts(mounts, Path::new(path)).unwrap());
        assert_eq!(types, ["nfs4", "ext4", "tmpfs"]);
    }

    #[test]
    fn little_free_space_is_a_warning_and_then_a_failure() {
        let results = [201, 200, 26, 25].map(|free| assess_free_space(free, 100).name_and_text().0);
        assert_eq!(results, ["ok", "warning", "warning", "failure"]);
    }
}
