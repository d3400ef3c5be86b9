//! Finds and copies the snapshots of another member. Backups, joins from a snapshot and members
//! that copy a follower's snapshot all use this.

mod copies;
mod error;
mod query;
mod source;
mod source_archive;

pub(crate) use copies::SnapshotCopies;
pub(crate) use error::BackupError;
pub(crate) use query::Query;
pub(crate) use source::{Snapshot, Source, SourceError};
pub(crate) use source_archive::SourceArchive;
