//! A client process: an agent with a client of the driver and a client of the cluster. It sends
//! numbered messages, and passes the answers to the oracle, which checks them.
//!
//! With [`Plan::has_connections`], a [`Connection`] sends the messages, asks all members and reads
//! the feed. The readers of single members and the shop's customer still need the lower libraries.

use std::sync::{Arc, Mutex};

use client::{Client, Connecting};
use cluster_client::{
    ClusterClient, Config, ExactlyOnce, ExactlyOnceError, ExactlyOnceEvent, ExactlyOnceOptions,
    FixedCredentials,
};
use connection::ConnectOptions;
use connection::agent::client_name;
use runtime::random::Rng;
use runtime::{Agent, Halt, Nanos, Now, Ports, Work};

use super::connections::{self, Connection, local_endpoint};
use super::feed::Consumers;
use super::load::{Load, WINDOW};
use super::node::client_config;
use super::oracle::Oracle;
use super::plan::Plan;
use super::queries::Reader;
use super::reports::Recipient;
use super::shop::Customer;
use crate::lock;

/// State of the connection to the driver. A disconnected client connects at the time `until`.
enum ClientState {
    Disconnected { until: Nanos },
    Connecting(Box<Connecting>),
    Connected(Box<ConnectedClient>),
}

/// A client that is connected to its driver.
struct ConnectedClient {
    client: Client,
    /// `None` if the process has a connection.
    sender: Option<Sender>,
    readers: Vec<Reader>,
    consumers: Option<Consumers>,
    customer: Option<Customer>,
}

/// Ends with its client of the driver. The oracle treats each one as a client process of its own.
struct Sender {
    load: Load,
    messages: ExactlyOnce,
    recipient: Option<Recipient>,
    /// How many lost sessions were added to the totals of the run.
    sessions_lost: u64,
}

/// The identifiers of a connected client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClientIds {
    /// Identifier in the oracle. No later connection uses it again.
    pub(super) process: i64,
    /// Client name that the service uses to recognise repeated messages. The next process may use
    /// this name again.
    pub(super) name: i64,
}

/// A client process.
pub(super) struct ClientProcess {
    ports: Ports,
    rng: Rng,
    config: Config,
    secret: &'static [u8],
    sends_queries: bool,
    consumes: bool,
    /// The id of the shop among the services, if this process has its customer.
    shop_id: Option<i32>,
    /// How often the client submits messages on average, per second.
    rate: u64,
    oracle: Arc<Mutex<Oracle>>,
    state: ClientState,
    /// The options of `connection` until the process starts.
    connect_options: Option<ConnectOptions>,
    connection: Option<Box<Connection>>,
    /// How many moves to other addresses `config` reflects.
    moves: u64,
    /// Identifiers of the present connection. They are shared with the test, which needs them when
    /// it kills the process.
    ids: Arc<Mutex<Option<ClientIds>>>,
    /// Client name of the previous process, if this process uses it again.
    reused_name: Option<i64>,
}

impl ClientProcess {
    pub(super) fn new(
        plan: &Plan,
        is_first: bool,
        (oracle, ids): (Arc<Mutex<Oracle>>, Arc<Mutex<Option<ClientIds>>>),
        reused_name: Option<i64>,
        ports: &Ports,
    ) -> Self {
        let moves = lock(&oracle).clients.moves;
        let config = Config {
            ingress_endpoints: plan.ingress_text(),
            ingress_channel: "aeron:udp?elastic=true".to_string(),
            message_timeout: Nanos::from_secs(3),
            ..Config::default()
        };
        Self {
            ports: ports.clone(),
            // The label "party" seeds the random numbers. Renaming it would change the run of every
            // seed.
            rng: ports.rng("party"),
            config,
            secret: plan.secret(),
            sends_queries: is_first && plan.has_queries,
            consumes: is_first && plan.has_feed,
            shop_id: i32::try_from(plan.services).ok().filter(|_| is_first && plan.has_shop),
            rate: plan.rate,
            connect_options: plan.has_connections.then(|| connections::options(plan, ports)),
            connection: None,
            moves,
            oracle,
            state: ClientState::Disconnected { until: Nanos(0) },
            ids,
            reused_name,
        }
    }

    fn register(&mut self, name: Option<i64>, now: Now) -> (Load, i64, Option<Recipient>) {
        let process = self.rng.next_i64();
        let name = name.unwrap_or(process);
        *lock(&self.ids) = Some(ClientIds { process, name });
        let oracle = &mut lock(&self.oracle);
        oracle.clients.register(process, name);
        (Load::new(process, self.rate, now), name, oracle.has_reports.then(|| Recipient::new(name)))
    }

    fn connect(&mut self, client: Client, now: Now) -> Box<ConnectedClient> {
        let endpoint = local_endpoint(&self.ports);
        self.config.egress_channel = format!("aeron:udp?endpoint={endpoint}|elastic=true");
        let (access, polls) = ((&self.config, self.secret), self.connection.is_none());
        let readers = if self.sends_queries {
            Reader::connect_all(access, (&client.handle(), polls), &mut self.rng, now)
        } else {
            Vec::new()
        };
        let consumers =
            (self.consumes && polls).then(|| Consumers::connect(access, client.handle(), now));
        let customer = self.shop_id.map(|id| {
            Customer::connect(access, (id, client.handle()), &mut lock(&self.oracle), now)
        });
        let sender = polls.then(|| {
            let credentials = Box::new(FixedCredentials(self.secret.to_vec()));
            let cluster =
                ClusterClient::connect(self.config.clone(), credentials, client.handle(), now);
            let reused_name = self.reused_name.take();
            let (load, name, mut recipient) = self.register(reused_name, now);
            if let Some(recipient) = recipient.as_mut().filter(|_| self.rng.chance(0.3)) {
                recipient.begin_in_lost_history(&lock(&self.oracle));
            }
            let options = ExactlyOnceOptions { window: WINDOW, ..ExactlyOnceOptions::new(name) };
            Sender {
                load,
                messages: ExactlyOnce::new(cluster, options),
                recipient,
                sessions_lost: 0,
            }
        });
        Box::new(ConnectedClient { client, sender, readers, consumers, customer })
    }

