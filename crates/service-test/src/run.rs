//! One run: executes a plan on the simulated cluster, and then checks the cluster's log. A plan is
//! a list of client messages and faults. The checks include *experiments*: new instances of the
//! service execute the log again, each under one changed condition. Each of them is compared with
//! an instance that ran under unchanged conditions.
//!
//! Faults come one at a time, while messages are in flight. Before the next fault, all members must
//! have caught up. So the cluster survives every plan, even if steps are removed to minimise a
//! failure.

use std::sync::Arc;

use cluster::control::{REQUEST, RESULT, Request, last_reply};
use cluster_service::trace::{LogEvent, Payload};
use runtime::Nanos;
use runtime::random::Rng;

use crate::answers;
use crate::experiments::{Baseline, Experiment};
use crate::lock;
use crate::nodes::Nodes;
use crate::panics;
use crate::plan::{Action, Fault, PlanStep};
use crate::problem::{FailureKind, Problem};
use crate::report::Summary;
use crate::reviser::Reviser;
use crate::setup::Setup;

/// Simulated time within which the cluster has to recover from a fault, or to answer a request.
const RECOVERY_TIMEOUT: Nanos = Nanos::from_secs(30);
/// Simulated time between two checks of the cluster while the run waits.
const POLL_INTERVAL: Nanos = Nanos::from_millis(10);
const SWITCH_ATTEMPTS: usize = 20;

/// Runs a plan. With `waits_for_clock`, also runs [`Experiment::LaterWallClock`], which first waits
/// for the next second of the wall clock.
pub(crate) fn run(
    setup: &Arc<Setup>,
    seed: u64,
    plan: &[PlanStep],
    waits_for_clock: bool,
) -> Result<Summary, Problem> {
    let nodes = Nodes::new(setup, seed)?;
    let mut run = Run { nodes, fault: FaultPhase::None, summary: Summary::default() };
    let cluster_result = run.execute(plan, setup.idle_time);
    let mut summary = run.summary;
    let history = &mut *lock(&run.nodes.history);
    // Runs the experiments before it reports a problem from `cluster_result`, because they can
    // identify the cause of that problem.
    let baseline = Baseline::new(&history.log, &history.comparer)?;
    let until_next_second_ns =
        Nanos::from_secs(1).0 - os::clock::now().epoch.0 % Nanos::from_secs(1).0;
    let next_second = os::clock::now().mono + Nanos(until_next_second_ns) + Nanos::from_millis(1);
    baseline.run_all(&mut history.comparer, setup.is_exactly_once)?;
    if waits_for_clock
        || cluster_result.as_ref().is_err_and(|it| it.kind == FailureKind::Nondeterministic)
    {
        os::thread::sleep((next_second - os::clock::now().mono).max(Nanos(0)));
        baseline.run(Experiment::LaterWallClock, &mut history.comparer)?;
    }
    summary.answers_compared = answers::check(setup, &baseline, history.comparer.formatter())?;
    cluster_result?;
    let reports = std::mem::take(&mut lock(&run.nodes.mailboxes)[0].reports);
    if let Some(last) = &baseline.last {
        let result = panics::catch(|| {
            setup.consumer.iter().for_each(|it| (it.check)(&*last.service, &reports));
            setup.feed_check.iter().for_each(|check| check(&*last.service, &history.emitted()));
            setup.end_checks.iter().for_each(|check| check(&*last.service, history));
        });
        result.map_err(|panic| {
            Problem::new(
                FailureKind::Invariant,
                "reports, events or queries fail the check of the test",
            )
            .with_lines("the check", vec![panic])
        })?;
    }
    (summary.queries, summary.reports) = (history.query_count, reports.len() as u64);
    let count = |is_counted: fn(&LogEvent) -> bool| {
        history.log.iter().filter(|entry| is_counted(&entry.event)).count() as u64
    };
    summary.seeds = 1;
    summary.events = history.log.len() as u64;
    summary.messages = count(|event| matches!(event, LogEvent::Message(Some(_), _)));
    summary.timers = count(|event| matches!(event, LogEvent::Timer(_)));
    summary.elections = count(|event| matches!(event, LogEvent::NewTerm(_)));
    summary.starts_from_snapshots = history.restore_count;
    summary.has_unstable_snapshots = history.comparer.has_unstable_snapshots;
    summary.simulated_time = run.nodes.world.elapsed();
    Ok(summary)
}

