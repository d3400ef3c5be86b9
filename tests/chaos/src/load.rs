//! The clients of the cluster. They send commands to an order book, or messages of every length to
//! an echo service, and check every answer.

use std::path::Path;

use client::Client;
use cluster_client::{ClusterClient, Config, ExactlyOnce, ExactlyOnceOptions, NoCredentials};
use coracle::Driver;
use order_book::command::COMMAND_LENGTH_MAX;
use os::clock;
use runtime::{Nanos, Now, Ports};

use crate::echoes::EchoWorkload;
use crate::network::CLIENT_ADDRESS;
use crate::nodes::Service;
use crate::orders::OrderWorkload;

/// Number of clients, each with its own session.
const CLIENTS: u64 = 3;
/// Maximum number of unanswered messages of a client.
const WINDOW: usize = 64;
/// Maximum number of commands that a client sends in a second.
const COMMAND_RATE: i64 = 700;
/// Maximum number of echo messages that a client sends in a second. With their average length of 11
/// KB this is about 2 MB per second.
const ECHO_RATE: i64 = 200;
/// Maximum number of messages that a client sends in a second to [`Service::DelayedEcho`]. The load
/// is light, so that waits are caused by faults and not by a lack of CPU time.
const LIGHT_RATE: i64 = 10;
/// Length of the term buffers of nodes and clients, in bytes.
const TERM_LENGTH: i32 = 1 << 20;
/// Longest message in bytes: an eighth of a term buffer, less 32 bytes for the session header and
/// 40 for the header with the message number.
const LENGTH_MAX: usize = (1 << 20) / 8 - 32 - 40;
/// Maximum number of answers that a client handles in one pass.
const ANSWERS_MAX: usize = 256;

/// The messages of a client, and their expected answers.
enum Workload {
    Orders(OrderWorkload),
    Echoes(EchoWorkload),
}

/// A client with a session of its own.
struct LoadClient {
    client: ExactlyOnce,
    workload: Workload,
    /// Maximum number of messages in a second.
    rate: i64,
    /// When to send the next message.
    next_send: Nanos,
}

/// All clients, on one driver.
pub(crate) struct Load {
    clients: Vec<LoadClient>,
    _driver: Driver,
    /// Whether clients send new messages.
    pub(crate) is_sending: bool,
    /// Number of messages that were answered correctly.
    pub(crate) acknowledged: u64,
    /// Time of the last answer.
    pub(crate) last_answer: Nanos,
    /// The longest time in which no client got an answer.
    pub(crate) longest_answer_gap: Nanos,
}

impl Load {
    /// Starts a driver and connects the clients to it.
    ///
    /// # Errors
    /// The driver or a client could not start.
    pub(crate) fn start(
        directory: &Path,
        ports: &Ports,
        endpoints: &str,
        service: Service,
    ) -> Result<Self, String> {
        let mut options = driver::Config::at(directory);
        options.terms.term_length = TERM_LENGTH;
        options.terms.ipc_term_length = TERM_LENGTH;
        let driver = Driver::launch_on(options, ports).map_err(|error| error.to_string())?;
        let start_client = |client| LoadClient::start(client, directory, ports, endpoints, service);
        Ok(Self {
            clients: (0..CLIENTS).map(start_client).collect::<Result<_, _>>()?,
            _driver: driver,
            is_sending: true,
            acknowledged: 0,
            last_answer: clock::now().mono,
            longest_answer_gap: Nanos(0),
        })
    }

    /// Number of sessions that clients lost. A client then opens a new session and sends its
    /// unanswered messages again.
    pub(crate) fn sessions_lost(&self) -> u64 {
        self.clients.iter().map(|client| client.client.sessions_lost()).sum()
    }

    /// For each client, counts the messages from the oldest unanswered one to the latest. Returns
    /// the sum for all clients; 0 if all messages are answered.
    pub(crate) fn unanswered(&self) -> usize {
        let unanswered = |client: &LoadClient| match &client.workload {
            Workload::Orders(orders) => orders.unanswered(),
            Workload::Echoes(echoes) => echoes.unanswered(),
        };
        self.clients.iter().map(unanswered).sum()
    }

