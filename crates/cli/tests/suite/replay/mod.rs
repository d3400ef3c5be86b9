//! Runs `coracle replay` over the logs of real nodes.

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::disallowed_types)]

mod services;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use archive::catalog::Catalog;
use cluster::recording_log::RecordingLog;
use coracle::connection::DriverChoice;
use coracle::service::ClusteredService;
use coracle::{ClusterConnection, ClusterSession, ConnectOptions, Node};
use node::{Members, Settings};
use order_book::OrderBookService;
use order_book::book::Side;
use order_book::command::Command as Order;
use os::files::OsFiles;
use runtime::Nanos;
use runtime::files::Files;
use services::{Reminder, program};

const CORACLE: &str = env!("CARGO_BIN_EXE_coracle");

/// The tests run one at a time. A script cannot be executed while a process that another test has
/// just forked still has it open for writing.
static ONE_TEST: Mutex<()> = Mutex::new(());

/// Dropping this removes the directory.
struct Directory(PathBuf);

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Runs `coracle replay`, and checks its exit code. Returns what it printed.
#[track_caller]
fn replay(place: &Path, arguments: &[&str], code: i32) -> String {
    let output = Command::new(CORACLE).arg("replay").arg(place).args(arguments).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    println!("{arguments:?}\n{}", text.lines().take(30).collect::<Vec<_>>().join("\n"));
    assert_eq!(output.status.code(), Some(code));
    text
}

/// The line of the first event in `events` whose outputs meet the condition.
fn first_event(events: &str, condition: impl Fn(&str) -> bool) -> &str {
    let mut pairs = events.lines().zip(events.lines().skip(1));
    pairs.find(|(_, output)| output.contains("the service ") && condition(output)).unwrap().0
}

#[test]
fn a_changed_matching_rule_is_found_at_the_first_order_that_differs() {
    let _one_test = ONE_TEST.lock();
    let disk =
        Directory(std::env::temp_dir().join(format!("coracle-orders-{}", std::process::id())));
    let member = &disk.0;
    let (node, port) = launch(member, Box::<OrderBookService>::default());
    let driver = DriverChoice::External(node.directory().into());
    let options = ConnectOptions::new().base_port(port).driver(driver);
    let trader = ClusterConnection::connect_with("127.0.0.1", options).unwrap();
    // The orders 18 and 19 trade: the first with a part of a resting one, the second with its rest.
    for id in 1..=40_u64 {
        let (side, price, amount) = match id {
            18 => (Side::Buy, 101, 4),
            19 => (Side::Buy, 101, 10),
            _ => (Side::Sell, 100 + id.cast_signed(), 10),
        };
        trader.request(Order::Place { id, side, price, amount }.encode(&mut [0; _])).unwrap();
    }
    let [same, cancels, loses] =
        ["same-rules", "cancels-remainder", "loses-priority"].map(|it| program(&disk.0, it));

    let events = replay(member, &["--service", "order-book", "--events"], 0);
    assert!(events.contains("order-book: commands executed = 40\n"));
    let compare = |other, code| {
        replay(member, &["--service", "order-book", "--compare", other, "--outputs-only"], code)
    };
    assert!(compare(&same, 0).contains("no difference"));
    let has_traded = |answer: &str| answer.contains("trades: ") && !answer.contains("trades: 0");
    let with_remainder = first_event(&events, |it| has_traded(it) && !it.contains("open: 0"));
    assert!(with_remainder.contains("Place { id: "));
    assert!(compare(&cancels, 1).contains(with_remainder));

    // The first order that fills only a part of a resting order changes the state, but no answer.
    let states = replay(member, &["--program", &same, "--compare", &loses], 1);
    assert!(states.contains("the states differ first after event"));
    assert!(states.contains(first_event(&events, |it| has_traded(it) && it.contains("open: 0"))));
}

/// Starts a cluster of one member. Also returns its base port.
fn launch(directory: &Path, service: Box<dyn ClusteredService>) -> (Node, u16) {
    let is_free = |port| std::net::UdpSocket::bind(("127.0.0.1", port)).is_ok();
    let base_port = (21_000..21_900).step_by(10).find(|&it| (it..it + 5).all(is_free)).unwrap();
    let members = Members::Hosts { hosts: vec!["127.0.0.1".to_string()], base_port };
    let settings = Settings { term_length: Some(64 << 10), ..Settings::new(directory, 0, members) };
    (Node::launch(settings.config().unwrap(), vec![service]).unwrap(), base_port)
}

