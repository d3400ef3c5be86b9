//! A typed service with keys, a feed, timers and two versions of its rules, and its client.
//!
//! ```text
//! meter FILE.toml         runs a member; with METER_RULES=1, one that has only the first rules
//! meter client MEMBERS    executes the lines of its input: see `execute_line`
//! ```

#![allow(clippy::print_stdout, clippy::disallowed_methods)] // The client reads and prints.

use std::collections::BTreeSet;
use std::error::Error;
use std::net::IpAddr;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coracle::connection::DriverChoice;
use coracle::typed::{
    Client, ClientError, Codec, Context, Data, Events, OnTimer, Options, Previous, QueryContext,
    Service, State, Table, Timers,
};
use coracle::{ConnectOptions, FeedPlace};
use serde::{Deserialize, Serialize};

/// Stored keys must not expire, however much later a test opens them.
const KEY_TIME: Duration = Duration::from_secs(200 * 365 * 24 * 3600);
const READINGS_PER_QUERY: usize = 100;

/// The readings that this process has executed, which shows whether it began at a snapshot. It is
/// no part of the state, and publishes no other data.
static EXECUTED: AtomicU64 = AtomicU64::new(0);

#[derive(Serialize, Deserialize, Data)]
enum Command {
    Record { id: u64, value: f64 },
    Remind { id: u64, delay_ms: i64 },
    Pad { length: usize },
    Register { id: u64, address: String },
}

#[derive(Serialize, Deserialize, Data)]
enum Query {
    Readings { first: u64 },
    Summary,
    Timers,
    Executed,
}

#[derive(Serialize, Deserialize, Data)]
enum Event {
    Recorded { id: u64, value: f64 },
    Reminded { id: u64 },
    Padding(String),
}

#[derive(Default, Serialize, Deserialize, Data)]
struct FirstReading {
    value: f64,
    count: u32,
}

#[derive(Default, State)]
struct FirstMeter {
    readings: Table<u64, FirstReading>,
    sum: f64,
    timers: Timers<u64>,
    reminded: BTreeSet<u64>,
}

#[derive(Default, Serialize, Deserialize, Data)]
struct Reading {
    /// The sum before this reading; 0 for one of the first rules.
    #[serde(default)]
    base: f64,
    value: f64,
    count: u32,
}

/// The commit 7e0deba9 writes snapshots with such a row, but cannot load them.
#[derive(Debug, Serialize, Deserialize, Data)]
#[serde(tag = "kind")]
enum Device {
    Local { serial: u128 },
    Remote { address: IpAddr, serial: u128 },
}

#[derive(Default, State)]
struct Meter {
    readings: Table<u64, Reading>,
    sum: f64,
    timers: Timers<u64>,
    reminded: BTreeSet<u64>,
    devices: Table<u64, Device>,
}

fn emit<S: Events<Event = Event>>(context: &mut Context<'_, S>, event: &Event) -> String {
    context.emit(event).map_or_else(|error| error.to_string(), |()| "done".to_string())
}

/// What both versions have in common.
macro_rules! meter {
    ($name:ident) => {
        impl $name {
            fn execute_common(&mut self, context: &mut Context<'_, Self>, it: Command) -> String {
                match it {
                    Command::Record { id, value } => {
                        EXECUTED.fetch_add(1, Ordering::Relaxed);
                        self.sum += value;
                        emit(context, &Event::Recorded { id, value });
                        self.readings.update_or_default(id, |reading| {
                            (reading.value, reading.count) = (value, reading.count + 1);
                            format!("{id} {value:?} {}", reading.count)
                        })
                    }
                    Command::Remind { id, delay_ms } => {
                        self.timers.set(id, context.time() + delay_ms);
                        "done".to_string()
                    }
                    Command::Pad { length } => emit(context, &Event::Padding(".".repeat(length))),
                    Command::Register { .. } => "unknown".to_string(),
                }
            }
        }

        impl Events for $name {
            type Event = Event;
        }

        impl OnTimer<u64> for $name {
            fn on_timer(&mut self, context: &mut Context<'_, Self>, id: u64) {
                self.reminded.insert(id);
                emit(context, &Event::Reminded { id });
            }
        }
    };
}

meter!(FirstMeter);
meter!(Meter);

impl Service for FirstMeter {
    type Command = Command;
    type Query = Query;
    type Answer = String;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) -> String {
        self.execute_common(context, command)
    }

    fn query(&self, _: &QueryContext<'_>, _: Query) -> String {
        String::new()
    }

    fn configure(options: &mut Options) {
        options.key_time = KEY_TIME;
    }
}

