//! Chooses the driver's directory: in shared memory, if there is enough of it.

use std::io;
use std::path::{Path, PathBuf};

use runtime::files::Files;

/// Where Linux mounts the file system for shared memory.
const SHARED_MEMORY: &str = "/dev/shm";

/// The driver's directory that was chosen for a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DriverDirectory {
    /// The directory.
    pub directory: PathBuf,
    /// Why the directory is on disk, which is slower; `None` if it is in shared memory.
    pub remark: Option<String>,
}

/// The path of a node's driver directory if that directory is on disk.
#[must_use]
pub fn on_disk(node: &Path) -> PathBuf {
    node.join("aeron")
}

/// The path of a node's driver directory if that directory is in shared memory. The name contains a
/// hash of `node`, so that each node has its own directory.
///
/// `node` is the absolute path of the node's directory.
#[must_use]
pub fn in_memory(node: &Path) -> PathBuf {
    let name = node.file_name().map(|name| name.to_string_lossy()).unwrap_or_default();
    // FNV-1a.
    let hash =
        node.as_os_str().as_encoded_bytes().iter().fold(0x811c_9dc5_u32, |hash, &byte| {
            (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
        });
    Path::new(SHARED_MEMORY).join(format!("coracle-{name}-{hash:08x}"))
}

/// Whether a directory is in shared memory.
pub(crate) fn is_in_memory(directory: &Path) -> bool {
    directory.parent().is_some_and(|parent| parent.starts_with(SHARED_MEMORY))
}

/// Chooses the driver's directory of a node. It is in shared memory if `bytes` bytes are free
/// there, or if an earlier run of the node has left its directory there. Otherwise it is on disk.
///
/// # Errors
/// The file system cannot be read.
pub fn choose(files: &dyn Files, node: &Path, bytes: u64) -> io::Result<DriverDirectory> {
    let shared = Path::new(SHARED_MEMORY);
    let directory = in_memory(node);
    let remark = if files.entry(shared)?.is_none() {
        format!("there is no {SHARED_MEMORY}")
    } else if has_driver(files, &directory)? {
        return Ok(DriverDirectory { directory, remark: None });
    } else {
        let usable = files.usable_space(shared)?;
        if usable >= bytes {
            return Ok(DriverDirectory { directory, remark: None });
        }
        let mib = |bytes: u64| bytes >> 20;
        format!(
            "{SHARED_MEMORY} has {} MiB free, but {} MiB may be needed",
            mib(usable),
            mib(bytes)
        )
    };
    Ok(DriverDirectory { directory: on_disk(node), remark: Some(remark) })
}

/// Finds the directory that [`choose`] has chosen for the driver of a node. Other processes on the
/// same host use this function. Before the node has started, this function returns the directory in
/// shared memory.
///
/// # Errors
/// The file system cannot be read.
pub fn find(files: &dyn Files, node: &Path) -> io::Result<PathBuf> {
    let (memory, disk) = (in_memory(node), on_disk(node));
    // If both directories have the files of a driver, those on disk are left from an earlier run:
    // `choose` always returns the directory in shared memory if it has such files.
    let is_on_disk = !has_driver(files, &memory)? && has_driver(files, &disk)?;
    Ok(if is_on_disk { disk } else { memory })
}

fn has_driver(files: &dyn Files, directory: &Path) -> io::Result<bool> {
    let entry = files.entry(&directory.join(wire::cnc::FILE_NAME)).map_err(|error| {
        let advice = match error.kind() {
            io::ErrorKind::PermissionDenied => {
                ". It belongs to another user: run as that user, or remove it if its node has ended"
            }
            _ => "",
        };
        io::Error::new(error.kind(), format!("{}: {error}{advice}", directory.display()))
    });
    Ok(entry?.is_some())
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use sim::World;

    use super::*;

    fn files() -> (World, runtime::Ports) {
        let mut world = World::new(1);
        let host = world.add_host("host", &[IpAddr::from([10, 0, 0, 1])]);
        let process = world.spawn(host, |_| Vec::new());
        let ports = world.ports(process);
        (world, ports)
    }

    #[test]
    fn each_node_has_its_own_directory_in_memory() {
        let (one, other) = (in_memory(Path::new("/a/node0")), in_memory(Path::new("/b/node0")));
        assert_ne!(one, other);
        assert!(one.starts_with(SHARED_MEMORY));
        assert_eq!(one, in_memory(Path::new("/a/node0")));
    }

    #[test]
    fn without_enough_memory_the_directory_is_on_disk_with_a_remark() {
        let (_world, ports) = files();
        let node = Path::new("/a/node0");
        let without_memory = choose(&*ports.files, node, 1).unwrap();
        assert_eq!(without_memory.directory, Path::new("/a/node0/aeron"));
        assert_eq!(without_memory.remark.unwrap(), "there is no /dev/shm");
        ports.files.create_directory(Path::new(SHARED_MEMORY)).unwrap();
        let fits = choose(&*ports.files, node, 1 << 20).unwrap();
        assert_eq!(fits, DriverDirectory { directory: in_memory(node), remark: None });
        let large = choose(&*ports.files, node, u64::MAX).unwrap();
        assert_eq!(large.directory, Path::new("/a/node0/aeron"));
        assert!(large.remark.unwrap().starts_with("/dev/shm has "));
    }

    #[test]
    fn other_processes_find_the_directory_on_disk_or_in_memory() {
        let (_world, ports) = files();
        let node = Path::new("/a/node0");
        let create_driver = |directory: &Path| {
            ports.files.create_directory(directory).unwrap();
            ports.files.create(&directory.join(wire::cnc::FILE_NAME)).unwrap();
        };
        assert_eq!(find(&*ports.files, node).unwrap(), in_memory(node));
        create_driver(&on_disk(node));
        assert_eq!(find(&*ports.files, node).unwrap(), on_disk(node));
        create_driver(&in_memory(node));
        assert_eq!(find(&*ports.files, node).unwrap(), in_memory(node));
    }

    #[test]
    fn a_restarted_node_uses_the_same_directory() {
        let (_world, ports) = files();
        let node = Path::new("/a/node0");
        let directory = in_memory(node);
        ports.files.create_directory(&directory).unwrap();
        ports.files.create(&directory.join(wire::cnc::FILE_NAME)).unwrap();
        assert_eq!(
            choose(&*ports.files, node, u64::MAX).unwrap(),
            DriverDirectory { directory, remark: None }
        );
    }
}
