//! Layer 7 of ARCHITECTURE.md: keeps the files of a backup's copy in an object store.
//!
//! The caller describes the files as an [`Image`], and an [`Uploader`] stores what is new. A
//! [`History`] lists the stored backups of one log, and downloads them. This crate does not know
//! what the files contain. docs/operating/s3.md describes its use by `coracle backup`.
//!
//! ```text
//! HISTORY/objects/SHA256-WRITER      a piece of a file, or a list of files
//! HISTORY/manifests/RANGE_..._SHA256 one backup: the pieces of its files. Written last
//! HISTORY/garbage/SHA256             objects that no manifest named at the time of this list
//! HISTORY/probe                      shows that the store works, and what time it has
//! ```
//!
//! A name has the checksum of its content. So a write never changes an object, and nothing depends
//! on conditional writes, multipart uploads, ETags or the order of a listing. All functions block.

#![forbid(unsafe_code)]

mod address;
#[cfg(feature = "client")]
mod client;
mod history;
mod image;
mod manifest;
mod retention;
mod store;
#[cfg(test)]
mod tests;
mod upload;

use std::io;
use std::path::{Path, PathBuf};

pub use address::Address;
#[cfg(feature = "client")]
pub use client::{Client, ClientOptions};
pub use history::{History, Target};
pub use image::{Image, Patch, SourceFile};
pub use manifest::{Backup, Point};
pub use retention::{Keep, Pruned, Retention};
pub use store::{Entry, Store};
pub use upload::Uploader;

/// Why an operation has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An address, an option or the credentials are missing or invalid.
    #[error("{0}")]
    Options(String),
    /// A request has failed.
    #[error("{0}")]
    Store(String),
    /// An object is missing or archived, or does not have the checksum in its name.
    #[error("{0}")]
    Damaged(String),
    /// No backup has the requested point, or the request could mean several histories.
    #[error("{0}")]
    NoBackup(String),
    /// The store or the files have changed meanwhile. A second attempt starts from the new state.
    #[error("{0}")]
    Changed(String),
    /// A local file cannot be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io { path: path.to_path_buf(), source }
}
