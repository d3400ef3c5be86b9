//! Services for the replays, and programs that run them.
//!
//! Such a program is a script that starts the test [`worker`] of this test program.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use coracle::service::{
    Admission, Cluster, ClusterSessionId, ClusteredService, Deduplication, SnapshotWriter, Step,
    TimerId,
};
use order_book::book::{OrderBook, Trade};
use order_book::command::{Command, Outcome, Report};

/// The environment variable with the name of the worker's service.
const SERVICE_VARIABLE: &str = "REPLAY_TEST_SERVICE";

/// Writes a program for the service with this name into `directory`, and returns its path.
pub(crate) fn program(directory: &Path, name: &str) -> String {
    let (path, tests) = (directory.join(name), std::env::current_exe().unwrap());
    let command = format!("exec '{}' --ignored --exact replay::services::worker", tests.display());
    let script = format!("#!/bin/sh\n{SERVICE_VARIABLE}={name} {command} >/dev/null\n");
    std::fs::write(&path, script).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    path.display().to_string()
}

#[test]
#[ignore = "not a test: the other tests start it as a program with a service"]
fn worker() {
    let Ok(name) = std::env::var(SERVICE_VARIABLE) else { return };
    let book = |rule| Box::new(Exchange { rule, ..Exchange::default() });
    let service: Box<dyn ClusteredService> = match &*name {
        "same-rules" => book(Rule::Same),
        "cancels-remainder" => book(Rule::CancelsRemainder),
        "loses-priority" => book(Rule::LosesPriority),
        _ => Box::new(Reminder { panics: name == "panics", ..Reminder::default() }),
    };
    coracle::replay::serve(vec![service]).unwrap();
}

/// A matching rule, compared with that of the demo's order book.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Rule {
    #[default]
    Same,
    /// The remainder of a new order that has traded is cancelled. The answer shows this at once.
    CancelsRemainder,
    /// A resting order that has traded in part goes behind the others of its price. At first only
    /// the state shows this.
    LosesPriority,
}

/// An order book that uses the same messages as the demo's. It cannot start from a snapshot.
#[derive(Default)]
struct Exchange {
    rule: Rule,
    book: OrderBook,
    deduplication: Deduplication,
}

impl Exchange {
    fn execute(&mut self, command: Command) -> Report {
        let mut trades = Vec::new();
        let (id, result) = match command {
            Command::Cancel { id } => (id, self.book.cancel(id)),
            Command::Place { id, side, price, amount } => {
                (id, self.book.place(id, side, price, amount, &mut trades))
            }
        };
        let mut open = match result {
            Ok(open) => open,
            Err(rejection) => return Report::rejected(id, rejection),
        };
        match (self.rule, trades.last()) {
            (Rule::CancelsRemainder, Some(_)) => open -= self.book.cancel(id).unwrap_or(0),
            (Rule::LosesPriority, Some(trade)) => self.move_back(trade),
            _ => {}
        }
        let volume = trades.iter().map(|trade| trade.amount).sum();
        Report { outcome: Outcome::Done, id, open, trades: trades.len() as u64, volume }
    }

    fn move_back(&mut self, trade: &Trade) {
        let Some(order) = self.book.orders().find(|it| it.id == trade.maker).copied() else {
            return;
        };
        self.book.cancel(order.id).unwrap();
        let again =
            self.book.place(order.id, order.side, order.price, order.remaining, &mut vec![]);
        again.unwrap();
    }
}

impl ClusteredService for Exchange {
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, _: &[u8]) {
        cluster.fail("unknown format");
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let answer = match self.deduplication.admit(message) {
            Admission::Execute { header, payload } => {
                let report = self.execute(Command::decode(payload).unwrap());
                self.deduplication.answer(header, &report.encode())
            }
            Admission::Reply(answer) => answer,
            Admission::Ignore => return,
        };
        let _ = cluster.send(session.unwrap(), answer);
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        writer.write(format!("{} arrivals", self.book.arrivals()).as_bytes());
        self.book.orders().for_each(|order| writer.write(format!("{order:?}").as_bytes()));
        Step::Done
    }

    fn describe(&self, payload: coracle::service::Payload<'_>) -> Option<String> {
        order_book::OrderBookService::default().describe(payload)
    }
}

/// Counts the bytes of client messages. Each such message starts a timer, the timer sends a service
/// message, and that message makes the service send the count to all clients.
#[derive(Default)]
pub(crate) struct Reminder {
    bytes: usize,
    panics: bool,
}

impl ClusteredService for Reminder {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, message: &[u8]) {
        self.bytes = str::from_utf8(message).unwrap().parse().unwrap();
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        if session.is_some() {
            assert!(!self.panics || message.len() < 5_000, "too long");
            self.bytes += message.len();
            return cluster.schedule_timer(TimerId(7), cluster.time() + 1);
        }
        let answer = format!("{} bytes at {}", self.bytes, cluster.time());
        for session in cluster.sessions().to_vec() {
            let _ = cluster.send(session, answer.as_bytes());
        }
    }

    fn on_timer(&mut self, cluster: &mut Cluster<'_>, _: TimerId) {
        cluster.offer(b"remind").unwrap();
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        writer.write(self.bytes.to_string().as_bytes());
        Step::Done
    }
}
