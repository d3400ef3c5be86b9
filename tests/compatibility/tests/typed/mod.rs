//! Opens `data/typed`, which `make-typed-data.sh` has made with the commit 7e0deba9.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::node::{self, Node};

const PROGRAM: &str = env!("CARGO_BIN_EXE_earlier-meter");
const ANSWERS: &str = include_str!("../../data/typed/answers.txt");
const EVENTS: &str = include_str!("../../data/typed/events.txt");
const STATE: &str = include_str!("../../data/typed/state.txt");
const ROUNDED: &str = "0.9452706955539223";

/// Starts the member as if it had taken only its first `snapshot_count` snapshots.
fn start(port: u16, snapshot_count: usize) -> Node {
    let prepare = |directory: &Path| {
        node::copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("data/typed/node"), directory);
        assert_eq!(node::keep_first_snapshots(directory, snapshot_count), 3);
    };
    // The stored events must not expire.
    Node::start_prepared(PROGRAM, node::free_ports(port), (0, 1), "feed_age = \"0\"\n", prepare)
}

/// What the client prints for these lines.
fn run(node: &Node, lines: &str) -> String {
    let mut client = Command::new(PROGRAM);
    client.arg("client").arg(node.endpoints()).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut client = client.spawn().unwrap();
    client.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
    let output = client.wait_with_output().unwrap();
    assert!(output.status.success(), "{lines}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Checks state, keys, timers and events. The member must have executed `replayed` of 12 readings.
fn check(node: &Node, replayed: u32) {
    let value = |id| if id % 2 == 1 { ROUNDED } else { "19.99" };
    let repeated: String = (1..=12).map(|id| format!("record {id} {}\n", value(id))).collect();
    assert_eq!(run(node, &repeated), ANSWERS);
    assert_eq!(run(node, "state\nexecuted"), format!("{STATE}{replayed}\n"));

    // Timer 3 has become due since the member was killed, and timer 2 has not.
    let has_fired = |timers: &String| timers.ends_with("}, fired {1, 3}\n");
    let timers = std::iter::repeat_with(|| run(node, "timers")).take(100).find(has_fired);
    assert!(timers.as_ref().is_some_and(|it| it.starts_with("set {2: ")), "{timers:?}");
    let events = run(node, "events");
    let (stored, added) = events.split_at(EVENTS.len().min(events.len()));
    assert_eq!(stored, EVENTS);
    assert!(added.lines().count() == 1 && added.contains(r#"{"Reminded":{"id":3}}"#), "{added}");

    // The cluster is not activated, so it rounds a new value as it did the stored ones.
    let first = ANSWERS.lines().next().unwrap();
    assert!(!first.contains(ROUNDED), "{first}");
    assert_eq!(run(node, &format!("record 21 {ROUNDED}")), format!("2{first}\n"));
}

#[test]
fn the_log_alone_gives_the_same_state_keys_and_events() {
    check(&start(26_600, 0), 12);
}

#[test]
fn a_snapshot_before_the_switch_of_rules_gives_the_same_state_keys_and_events() {
    check(&start(26_900, 1), 10);
}

#[test]
fn a_snapshot_after_the_switch_of_rules_gives_the_same_state_keys_and_events() {
    check(&start(27_200, 2), 4);
}

#[test]
fn a_snapshot_with_addresses_and_wide_numbers_in_a_tagged_enum_loads() {
    check(&start(27_500, 3), 2);
}
