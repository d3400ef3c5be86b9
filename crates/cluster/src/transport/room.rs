//! Decides whether the driver's directory has room for the streams of another client
//! (docs/clients/client-streams.md).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::{CounterReader, CounterTypeId, Handle};
use runtime::elastic::SHARE;
use runtime::files::Files;

/// A session has two streams, each of which may always take its share.
const ELASTIC_SESSION_BYTES: u64 = 2 * SHARE.unsigned_abs();
/// On a disk, the two streams of a default client keep their three terms of 16 MiB.
const DISK_SESSION_BYTES: u64 = 96 << 20;
/// Aeron's default limit, below which the size of the directory does not count.
const SESSIONS_MIN: usize = 10;
/// No further client is admitted while fewer bytes are free.
const FREE_BYTES_MIN: u64 = 16 << 20;

/// The file system of the driver's directory.
#[derive(Clone)]
pub(crate) struct Room {
    files: Arc<dyn Files>,
    directory: PathBuf,
    /// The size of a file system in memory, or the space that was free on a disk at the start.
    size: u64,
    session_bytes: u64,
}

impl Room {
    pub(crate) fn new(files: &Arc<dyn Files>, directory: &Path) -> Self {
        let (size, session_bytes) = match files.memory_capacity(directory) {
            Some(capacity) => (capacity, ELASTIC_SESSION_BYTES),
            None => (files.usable_space(directory).unwrap_or(u64::MAX), DISK_SESSION_BYTES),
        };
        Self { files: Arc::clone(files), directory: directory.to_path_buf(), size, session_bytes }
    }

    /// Clients get half of the file system. The log and its replays need the other half.
    fn sessions_max(&self) -> usize {
        usize::try_from(self.size / 2 / self.session_bytes).unwrap_or(usize::MAX).max(SESSIONS_MIN)
    }

    /// Why there is no room for another client beside `count`; `None` if there is.
    pub(crate) fn refusal(&self, count: usize) -> Option<String> {
        let free = self.files.usable_space(&self.directory).unwrap_or(u64::MAX);
        let reason = if count >= self.sessions_max() {
            let (size, each) = (format_bytes(self.size), format_bytes(2 * self.session_bytes));
            format!("has {size}, and each of its {count} sessions counts as {each}")
        } else if count > 0 && free < FREE_BYTES_MIN {
            format!("has only {} free", format_bytes(free))
        } else {
            return None;
        };
        let directory = self.directory.display();
        Some(format!(
            "no room for another session: the member's file system at {directory} {reason}. Give \
             the members more shared memory"
        ))
    }
}

/// Formats bytes in the largest unit that leaves two digits or more.
pub(crate) fn format_bytes(bytes: u64) -> String {
    // 0x2800 is 10 KiB, and 0xA0_0000 is 10 MiB.
    match bytes {
        0..0x2800 => format!("{bytes} bytes"),
        0x2800..0xA0_0000 => format!("{} KiB", bytes >> 10),
        _ => format!("{} MiB", bytes >> 20),
    }
}

/// Searches for the counter that is not 0 while the driver lacks shared memory. It exists only
/// after the first shortage.
pub(crate) fn shortage_counter(handle: &Handle) -> Option<CounterReader> {
    let all = handle.counters();
    let id = all.ids().find(|&id| all.type_id(id) == Some(CounterTypeId::SPACE_SHORTAGE))?;
    all.reader(id).ok()
}

#[cfg(test)]
mod tests {
    use sim::World;

    use super::*;

    fn room(directory: &str, size: u64, used: u64) -> Room {
        let mut world = World::new(1);
        let host = world.add_host("node", &[[10, 0, 0, 1].into()]);
        world.memory_faults(host).set_space(size);
        world.disk_faults(host).set_space(size);
        let process = world.spawn_observer(host);
        let (files, directory) = (world.ports(process).files, Path::new(directory));
        files.create_directory(directory).unwrap();
        let _mapping = files.create_mapped(&directory.join("other"), used, true).unwrap();
        Room::new(&files, directory)
    }

    #[test]
    fn the_limit_follows_from_the_size_and_the_kind_of_the_file_system() {
        let memory = room("/dev/shm/driver", 256 << 20, 1);
        assert_eq!(memory.refusal(255), None);
        let refusal = memory.refusal(256).unwrap();
        assert!(
            refusal.contains("/dev/shm/driver has 256") && refusal.contains("256 sessions"),
            "{refusal}"
        );
        assert_eq!(room("/driver", 96 << 30, 1).sessions_max(), 511);
        assert_eq!(room("/driver", 256 << 20, 1).sessions_max(), 10);
    }

    #[test]
    fn a_file_system_that_others_have_filled_admits_only_the_first_client() {
        let room = room("/dev/shm/driver", 20 << 20, 5 << 20);
        assert_eq!(room.refusal(0), None);
        assert!(room.refusal(1).unwrap().contains("has only 15"));
    }
}
