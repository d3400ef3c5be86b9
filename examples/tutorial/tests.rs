//! The tests of docs/tutorial.md.

use std::time::Duration;

use coracle::testkit::Simulation;
use coracle::typed::{Digits, TestService};

use super::service;

mod first_release {
    use service::v1::{Command, Event, Ledger, Query, Refusal, Transfer};

    use super::*;

    #[test]
    fn a_scheduled_transfer_is_paid_when_it_is_due() {
        let mut ledger = TestService::<Ledger>::default();
        let transfer = Transfer { from: "ann".into(), to: "bob".into(), amount: 30 };
        let schedule = Command::Schedule { transfer: transfer.clone(), in_seconds: 60 };
        assert_eq!(ledger.execute(&Command::Deposit("ann".into(), 50)), Ok(50));
        assert_eq!(ledger.execute(&schedule), Ok(1));
        assert_eq!(ledger.execute(&schedule), Ok(2));

        ledger.restart();
        ledger.advance(Duration::from_secs(60));

        assert_eq!(ledger.query(&Query::Balance("bob".into())), Ok(30));
        let failed = Event::Failed { id: Digits(2), refusal: Refusal::NotEnoughMoney };
        assert_eq!(ledger.events(), [Event::Paid(transfer), failed]);
    }

    #[test]
    fn the_events_add_up_to_the_balance_under_faults() {
        Simulation::of::<Ledger>()
            .commands(|random| {
                let amount = random.below(50);
                let transfer = Transfer { from: "ann".into(), to: "bob".into(), amount };
                match random.below(3) {
                    0 => Command::Deposit("ann".into(), amount),
                    1 => Command::Transfer(transfer),
                    _ => Command::Schedule { transfer, in_seconds: 0 },
                }
            })
            .events(|ledger, events| {
                let paid = events.iter().map(|event| match event {
                    Event::Paid(transfer) => transfer.amount,
                    Event::Failed { .. } => 0,
                });
                assert_eq!(ledger.accounts.get("bob").copied().unwrap_or(0), paid.sum::<u64>());
            })
            .seeds(4)
            .run();
    }
}

mod second_release {
    use service::{Command, Ledger, Query, Transfer, v1};

    use super::*;

    #[test]
    fn only_transfers_after_the_switch_cost_a_fee() {
        let mut old = TestService::<v1::Ledger>::default();
        let transfer = v1::Transfer { from: "ann".into(), to: "bob".into(), amount: 30 };
        assert_eq!(old.execute(&v1::Command::Deposit("ann".into(), 100)), Ok(100));
        assert_eq!(old.execute(&v1::Command::Transfer(transfer)), Ok(70));

        let mut ledger = old.upgrade::<Ledger>();

        let transfer = Transfer { from: "ann".into(), to: "bob".into(), amount: 30 };
        assert_eq!(ledger.execute(&Command::Transfer(transfer)), Ok(39));
        assert_eq!(ledger.query(&Query::Balance("bob".into())), Ok(60));
        assert_eq!(ledger.state().fees, 1);
    }
}
