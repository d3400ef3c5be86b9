//! [`WatchedCluster`]: a cluster with probes and readers of its health, and the course of one
//! lasting fault on it.

use std::rc::Rc;

use os::clock;
use runtime::Nanos;
use runtime::random::Rng;

use super::checker::{CLIENTS, Checker, Condition, Observation, Rule, Violation};
use super::fault::{Fault, Kind};
use super::health::{Answer, HealthReader};
use super::probe::Probe;
use super::seconds;
use crate::network::Network;
use crate::nodes::Setup;
use crate::world::{RECOVERY_MAX, World};

/// How long the leader must have led before a fault begins. Earlier faults would otherwise lengthen
/// its limits: see docs/internals/progress.md, "The brake".
const LEADER_AGE_MIN: Nanos = Nanos::from_secs(6);

/// A wait below this time shows that a client is served.
const SHORT_WAIT: Nanos = Nanos::from_millis(500);
/// A cluster has dealt with a fault when all waits have been short for this time.
const CALM_TIME: Nanos = Nanos::from_millis(700);

/// The result of one fault.
pub(super) struct Outcome {
    /// The longest wait of each of [`CLIENTS`].
    pub(super) longest_waits: [Nanos; 2],
    /// Whether a client was still waiting when its time was over.
    pub(super) is_outage: bool,
    /// The report of the failed checks. Its first line is a summary. If it is set, the cluster must
    /// not be used again.
    pub(super) failure: Option<String>,
}

/// The order of the fields matters when it is dropped: the clients end before the nodes.
pub(super) struct WatchedCluster {
    /// In the order of [`CLIENTS`].
    pub(super) probes: [Probe; 2],
    readers: Vec<HealthReader>,
    pub(super) world: World,
}

impl WatchedCluster {
    /// Starts a cluster, and waits until all members are ready and all clients are served.
    ///
    /// # Errors
    /// The cluster does not start.
    pub(super) fn start(network: Rc<Network>, setup: &Setup) -> Result<Self, String> {
        let world = World::start(network, setup)?;
        let readers = world.nodes.ids().map(HealthReader::start).collect::<Result<_, _>>();
        let readers = readers.map_err(|error| error.to_string())?;
        let now = clock::now().mono;
        let probes = [true, false].map(|stays| Probe::new(setup.endpoints(), stays, now));
        let mut cluster = Self { probes, readers, world };
        cluster
            .recover()
            .map_err(|cause| format!("at the start: {cause}{}", cluster.describe()))?;
        Ok(cluster)
    }

    /// Steps all clients once. `fault` is the fault that is in effect.
    ///
    /// # Errors
    /// A request has failed, or an error of [`World::step`].
    pub(super) fn step(&mut self, fault: Option<&Fault>) -> Result<Observation, String> {
        self.world.step()?;
        let (now, leader) = (clock::now().mono, self.world.current_leader());
        // The waits are read first, so that they include the last step before an answer.
        let waits = self.probes.each_ref().map(|probe| probe.wait(now).unwrap_or(Nanos(0)));
        for (probe, name) in self.probes.iter_mut().zip(CLIENTS) {
            probe.step(now).map_err(|cause| format!("{name}: {cause}"))?;
        }
        let member = |(id, reader): (usize, &HealthReader)| {
            let condition = match fault {
                // `World::step` has checked that the member was allowed to end.
                _ if !self.world.nodes.is_running(id) => Condition::Unknown,
                Some(fault) => fault.condition(id, leader),
                None => Condition::Sound,
            };
            (condition, reader.latest())
        };
        let members = self.readers.iter().enumerate().map(member).collect();
        Ok(Observation { now, waits, leader, members })
    }

    /// Waits until a fault may begin, and draws its target.
    ///
    /// # Errors
    /// The cluster keeps no leader, or an error of [`WatchedCluster::step`].
    pub(super) fn draw_fault(
        &mut self,
        kind: Kind,
        is_on_leader: bool,
        rng: &mut Rng,
    ) -> Result<Fault, String> {
        let waited = self.wait_for("a leader that stays", |Self { world, .. }| {
            world.are_all_active() && clock::now().mono >= world.leader_since + LEADER_AGE_MIN
        });
        waited.map_err(|cause| format!("before {kind}: {cause}{}", self.describe()))?;
        Ok(Fault::draw(kind, is_on_leader, &self.world, rng))
    }

    /// Injects a fault, and keeps it for at least `hold` and until the cluster has dealt with it.
    /// Then heals it, and waits until the cluster has recovered. Prints a line with the figures.
    ///
    /// # Errors
    /// The fault cannot be healed, or a signal has stopped the run.
    pub(super) fn try_fault(&mut self, fault: &Fault, hold: Nanos) -> Result<Outcome, String> {
        let mut checker = Checker::new(fault.kind.wait_limit(), self.readers.len());
        let (mut violations, term) = (Vec::new(), self.world.term());
        self.probes[1].is_sending = fault.has_new_clients;
        let injected = fault.inject(&mut self.world);
        let start = clock::now().mono;
        let held = injected.and_then(|()| self.hold(fault, hold, &mut checker, &mut violations));
        let held = held.and_then(|()| self.check_advice());
        let is_outage = violations.iter().any(|it| it.rule == Rule::Liveness);
        let causes: Vec<_> = violations.into_iter().map(|it| it.text).chain(held.err()).collect();
        let mut failure = (!causes.is_empty())
            .then(|| format!("{fault}: {}{}", causes.join("; "), self.describe()));
        let (end, terms) = (clock::now().mono, self.world.term() - term);
        fault.heal(&mut self.world)?;
        self.probes[1].is_sending = true;
        if failure.is_none() {
            let cause = self.recover().err();
            failure = cause.map(|cause| format!("after {fault}: {cause}{}", self.describe()));
        }
        if self.world.is_interrupted() {
            return Err("the run was interrupted by a signal".to_string());
        }
        let [connected, new] = checker.longest_waits.map(seconds);
        println!(
            "  {fault}, for {}: longest wait {connected}, of a new client {new}, {terms} new \
             terms, {}",
            seconds(end - start),
            match failure {
                None => format!("recovery {}", seconds(clock::now().mono - end)),
                Some(_) => "FAILED".to_string(),
            }
        );
        if let Some(text) = &checker.last_cause {
            println!(
                "    cause named in all but {}: {text}",
                seconds(checker.time_without_cause())
            );
        }
        Ok(Outcome { longest_waits: checker.longest_waits, is_outage, failure })
    }

