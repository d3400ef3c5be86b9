//! `node-state.dat`: the highest term in which this member voted, was a candidate or followed a
//! leader.
//!
//! The file is synced before a vote is sent, so that the member cannot vote twice in a term after a
//! restart. The record lies within one sector of the disk, so that a crash leaves either the old or
//! the new term.

use std::io;
use std::path::Path;
use std::sync::Arc;

use consensus::LeadershipTermId;
use runtime::files::{File, Files, SyncKind, write_all_at};
use runtime::wal::{ForeignChange, WalError, WalFile};
use wire::cluster::node_state::{
    CANDIDATE_TERM_ID_OFFSET, CandidateTerm, FILE_LENGTH, FILE_NAME, LOG_POSITION_OFFSET,
    TIMESTAMP_OFFSET, encode, find,
};
use wire::position::Position;

/// The open file.
pub struct NodeState {
    file: WalFile,
    candidate_term: LeadershipTermId,
    is_new: bool,
}

/// Why the file cannot be used. The node must not start, because it might vote twice in a term.
#[derive(Debug, thiserror::Error)]
pub enum NodeStateError {
    /// An I/O error.
    #[error("node-state.dat: {0}")]
    Io(#[from] io::Error),
    /// The file does not match its write-ahead log: see [`WalError`].
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The content is not valid.
    #[error("node-state.dat is damaged: {0}")]
    Damaged(wire::bytes::DecodeError),
}

/// Name of a new file while it is written, so that a crash cannot leave an incomplete
/// `node-state.dat`.
const NEW_FILE_NAME: &str = "node-state.dat.new";
/// The highest plausible increase of the term while other software, such as Aeron, uses this
/// member's directory. At one ballot per second, this increase takes more than a century.
const TERM_INCREASE_MAX: i64 = 1 << 32;

impl NodeState {
    /// Reads the file of a cluster directory, or creates one without a vote. With `has_wal`, later
    /// changes go through a write-ahead log. Otherwise an existing write-ahead log is removed.
    ///
    /// Also returns a message for each problem of the file or its write-ahead log. A new file is
    /// durable when this function returns. Blocks.
    ///
    /// # Errors
    /// See [`NodeStateError`].
    pub fn open(
        files: &Arc<dyn Files>,
        directory: &Path,
        has_wal: bool,
    ) -> Result<(Self, Vec<String>), NodeStateError> {
        let path = directory.join(FILE_NAME);
        let mut findings = Vec::new();
        // This check also runs if `has_wal` is false, because an earlier start may have written a
        // write-ahead log. If that log exists without the file, the file with the vote was lost.
        WalFile::expect_not_lost(&**files, &path)?;
        if !has_wal {
            findings = WalFile::restore_and_remove_log_with(files, &path, check_foreign_change)?;
        }
        let is_new = files.entry(&path)?.is_none();
        if is_new {
            create(&**files, directory)?;
        }
        let mut file = WalFile::open(files, &path)?;
        if has_wal {
            findings = file.open_log_with(check_foreign_change)?;
        }
        let bytes = file.content()?;
        let record = find(&bytes).map_err(NodeStateError::Damaged)?;
        let candidate_term = LeadershipTermId(record.candidate.candidate_term_id);
        Ok((Self { file, candidate_term, is_new }, findings))
    }

    /// Whether [`NodeState::open`] created the file.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// The highest term in which the member voted, was a candidate or followed a leader; -1 if
    /// there was none.
    #[must_use]
    pub fn candidate_term(&self) -> LeadershipTermId {
        self.candidate_term
    }

    /// The file, for the caller to sync.
    #[must_use]
    pub fn file(&self) -> &Arc<dyn File> {
        self.file.file()
    }

    pub(crate) fn wal_file(&mut self) -> &mut WalFile {
        &mut self.file
    }

    /// Makes the stored term durable. Blocks.
    ///
    /// # Errors
    /// An I/O error: the vote must not be sent.
    pub fn settle(&mut self) -> io::Result<()> {
        self.file.settle()
    }

