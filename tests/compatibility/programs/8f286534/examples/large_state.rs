//! A service with a state of any size, and a client that measures the gaps between its answers.
//! Together they show how long a snapshot keeps clients waiting: see docs/snapshots.md.
//!
//! ```text
//! STATE_MIB=1024 large_state member0.toml    runs a node
//! large_state gaps MEMBERS SECONDS           sends a message each millisecond, and prints the gaps
//! ```

#![allow(clippy::print_stdout, clippy::disallowed_methods)] // The client measures and prints times.

use std::error::Error;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use coracle::connection::Received;
use coracle::service::{Cluster, ClusterSessionId, ClusteredService, SnapshotWriter, Step};
use coracle::{ClusterConnection, ConnectOptions};

/// Each message of a snapshot holds one page of the state.
const PAGE_LENGTH: usize = 4096;
const SEND_INTERVAL: Duration = Duration::from_millis(1);

/// Writes each message into the next page of the state, and sends the message back.
struct LargeState {
    pages: Vec<[u8; PAGE_LENGTH]>,
    messages: u64,
    /// The number of pages of the current snapshot that were written or loaded so far.
    cursor: usize,
}

impl LargeState {
    fn new(mebibytes: usize) -> Self {
        let pages = vec![[1; PAGE_LENGTH]; (mebibytes << 20).div_ceil(PAGE_LENGTH).max(1)];
        Self { pages, messages: 0, cursor: 0 }
    }
}

impl ClusteredService for LargeState {
    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let index = (self.messages % self.pages.len() as u64) as usize;
        let length = message.len().min(PAGE_LENGTH);
        self.pages[index][..length].copy_from_slice(&message[..length]);
        self.messages += 1;
        if let Some(session) = session {
            // Fails only if the client is gone or does not read.
            let _ = cluster.send(session, message);
        }
    }

    /// Writes all pages, then the number of messages.
    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        while let Some(page) = self.pages.get(self.cursor) {
            if writer.is_full() {
                return Step::More;
            }
            writer.write(page);
            self.cursor += 1;
        }
        writer.write(&self.messages.to_le_bytes());
        self.cursor = 0;
        Step::Done
    }

    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        match (self.pages.get_mut(self.cursor), message.try_into()) {
            (Some(page), _) if message.len() == PAGE_LENGTH => {
                page.copy_from_slice(message);
                self.cursor += 1;
            }
            (None, Ok(count)) => (self.messages, self.cursor) = (u64::from_le_bytes(count), 0),
            _ => cluster.fail("the snapshot has a state of another size than STATE_MIB"),
        }
    }

    fn new_instance(&self) -> Option<Box<dyn ClusteredService>> {
        Some(Box::new(Self::new((self.pages.len() * PAGE_LENGTH) >> 20)))
    }
}

/// Prints the longest time between two answers, for each second and then for the whole run.
fn measure_gaps(members: &str, seconds: &str) -> Result<(), Box<dyn Error>> {
    let seconds: u64 =
        seconds.parse().map_err(|_| format!("{seconds}: expected a number of seconds"))?;
    let cluster = ClusterConnection::connect_with(members, ConnectOptions::new().numbered(false))?;
    let (start, mut sent, mut answered, mut longest) = (Instant::now(), 0, 0, Duration::ZERO);
    let mut last_answer = start;
    for second in 1..=seconds {
        let mut longest_of_second = Duration::ZERO;
        while start.elapsed() < Duration::from_secs(second) {
            let until_next = (SEND_INTERVAL * sent).saturating_sub(start.elapsed());
            if until_next.is_zero() {
                cluster.send(&[0; 64])?;
                sent += 1;
            }
            if let Some(Received::Message { .. }) = cluster.receive(until_next)? {
                longest_of_second = longest_of_second.max(last_answer.elapsed());
                (last_answer, answered) = (Instant::now(), answered + 1);
            }
        }
        longest_of_second = longest_of_second.max(last_answer.elapsed());
        println!("second {second}: longest gap {longest_of_second:.1?}");
        longest = longest.max(longest_of_second);
    }
    while answered < sent
        && let Some(received) = cluster.receive(Duration::from_secs(1))?
    {
        answered += u32::from(matches!(received, Received::Message { .. }));
    }
    println!("{sent} sent, {answered} answered, longest gap {longest:.1?}");
    Ok(cluster.close()?)
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [command, rest @ ..] = &arguments[..]
        && command == "gaps"
    {
        let [members, seconds] = rest else { return Err("expected gaps MEMBERS SECONDS".into()) };
        return measure_gaps(members, seconds).map(|()| ExitCode::SUCCESS);
    }
    let size = std::env::var("STATE_MIB").unwrap_or_else(|_| "64".to_string());
    let mebibytes =
        size.parse::<u16>().map_err(|_| format!("STATE_MIB={size}: expected 0 to 65535"))?;
    Ok(coracle::run_service(move || Box::new(LargeState::new(mebibytes.into()))))
}
