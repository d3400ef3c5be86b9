//! The processes of a benchmark, each with one role, as Coracle implements them.
//!
//! `bench/java/Bench*.java` implements the same roles with Aeron, except for six. The roles
//! `add-publications` and `add-recordings` always use Coracle's client, even if the driver and the
//! archive are Aeron's. `publish-batches` is missing because Aeron cannot publish batches, and
//! `requests`, `transfers` and `idle-connections` because it has nothing like `ClusterConnection`.
//!
//! A role reports to its parent process with some of these lines:
//!
//! - `READY`: the parent may start the next process.
//! - `SERVING`: the member's election is complete, so it leads or follows.
//! - `LEADER`: the id of the leader, which the parent has to kill or restart.
//! - `WARMING`: a step of the warm-up is done. Its messages and nanoseconds follow.
//! - `MEASURING`: the warm-up is over, and the measurement begins.
//! - `MEASURED`, or another word in some benchmarks: the result.
//! - `FAIL`: the role has failed. The reason follows.

mod archive;
mod cluster;
mod connection;
mod growth;
mod schedule;
mod trader;
mod transfers;
mod transport;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use coracle::prelude::*;
use os::thread::AgentThread;
use runtime::Nanos;
use runtime::config::SettingError;
use runtime::idle::IdleStrategy;

use crate::Failure;

/// Maximum number of fragments in one poll.
const FRAGMENT_LIMIT: usize = 256;
/// Number of polls between two reads of the clock. Reading the clock after each poll would slow
/// down the measurement.
const POLLS_PER_CLOCK_READ: u32 = 64;
/// How often a process that serves others, such as a driver, checks whether its threads still run.
const POLL_INTERVAL: Nanos = Nanos::from_millis(100);
/// How long to wait at most for a connection or a recording.
const WAIT_MAX: Nanos = Nanos::from_secs(20);
/// Duration of a step of the warm-up.
const WARM_UP_STEP: Nanos = Nanos::from_millis(500);

/// Runs a role until it is done. Roles that serve others, such as `driver`, run until the process
/// is killed.
///
/// # Errors
/// Any failure of the role. It is printed to standard output too, for the parent process.
pub(crate) fn run(name: &str, options: &[String]) -> Result<(), Failure> {
    let result = run_role(name, options);
    if let Err(failure) = &result {
        println!("FAIL: {failure}");
    }
    result
}

fn run_role(name: &str, options: &[String]) -> Result<(), Failure> {
    let options = Options::parse(options)?;
    os::process::die_with_parent(options.number("parent")?)?;
    match name {
        "driver" => transport::driver(&options),
        "publish" => transport::publish(&options),
        "publish-batches" => transport::publish_batches(&options),
        "subscribe" => transport::subscribe(&options),
        "ping" => transport::ping(&options),
        "pong" => transport::pong(&options),
        "archive" => archive::archive(&options),
        "record" => archive::record(&options),
        "replay" => archive::replay(&options),
        "add-publications" => growth::add_publications(&options),
        "add-recordings" => growth::add_recordings(&options),
        "member" => cluster::member(&options),
        "load" => cluster::load(&options),
        "load-at-rate" => cluster::load_at_rate(&options),
        "requests" => connection::requests(&options),
        "requests-at-rate" => connection::requests_at_rate(&options),
        "trader" => trader::trader(&options),
        "transfers" => transfers::transfers(&options),
        "idle-connections" => connection::idle_connections(&options),
        "first-echo" => cluster::first_echo(&options),
        "outage" => cluster::outage(&options),
        "restartable-member" => cluster::restartable_member(&options),
        "count-echoes" => cluster::count_echoes(&options),
        _ => Err(format!("unknown role {name}").into()),
    }
}

/// Options of a role, by name.
struct Options(BTreeMap<String, String>);

impl Options {
    fn parse(options: &[String]) -> Result<Self, Failure> {
        let pair = |option: &String| match option.split_once('=') {
            Some((name, value)) => Ok((name.to_string(), value.to_string())),
            None => Err(format!("{option}: expected NAME=VALUE")),
        };
        Ok(Self(options.iter().map(pair).collect::<Result<_, _>>()?))
    }

    fn text(&self, name: &str) -> Result<&str, Failure> {
        Ok(self.0.get(name).ok_or_else(|| format!("{name}: missing option"))?)
    }

