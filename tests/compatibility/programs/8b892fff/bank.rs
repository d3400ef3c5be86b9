//! A typed service with a table on disk, whose `Err` keeps its changes, and its client.
//!
//! ```text
//! bank FILE.toml                       runs a member or a standby
//! bank load MEMBERS FIRST END_FILE     withdraws until the file exists, and prints `ID ANSWER`
//! bank repeat MEMBERS ID               sends that withdrawal again
//! bank state|events|executed MEMBER    asks one member, also a follower
//! ```

#![allow(clippy::print_stdout, clippy::disallowed_methods)] // The client prints, and has threads.

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coracle::connection::DriverChoice;
use coracle::typed::{Client, Context, Data, DiskTable, Events, QueryContext, Service, State};
use coracle::{ConnectOptions, FeedPlace};
use serde::{Deserialize, Serialize};
use wire::numbered::envelope::Envelope;

const ROWS_PER_QUERY: usize = 100;
const LOAD_THREADS: u64 = 4;

/// The commands that this process has executed, which shows whether it began at a snapshot. It is
/// no part of the state, and publishes no other data.
static EXECUTED: AtomicU64 = AtomicU64::new(0);

#[derive(Serialize, Deserialize, Data)]
pub(crate) struct Withdrawal {
    id: u64,
}

#[derive(Serialize, Deserialize, Data)]
pub(crate) enum Query {
    Attempts { first: u64 },
    Executed,
}

/// How often each withdrawal was executed.
pub(crate) type Attempts = DiskTable<u64, u32>;
pub(crate) type Answer = Result<String, String>;

#[derive(Default, State)]
pub(crate) struct Bank {
    attempts: Attempts,
}

/// Changes the table and emits an event, and only then refuses each third id with `error`.
pub(crate) fn withdraw<S: Events<Event = u64>>(
    attempts: &mut Attempts,
    context: &mut Context<'_, S>,
    Withdrawal { id }: Withdrawal,
    error: &str,
) -> Answer {
    EXECUTED.fetch_add(1, Ordering::Relaxed);
    attempts.update_or_default(id, |count| *count += 1);
    context.emit(&id).map_err(|it| it.to_string())?;
    if id.is_multiple_of(3) { Err(error.to_string()) } else { Ok("paid".to_string()) }
}

pub(crate) fn read(attempts: &Attempts, query: &Query) -> String {
    match *query {
        Query::Attempts { first } => {
            let rows = attempts.range(first..).take(ROWS_PER_QUERY);
            rows.map(|(id, count)| format!("{id} {count}\n")).collect()
        }
        Query::Executed => format!("{}\n", EXECUTED.load(Ordering::Relaxed)),
    }
}

impl Events for Bank {
    type Event = u64;
}

impl Service for Bank {
    type Command = Withdrawal;
    type Query = Query;
    type Answer = Answer;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Withdrawal) -> Answer {
        withdraw(&mut self.attempts, context, command, "kept")
    }

    fn query(&self, _: &QueryContext<'_>, query: Query) -> Answer {
        Ok(read(&self.attempts, &query))
    }
}

type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// The id is also the key. Each fifth withdrawal has a field that the service lacks.
fn send(client: &Client<Bank>, id: u64) -> Outcome {
    let unknown = if id.is_multiple_of(5) { r#","limit":7"# } else { "" };
    let key = id.to_string();
    let envelope = Envelope { key: key.as_bytes(), ..Envelope::default() };
    let mut request = envelope.encode().ok_or("the key is too long")?;
    request.extend(format!(r#"{{"id":{id}{unknown}}}"#).bytes());
    let answer = client.connection().request(&request)?;
    println!("{id} {}", String::from_utf8_lossy(&answer));
    Ok(())
}

fn load(client: &Client<Bank>, first: u64, end_file: &Path) -> Outcome {
    let run = |thread: u64| -> Outcome {
        let ids = (0..).map(|round| first + round * LOAD_THREADS + thread);
        for id in ids.take_while(|_| !end_file.exists()) {
            send(client, id)?;
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..LOAD_THREADS).map(|it| scope.spawn(move || run(it))).collect();
        threads.into_iter().try_for_each(|it| it.join().map_err(|_| "a thread has panicked")?)
    })
}

/// Prints `ID COUNT` for each row.
fn print_state(client: &Client<Bank>) -> Outcome {
    let mut first = 0;
    loop {
        let page = client.query(&Query::Attempts { first })??;
        let Some((last, _)) = page.lines().last().and_then(|it| it.split_once(' ')) else {
            return Ok(());
        };
        first = last.parse::<u64>()? + 1;
        print!("{page}");
    }
}

/// Prints `ID PLACE TIME` for each event.
fn print_events(client: &Client<Bank>) -> Outcome {
    let mut place = FeedPlace::after(0);
    loop {
        let events = client.connection().read_feed(&mut place)?;
        if events.is_empty() {
            return Ok(());
        }
        for event in events {
            println!("{} {} {}", String::from_utf8_lossy(&event.payload), event.place, event.time);
        }
    }
}

fn run_client(command: &str, members: &str, rest: &[&str]) -> Outcome {
    let options = ConnectOptions::new().driver(DriverChoice::Embedded).read_only(rest.is_empty());
    let wait = Duration::from_secs(60);
    let client = Client::connect_with(members, options.connect_timeout(wait).timeout(wait))?;
    match (command, rest) {
        ("load", [first, end_file]) => load(&client, first.parse()?, Path::new(end_file))?,
        ("repeat", [id]) => send(&client, id.parse()?)?,
        ("state", []) => print_state(&client)?,
        ("events", []) => print_events(&client)?,
        ("executed", []) => print!("{}", client.query(&Query::Executed)??),
        _ => return Err(format!("{command}: no such command").into()),
    }
    Ok(client.connection().close()?)
}

pub(crate) fn main() -> Outcome<ExitCode> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    match &arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [command, members, rest @ ..] if !command.contains('.') => {
            run_client(command, members, rest).map(|()| ExitCode::SUCCESS)
        }
        _ => Ok(coracle::typed::run::<Bank>()),
    }
}
