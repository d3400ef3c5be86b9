//! The commands that a client sends to the order book, and the answers that it expects. The order
//! book answers each command with a [`Report`].

use std::collections::VecDeque;

use order_book::book::{OrderBook, Side};
use order_book::command::{Command, Outcome, Report};
use runtime::random::Rng;

/// Creates the commands of one client, and also executes them, in order, in a local order book. The
/// reports of the local book are the expected answers.
///
/// The order book of the cluster contains the orders of all clients. But the reports to one client
/// do not depend on the orders of other clients. The first client trades only with itself. All
/// further clients place only buy orders, with prices that are too low for a trade.
pub(crate) struct OrderWorkload {
    is_trading: bool,
    rng: Rng,
    book: OrderBook,
    /// Each client has a range of order ids of its own.
    first_order_id: u64,
    /// Number of orders placed.
    order_count: u64,
    /// The oldest unanswered command and all later ones. Each entry has the expected report, and
    /// whether the command was answered. Answers may come out of order.
    waiting: VecDeque<(Report, bool)>,
    /// Number of the first command in `waiting`. The first command of a client has number 1.
    first_number: i64,
}

impl OrderWorkload {
    /// The workload of client number `client`, counted from 0.
    pub(crate) fn new(client: u64, seed: u64) -> Self {
        Self {
            is_trading: client == 0,
            rng: Rng::new(seed.wrapping_add(client), "orders"),
            book: OrderBook::new(),
            first_order_id: client << 40,
            order_count: 0,
            waiting: VecDeque::new(),
            first_number: 1,
        }
    }

    /// Number of commands from the oldest unanswered one to the latest; 0 if all are answered.
    /// The number includes later commands that are answered already.
    pub(crate) fn unanswered(&self) -> usize {
        self.waiting.len()
    }

    /// Checks an answer: it must be the expected report, and the first answer to this command.
    pub(crate) fn check_answer(&mut self, number: i64, payload: &[u8]) -> Result<(), String> {
        let index = usize::try_from(number - self.first_number).ok();
        let waiting = index.and_then(|index| self.waiting.get_mut(index));
        let Some((expected, answered)) = waiting.filter(|(_, answered)| !answered) else {
            return Err(format!(
                "answer to command {number}, which was answered before or never sent"
            ));
        };
        *answered = true;
        let report = Report::decode(payload);
        if report != Some(*expected) {
            return Err(format!("command {number}: answer {report:?}, expected {expected:?}"));
        }
        while self.waiting.front().is_some_and(|(_, answered)| *answered) {
            self.waiting.pop_front();
            self.first_number += 1;
        }
        Ok(())
    }

    /// Creates the next command, and stores the expected report.
    pub(crate) fn next_command(&mut self) -> Command {
        let command = self.draw_command();
        let expected = self.execute(command);
        self.waiting.push_back((expected, false));
        command
    }

    fn draw_command(&mut self) -> Command {
        if self.order_count > 0 && self.rng.chance(if self.is_trading { 0.3 } else { 0.5 }) {
            // Cancels one of the latest 200 orders, which may be open, filled or cancelled.
            let age = 1 + self.rng.below(200.min(self.order_count));
            return Command::Cancel { id: self.first_order_id + self.order_count - age };
        }
        let id = self.first_order_id + self.order_count;
        self.order_count += 1;
        let amount = 1 + self.rng.below(50).cast_signed();
        let side = if self.rng.chance(0.5) { Side::Buy } else { Side::Sell };
        if self.is_trading {
            let price = 90 + self.rng.below(21).cast_signed();
            return Command::Place { id, side, price, amount };
        }
        // The price is at most 50. The first client sells for at least 90, so these orders never
        // trade.
        let price = 1 + self.rng.below(50).cast_signed();
        Command::Place { id, side: Side::Buy, price, amount }
    }

    fn execute(&mut self, command: Command) -> Report {
        let done =
            |id, open, trades, volume| Report { outcome: Outcome::Done, id, open, trades, volume };
        match command {
            Command::Place { id, side, price, amount } => {
                let mut trades = Vec::new();
                match self.book.place(id, side, price, amount, &mut trades) {
                    Ok(open) => done(id, open, trades.len() as u64, amount - open),
                    Err(rejection) => Report::rejected(id, rejection),
                }
            }
            Command::Cancel { id } => match self.book.cancel(id) {
                Ok(open) => done(id, open, 0, 0),
                Err(rejection) => Report::rejected(id, rejection),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_accepted_only_once_and_only_if_it_is_the_expected_report() {
        let mut workload = OrderWorkload::new(0, 1);
        for _ in 0..3 {
            workload.next_command();
        }
        let reports: Vec<_> = workload.waiting.iter().map(|(report, _)| report.encode()).collect();
        assert_eq!(workload.check_answer(2, &reports[1]), Ok(()));
        assert!(workload.check_answer(2, &reports[1]).is_err());
        assert!(workload.check_answer(4, &reports[1]).is_err());
        assert_eq!(workload.check_answer(1, &reports[0]), Ok(()));
        assert_eq!((workload.first_number, workload.waiting.len()), (3, 1));
        let mut wrong = reports[2];
        // Changes the order id, which begins at byte 8 of a report.
        wrong[8] ^= 1;
        assert!(workload.check_answer(3, &wrong).unwrap_err().contains("expected Report"));
    }

    #[test]
    fn the_reports_to_a_client_do_not_depend_on_other_clients() {
        let mut workloads: Vec<OrderWorkload> =
            (0..3).map(|client| OrderWorkload::new(client, 7)).collect();
        let mut shared_book = OrderBook::new();
        for turn in 0..6_000 {
            let workload = &mut workloads[turn % 3];
            let command = workload.next_command();
            let expected = workload.waiting.pop_back().map(|(report, _)| report);
            // `execute` uses only the field `book`. So a temporary workload can execute the command
            // in the book that has the orders of all clients.
            let mut shared = OrderWorkload { book: shared_book, ..OrderWorkload::new(0, 0) };
            let report = shared.execute(command);
            shared_book = shared.book;
            assert_eq!(Some(report), expected);
        }
        // The shared book also contains orders of the other clients.
        assert!(shared_book.len() > workloads[0].book.len());
    }
}
