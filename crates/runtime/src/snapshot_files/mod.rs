//! Keeps the immutable files that belong to a snapshot: writes, scrubs, repairs, copies and deletes
//! them (docs/internals/feed.md). Members, standbys and backups use the same code. It knows no
//! service and no transport: its caller passes requests and pieces on.
//!
//! A [`Shelf`] has the files of tables, and a [`Keeper`] those of a feed:
//!
//! ```text
//! list of a snapshot, new files --> chain --what is lacking--> search <--pieces-- sources
//!                                     ^                          |
//!                             listing, scrub <-- disk <-- writer-+
//! ```

mod chain;
mod disk;
mod download;
mod events;
mod keeper;
mod offline;
mod search;
mod shelf;
mod writer;

pub use chain::{Lack, Retention};
pub use disk::{FILE_LENGTH_MAX, Stored, Task};
pub use download::Wanted;
pub use events::{Chunk, Content};
pub use keeper::{Keeper, Place, Summary};
pub use offline::{Verified, put_back, put_back_some, verify};
pub use shelf::{Shelf, check_table_file, copy_table_file};
pub use writer::Failure;
