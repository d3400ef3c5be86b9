//! The messages and files of an archive.
//!
//! The messages have schema 101 version 14. Aeron 1.51 has version 13, in which the fields of these
//! messages are the same.
//!
//! | module | direction | stream id |
//! |---|---|---|
//! | [`request`] | client to archive | 10 |
//! | [`response`] | archive to client | 20, or as requested by the client |
//! | [`event`] | archive to all subscribers | 30 |
//!
//! [`catalog`], [`segment`] and [`mark`] describe the files. [`corruption`] describes a counter of
//! Coracle, and [`repair`] its messages about holes. Unknown ids, positions, lengths and times are
//! encoded as -1, not as the null value of SBE (docs/internals/archive-protocol.md).

pub mod catalog;
pub mod corruption;
pub mod event;
pub mod mark;
pub mod repair;
pub mod request;
pub mod response;
pub mod segment;

use crate::bytes::SemanticVersion;
use crate::open_enum::open_enum;

/// Version of the control protocol. Client and archive need the same major part.
pub const CONTROL_PROTOCOL_VERSION: SemanticVersion = SemanticVersion::new(1, 12, 0);
/// First version of the control protocol with [`ArchiveIdRequest`](request::ArchiveIdRequest).
pub const CONTROL_PROTOCOL_VERSION_WITH_ARCHIVE_ID: SemanticVersion =
    SemanticVersion::new(1, 11, 0);
/// Version of the archive's files. An archive opens only files with the same major part.
pub const STORAGE_VERSION: SemanticVersion = SemanticVersion::new(3, 1, 0);

open_enum! {
    /// The driver of the publication that is recorded.
    pub enum SourceLocation {
        /// The archive's driver. The archive subscribes to the publication by IPC or as a spy.
        Local = 0,
        /// Another driver. The archive receives the publication over the network.
        Remote = 1,
    }
}
