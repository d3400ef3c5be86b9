//! Verifies the copy that a backup or a standby has made, and restores or repairs members from it:
//! see docs/operating/restore.md. The functions here block, and never change the copy.

mod feed;
#[cfg(feature = "s3")]
pub(crate) mod image;
mod repair;
mod restore;
mod stopped;
mod tables;

pub(crate) use host::backup::feed::FeedFiles;
pub(crate) use host::backup::{Contents, CopyError, Directories, Limit, Point, verify};
use host::backup::{Holdings, Scope, examine, io_error};

use repair::Repaired;
pub(crate) use repair::repair;
pub(crate) use restore::{Restored, restore};
pub(crate) use stopped::{NeededHole, needed_hole};