    /// Writes a new highest term, which is not durable yet.
    ///
    /// # Errors
    /// An I/O error: the vote must not be sent.
    pub fn store(
        &mut self,
        term: LeadershipTermId,
        log_position: Position,
        epoch_millis: i64,
    ) -> io::Result<()> {
        // The term is written last. So a process that maps the file and sees the new term also sees
        // the other new fields.
        for (value, offset) in [
            (log_position.0, LOG_POSITION_OFFSET),
            (epoch_millis, TIMESTAMP_OFFSET),
            (term.0, CANDIDATE_TERM_ID_OFFSET),
        ] {
            self.file.write(&value.to_le_bytes(), offset as u64)?;
        }
        self.candidate_term = term;
        Ok(())
    }
}

/// Decides whether to use a file that other software has changed. `logged` is the content that this
/// member wrote last, from the write-ahead log. Aeron's consensus module only raises the term.
fn check_foreign_change(changed: &[u8], logged: &[u8]) -> ForeignChange {
    let Ok(known) = find(logged) else { return ForeignChange::Keep };
    let known_term = known.candidate.candidate_term_id;
    let corruption = match find(changed).map(|it| it.candidate.candidate_term_id) {
        Ok(term) if (known_term..=known_term.saturating_add(TERM_INCREASE_MAX)).contains(&term) => {
            return ForeignChange::Keep;
        }
        Ok(term) => format!("{FILE_NAME} is damaged: term {term} cannot follow term {known_term}"),
        Err(error) => NodeStateError::Damaged(error).to_string(),
    };
    // Each vote also writes the time. If the file still has the time of the logged vote, there was
    // no later vote that could be lost.
    let time = |file: &[u8]| file.get(TIMESTAMP_OFFSET..)?.first_chunk::<8>().copied();
    if time(changed).is_some() && time(changed) == time(logged) {
        ForeignChange::Restore(corruption)
    } else {
        ForeignChange::Refuse(corruption)
    }
}

fn create(files: &dyn Files, directory: &Path) -> Result<(), NodeStateError> {
    let new_path = directory.join(NEW_FILE_NAME);
    if files.entry(&new_path)?.is_some() {
        files.remove(&new_path)?;
    }
    let file = files.create(&new_path)?;
    file.set_length(FILE_LENGTH as u64)?;
    let no_vote = CandidateTerm { candidate_term_id: -1, timestamp: 0, log_position: 0 };
    let mut bytes = [0; 64];
    let length = encode(&no_vote, &mut bytes).map_err(io::Error::other)?;
    write_all_at(&*file, &bytes[..length], 0)?;
    file.sync(SyncKind::All)?;
    files.rename(&new_path, &directory.join(FILE_NAME))?;
    files.sync_directory(directory)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{directory, ports};
    use runtime::Nanos;
    use runtime::files::read_exact_at;

    fn open(files: &Arc<dyn Files>, path: &Path) -> Result<NodeState, NodeStateError> {
        NodeState::open(files, path, false).map(|(state, _)| state)
    }

    #[test]
    fn a_new_file_has_no_vote() {
        let (files, path) = directory();
        let state = open(&files, &path).unwrap();
        assert!(state.is_new());
        assert_eq!(state.candidate_term(), LeadershipTermId(-1));
        assert_eq!(state.file().length().unwrap(), FILE_LENGTH as u64);
        assert!(!open(&files, &path).unwrap().is_new());
    }

    #[test]
    fn a_term_is_read_back() {
        let (files, path) = directory();
        let mut state = open(&files, &path).unwrap();
        state.store(LeadershipTermId(7), Position(96), 5).unwrap();
        let state = open(&files, &path).unwrap();
        assert_eq!(state.candidate_term(), LeadershipTermId(7));
        let mut bytes = vec![0; 64];
        read_exact_at(&**state.file(), &mut bytes, 0).unwrap();
        let candidate = find(&bytes).unwrap().candidate;
        let stored = CandidateTerm { candidate_term_id: 7, timestamp: 5, log_position: 96 };
        assert_eq!(candidate, stored);
    }

    #[test]
    fn a_write_ahead_log_restores_a_corrupt_or_outdated_file_but_not_a_missing_one() {
        let (files, path) = directory();
        let open_with_wal = || NodeState::open(&files, &path, true);
        let (mut state, _) = open_with_wal().unwrap();
        state.store(LeadershipTermId(7), Position(96), 5).unwrap();
        state.settle().unwrap();
        drop(state);
        for damage in [&[0xff][..], &[0; 64], &3_i64.to_le_bytes()] {
            let file = files.open(&path.join(FILE_NAME)).unwrap();
            write_all_at(&*file, damage, CANDIDATE_TERM_ID_OFFSET as u64).unwrap();
            let (state, findings) = open_with_wal().unwrap();
            assert_eq!(state.candidate_term(), LeadershipTermId(7));
            assert!(findings[0].contains("restored"), "{findings:?}");
        }
        files.remove(&path.join(FILE_NAME)).unwrap();
        for has_wal in [false, true] {
            let error = NodeState::open(&files, &path, has_wal).err().unwrap().to_string();
            assert!(error.contains("node-state.dat is missing"), "{error}");
        }
    }

    /// Stores a vote for term 7. Then writes `bytes` to the file as other software does, and opens
    /// the file again, with or without its write-ahead log.
    fn open_after_change(
        bytes: &[u8],
        offset: usize,
        has_wal: bool,
    ) -> Result<NodeState, NodeStateError> {
        let (mut world, ports) = ports();
        let path = Path::new("/cluster");
        ports.files.create_directory(path).unwrap();
        let (mut state, _) = NodeState::open(&ports.files, path, true).unwrap();
        state.store(LeadershipTermId(7), Position(96), 5).unwrap();
        state.settle().unwrap();
        drop(state);
        // Advances the clock. The write-ahead log stores the modification time of the file, and
        // only a file that was modified later counts as changed by other software. With the same
        // time, the file would count as corrupt.
        world.run_for(Nanos::from_secs(60));
        let file = ports.files.open(&path.join(FILE_NAME)).unwrap();
        write_all_at(&*file, bytes, offset as u64).unwrap();
        NodeState::open(&ports.files, path, has_wal).map(|(state, _)| state)
    }

    #[test]
    fn other_software_can_raise_the_term_but_cannot_lower_or_corrupt_it() {
        for has_wal in [true, false] {
            let term_after = |bytes: &[u8], offset| {
                open_after_change(bytes, offset, has_wal).map(|state| state.candidate_term().0)
            };
            let term_offset = CANDIDATE_TERM_ID_OFFSET;
            assert_eq!(term_after(&9_i64.to_le_bytes(), term_offset).unwrap(), 9);
            // The time of the last vote is unchanged, so no later vote can be lost: the file is
            // restored.
            assert_eq!(term_after(&3_i64.to_le_bytes(), term_offset).unwrap(), 7);
            assert_eq!(term_after(&[0x5a; 8], term_offset).unwrap(), 7);
            assert_eq!(term_after(&[0x5a; 20], 0).unwrap(), 7);
            // This also overwrites the time.
            let refused = term_after(&[0; 64], 0).unwrap_err().to_string();
            assert!(refused.contains("node-state.dat is damaged"), "a vote may be lost: {refused}");
        }
    }

    #[test]
    fn an_incomplete_new_file_is_created_again() {
        let (files, path) = directory();
        files.create(&path.join(NEW_FILE_NAME)).unwrap();
        assert!(open(&files, &path).unwrap().is_new());
    }

    #[test]
    fn a_damaged_file_is_refused() {
        let (files, path) = directory();
        let state = open(&files, &path).unwrap();
        write_all_at(&**state.file(), &[0; 64], 0).unwrap();
        assert!(matches!(open(&files, &path), Err(NodeStateError::Damaged(_))));
        let short = files.open(&path.join(FILE_NAME)).unwrap();
        short.set_length(3).unwrap();
        assert!(open(&files, &path).is_err());
    }
}
