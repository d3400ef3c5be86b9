//! A typed service beside others, on a real node.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::path::{Path, PathBuf};

use consensus::Toggle;
use coracle::cluster_control::ClusterControl;
use coracle::connection::DriverChoice;
use coracle::service::{Cluster, ClusterSessionId, ClusteredService, SnapshotWriter, Step};
use coracle::typed::{Client, Context, QueryContext, Service, State, Table, Typed};
use coracle::{ConnectOptions, Node};
use node::{Members, Settings};

use crate::releases::until;

const BASE_PORT: u16 = 25_420;

/// Keeps the last command of each principal.
#[derive(Default, State)]
struct Notes(Table<String, String>);

impl Service for Notes {
    type Command = String;
    type Query = String;
    type Answer = Option<String>;

    const ADMITS_SERVICES: bool = true;

    fn execute(&mut self, context: &mut Context<'_, Self>, note: String) -> Option<String> {
        self.0.insert(context.principal().into(), note);
        None
    }

    fn query(&self, _: &QueryContext<'_>, principal: String) -> Option<String> {
        self.0.get(&principal).cloned()
    }
}

/// Offers how many messages with an exclamation mark it has seen.
#[derive(Default)]
struct Watcher(u8);

impl ClusteredService for Watcher {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, message: &[u8]) {
        self.0 = message[0];
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        _: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        if message.windows(4).any(|it| it == b"!!!!") {
            self.0 += 1;
            cluster.offer(format!("\"{}\"", self.0).as_bytes()).unwrap();
        }
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        writer.write(&[self.0]);
        Step::Done
    }
}

fn directory(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("coracle-{name}-{}", std::process::id()))
}

fn launch(directory: &Path, second: Option<Box<dyn ClusteredService>>) -> Result<Node, String> {
    let members = Members::Hosts { hosts: vec!["127.0.0.1".into()], base_port: BASE_PORT };
    let mut settings = Settings::new(directory, 0, members);
    settings.aeron_directory = Some(directory.join("aeron"));
    settings.term_length = Some(64 << 10);
    settings.services = vec![String::new(); 1 + usize::from(second.is_some())];
    let mut config = settings.config().unwrap();
    config.cluster.set("coracle.cluster.keep.snapshots", "1").unwrap();
    let services = [Box::<Typed<Notes>>::default() as _].into_iter().chain(second).collect();
    Node::launch(config, services).map_err(|it| it.to_string())
}

fn connect(directory: &Path) -> Client<Notes> {
    let driver = DriverChoice::EmbeddedIn(directory.into());
    Client::connect_with("127.0.0.1", ConnectOptions::new().base_port(BASE_PORT).driver(driver))
        .unwrap()
}

fn ask(node: &Node, request: Toggle) {
    let control = ClusterControl::open(node.directory(), 0).unwrap();
    until(|| control.ask(request, os::clock::now()).is_ok());
}

#[test]
fn a_second_typed_service_is_refused_with_a_pointer_to_the_recipe() {
    let second = Box::<Typed<Notes>>::default();
    let error = launch(&directory("two-typed"), Some(second)).err().unwrap();
    assert!(error.contains("docs/services/several.md"), "{error}");
}

#[test]
fn a_service_is_added_to_a_purged_log_only_after_a_shutdown() {
    let directory = &directory("added-service");
    let with_watcher = || launch(directory, Some(Box::<Watcher>::default())).unwrap();
    let (node, notes) = (launch(directory, None).unwrap(), connect(directory));
    (0..80).for_each(|_| _ = notes.execute(&"!".repeat(7_000)).unwrap());
    ask(&node, Toggle::Snapshot);
    until(|| !directory.join("archive/0-0.rec").exists());
    node.close().unwrap();

    let early = with_watcher();
    until(|| !early.is_running());
    let error = format!("{:?}", early.wait());
    assert!(error.contains("no part of service 1") && error.contains("shutdown"), "{error}");

    let node = launch(directory, None).unwrap();
    ask(&node, Toggle::Shutdown);
    until(|| !node.is_running());
    drop(node);
    // The second start finds a log with the service, and the third its snapshot.
    for count in 1..=3 {
        let (node, notes) = (with_watcher(), connect(directory));
        notes.execute(&"!!!!".into()).unwrap();
        until(|| notes.query(&"service:1".into()).unwrap() == Some(count.to_string()));
        if count == 2 {
            ask(&node, Toggle::Shutdown);
            until(|| !node.is_running());
        }
    }
    std::fs::remove_dir_all(directory).unwrap();
}