    /// Steps the cluster under a fault. Adds the first violation of each rule by each client or
    /// member to `violations`.
    fn hold(
        &mut self,
        fault: &Fault,
        hold: Nanos,
        checker: &mut Checker,
        violations: &mut Vec<Violation>,
    ) -> Result<(), String> {
        let (start, limit) = (clock::now().mono, fault.kind.wait_limit());
        let earliest_end = start + hold.max(fault.kind.duration_min());
        let probes = self.probes.iter_mut().filter(|probe| probe.is_sending);
        probes.for_each(|probe| probe.restart_wait(start));
        let mut last_long_wait = start;
        loop {
            let observation = self.step(Some(fault))?;
            fault.maintain(&mut self.world)?;
            for new in checker.check(&observation) {
                if !violations.iter().any(|it| (it.rule, it.index) == (new.rule, new.index)) {
                    violations.push(new);
                }
            }
            let Observation { now, waits, .. } = observation;
            let are_served = waits.iter().all(|wait| *wait < SHORT_WAIT);
            last_long_wait = if are_served { last_long_wait } else { now };
            // On a busy host, or with a slow leader, the waits may never stay short.
            let is_calm = now - last_long_wait >= CALM_TIME || are_served && now > start + limit;
            let is_dealt_with = now >= earliest_end && is_calm && checker.is_health_right();
            // After a violation the fault is kept a little longer, to find the others.
            let has_failed = !violations.is_empty() && now > start + limit + SHORT_WAIT;
            // Each wait has a limit, but the two clients may take turns at waiting.
            if is_dealt_with || has_failed || now > earliest_end + limit + limit {
                return Ok(());
            }
        }
    }

    /// No lasting fault loses a member's files, so no member may advise a repair that can lose
    /// messages.
    fn check_advice(&self) -> Result<(), String> {
        for id in self.world.nodes.ids() {
            let output = self.world.nodes.output(id);
            let is_risky = |line: &&str| line.contains("keep-log") || line.contains("is.new");
            if let Some(line) = output.lines().find(is_risky) {
                return Err(format!("member {id} advises a repair that can lose messages: {line}"));
            }
        }
        Ok(())
    }

    /// Starts members that have ended. Waits until all members are ready, and each client has got
    /// an answer since they are.
    fn recover(&mut self) -> Result<(), String> {
        self.wait_for("all members to be ready", |cluster| {
            let is_ready = |reader: &HealthReader| reader.latest().ready == Answer::Ok;
            cluster.world.are_all_active() && cluster.readers.iter().all(is_ready)
        })?;
        let now = clock::now().mono;
        self.probes.iter_mut().for_each(|probe| probe.restart_wait(now));
        let answered = self.probes.each_ref().map(|probe| probe.answered);
        self.wait_for("answers", |cluster| {
            cluster.probes.iter().zip(answered).all(|(probe, before)| probe.answered > before)
        })
    }

    fn wait_for(&mut self, awaited: &str, condition: impl Fn(&Self) -> bool) -> Result<(), String> {
        let end = clock::now().mono + RECOVERY_MAX;
        loop {
            self.world.nodes.start_stopped_nodes()?;
            let now = self.step(None)?.now;
            if condition(self) {
                return Ok(());
            }
            if now > end {
                return Err(format!("waited {} for {awaited}", seconds(RECOVERY_MAX)));
            }
        }
    }

    /// Checks that each member has executed each message of each client once, and ends the cluster.
    /// Returns the report.
    ///
    /// # Errors
    /// As [`World::drain_and_verify`].
    pub(super) fn verify_and_close(mut self) -> Result<String, String> {
        self.probes.iter_mut().for_each(|probe| probe.is_sending = false);
        let is_idle = |probe: &Probe| probe.wait(Nanos(0)).is_none();
        let idle = self.wait_for("the last answers", |cluster| cluster.probes.iter().all(is_idle));
        let answered = self.probes.iter().map(|probe| probe.answered).sum();
        let report = idle.and_then(|()| self.world.drain_and_verify(answered));
        report.map_err(|cause| format!("{cause}{}", self.describe()))
    }

    /// Describes clients and members, for the report of a failure.
    pub(super) fn describe(&mut self) -> String {
        let mut text = String::new();
        for (probe, name) in self.probes.iter().zip(CLIENTS) {
            text += &format!("\n  {name}: {}", probe.status());
        }
        let leader = self.world.current_leader();
        for (id, reading) in self.readers.iter().map(HealthReader::latest).enumerate() {
            let role = if leader == Some(id) { ", the leader" } else { "" };
            let (ready, health) = (reading.ready, reading.health);
            text += &format!("\n  member {id}{role}: /ready {ready}, /health {health}");
        }
        text + &self.world.describe_members()
    }
}
