//! More methods of [`Fixture`]: requests of an operator, and faults of the agents, services and
//! files of members.
//!
//! A "violation" is a violated invariant: see docs/internals/invariants.md, "Invariants".

use std::path::Path;
use std::sync::Arc;

use archive_client::{ArchiveClient, Request, RequestError};
use client::Handle;
use cluster::recording_log::RecordingLog;
use runtime::Nanos;

use super::fixture::Fixture;
use super::node::{CLUSTER_DIRECTORY, DRIVER_DIRECTORY};
use super::operator::{Answer, Operator};
use super::plan::Port;
use super::processes::Refusal;
use super::{Failure, node};
use crate::lock;

/// How long the test waits for the answer to an operator's command, in milliseconds.
const OPERATOR_TIMEOUT_MS: i64 = 5_000;

/// A part of a member.
///
/// At each start of a member, a random choice decides whether driver and archive have threads of
/// their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberAgent {
    /// The media driver.
    Driver,
    /// The archive.
    Archive,
    /// The consensus module, and the main service with it.
    Module,
    /// The main service.
    Service,
    /// The second service. A member has one only with the setting `services 2`.
    SecondService,
}

impl Fixture {
    /// Starts a process on the host of a member and connects it to the member's archive. Then the
    /// process calls `operation` again and again, until `operation` returns an answer.
    ///
    /// The inner result is this answer, or the reason why the process could not connect or lost its
    /// connection.
    ///
    /// # Errors
    /// An invariant is violated, or there is no answer within 5 s.
    pub fn run_operator<T, F>(
        &mut self,
        member: usize,
        operation: F,
    ) -> Result<Result<T, String>, Failure>
    where
        T: Send + 'static,
        F: FnMut(&Handle, &mut ArchiveClient) -> Option<Result<T, String>> + Send + 'static,
    {
        let host = self.host(member);
        let now = self.simulation.world.now(host);
        let answer: Answer<T> = Answer::default();
        let shared = Arc::clone(&answer);
        let id = self
            .simulation
            .world
            .spawn(host, |ports| vec![Box::new(Operator::new(operation, shared, ports, now))]);
        let has_answer = self.wait(OPERATOR_TIMEOUT_MS, |_| lock(&answer).is_some())?;
        self.simulation.world.stop(id);
        let answer = lock(&answer).take();
        if !has_answer {
            return Err(self.simulation.failure("the operator got no answer".to_string()));
        }
        Ok(answer.unwrap_or_else(|| Err("no answer".to_string())))
    }

