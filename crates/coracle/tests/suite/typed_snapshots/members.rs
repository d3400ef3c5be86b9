//! Three nodes of a typed service in this process, and what their operator does.

use std::path::PathBuf;
use std::sync::Arc;

use cluster::control::Request;
use cluster::counters::Gauge;
use cluster::recording_log::RecordingLog;
use cluster::rules::{COMMON, RULES};
use consensus::{ElectionState, Toggle};
use coracle::cluster_control::ClusterControl;
use coracle::typed::{Client, Context, Previous, QueryContext, Service, State, Typed};
use coracle::{ConnectOptions, Node, NodeOptions};
use os::files::OsFiles;
use runtime::Nanos;
use runtime::files::Files;

#[derive(Default, State)]
pub(super) struct Sum<const RULES: u32, const HAS_PREVIOUS: bool> {
    sum: u64,
}

impl<const RULES: u32, const HAS_PREVIOUS: bool> Service for Sum<RULES, HAS_PREVIOUS> {
    type Command = u64;
    type Query = ();
    type Answer = u64;
    const RULES: u32 = RULES;

    fn execute(&mut self, _: &mut Context<'_, Self>, amount: u64) -> u64 {
        self.sum += amount;
        self.sum
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> u64 {
        self.sum
    }

    fn previous() -> Option<Previous<Self>> {
        HAS_PREVIOUS.then(Previous::new::<Sum<1, false>>)
    }
}

#[track_caller]
pub(super) fn until(mut condition: impl FnMut() -> bool) {
    let deadline = os::clock::now_mono() + Nanos::from_secs(60);
    while !condition() {
        assert!(os::clock::now_mono() < deadline, "timed out");
        os::thread::sleep(Nanos::from_millis(10));
    }
}

pub(super) struct Members {
    directory: PathBuf,
    base_port: u16,
    /// The end of each configuration file.
    pub(super) options: &'static str,
    nodes: [Option<Node>; 3],
}

impl Members {
    pub(super) fn new(base_port: u16, options: &'static str) -> Self {
        let name = format!("coracle-typed-snapshots-{base_port}-{}", std::process::id());
        Self {
            directory: std::env::temp_dir().join(name),
            base_port,
            options,
            nodes: [None, None, None],
        }
    }

    /// Ends the member first, if it runs.
    pub(super) fn start<S: Service>(&mut self, id: usize) {
        self.stop(id);
        let text = format!(
            "directory = {:?}\nmember_id = {id}\nhosts = ['127.0.0.1', '127.0.0.1', '127.0.0.1']\n\
             base_port = {}\nterm_length = '64k'\n{}",
            self.directory.join(id.to_string()),
            self.base_port,
            self.options
        );
        let (config, _) = NodeOptions::parse(&text, &self.directory).unwrap().config().unwrap();
        self.nodes[id] = Some(Node::launch(config, vec![Box::<Typed<S>>::default()]).unwrap());
    }

    pub(super) fn stop(&mut self, id: usize) {
        self.nodes[id].take().into_iter().for_each(|node| node.close().unwrap());
    }

    pub(super) fn wipe(&mut self, id: usize) {
        self.stop(id);
        std::fs::remove_dir_all(self.directory.join(id.to_string())).unwrap();
    }

    pub(super) fn await_failure(&mut self, id: usize) -> String {
        let node = self.nodes[id].take().unwrap();
        until(|| !node.is_running());
        node.close().unwrap_err().to_string()
    }

    /// Waits until the service of this member has started, and follows or leads.
    pub(super) fn await_service(&mut self, id: usize) {
        until(|| {
            if !self.nodes[id].as_ref().unwrap().is_running() {
                panic!("{}", self.await_failure(id));
            }
            let control = self.control(id);
            control.value(Gauge::ElectionState) == Some(ElectionState::Closed as i64)
                && control.value_of_type(RULES.type_id) > Some(0)
        });
    }

    pub(super) fn control(&self, id: usize) -> ClusterControl {
        ClusterControl::open(self.nodes[id].as_ref().unwrap().directory(), 0).unwrap()
    }

    fn running(&self) -> impl Iterator<Item = usize> {
        (0..3).filter(|&id| self.nodes[id].is_some())
    }

    pub(super) fn connect(&self) -> Client<Sum<1, false>> {
        let options = ConnectOptions::new().base_port(self.base_port);
        Client::connect_with("127.0.0.1,127.0.0.1,127.0.0.1", options).unwrap()
    }

    /// Returns the sum.
    pub(super) fn add(&self, amount: u64) -> u64 {
        self.connect().execute(&amount).unwrap()
    }

    /// Returns its position, once all running members have it.
    pub(super) fn snapshot(&self) -> i64 {
        let mut position = None;
        until(|| {
            let ask = |id| self.control(id).snapshot_by_follower(Nanos::from_secs(30)).ok();
            position = self.running().find_map(ask).map(|it| it.0);
            position.is_some()
        });
        until(|| self.running().all(|id| self.snapshots(id).contains(&position.unwrap())));
        position.unwrap()
    }

    pub(super) fn switch(&self, rules: i64) {
        until(|| {
            for id in self.running() {
                let control = self.control(id);
                if control.value_of_type(COMMON.type_id) == Some(rules) {
                    // Followers refuse, and the loop waits for the switch.
                    let _ = host::cluster_control::judge(
                        &control,
                        Request::Switch(rules as i32),
                        Nanos::from_secs(1),
                    );
                }
            }
            self.running().all(|id| self.control(id).value_of_type(RULES.type_id) == Some(rules))
        });
    }

    pub(super) fn shut_down(&mut self) {
        let ask = |id| self.control(id).ask(Toggle::Shutdown, os::clock::now()).is_ok();
        until(|| self.running().any(ask));
        self.nodes.iter_mut().filter_map(Option::take).for_each(|node| node.wait().unwrap());
    }

    fn cluster_directory(&self, id: usize) -> (Arc<dyn Files>, PathBuf) {
        (Arc::new(OsFiles), self.directory.join(format!("{id}/cluster")))
    }

    /// The positions of the member's valid snapshots, in ascending order.
    pub(super) fn snapshots(&self, id: usize) -> Vec<i64> {
        let (files, path) = self.cluster_directory(id);
        let entries =
            RecordingLog::read(&files, &path).map(|it| it.snapshots()).unwrap_or_default();
        let complete = entries.iter().filter(|entry| entry.service_id == -1);
        let mut positions: Vec<_> = complete.map(|entry| entry.position.0).collect();
        positions.sort_unstable();
        positions
    }

    /// Makes a member that does not run look as if it had missed this snapshot.
    pub(super) fn invalidate(&self, id: usize, position: i64) {
        let (files, path) = self.cluster_directory(id);
        let (mut log, _) = RecordingLog::open(&files, &path, true).unwrap();
        for entry in log.snapshots().iter().filter(|entry| entry.position.0 == position) {
            log.invalidate(entry.recording_id).unwrap();
        }
        log.settle().unwrap();
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        self.nodes = [None, None, None];
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}
