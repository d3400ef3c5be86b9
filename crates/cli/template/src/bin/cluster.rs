//! Runs all three members in one process, for development, until Ctrl-C. With `--fresh`, deletes
//! their data first.

use std::error::Error;
use std::fmt::Write;
use std::io::ErrorKind;
use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::Ordering;

use coracle::cluster_control::ClusterControl;
use coracle::consensus::Toggle;
use coracle::os::{clock, signal, thread};
use coracle::properties::Sources;
use coracle::runtime::{Halt, Nanos};
use coracle::typed::Typed;
use coracle::{Node, NodeConfiguration, NodeOptions};
use service::Ledger;

const CHOICE: &str = "
If the old data does not fit this program, nothing is lost. Choose one:

  keep the data            undo the edit
  keep data and edit       raise RULES in src/service.rs. If the last good run did not end by
                           Ctrl-C, first run that code once more, and end it by Ctrl-C
  start with empty data    cargo run -- --fresh";

fn main() -> ExitCode {
    let Err(error) = run() else { return ExitCode::SUCCESS };
    eprintln!("\n{error}");
    ExitCode::FAILURE
}

fn run() -> Result<(), Box<dyn Error>> {
    let mut members = Vec::new();
    for file in ["member0.toml", "member1.toml", "member2.toml"].map(Path::new) {
        let (flags, sources) = (NodeOptions::default(), Sources::default());
        members.push(NodeConfiguration::read(Some(file), flags, &sources)?);
    }
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [] => {}
        [flag] if flag == "--fresh" => delete_data(&members)?,
        _ => return Err("expected no argument, or --fresh".into()),
    }
    let choice = if Path::new("data").exists() { CHOICE } else { "" };
    let stop = signal::termination()?;
    let launch = |member: NodeConfiguration| member.launch(vec![Box::<Typed<Ledger>>::default()]);
    let nodes = members.into_iter().map(launch).collect::<Result<Vec<_>, _>>()?;
    eprintln!("Three members run. In another terminal: cargo run --bin client deposit ann 100");
    let has_one_ended = || !nodes.iter().all(Node::is_running);
    wait(i64::from(i32::MAX), || stop.load(Ordering::Acquire) || has_one_ended());
    if !has_one_ended() && !shut_down(&nodes) {
        eprintln!("The members end without a snapshot.");
    }
    let mut causes = String::new();
    for (member, node) in nodes.into_iter().enumerate() {
        if let Err(Halt::Failed(cause)) = node.close() {
            writeln!(causes, "member {member}: {cause}")?;
        }
    }
    if causes.is_empty() { Ok(()) } else { Err((causes + choice).into()) }
}

/// Does what `coracle shutdown` does. A program with other `RULES` can start from that snapshot.
fn shut_down(nodes: &[Node]) -> bool {
    let is_accepted = |node: &Node| {
        let control = ClusterControl::open(node.directory(), 0);
        control.and_then(|leader| leader.ask(Toggle::Shutdown, clock::now())).is_ok()
    };
    wait(5, || nodes.iter().any(is_accepted)) && wait(60, || !nodes.iter().any(Node::is_running))
}

fn delete_data(members: &[NodeConfiguration]) -> Result<(), Box<dyn Error>> {
    let is_running = |member: &NodeConfiguration| {
        let control = ClusterControl::open(&member.config.driver.directory.path, 0);
        control.is_ok_and(|control| control.is_alive(clock::now()))
    };
    if members.iter().any(is_running) {
        return Err("--fresh: a member still runs with this data: end it first".into());
    }
    match std::fs::remove_dir_all("data") {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(format!("data: {error}").into()),
        _ => Ok(()),
    }
}

/// Returns whether the condition has come true within this time.
fn wait(seconds: i64, mut condition: impl FnMut() -> bool) -> bool {
    let deadline = clock::now().mono + Nanos::from_secs(seconds);
    while clock::now().mono < deadline {
        if condition() {
            return true;
        }
        thread::sleep(Nanos::from_millis(20));
    }
    false
}
