//! The files in the cluster directory of a member.

pub mod directory;
pub(crate) mod identity;
pub(crate) mod join_journal;
pub mod loss;
pub(crate) mod machines;
pub mod mark_file;
pub(crate) mod member_list;
pub mod membership;
pub mod node_state;
pub mod persist;
pub mod recording_log;
pub(crate) mod slot_file;
pub mod small_files;
