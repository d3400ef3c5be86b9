//! Opens `data/format-9`. A member ends by itself if its state differs from a fingerprint there.

use std::path::Path;
use std::process::Command;

use crate::node::{self, Node};

const PROGRAM: &str = env!("CARGO_BIN_EXE_earlier-desk");
const ANSWERS: &str = include_str!("../../data/format-9/answers.txt");
const STATE: &str = include_str!("../../data/format-9/state.txt");

fn check(port: u16, snapshot_count: usize) {
    let prepare = |directory: &Path| {
        node::copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("data/format-9/node"), directory);
        assert_eq!(node::keep_first_snapshots(directory, snapshot_count), 1);
    };
    // The stored events must not expire.
    let options = "time_unit = \"ns\"\nfeed_age = \"0\"\n";
    let node = Node::start_prepared(PROGRAM, node::free_ports(port), (0, 1), options, prepare);
    // No fingerprint covers the last commands, and their receipt counted only until the host booted
    // again. So any other build needs an operator, and the lines below are what compares it.
    node.confirm();
    let run = |words: &str| {
        let mut client = Command::new(PROGRAM);
        let output = client.args(["client", &node.endpoints()]).args(words.split(' ')).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    // The keys give the stored answers, and nothing is booked again.
    assert_eq!(run("1 2 13 3 4 5"), ANSWERS);
    assert_eq!(run("state events"), STATE);
    assert!(run("6").starts_with("Ok("));
}

#[test]
fn the_log_alone_gives_the_same_rows_keys_and_events() {
    check(28_100, 0);
}

#[test]
fn the_snapshot_gives_the_same_rows_keys_and_events() {
    check(28_400, 1);
}
