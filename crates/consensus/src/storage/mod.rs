//! Decides what a member may do to its log and its snapshots, beyond appending.
//!
//! Each decision is a function from facts to actions. The agent collects the facts, and performs
//! the actions in their order, each durably before the next. A crash may come between any two. The
//! model check calls the same functions (docs/internals/model-check.md).
//!
//! | decision | function |
//! |---|---|
//! | whether to copy the leader's log | [`Replication::decide`] |
//! | how to install a snapshot of another member | [`StoredLog::install`], [`StoredLog::install_over_unusable`] |
//! | whether a running member may use a copied snapshot | [`CopiedSnapshot::is_usable`] |
//! | how far to purge | [`Purge::limits`] |

mod copy;
mod install;
mod purge;
mod replication;

pub use copy::CopiedSnapshot;
pub use install::{InstallStep, StoredLog};
pub use purge::{Purge, PurgeLimits, covered_by_quorum};
pub use replication::{LeaderLog, Replication, ReplicationVerdict};

use crate::interface::config::Rules;

/// A rule of these decisions. A test switches it off to show what fails without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageRule {
    /// The log has no gap after the newest snapshot.
    NoGap,
    /// A member records a loss before it gives up entries that it has acknowledged.
    LossBeforeInstall,
    /// A member stores the term of a snapshot before it has a record of that term.
    TermBeforeInstall,
    /// A copied snapshot lies within the committed part of the member's log.
    CopyWithinLog,
    /// A member purges only what its own snapshots cover.
    PurgeWithinOwnSnapshot,
    /// A member purges only what the snapshots of a quorum cover.
    PurgeWithinQuorum,
}

/// The rule that a test has switched off, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StorageRules(Option<StorageRule>);

impl StorageRules {
    /// All rules but this one.
    #[must_use]
    pub const fn without(rule: StorageRule) -> Self {
        Self(Some(rule))
    }

    fn has(self, rule: StorageRule) -> bool {
        !Rules::ARE_SWITCHABLE || self.0 != Some(rule)
    }
}
