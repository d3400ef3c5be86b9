//! `log-loss.dat` describes the part of the log that this member has lost and not yet recovered.
//! Such a loss occurs if the recording of the log is corrupt. Rules H1 to H4 in docs/election.md
//! say how the member recovers the lost part.
//!
//! ```text
//! 0                     8              16                     24       32
//! +---------------------+--------------+----------------------+--------+---------------------+
//! | cut: position i64,  | term: i64    | acknowledged:        | zeros  | bytes 0 to 31 with   |
//! | -1 once truncated   |              | position i64         |        | all bits inverted    |
//! +---------------------+--------------+----------------------+--------+---------------------+
//! ```
//!
//! `cut` is where the log has to be truncated. `term` is the last leadership term of the log before
//! the loss, and `acknowledged` is the position at which that log ended.
//!
//! While the file exists, the member neither votes nor becomes a candidate. The file is durable
//! before the log is truncated.
//!
//! If the inverted copy does not match, a write was torn or the file is corrupt. Then all messages
//! that this member may have acknowledged count as lost.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use consensus::{LeadershipTermId, Loss};
use runtime::files::{File, Files, SyncKind, read_exact_at, write_all_at};
use wire::position::Position;

/// Name of the file in the cluster directory.
pub const FILE_NAME: &str = "log-loss.dat";
/// Length in bytes of the fields, and of their inverted copy.
const FIELDS_LENGTH: usize = 32;

/// The file, which may be missing.
pub struct LossFile {
    files: Arc<dyn Files>,
    path: PathBuf,
}

impl LossFile {
    /// The file of a cluster directory.
    #[must_use]
    pub fn new(files: &Arc<dyn Files>, directory: &Path) -> Self {
        Self { files: files.clone(), path: directory.join(FILE_NAME) }
    }

    /// The path of the file, whether it exists or not.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the loss; `None` if there is no file. `newest_term` is the newest leadership term that
    /// this member knows. If the file is corrupt, the log of all terms up to `newest_term` counts
    /// as lost.
    ///
    /// # Errors
    /// An I/O error.
    pub fn read(&self, newest_term: LeadershipTermId) -> io::Result<Option<Loss>> {
        if self.files.entry(&self.path)?.is_none() {
            return Ok(None);
        }
        let file = self.files.open(&self.path)?;
        // The result if this file is corrupt. The position for the truncation is then unknown, so
        // `cut` is `None`. If the log is not truncated yet, the archive detects the corruption of
        // the log again.
        let total_loss = Loss { cut: None, term: newest_term, acknowledged: Position(i64::MAX) };
        let mut bytes = [0; 2 * FIELDS_LENGTH];
        if file.length()? < bytes.len() as u64 {
            return Ok(Some(total_loss));
        }
        read_exact_at(&*file, &mut bytes, 0)?;
        Ok(Some(decode(&bytes).unwrap_or(total_loss)))
    }

    /// Writes the loss, and returns the file. The loss is durable only after the caller has synced
    /// the file and its directory.
    ///
    /// # Errors
    /// An I/O error: the log must not be truncated.
    pub fn write(&self, loss: &Loss) -> io::Result<Arc<dyn File>> {
        let file = match self.files.entry(&self.path)? {
            Some(_) => self.files.open(&self.path)?,
            None => self.files.create(&self.path)?,
        };
        write_all_at(&*file, &encode(loss), 0)?;
        Ok(file)
    }

    /// Writes the loss and makes it durable. Blocks.
    ///
    /// # Errors
    /// An I/O error: the log must not be truncated.
    pub fn store(&self, loss: &Loss) -> io::Result<()> {
        self.write(loss)?.sync(SyncKind::All)?;
        self.path.parent().map_or(Ok(()), |directory| self.files.sync_directory(directory))
    }
}

fn encode(loss: &Loss) -> [u8; 2 * FIELDS_LENGTH] {
    let mut bytes = [0; 2 * FIELDS_LENGTH];
    let fields = [loss.cut.map_or(-1, |it| it.0), loss.term.0, loss.acknowledged.0];
    for (target, field) in bytes.chunks_exact_mut(8).zip(fields) {
        target.copy_from_slice(&field.to_le_bytes());
    }
    let (first, second) = bytes.split_at_mut(FIELDS_LENGTH);
    second.iter_mut().zip(first).for_each(|(target, byte)| *target = !*byte);
    bytes
}

fn decode(bytes: &[u8; 2 * FIELDS_LENGTH]) -> Option<Loss> {
    let (first, second) = bytes.split_at(FIELDS_LENGTH);
    if first.iter().zip(second).any(|(byte, other)| *byte != !*other) {
        return None;
    }
    let mut fields = first.as_chunks::<8>().0.iter().map(|it| i64::from_le_bytes(*it));
    let (cut, term, acknowledged) = (fields.next()?, fields.next()?, fields.next()?);
    let cut = (cut >= 0).then_some(Position(cut));
    Some(Loss { cut, term: LeadershipTermId(term), acknowledged: Position(acknowledged) })
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use sim::World;

    use super::*;

    #[test]
    fn a_loss_is_read_back_and_a_corrupt_file_counts_as_the_largest_loss() {
        let mut world = World::new(3);
        let host = world.add_host("node", &[IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1))]);
        let process = world.spawn(host, |_| Vec::new());
        let files = world.ports(process).files;
        files.create_directory(Path::new("/cluster")).unwrap();
        let file = LossFile::new(&files, Path::new("/cluster"));
        let newest_term = LeadershipTermId(9);
        assert_eq!(file.read(newest_term).unwrap(), None);
        let term = LeadershipTermId(4);
        for cut in [Some(Position(64)), None] {
            let loss = Loss { cut, term, acknowledged: Position(4_096) };
            file.store(&loss).unwrap();
            assert_eq!(file.read(newest_term).unwrap(), Some(loss));
        }
        let raw_file = files.open(file.path()).unwrap();
        // Changes a byte of `term`, but not its inverted copy.
        write_all_at(&*raw_file, &[1], 9).unwrap();
        let total_loss = Loss { cut: None, term: newest_term, acknowledged: Position(i64::MAX) };
        assert_eq!(file.read(newest_term).unwrap(), Some(total_loss));
        raw_file.set_length(5).unwrap();
        assert_eq!(file.read(newest_term).unwrap(), Some(total_loss));
    }
}