impl Service for Meter {
    type Command = Command;
    type Query = Query;
    type Answer = String;

    const RULES: u32 = 2;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) -> String {
        match command {
            Command::Record { id, .. } => {
                self.readings.update_or_default(id, |reading| reading.base = self.sum);
                self.execute_common(context, command)
            }
            Command::Register { id, address } => {
                let serial = u128::MAX - u128::from(id);
                let remote = |address| Device::Remote { address, serial };
                self.devices.insert(id, address.parse().map_or(Device::Local { serial }, remote));
                "done".to_string()
            }
            _ => self.execute_common(context, command),
        }
    }

    fn query(&self, _: &QueryContext<'_>, query: Query) -> String {
        match query {
            Query::Readings { first } => {
                let rows = self.readings.range(first..).take(READINGS_PER_QUERY);
                rows.map(|(id, it)| format!("{id} {:?} {} {:?}\n", it.value, it.count, it.base))
                    .collect()
            }
            Query::Summary => format!("sum {:?}, devices {:?}", self.sum, *self.devices),
            Query::Timers => {
                format!("set {:?}, fired {:?}", **self.timers.deadlines(), self.reminded)
            }
            Query::Executed => EXECUTED.load(Ordering::Relaxed).to_string(),
        }
    }

    fn previous() -> Option<Previous<Self>> {
        Some(Previous::new::<FirstMeter>())
    }

    fn configure(options: &mut Options) {
        options.key_time = KEY_TIME;
    }
}

type Outcome = Result<(), Box<dyn Error>>;

fn run_client(members: &str) -> Outcome {
    let options = ConnectOptions::new().driver(DriverChoice::Embedded);
    let wait = Duration::from_secs(60);
    let client = Client::connect_with(members, options.connect_timeout(wait).timeout(wait))?;
    let client = client.with_codec(Codec::Json);
    for line in std::io::stdin().lines() {
        execute_line(&client, &line?)?;
    }
    Ok(client.connection().close()?)
}

fn execute_line(client: &Client<Meter>, line: &str) -> Outcome {
    let answer = match line.split(' ').collect::<Vec<_>>()[..] {
        ["record", id, value] => record(client, id.parse()?, value.parse()?)?,
        ["remind", id, delay_ms] => {
            client.execute(&Command::Remind { id: id.parse()?, delay_ms: delay_ms.parse()? })?
        }
        ["pad", length] => client.execute(&Command::Pad { length: length.parse()? })?,
        ["register", id, address] => {
            client.execute(&Command::Register { id: id.parse()?, address: address.into() })?
        }
        ["timers"] => client.query(&Query::Timers)?,
        ["executed"] => client.query(&Query::Executed)?,
        ["state"] => return print_state(client),
        ["events"] => return print_events(client),
        _ => return Err(format!("{line}: no such command").into()),
    };
    println!("{answer}");
    Ok(())
}

/// The id of a reading is also its key.
fn record(client: &Client<Meter>, id: u64, value: f64) -> Result<String, ClientError> {
    client.execute_once(id.to_string(), &Command::Record { id, value })
}

/// Prints `ID VALUE COUNT BASE` for each reading, and then the summary.
fn print_state(client: &Client<Meter>) -> Outcome {
    let mut first = 0;
    loop {
        let page = client.query(&Query::Readings { first })?;
        let Some((last, _)) = page.lines().last().and_then(|it| it.split_once(' ')) else { break };
        first = last.parse::<u64>()? + 1;
        print!("{page}");
    }
    println!("{}", client.query(&Query::Summary)?);
    Ok(())
}

/// Prints the place, the time, the length and the first bytes of each event.
fn print_events(client: &Client<Meter>) -> Outcome {
    let mut place = FeedPlace::after(0);
    loop {
        let events = client.connection().read_feed(&mut place)?;
        if events.is_empty() {
            return Ok(());
        }
        for event in events {
            let (length, text) = (event.payload.len(), String::from_utf8_lossy(&event.payload));
            println!("{} {} {length} {text:.70}", event.place, event.time);
        }
    }
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [role, members] if role == "client" => run_client(members).map(|()| ExitCode::SUCCESS),
        _ if std::env::var("METER_RULES").is_ok_and(|it| it == "1") => {
            Ok(coracle::typed::run::<FirstMeter>())
        }
        _ => Ok(coracle::typed::run::<Meter>()),
    }
}
