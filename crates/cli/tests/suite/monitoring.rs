//! Monitors real processes of `coracle`, as an operator does.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::fs::{self, File};
use std::io::Write as _;
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};
use std::time::{Duration, Instant};

use cluster::counters::Gauge;
use consensus::Toggle;
use coracle::cluster_control::ClusterControl;
use memory::buffer::AtomicBuffer;
use memory::loss_report::LossReport;
use os::files::OsFiles;
use runtime::files::Files as _;
use serde_json::Value;
use wire::position::{SessionId, StreamId};

/// A temporary directory, which is the working directory of the processes that run in it.
struct Host {
    directory: PathBuf,
    processes: Vec<(String, Child)>,
}

impl Host {
    fn new(name: &str) -> Self {
        let name = format!("coracle-monitoring-{name}-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        fs::create_dir_all(&directory).unwrap();
        Self { directory, processes: Vec::new() }
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
        command.args(arguments.split(' ')).current_dir(&self.directory);
        command
    }

    /// Starts `coracle` in the background. [`Host::output_of`] returns what it has printed.
    fn start(&mut self, name: &str, arguments: &str) {
        let output = File::create(self.directory.join(format!("{name}.txt"))).unwrap();
        let mut command = self.command(arguments);
        let child = command.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap();
        self.processes.push((name.to_string(), child));
    }

    fn kill(&mut self, name: &str) {
        let index = self.processes.iter().position(|(other, _)| other == name).unwrap();
        let (_, mut child) = self.processes.remove(index);
        child.kill().unwrap();
        child.wait().unwrap();
    }

    fn output_of(&self, name: &str) -> String {
        fs::read_to_string(self.directory.join(format!("{name}.txt"))).unwrap()
    }

    /// Waits until a process has printed the address of its monitor, and returns `HOST:PORT`.
    fn monitor_address(&self, name: &str) -> String {
        let output = wait_for("http://", || self.output_of(name));
        output.split_once("http://").unwrap().1.split(['\n', '"']).next().unwrap().to_string()
    }

    fn run(&self, arguments: &str) -> Output {
        self.command(arguments).output().unwrap()
    }

    /// The standard output of a command that must succeed.
    fn text(&self, arguments: &str) -> String {
        let output = self.run(arguments);
        assert!(output.status.success(), "{arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The standard output of a command that must exit with 1.
    fn text_of_failure(&self, arguments: &str) -> String {
        let output = self.run(arguments);
        assert_eq!(output.status.code(), Some(1), "{arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.text(&format!("{arguments} --json"))).unwrap()
    }

    /// Writes the configuration files `0.toml`, `1.toml`, ... of a cluster. Returns its base port,
    /// which is the first one from `first_port` on for which all ports of the members are free.
    fn configure_cluster(&self, member_count: u16, first_port: u16) -> u16 {
        let ports = |base: u16| (0..member_count * 5).map(move |it| base + it / 5 * 100 + it % 5);
        let is_free = |port| UdpSocket::bind(("127.0.0.1", port)).is_ok();
        let base = (first_port..32_000).step_by(10).find(|&it| ports(it).all(is_free)).unwrap();
        let hosts = vec!["127.0.0.1"; member_count.into()];
        for id in 0..member_count {
            let text = format!(
                "directory = \"{id}\"\naeron_directory = {:?}\nmember_id = {id}\n\
                 hosts = {hosts:?}\nbase_port = {base}\nterm_length = \"64k\"\n",
                self.directory.join(format!("driver-{id}"))
            );
            fs::write(self.directory.join(format!("{id}.toml")), text).unwrap();
        }
        base
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        for (_, child) in &mut self.processes {
            let _ = child.kill();
            let _ = child.wait();
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Calls `read` until its text contains `expected`, and returns that text.
#[track_caller]
fn wait_for(expected: &str, mut read: impl FnMut() -> String) -> String {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let text = read();
        if text.contains(expected) {
            return text;
        }
        assert!(Instant::now() < deadline, "expected {expected:?} in:\n{text}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// The whole response, with its status line and headers.
fn get(address: &str, path: &str) -> String {
    let mut socket = TcpStream::connect(address).unwrap();
    write!(socket, "GET {path} HTTP/1.1\r\nHost: test\r\n\r\n").unwrap();
    std::io::read_to_string(socket).unwrap()
}

/// Starts three members, and waits until they are ready. Returns their ids, the leader's first.
fn start_cluster(host: &mut Host, first_port: u16) -> [i64; 3] {
    host.configure_cluster(3, first_port);
    (0..3).for_each(|id| host.start(&id.to_string(), &format!("node --config {id}.toml")));
    (0..3).for_each(|id| drop(host.text(&format!("describe {id} --wait 30"))));
    wait_for("led by     member", || host.text("describe 0"));
    let leader = host.json("describe 0")["member"]["leader_member_id"].as_i64().unwrap();
    [0, 1, 2].map(|offset| (leader + offset) % 3)
}

#[test]
fn followers_name_the_leader_and_the_leader_knows_their_positions() {
    let mut host = Host::new("leader");
    let [leader, follower, other] = start_cluster(&mut host, 26_000);
    assert!(host.text(&format!("describe {leader}")).contains("role       leader"));
    let expected = format!("led by     member {leader}\n");
    let text = wait_for(&expected, || host.text(&format!("describe driver-{follower}")));
    assert!(!text.contains("leader"), "scripts search for this word: {text}");
    host.text(&format!("snapshot {leader}"));
    let position = &host.json(&format!("describe {leader}"))["member"]["recorded_position"];
    let expected = format!("member {other} has last reported log position {position}\n");
    wait_for(&expected, || host.text(&format!("describe {leader}")));
    let screen = host.text(&format!("top {leader} --count 1"));
    assert_eq!((screen.matches(" leader ").count(), screen.matches(" follower ").count()), (1, 2));
}

#[test]
fn a_member_without_a_quorum_is_healthy_but_not_ready() {
    let mut host = Host::new("quorum");
    let [leader, follower, other] = start_cluster(&mut host, 26_400);
    host.start("monitor", &format!("monitor {leader} --listen 0"));
    let address = host.monitor_address("monitor");
    wait_for(&format!("follower_id=\"{other}\"}}"), || get(&address, "/metrics"));
    host.kill(&other.to_string());
    wait_for(&format!("FOLLOWER_SILENT: no message from member {other}"), || {
        host.output_of("monitor")
    });
    assert!(get(&address, "/ready").starts_with("HTTP/1.1 200"));
    let text =
        wait_for("health     2 of 3 members sound", || host.text(&format!("describe {follower}")));
    assert!(text.contains(&format!("member {other} at 127.0.0.1: unheard\n")), "{text}");
    assert!(host.text(&format!("top {follower} --count 1")).contains("cluster 0: 2 of 3 members"));
    host.kill(&follower.to_string());
    wait_for("NO_QUORUM", || host.output_of("monitor"));
    assert!(get(&address, "/health").starts_with("HTTP/1.1 200"));
    assert!(get(&address, "/ready").ends_with("the member knows no leader\n"));
    assert!(get(&address, "/metrics").contains("\ncoracle_ready 0\n"));
    for command in ["describe", "stat", "loss", "streams"] {
        assert!(!host.text_of_failure(&format!("{command} {leader}")).is_empty());
    }
    assert!(host.text_of_failure(&format!("errors {leader}")).contains("\n consensus module: "));
    let output = wait_for("may be down or cut off", || host.output_of("monitor"));
    assert!(
        output.contains("ERROR: consensus module: ") && !output.contains("keep-log"),
        "{output}"
    );
    assert!(get(&address, "/errors").contains("may be down or cut off"));
    host.start(&follower.to_string(), &format!("node --config {follower}.toml"));
    wait_for("HTTP/1.1 200", || get(&address, "/ready"));
    wait_for("ELECTION_ENDED", || get(&address, "/events"));
}

#[test]
fn a_member_whose_list_lacks_the_leader_asks_for_a_transfer_and_then_follows() {
    let mut host = Host::new("shrink");
    let [leader, ..] = start_cluster(&mut host, 28_000);
    host.text(&format!("cluster transfer-leadership {leader} --to 2"));
    host.kill("0");
    host.start("0", "node --config 0.toml --hosts 127.0.0.1,127.0.0.1");
    let output = wait_for("transfer the leadership", || host.output_of("0"));
    assert!(!output.contains("keep-log"), "{output}");
    host.text("cluster transfer-leadership 2 --to 1");
    host.text("describe 0 --wait 30");
}

#[test]
fn a_member_with_another_secret_names_that_cause_for_the_missing_members() {
    let mut host = Host::new("secret");
    host.configure_cluster(2, 28_400);
    for id in ["0", "1"] {
        fs::write(host.directory.join(format!("secret-{id}")), id).unwrap();
        let secret = format!("--secret-file secret-{id} --encryption accept");
        host.start(id, &format!("node --config {id}.toml {secret}"));
    }
    let output = wait_for("Member 1 runs, but is refused", || host.output_of("0"));
    assert!(!output.contains("is.new"), "{output}");
}

#[test]
fn the_new_leader_accepts_a_request_as_soon_as_a_transfer_has_returned() {
    let mut host = Host::new("transfers");
    let [mut leader, ..] = start_cluster(&mut host, 28_800);
    let open = |id| ClusterControl::open(&host.directory.join(format!("driver-{id}")), 0).unwrap();
    for _ in 0..100 {
        match open(leader).transfer_leadership(None) {
            Ok(next) => leader = next.into(),
            // On a busy machine a transfer can fail, and any member can lead afterwards.
            Err(_) => {
                let text = wait_for("is_leader\":true", || {
                    (0..3)
                        .map(|id| host.run(&format!("describe {id} --json")).stdout)
                        .map(|bytes| String::from_utf8(bytes).unwrap())
                        .find(|text| text.contains("is_leader\":true"))
                        .unwrap_or_default()
                });
                leader = serde_json::from_str::<Value>(&text).unwrap()["member"]["member_id"]
                    .as_i64()
                    .unwrap();
                continue;
            }
        }
        assert_eq!(open(leader).value(Gauge::ControlToggle), Some(Toggle::Neutral as i64));
    }
}

#[test]
fn the_doctor_tries_long_datagrams_on_members_that_run_that_are_down_and_that_drop_them() {
    let mut host = Host::new("mtu");
    let base_port = host.configure_cluster(5, 29_200);
    host.start("1", "node --config 1.toml");
    wait_for("ELECTION_STARTED", || host.output_of("1"));
    let [narrow, _silent] =
        [303, 403].map(|it| UdpSocket::bind(("127.0.0.1", base_port + it)).unwrap());
    std::thread::spawn(move || {
        while let Ok((length, source)) = narrow.recv_from(&mut [0; 2048]) {
            if length <= 1392 {
                narrow.send_to(b"here", source).unwrap();
            }
        }
    });
    let text = host.text("doctor 0.toml");
    for expected in [
        "1408 bytes reach member 1",
        "1408 bytes reach member 2",
        "aeron.mtu.length=1376 and aeron.ipc.mtu.length=1376",
        "not checked: member 4",
    ] {
        assert!(text.contains(expected), "expected {expected} in {text}");
    }
}

#[test]
fn a_monitor_starts_before_its_node_and_outlives_it() {
    let mut host = Host::new("restart");
    host.configure_cluster(1, 26_800);
    host.start("monitor", "monitor 0 --listen 0");
    let address = host.monitor_address("monitor");
    assert!(get(&address, "/health").starts_with("HTTP/1.1 503"));
    for term in 0..2 {
        host.start("node", "node --config 0.toml");
        wait_for(&format!("NEW_LEADER: member 0 leads term {term}"), || host.output_of("monitor"));
        wait_for("\ncoracle_ready 1\n", || get(&address, "/metrics"));
        host.kill("node");
        assert!(host.text_of_failure("describe 0").contains("not running"));
        let metrics = wait_for("\ncoracle_healthy 0\n", || get(&address, "/metrics"));
        assert!(!metrics.contains("is_leader"), "a dead member has no role: {metrics}");
        wait_for("STOPPED: the driver is not running", || host.output_of("monitor"));
    }
}

#[test]
fn the_commands_take_every_kind_of_place() {
    let mut host = Host::new("places");
    host.configure_cluster(1, 26_900);
    host.start("node", "node --config 0.toml");
    for place in ["0", "0.toml", "0/cluster", "0/archive", "driver-0"] {
        host.text(&format!("describe {place} --wait 30"));
        assert_eq!(host.json(&format!("describe {place}"))["member"]["role"], "leader");
        assert_eq!(host.json(&format!("stat {place}"))["counters"][0]["label"], "Bytes sent");
        assert!(host.json(&format!("errors {place}"))["errors"].is_array());
        assert!(host.json(&format!("streams {place}"))["streams"][0]["position"].is_i64());
        assert_eq!(host.text(&format!("loss {place}")), "no loss observed\n");
    }
    assert!(host.run("stat 0").stderr.ends_with(b"the leader is member 0\n"));
    for command in ["describe", "stat", "errors", "streams", "loss"] {
        let output = host.run(&format!("{command} elsewhere"));
        assert_eq!(output.status.code(), Some(1));
        assert!(output.stderr.starts_with(b"coracle: elsewhere: expected a directory"));
    }
}

#[test]
fn a_driver_alone_is_ready_and_reports_its_losses() {
    let mut host = Host::new("driver");
    host.start("driver", "driver --dir media");
    host.text("describe media --wait 30");
    let mapping = OsFiles.map(&host.directory.join("media/loss-report.dat")).unwrap();
    let mut report = LossReport::new(AtomicBuffer::new(mapping.region().clone()));
    report
        .create_entry(1408, 0, (SessionId(3), StreamId(7)), "aeron:udp?\x1b", "10.0.0.1:9")
        .unwrap();
    assert_eq!(host.json("loss --dir media")["losses"][0]["lost_bytes"], 1408);
    assert!(host.text("loss media").ends_with("10.0.0.1:9  aeron:udp?\\u{1b}\n"));
    host.start("monitor", "monitor media --listen 0");
    let address = host.monitor_address("monitor");
    assert!(get(&address, "/metrics").contains("\ncoracle_driver_lost_bytes_total 1408\n"));
    assert!(get(&address, "/").contains("<!DOCTYPE html>"));
    assert!(get(&address, "/other").starts_with("HTTP/1.1 404"));
    assert!(host.text(&format!("top http://{address} --count 1")).contains("1 of 1 ready"));
    assert_eq!(host.run("describe media --check --cluster-id 0").status.code(), Some(1));
}

#[test]
fn the_error_names_a_port_that_is_in_use() {
    let host = Host::new("ports");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let output = host.run(&format!("monitor 0 --listen {address}"));
    assert!(String::from_utf8_lossy(&output.stderr).contains(&format!("listen on {address}: ")));
    assert!(host.text(&format!("top http://{address} --count 1")).contains("no answer: timed out"));
    let ingress = format!("127.0.0.1:{}", host.configure_cluster(1, 27_000) + 2);
    assert!(host.text("doctor 0.toml").contains("all ports are free"));
    let _socket = UdpSocket::bind(&ingress).unwrap();
    let output = host.run("doctor 0.toml");
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stdout).contains(&format!("{ingress} is in use")));
}

#[test]
fn a_node_logs_its_events_by_default_and_opens_a_port_only_on_request() {
    let mut host = Host::new("built-in");
    host.configure_cluster(1, 27_100);
    host.start("node", "node --config 0.toml");
    let output = wait_for("monitor NEW_LEADER: member 0 leads term 0", || host.output_of("node"));
    assert!(!output.contains("http://"), "{output}");
    host.kill("node");
    host.start("node", "node --config 0.toml --monitor 0 -Dcoracle.monitor.event.format=json");
    let address = host.monitor_address("node");
    assert!(address.starts_with("127.0.0.1:"), "{address}");
    wait_for("HTTP/1.1 200", || get(&address, "/ready"));
    wait_for(r#""event":"NEW_LEADER""#, || host.output_of("node"));
    host.text("snapshot 0");
    wait_for(r#""message":"taken at log position "#, || host.output_of("node"));
    let metrics = get(&address, "/metrics");
    assert!(
        metrics.contains("_snapshots_total{cluster_id=\"0\",member_id=\"0\"} 1\n"),
        "{metrics}"
    );
}

#[test]
fn the_directory_of_a_node_is_not_ready_while_only_its_archive_runs() {
    let mut host = Host::new("archive");
    host.start(
        "archive",
        "archiving-driver --dir media --archive-dir node/archive \
         -Daeron.archive.control.channel=aeron:udp?endpoint=127.0.0.1:0 \
         -Daeron.archive.replication.channel=aeron:udp?endpoint=127.0.0.1:0",
    );
    assert!(host.text("describe node/archive --wait 30").contains("archive: running\n"));
    assert_eq!(host.json("describe node")["is_ready"], false);
    host.kill("archive");
    assert_eq!(host.json("describe node/archive")["archive"]["is_running"], false);
}

#[test]
fn a_node_reports_to_systemd_and_leaves_nothing_in_shared_memory() {
    let mut host = Host::new("systemd");
    let base_port = host.configure_cluster(1, 27_200);
    let socket_path = host.directory.join("notify");
    let systemd = UnixDatagram::bind(&socket_path).unwrap();
    systemd.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let flags = "--directory 0 --member-id 0 --hosts 127.0.0.1 --term-length 64k";
    let mut command = host.command(&format!("node {flags} --base-port {base_port}"));
    host.processes
        .push(("node".into(), command.env("NOTIFY_SOCKET", socket_path).spawn().unwrap()));
    let text = wait_for("READY=1", || {
        let mut buffer = [0; 1024];
        let length = systemd.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    });
    assert_eq!(text, "STATUS=leader in term 0\nWATCHDOG=1\nREADY=1\n");
    let status = host.json("describe 0");
    let driver = Path::new(status["driver"]["directory"].as_str().unwrap());
    assert!(driver.starts_with("/dev/shm") && driver.exists(), "{driver:?}");
    host.text("abort 0");
    assert!(host.processes[0].1.wait().unwrap().success());
    assert!(!driver.exists());
    let line = format!("{}: not running\n", driver.display());
    assert!(host.text_of_failure("describe 0").contains(&line));
}

#[test]
#[ignore = "needs Chromium"]
fn the_status_page_shows_the_member_its_plots_and_its_events_in_a_browser() {
    let mut host = Host::new("browser");
    host.configure_cluster(1, 27_300);
    host.start("node", "node --config 0.toml --monitor 0");
    let address = host.monitor_address("node");
    wait_for("NEW_LEADER", || get(&address, "/events"));
    host.text("snapshot 0");
    wait_for("SNAPSHOT", || get(&address, "/events"));
    let mut browser = Command::new("chromium");
    // The page must work without other hosts, so the browser cannot resolve any name.
    browser.arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1");
    browser.arg(format!("--user-data-dir={}", host.directory.join("browser").display()));
    browser.args(["--headless", "--no-sandbox", "--virtual-time-budget=3000", "--dump-dom"]);
    browser.arg(format!("http://{address}"));
    let page = wait_for("\u{25cf} 1 of 1 members sound", || {
        String::from_utf8(browser.output().unwrap().stdout).unwrap()
    });
    let (content, _script) = page.split_once("<script>").unwrap();
    for expected in [">Member 0 of cluster 0<", ">leader<", "<canvas", ">SNAPSHOT<"] {
        assert!(content.contains(expected), "expected {expected} in {content}");
    }
}
