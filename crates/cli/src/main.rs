//! Layer 8 of ARCHITECTURE.md: the `coracle` program.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, clippy::print_stderr)] // The program prints to the terminal.

mod control;
mod copy;
mod develop;
mod inspect;
mod repair;
mod run;
mod showcase;
mod terminal;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use cluster::control::Request;

/// Messaging, archive and clusters, compatible with Aeron.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a cluster of three members, kill its leader under load, and check every answer.
    Demo(showcase::demo::Arguments),
    /// Create a project with a service, its simulation tests, a client and three members.
    New(develop::new::Arguments),
    /// Make, renew and revoke the keys with which a cluster encrypts.
    Keys(control::keys::Arguments),
    /// List, add and remove the members of a running cluster.
    Member(control::member::Arguments),
    /// Show the rules of a typed service on all members, or switch to later ones.
    Rules(control::rules::Arguments),
    /// Show the limits of keys and reports of a typed service, or change one.
    Limits(control::limits::Arguments),
    /// Let a typed service pass the event that has stopped it, or values that it lacks.
    Skip(control::skip::Arguments),
    /// List the timers of a typed service that have failed, or set them again.
    Timers(control::timers::Arguments),
    /// Run a media driver until SIGINT or SIGTERM.
    Driver(run::driver::Arguments),
    /// Run an archive until SIGINT or SIGTERM. It needs a running driver.
    Archive(run::archive::Arguments),
    /// Run a media driver and an archive in one process until SIGINT or SIGTERM.
    ArchivingDriver(run::archiving_driver::Arguments),
    /// Run a node of a cluster until the cluster is shut down, or until SIGINT or SIGTERM.
    Node(Box<run::node::Arguments>),
    /// Keep a copy of the log and the snapshots of a cluster. Verify or restore such a copy.
    Backup(Box<run::backup::Arguments>),
    /// Keep a backup of a cluster and run its service on the copied log, until SIGINT or SIGTERM.
    Standby(Box<run::node::StandbyArguments>),
    /// Serve HTTP, events and WebSocket in front of a cluster, until SIGINT or SIGTERM.
    Gateway(Box<run::gateway::Arguments>),
    /// Print the events that a service has emitted, as lines of JSON.
    Feed(inspect::feed::Arguments),
    /// Print rows of a table of a running typed service, as lines of JSON.
    Rows(inspect::rows::Arguments),
    /// Print the state of a member, an archive or a driver: role, leader, positions and errors.
    Describe(inspect::describe::Arguments),
    /// Ask the leader to take a snapshot, on its host or with --key-file.
    Snapshot(control::SnapshotArguments),
    /// Ask the leader to stop taking messages from clients, on its host or with --key-file.
    Suspend(control::Arguments),
    /// Ask the leader to resume a suspended cluster, on its host or with --key-file.
    Resume(control::Arguments),
    /// Ask the leader to take a snapshot and end the cluster, on its host or with --key-file.
    Shutdown(control::Arguments),
    /// Ask the leader to end the cluster without a snapshot, on its host or with --key-file.
    Abort(control::Arguments),
    /// After an upgrade of Coracle, put its newest format in force. There is no way back.
    Activate(control::Arguments),
    /// Let a new build go on after a crash, although it cannot check the last answers of the old.
    Confirm(control::Arguments),
    /// Ask the leader to hand over to a follower, without losing a message.
    TransferLeadership(control::cluster_commands::transfer::Arguments),
    /// Recover a cluster from one member's log after a majority of members was lost for good.
    KeepLog(repair::keep_log::Arguments),
    /// Inspect or repair the files of a cluster member, and control its cluster.
    Cluster(control::cluster_commands::Arguments),
    /// Inspect, verify or repair the recordings of an archive.
    Recordings(repair::recordings::Arguments),
    /// Run a service over the log of a member or a backup, or compare two builds of a service.
    Replay(develop::replay::Arguments),
    /// Runs a service of this program for `coracle replay`.
    #[command(hide = true)]
    ReplayWorker { service: String },
    /// Replaces pods at which an update would stick, for a job of the Helm chart.
    #[command(hide = true)]
    Rollout(control::rollout::Arguments),
    /// Show the counters of a Coracle or Aeron driver.
    Stat(inspect::stat::Arguments),
    /// Show the distinct errors that a driver, an archive and a member have recorded.
    Errors(inspect::errors::Arguments),
    /// Show the streams in which a driver has found gaps, and their senders.
    Loss(inspect::loss::Arguments),
    /// Show the publications and images of a driver, with their positions and backlogs.
    Streams(inspect::streams::Arguments),
    /// Serve metrics, health checks and a status page for a driver, an archive or a member.
    Monitor(run::monitor::Arguments),
    /// Show roles, positions and rates of the members of a cluster, every second.
    Top(inspect::top::Arguments),
    /// Check whether a node would start on this host, and what would slow it down.
    Doctor(inspect::doctor::Arguments),
    /// Run orders through an order book, without a cluster, and print the result.
    Orders(showcase::orders::Arguments),
    /// Measure throughput and round-trip times. If Aeron's jar is given, measure Aeron too.
    #[cfg(feature = "bench")]
    Bench(bench::Arguments),
}

