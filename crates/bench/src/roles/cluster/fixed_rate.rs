//! The client of `coracle bench cluster --rates`. Aeron's side has the same client in
//! `bench/java/BenchFixedRate.java`.

use std::path::Path;

use hdrhistogram::Histogram;
use runtime::{Nanos, Now};

use super::{ECHO_TIMEOUT, Sessions};
use crate::Failure;
use crate::latency;
use crate::roles::schedule::Schedule;
use crate::roles::{Options, print_result, warm_up};

/// A client that sends at a fixed rate.
///
/// A message that cannot be sent when it is due is sent as soon as possible. Its latency still
/// begins when it was due.
struct FixedRate {
    sessions: Sessions,
    /// Messages per second.
    rate: u32,
    /// Maximum number of messages in flight, so that the cluster always has room for all echoes.
    window: u64,
    in_flight: u64,
    /// When the last echo arrived. While no message is in flight, each pass sets this field to the
    /// current time. So [`ECHO_TIMEOUT`] counts only the time in which echoes are missing.
    last_echo_at: Nanos,
    /// Latencies of the last run, in nanoseconds.
    latencies: Histogram<u64>,
}

impl FixedRate {
    /// Sends the messages that are due within `span`, and waits for their echoes. If some messages
    /// are still unsent after twice the span, the cluster cannot hold the rate: the client then
    /// stops sending. Returns the time from the start to the last echo, but at least `span`.
    fn run(&mut self, span: Nanos) -> Result<Nanos, Failure> {
        self.latencies.reset();
        let start = os::clock::now_mono();
        self.last_echo_at = start;
        let mut schedule = Schedule::new(start, span, self.rate);
        let end = start + span + span;
        loop {
            let now = os::clock::now();
            let is_sending = schedule.next_due().is_some() && now.mono < end;
            if !is_sending && self.in_flight == 0 {
                return Ok(span.max(self.last_echo_at - start));
            }
            let mut done = self.sessions.step(now)?;
            done += self.receive(now)?;
            if is_sending {
                done += self.send(&mut schedule)?;
            }
            self.sessions.idle(done, now);
        }
    }

    /// Records the latencies of the echoes that have arrived. Returns the amount of work done.
    fn receive(&mut self, now: Now) -> Result<usize, Failure> {
        let latencies = &mut self.latencies;
        let before = latencies.len();
        // Reads the clock once for all echoes of this pass, as the role `load` does.
        let mut received_at = None;
        let done = self.sessions.poll(now, |due| {
            let received_at = *received_at.get_or_insert_with(os::clock::now_mono);
            latencies.saturating_record((received_at - due).0.unsigned_abs());
        });
        let echoes = self.latencies.len() - before;
        self.in_flight -= echoes;
        if echoes > 0 || self.in_flight == 0 {
            self.last_echo_at = now.mono;
        } else if now.mono - self.last_echo_at > ECHO_TIMEOUT {
            return Err(
                format!("no more echoes arrive: {} messages are lost", self.in_flight).into()
            );
        }
        Ok(done)
    }

    /// Sends all messages that are due, as far as the cluster accepts them. Returns their number.
    fn send(&mut self, schedule: &mut Schedule) -> Result<usize, Failure> {
        let now = os::clock::now_mono();
        let mut sent = 0;
        while let Some(due) = schedule.next_due() {
            if due > now {
                // A thread that waits on its sockets has to wake up in time.
                self.sessions.due = self.sessions.due.min(due);
                break;
            }
            if self.in_flight >= self.window || !self.sessions.send(due)? {
                break;
            }
            schedule.advance();
            self.in_flight += 1;
            sent += 1;
        }
        Ok(sent)
    }
}

/// Measures latencies at a fixed rate. Writes a histogram of the latencies to a file.
pub(in crate::roles) fn load_at_rate(options: &Options) -> Result<(), Failure> {
    let has_driver_thread = false;
    let mut sessions = Sessions::start(options, has_driver_thread)?;
    sessions.open()?;
    let mut client = FixedRate {
        sessions,
        rate: options.number("rate")?,
        window: options.number("window")?,
        in_flight: 0,
        last_echo_at: os::clock::now_mono(),
        latencies: latency::preallocated_histogram()?,
    };
    warm_up(options, |span| client.run(span).map(|_| client.latencies.len()))?;
    println!("MEASURING");
    let duration = client.run(options.duration("measure-ms")?)?;
    latency::write_counts(Path::new(options.text("out")?), &client.latencies)?;
    let messages = client.latencies.len();
    print_result(messages, messages * client.sessions.message.len() as u64, duration);
    Ok(())
}
