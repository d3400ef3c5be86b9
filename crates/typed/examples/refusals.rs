//! Measures the CPU time of a refused command beside that of a success
//! (docs/services/transactions.md). Each includes the client's encoding and decoding. Needs Linux.

#![allow(clippy::disallowed_methods, clippy::print_stdout)] // This is a program.

// The derive macros name their traits by way of the crate `coracle`.
extern crate self as coracle;

use std::collections::BTreeSet;

use coracle_typed as typed;
use coracle_typed::{Context, QueryContext, Service, Table, TestService};
use serde::{Deserialize, Serialize};

const ROWS: u64 = 1_000_000;
const MEASURED_NS: u64 = 300_000_000;

#[derive(Default, derive::State)]
struct Ledger {
    rows: Table<u64, u64>,
    plain: Vec<u8>,
    has_index: bool,
    #[state(rebuild = Self::total)]
    total: u64,
    #[state(rebuild = Self::index)]
    index: BTreeSet<u64>,
}

#[derive(Clone, Copy, Serialize, Deserialize, derive::Data)]
enum Command {
    Fill,
    Shape { has_index: bool, plain_bytes: usize },
    Succeed,
    Refuse,
    ChangeAndRefuse,
}

impl Ledger {
    fn total(&self) -> u64 {
        self.rows.values().sum()
    }

    fn index(&self) -> BTreeSet<u64> {
        if self.has_index { self.rows.keys().copied().collect() } else { BTreeSet::new() }
    }

    fn deposit(&mut self, account: u64) {
        self.rows.update(&account, |balance| *balance += 1);
        self.total += 1;
    }
}

impl Service for Ledger {
    type Command = (Command, u64);
    type Query = ();
    type Answer = Result<(), u64>;

    fn execute(
        &mut self,
        _: &mut Context<'_, Self>,
        (command, row): Self::Command,
    ) -> Self::Answer {
        match command {
            Command::Fill => self.rows = (0..ROWS).map(|it| (it, 0)).collect(),
            Command::Shape { has_index, plain_bytes } => {
                (self.has_index, self.plain) = (has_index, vec![1; plain_bytes]);
                self.index = self.index();
            }
            Command::Succeed => self.deposit(row),
            Command::Refuse => return Err(self.rows[&row]),
            Command::ChangeAndRefuse => {
                self.deposit(row);
                return Err(0);
            }
        }
        Ok(())
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Self::Answer {
        Ok(())
    }
}

fn cpu_ns() -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok();
    text.and_then(|it| it.split(' ').next()?.parse().ok()).expect("this system is Linux")
}

/// Microseconds for each command, while the pattern repeats. A first period of the same length is
/// not counted.
fn measure(ledger: &mut TestService<Ledger>, pattern: &[Command]) -> f64 {
    let mut period = || {
        let (began, mut count) = (cpu_ns(), 0_u64);
        while cpu_ns() - began < MEASURED_NS {
            for command in pattern.iter().cycle().take(pattern.len().max(count as usize / 4)) {
                let _ = ledger.execute(&(*command, count * 7_919 % ROWS));
                count += 1;
            }
        }
        (cpu_ns() - began) as f64 / count as f64 / 1e3
    };
    period();
    period()
}

fn main() {
    use Command::{ChangeAndRefuse, Refuse, Succeed};
    let mut ledger = TestService::<Ledger>::default();
    let _ = ledger.execute(&(Command::Fill, 0));
    println!("Microseconds of CPU time for a command, beside a million rows and a rebuilt sum.\n");
    println!("| also | success | Err, no change | both in turn | Err, a row changed |");
    println!("|---|---:|---:|---:|---:|");
    for (name, has_index, plain_bytes) in [
        ("nothing", false, 0),
        ("a rebuilt index of all rows", true, 0),
        ("a plain field of 1 MB", false, 1_000_000),
        ("both", true, 1_000_000),
    ] {
        // The second command lets a checkpoint see the new size.
        for command in [Command::Shape { has_index, plain_bytes }, Refuse] {
            let _ = ledger.execute(&(command, 0));
        }
        let patterns = [&[Succeed][..], &[Refuse], &[Succeed, Refuse], &[ChangeAndRefuse]];
        let cells = patterns.map(|it| format!("{:.1}", measure(&mut ledger, it)));
        println!("| {name} | {} |", cells.join(" | "));
    }
}