    fn number<T: TryFrom<u64>>(&self, name: &str) -> Result<T, Failure> {
        let number = self.text(name)?.parse::<u64>()?;
        T::try_from(number).map_err(|_| format!("{name}={number}: too large").into())
    }

    fn duration(&self, name: &str) -> Result<Nanos, Failure> {
        Ok(Nanos::from_millis(self.number::<u32>(name)?.into()))
    }

    fn stream(&self, name: &str) -> Result<StreamId, Failure> {
        Ok(StreamId(self.number::<u16>(name)?.into()))
    }

    /// A message of zeros. The option `length` is its length in bytes.
    fn message(&self) -> Result<Vec<u8>, Failure> {
        Ok(vec![0; self.number::<u32>("length")?.try_into()?])
    }

    /// The option `idle`, for the thread of a driver, archive, node or cluster client.
    fn idle_strategy(&self) -> Result<IdleStrategy, Failure> {
        let idle = self.text("idle")?.parse::<node::Idle>();
        // `true`: the thread has sockets, on which it may wait.
        Ok(idle.map_err(|cause| format!("idle: {cause}"))?.strategy(true))
    }

    /// The option `idle`, for any other client.
    fn client_idle(&self) -> Result<ClientIdle, Failure> {
        match self.text("idle")? {
            "spin" => Ok(ClientIdle::Spin),
            "yield" => Ok(ClientIdle::Yield),
            other => Err(format!("idle={other}: expected spin or yield").into()),
        }
    }

    /// Passes the name and the value of each property to `set`, which configures one part, such as
    /// the driver. Ignores properties that belong only to other parts, because every process of a
    /// benchmark gets all of the user's properties.
    ///
    /// # Errors
    /// No part has the property, or the value is invalid.
    fn set_properties(
        &self,
        mut set: impl FnMut(&str, &str) -> Result<(), SettingError>,
    ) -> Result<(), Failure> {
        for (name, value) in self.0.iter().filter(|(name, _)| is_property(name)) {
            match set(name, value) {
                Err(SettingError::Unknown(_)) if is_option_of_any_part(name) => {}
                result => result?,
            }
        }
        Ok(())
    }

    fn driver_config(&self) -> Result<driver::Config, Failure> {
        let mut config = driver::Config::at(self.text("dir")?);
        self.set_properties(|name, value| config.set(name, value))?;
        Ok(config)
    }

    /// The configuration of a client of the driver.
    fn client_config(&self) -> Result<client::Config, Failure> {
        let directory = PathBuf::from(self.text("dir")?);
        let mut config = client::Config { directory, ..Default::default() };
        self.set_properties(|name, value| config.set(name, value))?;
        Ok(config)
    }

    fn connect(&self) -> Result<Client, Failure> {
        Ok(Client::connect(self.client_config()?)?)
    }
}

/// Whether an option is a property of a part of a node, and not an option of the role. Properties
/// that Aeron does not have begin with `coracle.`.
fn is_property(name: &str) -> bool {
    name.starts_with("aeron.") || name.starts_with("coracle.")
}

fn is_option_of_any_part(name: &str) -> bool {
    let rows = [node::Config::options(), cluster_client::Config::options()];
    rows.iter().flatten().any(|row| row.property == name)
}

/// How a client idles when a poll returns nothing, or when a publication does not accept a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientIdle {
    Spin,
    Yield,
}

impl ClientIdle {
    #[inline]
    fn idle(self) {
        match self {
            Self::Spin => std::hint::spin_loop(),
            Self::Yield => std::thread::yield_now(),
        }
    }
}

/// Waits until the condition is true. Fails after [`WAIT_MAX`]. `awaited` names the condition in
/// the error message.
fn wait_until(awaited: &str, mut condition: impl FnMut() -> bool) -> Result<(), Failure> {
    let end = os::clock::now().mono + WAIT_MAX;
    while !condition() {
        if os::clock::now().mono > end {
            let seconds = WAIT_MAX.as_millis() / 1000;
            return Err(format!("timed out after {seconds} s while waiting for {awaited}").into());
        }
        std::thread::yield_now();
    }
    Ok(())
}

