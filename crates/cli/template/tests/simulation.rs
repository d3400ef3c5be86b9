//! Runs the ledger alone, and on three simulated nodes while leaders are killed and disks are lost.

use coracle::testkit::Simulation;
use coracle::typed::TestService;
use service::{Command, Ledger, Query, Refusal};

#[test]
fn no_account_is_overdrawn() {
    let mut ledger = TestService::<Ledger>::default();
    assert_eq!(ledger.execute(&Command::Deposit("ann".into(), 5)), Ok(5));
    assert_eq!(ledger.execute(&Command::Withdraw("ann".into(), 6)), Err(Refusal::NotEnoughMoney));
}

#[test]
fn the_ledger_survives_faults() {
    Simulation::of::<Ledger>()
        .commands(|random| {
            let command = if random.chance(0.5) { Command::Deposit } else { Command::Withdraw };
            command(format!("account{}", random.below(3)), random.below(100))
        })
        .queries(|random| Query::Balance(format!("account{}", random.below(3))))
        .run();
}

#[test]
fn every_deposit_counts_once() {
    Simulation::of::<Ledger>()
        .commands(|_| Command::Deposit("ann".into(), 5))
        .answers(0, |balance, _command| {
            *balance += 5;
            Ok(*balance)
        })
        .run();
}
