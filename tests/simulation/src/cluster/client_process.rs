//! A client process: an agent with a client of the driver and a client of the cluster. It sends
//! numbered messages, and passes the answers to the oracle, which checks them.

use std::sync::{Arc, Mutex};

use client::{Client, Connecting};
use cluster_client::{
    ClusterClient, Config, ExactlyOnce, ExactlyOnceError, ExactlyOnceEvent, ExactlyOnceOptions,
    FixedCredentials, SessionError, SubmitError,
};
use runtime::random::Rng;
use runtime::{Agent, Halt, Nanos, Now, Ports, Work};

use super::clients::AnswerTo;
use super::contents::LONGEST_MESSAGE;
use super::feed::Consumers;
use super::idempotency::KeyedRequest;
use super::node::client_config;
use super::oracle::{Oracle, Phase};
use super::plan::Plan;
use super::queries::Reader;
use super::reports::Recipient;
use super::shop::Customer;
use crate::lock;

/// Maximum number of unanswered messages of a client.
const WINDOW: usize = 16;

/// State of the connection to the driver. A disconnected client connects at the time `until`.
enum ClientState {
    Disconnected { until: Nanos },
    Connecting(Box<Connecting>),
    Connected(Box<ConnectedClient>),
}

/// A client that is connected to its driver.
struct ConnectedClient {
    /// Identifier in the oracle, which treats each connection to the driver as a client process of
    /// its own.
    process: i64,
    messages: ExactlyOnce,
    readers: Vec<Reader>,
    consumers: Option<Consumers>,
    customer: Option<Customer>,
    recipient: Option<Recipient>,
    /// Number of the next message, counted from 1.
    next_number: i64,
    /// When the next messages are submitted.
    next_submit: Nanos,
    /// Number of the first message that was submitted after faults had ended. The cluster counts as
    /// healed when enough of these fresh messages are answered.
    first_fresh_number: Option<i64>,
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
    /// Identifiers of the present connection. They are shared with the test, which needs them when
    /// it kills the process.
    ids: Arc<Mutex<Option<ClientIds>>>,
    /// Client name of the previous process, if this process uses it again.
    reused_name: Option<i64>,
}

impl ClientProcess {
    pub(super) fn new(
        plan: &Plan,
        (host, is_first): (usize, bool),
        (oracle, ids): (Arc<Mutex<Oracle>>, Arc<Mutex<Option<ClientIds>>>),
        reused_name: Option<i64>,
        ports: &Ports,
    ) -> Self {
        let config = Config {
            ingress_endpoints: plan.ingress_text(),
            ingress_channel: "aeron:udp?elastic=true".to_string(),
            egress_channel: format!("aeron:udp?endpoint={}:0|elastic=true", Plan::address(host)),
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
            oracle,
            state: ClientState::Disconnected { until: Nanos(0) },
            ids,
            reused_name,
        }
    }

    fn connect(&mut self, client: Client, now: Now) -> Box<ConnectedClient> {
        let readers = if self.sends_queries {
            Reader::connect_all((&self.config, self.secret), &client.handle(), &mut self.rng, now)
        } else {
            Vec::new()
        };
        let consumers = self
            .consumes
            .then(|| Consumers::connect((&self.config, self.secret), client.handle(), now));
        let customer = self.shop_id.map(|id| {
            let (access, oracle) = ((&self.config, self.secret), &mut lock(&self.oracle));
            Customer::connect(access, (id, client.handle()), oracle, now)
        });
        let credentials = Box::new(FixedCredentials(self.secret.to_vec()));
        let cluster = ClusterClient::connect(self.config.clone(), credentials, client, now);
        let process = self.rng.next_i64();
        let name = self.reused_name.take().unwrap_or(process);
        *lock(&self.ids) = Some(ClientIds { process, name });
        lock(&self.oracle).clients.register(process, name);
        let options = ExactlyOnceOptions { window: WINDOW, ..ExactlyOnceOptions::new(name) };
        Box::new(ConnectedClient {
            process,
            messages: ExactlyOnce::new(cluster, options),
            readers,
            consumers,
            customer,
            recipient: lock(&self.oracle).has_reports.then(|| Recipient::new(name)),
            next_number: 1,
            next_submit: now.mono,
            first_fresh_number: None,
            sessions_lost: 0,
        })
    }

