//! [`RevocationsFile`]: keeps revocations across a restart with an older key file.

use std::io;
use std::path::PathBuf;

use runtime::files::{Files, SyncKind, write_all_at};
use security::{FILE_LENGTH_MAX, Revocations};

pub(super) struct RevocationsFile {
    pub(super) path: PathBuf,
    /// How many keys the file has.
    count: usize,
}

impl RevocationsFile {
    /// Adds the keys of the file, if it exists, to `known`.
    pub(super) fn load(
        files: &dyn Files,
        path: PathBuf,
        known: &mut Revocations,
    ) -> io::Result<Self> {
        let stored = match files.read_start(&path, FILE_LENGTH_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Revocations::default(),
            bytes => Revocations::parse(&bytes?),
        };
        known.merge(&stored);
        Ok(Self { path, count: stored.count() })
    }

    /// Replaces the file if more keys are known. A crash leaves the earlier file or the new one.
    pub(super) fn store(&mut self, files: &dyn Files, known: &Revocations) -> io::Result<()> {
        if known.count() == self.count {
            return Ok(());
        }
        let temporary = self.path.with_extension("new");
        files.entry(&temporary)?.map_or(Ok(()), |_| files.remove(&temporary))?;
        let file = files.create(&temporary)?;
        write_all_at(&*file, known.to_text().as_bytes(), 0)?;
        file.sync(SyncKind::All)?;
        files.rename(&temporary, &self.path)?;
        let directory = self.path.parent().filter(|it| !it.as_os_str().is_empty());
        files.sync_directory(directory.unwrap_or_else(|| ".".as_ref()))?;
        self.count = known.count();
        Ok(())
    }
}
