//! Opens a session with a cluster, sends messages, and prints the answers. The first argument lists
//! the ingress endpoints of the members; each further argument is a message.
//!
//! ```text
//! cargo run -p coracle-examples --bin client -- 0=127.0.0.1:20002,1=127.0.0.1:20102 hello world
//! ```

#![allow(clippy::print_stdout)] // This program prints the answers.

use std::error::Error;
use std::path::PathBuf;

use coracle::prelude::*;
use coracle::runtime::Nanos;
use coracle::{ClusterSession, client, cluster_client, driver};

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let endpoints = arguments.next().ok_or("give the members: 0=host:port,1=host:port")?;

    // This program has its own driver. Several programs on a host can share one.
    let name = format!("coracle-client-{}", std::process::id());
    let directory = PathBuf::from("/dev/shm").join(name);
    let mut config = driver::Config::at(&directory);
    // The driver removes its directory when it is closed or dropped, so after an error too.
    config.directory.delete_on_shutdown = true;
    let driver = Driver::launch(config)?;

    let config = cluster_client::Config {
        ingress_endpoints: endpoints,
        // The members send the answers to this address. If they are on other hosts, name an address
        // of this host that they can reach.
        egress_channel: "aeron:udp?endpoint=127.0.0.1:0".to_string(),
        ..cluster_client::Config::default()
    };
    let aeron = client::Config { directory, ..client::Config::default() };
    let mut session = ClusterSession::connect(config, aeron)?;
    println!("session {:?}, leader {:?}", session.session_id(), session.leader_member_id());

    for message in arguments {
        session.send(message.as_bytes())?;
        match session.receive(Nanos::from_secs(5))? {
            Some(answer) => println!("{}", String::from_utf8_lossy(&answer)),
            None => return Err(format!("no answer to '{message}'").into()),
        }
    }

    session.close();
    driver.close()?;
    Ok(())
}
