//! Starts an archive client, a fake archive that the test controls, and a fake driver for both.

use client::{
    Client, CorrelationId, ExclusivePublication, FragmentAssembler, Pending, Subscription,
};
use coracle_archive_client::{ArchiveClient, Config, ConnectError, Connecting, Credentials};
use runtime::Nanos;
use wire::archive::CONTROL_PROTOCOL_VERSION;
use wire::archive::request::Request;
use wire::archive::response::{ControlResponse, ControlResponseCode};
use wire::bytes::SemanticVersion;
use wire::message::Message;
use wire::position::StreamId;

use fixtures::client_fixture::{Fixture as DriverFixture, SimulatedHost};

/// The control session id that the fake archive assigns.
pub(crate) const SESSION: i64 = 4242;
pub(crate) const ARCHIVE_ID: i64 = 77;

/// A request that the archive received: its `Debug` text, and the correlation id for the response.
pub(crate) type ReceivedRequest = (String, i64);

pub(crate) struct FakeArchive {
    client: Client,
    requests: Subscription,
    pending_responses: Option<Pending<ExclusivePublication>>,
    pub(crate) responses: Option<ExclusivePublication>,
    assembler: FragmentAssembler,
    pub(crate) connect_requests: Vec<ReceivedRequest>,
    /// Requests of other kinds that the archive has not answered.
    pub(crate) received: Vec<ReceivedRequest>,
    /// Whether the archive answers connect requests and requests for its id. Otherwise the test has
    /// to answer them.
    pub(crate) accepts_clients: bool,
    /// The protocol version that the archive reports in its responses.
    pub(crate) version: SemanticVersion,
}

pub(crate) struct Fixture {
    pub(crate) driver_fixture: DriverFixture,
    pub(crate) archive: FakeArchive,
}

pub(crate) fn config() -> Config {
    Config {
        control_channel: "aeron:ipc".to_string(),
        response_channel: "aeron:ipc".to_string(),
        message_timeout: Nanos::from_secs(2),
        client_name: "me".to_string(),
        ..Config::default()
    }
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let mut driver_fixture = DriverFixture::new();
        let mut connecting = Client::connect(
            SimulatedHost::config(),
            &driver_fixture.host.ports,
            driver_fixture.host.now,
        );
        let mut client = connecting.poll(driver_fixture.host.now).unwrap().unwrap();
        let mut pending = client.add_subscription("aeron:ipc", StreamId(10));
        let _ = client.do_work(driver_fixture.host.now).unwrap();
        driver_fixture.driver.step(driver_fixture.host.now);
        let _ = client.do_work(driver_fixture.host.now).unwrap();
        let requests = pending.poll().unwrap().unwrap();
        let archive = FakeArchive {
            client,
            requests,
            pending_responses: None,
            responses: None,
            assembler: FragmentAssembler::new(),
            connect_requests: Vec::new(),
            received: Vec::new(),
            accepts_clients: true,
            version: CONTROL_PROTOCOL_VERSION,
        };
        Self { driver_fixture, archive }
    }

    /// Runs the archive once, and the driver before and after the archive.
    pub(crate) fn step(&mut self) {
        self.driver_fixture.step();
        self.archive.step(&self.driver_fixture);
        self.driver_fixture.step();
    }

    pub(crate) fn run_for(&mut self, span: Nanos) {
        let end = self.driver_fixture.host.now.mono + span;
        while self.driver_fixture.host.now.mono < end {
            self.driver_fixture.host.pass_time(Nanos::from_millis(50));
            self.step();
        }
    }

    pub(crate) fn start_connecting(
        &mut self,
        credentials: impl Credentials + 'static,
    ) -> Connecting {
        let now = self.driver_fixture.host.now;
        ArchiveClient::connect(config(), Box::new(credentials), &self.driver_fixture.client, now)
            .unwrap()
    }

    /// Runs until the client has connected, or the attempt has failed.
    pub(crate) fn finish_connecting(
        &mut self,
        mut connecting: Connecting,
    ) -> Result<ArchiveClient, ConnectError> {
        loop {
            self.driver_fixture.host.pass_time(Nanos::from_millis(50));
            self.step();
            if let Some(client) = connecting.poll(self.driver_fixture.host.now)? {
                return Ok(client);
            }
        }
    }

    /// Returns a fixture and a connected client. The fake archive has already received the client's
    /// first keep-alive, and `received` is empty.
    pub(crate) fn connected() -> (Self, ArchiveClient) {
        let mut fixture = Self::new();
        let connecting = fixture.start_connecting(coracle_archive_client::NoCredentials);
        let mut client = fixture.finish_connecting(connecting).unwrap();
        fixture.poll(&mut client);
        fixture.archive.received.clear();
        (fixture, client)
    }

    /// Polls the archive client, runs the archive, and polls the client again for the responses.
    pub(crate) fn poll(&mut self, client: &mut ArchiveClient) {
        let _ = client.poll(self.driver_fixture.host.now).unwrap();
        self.step();
        let _ = client.poll(self.driver_fixture.host.now).unwrap();
    }
}

