//! Checks the cluster's answers against those of an order book in this process, which executes the
//! same orders.

use std::collections::VecDeque;

use exchange::{Answer, Depth, Rejection, Side};
use hdrhistogram::Histogram;
use order_book::book::{self, OrderBook, Trade};
use runtime::Nanos;

use crate::showcase::orders::source::Request;

/// The expected answers, and totals of the received ones.
pub(crate) struct Oracle {
    book: OrderBook,
    /// The trades of the order that is being executed. Stored here only to reuse the memory.
    trades: Vec<Trade>,
    /// The oldest unanswered request and all later ones, in the order of their numbers.
    pending: VecDeque<PendingRequest>,
    /// Number of the first request in `pending`.
    first_number: i64,
    totals: Totals,
    latencies: Latencies,
}

/// A request that was handed to the client.
struct PendingRequest {
    /// When the request was due according to the schedule. If it was sent earlier, the time at
    /// which it was sent.
    due: Nanos,
    expected: Answer,
    is_answered: bool,
}

/// Counts of requests and answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Orders and cancels sent.
    pub(crate) sent: u64,
    /// Orders sent, without cancels.
    pub(crate) orders: u64,
    /// Requests that were answered. Repeated answers do not count.
    pub(crate) acknowledged: u64,
    /// Answers to requests that had been answered before, or were never sent.
    pub(crate) unexpected: u64,
    /// Answers that differ from those of the order book in this process.
    pub(crate) wrong: u64,
    /// Cancels that were refused because the order is not in the book.
    pub(crate) unknown: u64,
    /// Orders and cancels that were refused for another reason.
    pub(crate) refused: u64,
    /// Trades that the answers report.
    pub(crate) trades: u64,
    /// Volume of these trades, in units of 1e-8.
    pub(crate) volume: i128,
}

impl Totals {
    /// Requests that were sent but not acknowledged.
    pub(crate) fn missing(&self) -> u64 {
        self.sent - self.acknowledged
    }
}

/// Latencies in nanoseconds. Each begins when the request is due, and ends when its answer arrives.
pub(crate) struct Latencies {
    /// Latencies of all answers.
    pub(crate) all: Histogram<u64>,
    /// Latencies of the answers that arrived before the leader was killed.
    pub(crate) before_kill: Histogram<u64>,
}

impl Oracle {
    pub(crate) fn new() -> Self {
        // From 1 us to 120 s, with three significant digits.
        let histogram =
            || Histogram::new_with_bounds(1_000, 120_000_000_000, 3).expect("the bounds are valid");
        Self {
            book: OrderBook::new(),
            trades: Vec::new(),
            pending: VecDeque::new(),
            first_number: 1,
            totals: Totals::default(),
            latencies: Latencies { all: histogram(), before_kill: histogram() },
        }
    }

    /// Called when the next request is handed to the cluster's client. Like the client, the oracle
    /// numbers requests from 1. The latency counts from `due`.
    pub(crate) fn on_sent(&mut self, request: &Request, due: Nanos) {
        let expected = self.expected_answer(request);
        self.totals.sent += 1;
        self.totals.orders += u64::from(matches!(request, Request::Place { .. }));
        self.pending.push_back(PendingRequest { due, expected, is_answered: false });
    }

    fn expected_answer(&mut self, request: &Request) -> Answer {
        self.trades.clear();
        let result = match *request {
            Request::Place { id, side, price, amount } => self
                .book
                .place(id, side, price, amount, &mut self.trades)
                .map(|it| (it, amount - it)),
            Request::Cancel { id } => self.book.cancel(id).map(|open| (open, 0)),
        };
        match result {
            Ok((open, volume)) => Answer::Done { open, trades: self.trades.len() as u64, volume },
            Err(book::Rejection::UnknownOrder(_)) => Answer::Rejected(Rejection::UnknownOrder),
            Err(book::Rejection::DuplicateOrder(_)) => Answer::Rejected(Rejection::DuplicateOrder),
            Err(_) => Answer::Rejected(Rejection::BadOrder),
        }
    }

    /// Whether market data shows the orders of this book, in the order of their arrival.
    pub(crate) fn has_book(&self, depth: &Depth) -> bool {
        let mut orders: Vec<_> = self.book.orders().collect();
        orders.sort_by_key(|it| it.arrival);
        let own = orders.iter().map(|it| (it.side == book::Side::Buy, it.price, it.remaining));
        own.eq(depth.0.values().map(|it| (it.side == Side::Buy, it.price, it.amount)))
    }

