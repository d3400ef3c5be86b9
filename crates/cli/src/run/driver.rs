//! `coracle driver`: runs a media driver in the foreground.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use coracle::Driver;
use driver::Config;
use host::properties::{GivenOptions, aeron, set_in_all};
use runtime::Nanos;
use runtime::event_log::EventOptions;

use crate::Failure;
use crate::run::properties::{self, PropertyFlags};
use crate::terminal::output;

/// How often to check whether the program has received a signal, or the driver has ended.
const POLL_INTERVAL: Nanos = Nanos::from_millis(20);

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Directory of the driver. Overrides `aeron.dir` and the variable AERON_DIR.
    #[arg(long = "dir", value_name = "DIRECTORY")]
    directory: Option<PathBuf>,
    /// File of `coracle keys`. The driver then encrypts for all its clients.
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    properties: PropertyFlags,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let rows = [Config::options(), EventOptions::options()].concat();
    if arguments.properties.options {
        return properties::list(&rows);
    }
    let (mut config, mut events) = (Config::default(), EventOptions::default());
    let mut given = GivenOptions::read(&arguments.properties.sources(), &aeron::DRIVER, rows)?;
    given.apply(|name, text| set_in_all(name, [config.set(name, text), events.set(name, text)]))?;
    if let Some(path) = &arguments.directory {
        config.directory.path.clone_from(path);
        given.add("aeron.dir", &path.display(), "--dir");
    }
    if let Some(path) = &arguments.key_file {
        config.encryption.key_file = Some(path.clone());
        given.add("coracle.key.file", &path.display(), "--key-file");
    }
    given.check_driver(&mut config)?;
    properties::report(&arguments.properties, &given.configuration(), &mut given)?;
    if arguments.properties.print_configuration {
        return Ok(());
    }
    let stop = os::signal::termination()?;
    let _event_log = os::event_log::start(&events)?;
    let driver = Driver::launch(config)?;
    output::report(format_args!("driver in {}", driver.directory().display()));
    os::systemd::notify("READY=1");
    // Acquire: pairs with the store of the signal handler.
    while !stop.load(Ordering::Acquire) && driver.is_running() {
        os::thread::sleep(POLL_INTERVAL);
    }
    driver.close()?;
    output::report(format_args!("driver closed"));
    Ok(())
}
