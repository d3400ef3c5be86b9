//! [`TestService`]: runs a typed service without a cluster.

use std::time::Duration;

use cluster_service::managed::ReleaseState;
use cluster_service::testing::TestCluster;
use cluster_service::{
    CloseReason, ClusterSessionId, ClusteredService as _, FeedPlace, Query, query,
};
use wire::cluster::private_events::{PrivateEvent, Reader};
use wire::cluster::rules::{FORMAT, Limit, SECRET_PARTS, Signal};
use wire::numbered::attachment::Attachment;
use wire::numbered::envelope::is_gateway;
use wire::numbered::reports::{Acknowledgement, ReportHeader};
use wire::numbered::{AnswerHeader, Marked, OpenEpoch, RequestHeader};

use crate::codec::messages::decode_data;
use crate::codec::{Codec, Refusal, encode_request};
use crate::context::connection::ConnectionId;
use crate::context::{Events, Reports};
use crate::data::Data;
use crate::runner::choices::is_user;
use crate::runner::{Typed, outbox_of};
use crate::service::Service;
use crate::service::declared::Declared;
use crate::service::question::{QueryAnswerOf, QueryOf};
use crate::state::json_rows::{JsonRows, Rows, decode_row};

const SESSION: i64 = 1;

/// Calls a service as a member would, for unit tests. The time begins at 0, and the random values
/// are the same in each run. Each method panics if the service fails, or if a message does not
/// survive its encoding.
pub struct TestService<S> {
    cluster: TestCluster<Typed<S>>,
    /// For each connection, the number of its last command. Its client and epoch count from 1.
    numbers: Vec<i64>,
    connection: ConnectionId,
    last_session: i64,
    /// How many events [`TestService::events`] has taken.
    taken_count: u64,
}

impl<S: Service> Default for TestService<S> {
    fn default() -> Self {
        let (cluster, connection) = (TestCluster::new(program()), ConnectionId(1, 0));
        let (numbers, last_session) = (Vec::new(), SESSION);
        let mut this = Self { cluster, numbers, connection, last_session, taken_count: 0 };
        this.signal(Signal::Format(FORMAT));
        this.signal(Signal::BeginWith(S::RULES, Declared::of::<S>().choices()));
        this.log_constants();
        (0..SECRET_PARTS as u64).for_each(|part| this.signal(Signal::Secret(part)));
        this.cluster.open(SESSION);
        this.connect();
        this
    }
}

impl<S: Service> TestService<S> {
    /// Makes this the [principal](crate::Context::principal) of all later calls, as in
    /// `shop.set_principal("user:ann").execute(&command)`. At first it is empty.
    pub fn set_principal(&mut self, principal: &str) -> &mut Self {
        self.cluster.principal = principal.to_string();
        self
    }

    /// Opens another connection, and sends all later commands in it.
    pub fn connect(&mut self) -> ConnectionId {
        self.numbers.push(0);
        let client = self.numbers.len() as i64;
        self.cluster.message(SESSION, &OpenEpoch { client, current: 0 }.encode());
        self.connection = ConnectionId(client, 0);
        self.connection
    }

    /// Opens a connection of [plain messages](Service::PLAIN_MESSAGES). Commands stay in theirs.
    pub fn connect_plain(&mut self) -> ConnectionId {
        self.last_session += 1;
        self.cluster.open(self.last_session);
        ConnectionId::of_plain(ClusterSessionId(self.last_session))
    }

    /// Sends a plain message in such a connection.
    pub fn send_plain(&mut self, connection: ConnectionId, message: &[u8]) {
        let session = connection.plain_session().expect("it is from connect_plain");
        self.cluster.message(session.0, message);
        assert_eq!(self.cluster.failure, None);
    }

    /// Takes the answers and events that such a connection has received.
    pub fn received_plain(&mut self, connection: ConnectionId) -> Vec<Vec<u8>> {
        let own = self.cluster.sent.extract_if(.., |it| Some(it.0) == connection.plain_session());
        own.map(|it| it.1).collect()
    }

    /// Sends all later commands in an earlier connection.
    pub const fn set_connection(&mut self, connection: ConnectionId) -> &mut Self {
        self.connection = connection;
        self
    }

    /// Closes a connection, so that the service gets [`on_disconnect`](crate::OnDisconnect). If it
    /// was the one in use, later commands are sent in a new one.
    pub fn disconnect(&mut self, connection @ ConnectionId(epoch, _): ConnectionId) {
        let farewell = Attachment { client: epoch, epoch, session: None };
        match connection.plain_session() {
            Some(session) => self.cluster.close(session.0, CloseReason::ClientAction),
            None => self.cluster.message(SESSION, &farewell.encode()),
        }
        assert_eq!(self.cluster.failure, None);
        if connection == self.connection {
            self.connect();
        }
    }

