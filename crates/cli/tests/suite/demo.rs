//! Runs `coracle demo` as a user does, with real processes, signals and files.

#![allow(clippy::unwrap_used)]

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

use os::process::terminate;

/// Starts the demo. Returns its process and its standard output.
fn start(arguments: &[&str]) -> (Child, BufReader<ChildStdout>) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
    command.arg("demo").args(arguments).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let output = BufReader::new(child.stdout.take().unwrap());
    (child, output)
}

/// The directories of the demo whose process has this id: on disk and in shared memory.
fn directories(pid: u32) -> [PathBuf; 2] {
    let name = format!("coracle-demo-{pid}");
    [std::env::temp_dir().join(&name), Path::new("/dev/shm").join(&name)]
}

/// Number of node processes of the demo whose process has this id. Their arguments contain the
/// demo's directories.
fn count_nodes(pid: u32) -> usize {
    let name = format!("coracle-demo-{pid}");
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let command_lines =
        processes.map(|it| std::fs::read(it.path().join("cmdline")).unwrap_or_default());
    command_lines.filter(|line| String::from_utf8_lossy(line).contains(&name)).count()
}

fn assert_nothing_is_left(pid: u32) {
    for directory in directories(pid) {
        assert!(!directory.exists(), "{} was not removed", directory.display());
    }
    assert_eq!(count_nodes(pid), 0);
}

#[test]
fn no_order_is_lost_or_doubled_when_the_leader_is_killed() {
    // 8 s with 1000 orders per second. The demo kills the leader after 45 % of the orders.
    let (mut child, mut output) = start(&["--duration", "8", "--rate", "1000"]);
    let mut text = String::new();
    output.read_to_string(&mut text).unwrap();
    assert!(child.wait().unwrap().success(), "{text}");
    assert!(text.ends_with("PASS\n"), "{text}");
    let expected = ["acknowledged     8,000", "lost                 0", "doubled              0"];
    assert!(expected.iter().all(|line| text.lines().any(|found| found == *line)), "{text}");
    assert_nothing_is_left(child.id());
}

#[test]
fn a_demo_that_is_stopped_leaves_nothing_behind() {
    let (mut child, output) = start(&[]);
    let mut lines = output.lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("leads term")), "no leader was elected");
    terminate(&mut child).unwrap();
    let rest: Vec<String> = lines.collect();
    // Without a complete run there is no result, so the demo reports a failure.
    assert_eq!(child.wait().unwrap().code(), Some(1), "{rest:?}");
    assert_nothing_is_left(child.id());
}

#[cfg(target_os = "linux")]
#[test]
fn no_node_outlives_a_demo_that_is_killed() {
    use os::{clock, thread::sleep};
    use runtime::Nanos;

    let (mut child, output) = start(&[]);
    let mut lines = output.lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("leads term")), "no leader was elected");
    assert_eq!(count_nodes(child.id()), 3);
    child.kill().unwrap();
    child.wait().unwrap();
    // The kernel kills the nodes at once. A busy machine may need seconds to remove them.
    let deadline = clock::now().mono + Nanos::from_secs(20);
    while count_nodes(child.id()) > 0 {
        assert!(clock::now().mono < deadline, "nodes still run");
        sleep(Nanos::from_millis(10));
    }
    // A killed demo cannot remove its directories.
    for directory in directories(child.id()) {
        // If there is too little shared memory, only the directory on disk exists.
        let _ = std::fs::remove_dir_all(directory);
    }
}
