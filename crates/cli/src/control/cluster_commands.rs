//! `coracle cluster`: the commands of Aeron's `ClusterTool`. docs/reference/tools.md lists them,
//! with their JSON objects and exit codes.
//!
//! Commands that write to `recording.log` hold the lock of the cluster directory. The other
//! commands write to no files, but some of them make running members change `recording.log`:
//! `snapshot` and `shutdown` add a snapshot, and `validate-recording-log` marks missing ones as
//! invalid.

mod files;
mod live;
mod snapshot;
#[cfg(test)]
mod tests;
pub(crate) mod transfer;

use std::path::Path;

use cluster::directory::LOCK_FILE_NAME;
use consensus::Toggle;
use os::files::OsFiles;
use runtime::config::Setting as _;
use runtime::files::{FileLock, Files as _};
use runtime::{Nanos, Now};

use crate::inspect::member::{LIVENESS_TIMEOUT_MS, Member, MemberSelector};
use crate::terminal::output::Report;
use crate::{Failure, control};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Print one JSON object instead of text.
    #[arg(long, global = true)]
    json: bool,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Print the state of the member: role, term, positions, snapshots and errors.
    Describe {
        #[command(flatten)]
        member: MemberSelector,
    },
    /// Print the process id of the member.
    Pid {
        #[command(flatten)]
        member: MemberSelector,
    },
    /// Print from which snapshot and log the member starts.
    RecoveryPlan {
        #[command(flatten)]
        member: MemberSelector,
        /// Number of services.
        #[arg(default_value_t = 1)]
        services: u8,
    },
    /// Print the entries of recording.log.
    RecordingLog {
        #[command(flatten)]
        member: MemberSelector,
    },
    /// Sort the entries of recording.log by their terms.
    SortRecordingLog {
        #[command(flatten)]
        member: MemberSelector,
    },
    /// Replace recording.log, so that a new log begins with the newest snapshot. Keeps the old file
    /// as recording.log.bak.
    SeedRecordingLogFromSnapshot {
        #[command(flatten)]
        member: MemberSelector,
    },
    /// Print the errors of the consensus module, the services and the driver.
    Errors {
        #[command(flatten)]
        member: MemberSelector,
    },
    /// Print the members of the cluster, and which one leads.
    ListMembers {
        #[command(flatten)]
        request: Request,
    },
    /// Print or set the time of a backup's next query to the cluster.
    BackupQuery {
        #[command(flatten)]
        member: MemberSelector,
        /// Time from now until the query, such as 10s. A number alone is in nanoseconds.
        #[arg(value_parser = Nanos::parse)]
        delay: Option<Nanos>,
    },
    /// Mark the newest snapshot as invalid, so that the member starts from the one before it.
    InvalidateLatestSnapshot {
        #[command(flatten)]
        member: MemberSelector,
    },
    /// Check whether this member leads the cluster: exit code 0 if so, otherwise 1.
    IsLeader {
        #[command(flatten)]
        member: MemberSelector,
    },
    /// Ask the leader to take a snapshot, on its host or with --key-file.
    Snapshot(control::Arguments),
    /// Ask the leader to stop taking messages from clients, on its host or with --key-file.
    Suspend(control::Arguments),
    /// Ask the leader to resume a suspended cluster, on its host or with --key-file.
    Resume(control::Arguments),
    /// Ask the leader to take a snapshot and end the cluster, on its host or with --key-file.
    Shutdown(control::Arguments),
    /// Ask the leader to end the cluster without a snapshot, on its host or with --key-file.
    Abort(control::Arguments),
    /// Ask the leader to hand over to a follower, on its host or with --key-file.
    TransferLeadership(transfer::Arguments),
    /// Print the newest snapshot of the consensus module.
    DescribeLatestCmSnapshot {
        #[command(flatten)]
        member: MemberSelector,
    },
    /// Ask the running member to check that its archive has every snapshot that recording.log
    /// lists. The member marks missing snapshots as invalid.
    ValidateRecordingLog {
        #[command(flatten)]
        request: Request,
    },
}

/// A request to a running member.
#[derive(clap::Args)]
struct Request {
    #[command(flatten)]
    member: MemberSelector,
    /// How many seconds to wait for the member.
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    timeout: u32,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let now = os::clock::now();
    Report::print(arguments.json, |report| arguments.command.run(report, now))
}

impl Command {
    fn run(&self, report: &mut Report<'_>, now: Now) -> Result<(), Failure> {
        match self {
            Self::Describe { member } => live::describe(&member.find()?, now, report),
            Self::Pid { member } => files::pid(&member.find()?, report),
            Self::RecoveryPlan { member, services } => {
                files::recovery_plan(&member.find()?, (*services).into(), report)
            }
            Self::RecordingLog { member } => files::recording_log(&member.find()?, report),
            Self::SortRecordingLog { member } => {
                files::sort(&LockedMember::new(&member.find()?, now)?, report)
            }
            Self::SeedRecordingLogFromSnapshot { member } => {
                files::seed(&LockedMember::new(&member.find()?, now)?, report)
            }
            Self::Errors { member } => files::errors(&member.find()?, report),
            Self::ListMembers { request } => {
                live::list_members(&request.member.find()?, request.timeout, report)
            }
            Self::BackupQuery { member, delay } => {
                live::backup_query(&member.find()?, *delay, now, report)
            }
            Self::InvalidateLatestSnapshot { member } => {
                files::invalidate_latest_snapshot(&LockedMember::new(&member.find()?, now)?, report)
            }
            Self::IsLeader { member } => live::is_leader(member, now, report),
            Self::Snapshot(arguments) => live::control(arguments, Toggle::Snapshot, report),
            Self::Suspend(arguments) => live::control(arguments, Toggle::Suspend, report),
            Self::Resume(arguments) => live::control(arguments, Toggle::Resume, report),
            Self::Shutdown(arguments) => live::control(arguments, Toggle::Shutdown, report),
            Self::Abort(arguments) => live::control(arguments, Toggle::Abort, report),
            Self::TransferLeadership(arguments) => transfer::run(arguments, report),
            Self::DescribeLatestCmSnapshot { member } => {
                snapshot::describe(&member.find()?, report)
            }
            Self::ValidateRecordingLog { request } => {
                live::validate(&request.member.find()?, request.timeout, report)
            }
        }
    }
}

/// A member that does not run. No member of Coracle can start in its directory while this value
/// exists.
struct LockedMember<'a> {
    member: &'a Member,
    directory: &'a Path,
    _lock: Box<dyn FileLock>,
}

impl<'a> LockedMember<'a> {
    fn new(member: &'a Member, now: Now) -> Result<Self, Failure> {
        let directory = cluster_directory(member)?;
        let path = directory.display();
        let lock = OsFiles.lock(&directory.join(LOCK_FILE_NAME))?;
        let lock = lock.ok_or_else(|| format!("the member in {path} is running: stop it first"))?;
        // Members of Aeron do not use the lock, but write heartbeats.
        if member.mark.as_ref().is_some_and(|mark| mark.is_active(now)) {
            let text = format!(
                "the member in {path} may be running: stop it first, or wait for {} s if it was \
                 killed",
                LIVENESS_TIMEOUT_MS / 1000
            );
            return Err(text.into());
        }
        Ok(Self { member, directory, _lock: lock })
    }
}

fn cluster_directory(member: &Member) -> Result<&Path, Failure> {
    let cause = "this is the directory of a driver: give the node's directory";
    Ok(member.cluster_directory.as_deref().ok_or(cause)?)
}
