//! The typed client with a real node: reports, and answers that come late.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::path::PathBuf;
use std::time::Duration;

use coracle::connection::{DriverChoice, ReportError};
use coracle::typed::{Client, ClientError, Context, QueryContext, Reports, Service, State, Typed};
use coracle::{ConnectOptions, ConnectionError, Node, ReportCursor};
use node::{Members, Settings};

const WAIT: Duration = Duration::from_secs(60);

/// Reports each number of a command to recipient 7, and answers how many commands it has had.
#[derive(Default, State)]
struct Reporter {
    commands: u64,
}

impl Reports for Reporter {
    type Report = u32;
}

impl Service for Reporter {
    type Command = Vec<u32>;
    type Query = ();
    type Answer = u64;

    fn execute(&mut self, context: &mut Context<'_, Self>, reports: Vec<u32>) -> u64 {
        reports.iter().for_each(|it| assert!(context.report(7, it).is_ok()));
        self.commands += 1;
        self.commands
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> u64 {
        self.commands
    }

    fn may_receive(&self, _: &str, _: i64) -> bool {
        true
    }
}

/// The same for a client that cannot decode a report above 255.
#[derive(Default, State)]
struct Narrow {}

impl Reports for Narrow {
    type Report = u8;
}

impl Service for Narrow {
    type Command = ();
    type Query = ();
    type Answer = ();

    fn execute(&mut self, _: &mut Context<'_, Self>, (): ()) {}

    fn query(&self, _: &QueryContext<'_>, (): ()) {}
}

/// A cluster of one member. Each test has its own `base_port`.
struct Fixture {
    directory: PathBuf,
    base_port: u16,
}

impl Fixture {
    fn new(base_port: u16) -> Self {
        let name = format!("coracle-typed-client-{}-{base_port}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&directory).unwrap();
        Self { directory, base_port }
    }

    /// Each `history` has a directory of its own.
    fn launch(&self, history: &str) -> Node {
        let members = Members::Hosts { hosts: vec!["127.0.0.1".into()], base_port: self.base_port };
        let mut settings = Settings::new(self.directory.join(history), 0, members);
        settings.term_length = Some(64 << 10);
        settings.aeron_directory = Some(self.directory.join("aeron"));
        Node::launch(settings.config().unwrap(), vec![Box::<Typed<Reporter>>::default()]).unwrap()
    }

    fn connect<S: Service>(&self, options: ConnectOptions) -> Client<S> {
        let options = options.driver(DriverChoice::EmbeddedIn(self.directory.clone()));
        let options = options.base_port(self.base_port).connect_timeout(WAIT).timeout(WAIT);
        Client::connect_with("127.0.0.1", options).unwrap()
    }

    fn recipient<S: Service>(&self, after: impl Into<ReportCursor>) -> Client<S> {
        self.connect(ConnectOptions::new().recipient(7).reports_after(after))
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

fn failure<T>(error: ReportError) -> Result<T, ClientError> {
    Err(ConnectionError::Reports(error).into())
}

#[test]
fn a_report_that_another_thread_still_handles_is_not_acknowledged() {
    let fixture = Fixture::new(28_800);
    let (_node, client) = (fixture.launch("first"), fixture.recipient::<Reporter>(0));
    client.execute(&vec![10, 20, 30]).unwrap();
    assert_eq!(client.next_report(WAIT), Ok(Some((1, 10))));
    let other = client.clone();
    let unfinished = std::thread::spawn(move || other.next_report(WAIT)).join().unwrap();
    assert_eq!((unfinished, client.next_report(WAIT)), (Ok(Some((2, 20))), Ok(Some((3, 30)))));
    client.connection().close().unwrap();
    assert_eq!(fixture.recipient::<Reporter>(0).next_report(WAIT), Ok(Some((2, 20))));
}

#[test]
fn a_report_that_cannot_be_decoded_is_kept_until_the_program_acknowledges_it() {
    let fixture = Fixture::new(28_810);
    let _node = fixture.launch("first");
    fixture.connect::<Reporter>(ConnectOptions::new()).execute(&vec![300, 20]).unwrap();
    for gives_up in [false, true] {
        let client = fixture.recipient::<Narrow>(0);
        let error = client.next_report(WAIT).unwrap_err();
        assert!(matches!(error, ClientError::UndecodableReport { number: 1, .. }), "{error}");
        assert_eq!(client.next_report(WAIT), failure(ReportError::Unhandled { number: 1 }));
        if gives_up {
            client.connection().acknowledge(1).unwrap();
            assert_eq!(client.next_report(WAIT), Ok(Some((2, 20))));
        }
        client.connection().close().unwrap();
    }
}

#[test]
fn a_cursor_of_another_history_is_refused_and_deletes_no_report() {
    let fixture = Fixture::new(28_820);
    let (node, client) = (fixture.launch("first"), fixture.recipient::<Reporter>(0));
    client.execute(&vec![10]).unwrap();
    assert_eq!(client.next_report(WAIT), Ok(Some((1, 10))));
    let cursor = client.connection().report_cursor();
    client.connection().abort();
    node.close().unwrap();
    let _node = fixture.launch("second");
    fixture.connect::<Reporter>(ConnectOptions::new()).execute(&vec![11, 21]).unwrap();
    let refusal = failure(ReportError::UnknownNumber { recipient: 7, number: 1 });
    assert_eq!(fixture.recipient::<Reporter>(cursor.number()).next_report(WAIT), refusal);
    assert_eq!(fixture.recipient::<Reporter>(0).next_report(WAIT), Ok(Some((1, 11))));
    assert_eq!(fixture.recipient::<Reporter>(cursor).next_report(WAIT), refusal);
}

#[test]
fn after_a_timeout_the_caller_waits_on_for_the_same_execution() {
    let fixture = Fixture::new(28_830);
    let (node, client) =
        (fixture.launch("first"), fixture.connect::<Reporter>(ConnectOptions::new()));
    node.close().unwrap();
    let impatient = Client::<Reporter>::from(client.connection().with_timeout(Duration::ZERO));
    let error = impatient.execute(&vec![]).unwrap_err();
    let mut pending = client.take_pending(&error).unwrap();
    assert!(client.take_pending(&error).is_none() && pending.wait().is_err());
    let _node = fixture.launch("first");
    assert_eq!((pending.wait_for(WAIT), client.query(&())), (Ok(1), Ok(1)));
}
