//! `coracle backup`: keeps a copy of the log and the snapshots of a cluster, until it is asked to
//! end.

use std::path::PathBuf;

use coracle::runtime::config::Setting as _;
use coracle::runtime::{Halt, Nanos};
use coracle::{BackupConfiguration, BackupFlags};

use crate::properties::{self, Properties};
use crate::{Failure, output};

/// A node can start from the directory of a backup: see docs/backup.md. Give --members,
/// --directory and --host, or property files as for Aeron's `ClusterBackup`: see docs/options.md.
#[derive(clap::Args)]
pub(crate) struct Arguments {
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
    /// How many snapshots to keep [default: all]. The backup deletes older snapshots, and the log
    /// before the oldest kept snapshot.
    #[arg(long, value_name = "COUNT")]
    keep_snapshots: Option<u32>,
    /// Directory of the backup's media driver [default: in shared memory, if that has room].
    #[arg(long, value_name = "DIRECTORY")]
    aeron_directory: Option<PathBuf>,
    /// File with the secret of the cluster, if the cluster requires one.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    #[command(flatten)]
    properties: Properties,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    if arguments.properties.options {
        return properties::list(&BackupConfiguration::options());
    }
    let mut sources = arguments.properties.sources();
    let keep = arguments.keep_snapshots;
    sources.properties.extend(keep.map(|count| format!("coracle.cluster.keep.snapshots={count}")));
    let mut read = BackupConfiguration::read(&flags(arguments), &sources)?;
    arguments.properties.report(&read.text(), read.given())?;
    if arguments.properties.print_configuration {
        return Ok(());
    }
    let BackupConfiguration { mut config, backup, .. } = read;
    config.read_secrets(&coracle::os::read_only::read)?;
    // `true` means that the thread has sockets, so the idle strategy may block on them.
    let strategy = config.idle.strategy(true);
    let stop = coracle::os::signal::termination()?;
    let _event_log = coracle::os::event_log::start(&config.events)?;
    let follows_umask = config.driver.directory.follows_umask.unwrap_or(false);
    coracle::os::permissions::follow_umask(&config.driver.directory.path, follows_umask);
    let (ports, now) = (coracle::os::ports(None)?, coracle::os::clock::now());
    let directory = arguments.directory.as_ref().unwrap_or(&backup.directory).display();
    let started = format!("backup of {} in {directory}", backup.consensus_endpoints);
    let report = Box::new(|text: &str| output::report(format_args!("{text}")));
    let agent = coracle::node::backup::launch_with(config, backup, report, &ports, now)?;
    output::report(format_args!("{started}"));
    match coracle::os::thread::run(Box::new(agent), strategy, &*ports.network, &stop) {
        Halt::Terminated => output::report(format_args!("backup closed")),
        failed @ Halt::Failed(_) => return Err(failed.into()),
    }
    Ok(())
}

fn flags(arguments: &Arguments) -> BackupFlags {
    let mut flags = BackupFlags::default();
    flags.members.clone_from(&arguments.members);
    flags.directory.clone_from(&arguments.directory);
    flags.host.clone_from(&arguments.host);
    flags.base_port = arguments.base_port;
    flags.interval = arguments.interval;
    flags.aeron_directory.clone_from(&arguments.aeron_directory);
    flags.secret_file.clone_from(&arguments.secret_file);
    flags
}