    /// One pass of a connected client. Returns `None` if the client has failed, for example because
    /// it lost its driver.
    fn poll(&mut self, connected: &mut ConnectedClient, now: Now) -> Option<Work> {
        let mut work = connected.client.do_work(now).ok()?;
        let (oracle, rng) = (&mut *lock(&self.oracle), &mut self.rng);
        if let Some(sender) = &mut connected.sender {
            let polled = sender.poll(oracle, now);
            let fail = |error| oracle.fail(format!("client {}: {error}", sender.load.process));
            work = work.and(polled.map_err(fail).ok()?);
        } else if self.moves != oracle.clients.moves {
            // The connection has to find the new addresses itself. The other clients are told.
            self.moves = oracle.clients.moves;
            self.config.ingress_endpoints.clone_from(&oracle.clients.ingress_endpoints);
            connected.client.close();
            return None;
        }
        if let Some(consumers) = &mut connected.consumers {
            work = work.and(consumers.poll(oracle, rng, now)?);
        }
        if let Some(customer) = &mut connected.customer {
            work = work.and(customer.poll(oracle, now)?);
        }
        for reader in &mut connected.readers {
            work = work.and(reader.poll(oracle, rng, now)?);
        }
        if let Some(Sender { load, messages, .. }) = &mut connected.sender {
            work = work.and(load.submit(messages, oracle, rng, now));
        }
        Some(work)
    }

    /// Called when the client has failed. The next sender gets another identifier.
    fn on_disconnected(&mut self) {
        if let Some(client) = lock(&self.ids).take_if(|_| self.connection.is_none()) {
            lock(&self.oracle).on_client_killed(client.process);
        }
    }
}

impl Sender {
    fn poll(&mut self, oracle: &mut Oracle, now: Now) -> Result<Work, ExactlyOnceError> {
        let Self { load, messages, recipient, sessions_lost } = self;
        let mut work = messages.do_work(now)?;
        work.done += messages.poll_events(10, now, |event| match (event, &mut *recipient) {
            (ExactlyOnceEvent::Answer { number, payload }, _) => {
                load.on_answer(number, payload, oracle)
            }
            (ExactlyOnceEvent::Message { payload, .. }, Some(it)) => it.on_message(payload, oracle),
            _ => {}
        })?;
        if let Some(recipient) = recipient {
            work = work.and(recipient.do_work(messages.cluster_mut(), oracle, now));
        }
        oracle.totals.sessions_lost += messages.sessions_lost() - *sessions_lost;
        *sessions_lost = messages.sessions_lost();
        Ok(work)
    }
}

impl Agent for ClientProcess {
    fn name(&self) -> &'static str {
        // Reports show this name. It is the same text as the label of the random numbers in `new`.
        "party"
    }

    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        let Some(options) = self.connect_options.take() else { return Ok(()) };
        let (load, _, recipient) = self.register(Some(client_name(&self.ports)), now);
        let (access, reads) =
            ((&*self.config.ingress_endpoints, options), (self.sends_queries, self.consumes));
        self.connection = Some(Connection::new(access, (load, recipient), reads, &self.ports, now));
        // The streams of the other clients must differ from those of the connection.
        self.config.egress_stream_id += 1;
        Ok(())
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let mut connection_work = Work::NONE;
        if let Some(connection) = &mut self.connection {
            connection_work = connection.poll(&mut lock(&self.oracle), &mut self.rng, now)?;
            if !self.sends_queries && self.shop_id.is_none() {
                return Ok(connection_work);
            }
        }
        // After a failure the client connects again in 10 ms.
        let until = now.mono + Nanos::from_millis(10);
        let state = std::mem::replace(&mut self.state, ClientState::Disconnected { until });
        let (state, work) = match state {
            ClientState::Disconnected { until } if now.mono < until => {
                (ClientState::Disconnected { until }, Work::NONE.due(until))
            }
            ClientState::Disconnected { .. } => {
                let connecting = Client::connect(client_config(), &self.ports, now);
                (ClientState::Connecting(Box::new(connecting)), Work::done(1))
            }
            ClientState::Connecting(mut connecting) => match connecting.poll(now) {
                Ok(None) => {
                    let due = connecting.next_deadline();
                    (ClientState::Connecting(connecting), Work::NONE.due(due))
                }
                Ok(Some(client)) => {
                    (ClientState::Connected(self.connect(client, now)), Work::done(1))
                }
                Err(_) => (ClientState::Disconnected { until }, Work::done(1)),
            },
            ClientState::Connected(mut connected) => {
                if let Some(work) = self.poll(&mut connected, now) {
                    (ClientState::Connected(connected), work)
                } else {
                    self.on_disconnected();
                    (ClientState::Disconnected { until }, Work::done(1))
                }
            }
        };
        self.state = state;
        Ok(work.and(connection_work))
    }
}
