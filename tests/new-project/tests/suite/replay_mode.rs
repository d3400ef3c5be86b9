//! Checks that a program whose `main` function is `run_service` has a replay mode.

#![allow(clippy::unwrap_used)]

use std::io::Read as _;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;

use host::replay::WORKER_FLAG;
use host::replay::protocol::{request, write_request};

fn node() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_new-project-node"));
    command.arg(WORKER_FLAG);
    command
}

/// The lines that the program writes after its greeting, if `coracle replay` sends these requests
/// for the service with this id.
fn replies(service_id: i32, requests: &[u8]) -> Vec<String> {
    let (mut socket, other_end) = UnixStream::pair().unwrap();
    let start = format!("[0,0,0,65536,0,{service_id}]");
    write_request(&mut socket, request::BEGIN, &[start.as_bytes()]).unwrap();
    requests.iter().for_each(|kind| write_request(&mut socket, *kind, &[]).unwrap());
    socket.shutdown(Shutdown::Write).unwrap();
    node().stdin(OwnedFd::from(other_end)).status().unwrap();
    let mut text = String::new();
    socket.read_to_string(&mut text).unwrap();
    text.lines().skip(1).map(String::from).collect()
}

#[test]
fn the_program_starts_its_service_for_a_replay_and_refuses_an_unknown_service_id() {
    let served = replies(0, &[request::START, request::STATE_HASH]);
    assert!(served.len() == 3 && served.iter().all(|it| it.starts_with(r#"{"Ok":"#)), "{served:?}");
    let refusal = r#"{"Err":"there is no service with the id 1: the program has 1"}"#;
    assert_eq!(replies(1, &[]), [refusal]);
}

#[test]
fn the_flag_is_explained_to_a_user_who_gives_it() {
    let output = node().output().unwrap();
    assert!(String::from_utf8(output.stderr).unwrap().contains("only for `coracle replay`"));
}
