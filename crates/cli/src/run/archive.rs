//! `coracle archive`: runs an archive in the foreground. Its driver is another process.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use archive::Config;
use coracle::{Archive, ArchiveThreadOptions};
use host::properties::{GivenOptions, aeron, set_in_all};
use runtime::Nanos;
use runtime::event_log::EventOptions;

use crate::Failure;
use crate::run::properties::{self, PropertyFlags};
use crate::terminal::output;

/// How often to check whether a signal has asked the program to end, or the archive has failed.
const POLL_INTERVAL: Nanos = Nanos::from_millis(20);

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Directory of the driver. Overrides `aeron.dir` and the variable AERON_DIR.
    #[arg(long = "dir", value_name = "DIRECTORY")]
    directory: Option<PathBuf>,
    /// Directory of the recordings; the same as --property aeron.archive.dir=DIRECTORY.
    #[arg(long, value_name = "DIRECTORY")]
    archive_dir: Option<PathBuf>,
    #[command(flatten)]
    properties: PropertyFlags,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let parts = [
        Config::options(),
        ArchiveThreadOptions::options(),
        client::Config::options(),
        EventOptions::options(),
    ];
    let rows = parts.concat();
    if arguments.properties.options {
        return properties::list(&rows);
    }
    let (mut config, mut client_config) = (Config::default(), client::Config::default());
    let (mut thread, mut events) = (ArchiveThreadOptions::default(), EventOptions::default());
    let mut given = GivenOptions::read(&arguments.properties.sources(), &aeron::ARCHIVE, rows)?;
    given.apply(|name, text| {
        let results = [
            config.set(name, text),
            thread.set(name, text),
            client_config.set(name, text),
            events.set(name, text),
        ];
        set_in_all(name, results)
    })?;
    if let Some(path) = &arguments.directory {
        client_config.directory.clone_from(path);
        given.add("aeron.dir", &path.display(), "--dir");
    }
    if let Some(path) = &arguments.archive_dir {
        config.storage.directory.clone_from(path);
        given.add("aeron.archive.dir", &path.display(), "--archive-dir");
    }
    properties::report(&arguments.properties, &given.configuration(), &mut given)?;
    if arguments.properties.print_configuration {
        return Ok(());
    }
    let stop = os::signal::termination()?;
    let _event_log = os::event_log::start(&events)?;
    let archive = Archive::launch_with(config, client_config, &thread)?;
    output::report(format_args!("archive in {}", archive.directory().display()));
    os::systemd::notify("READY=1");
    // Acquire: pairs with the store of the signal handler.
    while !stop.load(Ordering::Acquire) && archive.is_running() {
        os::thread::sleep(POLL_INTERVAL);
    }
    archive.close()?;
    output::report(format_args!("archive closed"));
    Ok(())
}
