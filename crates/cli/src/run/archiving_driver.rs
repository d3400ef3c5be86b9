//! `coracle archiving-driver`: runs a media driver and its archive in one process, in the
//! foreground, like Aeron's `ArchivingMediaDriver`.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use coracle::{Archive, ArchiveThreadOptions, Driver};
use host::properties::{GivenOptions, aeron, options_of_all, set_in_all};
use runtime::Nanos;
use runtime::config::{OptionRow, SettingError};
use runtime::encryption::{Exposed, check_loopback};
use runtime::event_log::EventOptions;

use crate::Failure;
use crate::run::properties::{self, PropertyFlags};
use crate::terminal::output;

/// How often to check whether the program has received a signal, or the driver or the archive has
/// ended.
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

/// The options of all parts: the driver, the archive, the archive's client of the driver, and the
/// event log.
#[derive(Default)]
struct Config {
    driver: driver::Config,
    archive: archive::Config,
    archive_thread: ArchiveThreadOptions,
    client: client::Config,
    events: EventOptions,
}

impl Config {
    /// Sets the option with this name in every part that has it.
    fn set(&mut self, name: &str, text: &str) -> Result<(), SettingError> {
        let results = [
            self.driver.set(name, text),
            self.archive.set(name, text),
            self.archive_thread.set(name, text),
            self.client.set(name, text),
            self.events.set(name, text),
        ];
        set_in_all(name, results)
    }

    /// All options. Driver and client have some in common, which are listed once.
    fn options() -> Vec<OptionRow> {
        options_of_all([
            driver::Config::options(),
            archive::Config::options(),
            ArchiveThreadOptions::options(),
            client::Config::options(),
            EventOptions::options(),
        ])
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let rows = Config::options();
    if arguments.properties.options {
        return properties::list(&rows);
    }
    let mut config = Config::default();
    let sources = arguments.properties.sources();
    let mut given = GivenOptions::read(&sources, &aeron::ARCHIVING_DRIVER, rows)?;
    given.apply(|name, text| config.set(name, text))?;
    if let Some(path) = &arguments.directory {
        config.driver.directory.path.clone_from(path);
        given.add("aeron.dir", &path.display(), "--dir");
    }
    if let Some(path) = &arguments.archive_dir {
        config.archive.storage.directory.clone_from(path);
        given.add("aeron.archive.dir", &path.display(), "--archive-dir");
    }
    given.check_driver(&mut config.driver)?;
    properties::report(&arguments.properties, &given.configuration(), &mut given)?;
    if arguments.properties.print_configuration {
        return Ok(());
    }
    config.client.directory.clone_from(&config.driver.directory.path);
    // The archive would refuse too, but only after the driver has created its files.
    let encryption = &config.driver.encryption;
    if encryption.mode.is_none() && encryption.key_file.is_none() {
        check_loopback(config.archive.network_channels(), &*os::ports(None)?.network)
            .map_err(|error| Exposed { has_secret: encryption.secret.is_set(), ..error })?;
    }
    let stop = os::signal::termination()?;
    let _event_log = os::event_log::start(&config.events)?;
    let driver = Driver::launch(config.driver)?;
    let archive = Archive::launch_with(config.archive, config.client, &config.archive_thread)?;
    let (driver_path, archive_path) = (driver.directory().display(), archive.directory().display());
    output::report(format_args!("driver in {driver_path}, archive in {archive_path}"));
    os::systemd::notify("READY=1");
    // Acquire: pairs with the store of the signal handler.
    while !stop.load(Ordering::Acquire) && driver.is_running() && archive.is_running() {
        os::thread::sleep(POLL_INTERVAL);
    }
    let archive_result = archive.close();
    // If the driver has failed, the archive fails too, so the error of the driver is returned
    // first.
    driver.close()?;
    archive_result?;
    output::report(format_args!("archive and driver closed"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_set_in_every_part_that_has_them() {
        let mut config = Config::default();
        config.set("aeron.driver.timeout", "7s").unwrap();
        config.set("aeron.term.buffer.length", "64k").unwrap();
        config.set("aeron.archive.segment.file.length", "1m").unwrap();
        config.set("aeron.archive.idle.strategy", "yield").unwrap();
        assert_eq!(config.archive_thread.idle, runtime::idle::IdleStrategy::Yield);
        assert_eq!(config.client.driver_timeout, Nanos::from_secs(7));
        assert_eq!(config.driver.terms.term_length, 64 << 10);
        assert_eq!(config.archive.storage.segment_file_length, 1 << 20);
        let unknown = SettingError::Unknown("aeron.no.such".to_string());
        assert_eq!(config.set("aeron.no.such", "1"), Err(unknown));
        let invalid = config.set("aeron.term.buffer.length", "long");
        assert!(matches!(invalid, Err(SettingError::Invalid { .. })));
        let rows = Config::options();
        assert_eq!(rows.iter().filter(|row| row.property == "aeron.dir").count(), 1);
    }
}
