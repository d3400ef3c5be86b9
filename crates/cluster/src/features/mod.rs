//! What a member does besides electing, replicating and serving sessions.
//!
//! A feature owns a folder, its messages, its counters and its events, and meets the consensus
//! module through [`Feature`]. To add one, add its module and its line below. Features do not call
//! each other: what one needs from another is in [`Facts`](crate::member::Facts).

pub(crate) mod backup_server;
pub mod clocks;
mod diagnosis;
pub mod disk_space;
pub(crate) mod files;
pub mod fingerprints;
pub mod identity;
mod interface;
pub(crate) mod members;
pub(crate) mod operators;
pub(crate) mod progress;
pub(crate) mod queries;
pub mod repair;
pub(crate) mod replacement;
pub mod retention;
pub mod rules;
mod snapshot_check;
pub(crate) mod snapshot_join;
mod state_hash;
pub mod statistics;
pub mod transfer;

use consensus::PeerMessage;
use runtime::{Halt, Now, Ports, Work};

use crate::files::identity::IdentityStore;
use crate::member::Member;
use crate::transport::peers::routes::Route;
use interface::{Feature, Rows, features};

/// What the start of the member passes on to the features.
pub(crate) struct Start<'a> {
    pub(crate) ports: &'a Ports,
    /// Options of a session with this member's archive.
    pub(crate) archive: archive_client::Config,
    pub(crate) identity: IdentityStore,
    pub(crate) join: snapshot_join::Progress,
    pub(crate) repair: repair::Repair,
    pub(crate) lists: members::MemberLists,
    pub(crate) replacements: replacement::ReplacementExchange,
    pub(crate) now: Now,
}

// In the order of their steps: a feature that sets a fact comes before those that read it.
features! { |member, start|
    requests: operators::Intake => default();
    statistics: statistics::Statistics => default();
    disk_space: disk_space::DiskSpace => new(start.ports);
    repair: repair::RepairFeature => new(start.repair);
    diagnosis: diagnosis::Diagnosis => new(member);
    snapshot_check: snapshot_check::SnapshotValidation => default();
    clocks: clocks::Clocks => default();
    transfer: transfer::Transfer => new(member, start.now);
    state_hash: state_hash::StateHashes => default();
    fingerprints: fingerprints::Fingerprints => new(member, start.now);
    rules: rules::Rules => new(start.ports);
    members: members::MemberLists => start(member, start.lists, start.now);
    replacement: replacement::ReplacementExchange => from(start.replacements);
    snapshot_join: snapshot_join::Join => new(member, start.ports, start.join, &start.archive);
    progress: progress::ProgressWatch => default();
    identity: identity::IdentityKeeper => new(member, start.identity, start.ports, start.now);
    backup_server: backup_server::Backups => default();
    files: files::FileRelay => default();
    retention: retention::Retention => new(member, start.ports, start.archive);
    operators: operators::Operators => new(member);
    queries: queries::Queries => new(member);
}
