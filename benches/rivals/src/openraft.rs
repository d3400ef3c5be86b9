//! A cluster of openraft, a Raft library, with a log in a file and a network over TCP.

mod client;
mod echo;
mod log;
pub(crate) mod member;
mod network;

use std::process::Command;

use crate::load::Connection;
use crate::processes::{MEMBERS, Members, free_addresses};
use crate::{Failure, Settings};

/// Starts the members, and connects to their leader for messages of `length` bytes.
pub(crate) fn start(
    members: &mut Members,
    settings: &Settings,
    length: u32,
) -> Result<Box<dyn Connection>, Failure> {
    let addresses = free_addresses(MEMBERS)?;
    for id in 0..MEMBERS {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("openraft-member").args(["--id", &id.to_string()]);
        command.args(["--addresses", &addresses.join(",")]);
        command.arg("--log").arg(members.path(id));
        command.args(["--threads", &settings.threads.to_string()]);
        command.args(["--idle", settings.idle.name()]);
        command.args(settings.sync.then_some("--sync"));
        members.start_and_wait(command)?;
    }
    // The last member has formed the cluster.
    Ok(Box::new(client::Client::connect(&addresses[MEMBERS - 1], length)?))
}
