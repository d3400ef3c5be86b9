//! The role that opens the accounts of the ledger, makes transfers, and audits them.

use std::cell::{Cell, RefCell};
use std::path::Path;

use coracle::typed::Client;
use hdrhistogram::Histogram;
use runtime::Nanos;

use super::connection::{connect_options, run_until};
use super::{Options, print_result, warm_up};
use crate::transfers::ledger::{AMOUNT, Answer, Command, Ledger, Outcome, Transfer};
use crate::{Failure, latency};

/// The accounts that one command opens.
const OPEN_STEP: u64 = 20_000;

struct Teller {
    client: Client<Ledger>,
    accounts: u64,
    batch: u64,
    is_keyed: bool,
    /// The number of transfers that were sent.
    count: Cell<u64>,
    times: RefCell<Histogram<u64>>,
}

pub(super) fn transfers(options: &Options) -> Result<(), Failure> {
    let teller = Teller {
        client: Client::connect_with(options.text("hosts")?, connect_options(options)?)?,
        accounts: options.number("accounts")?,
        batch: options.number("batch")?,
        is_keyed: options.number::<u8>("keyed")? > 0,
        count: Cell::new(0),
        times: RefCell::new(latency::preallocated_histogram()?),
    };
    for first in (0..teller.accounts.div_ceil(OPEN_STEP)).map(|it| it * OPEN_STEP) {
        let count = OPEN_STEP.min(teller.accounts - first);
        teller.client.execute(&Command::Open { first, count })?;
    }
    let tasks = options.number("tasks")?;
    let run = |span| {
        let (before, end) = (teller.count.get(), os::clock::now_mono() + span);
        teller.times.borrow_mut().reset();
        run_until(end, tasks, || teller.work(end)).map(|()| teller.count.get() - before)
    };
    warm_up(options, run)?;
    println!("MEASURING");
    let start = os::clock::now_mono();
    let count = run(options.duration("measure-ms")?)?;
    print_result(count, 0, os::clock::now_mono() - start);
    latency::write_counts(Path::new(options.text("out")?), &teller.times.borrow())?;
    teller.audit()?;
    println!("AUDITED");
    // The parent may have yet to read the CPU time of this process's threads.
    super::serve(&[])
}

impl Teller {
    /// The transfer with this number, between two different accounts.
    fn transfer(&self, number: u64) -> Transfer {
        let dice = scramble(number);
        let from = (dice >> 32) % self.accounts;
        let to = (from + 1 + (dice & 0xffff_ffff) % (self.accounts - 1)) % self.accounts;
        let high = if self.is_keyed { scramble(dice) } else { 1 };
        Transfer { id: u128::from(high) << 64 | u128::from(number), from, to, amount: AMOUNT }
    }

    /// Makes one call after the other.
    async fn work(&self, end: Nanos) -> Result<(), Failure> {
        let mut sent_at = os::clock::now_mono();
        while sent_at < end {
            let first = self.count.replace(self.count.get() + self.batch);
            let answer = if self.batch > 1 {
                let all = (first..first + self.batch).map(|it| self.transfer(it));
                self.client.execute_async(&Command::Batch(all.collect())).await?
            } else if self.is_keyed {
                let transfer = self.transfer(first);
                // As long as the text of a UUID.
                let key = format!("{:032x}-key", transfer.id);
                self.client.execute_once_async(key, &Command::TransferWithEvent(transfer)).await?
            } else {
                self.client.execute_async(&Command::Transfer(self.transfer(first))).await?
            };
            match answer {
                Answer::One(Outcome::Done) => {}
                Answer::Many(all) if all.iter().all(|it| *it == Outcome::Done) => {}
                _ => return Err(format!("the call with transfer {first} was refused").into()),
            }
            let now = os::clock::now_mono();
            self.times.borrow_mut().saturating_record((now - sent_at).0.unsigned_abs());
            sent_at = now;
        }
        Ok(())
    }

    /// Checks that the ledger has each transfer once, and still knows the first.
    fn audit(&self) -> Result<(), Failure> {
        let again = self.client.execute(&Command::Transfer(self.transfer(0)))?;
        let (transfers, found) = (self.count.get(), (again, self.client.query(&())?));
        let (debits, credits) = (transfers * AMOUNT, transfers * AMOUNT);
        let audit = Answer::Audit { transfers, debits, credits, is_indexed: true };
        match (Answer::One(Outcome::Exists), audit) {
            expected if expected == found => Ok(()),
            expected => Err(format!("audit: {found:?}, expected {expected:?}").into()),
        }
    }
}

/// The finaliser of the generator SplitMix64: near numbers give unrelated ones.
const fn scramble(number: u64) -> u64 {
    let value = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ value >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ value >> 31
}
