//! Runs the demo: steps the client, reads the members' counters, and executes the actions of the
//! script.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use connection::{DriverChoice, block_on};
use os::clock;
use os::thread::sleep;
use runtime::{Nanos, Now};

use super::clients::{Clients, WINDOW};
use super::directories::DemoDirectories;
use super::nodes::{Nodes, PORTS, ingress_endpoints};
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

/// How often to read the members' counters.
const STATUS_INTERVAL: Nanos = Nanos::from_millis(1);
/// How often to check whether the nodes still run.
const CHECK_INTERVAL: Nanos = Nanos::from_millis(50);
/// How long to sleep after a pass without any message.
const IDLE_SLEEP: Nanos = Nanos::from_micros(50);

type Connecting = Pin<Box<dyn Future<Output = Result<Clients, Failure>>>>;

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

/// A run of the demo. Fields are dropped in this order, so the clients end before the nodes.
pub(crate) struct Demo {
    connecting: Option<Connecting>,
    clients: Option<Clients>,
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
    /// Finds ports, creates the directories, and starts the nodes.
    pub(crate) fn prepare(input: Input, keep: bool) -> Result<Self, Failure> {
        let started = clock::now().mono;
        let directories = DemoDirectories::create("demo", keep)?;
        let system = os::ports(None)?;
        let ports = ports::find(&*system.network, PORTS, system.seed)?;
        let driver = DriverChoice::EmbeddedIn(directories.driver("clients"));
        std::fs::create_dir_all(directories.driver("clients"))?;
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
            connecting: Some(Box::pin(Clients::connect(ingress_endpoints(&ports), driver))),
            clients: None,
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
        if let (Stage::Done, Some(clients)) = (self.script.stage(), &mut self.clients) {
            failure = clients.finish(|it| self.oracle.has_book(it)).err().map(|it| it.to_string());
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
            sessions_lost: self.clients.as_ref().map_or(0, |it| it.sessions_lost),
            market_data: self.clients.as_ref().map(Clients::market_data).unwrap_or_default(),
            failure,
        };
        let printed = output::print(format_args!("{}", report.text()));
        let has_passed = report.failure_reasons().is_empty();
        self.end();
        printed?;
        if has_passed { Ok(()) } else { Err("the demo has failed: see the report".into()) }
    }

    /// Closes the connections and ends the nodes.
    fn end(self) {
        let mut nodes = self.nodes;
        drop((self.connecting, self.clients));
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
            in_flight: self.oracle.totals().missing() as usize,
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
        self.clients.as_ref()?.leader()
    }

    /// Checks the answers and the market data that have arrived. Returns the number of answers.
    fn poll(&mut self, now: Now) -> Result<usize, Failure> {
        let connected =
            self.connecting.as_mut().and_then(|it| block_on(Pin::new(it), Duration::ZERO));
        if let Some(clients) = connected {
            (self.connecting, self.clients) = (None, Some(clients?));
        }
        let Some(clients) = &mut self.clients else { return Ok(0) };
        let (is_before_kill, mut count) = (self.script.milestones().kill.is_none(), 0);
        while let Some((number, answer)) = clients.receive()? {
            self.oracle.on_answer(number.cast_signed(), answer, now.mono, is_before_kill);
            count += 1;
        }
        self.answered_by = clients.leader().filter(|_| count > 0);
        clients.follow_market(Duration::ZERO)?;
        Ok(count)
    }

    /// Sends the orders that are due, as far as the window allows. Returns their number.
    fn send(&mut self, now: Now) -> Result<usize, Failure> {
        let (pacer, Some(clients)) = (&self.input.pacer, &self.clients) else { return Ok(0) };
        let due = if self.is_sending_ahead { pacer.total() } else { pacer.due(now.mono) };
        let mut sent = 0;
        while self.oracle.totals().sent < due && self.oracle.totals().missing() < WINDOW as u64 {
            let Some(request) = self.input.requests.next() else { break };
            clients.send(&request)?;
            // An order that is sent ahead counts as due now.
            let due_at = pacer.due_at(self.oracle.totals().sent).min(now.mono);
            self.oracle.on_sent(&request, due_at);
            sent += 1;
        }
        Ok(sent)
    }

    fn observe_nodes(&mut self, now: Nanos) -> Result<(), Failure> {
        if now >= self.next_status {
            self.next_status = now + STATUS_INTERVAL;
            self.members = std::array::from_fn(|id| self.nodes.status(id));
            for (id, status) in self.members.iter_mut().enumerate() {
                if let Some((status, clients)) = status.as_mut().zip(self.clients.as_mut()) {
                    status.book = clients.book_of(id, now)?;
                }
            }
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
                self.clients.iter_mut().for_each(|it| it.forget(id));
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