    /// Steps all clients once; returns whether anything was sent or received.
    ///
    /// # Errors
    /// An answer is wrong or was not expected, or a client failed.
    pub(crate) fn step(&mut self, now: Now) -> Result<bool, String> {
        let (mut answered, mut sent) = (0, false);
        for (number, client) in self.clients.iter_mut().enumerate() {
            let with_client_number = |cause| format!("client {number}: {cause}");
            answered += client.check_answers(now).map_err(with_client_number)?;
            sent |= client.send(self.is_sending, now).map_err(with_client_number)?;
        }
        if answered > 0 {
            self.acknowledged += answered;
            self.longest_answer_gap = self.longest_answer_gap.max(now.mono - self.last_answer);
            self.last_answer = now.mono;
        }
        Ok(sent || answered > 0)
    }
}

impl LoadClient {
    fn start(
        number: u64,
        directory: &Path,
        ports: &Ports,
        endpoints: &str,
        service: Service,
    ) -> Result<Self, String> {
        let options =
            client::Config { directory: directory.to_path_buf(), ..client::Config::default() };
        let mut connecting = Client::connect(options, ports, clock::now());
        let client = loop {
            match connecting.poll(clock::now()).map_err(|error| error.to_string())? {
                Some(client) => break client,
                None => os::thread::sleep(Nanos::from_millis(1)),
            }
        };
        let config = Config {
            ingress_endpoints: endpoints.to_string(),
            egress_channel: format!("aeron:udp?endpoint={CLIENT_ADDRESS}:0"),
            ..Config::default()
        };
        let now = clock::now();
        let cluster = ClusterClient::connect(config, Box::new(NoCredentials), client, now);
        // The name by which the cluster recognises a client in a new session. No two clients may
        // have the same one.
        let name = ports.seed.wrapping_add(number).cast_signed();
        let options = ExactlyOnceOptions {
            window: WINDOW,
            resend_after: Nanos::from_millis(500),
            ..ExactlyOnceOptions::new(name)
        };
        Ok(Self {
            client: ExactlyOnce::new(cluster, options),
            workload: match service {
                Service::OrderBook => Workload::Orders(OrderWorkload::new(number, ports.seed)),
                Service::Echo | Service::DelayedEcho => {
                    Workload::Echoes(EchoWorkload::new(number, ports.seed))
                }
            },
            rate: match service {
                Service::OrderBook => COMMAND_RATE,
                Service::Echo => ECHO_RATE,
                Service::DelayedEcho => LIGHT_RATE,
            },
            next_send: now.mono,
        })
    }

    /// Checks the answers that have arrived; returns their number.
    fn check_answers(&mut self, now: Now) -> Result<u64, String> {
        let Self { client, workload, .. } = self;
        let (mut wrong_answer, mut answered) = (None, 0);
        let polled = client.poll(ANSWERS_MAX, now, |number, payload| {
            let checked = match workload {
                Workload::Orders(orders) => orders.check_answer(number, payload),
                Workload::Echoes(echoes) => echoes.check_answer(number, payload),
            };
            match checked {
                Ok(()) => answered += 1,
                Err(cause) => wrong_answer = Some(cause),
            }
        });
        polled.map_err(|error| error.to_string())?;
        wrong_answer
            .map_or(Ok(answered), |wrong_answer| Err(format!("wrong answer: {wrong_answer}")))
    }

    /// Creates the messages that are due, if `is_sending` is set, and steps the client. Returns
    /// whether there was anything to do.
    fn send(&mut self, is_sending: bool, now: Now) -> Result<bool, String> {
        let mut sent = false;
        while is_sending && self.next_send <= now.mono && self.client.waiting() < WINDOW {
            let submitted = match &mut self.workload {
                Workload::Orders(orders) => {
                    let mut buffer = [0; COMMAND_LENGTH_MAX];
                    let command = orders.next_command();
                    self.client.submit(command.encode(&mut buffer))
                }
                Workload::Echoes(echoes) => self.client.submit(echoes.next_message(LENGTH_MAX)),
            };
            submitted.map_err(|error| error.to_string())?;
            // A client that could not send for a while does not catch up: it skips all but about 10
            // of the overdue messages.
            let interval = Nanos::from_secs(1).0 / self.rate;
            self.next_send = Nanos((self.next_send.0 + interval).max(now.mono.0 - 10 * interval));
            sent = true;
        }
        let work = self.client.do_work(now).map_err(|error| error.to_string())?;
        Ok(sent || work.done > 0)
    }
}