/// Offers a message until the publication accepts it.
#[inline]
fn offer(
    publication: &mut ExclusivePublication,
    message: &[u8],
    client_idle: ClientIdle,
) -> Result<(), OfferError> {
    loop {
        match publication.offer(message) {
            Ok(_) => return Ok(()),
            Err(OfferError::AdminAction | OfferError::BackPressured | OfferError::NotConnected) => {
                client_idle.idle();
            }
            Err(error) => return Err(error),
        }
    }
}

/// Reports that this process is ready, and waits. Returns only if one of its threads has ended,
/// which is an error.
fn serve(threads: &[AgentThread]) -> Result<(), Failure> {
    println!("READY");
    while !threads.iter().any(AgentThread::is_finished) {
        os::thread::sleep(POLL_INTERVAL);
    }
    Err("a thread of this process has ended".into())
}

/// Repeats `step` until the parent process ends the warm-up, or until its limit. `step` works for
/// about the time that it is given, and returns the number of its messages.
fn warm_up(
    options: &Options,
    mut step: impl FnMut(Nanos) -> Result<u64, Failure>,
) -> Result<(), Failure> {
    let warm_file = Path::new(options.text("warm")?);
    let mut start = os::clock::now_mono();
    let limit = start + options.duration("warm-up-ms")?;
    while start < limit && !warm_file.exists() {
        let messages = step(WARM_UP_STEP)?;
        let end = os::clock::now_mono();
        println!("WARMING {messages} {}", (end - start).0);
        start = end;
    }
    Ok(())
}

/// Room for the times of a run. Its pages are written once, as a JVM does, so that the measurement
/// has no page faults from them.
fn room_for_times(options: &Options) -> Result<Vec<i64>, Failure> {
    let mut times = std::hint::black_box(vec![1; options.number("samples")?]);
    times.clear();
    Ok(times)
}

/// Prints the result of a role for the parent process.
fn print_result(messages: u64, bytes: u64, nanos: Nanos) {
    println!("MEASURED {messages} {bytes} {}", nanos.0);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(texts: &[&str]) -> Result<Options, Failure> {
        Options::parse(&texts.iter().map(ToString::to_string).collect::<Vec<_>>())
    }

    #[test]
    fn options_are_read_by_name() {
        let options = options(&["length=32", "idle=yield", "warm-up-ms=1500", "dir=/a=b"]).unwrap();
        assert_eq!(options.message().unwrap(), [0; 32]);
        assert_eq!(options.client_idle().unwrap(), ClientIdle::Yield);
        assert_eq!(options.idle_strategy().unwrap(), IdleStrategy::Yield);
        assert_eq!(options.duration("warm-up-ms").unwrap(), Nanos::from_millis(1500));
        assert_eq!(options.text("dir").unwrap(), "/a=b");
        assert_eq!(options.text("channel").unwrap_err().to_string(), "channel: missing option");
        assert!(options.number::<u8>("warm-up-ms").is_err());
    }

    #[test]
    fn every_part_gets_its_own_properties() {
        let texts = ["dir=/x", "aeron.mtu.length=8k", "aeron.archive.file.sync.level=0"];
        assert_eq!(options(&texts).unwrap().driver_config().unwrap().terms.mtu, 8192);
        assert!(options(&["no value"]).is_err());
        assert!(options(&["dir=/x", "aeron.no.such.option=1"]).unwrap().driver_config().is_err());
        assert!(options(&["dir=/x", "coracle.no.such.option=1"]).unwrap().driver_config().is_err());
        let options = options(&[
            "dir=/x",
            "aeron.client.keepalive.interval=1s",
            "coracle.archive.wal=true",
            "coracle.cluster.wal=true",
            "coracle.cluster.client.keep.alive.interval=1s",
            "coracle.sender.batch=16",
        ])
        .unwrap();
        assert_eq!(options.driver_config().unwrap().sockets.send_batch, 16);
        assert_eq!(options.client_config().unwrap().keep_alive_interval, Nanos::from_secs(1));
        let mut archive = ::archive::Config::default();
        options.set_properties(|name, value| archive.set(name, value)).unwrap();
        assert!(archive.storage.wal == Some(true), "coracle.archive.wal must set this field");
    }

    #[test]
    fn an_unknown_role_is_refused() {
        let parent = format!("parent={}", std::os::unix::process::parent_id());
        let refused = run_role("no-such-role", &[parent]).unwrap_err().to_string();
        assert_eq!(refused, "unknown role no-such-role");
    }
}
