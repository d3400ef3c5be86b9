//! A client that sends 10,000 messages a second, and checks each answer.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use coracle::connection::Received;
use coracle::{ClusterConnection, ConnectOptions};
use runtime::Nanos;

use super::cluster::HOSTS;
use super::{Outcome, ensure};

/// Each message has this text.
pub(super) const PAYLOAD: &str = "transfer from the account of a customer";
const INTERVAL: Nanos = Nanos::from_micros(100);

pub(super) struct Traffic {
    pub(super) connection: ClusterConnection,
    /// Whether to stop, and the longest time without an answer in milliseconds.
    shared: Arc<(AtomicBool, AtomicI64)>,
    thread: JoinHandle<Outcome<u64>>,
}

impl Traffic {
    pub(super) fn start(options: ConnectOptions) -> Outcome<Self> {
        let (connection, shared) =
            (ClusterConnection::connect_with(HOSTS, options)?, Arc::default());
        let own = (connection.clone(), Arc::clone(&shared));
        let thread = thread::Builder::new().spawn(move || send(&own.0, &own.1))?;
        Ok(Self { connection, shared, thread })
    }

    /// Prints the longest gap since the last call.
    pub(super) fn report(&self, stage: &str) {
        println!("{stage}: longest gap {} ms", self.shared.1.swap(0, Relaxed));
    }

    /// Waits for all answers, and returns their number.
    pub(super) fn finish(self) -> Outcome<u64> {
        self.shared.0.store(true, Relaxed);
        self.thread.join().map_err(|_| "the client has panicked")?
    }
}

fn send(connection: &ClusterConnection, (stop, gap_ms): &(AtomicBool, AtomicI64)) -> Outcome<u64> {
    let message = |number: u64| format!("{PAYLOAD} {number:060}").into_bytes();
    let (mut sent, mut answered, mut due) = (0, 0, os::clock::now_mono());
    let mut last_answer = due;
    while !stop.load(Relaxed) || answered < sent {
        let now = os::clock::now_mono();
        gap_ms.fetch_max((now - last_answer).as_millis(), Relaxed);
        ensure(now - last_answer < Nanos::from_secs(30), "no answer for 30 s")?;
        let is_due = due <= now && !stop.load(Relaxed);
        match connection.receive(Duration::from_millis((!is_due).into()))? {
            Some(Received::Answer { payload, .. }) => {
                ensure(payload == message(answered), "an answer is wrong")?;
                (answered, last_answer) = (answered + 1, now);
            }
            _ if is_due => {
                connection.send(&message(sent))?;
                (sent, due) = (sent + 1, due + INTERVAL);
            }
            _ => {}
        }
    }
    connection.close()?;
    Ok(sent)
}
