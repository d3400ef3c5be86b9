//! Two files in the backup's directory: the last list of members that the backup has received from
//! the cluster, and a request to stop the backup. The process that promotes a standby reads the
//! first file and creates the second.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::Ports;
use runtime::background::{Background, Job, Outcome};
use runtime::files::{Files, SyncKind, read_exact_at, write_all_at};

use crate::options::members::{self, ClusterMember};

/// The list of members, in the format of `aeron.cluster.members`.
pub const MEMBERS_FILE_NAME: &str = "backup-members.txt";
const NEW_MEMBERS_FILE_NAME: &str = "backup-members.txt.new";
/// A running backup shuts down cleanly when this file exists.
pub const STOP_FILE_NAME: &str = "backup-stop.request";
/// At most this many bytes of the list of members are read.
const LENGTH_MAX: u64 = 64 * 1024;

/// Reads the members from the directory of a backup. Returns an empty list if the file is missing
/// or invalid.
///
/// # Errors
/// An I/O error.
pub fn read_members(files: &dyn Files, directory: &Path) -> io::Result<Vec<ClusterMember>> {
    let path = directory.join(MEMBERS_FILE_NAME);
    if files.entry(&path)?.is_none() {
        return Ok(Vec::new());
    }
    let file = files.open(&path)?;
    let mut bytes = vec![0; usize::try_from(file.length()?.min(LENGTH_MAX)).unwrap_or(0)];
    read_exact_at(&*file, &mut bytes, 0)?;
    Ok(members::parse(&String::from_utf8_lossy(&bytes)).unwrap_or_default())
}

/// Removes the list of members, because the directory is now that of a member. Blocks.
pub(crate) fn remove_member_list(files: &dyn Files, directory: &Path) -> io::Result<()> {
    let path = directory.join(MEMBERS_FILE_NAME);
    if files.entry(&path)?.is_none() {
        return Ok(());
    }
    files.remove(&path)?;
    files.sync_directory(directory)
}

/// Both files of a running backup.
pub(super) struct MemberList {
    files: Arc<dyn Files>,
    directory: PathBuf,
    pub(super) members: Vec<ClusterMember>,
    background: Box<dyn Background>,
    state: State,
    /// Whether `members` has changed since the last write began.
    has_news: bool,
}

/// How far `members` is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Stored,
    /// The list was written to a file with another name.
    SyncingFile,
    /// That file was renamed.
    SyncingDirectory,
    /// The next update writes the list again.
    Failed,
}

impl MemberList {
    /// Also removes a stop request that was meant for an earlier process.
    pub(super) fn open(ports: &Ports, directory: &Path) -> io::Result<Self> {
        let members = read_members(&*ports.files, directory)?;
        let (files, directory) = (ports.files.clone(), directory.to_path_buf());
        let background = ports.background();
        let list =
            Self { files, directory, members, background, state: State::Stored, has_news: false };
        list.remove(STOP_FILE_NAME)?;
        Ok(list)
    }

    /// The consensus endpoints that the backup asks: the configured ones, and then those of the
    /// members that were added or replaced.
    pub(super) fn endpoints<'a>(
        &'a self,
        configured: impl Iterator<Item = &'a str>,
    ) -> Vec<&'a str> {
        let mut endpoints: Vec<&str> = configured.collect();
        for member in &self.members {
            if !endpoints.contains(&member.consensus.as_str()) {
                endpoints.push(&member.consensus);
            }
        }
        endpoints
    }

    /// If the list has changed, begins to store it.
    pub(super) fn update(&mut self, members: &[ClusterMember]) -> io::Result<()> {
        self.has_news |= self.members != members || self.state == State::Failed;
        self.members = members.to_vec();
        self.write_news()
    }

    fn write_news(&mut self) -> io::Result<()> {
        if self.is_syncing() || !self.has_news {
            return Ok(());
        }
        (self.has_news, self.state) = (false, State::Failed);
        self.remove(NEW_MEMBERS_FILE_NAME)?;
        let file = self.files.create(&self.directory.join(NEW_MEMBERS_FILE_NAME))?;
        write_all_at(&*file, format!("{}\n", members::to_text(&self.members)).as_bytes(), 0)?;
        let (files, directories) = (vec![file], Vec::new());
        self.background.submit(Job::Sync { files, sync: SyncKind::All, directories });
        self.state = State::SyncingFile;
        Ok(())
    }

    pub(super) const fn is_syncing(&self) -> bool {
        matches!(self.state, State::SyncingFile | State::SyncingDirectory)
    }

    /// Continues to store the list.
    pub(super) fn poll(&mut self) -> io::Result<()> {
        let mut outcome = None;
        self.background.poll(&mut |_, ended| outcome = Some(ended));
        let Some(outcome) = outcome else { return Ok(()) };
        let state = std::mem::replace(&mut self.state, State::Failed);
        if let Outcome::Failed(error) = outcome {
            return Err(error);
        }
        if state == State::SyncingDirectory {
            self.state = State::Stored;
            return self.write_news();
        }
        let [from, to] =
            [NEW_MEMBERS_FILE_NAME, MEMBERS_FILE_NAME].map(|it| self.directory.join(it));
        self.files.rename(&from, &to)?;
        let (files, directories) = (Vec::new(), vec![self.directory.clone()]);
        self.background.submit(Job::Sync { files, sync: SyncKind::All, directories });
        self.state = State::SyncingDirectory;
        Ok(())
    }

    pub(super) fn is_stop_requested(&self) -> bool {
        self.files.entry(&self.directory.join(STOP_FILE_NAME)).is_ok_and(|entry| entry.is_some())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.directory.join(name);
        self.files.entry(&path)?.map_or(Ok(()), |_| self.files.remove(&path))
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use sim::World;

    use super::*;

    #[test]
    fn the_list_is_written_again_after_a_failed_write() {
        let mut world = World::new(1);
        let host = world.add_host("backup", &[IpAddr::from([10, 0, 0, 1])]);
        let process = world.spawn(host, |_| Vec::new());
        let (ports, directory) = (world.ports(process), Path::new("/backup"));
        let files = &ports.files;
        files.create_directory(directory).unwrap();
        let members = members::parse("0,a:1,a:2,a:3,a:4,a:5").unwrap();
        let mut list = MemberList::open(&ports, directory).unwrap();
        world.disk_faults(host).fail_writes(1);
        assert!(list.update(&members).is_err());
        list.update(&members).unwrap();
        assert!(list.is_syncing(), "the update has waited for the disk");
        for _ in 0..100 {
            world.run_for(runtime::Nanos::from_millis(10));
            list.poll().unwrap();
        }
        assert!(!list.is_syncing());
        assert_eq!(read_members(&**files, directory).unwrap(), members);
    }
}
