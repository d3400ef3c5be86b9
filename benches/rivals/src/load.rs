//! Keeps a number of messages in flight and measures their round trips, like the client of
//! `coracle bench cluster`.

use std::time::{Duration, Instant};

use crate::Failure;

/// Maximum number of messages whose latencies a run measures. The run ends early at this number.
const SAMPLES_MAX: usize = 4 << 20;
/// If no answer arrives for this long, the messages in flight count as lost, and the run fails.
const LOSS_LIMIT: Duration = Duration::from_secs(10);

/// A connection to the leader of a cluster.
pub(crate) trait Connection {
    /// Sends up to `count` messages with this stamp, and returns how many. It is called in each
    /// pass, also with a count of 0.
    fn send(&mut self, count: usize, stamp: u64) -> Result<usize, Failure>;

    /// Appends the stamp of each message whose answer has arrived. May wait for a moment.
    fn receive(&mut self, stamps: &mut Vec<u64>) -> Result<(), Failure>;
}

pub(crate) struct Load {
    connection: Box<dyn Connection>,
    /// A stamp is the time of sending, in nanoseconds from here.
    epoch: Instant,
    in_flight: usize,
    in_flight_max: usize,
}

impl Load {
    pub(crate) fn new(connection: Box<dyn Connection>, in_flight_max: usize) -> Self {
        Self { connection, epoch: Instant::now(), in_flight: 0, in_flight_max }
    }

    /// Sends and receives for `span`, or until [`SAMPLES_MAX`] round trips are measured. Returns
    /// how long this took, and the latencies in nanoseconds.
    ///
    /// # Errors
    /// The connection fails, or messages are lost.
    pub(crate) fn run(&mut self, span: Duration) -> Result<(Duration, Vec<u64>), Failure> {
        let (mut latencies, mut stamps) = (Vec::with_capacity(SAMPLES_MAX), Vec::new());
        let start = self.epoch.elapsed();
        let mut last_answer_at = start;
        loop {
            self.connection.receive(&mut stamps)?;
            // Reads the clock once for all answers that arrive together, as Coracle's client does.
            let now = self.epoch.elapsed();
            let (stamp, answers) = (u64::try_from(now.as_nanos())?, stamps.len());
            for sent in stamps.drain(..) {
                latencies.push(stamp.checked_sub(sent).ok_or("an answer matches no message")?);
            }
            self.in_flight -= answers;
            if answers > 0 {
                last_answer_at = now;
            } else if now - last_answer_at > LOSS_LIMIT {
                return Err(format!("{} messages are lost", self.in_flight).into());
            }
            let sent = self.connection.send(self.in_flight_max - self.in_flight, stamp)?;
            self.in_flight += sent;
            if now - start >= span || latencies.len() + self.in_flight_max > SAMPLES_MAX {
                return Ok((now - start, latencies));
            }
            if answers + sent == 0 {
                std::thread::yield_now();
            }
        }
    }
}