    /// Executes a command as the offer of the service with this id. Panics if it is refused.
    pub fn offer(&mut self, service_id: i32, command: &S::Command) {
        self.cluster.service.as_managed().into_iter().for_each(|it| it.expect_offer(service_id));
        self.cluster.offered.push(encoded(command));
        self.cluster.deliver_offered();
        assert_eq!(self.cluster.service.as_managed().and_then(|it| it.take_warning()), None);
    }

    /// Executes a command.
    pub fn execute(&mut self, command: &S::Command) -> S::Answer {
        decoded(&self.request(&encoded(command)))
    }

    /// Sends the bytes of a command, such as JSON, and returns those of the answer.
    pub fn request(&mut self, bytes: &[u8]) -> Vec<u8> {
        let ConnectionId(epoch, _) = self.connection;
        let number = &mut self.numbers[epoch as usize - 1];
        *number += 1;
        let header = RequestHeader { client: epoch, number: *number, acknowledged: *number - 1 };
        self.cluster.message(SESSION, &[&Marked { epoch, header }.encode(), bytes].concat());
        let (_, answer) = self.cluster.sent.pop().expect("the service runs");
        Marked::<AnswerHeader>::decode(&answer).expect("each command is answered").1.to_vec()
    }

    /// Answers a query.
    pub fn query(&self, query: &QueryOf<S>) -> QueryAnswerOf<S> {
        let (TestCluster { service, time, events, principal, .. }, bytes) =
            (&self.cluster, encoded(query));
        let place = FeedPlace::after(self.taken_count + events.len() as u64);
        let query =
            query::at(Query::new(&bytes).with_principal(principal.as_bytes()), *time, place);
        let mut answer = Vec::new();
        let _always = service.query(&query, &mut answer);
        decoded(&answer)
    }

    /// Lets time pass. Each timer fires at its deadline.
    pub fn advance(&mut self, span: Duration) {
        let end = self.cluster.time + i64::try_from(span.as_millis()).expect("the span is finite");
        while let Some(&due) = self.cluster.timers.values().min().filter(|it| **it <= end) {
            self.cluster.time = self.cluster.time.max(due);
            self.cluster.fire_timers();
            assert_eq!(self.cluster.failure, None);
        }
        self.cluster.time = end;
    }

    /// Takes and acknowledges the reports of a recipient.
    pub fn reports(&mut self, recipient: i64) -> Vec<S::Report>
    where
        S: Reports,
    {
        let (mut reports, mut received) = (Vec::new(), 0);
        while outbox_of(&self.cluster.service).kept(recipient) > 0 {
            let processed = received;
            let request = Acknowledgement { recipient, received, processed, wants_resend: true };
            self.cluster.sent.retain(|it| it.0.0 != SESSION);
            self.cluster.message(SESSION, &request.encode());
            for (header, it) in self.cluster.sent.iter().flat_map(|it| ReportHeader::decode(&it.1))
            {
                received = header.number;
                reports.push(decoded(it));
            }
            assert!(received > 0, "may_receive refuses recipient {recipient}");
        }
        reports
    }

    /// Takes the events that were emitted since the last call, also the private ones.
    pub fn events(&mut self) -> Vec<S::Event>
    where
        S: Events,
    {
        self.taken_count += self.cluster.events.len() as u64;
        self.cluster
            .events
            .drain(..)
            .map(|event| decoded_event::<S>(PrivateEvent::payload_of(&event)))
            .collect()
    }

    /// Of the events that [`TestService::events`] has not taken, those that this principal gets.
    #[must_use]
    pub fn events_for(&self, principal: &str) -> Vec<S::Event>
    where
        S: Events,
    {
        events_for(self.state(), principal, self.cluster.events.iter().map(|it| &it[..]))
    }

    /// Of the events that [`TestService::events`] has not taken, those that a subscriber of this
    /// topic gets, if it has the [principal](Self::set_principal) of the present calls.
    #[must_use]
    pub fn events_on(&self, topic: &str) -> Vec<S::Event>
    where
        S: Events,
    {
        let events = self.cluster.events.iter().map(|it| &it[..]);
        let events = events.filter(|it| PrivateEvent::topic_of(it) == topic.as_bytes());
        events_for(self.state(), &self.cluster.principal, events)
    }

    /// The rows with which such a subscriber begins; `None` if it may not have them.
    #[must_use]
    pub fn copy_topic<K: Data, V: Data>(&self, topic: &str) -> Option<Vec<(K, V)>> {
        let mut lines = Vec::new();
        let mut rows = Rows { json: JsonRows::new(topic, &mut lines), result: Ok(()) };
        self.state().copy_topic(&self.cluster.principal, topic, &mut rows).then_some(())?;
        assert_eq!(rows.result, Ok(()));
        let rows = lines.split_inclusive(|it| *it == b'\n').map(decode_row);
        Some(
            rows.map(|it| it.unwrap_or_else(|cause| panic!("a row of {topic}: {cause}"))).collect(),
        )
    }

