//! Connects to a cluster, sends messages, and prints what comes back. The first argument lists the
//! members; each further argument is a message.
//!
//! ```text
//! cargo run -p coracle-examples --bin client -- 127.0.0.1:20002,127.0.0.1:20102 hello world
//! ```

#![allow(clippy::print_stdout)] // This program prints the answers.

use std::error::Error;
use std::time::Duration;

use coracle::connection::Received;
use coracle::{ClusterConnection, ConnectOptions};

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let members = arguments.next().ok_or("give the members: host:port,host:port")?;

    // Sends no header for exactly-once execution, so that the client works with every service.
    let cluster = ClusterConnection::connect_with(&members, ConnectOptions::new().numbered(false))?;
    println!("{}", cluster.status());

    for message in arguments {
        cluster.send(message.as_bytes())?;
        match cluster.receive(Duration::from_secs(5))? {
            Some(Received::Message { payload, .. }) => {
                println!("{}", String::from_utf8_lossy(&payload));
            }
            Some(event) => return Err(format!("'{message}' may be lost: {event:?}").into()),
            None => return Err(format!("no answer to '{message}'").into()),
        }
    }
    Ok(cluster.close()?)
}
