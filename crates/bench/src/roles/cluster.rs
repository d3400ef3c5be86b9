//! The roles of `coracle bench cluster`: members of a cluster that runs an echo service, and
//! clients.

mod fixed_rate;
mod rolling_restart;

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use cluster_client::{ClusterClient, EgressEvent, NoCredentials, OfferError};
use cluster_service::{Cluster, ClusterSessionId, ClusteredService, SnapshotWriter, Step};
use coracle::Node;
use node::{Members, Profile, Settings};
use os::thread::AgentThread;
use runtime::idle::Idle;
use runtime::invoker::Invoker;
use runtime::network::Network;
use runtime::{Nanos, Now};

use super::transport::start_driver;
use super::{FRAGMENT_LIMIT, Options, print_result, room_for_times, warm_up};
use crate::Failure;
use crate::latency;

pub(super) use fixed_rate::load_at_rate;
pub(super) use rolling_restart::{count_echoes, restartable_member};

/// How long a cluster may take to start.
const START_TIMEOUT: Nanos = Nanos::from_secs(60);
/// If no echo arrives for this long, the messages in flight count as lost, and the run fails.
const ECHO_TIMEOUT: Nanos = Nanos::from_secs(10);
/// How many sessions connect at a time. A thousand at once would wait too long for their driver.
const CONNECTING_MAX: usize = 16;
/// How often to check whether the leader was killed.
const KILL_CHECK_INTERVAL: Nanos = Nanos::from_millis(1);

/// The first service of a member sends each message back unchanged. Other services only read the
/// messages, so that the client gets one echo of each.
struct Echo {
    is_first: bool,
}

impl ClusteredService for Echo {
    fn on_snapshot(&mut self, _cluster: &mut Cluster<'_>, _message: &[u8]) {}

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        if let Some(session) = session.filter(|_| self.is_first) {
            // This should not fail, because the egress has room for all messages in flight. If it
            // fails, the client notices the missing echo.
            let _ = cluster.send(session, message);
        }
    }

    fn take_snapshot(
        &mut self,
        _cluster: &mut Cluster<'_>,
        _writer: &mut SnapshotWriter<'_>,
    ) -> Step {
        Step::Done
    }
}

pub(super) fn member(options: &Options) -> Result<(), Failure> {
    launch_member(options)?.wait()?;
    Err("the node ended".into())
}

fn launch_member(options: &Options) -> Result<Node, Failure> {
    let members = Members::Listed(options.text("members")?.to_string());
    let mut settings =
        Settings::new(options.text("directory")?, options.number("member")?, members);
    settings.aeron_directory = Some(options.text("dir")?.into());
    // With `idle=default` the node keeps its defaults, such as the profile `safe`. Otherwise the
    // node has the profile `aeron-defaults`, whose name in the code is `Reference`.
    if options.text("idle")? != "default" {
        settings.profile = Profile::Reference;
        settings.idle = options.text("idle")?.parse()?;
    }
    // Services without a name get the default one.
    settings.services = vec![String::new(); options.number("services")?];
    let mut config = settings.config()?;
    if settings.profile == Profile::Reference {
        // Like the members of Aeron, with which this one is compared.
        config.archive.storage.switch_off_protection();
        config.cluster.member.wal = false;
    }
    options.set_properties(|name, value| config.set(name, value))?;
    let mut services: Vec<Box<dyn ClusteredService>> = Vec::new();
    for index in 0..settings.services.len() {
        services.push(Box::new(Echo { is_first: index == 0 }));
    }
    Ok(Node::launch(config, services)?)
}

/// One or more sessions with the cluster, and the client's own driver.
struct Sessions {
    /// The driver, if it is stepped together with the client; `None` if it has its own thread.
    driver: Option<Invoker>,
    _thread: Option<AgentThread>,
    /// All sessions share one Aeron client, which the first session owns.
    clusters: Vec<ClusterClient>,
    /// For each session that has not begun to connect: its options, and a handle to the Aeron
    /// client.
    unstarted: Vec<(cluster_client::Config, client::Handle)>,
    /// Index in `clusters` of the session that sends the next message.
    next: usize,
    message: Vec<u8>,
    /// When each message in flight was sent. Used only if messages are too short to contain this
    /// time. Echoes arrive in the order of the messages.
    sent: VecDeque<Nanos>,
    idle: Idle,
    network: Arc<dyn Network>,
    /// Time by which the driver or the client has to be stepped again.
    due: Nanos,
}

