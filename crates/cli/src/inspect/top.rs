//! `coracle top`: shows the members of a cluster, or any drivers and archives, in the terminal.

mod remote;
mod screen;

use std::io::IsTerminal as _;
use std::path::Path;

use host::monitor::{Observer, Status};
use runtime::Nanos;

use crate::Failure;
use crate::control::remote::{RemoteFlags, statuses};
use crate::terminal::output;
use remote::RemoteMonitor;
use screen::Reading;

// Control sequences of the terminal.
const CLEAR_SCREEN: &str = "\x1b[2J";
const CURSOR_TO_TOP: &str = "\x1b[H";
const CLEAR_REST_OF_LINE: &str = "\x1b[K";
const CLEAR_REST_OF_SCREEN: &str = "\x1b[J";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The address of a monitor, as http://HOST:PORT; or, on this host, the directory of a node, a
    /// member, an archive or a driver, or a node's configuration file (.toml).
    #[arg(value_name = "PLACE", required = true)]
    places: Vec<String>,
    #[command(flatten)]
    remote: RemoteFlags,
    /// Time between two screens.
    #[arg(long, value_name = "SECONDS", default_value = "1")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    interval: u32,
    /// End after this number of screens [default: run until interrupted].
    #[arg(long, value_name = "NUMBER")]
    count: Option<u64>,
}

/// Where the status for one PLACE argument comes from.
enum Source {
    Local(Box<Observer>),
    Remote(RemoteMonitor),
}

impl Source {
    fn new(place: &str) -> Result<Self, Failure> {
        if place.contains("://") {
            return Ok(Self::Remote(RemoteMonitor::parse(place)?));
        }
        Ok(Self::Local(Box::new(Observer::at_path(Path::new(place), None))))
    }

    fn status(&mut self) -> Result<Status, String> {
        match self {
            Self::Local(observer) => Ok(observer.status(os::clock::now())),
            Self::Remote(monitor) => {
                monitor.status().map_err(|error| format!("no answer: {error}"))
            }
        }
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let mut cluster = arguments.remote.connect(arguments.places.join(","))?;
    let places = if cluster.is_some() { &[] } else { &arguments.places[..] };
    let mut sources = places.iter().map(|it| Source::new(it)).collect::<Result<Vec<_>, _>>()?;
    let mut readings: Vec<Reading> = places.iter().map(|place| Reading::new(place)).collect();
    let is_terminal = std::io::stdout().is_terminal();
    for index in 0..arguments.count.unwrap_or(u64::MAX) {
        let pause = Nanos::from_secs(if index > 0 { arguments.interval.into() } else { 0 });
        match &mut cluster {
            Some(cluster) => {
                cluster.wait(pause)?;
                // Members come and go between two screens.
                let mut earlier = std::mem::take(&mut readings);
                for member in statuses(cluster)? {
                    let known = earlier.extract_if(.., |it| it.place == member.endpoint).next();
                    let mut reading = known.unwrap_or_else(|| Reading::new(&member.endpoint));
                    reading.update(member.status);
                    readings.push(reading);
                }
            }
            None => os::thread::sleep(pause),
        }
        // In parallel, so that the timeouts of unreachable hosts do not add up.
        std::thread::scope(|scope| {
            for (source, reading) in sources.iter_mut().zip(&mut readings) {
                scope.spawn(|| reading.update(source.status()));
            }
        });
        let text = screen::render(&readings, os::clock::now().epoch_millis());
        if is_terminal {
            let clear = if index == 0 { CLEAR_SCREEN } else { "" };
            let text = text.replace('\n', &format!("{CLEAR_REST_OF_LINE}\n"));
            output::print(format_args!("{clear}{CURSOR_TO_TOP}{text}{CLEAR_REST_OF_SCREEN}"))?;
        } else {
            output::print(format_args!("{text}\n"))?;
        }
    }
    Ok(())
}
