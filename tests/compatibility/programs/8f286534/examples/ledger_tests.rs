//! Runs the program `ledger`: its command line, its log, and its reports while members fail.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use coracle::connection::{ConnectionStatus, DriverChoice, Received};
use coracle::{ClusterConnection, ConnectOptions};

const PROGRAM: &str = env!("CARGO_BIN_EXE_ledger");
const WAIT: Duration = Duration::from_secs(60);

/// The members of a cluster. Dropping it kills them and removes their files.
struct Members {
    directory: PathBuf,
    base_port: u16,
    processes: Vec<Child>,
}

impl Members {
    fn start(count: usize, base_port: u16) -> Self {
        let name = format!("coracle-ledger-{}-{base_port}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&directory).unwrap();
        let start = |id: usize| {
            let path = |name: &str| directory.join(format!("{name}{id}"));
            let options = format!(
                "directory = {:?}\naeron_directory = {:?}\nmember_id = {id}\nhosts = {:?}\n\
                 base_port = {base_port}\nterm_length = \"64k\"\n",
                path("node"),
                path("aeron"),
                vec!["127.0.0.1"; count]
            );
            std::fs::write(path("options"), options).unwrap();
            let log = File::create(path("log")).unwrap();
            Command::new(PROGRAM).arg(path("options")).stderr(log).spawn().unwrap()
        };
        let processes = (0..count).map(start).collect();
        Self { directory, base_port, processes }
    }

    fn connect(&self, options: ConnectOptions) -> ClusterConnection {
        let driver = DriverChoice::EmbeddedIn(self.directory.clone());
        let options = options.base_port(self.base_port).driver(driver).connect_timeout(WAIT);
        let hosts = vec!["127.0.0.1"; self.processes.len()].join(",");
        ClusterConnection::connect_with(&hosts, options).unwrap()
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

fn output_of(flag: &str) -> String {
    let output = Command::new(PROGRAM).args(["missing.toml", flag]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn help_and_version_need_no_configuration() {
    assert!(output_of("--help").contains("Usage: ledger [OPTIONS]"));
    assert_eq!(output_of("-V"), format!("ledger 2.0.0 (Coracle {})\n", env!("CARGO_PKG_VERSION")));
}

#[test]
fn the_log_begins_and_ends_with_a_line_of_the_program() {
    let mut members = Members::start(1, 28_300);
    members.connect(ConnectOptions::new()).close().unwrap();
    let process = &mut members.processes[0];
    let terminate = format!("kill {}", process.id());
    assert!(Command::new("sh").args(["-c", &terminate]).status().unwrap().success());
    assert!(process.wait().unwrap().success());
    let log = std::fs::read_to_string(members.directory.join("log0")).unwrap();
    let first_event = log.lines().find(|line| line.contains("Z ")).unwrap();
    assert!(first_event.contains("program STARTING: ledger 2.0.0 (Coracle "), "{log}");
    assert!(log.lines().last().unwrap().contains("program ENDED: ledger 2.0.0"), "{log}");
}

#[test]
fn reports_arrive_once_and_in_order_although_the_leader_is_killed() {
    let mut members = Members::start(3, 28_020);
    let bank = members.connect(ConnectOptions::new());
    assert_eq!(bank.request(b"upgrade").unwrap(), b"upgraded");
    let customer = members.connect(ConnectOptions::new().recipient(7));
    for amount in 1..=2_000 {
        bank.send(format!("deposit 7 {amount}").as_bytes()).unwrap();
        if amount == 300 {
            let ConnectionStatus::Connected { leader_member_id, .. } = bank.status() else {
                panic!()
            };
            members.processes[usize::try_from(leader_member_id).unwrap()].kill().unwrap();
        }
    }
    let received = std::iter::repeat_with(|| customer.receive(WAIT).unwrap().unwrap());
    let reports = received
        .filter(|it| !matches!(it, Received::NewLeader { .. } | Received::NewSession { .. }));
    for (number, report) in (1..=2_000).zip(reports) {
        let payload = format!("deposit {number}: {number}").into_bytes();
        assert_eq!(report, Received::Report { number, payload });
    }
}
