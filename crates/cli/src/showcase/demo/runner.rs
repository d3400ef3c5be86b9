//! Runs the demo: steps the client, reads the members' counters, and executes the actions of the
//! script.

use std::sync::atomic::{AtomicBool, Ordering};

use client::Client;
use cluster_client::{ClusterClient, Config, ExactlyOnce, ExactlyOnceOptions, NoCredentials};
use coracle::Driver;
use order_book::command::{COMMAND_LENGTH_MAX, Command};
use os::clock;
use os::thread::sleep;
use runtime::{Nanos, Now, Ports};

use super::directories::DemoDirectories;
use super::nodes::{HOST, Nodes, PORTS, ingress_endpoints};
use super::oracle::Oracle;
use super::pacer::Pacer;
use super::ports;
use super::report::Report;
use super::script::{Action, MEMBERS, Observation, Script, Stage};
use super::status::Status;
use super::view::{Progress, View};
use crate::Failure;
use crate::showcase::orders::source::Request;
use crate::terminal::output;

/// Maximum number of orders in the client's window: the oldest one without an answer and all later
/// ones.
const WINDOW: usize = 256;
/// Time until an unanswered order is sent again. A leader drops answers that it cannot send
/// immediately.
const RESEND_AFTER: Nanos = Nanos::from_millis(250);
/// Maximum number of answers that one pass processes.
const ANSWERS_MAX: usize = 256;
/// How often to read the members' counters. At the start, how often to check whether the client has
/// connected to its driver.
const STATUS_INTERVAL: Nanos = Nanos::from_millis(1);
/// How often to check whether the nodes still run.
const CHECK_INTERVAL: Nanos = Nanos::from_millis(50);
/// How long to sleep after a pass without any message.
const IDLE_SLEEP: Nanos = Nanos::from_micros(50);

/// The orders to send.
pub(crate) struct Input {
    /// Orders and cancels, as many as `pacer` schedules.
    pub(crate) requests: Box<dyn Iterator<Item = Request>>,
    /// Determines when each request is due.
    pub(crate) pacer: Pacer,
    /// Number of trades in the input file, and their volume in units of 1e-8; `None` for generated
    /// orders.
    pub(crate) trades_in_file: Option<(usize, i64)>,
}

/// A run of the demo. Fields are dropped in this order, so the client ends before its driver.
pub(crate) struct Demo {
    client: ExactlyOnce,
    _driver: Driver,
    nodes: Nodes,
    directories: DemoDirectories,
    input: Input,
    oracle: Oracle,
    script: Script,
    view: View,
    started: Nanos,
    members: [Option<Status>; MEMBERS],
    /// When to read the members' counters next.
    next_status: Nanos,
    /// When to check next whether the nodes still run.
    next_check: Nanos,
    /// Whether orders are sent before they are due: see [`Action::SendAhead`].
    is_sending_ahead: bool,
    /// Whether the leader has accepted the request for a snapshot.
    is_snapshot_requested: bool,
    /// The member that sent the answers of the last pass; `None` if there were none.
    answered_by: Option<usize>,
}

impl Demo {
    /// Finds ports, creates the directories, and starts the client's driver and the nodes.
    pub(crate) fn prepare(input: Input, keep: bool) -> Result<Self, Failure> {
        let started = clock::now().mono;
        let directories = DemoDirectories::create("demo", keep)?;
        let system = os::ports(None)?;
        let ports = ports::find(&*system.network, PORTS, system.seed)?;
        let (driver, client) = start_client(&directories, &system, &ports)?;
        let mut nodes = Nodes::new(std::env::current_exe()?, &directories, &ports);
        for id in 0..MEMBERS {
            nodes.start(id, &directories)?;
        }
        let mut view = View::new();
        if let Some(note) = directories.note() {
            view.log(Nanos(0), note);
        }
        let (first, last) = (ports.first().unwrap_or(&0), ports.last().unwrap_or(&0));
        let starting = format!("starting three nodes on this machine, ports {first} to {last}");
        view.log(Nanos(0), &starting);
        Ok(Self {
            client,
            _driver: driver,
            nodes,
            directories,
            oracle: Oracle::new(),
            script: Script::new(input.pacer.span(), started),
            input,
            view,
            started,
            members: [None; MEMBERS],
            next_status: started,
            next_check: started,
            is_sending_ahead: false,
            is_snapshot_requested: false,
            answered_by: None,
        })
    }

