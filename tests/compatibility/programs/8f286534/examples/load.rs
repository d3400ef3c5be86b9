//! A client that sends many messages of 100 bytes to an echo service, and checks every answer.
//!
//! ```text
//! load MEMBERS COUNT
//! ```

#![allow(clippy::print_stdout, clippy::disallowed_methods)] // The client measures and prints times.

use std::collections::VecDeque;
use std::error::Error;
use std::time::Instant;

use coracle::{ClusterConnection, ConnectOptions};

/// Most messages without an answer.
const WINDOW: usize = 1_000;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [members, count] = &arguments[..] else { return Err("usage: load MEMBERS COUNT".into()) };
    let count: u64 = count.parse().map_err(|_| format!("COUNT {count}: expected a number"))?;
    let cluster = ClusterConnection::connect_with(members, ConnectOptions::new().window(WINDOW))?;
    let start = Instant::now();
    let mut requests = VecDeque::with_capacity(WINDOW);
    let mut unsent = 0..count;
    for number in 0..count {
        for next in unsent.by_ref().take(WINDOW - requests.len()) {
            requests.push_back(cluster.start_request(&message(next))?);
        }
        let mut oldest = requests.pop_front().ok_or("no message awaits an answer")?;
        if oldest.wait()? != message(number) {
            return Err(format!("the answer to message {number} is not its echo").into());
        }
    }
    println!("{count} messages echoed in {:.1} s", start.elapsed().as_secs_f64());
    Ok(cluster.close()?)
}

fn message(number: u64) -> [u8; 100] {
    let mut message = [b'.'; 100];
    message[..8].copy_from_slice(&number.to_le_bytes());
    message
}
