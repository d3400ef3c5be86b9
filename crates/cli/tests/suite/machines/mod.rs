//! Tests of machine replacement, backups and standbys. Each machine is a process of `coracle`
//! with the address `127.0.0.N`. Tests name a machine by its `N`.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

mod backups;
mod interruptions;
mod members;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command};

use connection::directory::DriverDirectory;
use coracle::ClusterSession;
use node::echo;
use runtime::Nanos;
use wire::counters::CounterTypeId;

const PROGRAM: &str = env!("CARGO_BIN_EXE_coracle");
const TIMEOUT: Nanos = Nanos::from_secs(60);

/// Dropping this kills all processes, and removes their files.
struct Machines {
    directory: PathBuf,
    base_port: u16,
    processes: BTreeMap<u8, Child>,
}

impl Machines {
    /// Uses free ports from `port_min` on.
    fn new(port_min: u16) -> Self {
        let name = format!("coracle-machines-{port_min}-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&directory).unwrap();
        // A socket that tried a port could keep a member from it, also in a forked child.
        let sockets = std::fs::read_to_string("/proc/net/udp").unwrap();
        let is_free = |port: u16| {
            ["0100007F", "00000000"].iter().all(|it| !sockets.contains(&format!("{it}:{port:04X}")))
        };
        // Member n uses the four ports after the base port + 100 n.
        let are_free = |base: &u16| (0..5).all(|id| (1..5).all(|it| is_free(base + 100 * id + it)));
        let base_port = (port_min..32_000).step_by(10).find(are_free).unwrap();
        Self { directory, base_port, processes: BTreeMap::new() }
    }

    fn path(&self, name: &str, number: u8) -> PathBuf {
        self.directory.join(format!("{name}{number}"))
    }

    fn kill(&mut self, number: u8) {
        if let Some(mut process) = self.processes.remove(&number) {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Runs `coracle` with the arguments in `words`, and with the directories and ports of a
    /// machine.
    fn spawn(&mut self, number: u8, words: &str) {
        self.kill(number);
        let mut command = Command::new(PROGRAM);
        command.args(words.split_whitespace()).args(["--base-port", &self.base_port.to_string()]);
        command.arg("--directory").arg(self.path("node", number));
        command.arg("--aeron-directory").arg(self.path("driver", number));
        let output = File::create(self.path("output", number)).unwrap();
        command.stdout(output.try_clone().unwrap()).stderr(output);
        os::process::bind_to_parent(&mut command);
        self.processes.insert(number, command.spawn().unwrap());
    }

    /// Starts a node whose options list these machines.
    fn start(&mut self, number: u8, list: &[u8], flags: &str) {
        let id = list.iter().position(|&it| it == number).unwrap();
        let hosts: Vec<String> = list.iter().map(|it| format!("127.0.0.{it}")).collect();
        let hosts = hosts.join(",");
        self.spawn(
            number,
            &format!("node --term-length 64k --hosts {hosts} --member-id {id} {flags}"),
        );
    }

    fn output(&self, number: u8) -> String {
        std::fs::read_to_string(self.path("output", number)).unwrap()
    }

    #[track_caller]
    fn until(&mut self, event: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        let deadline = os::clock::now().mono + TIMEOUT;
        while !condition(self) {
            if os::clock::now().mono >= deadline {
                let outputs: Vec<_> = self.processes.keys().map(|&it| self.output(it)).collect();
                panic!("timed out: {event}\n{}", outputs.join("\n"));
            }
            os::thread::sleep(Nanos::from_millis(20));
        }
    }

    #[track_caller]
    fn await_output(&mut self, number: u8, text: &str) {
        self.until(text, |it| it.output(number).contains(text));
    }

    /// Waits until the process of a machine ends with an error that contains `text`.
    #[track_caller]
    fn await_failure(&mut self, number: u8, text: &str) {
        self.await_output(number, text);
        assert_eq!(self.processes.remove(&number).unwrap().wait().unwrap().code(), Some(1));
    }

    /// Waits until the process of a machine ends, and returns its exit code.
    #[track_caller]
    fn await_exit(&mut self, number: u8) -> Option<i32> {
        let has_ended = |process: &mut Child| process.try_wait().unwrap().is_some();
        self.until("the end of a process", |it| {
            it.processes.get_mut(&number).is_some_and(has_ended)
        });
        self.processes.remove(&number).unwrap().wait().unwrap().code()
    }

    /// Sends SIGTERM to the process of a machine, and returns its exit code.
    #[track_caller]
    fn interrupt(&mut self, number: u8) -> Option<i32> {
        let id = self.processes[&number].id().to_string();
        assert!(Command::new("kill").args(["-TERM", &id]).status().unwrap().success());
        self.await_exit(number)
    }

    /// Runs `coracle` to its end in the directory that has `node1`, `driver1` and so on. Returns
    /// its exit code and all its output.
    fn run(&self, words: &str) -> (Option<i32>, String) {
        let mut command = Command::new(PROGRAM);
        let output = command.args(words.split_whitespace()).current_dir(&self.directory).output();
        let output = output.unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    /// How many messages the service of a machine has executed.
    fn echoes(&self, number: u8) -> Option<i64> {
        let driver = DriverDirectory::open(&self.path("driver", number)).ok()?;
        let mut records = driver.counters().records();
        records.find(|it| it.type_id == CounterTypeId(echo::GAUGE_TYPE)).map(|it| it.value)
    }

    /// Sends messages until one is answered. The client knows only member 0, which must run on
    /// machine `number`.
    #[track_caller]
    fn echo(&mut self, number: u8) {
        self.echo_all(number, &[b"hello"]);
    }

    #[track_caller]
    fn echo_all(&mut self, number: u8, messages: &[&[u8]]) {
        let mut before = 0;
        self.until("an answer", |it| {
            let config = cluster_client::Config {
                ingress_endpoints: format!("0=127.0.0.{number}:{}", it.base_port + 2),
                egress_channel: "aeron:udp?endpoint=127.0.0.1:0".to_string(),
                ..cluster_client::Config::default()
            };
            let directory = it.path("driver", number);
            let driver = client::Config { directory, ..client::Config::default() };
            let answer = ClusterSession::connect(config, driver).and_then(|mut session| {
                before = it.echoes(number).unwrap_or(0);
                messages.iter().try_for_each(|it| session.send(it).map(drop))?;
                Ok(session.receive(Nanos::from_secs(5))?.is_some())
            });
            let is_answered = matches!(answer, Ok(true));
            if !is_answered {
                let errors = it.run(&format!("errors node{number}")).1;
                eprintln!("no answer from machine {number}: {answer:?}\n{errors}");
            }
            is_answered
        });
        // The gauge may follow the answer by a moment.
        self.until("the count of the echo", |it| it.echoes(number) > Some(before));
    }

    #[track_caller]
    fn await_equal_services(&mut self, one: u8, other: u8) {
        self.until("equal services", |it| {
            it.echoes(one) > Some(0) && it.echoes(one) == it.echoes(other)
        });
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        while let Some(&number) = self.processes.keys().next() {
            self.kill(number);
        }
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

#[test]
fn one_command_replaces_a_machine_by_one_with_another_address() {
    let (mut machines, old) = (Machines::new(24_000), [1, 2, 3]);
    old.iter().for_each(|&number| machines.start(number, &old, ""));
    machines.echo(1);
    machines.kill(3);
    machines.start(9, &[1, 2, 9], "--replace");
    machines.await_equal_services(1, 9);
    machines.start(3, &old, "");
    machines.await_failure(3, "is no longer member 2: the machine at 127.0.0.9");
    // Machine 1 restarts with its old options, and needs machine 9 for a quorum.
    machines.kill(2);
    machines.start(1, &old, "");
    machines.await_output(1, "the machine of member 2 was replaced: using 2,127.0.0.9");
    machines.echo(1);
    machines.await_equal_services(1, 9);
}

#[test]
fn a_standby_follows_its_cluster_and_is_promoted_after_the_cluster_is_lost() {
    let mut machines = Machines::new(24_300);
    machines.start(1, &[1], "");
    machines.echo(1);
    let own = "--term-length 64k --hosts 127.0.0.9 --member-id 0";
    machines.spawn(9, &format!("standby {own} --of 127.0.0.1:{}", machines.base_port + 3));
    machines.await_equal_services(1, 9);
    machines.echo(1);
    machines.await_equal_services(1, 9);
    let (mut standby, count) = (machines.processes.remove(&9).unwrap(), machines.echoes(1));
    machines.start(9, &[9], "--promote");
    machines.await_failure(9, "the old cluster still answers: member 0 at 127.0.0.1");
    assert!(standby.try_wait().unwrap().is_none(), "a refused promotion has ended the standby");
    machines.kill(1);
    machines.start(9, &[9], "--promote");
    machines.await_output(9, "Messages that the old cluster committed after position");
    assert!(standby.wait().unwrap().success());
    machines.echo(9);
    machines.until("one more echo", |it| it.echoes(9) > count);
    assert_eq!(machines.echoes(9), count.map(|count| count + 1));
}

#[test]
fn a_standby_is_promoted_to_the_place_of_a_lost_member() {
    let (mut machines, old) = (Machines::new(24_600), [1, 2, 3]);
    old.iter().for_each(|&number| machines.start(number, &old, ""));
    machines.echo(1);
    let own = "--term-length 64k --hosts 127.0.0.9 --member-id 0";
    machines.spawn(9, &format!("standby {own} --of 127.0.0.1:{}", machines.base_port + 3));
    machines.await_equal_services(1, 9);
    let mut standby = machines.processes.remove(&9).unwrap();
    machines.start(9, &[1, 2, 9], "--replace");
    machines.await_failure(9, "still answers: check the member id");
    machines.kill(3);
    // One of the members that must consent is restarting.
    machines.kill(2);
    machines.start(9, &[1, 2, 9], "--replace");
    machines.await_output(9, "waiting to replace member 2");
    assert!(standby.try_wait().unwrap().is_none());
    machines.start(2, &[1, 2, 3], "");
    machines.until("the end of the standby", |_| standby.try_wait().unwrap().is_some());
    machines.echo(1);
    machines.await_equal_services(1, 9);
}

#[test]
fn a_copy_cannot_start_a_second_cluster_without_a_promotion() {
    let (mut machines, old) = (Machines::new(24_650), [1, 2, 3]);
    for number in old {
        machines.start(number, &old, "");
    }
    machines.echo(1);
    let own = "--term-length 64k --hosts 127.0.0.9 --member-id 0";
    machines.spawn(9, &format!("standby {own} --of 127.0.0.1:{}", machines.base_port + 3));
    machines.await_equal_services(1, 9);
    machines.start(9, &[9], "");
    machines.await_failure(9, "is the copy of another cluster");
    // Too few members are left to consent, so the replacement waits, and changes nothing.
    machines.kill(1);
    machines.kill(2);
    machines.start(9, &[9, 2, 3], "--replace");
    machines.await_output(9, "2 members must consent, and there is no answer from member 1");
    machines.interrupt(9);
    machines.start(9, &[9], "");
    machines.await_failure(9, "is the copy of another cluster");
    machines.start(9, &[9], "--promote");
    machines.await_failure(9, "the old cluster still answers: member 2");
    machines.kill(3);
    for flags in ["--promote", ""] {
        machines.start(9, &[9], flags);
        machines.await_output(9, "leads term");
        machines.echo(9);
    }
}