    /// Runs the script to its end or to a failure, and prints the report. Ends without a report if
    /// `stop` is set.
    pub(crate) fn run(mut self, stop: &AtomicBool) -> Result<(), Failure> {
        // Acquire: pairs with the store of the signal handler.
        let is_stopped = || stop.load(Ordering::Acquire);
        let mut failure = None;
        while self.script.stage() != Stage::Done && !is_stopped() && failure.is_none() {
            match self.pass(clock::now()) {
                Ok(true) => {}
                Ok(false) => sleep(IDLE_SLEEP),
                Err(error) => failure = Some(error.to_string()),
            }
        }
        self.view.erase();
        if is_stopped() {
            self.end();
            return Err("stopped by a signal before the end".into());
        }
        let report = Report {
            total: self.input.pacer.total(),
            totals: self.oracle.totals(),
            milestones: self.script.milestones(),
            latencies: self.oracle.latencies(),
            trades_in_file: self.input.trades_in_file,
            sessions_lost: self.client.sessions_lost(),
            failure,
        };
        let printed = output::print(format_args!("{}", report.text()));
        let has_passed = report.failure_reasons().is_empty();
        self.end();
        printed?;
        if has_passed { Ok(()) } else { Err("the demo has failed: see the report".into()) }
    }

    /// Closes the client's session and ends the nodes.
    fn end(self) {
        let mut nodes = self.nodes;
        self.client.into_cluster().close_transport();
        for id in nodes.end() {
            output::report_error(format_args!(
                "member {id} did not end after SIGTERM, and was killed"
            ));
        }
    }

    /// Runs one pass; returns whether anything was sent or received.
    fn pass(&mut self, now: Now) -> Result<bool, Failure> {
        let answers = self.poll(now)?;
        self.observe_nodes(now.mono)?;
        // Sends after polling, so that new orders replace the answered ones before the script
        // counts the orders in flight. The script kills the leader only if enough orders are in
        // flight.
        let sent = self.send(now)?;
        let observed = Observation {
            now: now.mono,
            members: &self.members,
            total: self.input.pacer.total(),
            sent: self.oracle.totals().sent,
            acknowledged: self.oracle.totals().acknowledged,
            in_flight: self.client.in_flight(),
            connected_to: self.connected_to(),
            answered_by: self.answered_by,
            is_snapshot_requested: self.is_snapshot_requested,
        };
        let stage = self.script.stage();
        if let Some(action) = self.script.step(&observed)? {
            self.execute(action, now.mono)?;
        }
        if self.script.stage() != stage {
            self.report_stage_end(stage, now.mono);
        }
        self.show(now.mono);
        Ok(answers + sent > 0)
    }

    /// The leader, if the client is connected to it.
    fn connected_to(&self) -> Option<usize> {
        let cluster = self.client.cluster();
        let leader = cluster.leader_member_id().filter(|_| cluster.is_connected())?;
        usize::try_from(leader).ok()
    }

    /// Checks the answers that have arrived. Returns the number of fragments read.
    fn poll(&mut self, now: Now) -> Result<usize, Failure> {
        let leader = self.connected_to();
        let is_before_kill = self.script.milestones().kill.is_none();
        let (oracle, mut answers) = (&mut self.oracle, 0);
        let polled = self.client.poll(ANSWERS_MAX, now, |number, payload| {
            oracle.on_answer(number, payload, now.mono, is_before_kill);
            answers += 1;
        })?;
        self.answered_by = leader.filter(|_| answers > 0);
        Ok(polled)
    }

    /// Sends the orders that are due, as far as the window allows. Returns the amount of work done.
    fn send(&mut self, now: Now) -> Result<usize, Failure> {
        let pacer = &self.input.pacer;
        let due = if self.is_sending_ahead { pacer.total() } else { pacer.due(now.mono) };
        let mut sent = 0;
        while self.oracle.totals().sent < due && self.client.waiting() < WINDOW {
            let Some(request) = self.input.requests.next() else { break };
            let mut buffer = [0; COMMAND_LENGTH_MAX];
            self.client.submit(to_command(&request).encode(&mut buffer))?;
            // An order that is sent ahead counts as due now.
            let due_at = pacer.due_at(self.oracle.totals().sent).min(now.mono);
            self.oracle.on_sent(&request, due_at);
            sent += 1;
        }
        let work = self.client.do_work(now)?;
        Ok(sent + work.done)
    }

    fn observe_nodes(&mut self, now: Nanos) -> Result<(), Failure> {
        if now >= self.next_status {
            self.next_status = now + STATUS_INTERVAL;
            self.members = std::array::from_fn(|id| self.nodes.status(id));
        }
        if now >= self.next_check {
            self.next_check = now + CHECK_INTERVAL;
            self.nodes.check()?;
        }
        Ok(())
    }

