//! Starts a node as a user does, with a program that was written against the first version.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cluster::control::Request;
use cluster::recording_log::RecordingLog;
use coracle::runtime::Nanos;
use host::cluster_control::{self, ClusterControl};

/// A running node. Dropping this kills the process and removes its files.
pub(crate) struct Node {
    child: Child,
    home: PathBuf,
    /// The base port of the cluster.
    port: u16,
    member_count: u16,
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.home);
    }
}

/// Finds a base port at or above `start` for up to three members. Each member uses five ports, and
/// those of the next member are 100 higher.
pub(crate) fn free_ports(start: u16) -> u16 {
    let is_free = |port| std::net::UdpSocket::bind(("127.0.0.1", port)).is_ok();
    let offsets = || (0..5).chain(100..105).chain(200..205);
    (start..32_000).step_by(10).find(|base| offsets().all(|next| is_free(base + next))).unwrap()
}

impl Node {
    /// Starts `program` as the only member of a cluster. With `stored`, the member starts in a copy
    /// of that directory. The node uses free ports above `start`.
    pub(crate) fn start(program: &str, start: u16, stored: Option<&Path>) -> Self {
        Self::start_member(program, free_ports(start), (0, 1), stored)
    }

    /// Starts one member of a cluster on this host. Member `n` uses the ports above `port + 100 n`.
    pub(crate) fn start_member(
        program: &str,
        port: u16,
        member: (u16, u16),
        stored: Option<&Path>,
    ) -> Self {
        let prepare = |directory: &Path| stored.iter().for_each(|it| copy(it, directory));
        Self::start_prepared(program, port, member, "", prepare)
    }

    /// Starts a member with further lines of options, in a directory that `prepare` has filled.
    pub(crate) fn start_prepared(
        program: &str,
        port: u16,
        (member, member_count): (u16, u16),
        further_options: &str,
        prepare: impl FnOnce(&Path),
    ) -> Self {
        let name = format!("coracle-earlier-{}-{port}-{member}", std::process::id());
        let home = std::env::temp_dir().join(name);
        let hosts = vec!["127.0.0.1"; member_count.into()];
        let directory = home.join("node");
        std::fs::create_dir_all(&directory).unwrap();
        prepare(&directory);
        let options = format!(
            "directory = {directory:?}\naeron_directory = {:?}\nmember_id = {member}\n\
             hosts = {hosts:?}\nbase_port = {port}\nterm_length = \"64k\"\n",
            home.join("aeron")
        );
        let file = home.join("node.toml");
        std::fs::write(&file, options + further_options).unwrap();
        let child = Command::new(program).arg(file).spawn().unwrap();
        Self { child, home, port, member_count }
    }

    pub(crate) fn cluster_directory(&self) -> PathBuf {
        self.home.join("node/cluster")
    }

    pub(crate) fn endpoints(&self) -> String {
        let endpoint = |member| format!("{member}=127.0.0.1:{}", self.port + 100 * member + 2);
        (0..self.member_count).map(endpoint).collect::<Vec<_>>().join(",")
    }

    /// Does what `coracle confirm` does, as soon as the member waits for that.
    pub(crate) fn confirm(&self) {
        let ask = || {
            let control = ClusterControl::open(&self.home.join("aeron"), 0)?;
            cluster_control::judge(&control, Request::Confirm, Nanos::from_secs(60))
        };
        for _ in 0..600 {
            if matches!(ask(), Ok(Ok(_))) {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
        panic!("the member does not wait for a confirmation: {:?}", ask());
    }

    /// Sends messages with the earlier client program; returns the answers that it prints.
    pub(crate) fn answers(&self, messages: &[&str]) -> Vec<String> {
        let endpoints = self.endpoints();
        // The client fails while the node is still starting, so it is run again.
        for _ in 0..10 {
            let mut client = Command::new(env!("CARGO_BIN_EXE_earlier-client"));
            client.arg(&endpoints).args(messages);
            let output = client.stderr(Stdio::inherit()).output().unwrap();
            if output.status.success() {
                // The first line is about the session, the others are answers.
                let text = String::from_utf8_lossy(&output.stdout);
                return text.lines().skip(1).map(str::to_string).collect();
            }
        }
        panic!("the client failed 10 times");
    }
}

/// Makes a member's directory as if it had taken only `count` snapshots. Returns how many it had.
pub(crate) fn keep_first_snapshots(directory: &Path, count: usize) -> usize {
    let (files, cluster) = (os::ports(None).unwrap().files, directory.join("cluster"));
    let (mut log, _) = RecordingLog::open(&files, &cluster, true).unwrap();
    let mut snapshots = log.snapshots();
    snapshots.sort_by_key(|it| it.position);
    // Each snapshot has a recording of the service, and one of the consensus module.
    for snapshot in &snapshots[2 * count..] {
        assert!(log.invalidate(snapshot.recording_id).unwrap());
    }
    log.settle().unwrap();
    if count == 0 && cluster.join("feed-0").exists() {
        std::fs::remove_dir_all(cluster.join("feed-0")).unwrap();
    }
    snapshots.len() / 2
}

pub(crate) fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}
