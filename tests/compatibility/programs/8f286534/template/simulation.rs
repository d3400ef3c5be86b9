//! Runs the ledger on three simulated nodes, while leaders are killed and disks are lost.

use coracle::testkit::Simulation;
use service::Ledger;

#[test]
fn the_ledger_survives_faults() {
    Simulation::new(Ledger::default)
        .exactly_once()
        .messages(|random| {
            let action = if random.chance(0.5) { "deposit" } else { "withdraw" };
            format!("{action} account{} {}", random.below(3), random.below(100))
        })
        .state(|ledger| ledger.accounts.clone())
        .run();
}

#[test]
fn every_deposit_counts_once() {
    Simulation::new(Ledger::default)
        .exactly_once()
        .messages(|_| "deposit ann 5")
        .model(0, |balance, _request| {
            *balance += 5;
            format!("balance {balance}")
        })
        .run();
}
