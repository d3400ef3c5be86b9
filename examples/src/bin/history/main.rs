//! A ledger whose history outgrows the memory, and the clients that measure and audit it.
//!
//! ```text
//! history FILE                                       runs a member; HISTORY_RULES=2 is a release
//! history load|audit|look-up MEMBERS rising|random FROM TO
//! ```
//!
//! Transfers are numbered, and all that one has follows from its number. Each client prints JSON.

#![allow(clippy::print_stdout, clippy::disallowed_methods)] // The clients measure and print times.

mod service;

use std::collections::VecDeque;
use std::error::Error;
use std::ops::Range;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use coracle::typed::{Client, Codec};
use service::{Answer, ChargedTransfer, History, Payment, Query, mix, weigh};

const ACCOUNTS: u64 = 100_000;
/// The audit reads the statements of so many accounts.
const STATEMENTS: usize = 500;
/// Most commands without an answer.
const WINDOW: usize = 1_000;
const SAMPLES: u64 = 1_000;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

struct Run {
    client: Client<History>,
    is_random: bool,
    numbers: Range<u64>,
}

fn main() -> Outcome<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let task = match arguments.first().map(String::as_str) {
        Some("load") => Run::load,
        Some("audit") => Run::audit,
        Some("look-up") => Run::look_up,
        _ if std::env::var_os("HISTORY_RULES").is_some_and(|it| it == "2") => {
            return Ok(coracle::typed::run::<History<ChargedTransfer>>());
        }
        _ => return Ok(coracle::typed::run::<History>()),
    };
    let [_, members, ids, from, to] = &arguments[..] else {
        return Err("usage: history load|audit|look-up MEMBERS rising|random FROM TO".into());
    };
    let client = Client::connect(members)?.with_codec(Codec::Compact);
    task(&Run { client, is_random: ids == "random", numbers: from.parse()?..to.parse()? })?;
    Ok(ExitCode::SUCCESS)
}

impl Run {
    /// A rising id has the number above 64 random bits, much like a UUID of version 7.
    fn transfer(&self, number: u64) -> (u128, Payment) {
        let [high, low, from, to, amount] = [0, 1, 2, 3, 4].map(|it| mix(5 * number + it));
        let id = u128::from(if self.is_random { high } else { number }) << 64 | u128::from(low);
        let (from, to) = (from % ACCOUNTS, 1 + to % (ACCOUNTS - 1));
        let [from, to, amount] =
            [from, (from + to) % ACCOUNTS, amount % 10_000].map(|it| it as u32);
        (id, Payment { from, to, amount })
    }

    fn load(&self) -> Outcome {
        self.send(self.numbers.clone())
    }

    /// The idempotency key is the id as a text.
    fn send(&self, mut numbers: impl Iterator<Item = u64>) -> Outcome {
        let (start, mut pending, mut times) = (Instant::now(), VecDeque::new(), Vec::new());
        loop {
            for transfer in
                numbers.by_ref().take(WINDOW - pending.len()).map(|it| self.transfer(it))
            {
                let key = format!("pay-{:032x}", transfer.0);
                pending.push_back((Instant::now(), self.client.start_once(key, &transfer)?));
            }
            let Some((sent, mut oldest)) = pending.pop_front() else { return report(start, times) };
            expect("a transfer", oldest.wait()?, Answer::Done)?;
            times.push(sent.elapsed());
        }
    }

    fn samples(&self) -> impl Iterator<Item = u64> {
        let Range { start, end } = self.numbers;
        (0..SAMPLES).map(move |it| start + mix(it) % (end - start))
    }

    fn look_up(&self) -> Outcome {
        let (start, mut times) = (Instant::now(), Vec::new());
        for (id, payment) in self.samples().map(|it| self.transfer(it)) {
            let (sent, answer) = (Instant::now(), self.client.query(&Query::Transfer(id))?);
            times.push(sent.elapsed());
            expect("a look-up", answer, Answer::Transfer(Some(payment)))?;
        }
        report(start, times)
    }

    /// Repeats some commands, and then compares all rows, all balances and some statements.
    fn audit(&self) -> Outcome {
        self.send(self.samples())?;
        let (mut rows, mut balances, mut statements) = (0_u64, 0_u64, [0_u64; STATEMENTS]);
        for (id, payment) in self.numbers.clone().map(|it| self.transfer(it)) {
            let (digest, amount) = (payment.digest(id), i64::from(payment.amount));
            rows = rows.wrapping_add(digest);
            for (account, change) in [(payment.from, -amount), (payment.to, amount)] {
                balances = balances.wrapping_add(weigh(account, change));
                if let Some(statement) = statements.get_mut(account as usize) {
                    *statement = statement.wrapping_add(digest);
                }
            }
        }
        expect("the balances", self.sum(Query::Balances)?, balances)?;
        for (account, digest) in (0..).zip(statements) {
            expect("a statement", self.sum(Query::Statement(account))?, digest)?;
        }
        expect("the transfers", self.sum(Query::Page(None))?, rows)
    }

    fn sum(&self, first: Query) -> Outcome<u64> {
        let (mut query, mut sum) = (Some(first), 0_u64);
        while let Some(asked) = query {
            let Answer::Sum { digest, next } = self.client.query(&asked)? else {
                return Err("expected a sum".into());
            };
            (query, sum) = (next.map(|id| Query::Page(Some(id))), sum.wrapping_add(digest));
        }
        Ok(sum)
    }
}

fn expect<T: PartialEq + std::fmt::Debug>(what: &str, found: T, expected: T) -> Outcome {
    match found == expected {
        true => Ok(()),
        false => Err(format!("wrong: {what}: expected {expected:?}, found {found:?}").into()),
    }
}

fn report(start: Instant, mut times: Vec<Duration>) -> Outcome {
    let rate = times.len() as f64 / start.elapsed().as_secs_f64();
    times.sort_unstable();
    let last = times.len().checked_sub(1).ok_or("FROM must be below TO")?;
    let [p50, p99, max] = [50, 99, 100].map(|it| times[last * it / 100].as_secs_f64() * 1e3);
    println!(r#"{{"rate":{rate:.0},"p50_ms":{p50:.2},"p99_ms":{p99:.2},"max_ms":{max:.0}}}"#);
    Ok(())
}
