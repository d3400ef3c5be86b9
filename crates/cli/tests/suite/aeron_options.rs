//! Starts the programs with options as Aeron's property files and start scripts have them: with the
//! same names and spellings, in files, on the command line and in the environment.

#![allow(clippy::unwrap_used)]

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// For short delays: lengths with units, and idle strategies by their short names.
const LOW_LATENCY: &str = "\
agrona.disable.bounds.checks=true
aeron.threading.mode=DEDICATED
aeron.conductor.idle.strategy=spin
aeron.receiver.idle.strategy=noop
aeron.sender.idle.strategy=noop
aeron.pre.touch.mapped.memory=true
aeron.term.buffer.sparse.file=false
aeron.rcv.initial.window.length=1m
aeron.socket.so_rcvbuf=1m
aeron.socket.so_sndbuf=1m
";

/// For many streams: plain numbers, a timeout in nanoseconds, and idle strategies by their classes.
const MANY_STREAMS: &str = "\
agrona.disable.bounds.checks=true
aeron.threading.mode=SHARED_NETWORK
aeron.conductor.idle.strategy=org.agrona.concurrent.BusySpinIdleStrategy
aeron.sharednetwork.idle.strategy=org.agrona.concurrent.NoOpIdleStrategy
aeron.image.liveness.timeout=12000000000
aeron.ipc.mtu.length=4096
aeron.mtu.length=4096
aeron.rcv.initial.window.length=131072
aeron.socket.so_rcvbuf=1048576
aeron.socket.so_sndbuf=1048576
aeron.term.buffer.length=131072
aeron.term.buffer.sparse.file=true
";

/// For tests with lost data.
const LOSS: &str = "\
aeron.debug.receive.data.loss.rate=0.25
aeron.debug.receive.data.loss.seed=-1
aeron.ReceiveChannelEndpoint.supplier=io.aeron.driver.ext.DebugReceiveChannelEndpointSupplier
aeron.SendChannelEndpoint.supplier=io.aeron.driver.ext.DebugSendChannelEndpointSupplier
";

/// For a driver and its archive, whose directory is relative.
const ARCHIVE: &str = "\
aeron.threading.mode=SHARED
aeron.archive.threading.mode=DEDICATED
aeron.archive.dir=files/archive
aeron.archive.control.mtu.length=8k
aeron.archive.file.sync.level=0
aeron.archive.segment.file.length=64m
aeron.mtu.length=8k
aeron.spies.simulate.connection=true
";

/// For all members of a cluster, their Java services and their backup.
const CLUSTER: &str = "\
aeron.term.buffer.length=64k
aeron.ipc.term.buffer.length=64k
aeron.threading.mode=SHARED
aeron.archive.threading.mode=SHARED
aeron.archive.segment.file.length=1m
aeron.archive.replication.channel=aeron:udp?endpoint=127.0.0.1:0
aeron.cluster.id=3
aeron.cluster.clock=io.aeron.cluster.NanosecondClusterClock
aeron.cluster.file.sync.level=0
aeron.cluster.idle.strategy=org.agrona.concurrent.BackoffIdleStrategy
aeron.cluster.ingress.channel=aeron:udp?term-length=64k
aeron.cluster.log.channel=aeron:udp?term-length=64k
aeron.cluster.replication.channel=aeron:udp?endpoint=127.0.0.1:0
aeron.cluster.authenticator.supplier=io.aeron.security.DefaultAuthenticatorSupplier
aeron.cluster.authorisation.service.supplier=ALLOW_ALL
aeron.cluster.service.class.name=org.example.Orders
aeron.cluster.service.count=1
orders.database.password=swordfish
";

/// Options that the script of Aeron's tutorial gives to each member.
const TUTORIAL: [&str; 3] = [
    "-Daeron.event.cluster.log=all",
    "-Daeron.event.cluster.log.disable=CANVASS_POSITION,APPEND_POSITION,COMMIT_POSITION",
    "-Daeron.cluster.tutorial.nodeId=0",
];

/// Options that Aeron's scripts give to an archive. Here the system chooses the ports.
const CHANNELS: [&str; 3] = [
    "-Daeron.archive.control.channel=aeron:udp?endpoint=localhost:0",
    "-Daeron.archive.control.response.channel=aeron:udp?endpoint=localhost:0",
    "-Daeron.archive.replication.channel=aeron:udp?endpoint=localhost:0",
];

/// Creates a directory for a test, with a property file of this content.
fn directory(test: &str, file: &str) -> PathBuf {
    let base = std::env::temp_dir().join(format!("coracle-options-{test}-{}", std::process::id()));
    std::fs::create_dir_all(&base).unwrap();
    std::fs::write(base.join("all.properties"), file).unwrap();
    base
}

/// A process of `coracle`.
struct Program {
    child: Child,
    /// What the program printed before it was running: its configuration and warnings.
    printed: Vec<String>,
}

