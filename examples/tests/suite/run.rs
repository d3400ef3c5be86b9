//! Runs the example programs, with a node on this host.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

/// A running node. Dropping it kills the process and removes its files.
struct Node {
    child: Child,
    directory: PathBuf,
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

fn node(program: &str, port: u16) -> Node {
    start(&mut Command::new(program), port)
}

fn start(command: &mut Command, port: u16) -> Node {
    let name = format!("coracle-example-{}-{port}", std::process::id());
    let directory = std::env::temp_dir().join(name);
    std::fs::create_dir_all(&directory).unwrap();
    let options = format!(
        "directory = {:?}\naeron_directory = {:?}\nmember_id = 0\nhosts = [\"127.0.0.1\"]\n\
         base_port = {port}\nterm_length = \"64k\"\n",
        directory.join("node"),
        directory.join("aeron")
    );
    let file = directory.join("node.toml");
    std::fs::write(&file, options).unwrap();
    let child = command.arg(file).spawn().unwrap();
    Node { child, directory }
}

/// The first of five consecutive free ports, from `start` on.
pub(crate) fn free_ports(start: u16) -> u16 {
    let is_free = |port| std::net::UdpSocket::bind(("127.0.0.1", port)).is_ok();
    (start..32_000).step_by(10).find(|base| (0..5).all(|next| is_free(base + next))).unwrap()
}

fn client(port: u16, words: &[&str]) -> Output {
    let endpoint = format!("0=127.0.0.1:{}", port + 2);
    let program = env!("CARGO_BIN_EXE_client");
    // The client fails while the node is still starting, so it is started again.
    for _ in 0..10 {
        let output = Command::new(program)
            .arg(&endpoint)
            .args(words)
            // No driver runs there, so the client starts its own.
            .env("AERON_DIR", std::env::temp_dir().join("coracle-example-no-driver"))
            .stderr(Stdio::inherit())
            .output()
            .unwrap();
        if output.status.success() {
            return output;
        }
    }
    panic!("the client failed 10 times");
}

fn lines(output: &Output) -> Vec<String> {
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_string).collect()
}

#[test]
fn a_client_receives_its_echo() {
    let port = free_ports(28_000);
    let _node = node(env!("CARGO_BIN_EXE_echo"), port);
    let output = client(port, &["hello", "world"]);
    assert_eq!(lines(&output)[1..], ["hello", "world"]);
}

#[test]
fn the_service_of_the_readme_answers_its_client_and_survives_a_restart() {
    let port = free_ports(28_250);
    let program = env!("CARGO_BIN_EXE_hello");
    let mut node = node(program, port);
    let mut client = Command::new(env!("CARGO_BIN_EXE_hello_client"));
    client.arg(format!("127.0.0.1:{}", port + 2)).stderr(Stdio::inherit());
    // The client fails while the node is still starting, so it is started again.
    let mut visit = || (0..10).map(|_| client.output().unwrap()).find(|it| it.status.success());
    assert_eq!(lines(&visit().unwrap()), ["hello, world: visit 1"]);
    node.child.kill().and_then(|()| node.child.wait()).unwrap();
    node.child = Command::new(program).arg(node.directory.join("node.toml")).spawn().unwrap();
    assert_eq!(lines(&visit().unwrap()), ["hello, world: visit 2"]);
}

#[test]
fn the_count_includes_messages_of_earlier_sessions() {
    let port = free_ports(28_500);
    let _node = node(env!("CARGO_BIN_EXE_counter"), port);
    let output = client(port, &["one", "two"]);
    assert!(lines(&output)[1].starts_with("1 messages at "), "{output:?}");
    let output = client(port, &["three"]);
    assert!(lines(&output)[1].starts_with("3 messages at "), "{output:?}");
}

#[test]
fn a_program_reads_the_state_of_its_service_on_a_standby() {
    let (program, port) = (env!("CARGO_BIN_EXE_standby"), free_ports(24_900));
    let _member = node(program, port);
    client(port, &["one", "two", "three"]);
    let mut command = Command::new(program);
    command.args(["--standby", &format!("127.0.0.1:{}", port + 3)]).stdout(Stdio::piped());
    let mut standby = start(&mut command, free_ports(port + 10));
    let lines = BufReader::new(standby.child.stdout.take().unwrap()).lines();
    let (sender, found) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(lines.map(Result::unwrap).any(|it| it == "3 messages")));
    assert_eq!(found.recv_timeout(std::time::Duration::from_secs(60)), Ok(true));
}

#[test]
fn orders_trade_and_are_reported() {
    let output = Command::new(env!("CARGO_BIN_EXE_order_book"))
        .arg(free_ports(29_000).to_string())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let lines = lines(&output);
    assert_eq!(lines.len(), 5, "{output:?}");
    let third = "3: Report { outcome: Done, id: 3, open: 0, trades: 2, volume: 7 }";
    assert_eq!(lines[2], third);
    assert!(lines[4].contains("UnknownOrder"), "{}", lines[4]);
}