    /// Sends one request to the archive of a member. The inner result is the archive's answer.
    ///
    /// # Errors
    /// An invariant is violated, or there is no answer within 5 s.
    pub fn ask_archive<T: archive_client::FromAnswer + Send + 'static>(
        &mut self,
        member: usize,
        send_request: impl Fn(&mut ArchiveClient) -> Request<T> + Send + 'static,
    ) -> Result<Result<T, String>, Failure>
    where
        Request<T>: Send + Copy,
    {
        let mut request = None;
        self.run_operator(member, move |_, archive| {
            let request = *request.get_or_insert_with(|| send_request(archive));
            let answer: Option<Result<T, RequestError>> = archive.take(request);
            answer.map(|answer| answer.map_err(|error| error.to_string()))
        })
    }

    /// Pauses one part of a member for `millis` milliseconds. Returns `false` and pauses nothing
    /// if the member is down, has no such part, or runs the part on the thread of the whole node.
    pub fn pause_agent(&mut self, member: usize, agent: MemberAgent, millis: i64) -> bool {
        self.simulation.pause_agent(member, agent, Nanos::from_millis(millis))
    }

    /// Allows the process of a member to end by itself from now on. Without this call, such an end
    /// is a violation, unless the test has injected a fault that explains it.
    pub fn allow_exit(&mut self, member: usize) {
        self.simulation.members[member].may_exit = true;
    }

    /// Whether the process of a member runs.
    #[must_use]
    pub fn is_up(&self, member: usize) -> bool {
        self.simulation.members[member].id.is_some()
    }

    /// How often a member was started, including starts that it refused.
    #[must_use]
    pub fn start_count(&self, member: usize) -> u64 {
        self.simulation.members[member].start_count
    }

    /// Starts a member that is down. If the member refuses to start, it stays down, and the reason
    /// is returned.
    ///
    /// # Errors
    /// This method never fails. It returns a `Result` like the other methods, so that tests can use
    /// `?`.
    pub fn try_start(&mut self, member: usize) -> Result<Option<String>, Failure> {
        match self.simulation.try_start(member) {
            Ok(()) => Ok(None),
            Err(Refusal(reason)) => {
                self.simulation.members[member].start_at = Nanos::MAX;
                Ok(Some(reason))
            }
        }
    }

    /// Fills the disk of a member. Removing files makes no room.
    ///
    /// The fault ends with [`Fixture::repair`], with [`Fixture::finish`], or when the simulation
    /// restarts the member. [`Fixture::try_start`] does not end the fault.
    pub fn fill_disk(&mut self, member: usize) {
        let host = self.host(member);
        self.simulation.world.disk_faults(host).set_space(0);
    }

    /// Fills the shared memory of a member's host. The fault ends in the same ways as that of
    /// [`Fixture::fill_disk`].
    pub fn fill_memory(&mut self, member: usize) {
        let host = self.host(member);
        self.simulation.world.memory_faults(host).set_space(0);
    }

    /// Drops the live log that these members send, and ends that for all others. Catch-ups pass.
    pub fn drop_log_of(&mut self, senders: &[usize]) {
        let links = senders
            .iter()
            .flat_map(|&from| self.others(&[from]).into_iter().map(move |to| (from, to)));
        let ports = links.map(|(from, to)| (self.host(from), self.host(to), Port::Log.of(to)));
        self.simulation.lasting.blocked_ports = ports.collect();
        self.simulation.set_filter();
    }

    /// Ends all faults of the disk and of the shared memory of a member.
    pub fn repair(&mut self, member: usize) {
        self.simulation.repair(member);
    }

    /// Makes the main services of these members fail at the next client message. Each of them fails
    /// at this message again after a restart. A call with an empty list ends the fault.
    pub fn poison(&mut self, members: &[usize]) {
        members.iter().for_each(|&member| self.allow_exit(member));
        let mut oracle = lock(&self.simulation.oracle);
        let from = oracle.event_count();
        oracle.service_faults.poison(members, from);
    }

    /// Makes the state of a member's main service differ from that of the other members: at its
    /// next event the service also hashes its member id. This violates the invariant that services
    /// have equal states at equal positions (I-19), so the simulation must report it.
    pub fn diverge(&mut self, member: usize) {
        lock(&self.simulation.oracle).service_faults.diverge(member);
    }

    /// Makes each event take `millis` milliseconds in the main service of a member; 0 ends that.
    pub fn slow_down_service(&mut self, member: usize, millis: i64) {
        let times = &mut lock(&self.simulation.oracle).service_times;
        times.release(member);
        times.per_event.remove(&member);
        times.per_event.extend((millis > 0).then_some((member, Nanos::from_millis(millis))));
    }

    /// Makes the main services react to the next client message: they schedule `timers` timers, all
    /// with the same deadline.
    pub fn schedule_timer_burst(&mut self, timers: u64) {
        let members = self.simulation.members.len();
        let mut oracle = lock(&self.simulation.oracle);
        let from = oracle.event_count();
        oracle.service_faults.schedule_timer_burst(members, timers, from);
    }

    /// Sets the length of every fourth message of each client, in bytes.
    pub fn set_message_length(&mut self, length: usize) {
        lock(&self.simulation.oracle).clients.fixed_length = Some(length);
    }

    /// How many timers of the main service have fired. A timer counts once, not once per member.
    #[must_use]
    pub fn timers(&self) -> u64 {
        lock(&self.simulation.oracle).totals.timers
    }

    /// Position up to which the main service of a member has applied the log.
    #[must_use]
    pub fn applied(&self, member: usize) -> i64 {
        lock(&self.simulation.oracle).members[member].position
    }

    /// Pauses all client processes for `millis` milliseconds. The drivers on their hosts continue.
    pub fn pause_clients(&mut self, millis: i64) {
        for id in self.simulation.clients.iter().filter_map(|slot| slot.id) {
            self.simulation.world.pause(id, Nanos::from_millis(millis));
        }
    }

    /// Kills all clients. New ones start in [`Fixture::finish`].
    pub fn kill_clients(&mut self) {
        for slot in &mut self.simulation.clients {
            if let Some(id) = slot.id.take() {
                self.simulation.world.kill(id);
            }
            if let Some(client) = lock(&slot.ids).take() {
                lock(&self.simulation.oracle).on_client_killed(client.process);
            }
            slot.start_at = Nanos::MAX;
        }
    }

    /// Invalidates the newest snapshot of a member that is down, as an operator does. Returns the
    /// log position of this snapshot; `None` if the member has no valid snapshot, or if its
    /// recording log cannot be changed.
    pub fn invalidate_snapshot(&mut self, member: usize) -> Option<i64> {
        let ports = self.simulation.world.ports(self.simulation.members[member].observer);
        let directory = Path::new(CLUSTER_DIRECTORY);
        let (mut log, _) = RecordingLog::open(&ports.files, directory, false).ok()?;
        let newest = log.snapshots().into_iter().max_by_key(|it| (it.term, it.position))?;
        // A snapshot has an entry for the consensus module and one for each service, all with the
        // same position.
        for entry in log.snapshots() {
            if entry.position == newest.position {
                log.invalidate(entry.recording_id).ok()?;
            }
        }
        log.settle().ok()?;
        Some(newest.position.0)
    }

    /// Removes a file of a member that is down. Returns `false` if there is no such file or if the
    /// removal fails. `path` is absolute, such as `/cluster/node-state.dat`.
    pub fn remove_file(&mut self, member: usize, path: &str) -> bool {
        let ports = self.simulation.world.ports(self.simulation.members[member].observer);
        let path = Path::new(path);
        ports
            .files
            .remove(path)
            .and_then(|()| ports.files.sync_directory(path.parent().unwrap_or(path)))
            .is_ok()
    }

    /// Removes the shared-memory files of a member's driver, even while processes use them.
    pub fn remove_shared_memory(&mut self, member: usize) {
        let ports = self.simulation.world.ports(self.simulation.members[member].observer);
        // An error means that there was nothing to remove.
        let _ = ports.files.remove_tree(Path::new(DRIVER_DIRECTORY));
    }

    /// The error log of a member's consensus module, a line for each error.
    #[must_use]
    pub fn errors(&self, member: usize) -> String {
        node::errors(&self.simulation.world.ports(self.simulation.members[member].observer))
    }
}
