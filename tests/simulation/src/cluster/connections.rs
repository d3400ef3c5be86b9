//! Clients that run the agent of `ClusterConnection`, on which the typed client, Python, C and the
//! gateway rest. They call the connection as a program does, and are never told of a new address.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::path::PathBuf;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use connection::agent::{ConnectionAgent, Failure, Host, client_name};
use connection::{ClusterConnection, ConnectOptions, ConnectionError, Received};
use runtime::random::Rng;
use runtime::{Agent as _, Halt, Now, Ports, Work};

use super::feed::Consumers;
use super::fixture::Fixture;
use super::load::{Commands, Load, WINDOW};
use super::node::DRIVER_DIRECTORY;
use super::oracle::Oracle;
use super::plan::{FaultKind, Plan, draw_index};
use super::queries::{Asker, Reader};
use super::reports::Recipient;
use super::scenario::Scenario;
use super::simulation::SimulationRun;
use crate::lock;

/// A connection, and the program that uses it.
pub(super) struct Connection {
    caller: Caller,
    load: Load,
    recipient: Option<Recipient>,
    reader: Option<Reader>,
    consumers: Option<Consumers>,
}

struct Caller {
    agent: ConnectionAgent<SimulatedHost>,
    connection: ClusterConnection,
    /// Messages that wait for the connection to open, or for its window. That time counts too.
    waiting: VecDeque<Vec<u8>>,
    submitted: i64,
}

struct SimulatedHost(Ports);

impl Host for SimulatedHost {
    fn find_driver(&mut self, _: &Ports, _: Now) -> Result<PathBuf, Failure> {
        Ok(DRIVER_DIRECTORY.into())
    }

    fn local_endpoint(&self) -> Result<String, String> {
        Ok(local_endpoint(&self.0))
    }
}

/// The present address of the host, with port 0.
pub(super) fn local_endpoint(ports: &Ports) -> String {
    let interface = ports.network.interfaces().into_iter().flatten().find(|it| !it.is_loopback);
    format!("{}:0", interface.expect("each simulated host has an address").address)
}

/// Half of the processes have an automatic window.
pub(super) fn options(plan: &Plan, ports: &Ports) -> ConnectOptions {
    let mut options = ConnectOptions::new()
        .connect_timeout(Duration::MAX)
        .secret(plan.secret())
        .term_length(plan.term_length);
    if plan.has_reports {
        options = options.recipient(client_name(ports));
    }
    if ports.rng("window").chance(0.5) { options.window(WINDOW) } else { options }
}

/// `None` if the future is not ready.
pub(super) fn poll_once<F: Future>(future: F) -> Option<F::Output> {
    match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

impl Connection {
    pub(super) fn new(
        (members, options): (&str, ConnectOptions),
        (load, recipient): (Load, Option<Recipient>),
        (sends_queries, consumes): (bool, bool),
        ports: &Ports,
        now: Now,
    ) -> Box<Self> {
        let host = SimulatedHost(ports.clone());
        let (agent, connection) = ConnectionAgent::connect(members, options, host, ports, now)
            .expect("the plan has valid options");
        let reader = sends_queries.then(|| Reader::new(Asker::through(&connection), None, now));
        let consumers = consumes.then(|| Consumers::new(Asker::through(&connection), now));
        let caller = Caller { agent, connection, waiting: VecDeque::new(), submitted: 0 };
        Box::new(Self { caller, load, recipient, reader, consumers })
    }

    /// Fails if the connection has ended. The agent runs last, because calls cannot wake it here.
    pub(super) fn poll(
        &mut self,
        oracle: &mut Oracle,
        rng: &mut Rng,
        now: Now,
    ) -> Result<Work, Halt> {
        while let Some(Ok(received)) = poll_once(self.caller.connection.receive_async()) {
            self.on_received(received, oracle);
        }
        let work = self.load.submit(&mut self.caller, oracle, rng, now);
        let read = self.reader.as_mut().and_then(|it| it.poll(oracle, rng, now));
        let consumed = self.consumers.as_mut().and_then(|it| it.poll(oracle, rng, now));
        let Caller { agent, connection, waiting, .. } = &mut self.caller;
        while agent.is_open()
            && let Some(result) =
                waiting.front().and_then(|it| poll_once(connection.send_async(it)))
        {
            result.map_err(|error| Halt::Failed(error.to_string()))?;
            waiting.pop_front();
        }
        agent.mute_reports(self.recipient.as_ref().is_some_and(|it| it.is_done(oracle)));
        Ok(read.into_iter().chain(consumed).fold(work, Work::and).and(agent.do_work(now)?))
    }

    fn on_received(&mut self, received: Received, oracle: &mut Oracle) {
        match (received, &mut self.recipient) {
            (Received::Answer { number, payload }, _) => {
                self.load.on_answer(number.cast_signed(), &payload, oracle)
            }
            (Received::Report { number, payload }, Some(recipient)) => {
                recipient.on_report(number.cast_signed(), &payload, oracle)
            }
            (Received::NewSession { .. }, _) => oracle.totals.sessions_lost += 1,
            (Received::NewLeader { .. }, _) | (Received::Message { .. }, None) => {}
            (other, _) => oracle.fail(format!("client {} gets {other:?}", self.load.process)),
        }
    }
}

impl Commands for Caller {
    fn submit(&mut self, message: &[u8]) -> Option<i64> {
        (self.waiting.len() < WINDOW).then(|| {
            self.waiting.push_back(message.to_vec());
            self.submitted += 1;
            self.submitted
        })
    }

    fn knows_limit(&self) -> bool {
        self.agent.is_open()
    }

    fn refuses_as_too_long(&mut self, message: &[u8]) -> bool {
        let result = poll_once(self.connection.send_async(message));
        matches!(result, Some(Err(ConnectionError::MessageTooLong { .. })))
    }
}

impl Scenario {
    /// Gives half of the scenarios connections. Only they follow a new address of their host, and
    /// only the other clients keep their names in a restart.
    pub(super) fn draw_connections(&mut self, requested: &[FaultKind]) {
        let is_drawn = Rng::new(self.seed, "connections").chance(0.5);
        self.plan.has_connections = requested.contains(&FaultKind::NewAddress)
            || is_drawn && !requested.contains(&FaultKind::RestartClient);
        self.fault_events
            .retain(|it| self.plan.has_connections || it.kind != FaultKind::NewAddress);
    }
}

impl SimulationRun {
    /// Gives a random host of clients an address that it has not had.
    pub(super) fn change_client_address(&mut self, rng: &mut Rng) {
        if !self.plan.has_connections {
            return;
        }
        let host = self.client_hosts[draw_index(rng, self.client_hosts.len())];
        let [.., high, low] = (lock(&self.oracle).clients.moves + 1).to_be_bytes();
        self.world.change_address(host, IpAddr::from([10, 1, high, low]));
        self.on_addresses_changed();
        self.count_fault(FaultKind::NewAddress);
    }

    pub(super) fn on_addresses_changed(&self) {
        let clients = &mut lock(&self.oracle).clients;
        clients.moves += 1;
        clients.ingress_endpoints = self.plan.ingress_text();
    }
}

impl Fixture {
    /// Gives a host of clients another address. This needs the setting `connections`.
    pub fn change_client_address(&mut self) {
        self.simulation.change_client_address(&mut self.rng);
    }

    /// The number of the last event that the consumer of the feed has got.
    #[must_use]
    pub fn consumed(&self) -> u64 {
        lock(&self.simulation.oracle).feed.as_ref().map_or(0, |feed| feed.place.number())
    }
}
