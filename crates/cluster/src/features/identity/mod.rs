//! Keeps the identity of the log (docs/operating/log-identity.md) while the member runs, and asks
//! other members for theirs.

mod feature;
mod query;

pub use crate::files::identity::{FILE_NAME, check_archive, keep_log, read};
pub(super) use feature::IdentityKeeper;
pub use query::IdentityQuery;
