//! How much memory a process uses, and which limit it will meet first. Only Linux tells.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// A limit on memory, and what counts against it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryUse {
    /// Where the limit comes from: `host`, `cgroup`, `ulimit -d` or `ulimit -v`.
    pub limited_by: &'static str,
    /// Includes the other processes of a host or cgroup, but no cached files.
    pub used_bytes: u64,
    /// Swap does not count.
    pub limit_bytes: u64,
}

impl MemoryUse {
    /// The limit of a process that leaves the least room. `None` if the process cannot be read.
    #[must_use]
    pub fn of_process(id: i64) -> Option<Self> {
        Self::read(id, &|path| std::fs::read_to_string(path).ok())
    }

    /// What is left.
    #[must_use]
    pub const fn room(&self) -> u64 {
        self.limit_bytes.saturating_sub(self.used_bytes)
    }

    fn new(limited_by: &'static str, used: Option<u64>, limit: Option<u64>) -> Option<Self> {
        Some(Self { limited_by, used_bytes: used?, limit_bytes: limit? })
    }

    fn read(id: i64, read: Read<'_>) -> Option<Self> {
        let own = |name| read(format!("/proc/{id}/{name}").as_ref());
        let (status, limits) = (own("status")?, own("limits")?);
        let ulimit = |name, used, max| Self::new(name, field(&status, used), field(&limits, max));
        let host = read("/proc/meminfo".as_ref()).and_then(|text| {
            let total = field(&text, "MemTotal:")?;
            Self::new("host", total.checked_sub(field(&text, "MemAvailable:")?), Some(total))
        });
        let data = ulimit("ulimit -d", "VmData:", "Max data size");
        let addresses = ulimit("ulimit -v", "VmSize:", "Max address space");
        let groups = own("cgroup").unwrap_or_default();
        let groups = groups.lines().map(|line| of_cgroup(line, read));
        [host, data, addresses].into_iter().chain(groups).flatten().min_by_key(Self::room)
    }
}

type Read<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// Whether a process has this file open. An id from a file may be that of another process by now,
/// or in this container.
#[must_use]
pub fn has_open_file(id: i64, path: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    let mut open = std::fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten();
    identity(path).is_some_and(|file| open.any(|it| identity(&it.path()) == Some(file)))
}

/// Reads the group in a line of `/proc/ID/cgroup`, and its parents. A container may have its own
/// group as the root.
fn of_cgroup(line: &str, read: Read<'_>) -> Option<MemoryUse> {
    let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
    let (root, limit, usage, prefix) = match controllers {
        "" => ("/sys/fs/cgroup", "max", "current", ""),
        "memory" => ("/sys/fs/cgroup/memory", "limit_in_bytes", "usage_in_bytes", "total_"),
        _ => return None,
    };
    // Such a group is outside of this container, so the root is none of its parents.
    if group.starts_with("..") {
        return None;
    }
    let levels = Path::new(group).ancestors().filter_map(|group| {
        let file = |name| read(&Path::new(root).join(group).join(format!("memory.{name}")));
        let number = |name| file(name)?.trim().parse::<u64>().ok();
        let (limit, stat) = (number(limit)?, file("stat")?);
        let cached = ["active", "inactive"].map(|it| field(&stat, &format!("{prefix}{it}_file ")));
        let used = number(usage)?.saturating_sub(cached.into_iter().flatten().sum());
        MemoryUse::new("cgroup", Some(used), Some(limit))
    });
    levels.min_by_key(MemoryUse::room)
}

/// The number after a name at the start of a line, in bytes.
fn field(text: &str, name: &str) -> Option<u64> {
    let mut words = text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace();
    let number: u64 = words.next()?.parse().ok()?;
    number.checked_mul(if words.next() == Some("kB") { 1024 } else { 1 })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nearest(files: &[(&str, &str)]) -> (&'static str, u64, u64) {
        let usual = [
            ("/proc/meminfo", "MemTotal:  100 kB\nMemFree:  1 kB\nMemAvailable:  90 kB\n"),
            ("/proc/7/status", "VmSize:\t 9 kB\nVmData:\t 2 kB\n"),
            ("/proc/7/limits", "Max data size  unlimited  unlimited  bytes\n"),
        ];
        let find = |path: &Path| files.iter().chain(&usual).find(|it| Path::new(it.0) == path);
        let found = MemoryUse::read(7, &|path| Some(find(path)?.1.into())).unwrap();
        (found.limited_by, found.used_bytes, found.limit_bytes)
    }

    #[test]
    fn the_limit_with_the_least_room_counts() {
        assert_eq!(nearest(&[]), ("host", 10_240, 102_400));
        let limits =
            "Max data size  5000  unlimited  bytes\nMax address space  20000  20000  bytes";
        assert_eq!(nearest(&[("/proc/7/limits", limits)]), ("ulimit -d", 2048, 5000));
    }

    #[test]
    fn the_parent_of_a_cgroup_limits_it_and_cached_files_do_not_count() {
        let files = [
            ("/proc/7/cgroup", "0::/pod/member\n"),
            ("/sys/fs/cgroup/pod/member/memory.max", "max\n"),
            ("/sys/fs/cgroup/pod/memory.max", "1000\n"),
            ("/sys/fs/cgroup/pod/memory.current", "990\n"),
            ("/sys/fs/cgroup/pod/memory.stat", "shmem 90\ninactive_file 500\nactive_file 200\n"),
        ];
        assert_eq!(nearest(&files), ("cgroup", 290, 1000));
    }

    #[test]
    fn a_container_with_the_first_version_of_cgroups_has_its_group_as_the_root() {
        let files = [
            ("/proc/7/cgroup", "5:cpu,cpuacct:/\n4:memory:/docker/abc\n0::/\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "1000\n"),
            ("/sys/fs/cgroup/memory/memory.usage_in_bytes", "600\n"),
            ("/sys/fs/cgroup/memory/memory.stat", "active_file 1\ntotal_active_file 100\n"),
        ];
        assert_eq!(nearest(&files), ("cgroup", 500, 1000));
    }
}