struct Run {
    nodes: Nodes,
    fault: FaultPhase,
    summary: Summary,
}

/// The phase of the current fault. `at` and `until` are in simulated time.
enum FaultPhase {
    None,
    Scheduled { at: Nanos, fault: Fault, leader: usize, rng: Rng },
    Active { until: Nanos },
}

impl Run {
    fn execute(&mut self, plan: &[PlanStep], idle_time: Nanos) -> Result<(), Problem> {
        self.await_recovery()?;
        if let first @ [_, ..] = &self.nodes.setup.first_messages[..] {
            lock(&self.nodes.mailboxes)[0].unsent.extend(first.iter().cloned());
            self.await_recovery()?;
        }
        let (setup, history) = (Arc::clone(&self.nodes.setup), Arc::clone(&self.nodes.history));
        let mut reviser = Reviser::default();
        for step in plan {
            self.advance(step.delay)?;
            match &step.action {
                Action::Send { client, payload } => {
                    let message = reviser.revise(
                        setup.command_revision.as_ref(),
                        payload,
                        &lock(&history),
                    )?;
                    lock(&self.nodes.mailboxes)[*client].unsent.push_back(message);
                }
                Action::Query(query) => {
                    let query =
                        reviser.revise(setup.query_revision.as_ref(), query, &lock(&history))?;
                    lock(&self.nodes.mailboxes)[0].queries.push(query);
                }
                Action::Install { member, is_new } => self.install(*member, *is_new)?,
                Action::Inject(fault) => {
                    let leader = self.await_recovery()?;
                    let mut rng = self.nodes.world.rng(&format!("step {}", step.number));
                    // Delays the fault, so that the next messages are in flight when it begins.
                    let delay = Nanos::from_micros(rng.below(10_000).cast_signed());
                    let at = self.nodes.world.elapsed() + delay;
                    self.fault = FaultPhase::Scheduled { at, fault: *fault, leader, rng };
                }
            }
        }
        self.await_recovery()?;
        self.advance(idle_time)?;
        self.await_recovery().map(drop)
    }

    /// Changes the program of a member. Then a switch must succeed if and only if all are new.
    fn install(&mut self, member: usize, is_new: bool) -> Result<(), Problem> {
        self.await_recovery()?;
        self.nodes.install(member, is_new)?;
        let rules = self.nodes.setup.upgrade.as_ref().map_or(0, |it| it.1);
        let (is_due, mut result) = (self.nodes.upgraded.iter().all(|it| *it), None);
        for _ in 0..SWITCH_ATTEMPTS {
            let leader = self.await_recovery()?;
            let [request, reply] =
                [REQUEST, RESULT].map(|it| self.nodes.counter(leader, it.type_id));
            let Some((mut request, reply)) = request.zip(reply) else { break };
            request.set_release(Request::Switch(rules.cast_signed()).word());
            self.advance(Nanos::from_millis(100))?;
            result = last_reply(request.get(), reply.get()).map(|it| it.map(drop));
            match (&result, is_due) {
                (Some(Ok(())), true) | (Some(Err(_)), false) => {
                    self.summary.switches += u64::from(is_due);
                    return Ok(());
                }
                (Some(Ok(())), false) => break,
                _ => {}
            }
        }
        let state = format!("has the new program: {:?}", self.nodes.upgraded);
        let headline = format!("a switch to rules {rules} has the result {result:?}");
        Err(Problem::new(FailureKind::Cluster, headline)
            .with_lines("each member", vec![state])
            .with_advice("Check that the new program has higher RULES than the old one."))
    }

    /// Runs the world for `span`, and begins and ends the fault when that is due.
    fn advance(&mut self, span: Nanos) -> Result<(), Problem> {
        let end = self.nodes.world.elapsed() + span;
        loop {
            let now = self.nodes.world.elapsed();
            let due = match &mut self.fault {
                FaultPhase::Scheduled { at, fault, leader, rng } if *at <= now => {
                    let until = now + self.nodes.inject(*fault, *leader, rng);
                    self.summary.faults += 1;
                    self.fault = FaultPhase::Active { until };
                    until
                }
                FaultPhase::Active { until } if *until <= now => {
                    self.fault = FaultPhase::None;
                    self.nodes.heal()?;
                    end
                }
                FaultPhase::Scheduled { at: due, .. } | FaultPhase::Active { until: due } => *due,
                FaultPhase::None => end,
            };
            self.nodes.world.run_for(due.min(end) - now);
            self.check()?;
            if self.nodes.world.elapsed() >= end {
                return Ok(());
            }
        }
    }

