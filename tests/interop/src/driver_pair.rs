//! [`DriverPair`]: a driver of each side, for tests of streams between them.

use std::path::{Path, PathBuf};

use connection::directory::DriverDirectory;
use coracle::prelude::*;
use memory::counters::CounterRecord;
use wire::counters::SystemCounter;

use crate::TestContext;
use crate::coracle_side::{self, Deadline};
use crate::members::Side;
use crate::peer::Peer;
use crate::transport::{self, check_errors, system_counter};

/// Options of a driver, by the property names that both sides know.
pub(crate) type DriverOptions = Vec<(&'static str, String)>;

/// A driver of each side.
pub(crate) struct DriverPair<'a> {
    pub(crate) context: &'a TestContext,
    coracle_driver: Driver,
    aeron_driver: Peer,
    aeron_directory: PathBuf,
}

impl<'a> DriverPair<'a> {
    /// Starts both drivers. That of Coracle loses the share `loss` of its datagrams.
    pub(crate) fn start(context: &'a TestContext, loss: f64) -> Result<Self, String> {
        let (aeron_driver, aeron_directory) = transport::start_aeron_driver(context)?;
        let coracle_driver = coracle_side::start_driver(&context.work.join("ours"), loss)?;
        Ok(Self { context, coracle_driver, aeron_driver, aeron_directory })
    }

    /// Starts both drivers, each with the options of its side.
    pub(crate) fn with_options(
        context: &'a TestContext,
        options: impl Fn(Side) -> DriverOptions,
    ) -> Result<Self, String> {
        let (aeron_driver, aeron_directory) =
            transport::start_aeron_driver_with(context, options(Side::Aeron))?;
        let directory = context.work.join("coracle");
        let coracle_driver = start_coracle_driver(&directory, &options(Side::Coracle))?;
        Ok(Self { context, coracle_driver, aeron_driver, aeron_directory })
    }

    pub(crate) fn directory(&self, side: Side) -> &Path {
        match side {
            Side::Coracle => self.coracle_driver.directory(),
            Side::Aeron => &self.aeron_directory,
        }
    }

    /// Connects a client of Coracle to the driver of this side.
    pub(crate) fn connect(&self, side: Side) -> Result<Client, String> {
        coracle_side::connect(self.directory(side))
    }

    pub(crate) fn counter(&self, side: Side, counter: SystemCounter) -> Result<i64, String> {
        system_counter(self.directory(side), counter)
    }

    /// Waits until `count` counters of this side's driver are `selected`, and returns the value of
    /// the first one. `awaited` describes them for the error.
    pub(crate) fn wait_for_counters(
        &self,
        side: Side,
        (count, awaited): (usize, &str),
        selected: impl Fn(&CounterRecord) -> bool,
    ) -> Result<i64, String> {
        let directory = DriverDirectory::open(self.directory(side)).map_err(text)?;
        wait_for(awaited, || {
            let records: Vec<_> = directory.counters().records().filter(&selected).collect();
            records.first().map(|record| record.value).filter(|_| records.len() >= count)
        })
    }

    /// Closes both drivers. The error log of Coracle's driver must be empty.
    pub(crate) fn close(self) -> Result<String, String> {
        let errors = check_errors(self.coracle_driver.directory())?;
        self.close_despite_errors()?;
        Ok(errors)
    }

    /// Closes both drivers after a test that has caused errors.
    pub(crate) fn close_despite_errors(self) -> Result<(), String> {
        self.coracle_driver.close().map_err(text)?;
        self.aeron_driver.finish().map(drop)
    }
}

/// Starts a driver of Coracle with these options, and with the term length of Aeron's test driver.
pub(crate) fn start_coracle_driver(
    directory: &Path,
    options: &DriverOptions,
) -> Result<Driver, String> {
    let mut config = driver::Config::at(directory);
    config.terms.term_length = 1 << 20;
    config.terms.ipc_term_length = 1 << 20;
    options.iter().try_for_each(|(name, value)| config.set(name, value)).map_err(text)?;
    Driver::launch(config).map_err(text)
}

pub(crate) const fn other_side(side: Side) -> Side {
    match side {
        Side::Coracle => Side::Aeron,
        Side::Aeron => Side::Coracle,
    }
}

/// Calls `poll` until it returns a value. `awaited` describes this value for the error.
pub(crate) fn wait_for<T>(awaited: &str, mut poll: impl FnMut() -> Option<T>) -> Result<T, String> {
    let deadline = Deadline::new();
    loop {
        match poll() {
            Some(value) => return Ok(value),
            None => deadline.pause(awaited)?,
        }
    }
}

/// Turns an error into the reason of a test's failure.
pub(crate) fn text(error: impl ToString) -> String {
    error.to_string()
}
