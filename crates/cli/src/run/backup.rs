//! `coracle backup`: keeps a copy of the log, the snapshots and the feed of a cluster, until it is
//! asked to end or, with `--once`, until the copy is complete.

mod earlier;
mod repair;
mod restore;
#[cfg(feature = "s3")]
mod s3;
mod store_flags;
mod time;
mod verify;
#[cfg(not(feature = "s3"))]
mod without_s3;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::cluster_backup::{self, Keep};
use cluster::recording_log;
use coracle::{Encryption, NodeOptions};
use host::backup::Directories;
use host::monitor::{EventFormat, ListenAddress, Monitor, MonitorOptions, Observer, Place};
use host::{BackupConfiguration, BackupFlags};
use node::Config;
use runtime::config::Setting as _;
use runtime::{Halt, Nanos};

use crate::Failure;
use crate::run::properties::{self, PropertyFlags};
use crate::terminal::output;
use store_flags::{StoreFlags, UploadFlags};
#[cfg(not(feature = "s3"))]
use without_s3 as s3;

/// A node can start from the directory of a backup: see docs/operating/restore.md. Give --members,
/// --directory and --host, or property files as for Aeron's `ClusterBackup`: see
/// docs/reference/options.md.
#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    /// Consensus endpoints of the cluster's members, separated by commas: host:port,...
    #[arg(long, value_name = "ENDPOINTS")]
    members: Option<String>,
    /// Directory of the copies. It must not be that of a member.
    #[arg(long, value_name = "DIRECTORY")]
    directory: Option<PathBuf>,
    /// Address of this host, at which the members reach the backup.
    #[arg(long)]
    host: Option<String>,
    /// Base port: the backup uses the next four ports [default: 9000].
    #[arg(long, value_name = "PORT")]
    base_port: Option<u16>,
    /// How often to look for a new snapshot [default: 60s]. The log is copied continuously.
    #[arg(long, value_parser = Nanos::parse)]
    interval: Option<Nanos>,
    /// Keep each point of this period restorable, such as 30d, or all. With --to, this is the
    /// period of the store [default: the last choice, or 7d for a new backup].
    #[arg(long, value_name = "DURATION", value_parser = Keep::parse)]
    keep: Option<Keep>,
    /// How many snapshots the directory keeps, in place of a period. The backup deletes older
    /// snapshots, and the log before the oldest kept snapshot.
    #[arg(long, value_name = "COUNT")]
    keep_snapshots: Option<u32>,
    /// Directory of the backup's media driver [default: in shared memory, if that has room].
    #[arg(long, value_name = "DIRECTORY")]
    aeron_directory: Option<PathBuf>,
    /// File with the secret of the cluster, if the cluster requires one.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// File with a key of the role backup, if the cluster has keys.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// `off`, `accept` or `require`, as on the members. Needed for clear text beyond loopback.
    #[arg(long, value_name = "MODE", value_parser = Encryption::parse)]
    encryption: Option<Encryption>,
    /// Copy all that is committed now, verify the copy, and exit. Exit code 0 means that the copy
    /// is complete, durable and intact.
    #[arg(long)]
    once: bool,
    /// With --once: give up if nothing can be copied from a leader, or to the store, for this many
    /// seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 30, requires = "once")]
    timeout: u32,
    /// Serve metrics, health checks and a status page at HOST:PORT, or at a port on the loopback
    /// interface.
    #[arg(long, value_name = "ADDRESS")]
    monitor: Option<ListenAddress>,
    #[command(flatten)]
    properties: PropertyFlags,
    #[command(flatten)]
    upload: UploadFlags,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Print the state of a backup or a standby: source, position, lag, age and errors.
    Describe(crate::inspect::describe::Arguments),
    /// Read a whole copy, and print to which position and time it would restore.
    Verify(verify::Arguments),
    /// Make the directory of a member from a copy, up to its end, a position or a time.
    Restore(restore::Arguments),
    /// Close the holes of a stopped member, and put back files of its feed, from a copy.
    Repair(repair::Arguments),
    /// Print the logs that have backups in S3, and the points to which they restore.
    List {
        /// s3://BUCKET/PREFIX.
        address: String,
        /// Print one JSON object instead of text.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        store: StoreFlags,
    },
}