impl Sessions {
    /// Starts the driver, on a thread of its own if `has_driver_thread` is set, and begins to
    /// connect to the cluster.
    fn start(options: &Options, has_driver_thread: bool) -> Result<Self, Failure> {
        let ports = os::ports(None)?;
        let (mut driver, mut thread) = (None, None);
        if has_driver_thread {
            thread = Some(start_driver(options)?);
        } else {
            let agents = driver::launch(options.driver_config()?, &ports, os::clock::now())?;
            driver = Some(Invoker::new(Box::new(agents.together())));
        }
        let client_config = options.client_config()?;
        let mut connecting = client::Client::connect(client_config, &ports, os::clock::now());
        let aeron_client = loop {
            let now = os::clock::now();
            let _ = driver.as_mut().map(|driver| driver.step(now));
            if let Some(aeron_client) = connecting.poll(now)? {
                break aeron_client;
            }
            std::thread::yield_now();
        };
        let mut config = cluster_client::Config {
            ingress_channel: options.text("ingress-channel")?.to_string(),
            ingress_endpoints: options.text("ingress")?.to_string(),
            egress_channel: options.text("egress")?.to_string(),
            message_timeout: START_TIMEOUT,
            ..cluster_client::Config::default()
        };
        options.set_properties(|name, value| config.set(name, value))?;
        let (message, count) = (options.message()?, options.number::<usize>("sessions")?);
        if count > 1 && message.len() < size_of::<Nanos>() {
            // Messages this short cannot contain their send times, so the queue `sent` keeps the
            // times. That works only with one session, because echoes of different sessions may
            // overtake each other.
            return Err("length: expected at least 8 bytes with several sessions".into());
        }
        let (now, handle) = (os::clock::now(), aeron_client.handle());
        let first =
            ClusterClient::connect(config.clone(), Box::new(NoCredentials), aeron_client, now);
        Ok(Self {
            driver,
            _thread: thread,
            clusters: vec![first],
            unstarted: vec![(config, handle); count.saturating_sub(1)],
            next: 0,
            message,
            sent: VecDeque::new(),
            idle: Idle::new(options.idle_strategy()?),
            network: ports.network,
            due: now.mono,
        })
    }

    /// Waits until all sessions are open, and checks that the cluster accepts a message of the
    /// configured length.
    fn open(&mut self) -> Result<(), Failure> {
        loop {
            let now = os::clock::now();
            let connecting = self.clusters.iter().filter(|it| !it.is_connected()).count();
            if connecting < CONNECTING_MAX
                && let Some((config, handle)) = self.unstarted.pop()
            {
                let credentials = Box::new(NoCredentials);
                self.clusters.push(ClusterClient::connect(config, credentials, handle, now));
            } else if connecting == 0 {
                break;
            }
            let done = self.step(now)?;
            self.idle(done, now);
        }
        let length = self.message.len();
        match self.clusters.first().and_then(ClusterClient::longest_message) {
            Some(limit) if length > limit => Err(format!(
                "length={length}: expected 0 to {limit} bytes, the limit of this cluster"
            )
            .into()),
            _ => Ok(()),
        }
    }

    /// Runs one pass of the client, and of the driver if it has no thread. Returns the amount of
    /// work done.
    fn step(&mut self, now: Now) -> Result<usize, Failure> {
        let (mut done, mut due) = (0, Nanos::MAX);
        if let Some(driver) = &mut self.driver {
            let work = driver.step(now);
            done += work.done;
            due = work.next_deadline;
            if let Some(halt) = driver.halted() {
                return Err(format!("driver: {halt:?}").into());
            }
        }
        for cluster in &mut self.clusters {
            let work = cluster.do_work(now)?;
            done += work.done;
            due = due.min(work.next_deadline);
        }
        self.due = due;
        Ok(done)
    }

