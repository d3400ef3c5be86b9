//! Writes and reads, and checks that their results are linearizable.
//!
//! The counter only grows. So each operation must see at least the highest value that any operation
//! had returned before it began, and at most the number of writes that had begun before it ended.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use connection::{PendingAnswer, PendingQuery, block_on};
use coracle::{ClusterConnection, ConnectionError};

use crate::Outcome;
use crate::service::INCREMENT;

/// What the threads of the program share.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) writes_begun: AtomicU64,
    /// The highest value that an operation has returned.
    pub(crate) highest: AtomicU64,
    pub(crate) is_over: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Operation {
    Query,
    LogRead,
    Write,
}

/// How a thread begins operations.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) operation: Operation,
    /// Maximum number of operations without an answer.
    pub(crate) window: usize,
    /// Maximum number of operations per second.
    pub(crate) rate: Option<u32>,
}

/// The operations of one thread.
#[derive(Default)]
pub(crate) struct Measurement {
    /// Sorted in ascending order.
    pub(crate) latencies: Vec<Duration>,
    pub(crate) from_followers: usize,
}

enum Answer {
    Query(PendingQuery),
    Message(PendingAnswer),
}

/// An operation without an answer: when it began, and the lowest value that it may see.
type Open = (Answer, Instant, u64);

impl History {
    /// Runs operations until `end`, or until `is_over` is set, and waits for their answers.
    pub(crate) fn run(
        &self,
        cluster: &ClusterConnection,
        load: Load,
        end: Option<Instant>,
    ) -> Outcome<Measurement> {
        let (mut open, mut measurement) = (VecDeque::new(), Measurement::default());
        let interval = load.rate.map_or(Duration::ZERO, |rate| Duration::from_secs(1) / rate);
        let mut next = Instant::now();
        loop {
            let now = Instant::now();
            let is_running = !self.is_over.load(SeqCst) && end.is_none_or(|end| now < end);
            let may_begin = is_running && open.len() < load.window;
            if may_begin && now >= next {
                // After a pause, the thread makes up for at most 10 ms.
                next = next.max(now - Duration::from_millis(10)) + interval;
                open.push_back(self.begin(cluster, load.operation)?);
            } else if let Some(oldest) = open.front_mut() {
                let patience = if may_begin { next - now } else { cluster.timeout() };
                if self.finish(oldest, patience, &mut measurement)? {
                    open.pop_front();
                } else if !may_begin {
                    return Err(format!("{:?}: no answer in {patience:?}", load.operation).into());
                }
            } else if is_running {
                std::thread::sleep(next - now);
            } else {
                measurement.latencies.sort_unstable();
                return Ok(measurement);
            }
        }
    }

    fn begin(&self, cluster: &ClusterConnection, kind: Operation) -> Result<Open, ConnectionError> {
        let (began, highest) = (Instant::now(), self.highest.load(SeqCst));
        Ok(match kind {
            Operation::Query => (Answer::Query(cluster.start_query(b"?")?), began, highest),
            Operation::LogRead => (Answer::Message(cluster.start_request(b"?")?), began, highest),
            Operation::Write => {
                self.writes_begun.fetch_add(1, SeqCst);
                (Answer::Message(cluster.start_request(INCREMENT)?), began, highest + 1)
            }
        })
    }

    /// Checks the answer. Returns false if it does not arrive within `patience`.
    fn finish(
        &self,
        (answer, began, lowest): &mut Open,
        patience: Duration,
        measurement: &mut Measurement,
    ) -> Outcome<bool> {
        let answer = match answer {
            Answer::Query(pending) => block_on(Pin::new(pending), patience),
            Answer::Message(pending) => block_on(Pin::new(pending), patience),
        };
        let Some(answer) = answer.transpose()? else { return Ok(false) };
        let (value, mark) = answer.split_first_chunk().ok_or("the answer is too short")?;
        let (value, writes) = (u64::from_le_bytes(*value), self.writes_begun.load(SeqCst));
        if !(*lowest..=writes).contains(&value) {
            return Err(
                format!("not linearizable: saw {value}, expected {lowest} to {writes}").into()
            );
        }
        self.highest.fetch_max(value, SeqCst);
        measurement.latencies.push(began.elapsed());
        measurement.from_followers += mark.len();
        Ok(true)
    }
}
