//! The identity files of a member, from its start on.

use std::io;
use std::path::Path;
use std::sync::Arc;

use consensus::{IdentityState, MemberId};
use runtime::Ports;
use runtime::files::Files;

use super::{FILE_NAME, IdentityFile, Stored, fits_archive, keep_log, other_archive};
use crate::files::slot_file::SlotWriter;
use crate::options::config::Config;

/// Stores the state of a member without blocking.
pub(crate) struct IdentityStore {
    /// The state that is durable.
    state: IdentityState,
    /// The state that is being written.
    next: Option<IdentityState>,
    writer: SlotWriter,
    /// The file in the archive's directory, if the module knows that directory.
    in_archive: Option<SlotWriter>,
}

/// Completes an interrupted `coracle keep-log`. Call this before any other file of the directory is
/// read. Blocks.
pub(crate) fn complete_keep_log(files: &Arc<dyn Files>, directory: &Path) -> io::Result<()> {
    let file = IdentityFile::new(files, directory);
    file.0.settle()?;
    match file.read()? {
        Some(Stored { state: IdentityState::Established(identity), keeping: Some(member) }) => {
            keep_log::complete(files, directory, &file, (MemberId(member), identity))
        }
        _ => Ok(()),
    }
}

/// Records that a backup has written the directory, because the other files show that only until
/// the member's first start. Blocks.
pub(crate) fn mark_as_copy(files: &Arc<dyn Files>, directory: &Path) -> io::Result<()> {
    let file = IdentityFile::new(files, directory);
    let copied = file.read()?.and_then(|stored| stored.state.known());
    file.store(IdentityState::Copy(copied).into())
}

impl IdentityStore {
    /// Reads the files. A directory without a log loses its identity. Also returns a text for the
    /// error log if the file is corrupt. Blocks.
    ///
    /// # Errors
    /// An I/O error, or the archive belongs to another log.
    pub(crate) fn open(
        ports: &Ports,
        config: &Config,
        has_log: bool,
    ) -> io::Result<(Self, Option<String>)> {
        let file = IdentityFile::new(&ports.files, &config.member.directory);
        if !has_log {
            file.0.remove()?;
        }
        let stored = file.read()?;
        let finding = (stored.is_none() && file.0.exists()?).then(|| {
            format!("{FILE_NAME} was corrupt: this member takes the identity of its cluster's log")
        });
        let state = stored.map(|stored| stored.state).unwrap_or_default();
        let in_archive = open_in_archive(ports, config, state)?;
        Ok((
            Self { state, next: None, writer: SlotWriter::new(file.0, ports), in_archive },
            finding,
        ))
    }

    pub(crate) const fn state(&self) -> IdentityState {
        self.state
    }

    pub(crate) const fn is_writing(&self) -> bool {
        self.next.is_some()
    }

    /// Later calls of [`Self::poll`] make `state` durable. No write may be under way.
    pub(crate) fn store(&mut self, state: IdentityState) -> io::Result<()> {
        self.writer.store(Stored::from(state).encode()?);
        self.next = Some(state);
        self.poll()
    }

    /// # Errors
    /// A write or a sync has failed.
    pub(crate) fn poll(&mut self) -> io::Result<()> {
        if self.writer.poll()?
            && let Some(state) = self.next.take()
        {
            self.state = state;
            if let Some(in_archive) = &mut self.in_archive
                && state.established().is_some()
            {
                in_archive.store(Stored::from(state).encode()?);
            }
        }
        self.in_archive.as_mut().map_or(Ok(()), |in_archive| in_archive.poll().map(drop))
    }
}

/// Compares the file in the archive's directory with `state`, and brings it up to date.
fn open_in_archive(
    ports: &Ports,
    config: &Config,
    state: IdentityState,
) -> io::Result<Option<SlotWriter>> {
    let Some(archive) = config.archive_storage.as_ref().map(|storage| &storage.path) else {
        return Ok(None);
    };
    if ports.files.entry(archive)?.is_none() {
        return Ok(None);
    }
    let name = format!("cluster-{}-{FILE_NAME}", config.member.cluster_id);
    let file = IdentityFile::named(&ports.files, archive, &name);
    file.0.settle()?;
    let found = file.read()?.and_then(|stored| stored.state.established());
    if let Some((own, found)) = state.known().zip(found)
        && !fits_archive(own, found)
    {
        return Err(other_archive(own, found, archive));
    }
    match state.established() {
        // The directory may get another identity than the one that the archive had before.
        None => file.0.remove()?,
        own if own != found => file.store(state.into())?,
        Some(_) => {}
    }
    Ok(Some(SlotWriter::new(file.0, ports)))
}

#[cfg(test)]
mod tests {
    use consensus::LogIdentity;
    use runtime::Nanos;

    use super::*;
    use crate::files::identity::check_archive;
    use crate::options::config::StorageLimit;
    use crate::testing;

    #[test]
    fn an_archive_of_another_log_is_refused_unless_the_directory_is_empty() {
        let (mut world, ports) = testing::ports();
        let config = |directory: &str, archive: &str| {
            let mut config = testing::config();
            config.member.directory = directory.into();
            config.archive_storage = Some(StorageLimit { path: archive.into(), threshold: 0 });
            config
        };
        for (directory, archive, id) in [("/c1", "/a1", 0xaa), ("/c2", "/a2", 0xbb)] {
            ports.files.create_directory(Path::new(directory)).unwrap();
            ports.files.create_directory(Path::new(archive)).unwrap();
            let (mut store, _) =
                IdentityStore::open(&ports, &config(directory, archive), true).unwrap();
            store.store(IdentityState::Established(LogIdentity::new(id))).unwrap();
            assert_eq!(store.state(), IdentityState::None, "not durable yet");
            // Each of the two files has two slots.
            for _ in 0..4 {
                world.run_for(Nanos::from_secs(1));
                store.poll().unwrap();
            }
        }
        let open = |archive, has_log| IdentityStore::open(&ports, &config("/c1", archive), has_log);
        assert_eq!(
            open("/a1", true).unwrap().0.state().established(),
            Some(LogIdentity::new(0xaa))
        );
        let text = open("/a2", true).err().unwrap().to_string();
        assert!(text.contains("00aa") && text.contains("00bb") && text.contains("/a2"), "{text}");
        let check = |archive| check_archive(&ports.files, Path::new("/c1"), Path::new(archive));
        assert!(check("/a1").is_ok() && check("/a2").is_err());
        assert_eq!(open("/a2", false).unwrap().0.state(), IdentityState::None);
    }
}
