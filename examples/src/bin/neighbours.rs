//! The service and the clients of tests/gateway/neighbours.py: one careless caller, and a single
//! writer beside it that measures its waits.
//!
//! ```text
//! neighbours MEMBER.toml     a member; with REPAIRED=1 no transfer panics
//! neighbours LOAD MEMBERS    open, transfers, panics, query, burst, bulk, timers, field or audit
//! ```

#![allow(clippy::print_stdout, clippy::disallowed_methods)] // The client measures and prints times.

use std::collections::VecDeque;
use std::error::Error;
use std::process::ExitCode;
use std::sync::LazyLock;
use std::thread;
use std::time::{Duration, Instant};

use coracle::typed::{
    Client, Context, Data, OnTimer, QueryContext, Refusal, Service, State, Table, Timers,
};
use serde::{Deserialize, Serialize};

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

const MILLION: u64 = 1_000_000;
const BATCH: u64 = 8_000;
static IS_REPAIRED: LazyLock<bool> = LazyLock::new(|| std::env::var_os("REPAIRED").is_some());

#[derive(Serialize, Deserialize, Data)]
struct Transfer {
    from: u64,
    to: u64,
    panics: bool,
}

#[derive(Serialize, Deserialize, Data)]
enum Command {
    Open(u64),
    Transfer(Transfer),
    Batch(Vec<Transfer>),
    SetTimers(u64),
    FillField(usize),
    Write(String),
}

#[derive(Serialize, Deserialize, Data)]
enum Query {
    Wait(u64),
    Long(usize),
    Timers,
    Audit,
}

#[derive(Default, State)]
struct Bank {
    /// Debits and credits.
    accounts: Table<u64, (u64, u64)>,
    timers: Timers<u64>,
    field: Vec<u64>,
}

impl Bank {
    fn transfer(&mut self, transfer: &Transfer) {
        self.accounts.update(&transfer.from, |it| it.0 += 1);
        assert!(!transfer.panics || *IS_REPAIRED, "half of a transfer");
        self.accounts.update(&transfer.to, |it| it.1 += 1);
    }
}

impl Service for Bank {
    type Command = Command;
    type Query = Query;
    type Answer = String;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) -> String {
        match command {
            Command::Open(id) => self.accounts.extend((id..id + BATCH).map(|it| (it, (0, 0)))),
            Command::Transfer(transfer) => self.transfer(&transfer),
            Command::Batch(all) => all.iter().for_each(|it| self.transfer(it)),
            Command::SetTimers(id) => {
                let first = self.timers.deadlines().get(&0).copied();
                let deadline = first.unwrap_or_else(|| context.time() + 8_000);
                (id..id + BATCH).for_each(|it| self.timers.set(it, deadline));
            }
            Command::FillField(bytes) => self.field = vec![1; bytes / 8],
            Command::Write(_) => {}
        }
        String::new()
    }

    fn query(&self, _: &QueryContext<'_>, query: Query) -> String {
        match query {
            Query::Wait(ms) => {
                thread::sleep(Duration::from_millis(ms));
                String::new()
            }
            Query::Long(length) => "x".repeat(length),
            Query::Timers => self.timers.deadlines().len().to_string(),
            Query::Audit => {
                let sums = self.accounts.values().fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
                format!("debits and credits {sums:?}")
            }
        }
    }
}

impl OnTimer<u64> for Bank {
    fn on_timer(&mut self, _: &mut Context<'_, Self>, _: u64) {}
}

fn transfer(number: u64, panics: bool) -> Transfer {
    let [from, to] = [7_919, 104_729].map(|prime| number * prime % MILLION);
    Transfer { from, to, panics }
}

/// Keeps up to 4,000 commands in flight, which do a million things in all.
fn execute_all(bank: &Client<Bank>, mut all: impl Iterator<Item = Command>) -> Outcome<String> {
    let (began, mut waiting, mut failed) = (Instant::now(), VecDeque::new(), 0);
    loop {
        for command in all.by_ref().take(4_000 - waiting.len()) {
            waiting.push_back(bank.start(&command)?);
        }
        match waiting.pop_front().map(|mut it| it.wait()) {
            None => return Ok(format!("{}, {failed} failed", rate(began))),
            Some(Err(error)) if error == Refusal::Failed.into() => failed += 1,
            Some(result) => drop(result?),
        }
    }
}

fn rate(began: Instant) -> String {
    format!("{}/s", u128::from(MILLION) * 1_000 / began.elapsed().as_millis().max(1))
}

fn load(name: &str, bank: &Client<Bank>) -> Outcome<String> {
    let batches = (0..MILLION).step_by(BATCH as usize);
    let batch = |id| Command::Batch((id..id + BATCH).map(|it| transfer(it, false)).collect());
    let one = |id| Command::Transfer(transfer(id, name == "panics" && id % 1_000 == 500));
    match name {
        "open" => execute_all(bank, batches.map(Command::Open)),
        "transfers" | "panics" => execute_all(bank, (0..MILLION).map(one)),
        "bulk" => execute_all(bank, batches.map(batch)),
        "field" => Ok(bank.execute(&Command::FillField(MILLION as usize))?),
        "audit" => Ok(bank.query(&Query::Audit)?),
        "query" => Ok(bank.query(&Query::Wait(5_000))?),
        "burst" => {
            let all = (0..1_000).map(|_| bank.connection().start_query(br#"{"Wait":5}"#));
            all.collect::<Vec<_>>().into_iter().try_for_each(|it| it?.wait().map(drop))?;
            Ok(String::new())
        }
        "timers" => {
            let due = Instant::now() + Duration::from_secs(8);
            execute_all(bank, batches.map(Command::SetTimers))?;
            while bank.query(&Query::Timers)? != "0" {
                thread::sleep(Duration::from_millis(20));
            }
            Ok(rate(due))
        }
        _ => Err(format!("{name}: no such load").into()),
    }
}

fn main() -> Outcome<ExitCode> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let (name, members) = match &arguments[..] {
        [name, members] if name.chars().all(char::is_alphabetic) => (name.clone(), members),
        _ => return Ok(coracle::typed::run::<Bank>()),
    };
    let (writer, bank) = (Client::<Bank>::connect(members)?, Client::connect(members)?);
    let (careless, mut waits) = (thread::spawn(move || load(&name, &bank)), Vec::new());
    while waits.is_empty() || !careless.is_finished() {
        let began = Instant::now();
        writer.execute(&Command::Write(String::new()))?;
        waits.push(began.elapsed());
        thread::sleep(Duration::from_millis(1));
    }
    waits.sort_unstable();
    let [p50, p99, longest] = [50, 99, 100].map(|it| waits[(waits.len() - 1) * it / 100]);
    let result = careless.join().map_err(|_| "the load has panicked")??;
    println!("the writer waits p50 {p50:.1?}, p99 {p99:.1?}, at most {longest:.1?}; {result}");
    Ok(ExitCode::SUCCESS)
}
