//! `coracle member` on an encrypted cluster under load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::thread::JoinHandle;

use coracle::{ClusterConnection, ConnectOptions};
use runtime::Nanos;

use super::Machines;

const ALL: [u8; 5] = [1, 2, 3, 4, 5];

/// A client that knows only the first machine, and sends one request after the other.
struct Load {
    shared: Arc<(AtomicBool, AtomicI64)>,
    /// Returns the number of answers.
    thread: JoinHandle<i64>,
}

impl Load {
    fn start(machines: &Machines) -> Self {
        let key = machines.directory.join("keys/client.key");
        let options = ConnectOptions::new().base_port(machines.base_port).key_file(key);
        let connection = ClusterConnection::connect_with("127.0.0.1", options).unwrap();
        let shared = Arc::new((AtomicBool::new(false), AtomicI64::new(0)));
        let in_thread = Arc::clone(&shared);
        let thread = std::thread::spawn(move || {
            let ((is_stopped, longest_wait), mut count) = (&*in_thread, 0_i64);
            while !is_stopped.load(Relaxed) {
                let (began, request) = (os::clock::now_mono(), count.to_le_bytes());
                assert_eq!(connection.request(&request).unwrap(), request);
                longest_wait.fetch_max((os::clock::now_mono() - began).0, Relaxed);
                count += 1;
                os::thread::sleep(Nanos::from_millis(1));
            }
            count
        });
        Self { shared, thread }
    }

    #[allow(clippy::print_stdout)] // A measurement, on which the test does not depend.
    fn print_longest_wait(&self, change: &str) {
        let wait = Nanos(self.shared.1.swap(0, Relaxed));
        println!("{change}: the longest wait for an answer was {} ms", wait.as_millis());
    }

    fn stop(self) -> i64 {
        self.shared.0.store(true, Relaxed);
        self.thread.join().unwrap()
    }
}

impl Machines {
    fn with_keys(port_min: u16) -> Self {
        let machines = Self::new(port_min);
        for words in ["init --members 5", "issue client --role client", "issue op --role operator"]
        {
            assert_eq!(machines.run(&format!("keys {words}")).0, Some(0));
        }
        machines
    }

    /// Starts a member that is configured with the first `count` machines.
    fn start_with_key(&mut self, id: u8, count: usize) {
        let key = self.directory.join(format!("keys/member-{id}.key"));
        self.start(id + 1, &ALL[..count], &format!("--key-file {}", key.display()));
    }

    fn member(&self, command: &str, argument: &str) -> (Option<i32>, String) {
        let hosts = ALL.map(|it| format!("127.0.0.{it}")).join(",");
        let remote = format!("{hosts} --key-file keys/op.key --base-port {}", self.base_port);
        self.run(&format!("member {command} {remote} {argument}"))
    }

    /// Returns the ids of the voters after the change.
    #[track_caller]
    fn change(&self, command: &str, argument: impl std::fmt::Display) -> Vec<u8> {
        let (code, text) = self.member(command, &format!("{argument} --wait 60"));
        assert_eq!(code, Some(0), "{text}");
        ids_with(&text, "voter")
    }

    #[track_caller]
    fn assert_refused(&self, command: &str, id: u8, reason: &str) {
        let (code, text) = self.member(command, &id.to_string());
        assert!(code == Some(1) && text.contains(reason), "{code:?}: {text}");
    }

    fn leader(&mut self) -> u8 {
        let mut leaders = Vec::new();
        self.until("a leader", |it| {
            leaders = ids_with(&it.member("list", "").1, "leads");
            !leaders.is_empty()
        });
        leaders[0]
    }
}

/// The members in whose row of a table this word stands.
fn ids_with(table: &str, word: &str) -> Vec<u8> {
    let rows = table.lines().filter(|row| row.split(' ').any(|it| it == word));
    rows.filter_map(|row| row.split(' ').next()?.parse().ok()).collect()
}

#[test]
fn one_member_becomes_five_and_then_three_while_a_client_gets_each_answer_once() {
    let mut machines = Machines::with_keys(30_000);
    machines.start_with_key(0, 1);
    let load = Load::start(&machines);
    (1..3).for_each(|id| machines.start_with_key(id, 3));
    assert_eq!(machines.change("resize", 3), [0, 1, 2]);
    load.print_longest_wait("from 1 to 3");
    (3..5).for_each(|id| machines.start_with_key(id, 5));
    assert_eq!(machines.change("resize", 5), [0, 1, 2, 3, 4]);
    load.print_longest_wait("from 3 to 5");
    let first = machines.leader();
    let voters = machines.change("remove", first);
    assert!(voters.len() == 4 && !voters.contains(&first), "{voters:?}");
    load.print_longest_wait("removal of the leader");
    machines.until("a removed member that knows it", |it| {
        ids_with(&it.run(&format!("member list node{}", first + 1)).1, "unlisted") == [first]
    });
    machines.kill(first + 1);

    // The leader dies as soon as the log has the next change, and returns with its old options.
    let leader = machines.leader();
    let second = voters.into_iter().rfind(|&id| id != leader).unwrap();
    machines.member("remove", &format!("{second} --wait 0"));
    machines.kill(leader + 1);
    machines.start_with_key(leader, [1, 3, 3, 5, 5][usize::from(leader)]);
    let voters = machines.change("remove", second);
    assert!(voters.len() == 3 && voters.contains(&leader), "{voters:?}");
    load.print_longest_wait("removal with a kill");
    machines.kill(second + 1);
    // Two of the three are a majority now.
    machines.kill(voters[0] + 1);
    assert!(voters[1..].contains(&machines.leader()));
    let answers = load.stop();
    for id in &voters[1..] {
        machines.until("each request executed once", |it| it.echoes(id + 1) == Some(answers));
    }
}

#[test]
fn the_first_member_does_not_serve_alone_after_the_loss_of_its_disk() {
    let mut machines = Machines::with_keys(30_050);
    machines.start_with_key(0, 1);
    (1..3).for_each(|id| machines.start_with_key(id, 3));
    machines.change("resize", 3);
    machines.start_with_key(0, 1);
    machines.await_output(1, "is configured without other members");
    machines.kill(1);
    std::fs::remove_dir_all(machines.path("node", 1)).unwrap();
    machines.start_with_key(0, 1);
    machines.await_failure(1, "has begun a cluster of its own");
    std::fs::remove_dir_all(machines.path("node", 1)).unwrap();
    machines.start_with_key(0, 3);
    machines.until("a sound member", |it| ids_with(&it.member("list", "").1, "sound").len() == 2);
}

#[test]
fn a_change_that_the_cluster_would_not_survive_is_refused_with_its_reason() {
    let mut machines = Machines::with_keys(30_600);
    (0..3).for_each(|id| machines.start_with_key(id, 3));
    let leader = machines.leader();
    let (lost, other) = ((leader + 1) % 3, (leader + 2) % 3);
    machines.assert_refused("add", 3, "the leader does not hear member 3");
    machines.kill(lost + 1);
    machines
        .until("a missing member", |it| ids_with(&it.member("list", "").1, "unheard") == [lost]);
    machines.assert_refused("remove", other, &format!("member {lost} is not sound"));
    assert_eq!(machines.change("remove", lost).len(), 2);
    assert_eq!(machines.change("remove", leader), [other]);
    machines.assert_refused("remove", other, "the only member");
    // Its options still name three members, of which none answers.
    [leader, other].into_iter().for_each(|id| machines.kill(id + 1));
    machines.start_with_key(other, 3);
    assert_eq!(machines.leader(), other);
}
