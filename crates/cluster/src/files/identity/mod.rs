//! `log-identity.dat`: the identity of the log in a cluster directory
//! (docs/operating/log-identity.md).
//!
//! The file has two slots (docs/internals/small-files.md), each with an [`IdentityReport`]. A node
//! keeps a second file of this format in the directory of its archive, to notice an archive of
//! another log. The decisions are those of [`consensus::next_identity`] and
//! [`consensus::excluded_members`].

mod copy;
mod keep_log;
pub(crate) mod report;
mod store;

use std::io;
use std::path::Path;
use std::sync::Arc;

use consensus::{IdentityState, LogIdentity, SourceIdentity};
use runtime::files::Files;
pub(crate) use wire::cluster::identity::QUERY_VERSION;
use wire::cluster::identity::{IdentityReport, IdentityStage};
use wire::message::Message as _;

use crate::files::slot_file::{Layout, SlotFile};
pub(crate) use copy::CopyIdentity;
pub use keep_log::keep_log;
pub(crate) use store::{IdentityStore, complete_keep_log, mark_as_copy};

/// Name of the file in the cluster directory.
pub const FILE_NAME: &str = "log-identity.dat";

/// Why a backup or a standby must not copy from a member.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SourceRefusal {
    #[error(
        "the cluster has {cluster}, but this copy has {copied}: the copy is kept, and nothing is \
         copied. If the cluster has lost its log, restore it from this copy. To copy the cluster's \
         log, begin with an empty directory (docs/operating/log-identity.md)"
    )]
    OtherLog { copied: LogIdentity, cluster: LogIdentity },
    #[error("this copy has {copied}, and the member does not know the identity of its own log yet")]
    Pending { copied: LogIdentity },
}

/// The identity of the log in the directory of a member, a backup or a standby; `None` if it has
/// none yet. Changes no file.
///
/// # Errors
/// An I/O error.
pub fn read(files: &Arc<dyn Files>, directory: &Path) -> io::Result<Option<LogIdentity>> {
    Ok(IdentityFile::new(files, directory).read()?.and_then(|stored| stored.state.known()))
}

/// Checks that the archive in the directory `archive` has the log of the cluster directory. Passes
/// if one of them has no identity. Changes no file.
///
/// # Errors
/// An I/O error, or an error that names both logs.
pub fn check_archive(files: &Arc<dyn Files>, directory: &Path, archive: &Path) -> io::Result<()> {
    let Some(own) = read(files, directory)? else { return Ok(()) };
    let mut logs = Vec::new();
    // Several clusters may share an archive.
    for entry in files.list(archive)?.iter().filter(|entry| entry.name.ends_with(FILE_NAME)) {
        let stored = IdentityFile::named(files, archive, &entry.name).read()?;
        logs.extend(stored.and_then(|stored| stored.state.established()));
    }
    match logs.first() {
        Some(other) if !logs.iter().any(|log| fits_archive(own, *log)) => {
            Err(other_archive(own, *other, archive))
        }
        _ => Ok(()),
    }
}

/// `coracle keep-log` changes only the cluster directory, so the archive may name the parent.
fn fits_archive(own: LogIdentity, in_archive: LogIdentity) -> bool {
    own.id == in_archive.id || own.is_child_of(in_archive.id)
}

fn other_archive(own: LogIdentity, in_archive: LogIdentity, archive: &Path) -> io::Error {
    io::Error::other(format!(
        "the cluster directory has {own}, but the archive in {} has {in_archive}: use the archive \
         that belongs to this directory (docs/operating/log-identity.md)",
        archive.display()
    ))
}

/// The identity that a member has appended to its response to a backup query.
pub(crate) fn of_reply(message: &[u8]) -> SourceIdentity {
    let Some(report) = IdentityReport::from_trailer(message) else {
        return SourceIdentity::Unreported;
    };
    report::state_of(&report).established().map_or(SourceIdentity::Pending, SourceIdentity::Known)
}

/// The content of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stored {
    state: IdentityState,
    /// The member on which `coracle keep-log` has begun, until all its changes are durable.
    keeping: Option<i32>,
}

impl From<IdentityState> for Stored {
    fn from(state: IdentityState) -> Self {
        Self { state, keeping: None }
    }
}

impl Stored {
    fn encode(self) -> io::Result<Vec<u8>> {
        let mut report = report::with_state(self.state);
        if let Some(member_id) = self.keeping {
            (report.stage, report.member_id) = (IdentityStage::Keeping, member_id);
        }
        report.to_bytes().map_err(io::Error::other)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let report = IdentityReport::decode(bytes).ok()?;
        if report.stage != IdentityStage::Keeping {
            return Some(report::state_of(&report).into());
        }
        let state = IdentityState::Established(report.identity()?);
        Some(Self { state, keeping: Some(report.member_id) })
    }
}

struct IdentityFile(SlotFile);

impl IdentityFile {
    fn new(files: &Arc<dyn Files>, directory: &Path) -> Self {
        Self::named(files, directory, FILE_NAME)
    }

    fn named(files: &Arc<dyn Files>, directory: &Path, name: &str) -> Self {
        Self(SlotFile::new(files, directory, name, Layout::SequenceFirst))
    }

    fn read(&self) -> io::Result<Option<Stored>> {
        self.0.read(Stored::decode)
    }

    /// Blocks.
    fn store(&self, stored: Stored) -> io::Result<()> {
        self.0.store(&stored.encode()?)
    }
}
