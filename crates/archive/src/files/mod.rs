//! The files in the directory of an archive, and their repair at the start.

pub mod catalog;
pub mod directory;
pub(crate) mod history;
pub(crate) mod inventory;
pub(crate) mod kept;
pub mod mark_file;
pub mod recovery;
pub mod segment;
pub(crate) mod unwritten;