impl Arguments {
    pub(crate) const fn is_verify(&self) -> bool {
        matches!(self.command, Some(Command::Verify(_)))
    }
}

/// Selects a copy by its files.
#[derive(clap::Args)]
struct CopySelector {
    /// Directory of the backup or standby, its cluster directory, or a standby's configuration file
    /// (.toml). For `verify` and `restore`, also s3://BUCKET/PREFIX.
    #[arg(value_name = "COPY")]
    path: PathBuf,
    /// Directory of the copy's archive, if it is not `archive` beside the cluster directory.
    #[arg(long, value_name = "DIRECTORY")]
    archive: Option<PathBuf>,
    /// Directory with the copy's folders feed-N, if a standby has set coracle.feed.dir.
    #[arg(long, value_name = "DIRECTORY")]
    feed: Option<PathBuf>,
}

impl CopySelector {
    fn find(&self) -> Result<Directories, Failure> {
        if let Some(address) = store_flags::as_address(&self.path) {
            let advice = "this command needs a directory, not an address";
            return Err(format!("{address}: {advice}").into());
        }
        let with_path = |error| format!("{}: {error}", self.path.display());
        let path = self.path.canonicalize().map_err(with_path)?;
        let mut directories = match path.join(recording_log::FILE_NAME).exists() {
            true => Directories::new(path.clone(), path.with_file_name("archive")),
            false => directories_of_node(&self.path)?,
        };
        directories.archive = self.archive.clone().unwrap_or(directories.archive);
        directories.feed = self.feed.clone().or(directories.feed);
        Ok(directories)
    }
}

/// `path` is the directory of a node, or its configuration file.
fn directories_of_node(path: &Path) -> Result<Directories, Failure> {
    if path.extension().is_some_and(|extension| extension == "toml") {
        return Ok(Directories::of_node(&NodeOptions::read(path)?.settings()?.config()?));
    }
    Ok(Directories::within(path))
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Some(Command::Describe(arguments)) => return crate::inspect::describe::run(arguments),
        Some(Command::Verify(arguments)) => return verify::run(arguments),
        Some(Command::Restore(arguments)) => return restore::run(arguments),
        Some(Command::Repair(arguments)) => return repair::run(arguments),
        Some(Command::List { address, json, store }) => return s3::list(address, store, *json),
        None => {}
    }
    if arguments.upload.to.is_none() && arguments.upload.store.is_given() {
        return Err("the flags for S3 need --to s3://BUCKET/PREFIX".into());
    }
    if arguments.properties.options {
        return properties::list(&BackupConfiguration::options());
    }
    let mut sources = arguments.properties.sources();
    let keep = arguments.keep_snapshots;
    sources.properties.extend(keep.map(|count| format!("coracle.cluster.keep.snapshots={count}")));
    let keep = arguments.keep.filter(|_| arguments.upload.to.is_none());
    sources.properties.extend(keep.map(|it| format!("coracle.cluster.backup.keep={}", it.show())));
    let mut read = BackupConfiguration::read(&flags(arguments), &sources)?;
    properties::report(&arguments.properties, &read.text(), read.given())?;
    if arguments.properties.print_configuration {
        return Ok(());
    }
    let BackupConfiguration { mut config, backup, .. } = read;
    config.read_secrets(&os::read_only::read)?;
    config.choose_encryption(Some(&backup), &os::ports(None)?)?;
    let copy = Directories::new(backup.directory.clone(), config.archive.storage.directory.clone());
    // A continuous backup repeats a failed upload after its interval.
    let patience = Duration::from_secs(if arguments.once { arguments.timeout.into() } else { 0 });
    let connect = |to| s3::Uploads::new(to, &arguments.upload, arguments.keep, &copy, patience);
    let connect = || arguments.upload.to.as_deref().map(connect).transpose();
    // Wrong credentials are refused before anything is written.
    let uploads = connect()?;
    let stop = os::signal::termination()?;
    let _event_log = os::event_log::start(&config.events)?;
    let follows_umask = config.driver.directory.follows_umask.unwrap_or(false);
    os::permissions::follow_umask(&config.driver.directory.path, follows_umask);
    let _monitor = arguments.monitor.as_ref().map(|it| start_monitor(it, &config)).transpose()?;
    earlier::finish_move(&copy)?;
    let run = |damage: &[_], mut uploads: Option<s3::Uploads>| loop {
        let (options, has_uploads) = ((config.clone(), backup.clone()), uploads.is_some());
        let is_new = !copy.archive.exists();
        match run_agent(arguments, options, (damage, uploads), &stop) {
            // A repair names recordings of the present copy.
            Err(cause) if damage.is_empty() && cause.downcast_ref() == Some(&Halt::Overtaken) => {
                earlier::move_aside(&copy, is_new)?;
                uploads = if has_uploads { connect()? } else { None };
            }
            result => return result,
        }
    };
    if arguments.once {
        run(&[], None)?;
        verify::after_single_copy(&copy, |damage| run(damage, None))?;
        earlier::expire(&copy)?;
        return uploads.map_or(Ok(()), |uploads| uploads.once(&stop));
    }
    earlier::expire_in_background(copy.clone())?;
    run(&[], uploads)?;
    output::report(format_args!("backup closed"));
    Ok(())
}