    fn check(&self) -> Result<(), Problem> {
        let client_problem =
            || lock(&self.nodes.mailboxes).iter().find_map(|it| it.problem.clone());
        lock(&self.nodes.history).problem.clone().or_else(client_problem).map_or(Ok(()), Err)
    }

    /// Waits until the fault is over, the clients have nothing more to do, and all members have
    /// caught up. Returns the leader.
    fn await_recovery(&mut self) -> Result<usize, Problem> {
        while !matches!(self.fault, FaultPhase::None) {
            self.advance(POLL_INTERVAL)?;
        }
        let deadline = self.nodes.world.elapsed() + RECOVERY_TIMEOUT;
        // The log may grow without end, for example by timers, so members need not reach its end.
        // They only have to reach `target`: the length that the log had when the clients became
        // idle.
        let mut target = None;
        while self.nodes.world.elapsed() < deadline {
            if self.are_clients_idle() {
                let length = *target.get_or_insert_with(|| lock(&self.nodes.history).log.len());
                if let Some(leader) = self.settled_leader(length) {
                    return Ok(leader);
                }
            }
            self.advance(POLL_INTERVAL)?;
            self.nodes.supervise()?;
        }
        Err(self.timeout_problem())
    }

    fn are_clients_idle(&self) -> bool {
        let mailboxes = lock(&self.nodes.mailboxes);
        let has_connected = |index: usize| mailboxes[index].is_connected;
        // The clients have started once all are connected. This may never happen if the service
        // closes sessions at once, so it is also enough that the log has more entries than there
        // are clients.
        let has_started = (0..mailboxes.len()).all(has_connected)
            || lock(&self.nodes.history).log.len() > mailboxes.len();
        let is_reading = mailboxes[0].awaits_queries
            || !mailboxes[0].queries.is_empty()
            || lock(&self.nodes.history).has_reports();
        has_started
            && !is_reading
            && mailboxes.iter().all(|it| it.unsent.is_empty() && it.unanswered.is_none())
    }

    /// Returns the leader if no other member acts as leader, and every member has executed at least
    /// `length` entries.
    fn settled_leader(&self, length: usize) -> Option<usize> {
        let history = lock(&self.nodes.history);
        let leader = history.leader?;
        let mut members = history.members.iter().enumerate();
        let is_settled = members.all(|(member, progress)| {
            progress.is_some_and(|it| it.executed >= length && it.is_leader == (member == leader))
        });
        is_settled.then_some(leader)
    }

    fn timeout_problem(&self) -> Problem {
        let history = lock(&self.nodes.history);
        let seconds = RECOVERY_TIMEOUT.as_millis() / 1_000;
        let unanswered = lock(&self.nodes.mailboxes).iter().find_map(|it| it.unanswered.clone());
        let are_all_running =
            history.members.iter().all(Option::is_some) && self.nodes.last_halt.is_none();
        if let Some(request) = unanswered.filter(|_| are_all_running) {
            let request = Payload::Request(&request).text(history.comparer.formatter());
            let advice = match history.last_too_long_error {
                Some(error) => format!("Sending failed: {error}. See Simulation::term_length."),
                None => "With exactly_once, the service must pass each message to \
                         Deduplication::admit. It must send the bytes of Admission::Reply, and \
                         those that Deduplication::answer returns."
                    .to_string(),
            };
            return Problem::new(FailureKind::WrongAnswer, "a request is never answered")
                .with_lines(
                    "a client",
                    vec![format!("has waited {seconds} s for the answer to {request}")],
                )
                .with_advice(advice);
        }
        let headline = format!("the cluster has not recovered after {seconds} s of simulated time");
        let mut lines = vec![format!("has {} events, {:?}", history.log.len(), history.members)];
        lines.extend(self.nodes.last_halt.clone());
        Problem::new(FailureKind::Cluster, headline).with_lines("the cluster", lines).with_advice(
            "If no option of the test explains this, it is a bug in Coracle. Please report it.",
        )
    }
}