    /// One pass of a connected client. Returns `None` if the client has failed, for example because
    /// it lost its driver.
    fn poll(&mut self, connected: &mut ConnectedClient, now: Now) -> Option<Work> {
        let result = connected.messages.do_work(now);
        let shared = Arc::clone(&self.oracle);
        let oracle = &mut *lock(&shared);
        let mut work = match result {
            Ok(work) => work,
            Err(ExactlyOnceError::Session(SessionError::Client(_))) => return None,
            Err(error) => {
                oracle.fail(format!("client {}: {error}", connected.process));
                return None;
            }
        };
        let (process, first_fresh_number) = (connected.process, connected.first_fresh_number);
        let recipient = &mut connected.recipient;
        let polled =
            connected.messages.poll_events(10, now, |event| match (event, &mut *recipient) {
                (ExactlyOnceEvent::Answer { number, payload }, _) => {
                    match oracle.clients.identify_answer((process, number)) {
                        AnswerTo::Message(number) => {
                            let is_fresh = first_fresh_number.is_some_and(|from| number >= from);
                            oracle.on_answered(process, number, is_fresh, payload);
                        }
                        AnswerTo::Keyed(request) => oracle.on_keyed_answered(request, payload),
                        AnswerTo::Nothing => oracle.fail(format!("I-49: two answers to {number}")),
                    }
                }
                (ExactlyOnceEvent::Message { payload, .. }, Some(it)) => {
                    it.on_message(payload, oracle)
                }
                _ => {}
            });
        if let Some(recipient) = recipient {
            work = work.and(recipient.do_work(connected.messages.cluster_mut(), oracle, now));
        }
        if let Some(consumers) = &mut connected.consumers {
            work = work.and(consumers.poll(oracle, &mut self.rng, now)?);
        }
        if let Some(customer) = &mut connected.customer {
            work = work.and(customer.poll(oracle, now)?);
        }
        for reader in &mut connected.readers {
            work = work.and(reader.poll(oracle, &mut self.rng, now)?);
        }
        match polled {
            Ok(count) => work = work.and(Work::done(count)),
            Err(error) => {
                oracle.fail(format!("client {process}: {error}"));
                return None;
            }
        }
        let lost = connected.messages.sessions_lost();
        oracle.totals.sessions_lost += lost - connected.sessions_lost;
        connected.sessions_lost = lost;
        Some(work.and(self.submit(connected, oracle, now)))
    }

    /// Submits the messages that are due, and sometimes a message above the length limit.
    fn submit(&mut self, connected: &mut ConnectedClient, oracle: &mut Oracle, now: Now) -> Work {
        if oracle.phase == Phase::Draining {
            return Work::NONE;
        }
        if oracle.phase == Phase::Recovery {
            connected.first_fresh_number.get_or_insert(connected.next_number);
        }
        let mut done = 0;
        let is_oversized_message_due =
            oracle.now < oracle.contents.oversized_messages_until && self.rng.chance(0.02);
        // The limit is known once the first session is open.
        if is_oversized_message_due && connected.messages.longest_message().is_some() {
            // Too long even for a log with term buffers of 128 KiB, which a member may get when the
            // test changes its options.
            let message = vec![7; 2 * LONGEST_MESSAGE + 100 + self.rng.below(20_000) as usize];
            let outcome = connected.messages.try_submit(&message);
            let is_refused = matches!(outcome, Err(SubmitError::MessageTooLong { .. }));
            // The client must refuse a message above the limit.
            if !is_refused {
                let length = message.len();
                oracle.fail(format!(
                    "client {}: {length} bytes were not refused as too long: {outcome:?}",
                    connected.process
                ));
            }
        }
        while now.mono >= connected.next_submit {
            let mean = 1_000_000 / self.rate;
            let pause = self.rng.below(2 * mean + 1).cast_signed();
            connected.next_submit = now.mono + Nanos::from_micros(pause);
            if oracle.keyed.is_some() && self.rng.chance(0.25) {
                let request = KeyedRequest::draw(oracle, &mut self.rng);
                if let Ok(number) = connected.messages.submit(&request.encode()) {
                    oracle.clients.on_keyed_submitted((connected.process, number), request);
                    done += 1;
                }
            }
            // Mostly one message, sometimes up to 12 at once.
            for _ in 0..if self.rng.chance(0.1) { 1 + self.rng.below(12) } else { 1 } {
                let number = connected.next_number;
                let content = oracle.next_content((connected.process, number));
                // Fails while the window is full. The next message then gets the same number.
                if connected.messages.submit(&content).is_ok() {
                    oracle.on_submitted(connected.process, number);
                    // The MTU is 1,408 bytes, so these messages take several fragments.
                    oracle.totals.fragmented += u64::from(content.len() > 1_408);
                    connected.next_number += 1;
                    done += 1;
                }
            }
        }
        Work::done(done).due(connected.next_submit)
    }

    /// Called when the client has failed. The next connection gets another identifier.
    fn on_disconnected(&mut self) {
        if let Some(client) = lock(&self.ids).take() {
            lock(&self.oracle).on_client_killed(client.process);
        }
    }
}

impl Agent for ClientProcess {
    fn name(&self) -> &'static str {
        // Reports show this name. It is the same text as the label of the random numbers in `new`.
        "party"
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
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
        Ok(work)
    }
}