fn start_node(directory: &Path) -> (Node, ClusterSession) {
    let (node, base_port) = launch(directory, Box::<Reminder>::default());
    let config = cluster_client::Config {
        ingress_endpoints: format!("0=127.0.0.1:{}", base_port + 2),
        egress_channel: "aeron:udp?endpoint=127.0.0.1:0".to_string(),
        message_timeout: Nanos::from_secs(30),
        ..cluster_client::Config::default()
    };
    let aeron = client::Config { directory: node.directory().into(), ..client::Config::default() };
    let session = ClusterSession::connect(config, aeron).unwrap();
    (node, session)
}

/// Sends 30 messages of several fragments, which fill more than a segment. Returns the answers.
fn ask(session: &mut ClusterSession) -> Vec<String> {
    let answer = |_| {
        session.send(&[b'x'; 6_000]).unwrap();
        String::from_utf8(session.receive(Nanos::from_secs(30)).unwrap().unwrap()).unwrap()
    };
    (0..30).map(answer).collect()
}

fn answers_in(events: &str) -> Vec<&str> {
    let lines = events.lines().filter(|line| line.contains("the service sends"));
    lines.map(|line| line.split('"').nth(1).unwrap()).collect()
}

/// Removes the first segment of the log, as a purge does.
fn purge_first_segment(directory: &Path) {
    let files: Arc<dyn Files> = Arc::new(OsFiles);
    let id = RecordingLog::read(&files, &directory.join("cluster")).unwrap().recording_id();
    let (id, archive) = (id.unwrap().0, directory.join("archive"));
    let mut catalog = Catalog::open(&files, &archive, 4096, None).unwrap();
    catalog.update(id, |it| it.start_position = i64::from(it.segment_file_length)).unwrap();
    std::fs::remove_file(archive.join(format!("{id}-0.rec"))).unwrap();
}

#[test]
fn the_log_of_a_running_member_gives_the_answers_that_its_client_got() {
    let _one_test = ONE_TEST.lock();
    let directory =
        Directory(std::env::temp_dir().join(format!("coracle-replay-{}", std::process::id())));
    let place = &directory.0;
    let (node, mut session) = start_node(place);
    let before = ask(&mut session);
    assert!(Command::new(CORACLE).arg("snapshot").arg(place).status().unwrap().success());
    let after = ask(&mut session);
    let (reminder, panics) = (&*program(place, "reminder"), &*program(place, "panics"));

    let events = replay(place, &["--program", reminder, "--events"], 0);
    assert_eq!(answers_in(&events), [&before[..], &after].concat());
    let newest = replay(place, &["--program", reminder, "--events", "--from", "newest"], 0);
    assert_eq!(answers_in(&newest), after);
    assert!(replay(place, &["--program", reminder, "--to", "14000"], 0).contains("\"12000\""));
    let failed = replay(place, &["--program", panics], 1);
    assert!(failed.contains("(6000 bytes)") && failed.contains("too long"));
    assert!(replay(place, &["--program", reminder, "--compare", panics], 1).contains("too long"));
    assert!(replay(place, &["--program", panics, "--compare", panics], 1).contains("both builds"));

    session.close();
    node.close().unwrap();
    purge_first_segment(place);
    assert_eq!(answers_in(&replay(place, &["--program", reminder, "--events"], 0)), after);
    for (arguments, error) in [
        (&["--program", reminder, "--from", "0"][..], "position 0 is purged"),
        (&["--program", reminder, "--to", "99999999"], "the log ends at"),
        (&["--program", reminder, "--service-id", "1"], "no snapshot of the service"),
        (&["--program", &program(place, "same-rules")], "unknown format"),
        (&["--program", "true"], "has no replay mode"),
        (&["--program", "./missing"], "cannot start the program"),
    ] {
        assert!(replay(place, arguments, 2).contains(error));
    }
    assert!(replay(&place.join("archive"), &["--service", "echo"], 2).contains("recording.log"));
}