    fn idle(&mut self, done: usize, now: Now) {
        let until_due = (self.due - now.mono).max(Nanos(0));
        os::thread::perform(self.idle.after(done, until_due), self.network.as_ref());
    }

    /// Calls `on_echo` with the send time of each echoed message. Returns the number of fragments
    /// read, including other events of the sessions.
    fn poll(&mut self, now: Now, mut on_echo: impl FnMut(Nanos)) -> usize {
        let Self { clusters, sent, .. } = self;
        let mut on_event = |event: EgressEvent<'_>| {
            let EgressEvent::Message { payload, .. } = event else { return };
            let timestamp =
                payload.first_chunk().map(|timestamp| Nanos(i64::from_le_bytes(*timestamp)));
            if let Some(at) = timestamp.or_else(|| sent.pop_front()) {
                on_echo(at);
            }
        };
        let mut fragments = 0;
        for cluster in clusters {
            fragments += cluster.poll(FRAGMENT_LIMIT, now, &mut on_event);
        }
        fragments
    }

    /// Sends a message in the next session. A message of at least 8 bytes begins with the time
    /// `at`. Returns false if the session does not accept a message yet.
    fn send(&mut self, at: Nanos) -> Result<bool, Failure> {
        let timestamp = self.message.first_chunk_mut();
        let has_timestamp = timestamp.map(|timestamp| *timestamp = at.0.to_le_bytes()).is_some();
        let current = self.next;
        self.next = if current + 1 < self.clusters.len() { current + 1 } else { 0 };
        match self.clusters[current].offer(&self.message) {
            Ok(()) => {
                if !has_timestamp {
                    self.sent.push_back(at);
                }
                Ok(true)
            }
            Err(
                OfferError::BackPressured | OfferError::NotConnected | OfferError::AwaitingLeader,
            ) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

/// A client that keeps `window` messages in flight.
struct Load {
    sessions: Sessions,
    window: usize,
    in_flight: usize,
    last_echo_at: Nanos,
    /// Times of the round trips in the last run, in nanoseconds. The capacity of this vector limits
    /// the length of a run.
    times: Vec<i64>,
}

impl Load {
    /// Sends and receives for `span`, or until `times` is full. Returns the time at the end.
    fn run(&mut self, span: Nanos) -> Result<Nanos, Failure> {
        let end = os::clock::now_mono() + span;
        self.times.clear();
        loop {
            let now = os::clock::now();
            // One pass can add a time for each message in flight.
            if now.mono >= end || self.times.len() + self.window > self.times.capacity() {
                return Ok(now.mono);
            }
            let done = self.pass(now)?;
            self.sessions.idle(done, now);
        }
    }

    fn pass(&mut self, now: Now) -> Result<usize, Failure> {
        let mut done = self.sessions.step(now)?;
        let times = &mut self.times;
        let before = times.len();
        // Reads the clock once for all echoes of this pass, and once for all its new messages.
        // Reading the clock takes as long as sending a message.
        let mut received_at = None;
        let on_echo = |sent| {
            let received_at = *received_at.get_or_insert_with(os::clock::now_mono);
            times.push((received_at - sent).0);
        };
        done += self.sessions.poll(now, on_echo);
        let echoes = self.times.len() - before;
        self.in_flight -= echoes;
        if echoes > 0 || self.in_flight == 0 {
            self.last_echo_at = now.mono;
        } else if now.mono - self.last_echo_at > ECHO_TIMEOUT {
            return Err(
                format!("no more echoes arrive: {} messages are lost", self.in_flight).into()
            );
        }
        if self.in_flight < self.window {
            let at = os::clock::now_mono();
            while self.in_flight < self.window && self.sessions.send(at)? {
                self.in_flight += 1;
                done += 1;
            }
        }
        Ok(done)
    }
}

/// Measures rate and latencies while the client keeps `window` messages in flight. Writes the
/// latencies to a file.
pub(super) fn load(options: &Options) -> Result<(), Failure> {
    let mut sessions = Sessions::start(options, false)?;
    sessions.open()?;
    let window = options.number("window")?;
    let times = room_for_times(options)?;
    let mut load =
        Load { sessions, window, in_flight: 0, last_echo_at: os::clock::now_mono(), times };
    warm_up(options, |span| load.run(span).map(|_| load.times.len() as u64))?;
    println!("MEASURING");
    let start = os::clock::now_mono();
    let end = load.run(options.duration("measure-ms")?)?;
    latency::write(Path::new(options.text("out")?), &load.times)?;
    let messages = load.times.len() as u64;
    print_result(messages, messages * load.sessions.message.len() as u64, end - start);
    Ok(())
}

/// Waits for a cluster that is not started yet, and reports the first echo with the line `ECHO`.
pub(super) fn first_echo(options: &Options) -> Result<(), Failure> {
    let mut sessions = Sessions::start(options, false)?;
    println!("READY");
    sessions.open()?;
    let (mut is_sent, mut is_echoed) = (false, false);
    while !is_echoed {
        let now = os::clock::now();
        sessions.step(now)?;
        sessions.poll(now, |_| is_echoed = true);
        is_sent = is_sent || sessions.send(os::clock::now_mono())?;
        sessions.idle(0, now);
    }
    println!("ECHO");
    // The parent has yet to read the CPU time of this process. So this process stays alive until
    // the parent kills it.
    os::thread::sleep(START_TIMEOUT);
    Ok(())
}

/// The client of [`outage`].
struct Outage {
    sessions: Sessions,
    interval: Nanos,
    next_send: Nanos,
    killed_at: Nanos,
    /// When the first echo arrived of a message that was sent after the kill.
    echoed_at: Option<Nanos>,
}

impl Outage {
    /// Sends and receives for `span`. Returns the number of echoes.
    fn run(&mut self, span: Nanos) -> Result<u64, Failure> {
        let (end, mut echoes) = (os::clock::now_mono() + span, 0);
        loop {
            let now = os::clock::now();
            let mut done = self.sessions.step(now)?;
            done += self.sessions.poll(now, |sent| {
                echoes += 1;
                if sent > self.killed_at && self.echoed_at.is_none() {
                    self.echoed_at = Some(os::clock::now_mono());
                }
            });
            while self.next_send <= now.mono {
                self.sessions.send(os::clock::now_mono())?;
                self.next_send = self.next_send + self.interval;
            }
            self.sessions.idle(done, now);
            if now.mono >= end {
                return Ok(echoes);
            }
        }
    }
}

/// Measures how long a cluster does not answer after its leader was killed.
///
/// Sends at a fixed rate, also while messages are lost. The parent kills the leader, and writes the
/// time of the kill to a file. The option `killed` is the path of this file. The outage ends with
/// the first echo of a message that was sent after the kill.
pub(super) fn outage(options: &Options) -> Result<(), Failure> {
    let mut sessions = Sessions::start(options, true)?;
    sessions.open()?;
    let interval = Nanos::from_micros(options.number::<u32>("interval-us")?.into());
    let next_send = os::clock::now_mono();
    let mut client =
        Outage { sessions, interval, next_send, killed_at: Nanos::MAX, echoed_at: None };
    warm_up(options, |span| client.run(span))?;
    println!("MEASURING");
    let leader = client.sessions.clusters.first().and_then(ClusterClient::leader_member_id);
    println!("LEADER {}", leader.ok_or("the cluster has no leader")?);
    let path = Path::new(options.text("killed")?);
    while client.echoed_at.is_none() {
        client.run(KILL_CHECK_INTERVAL)?;
        if client.killed_at == Nanos::MAX
            && let Ok(text) = std::fs::read_to_string(path)
        {
            client.killed_at = Nanos(text.parse()?);
        }
    }
    println!("OUTAGE {}", client.echoed_at.map_or(0, |at| (at - client.killed_at).0));
    // Keeps the process alive, as in `first_echo`.
    os::thread::sleep(START_TIMEOUT);
    Ok(())
}