    /// Compares the answer to request `number` with the expected one, and counts it.
    /// `answer` is `None` if it cannot be decoded. `is_before_kill` is true until the leader is
    /// killed.
    pub(crate) fn on_answer(
        &mut self,
        number: i64,
        answer: Option<Answer>,
        now: Nanos,
        is_before_kill: bool,
    ) {
        let index = usize::try_from(number - self.first_number).ok();
        let request = index.and_then(|index| self.pending.get_mut(index));
        let Some(request) = request.filter(|request| !request.is_answered) else {
            self.totals.unexpected += 1;
            return;
        };
        request.is_answered = true;
        let (due, expected) = (request.due, request.expected);
        self.totals.acknowledged += 1;
        self.totals.wrong += u64::from(answer != Some(expected));
        answer.into_iter().for_each(|it| self.count(it));
        let latency = (now - due).0.max(0).cast_unsigned();
        self.latencies.all.saturating_record(latency);
        if is_before_kill {
            self.latencies.before_kill.saturating_record(latency);
        }
        while self.pending.front().is_some_and(|front| front.is_answered) {
            self.pending.pop_front();
            self.first_number += 1;
        }
    }

    fn count(&mut self, answer: Answer) {
        match answer {
            Answer::Done { trades, volume, .. } => {
                self.totals.trades += trades;
                self.totals.volume += i128::from(volume);
            }
            Answer::Rejected(Rejection::UnknownOrder) => self.totals.unknown += 1,
            Answer::Rejected(_) => self.totals.refused += 1,
        }
    }

    pub(crate) const fn totals(&self) -> &Totals {
        &self.totals
    }

    pub(crate) const fn latencies(&self) -> &Latencies {
        &self.latencies
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use order_book::book::Side;

    fn oracle(requests: &[Request]) -> Oracle {
        let mut oracle = Oracle::new();
        for request in requests {
            oracle.on_sent(request, Nanos(0));
        }
        oracle
    }

    fn place(id: u64, side: Side) -> Request {
        Request::Place { id, side, price: 100, amount: 5 }
    }

    fn done(open: i64, trades: u64, volume: i64) -> Option<Answer> {
        Some(Answer::Done { open, trades, volume })
    }

    #[test]
    fn expected_answers_are_counted_in_any_order() {
        // Order 2 fills order 1, so the cancel of order 1 is refused.
        let cancel = Request::Cancel { id: 1 };
        let mut oracle = oracle(&[place(1, Side::Buy), place(2, Side::Sell), cancel]);
        oracle.on_answer(3, Some(Answer::Rejected(Rejection::UnknownOrder)), Nanos(9), true);
        oracle.on_answer(1, done(5, 0, 0), Nanos(9), true);
        oracle.on_answer(2, done(0, 1, 5), Nanos(9_000_000), false);
        let expected = Totals {
            sent: 3,
            orders: 2,
            acknowledged: 3,
            unknown: 1,
            trades: 1,
            volume: 5,
            ..Totals::default()
        };
        assert_eq!((*oracle.totals(), oracle.pending.len()), (expected, 0));
        assert_eq!((oracle.latencies().all.len(), oracle.latencies().before_kill.len()), (3, 2));
    }

    #[test]
    fn repeated_answers_and_answers_to_no_request_are_unexpected() {
        let mut oracle = oracle(&[place(1, Side::Buy), place(2, Side::Buy)]);
        oracle.on_answer(2, done(5, 0, 0), Nanos(0), true);
        oracle.on_answer(2, done(5, 0, 0), Nanos(0), true);
        oracle.on_answer(1, done(5, 0, 0), Nanos(0), true);
        oracle.on_answer(1, done(5, 0, 0), Nanos(0), true);
        oracle.on_answer(7, done(5, 0, 0), Nanos(0), true);
        assert_eq!((oracle.totals().acknowledged, oracle.totals().unexpected), (2, 3));
        assert_eq!(oracle.totals().missing(), 0);
    }

    #[test]
    fn an_answer_that_differs_from_the_oracles_book_is_wrong() {
        let mut oracle = oracle(&[place(1, Side::Buy), place(2, Side::Sell), place(3, Side::Buy)]);
        oracle.on_answer(1, done(5, 0, 0), Nanos(0), true);
        // Wrong, because order 2 trades with order 1.
        oracle.on_answer(2, done(5, 0, 0), Nanos(0), true);
        oracle.on_answer(3, None, Nanos(0), true);
        assert_eq!((oracle.totals().acknowledged, oracle.totals().wrong), (3, 2));
    }
}