    fn execute(&mut self, action: Action, now: Nanos) -> Result<(), Failure> {
        match action {
            Action::Stream => self.input.pacer.start(now),
            Action::RequestSnapshot(id) => {
                self.is_snapshot_requested = self.nodes.request_snapshot(id)
            }
            Action::SendAhead => self.is_sending_ahead = true,
            Action::Kill(id) => {
                self.nodes.kill(id)?;
                self.members[id] = None;
                self.is_sending_ahead = false;
            }
            Action::Restart(id) => self.nodes.start(id, &self.directories)?,
        }
        Ok(())
    }

    /// Prints how a stage ended.
    fn report_stage_end(&mut self, ended: Stage, now: Nanos) {
        let milestones = *self.script.milestones();
        let killed = milestones.kill.map_or(0, |kill| kill.member);
        let text = match ended {
            Stage::Elect => {
                let leader = self.connected_to().unwrap_or(0);
                let term = self.members[leader].map_or(-1, |member| member.term);
                let total = self.input.pacer.total();
                format!("member {leader} leads term {term}: {total} orders and cancels to send")
            }
            Stage::RequestSnapshot => "the leader was asked for a snapshot".into(),
            Stage::Snapshot => "every member has taken a snapshot".into(),
            Stage::FillWindow => {
                let in_flight = milestones.kill.map_or(0, |kill| kill.in_flight);
                format!("killed member {killed}, the leader, with {in_flight} orders unanswered")
            }
            Stage::FailOver => {
                let at = milestones.kill.map_or(now, |kill| kill.at);
                let by = milestones.failover.map_or(0, |(by, _)| by);
                let took = (now - at).as_millis();
                format!("member {by} is the new leader: first answer {took} ms after the kill")
            }
            Stage::Down => format!("member {killed} is restarted"),
            Stage::CatchUp => {
                let position = milestones.recovery_position.unwrap_or(0);
                format!(
                    "member {killed} has caught up, from the snapshot at {position} and the log"
                )
            }
            Stage::Drain => "every order and cancel is acknowledged".into(),
            Stage::Stream | Stage::AfterSnapshot | Stage::Compare | Stage::Done => return,
        };
        self.view.log(now - self.started, &text);
    }

    fn show(&mut self, now: Nanos) {
        let elapsed = now - self.started;
        if !self.view.is_due(elapsed) {
            return;
        }
        self.view.show(&Progress {
            elapsed,
            stage: self.script.stage(),
            total: self.input.pacer.total(),
            sent: self.oracle.totals().sent,
            acknowledged: self.oracle.totals().acknowledged,
            processes: std::array::from_fn(|id| self.nodes.process_id(id)),
            members: self.members,
        });
    }
}

/// Starts a driver that only the client uses, connects the client to it, and begins to open the
/// client's session with the cluster.
fn start_client(
    directories: &DemoDirectories,
    system: &Ports,
    ports: &[u16],
) -> Result<(Driver, ExactlyOnce), Failure> {
    let directory = directories.driver("client");
    let mut options = driver::Config::default();
    options.directory.path.clone_from(&directory);
    options.set("aeron.term.buffer.length", "1m")?;
    options.set("aeron.counters.buffer.length", "1m")?;
    let driver = Driver::launch_on(options, system)?;
    let options = client::Config { directory, ..Default::default() };
    let mut connecting = Client::connect(options, system, clock::now());
    let client = loop {
        match connecting.poll(clock::now())? {
            Some(client) => break client,
            None => sleep(STATUS_INTERVAL),
        }
    };
    let config = Config {
        ingress_endpoints: ingress_endpoints(ports),
        egress_channel: format!("aeron:udp?endpoint={HOST}:0"),
        ..Config::default()
    };
    let cluster = ClusterClient::connect(config, Box::new(NoCredentials), client, clock::now());
    // The service recognizes the client by this number. It is random, so that no other client has
    // the same one.
    let name = system.seed.cast_signed();
    let options = ExactlyOnceOptions {
        window: WINDOW,
        resend_after: RESEND_AFTER,
        ..ExactlyOnceOptions::new(name)
    };
    Ok((driver, ExactlyOnce::new(cluster, options)))
}

fn to_command(request: &Request) -> Command {
    match *request {
        Request::Place { id, side, price, amount } => Command::Place { id, side, price, amount },
        Request::Cancel { id } => Command::Cancel { id },
    }
}