impl FakeArchive {
    fn step(&mut self, driver_fixture: &DriverFixture) {
        let _ = self.client.do_work(driver_fixture.host.now).unwrap();
        if let Some(pending) = &mut self.pending_responses
            && let Some(publication) = pending.poll().unwrap()
        {
            self.responses = Some(publication);
            self.pending_responses = None;
            if self.accepts_clients {
                let id = self.connect_requests.last().unwrap().1;
                self.respond(id, ControlResponseCode::Ok, SESSION, "");
            }
        }
        let mut messages = Vec::new();
        let Self { requests, assembler, .. } = self;
        requests.poll(100, |fragment| {
            assembler.on_fragment(fragment, |message| messages.push(message.payload().to_vec()));
        });
        for bytes in messages {
            // Like Aeron's archive, this one ignores the requests that only Coracle has.
            if let Some(request) = Request::decode(&bytes).unwrap() {
                self.on_request(&request);
            }
        }
    }

    fn on_request(&mut self, request: &Request<'_>) {
        let text = format!("{request:?}");
        match request {
            Request::AuthConnectRequest(connect) => {
                self.connect_requests.push((text, connect.correlation_id));
                let channel = std::str::from_utf8(connect.response_channel).unwrap();
                let stream_id = StreamId(connect.response_stream_id);
                self.pending_responses =
                    Some(self.client.add_exclusive_publication(channel, stream_id));
            }
            Request::ArchiveIdRequest(request) if self.accepts_clients => {
                self.respond(request.correlation_id, ControlResponseCode::Ok, ARCHIVE_ID, "");
            }
            _ => {
                let id = correlation_id(&text);
                self.received.push((text, id));
            }
        }
    }

    pub(crate) fn send<'a>(&mut self, message: &impl Message<'a>) {
        let mut bytes = vec![0; message.encoded_length()];
        message.encode(&mut bytes).unwrap();
        self.responses.as_mut().unwrap().offer(&bytes).unwrap();
    }

    pub(crate) fn respond(
        &mut self,
        correlation_id: i64,
        code: ControlResponseCode,
        relevant_id: i64,
        message: &str,
    ) {
        let version = self.version;
        self.send(&ControlResponse {
            control_session_id: SESSION,
            correlation_id,
            relevant_id,
            code,
            version,
            error_message: message.as_bytes(),
        });
    }

    pub(crate) fn ok(&mut self, id: CorrelationId, relevant_id: i64) {
        self.respond(id.0, ControlResponseCode::Ok, relevant_id, "");
    }

    /// Removes and returns the requests in `received`.
    pub(crate) fn take_received(&mut self) -> Vec<ReceivedRequest> {
        std::mem::take(&mut self.received)
    }

    /// Lets the driver report to the client that the archive has closed its response stream.
    pub(crate) fn close_response_stream(&mut self, driver_fixture: &mut DriverFixture) {
        let id = self.responses.as_ref().unwrap().registration_id();
        let subscriptions: Vec<_> = driver_fixture.driver.subscriptions.keys().copied().collect();
        for subscription in subscriptions {
            driver_fixture.driver.unlink(id, subscription);
        }
    }
}

/// The number after `correlation_id: ` in the text of a request. Returns -1 for a request without a
/// correlation id, such as `CloseSessionRequest`.
fn correlation_id(text: &str) -> i64 {
    let Some((_, tail)) = text.split_once("correlation_id: ") else { return -1 };
    let end = tail.find([',', ' ']).unwrap();
    tail[..end].parse().unwrap()
}
