//! Three processes with keys and otherwise the default options, and the commands of their operator.

use std::cell::Cell;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::recording_log::RecordingLog;
use coracle::ConnectOptions;
use coracle::typed::{Client, Service};
use runtime::files::Files;

use crate::service::PROGRAM;

const HOSTS: &str = "127.0.0.1,127.0.0.1,127.0.0.1";

thread_local! {
    /// Each test has ports and a directory of its own, so that tests can run side by side.
    pub(crate) static BASE_PORT: Cell<u16> = const { Cell::new(0) };
}

pub(crate) struct Members {
    pub(crate) directory: PathBuf,
    port: u16,
    processes: [Option<Child>; 3],
}

#[track_caller]
pub(crate) fn until(mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(60), "timed out");
        std::thread::sleep(Duration::from_millis(20));
    }
}

impl Members {
    pub(crate) fn new() -> Self {
        Self::with_options("")
    }

    /// `more` ends each member's configuration file.
    pub(crate) fn with_options(more: &str) -> Self {
        let (process, port) = (std::process::id(), BASE_PORT.get());
        let directory = std::env::temp_dir().join(format!("coracle-typed-{process}-{port}"));
        fs::create_dir(&directory).unwrap();
        for id in 0..3 {
            let hosts: Vec<_> = HOSTS.split(',').collect();
            let options = format!(
                "directory = 'node{id}'\nmember_id = {id}\nhosts = {hosts:?}\n\
                 base_port = {port}\nkey_file = 'keys/member-{id}.key'\n{more}"
            );
            fs::write(directory.join(format!("{id}.toml")), options).unwrap();
        }
        let members = Self { directory, port, processes: Default::default() };
        members
            .tool("keys init")
            .and_then(|_| members.tool("keys issue op --role operator"))
            .unwrap();
        members
    }

    pub(crate) fn connect<S: Service>(&self) -> Client<S> {
        let options = ConnectOptions::new().key_file(self.directory.join("keys/op.key"));
        Client::connect_with(HOSTS, options.base_port(self.port)).unwrap()
    }

    pub(crate) fn tool(&self, line: &str) -> Result<String, String> {
        self.tool_with("fixed", line)
    }

    /// `program` is the one that `coracle replay` gets when it starts this test.
    pub(crate) fn tool_with(&self, program: &str, line: &str) -> Result<String, String> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
        command.current_dir(&self.directory).env(PROGRAM, program).args(line.split(' '));
        let output = command.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    pub(crate) fn remotely(&self, line: &str) -> Result<String, String> {
        self.with_key("op", line)
    }

    pub(crate) fn with_key(&self, name: &str, line: &str) -> Result<String, String> {
        self.tool(&format!("{line} --key-file keys/{name}.key --base-port {} {HOSTS}", self.port))
    }

    pub(crate) fn consensus_endpoint(id: usize) -> String {
        format!("127.0.0.1:{}", usize::from(BASE_PORT.get()) + 100 * id + 3)
    }

    pub(crate) fn leader(&self) -> usize {
        let mut leader = None;
        until(|| {
            leader = (0..3).find(|id| self.tool(&format!("cluster is-leader node{id}")).is_ok());
            leader.is_some()
        });
        leader.unwrap()
    }

    pub(crate) fn signal(&self, id: usize, name: &str) {
        let line = format!("kill -{name} {}", self.processes[id].as_ref().unwrap().id());
        assert!(Command::new("sh").args(["-c", &line]).status().unwrap().success());
    }

    pub(crate) fn stop(&mut self, id: usize) {
        if let Some(mut process) = self.processes[id].take() {
            let _ = os::process::terminate(&mut process).and_then(|()| process.wait());
        }
    }

    pub(crate) fn start(&mut self, id: usize, program: &str) {
        self.stop(id);
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.current_dir(&self.directory).arg(format!("{id}.toml")).env(PROGRAM, program);
        command.stderr(File::create(self.directory.join(format!("{id}.log"))).unwrap());
        os::process::bind_to_parent(command.env("RUST_BACKTRACE", "0"));
        self.processes[id] = Some(command.spawn().unwrap());
    }

    /// Starts a member, and waits until it serves.
    pub(crate) fn restart(&mut self, id: usize, program: &str) {
        self.start(id, program);
        until(|| self.tool(&format!("describe node{id} --check")).is_ok());
    }

    pub(crate) fn await_end(&mut self, id: usize) {
        until(|| self.processes[id].as_mut().unwrap().try_wait().unwrap().is_some());
        assert!(self.processes[id].take().unwrap().wait().unwrap().success());
    }

    pub(crate) fn add_option(&self, id: usize, line: &str) {
        let file = self.directory.join(format!("{id}.toml"));
        fs::write(&file, format!("{}\n{line}", fs::read_to_string(&file).unwrap())).unwrap();
    }

    pub(crate) fn wipe(&mut self, id: usize) {
        self.stop(id);
        fs::remove_dir_all(self.directory.join(format!("node{id}"))).unwrap();
    }

    /// The first segment of the service's part, if the member lists a valid snapshot there.
    pub(crate) fn snapshot_file(&self, id: usize, position: i64) -> Option<PathBuf> {
        let (files, node): (Arc<dyn Files>, _) =
            (Arc::new(os::files::OsFiles), self.directory.join(format!("node{id}")));
        let parts = RecordingLog::read(&files, &node.join("cluster")).ok()?.snapshots();
        let part = parts.iter().find(|it| it.position.0 == position && it.service_id == 0)?;
        Some(node.join(format!("archive/{}-0.rec", part.recording_id.0)))
    }

    pub(crate) fn log(&self, id: usize) -> String {
        fs::read_to_string(self.directory.join(format!("{id}.log"))).unwrap()
    }

    /// The last line of a member that has ended by itself. Other threads run while a process
    /// aborts, so an event may follow that line.
    pub(crate) fn failure(&mut self, id: usize) -> Option<String> {
        assert!(!self.processes[id].as_mut()?.try_wait().unwrap()?.success());
        self.processes[id] = None;
        let log = self.log(id);
        let abort = log.lines().find(|it| it.starts_with("failed: the service has ended"));
        abort.or_else(|| log.lines().last()).map(String::from)
    }

    #[track_caller]
    pub(crate) fn await_failure(&mut self, id: usize) -> String {
        let mut line = None;
        until(|| self.failure(id).map(|it| line = Some(it)).is_some());
        line.unwrap()
    }

    pub(crate) fn counter(&self, id: usize, type_id: i32) -> i64 {
        let place = coracle::monitor::Place::find(&self.directory.join(format!("node{id}")));
        let driver = connection::directory::DriverDirectory::open(&place.unwrap().aeron_directory);
        driver.unwrap().counters().records().find(|it| it.type_id.0 == type_id).unwrap().value
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        for id in 0..3 {
            if std::thread::panicking() {
                eprintln!("member {id}:\n{}", self.log(id));
            }
            self.stop(id);
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}