impl Program {
    /// Starts a program in this directory, and waits until it is running or has ended.
    fn start(base: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
        command.args(arguments).current_dir(base).stdin(Stdio::null()).stdout(Stdio::piped());
        command.env("AERON_DIR", base.join("driver")).envs(variables.iter().copied());
        let mut child = command.spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let starts = ["driver in ", "archive in ", "member ", "backup of "];
        let is_running = |line: &str| starts.iter().any(|start| line.starts_with(start));
        let lines = output.lines().map(Result::unwrap);
        let printed = lines.take_while(|line| !is_running(line)).collect();
        Self { child, printed }
    }

    /// Stops the program, and returns what it printed before it was running.
    fn stop(mut self) -> Vec<String> {
        let pid = self.child.id().to_string();
        assert!(Command::new("kill").args(["-TERM", &pid]).status().unwrap().success());
        assert_eq!(self.child.wait().unwrap().code(), Some(0), "{:?}", self.printed);
        std::mem::take(&mut self.printed)
    }
}

impl Drop for Program {
    /// Ends the program if its test has failed.
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Repeats a check until it succeeds, for at most 30 s.
fn wait_until(what: &str, mut is_done: impl FnMut() -> bool) {
    for _ in 0..300 {
        if is_done() {
            return;
        }
        os::thread::sleep(runtime::Nanos::from_millis(100));
    }
    panic!("timeout: {what}");
}

/// Runs a command of `coracle` in this directory. Returns its output if it succeeds.
fn output_of(base: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
    let output = command.args(arguments).current_dir(base).output().unwrap();
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

/// Creates a directory with a file for a cluster whose members use the ports from `base_port`.
fn cluster_directory(test: &str, base_port: u16, member_count: u16) -> PathBuf {
    let members = (0..member_count).map(|id| {
        let ports = (1..=5).map(|offset| format!(",127.0.0.1:{}", base_port + 10 * id + offset));
        format!("{id}{}|", ports.collect::<String>())
    });
    let members: String = members.collect();
    // As an editor on Windows saves it.
    directory(
        test,
        &format!("\u{feff}{CLUSTER}aeron.cluster.members={members}\n").replace('\n', "\r\n"),
    )
}

#[test]
fn a_driver_starts_with_files_for_low_latency_and_for_many_streams() {
    for (name, file) in [("latency", LOW_LATENCY), ("streams", MANY_STREAMS)] {
        let base = directory(name, file);
        let driver = Program::start(&base, &["driver", "--strict", "all.properties"], &[]);
        assert_eq!(driver.stop(), [""; 0], "{name}");
        std::fs::remove_dir_all(&base).unwrap();
    }
}

#[test]
fn a_driver_given_aerons_loss_options_names_the_coracle_option() {
    let base = directory("loss", LOSS);
    let driver = Program::start(&base, &["driver", "--strict", "all.properties"], &[]);
    let warning = "warning: all.properties:1: aeron.debug.receive.data.loss.rate has no effect in \
                   Coracle: set aeron.udp.channel.incoming.interceptors=loss";
    assert_eq!(driver.stop(), [warning]);
    std::fs::remove_dir_all(&base).unwrap();
}

#[test]
fn a_driver_takes_the_variables_of_scripts_for_the_c_driver() {
    let base = directory("variables", "");
    let options = [
        ("AERON_CONDUCTOR_IDLE_STRATEGY", "spinning"),
        ("AERON_MTU_LENGTH", "4k"),
        ("AERON_RCV_INITIAL_WINDOW_LENGTH", "1m"),
        ("AERON_RECEIVER_IDLE_STRATEGY", "noop"),
        ("AERON_SENDER_IDLE_STRATEGY", "spin"),
        ("AERON_SOCKET_SO_RCVBUF", "1m"),
        ("AERON_TERM_BUFFER_SPARSE_FILE", "0"),
        ("AERON_THREADING_MODE", "DEDICATED"),
    ];
    // The first of these has no counterpart in Coracle.
    let others = [
        ("AERON_NETWORK_PUBLICATION_MAX_MESSAGES_PER_SEND", "3"),
        ("AERON_PRINT_CONFIGURATION", "1"),
    ];
    let arguments = ["driver", "-Daeron.dir.delete.on.start=1", "-Daeron.dir.delete.on.shutdown=1"];
    let printed = Program::start(&base, &arguments, &[&options[..], &others[..]].concat()).stop();
    for (name, value) in options {
        let end = format!("={value}  [{name}]");
        assert!(printed.iter().any(|line| line.ends_with(&end)), "{end} in {printed:?}");
    }
    assert!(!printed.iter().any(|line| line.starts_with("warning: ")), "{printed:?}");
    assert!(!base.join("driver").exists());
    std::fs::remove_dir_all(&base).unwrap();
}

#[test]
fn one_file_serves_a_driver_and_its_archive_in_one_process_or_in_two() {
    let base = directory("archive", ARCHIVE);
    let start_archive = |program: &str| {
        let arguments = [&[program, "all.properties"][..], &CHANNELS[..]].concat();
        Program::start(&base, &arguments, &[])
    };
    let warning = "warning: all.properties:2: aeron.archive.threading.mode has no effect in \
                   Coracle: an archive has one thread, as with SHARED";
    assert_eq!(start_archive("archiving-driver").stop(), [warning]);
    let driver = Program::start(&base, &["driver", "all.properties"], &[]);
    let archive = start_archive("archive");
    assert_eq!((archive.stop(), driver.stop()), (vec![warning.to_string()], vec![]));
    assert!(base.join("files/archive/archive.catalog").exists());
    std::fs::remove_dir_all(&base).unwrap();
}

#[test]
fn members_and_their_backup_start_from_property_files_alone() {
    let base = cluster_directory("cluster", 31_600, 3);
    let start = |name: &str, command: &[&str], own: &str| {
        let directories = ["aeron.dir", "aeron.archive.dir", "aeron.cluster.dir"];
        let directories = directories.map(|property| format!("{property}={name}/{property}\n"));
        std::fs::create_dir(base.join(name)).unwrap();
        let file = format!("{name}.properties");
        std::fs::write(base.join(&file), directories.concat() + own).unwrap();
        Program::start(&base, &[command, &["--strict", "all.properties", &file]].concat(), &[])
    };
    let members = ["0", "1", "2"]
        .map(|id| start(id, &["node", "--service=echo"], &format!("aeron.cluster.member.id={id}")));
    wait_until("the leader takes a snapshot", || {
        (0..3)
            .any(|id| output_of(&base, &["snapshot", &format!("{id}/aeron.cluster.dir")]).is_some())
    });
    let state = output_of(&base, &["describe", "2/aeron.cluster.dir", "--wait=30"]).unwrap();
    assert!(state.starts_with("member 2 of cluster 3: "), "{state}");
    let own = "aeron.cluster.consensus.endpoints=127.0.0.1:31602,127.0.0.1:31612\n\
               aeron.cluster.consensus.channel=aeron:udp?endpoint=127.0.0.1:31641\n\
               aeron.cluster.backup.catchup.endpoint=127.0.0.1:31642";
    let backup = start("copy", &["backup"], own);
    let copied = base.join("copy/aeron.cluster.dir/recording.log");
    wait_until("the backup has a copy", || copied.metadata().is_ok_and(|file| file.len() > 0));
    assert_eq!(backup.stop(), ["the copy keeps each point of the last 7d"]);
    assert_eq!(members.map(Program::stop), [[""; 0]; 3]);
    std::fs::remove_dir_all(&base).unwrap();
}

#[test]
fn a_node_without_a_service_starts_with_each_kind_of_file_for_drivers_and_archives() {
    let files = [LOW_LATENCY, MANY_STREAMS, LOSS, ARCHIVE, "aeron.threading.mode=INVOKER"];
    for file in files {
        let base = cluster_directory("node", 31_650, 1);
        std::fs::write(base.join("tuning.properties"), file).unwrap();
        let line = ["node", "--strict", "all.properties", "tuning.properties"];
        Program::start(&base, &[&line[..], &TUTORIAL[..]].concat(), &[]).stop();
        // The defaults of Aeron, and the variable `AERON_DIR`.
        assert!(base.join("aeron-cluster/cluster-mark.dat").exists(), "{file}");
        assert!(base.join("driver/cnc.dat").exists(), "{file}");
        std::fs::remove_dir_all(&base).unwrap();
    }
}

#[test]
fn a_directory_on_the_command_line_overrides_the_environment_variable() {
    for program in ["driver", "archive", "archiving-driver"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
        command.args([program, "--print-configuration"]).env("AERON_DIR", "/from/variable");
        let mut printed =
            |more: &[&str]| String::from_utf8(command.args(more).output().unwrap().stdout);
        assert!(printed(&[]).unwrap().contains("/from/variable"), "{program}");
        let printed = printed(&["-Daeron.dir=/from/option"]).unwrap();
        assert!(
            printed.contains("/from/option") && !printed.contains("/from/variable"),
            "{printed}"
        );
    }
}

#[test]
fn the_event_log_uses_standard_output_as_in_aeron() {
    let base = std::env::temp_dir().join(format!("coracle-events-{}", std::process::id()));
    std::fs::create_dir_all(&base).unwrap();
    let driver = Program::start(&base, &["driver"], &[("AERON_EVENT_LOG", "FRAME_IN")]);
    let printed = driver.stop();
    std::fs::remove_dir_all(&base).unwrap();
    assert!(printed.iter().any(|line| line.ends_with("not logged: FRAME_IN")), "{printed:?}");
}
