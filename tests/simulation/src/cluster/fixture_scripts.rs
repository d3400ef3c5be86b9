//! More methods of [`Fixture`], for scenarios that drive clients and machines themselves.

use std::path::Path;
use std::sync::Arc;

use client::Client;
use cluster::transfer::CloseHandle;
use memory::counters::Counter;
use runtime::files::Files;
use runtime::{Halt, Nanos, Now};
use sim::{HostId, ProcessId, World};
use wire::counters::CounterTypeId;

use super::fixture::Fixture;
use super::node::{self, DRIVER_DIRECTORY};
use super::plan::Plan;
use super::{Failure, Scenario};
use crate::{counters, lock};

/// The profile `safe` and the defaults of a node, without snapshots that the test does not request.
const SCRIPT_SETTINGS: &str = "sync data\nchecksums yes\ntears no\njoins yes\nthreads shared\n\
                               snapshots 0\nreceiver-window 131072";
/// Longest time that the fixture waits for a driver, or for the end of a member, in milliseconds.
const WAIT_MAX_MS: i64 = 40_000;

impl Fixture {
    /// A cluster whose clients the test drives, until [`Fixture::finish`] starts the usual one. A
    /// backup in the `settings` does not start by itself.
    ///
    /// The service answers each message without a number with the count of such messages, in 8
    /// bytes, and an echo. After `offer 99` it also sends itself a message of 99 bytes, which
    /// counts too. It answers each message of an `ExactlyOnce` client with `a report` and an echo.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn scripted(seed: u64, members: usize, settings: &str) -> Result<Self, Failure> {
        let settings = format!("{SCRIPT_SETTINGS}\n{settings}");
        let mut fixture = Self::with_settings(seed, members, settings.trim_end())?;
        fixture.kill_clients();
        fixture.stop_backup(false);
        (0..members).for_each(|member| fixture.start(member));
        lock(&fixture.simulation.oracle).script.is_enabled = true;
        Ok(fixture)
    }

    /// The world, for faults and processes that the fixture does not offer.
    pub const fn world(&mut self) -> &mut World {
        &mut self.simulation.world
    }

    /// Virtual time since the start.
    #[must_use]
    pub fn elapsed(&self) -> Nanos {
        self.simulation.world.elapsed()
    }

    /// Runs the cluster for `span`.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn run_for(&mut self, span: Nanos) -> Result<(), Failure> {
        self.simulation.run(span)
    }

    /// The events so far, a line each.
    #[must_use]
    pub fn history(&self) -> String {
        lock(&self.simulation.oracle).history.iter().flat_map(|line| [line, "\n"]).collect()
    }

    /// The first host of clients.
    #[must_use]
    pub fn client_host(&self) -> HostId {
        self.simulation.client_hosts[0]
    }

    /// The time on the first host of clients.
    #[must_use]
    pub fn now(&self) -> Now {
        self.simulation.world.now(self.client_host())
    }

    /// The options of a client on the first host of clients.
    #[must_use]
    pub fn client_config(&self) -> cluster_client::Config {
        let address = Plan::address(self.client_host().0);
        cluster_client::Config {
            ingress_endpoints: self.simulation.plan.ingress_text(),
            egress_channel: format!("aeron:udp?endpoint={address}:0"),
            ..cluster_client::Config::default()
        }
    }

    /// Connects a client in a new process to the driver of a host. The test has to step it.
    ///
    /// # Errors
    /// An invariant is violated, or the client finds no driver.
    pub fn connect_to_driver(&mut self, host: HostId) -> Result<(ProcessId, Client), Failure> {
        let world = &mut self.simulation.world;
        let process = world.spawn(host, |_| Vec::new());
        let ports = world.ports(process);
        let mut connecting = Client::connect(node::client_config(), &ports, world.now(host));
        loop {
            match connecting.poll(self.simulation.world.now(host)) {
                Ok(None) => self.run_for(Nanos::from_millis(1))?,
                Ok(Some(client)) => return Ok((process, client)),
                Err(error) => return Err(self.simulation.failure(error.to_string())),
            }
        }
    }

    /// Kills the driver on the first host of clients, and starts one with this term length.
    ///
    /// # Errors
    /// The driver does not start.
    pub fn restart_client_driver(&mut self, term_length: i32) -> Result<(), Failure> {
        let simulation = &mut self.simulation;
        simulation.world.kill(simulation.client_drivers[0]);
        let plan = Plan { term_length, ..simulation.plan.clone() };
        simulation.client_drivers[0] =
            simulation.start_client_driver(simulation.client_hosts[0], &plan)?;
        Ok(())
    }

    /// How many messages without a number a service has executed; `None` until it has started. The
    /// service of a standby has the index after the last member.
    #[must_use]
    pub fn echoes(&self, member: usize) -> Option<u64> {
        lock(&self.simulation.oracle).script.echo_counts.get(&member).copied()
    }

    /// The executed messages of the test's `ExactlyOnce` clients, in order.
    #[must_use]
    pub fn executed_messages(&self) -> Vec<Vec<u8>> {
        lock(&self.simulation.oracle).script.executed.clone()
    }

    /// Makes the service of a member answer no queries.
    pub fn disable_queries(&mut self, member: usize) {
        lock(&self.simulation.oracle).queries.unsupported_by.insert(member);
    }

    /// Waits until each member has answered a further query. Needs the setting `queries yes`.
    /// Returns the longest time so far that a query waited which any member could answer.
    ///
    /// # Errors
    /// An invariant is violated, or a member answers no query within 20 s.
    pub fn await_queries(&mut self) -> Result<Nanos, Failure> {
        lock(&self.simulation.oracle).queries.silent_members =
            self.others(&[]).into_iter().collect();
        if !self.wait(20_000, |it| lock(&it.simulation.oracle).queries.silent_members.is_empty())? {
            return Err(self.simulation.failure("I-20: a member answers no queries".to_string()));
        }
        Ok(lock(&self.simulation.oracle).queries.longest_wait)
    }

    /// The first counter of a type in the driver of a host, for reading and for requests.
    #[must_use]
    pub fn counter_on(&mut self, host: HostId, type_id: CounterTypeId) -> Option<Counter> {
        let observer = self.simulation.world.spawn_observer(host);
        let counters = counters::open(&self.simulation.world.ports(observer), DRIVER_DIRECTORY);
        self.simulation.world.kill(observer);
        let counters = counters.ok()?;
        let id = counters.ids().find(|&id| counters.type_id(id) == Some(type_id))?;
        counters.writer_unchecked(id).ok()
    }

    /// The files of a host.
    pub fn files(&mut self, host: HostId) -> Arc<dyn Files> {
        let observer = self.simulation.world.spawn_observer(host);
        self.simulation.world.ports(observer).files
    }

    /// The error log of the consensus module on a host, a line for each error.
    pub fn errors_on(&mut self, host: HostId) -> String {
        let observer = self.simulation.world.spawn_observer(host);
        node::errors(&self.simulation.world.ports(observer))
    }

    /// Flips the lowest bit of the byte at offset `at` in a file of a member that is down. Returns
    /// whether the file has that byte.
    pub fn flip_bit(&mut self, member: usize, path: &str, at: u64) -> bool {
        self.simulation.checker.mark_corrupt(member, self.elapsed());
        let Ok(file) = self.files(self.host(member)).open(Path::new(path)) else { return false };
        let mut byte = [0];
        if runtime::files::read_exact_at(&*file, &mut byte, at).is_err() {
            return false;
        }
        self.simulation.note_change(member, Path::new(path), at as usize, byte[0] ^ 1);
        runtime::files::write_all_at(&*file, &[byte[0] ^ 1], at).is_ok()
    }

    /// Asks a member to prepare its end, as SIGTERM does. Stop it once the handle is prepared.
    pub fn prepare_shutdown(&mut self, member: usize) -> CloseHandle {
        lock(&self.simulation.oracle).transfers.prepare(member)
    }

    /// Waits until a member ends by itself, and returns why. The member stays down.
    ///
    /// # Errors
    /// An invariant is violated, or the member does not end.
    pub fn await_exit(&mut self, member: usize) -> Result<Halt, Failure> {
        self.wait(WAIT_MAX_MS, |it| it.simulation.members[member].exit.is_some())?;
        let exit = self.simulation.members[member].exit.take();
        exit.ok_or_else(|| self.simulation.failure(format!("member {member} does not end")))
    }

    /// Allows a member to end by itself, and keeps it down then: see [`Fixture::await_exit`].
    pub fn expect_exit(&mut self, member: usize) {
        let state = &mut self.simulation.members[member];
        (state.may_exit, state.stays_down) = (true, true);
    }

    /// Gives a member the settings of the cluster and these further ones, from its next start on.
    pub fn change_settings(&mut self, member: usize, settings: &str) {
        self.simulation.members[member].options = Some(self.plan_with(settings));
    }

    fn plan_with(&self, settings: &str) -> Plan {
        let plan = self.simulation.plan.clone();
        let mut scenario = Scenario { plan, ..self.simulation.scenario.clone() };
        for line in settings.lines() {
            assert!(scenario.apply_line(line).is_some(), "{line:?} is not a setting");
        }
        scenario.plan
    }

    /// Adds a host with an empty disk. Host `n` has the address `10.0.0.(n + 1)`.
    pub fn add_machine(&mut self) -> HostId {
        self.simulation.add_machine()
    }

    /// Makes a member start on this host from now on, with `--replace` and with the files that are
    /// there. The other members list that host from their next start on. If the member still runs
    /// on its old machine, that process continues unobserved, and is returned.
    pub fn move_member(&mut self, member: usize, host: HostId) -> Option<ProcessId> {
        let process = self.simulation.members[member].id.take();
        self.simulation.checker.on_ended(member);
        self.simulation.members[member].start_at = Nanos::MAX;
        self.simulation.move_member(member, host);
        process
    }

    /// Starts a node that the cluster must not take in. It claims to be `member`, and has the
    /// settings of the cluster and these further ones.
    ///
    /// # Errors
    /// The node does not start.
    pub fn start_outsider(&mut self, member: usize, settings: &str) -> Result<ProcessId, Failure> {
        let plan = self.plan_with(settings);
        let host = HostId(plan.machine(member));
        let (now, mut refusal) = (self.simulation.world.now(host), None);
        let process = self.simulation.world.spawn(host, |ports| {
            let agent = node::launch_outsider(&plan, member, ports, now);
            agent.map_err(|reason| refusal = Some(reason)).into_iter().collect()
        });
        refusal.map_or(Ok(process), |reason| Err(self.simulation.failure(reason)))
    }

    /// Starts the main service of a member that has the setting `service-process yes`.
    ///
    /// # Errors
    /// The service does not start.
    pub fn start_service(&mut self, member: usize) -> Result<ProcessId, Failure> {
        let (host, simulation) = (self.host(member), &mut self.simulation);
        let plan = simulation.members[member].options.as_ref().unwrap_or(&simulation.plan);
        let (now, oracle) = (simulation.world.now(host), Arc::clone(&simulation.oracle));
        lock(&oracle).reset(member);
        let mut refusal = None;
        let process = simulation.world.spawn(host, |ports| {
            let agent = node::launch_service(plan, member, oracle, ports, now);
            agent.map_err(|reason| refusal = Some(reason)).into_iter().collect()
        });
        refusal.map_or(Ok(process), |reason| Err(self.simulation.failure(reason)))
    }

    /// Sets whether the main services implement `new_instance`, which they do at first.
    pub fn set_new_instance(&mut self, is_implemented: bool) {
        lock(&self.simulation.oracle).script.lacks_new_instance = !is_implemented;
    }

    /// The host of the backup or standby.
    #[must_use]
    pub fn backup_host(&self) -> Option<HostId> {
        self.simulation.backup.as_ref().map(|backup| backup.host)
    }

    /// Starts the backup or standby in the next step. Kills it first if it runs.
    pub fn start_backup(&mut self) {
        self.simulation.end_backup(false, Nanos(0));
    }

    /// Kills the backup or standby, or cuts its power. It stays down.
    pub fn stop_backup(&mut self, cuts_power: bool) {
        self.simulation.end_backup(cuts_power, Nanos::MAX);
    }

    /// Why the backup or standby last ended by itself.
    #[must_use]
    pub fn backup_exit(&self) -> Option<String> {
        self.simulation.backup.as_ref()?.last_exit.clone()
    }

    /// Whether the backup or standby has the whole committed log.
    pub fn is_backup_complete(&mut self) -> bool {
        self.simulation.describe_backup_lag().is_none()
    }

    /// Ends the backup or standby for good, and moves a member that is down to its machine.
    pub fn promote_backup(&mut self, member: usize) {
        self.stop_backup(false);
        let Some(backup) = self.simulation.backup.take() else { return };
        let mut oracle = lock(&self.simulation.oracle);
        oracle.members.truncate(self.simulation.members.len());
        oracle.standby = None;
        drop(oracle);
        self.move_member(member, backup.host);
    }
}