    /// The state.
    #[must_use]
    pub fn state(&self) -> &S {
        self.cluster.service.state().expect("these rules are in force")
    }

    /// Continues from a snapshot, and checks that the state hash stays the same.
    pub fn restart(&mut self) {
        *self = self.restarted(false);
    }

    /// Restarts with the program of a later version, and switches to its rules. Panics if the
    /// switch is refused.
    #[must_use]
    pub fn upgrade<New: Service>(mut self) -> TestService<New> {
        let mut new = self.restarted(false);
        let choices = Declared::of::<New>().choices();
        for signal in [Signal::Rehearse(New::RULES), Signal::SwitchWith(New::RULES, choices)] {
            new.signal(signal);
            if let Some(cause) = new.release_state().refusal {
                panic!("the switch is refused: {cause}");
            }
        }
        new.log_constants();
        new
    }

    /// Shuts down, and starts the program of a later or an earlier version. Panics if that program
    /// refuses the snapshot.
    #[must_use]
    pub fn release_with_pause<New: Service>(mut self) -> TestService<New> {
        let mut new = self.restarted(true);
        new.log_constants();
        new
    }

    fn restarted<New: Service>(&mut self, is_shutdown: bool) -> TestService<New> {
        let (old, mut service) = (&mut self.cluster, program());
        if let (Some(managed), true) = (service.as_managed(), is_shutdown) {
            managed.on_shutdown_snapshot(old.position().0);
        }
        let mut cluster = TestCluster::restore(service, &old.snapshot(), old.position());
        if let Some(cause) = &cluster.failure {
            panic!("the program does not start: {cause}");
        }
        assert!(
            old.service.state_hash() == cluster.service.state_hash()
                || cluster.service.as_managed().is_some_and(|it| it.is_converted()),
            "a value of the state does not survive its encoding"
        );
        (cluster.time, cluster.timers) = (old.time, old.timers.clone());
        cluster.events = std::mem::take(&mut old.events);
        cluster.principal = std::mem::take(&mut old.principal);
        cluster.sent = std::mem::take(&mut old.sent);
        (SESSION..=self.last_session).for_each(|it| cluster.open(it));
        let Self { connection, last_session, taken_count, .. } = *self;
        let numbers = self.numbers.clone();
        TestService { cluster, numbers, connection, last_session, taken_count }
    }

    fn release_state(&mut self) -> ReleaseState {
        self.cluster.service.as_managed().and_then(|it| it.release_state()).unwrap_or_default()
    }

    /// Does what the leader's consensus module does.
    fn log_constants(&mut self) {
        for (limit, state) in Limit::KNOWN.iter().copied().zip(self.release_state().limits) {
            self.signal(Signal::Constant(limit, state.constant));
        }
    }

    fn signal(&mut self, signal: Signal) {
        self.cluster.timers.insert(signal.id(), 0);
        self.advance(Duration::ZERO);
    }
}

fn program<S: Service>() -> Typed<S> {
    let mut service = Typed::default();
    service.as_managed().into_iter().for_each(|it| it.propagate_panics());
    service
}

fn encoded(value: &impl Data) -> Vec<u8> {
    encode_request(Codec::default(), None, value).expect("the request can be encoded")
}

/// What a consumer with this principal gets of these events.
pub fn events_for<'a, S: Service + Events>(
    state: &S,
    principal: &str,
    events: impl IntoIterator<Item = &'a [u8]>,
) -> Vec<S::Event> {
    let sees_all = is_gateway(principal.as_bytes()) || state.may_read_all_events(principal);
    let reader = if sees_all { Reader::All } else { Reader::Named(principal.into()) };
    let is_admitted = S::ADMITS_USERS || !is_user(principal.as_bytes());
    let events = events.into_iter().filter(|_| is_admitted && state.may_read_feed(principal));
    events
        .filter_map(|event| reader.view(event, None))
        .map(|it| decoded_event::<S>(it[1]))
        .collect()
}

fn decoded_event<S: Events>(bytes: &[u8]) -> S::Event {
    crate::decode_event::<S>(bytes)
        .unwrap_or_else(|cause| panic!("{}: {cause}", bytes.escape_ascii()))
}

fn decoded<T: Data>(bytes: &[u8]) -> T {
    decode_data(bytes).unwrap_or_else(|cause| {
        let cause = Refusal::of_answer(bytes).map_or(cause, |it| it.to_string());
        panic!("{}: {cause}", bytes.escape_ascii())
    })
}