/// Selects a driver.
#[derive(Args)]
struct Directory {
    /// Directory of the driver.
    #[arg(long = "dir", env = "AERON_DIR", value_name = "DIRECTORY")]
    path: Option<PathBuf>,
}

impl Directory {
    fn path(&self) -> PathBuf {
        self.path.clone().unwrap_or_else(driver::config::default_directory)
    }
}

/// Why a command failed. `main` prints it to standard error, except
/// [`terminal::output::StdoutClosed`] and [`terminal::output::NegativeResult`].
type Failure = Box<dyn std::error::Error>;

fn main() -> ExitCode {
    let command = Arguments::parse().command;
    // Scripts use these commands. Their exit code is 1 for a negative result, and 2 after an error.
    let is_for_scripts =
        matches!(command, Command::Cluster(_) | Command::Recordings(_) | Command::Replay(_))
            || matches!(&command, Command::Backup(backup) if backup.is_verify());
    let result = match command {
        Command::Demo(arguments) => showcase::demo::run(&arguments),
        Command::New(arguments) => develop::new::run(&arguments),
        Command::Keys(arguments) => control::keys::run(&arguments),
        Command::Member(arguments) => control::member::run(&arguments),
        Command::Rules(arguments) => control::rules::run(&arguments),
        Command::Limits(arguments) => control::limits::run(&arguments),
        Command::Skip(arguments) => control::skip::run(&arguments),
        Command::Timers(arguments) => control::timers::run(&arguments),
        Command::Activate(arguments) => control::run(&arguments, Request::Activate),
        Command::Confirm(arguments) => control::run(&arguments, Request::Confirm),
        Command::TransferLeadership(arguments) => {
            terminal::output::Report::print(false, |report| {
                control::cluster_commands::transfer::run(&arguments, report)
            })
        }
        Command::Driver(arguments) => run::driver::run(&arguments),
        Command::Archive(arguments) => run::archive::run(&arguments),
        Command::ArchivingDriver(arguments) => run::archiving_driver::run(&arguments),
        Command::Node(arguments) => run::node::run(&arguments),
        Command::Backup(arguments) => run::backup::run(&arguments),
        Command::Standby(arguments) => run::node::run_standby(*arguments),
        Command::Gateway(arguments) => run::gateway::run(*arguments),
        Command::Feed(arguments) => inspect::feed::run(arguments),
        Command::Rows(arguments) => inspect::rows::run(&arguments),
        Command::Describe(arguments) => inspect::describe::run(&arguments),
        Command::Snapshot(arguments) => control::snapshot(&arguments),
        Command::Suspend(arguments) => control::run(&arguments, Request::Suspend),
        Command::Resume(arguments) => control::run(&arguments, Request::Resume),
        Command::Shutdown(arguments) => control::run(&arguments, Request::Shutdown),
        Command::Abort(arguments) => control::run(&arguments, Request::Abort),
        Command::KeepLog(arguments) => repair::keep_log::run(&arguments),
        Command::Cluster(arguments) => control::cluster_commands::run(&arguments),
        Command::Recordings(arguments) => repair::recordings::run(&arguments),
        Command::Replay(arguments) => develop::replay::run(&arguments),
        Command::ReplayWorker { service } => develop::replay::serve(&service),
        Command::Rollout(arguments) => control::rollout::run(&arguments),
        Command::Stat(arguments) => inspect::stat::run(&arguments),
        Command::Errors(arguments) => inspect::errors::run(&arguments),
        Command::Loss(arguments) => inspect::loss::run(&arguments),
        Command::Streams(arguments) => inspect::streams::run(&arguments),
        Command::Monitor(arguments) => run::monitor::run(&arguments),
        Command::Top(arguments) => inspect::top::run(&arguments),
        Command::Doctor(arguments) => inspect::doctor::run(&arguments),
        Command::Orders(arguments) => showcase::orders::run(&arguments),
        #[cfg(feature = "bench")]
        Command::Bench(arguments) => {
            let read_orders = |path: &_| Ok(showcase::orders::source::read(path)?.requests);
            bench::run(
                &arguments,
                (terminal::output::print, control::keys::create_all),
                read_orders,
            )
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // The program that reads the output, such as `head`, has ended.
        Err(failure) if failure.is::<terminal::output::StdoutClosed>() => ExitCode::SUCCESS,
        // The command has already printed its negative result.
        Err(failure) if failure.is::<terminal::output::NegativeResult>() => ExitCode::FAILURE,
        Err(failure) => {
            terminal::output::report_error(format_args!("{failure}"));
            os::signal::end_if_interrupted();
            if is_for_scripts { ExitCode::from(2) } else { ExitCode::FAILURE }
        }
    }
}
