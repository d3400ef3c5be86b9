//! Tests of starts beyond loopback, each in network namespaces of its own. They need `unshare`,
//! `nsenter` and `ip`, but no privileges.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const NODE: &str = "node --term-length 64k --directory 0 --aeron-directory driver-0 --member-id 0";
const ARCHIVE: &str = "--dir driver --archive-dir archive \
                       -D aeron.archive.control.channel=aeron:udp?endpoint=10.0.0.1:8010";

/// Host 0 has the address 10.0.0.1, and host 1 has 10.0.0.2. They share a working directory.
struct Hosts {
    directory: PathBuf,
    /// The first two keep the namespaces alive.
    processes: Vec<Child>,
}

impl Hosts {
    /// Host 1 drops packets above its `mtu`, and tells nobody.
    fn new(name: &str, mtu: u32) -> Self {
        let name = format!("coracle-networks-{name}-{}", std::process::id());
        let mut hosts = Self { directory: std::env::temp_dir().join(name), processes: Vec::new() };
        fs::create_dir(&hosts.directory).unwrap();
        hosts.add_host(Command::new("unshare").arg("--map-root-user"));
        hosts.add_host(hosts.enter(0).arg("unshare"));
        let link = format!("ip link add eth type veth peer eth netns {}", hosts.processes[1].id());
        for (host, first) in [link, format!("ip link set eth mtu {mtu}")].iter().enumerate() {
            let address = format!("ip address add 10.0.0.{}/24 dev eth", host + 1);
            let script = format!("{first} && {address} && ip link set eth up && ip link set lo up");
            assert!(hosts.enter(host).args(["sh", "-c", &script]).status().unwrap().success());
        }
        hosts
    }

    fn add_host(&mut self, unshare: &mut Command) {
        unshare.args(["--net", "sh", "-c", "echo made && exec cat"]);
        let mut child = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(child.stdout.take().unwrap()).lines().next();
        self.processes.push(child);
        assert!(line.is_some(), "not run: `unshare` cannot create a network namespace here");
    }

    fn enter(&self, host: usize) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--user", "--net", "--preserve-credentials", "--target"]);
        command.arg(self.processes[host].id().to_string()).current_dir(&self.directory);
        command
    }

    /// Starts `coracle`, and waits until it prints `expected`. Returns all that it has printed.
    fn start(&mut self, host: usize, line: &str, expected: &str) -> String {
        let path = self.directory.join(format!("{}.txt", self.processes.len()));
        let (output, mut command) = (File::create(&path).unwrap(), self.enter(host));
        command.arg(env!("CARGO_BIN_EXE_coracle")).args(line.split_whitespace());
        command.stdout(output.try_clone().unwrap()).stderr(output);
        self.processes.push(command.spawn().unwrap());
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let has_ended = self.processes.last_mut().unwrap().try_wait().unwrap().is_some();
            let text = fs::read_to_string(&path).unwrap();
            if text.contains(expected) {
                return text;
            }
            assert!(!has_ended && Instant::now() < deadline, "{line}: no {expected} in {text}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Like [`Hosts::start`] on host 0, for a command that ends by itself.
    fn run(&mut self, line: &str, expected: &str) -> (bool, String) {
        let text = self.start(0, line, expected);
        (self.processes.pop().unwrap().wait().unwrap().success(), text)
    }

    fn kill_programs(&mut self) {
        self.processes.drain(2..).for_each(kill);
    }

    fn has_directories(&self) -> bool {
        fs::read_dir(&self.directory).unwrap().any(|it| it.unwrap().path().is_dir())
    }
}

fn kill(mut child: Child) {
    let _ = (child.kill(), child.wait());
}

impl Drop for Hosts {
    fn drop(&mut self) {
        self.processes.drain(..).for_each(kill);
        let _ = fs::remove_dir_all(&self.directory);
    }
}

#[test]
fn nothing_starts_beyond_loopback_without_a_key_and_nothing_is_written() {
    let mut hosts = Hosts::new("refusals", 1500);
    let members = "0,10.0.0.1:1,10.0.0.1:2,10.0.0.1:3,10.0.0.1:4,10.0.0.1:5";
    for line in [
        format!("{NODE} --hosts 10.0.0.1"),
        format!("{NODE} --hosts 127.0.0.1 --standby 10.0.0.2:9003"),
        format!("node -D aeron.dir=driver -D aeron.cluster.members={members}"),
        "backup --members 10.0.0.2:9003 --host 10.0.0.1 --directory copy".to_string(),
        format!("archiving-driver {ARCHIVE}"),
        format!("archive {ARCHIVE} -D aeron.driver.timeout=100ms"),
    ] {
        let (is_success, text) = hosts.run(&line, "coracle.encryption.mode=off");
        assert!(text.contains("`coracle keys init` and `coracle keys issue`"), "{text}");
        assert!(!is_success && !hosts.has_directories(), "{line}");
    }
    hosts.start(0, &format!("{NODE} --hosts 10.0.0.1 --encryption off"), "NEW_LEADER");
}

#[test]
fn an_archive_beyond_loopback_needs_a_driver_with_a_key_unless_encryption_is_given() {
    let mut hosts = Hosts::new("archive", 1500);
    let archive = format!("archive {ARCHIVE}");
    hosts.start(0, "driver --dir driver", "driver in");
    hosts.run(&archive, "not on loopback");
    hosts.run(&format!("{archive} -D coracle.encryption.mode=require"), "no driver that requires");
    hosts.start(0, &format!("{archive} -D coracle.encryption.mode=off"), "archive in");
    hosts.kill_programs();
    hosts.run("keys init", "member-0");
    hosts.start(0, "driver --dir driver --key-file keys/member-0.key", "driver in");
    hosts.start(0, &archive, "archive in");
}

#[test]
fn a_new_cluster_with_a_secret_requires_encryption_also_after_a_restart() {
    let mut hosts = Hosts::new("secret", 1500);
    fs::write(hosts.directory.join("secret"), "sixteen bytes or more").unwrap();
    for _ in 0..2 {
        hosts.start(0, &format!("{NODE} --hosts 10.0.0.1 --secret-file secret"), "NEW_LEADER");
        hosts.run("describe 0", "encryption required");
        hosts.kill_programs();
    }
}

#[test]
fn a_cluster_on_loopback_adds_no_member_on_another_address() {
    let mut hosts = Hosts::new("growth", 1500);
    hosts.start(0, &format!("{NODE} --hosts 127.0.0.1"), "NEW_LEADER");
    let new = NODE.replace('0', "1") + " --hosts 127.0.0.1,10.0.0.1 --encryption off";
    hosts.start(0, &new, "member 1 of cluster");
    assert!(!hosts.run("member resize 0 2 --wait 30", "the new member 1 is not on loopback").0);
}

#[test]
fn a_first_start_is_refused_on_a_path_that_drops_long_datagrams() {
    let mut hosts = Hosts::new("mtu", 1420);
    let first = format!("{NODE} --encryption off --hosts 10.0.0.1,10.0.0.2");
    let advice = "aeron.mtu.length=1376 and aeron.ipc.mtu.length=1376";
    assert!(!hosts.run(&first, advice).0 && !hosts.has_directories());
    let first = first + " -D aeron.mtu.length=1376 -D aeron.ipc.mtu.length=1376";
    hosts.start(1, &first.replacen('0', "1", 3), "member 1 of cluster");
    hosts.start(0, &first, "NEW_LEADER");
}