/// Runs the backup until it ends by itself, or a signal asks it to end. `damage` has the places
/// that a single copy is to repair. `uploads` run beside the backup.
fn run_agent(
    arguments: &Arguments,
    (config, backup): (Config, cluster_backup::Config),
    (damage, uploads): (&[(i64, i64)], Option<s3::Uploads>),
    stop: &AtomicBool,
) -> Result<(), Failure> {
    // `true` means that the thread has sockets, so the idle strategy may block on them.
    let strategy = config.idle.strategy(true);
    let (ports, now) = (os::ports(None)?, os::clock::now());
    let directory = arguments.directory.as_ref().unwrap_or(&backup.directory).display();
    let started = format!("backup of {} in {directory}", backup.consensus_endpoints);
    let place = Place::of_node(&config);
    let report = Box::new(|text: &str| output::report(format_args!("{text}")));
    let timeout = Nanos::from_secs(arguments.timeout.into());
    let run = match arguments.once {
        true => node::backup::Run::Once { timeout, damage },
        false => node::backup::Run::Continuous,
    };
    let agent = node::backup::launch(config, backup, run, report, &ports, now)?;
    output::report(format_args!("{started}"));
    // Only now does this process have the lock of the directory.
    let _uploads = uploads.map(|uploads| uploads.start(place)).transpose()?;
    os::systemd::notify("READY=1");
    match os::thread::run(Box::new(agent), strategy, &*ports.network, stop) {
        // Acquire: pairs with the store of the signal handler.
        Halt::Terminated if arguments.once && stop.load(Ordering::Acquire) => {
            Err("interrupted: the copy may be incomplete, and the same command continues it".into())
        }
        Halt::Terminated => Ok(()),
        failed => Err(failed.into()),
    }
}

fn start_monitor(address: &ListenAddress, config: &Config) -> Result<Monitor, Failure> {
    let mut options = MonitorOptions::default();
    // The backup prints its events itself.
    (options.listen, options.event_format) = (Some(address.clone()), EventFormat::None);
    let monitor = Monitor::start(&Observer::new(Place::of_node(config)), &options)?;
    if let Some(address) = monitor.address() {
        output::report(format_args!("monitor at http://{address}"));
    }
    Ok(monitor)
}

fn flags(arguments: &Arguments) -> BackupFlags {
    let mut flags = BackupFlags::default();
    flags.members.clone_from(&arguments.members);
    flags.directory.clone_from(&arguments.directory);
    flags.host.clone_from(&arguments.host);
    flags.base_port = arguments.base_port;
    flags.interval = arguments.interval;
    flags.aeron_directory.clone_from(&arguments.aeron_directory);
    flags.key_file.clone_from(&arguments.key_file);
    flags.encryption = arguments.encryption;
    flags.secret_file.clone_from(&arguments.secret_file);
    flags
}
