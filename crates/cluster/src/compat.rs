//! The public paths of internals. Tools, tests and earlier programs use them.

#[doc(hidden)]
pub use crate::features::replacement::has_replaced;
#[doc(hidden)]
pub use crate::features::{
    FEATURE_COUNTERS, backup_server as backups, disk_space as storage, identity,
    operators::OperatorDesk,
};
#[doc(hidden)]
pub use crate::files::{
    directory, loss, mark_file, membership, node_state, persist, recording_log, small_files,
};
#[doc(hidden)]
pub use crate::log::{
    archive as log_archive, follower as log_follower, publisher as log_publisher,
};
#[doc(hidden)]
pub use crate::member::halt;
#[doc(hidden)]
pub use crate::options::channels;
#[doc(hidden)]
pub use crate::snapshots::{module_state as snapshot, recording as snapshot_archive};
#[doc(hidden)]
pub use crate::transport::{egress, ingress, peers, services, session_counters};
