//! One run: builds the simulated world, injects faults, ends them, and checks the final state.
//!
//! A hostile run is one in which datagrams arrive with undetected bit flips. It skips most checks.
//! Ids such as I-20 name the invariants in docs/internals/invariants.md.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use consensus::Toggle;
use runtime::Nanos;
use runtime::point;
use runtime::random::Rng;
use sim::{HostId, LinkFaults, ProcessId, Verdict, World};
use wire::counters::CounterTypeId;

use super::backup::{Backup, BackupKind};
use super::careless_operator::OtherCluster;
use super::checker::MemberChecker;
use super::encryption::{CLIENT, Keys, Wire, WireCheck};
use super::lasting_faults::LastingFaults;
use super::leaks::DriverResources;
use super::liveness::Liveness;
use super::node::{self, CoreView, DRIVER_DIRECTORY};
use super::oracle::{Oracle, Phase};
use super::pace::Pace;
use super::plan::{FaultKind, Plan};
use super::processes::{ClientSlot, Member};
use super::scenario::Scenario;
use super::shop::{Releases, Sales};
use super::totals::Totals;
use super::user_events::fail_disks;
use super::votes::Votes;
use super::{Failure, InjectedBug, Outcome};
use crate::{counters, lock};

/// The cluster counts as healed only after this many answers to fresh messages. A message is fresh
/// if it was submitted after faults had ended.
const FRESH_ANSWERS_MIN: u64 = 100;
/// How long the cluster may keep sessions of dead clients: the session timeout of 5 s, and 2 s to
/// close the sessions.
const SESSION_EXPIRY_TIME: Nanos = Nanos::from_secs(7);
/// How long a run with [`Pace::Coarse`] goes on after its recovery. This exceeds the longest stall
/// timeout, so that a needless election shows (I-21).
const CALM_TIME: Nanos = Nanos::from_secs(3);
/// Longest time until a driver has released the resources of clients that ended. Several timeouts
/// of 10 s and more follow one another, such as those of clients, unfinished messages and images.
const RELEASE_TIME_MAX: Nanos = Nanos::from_secs(40);
/// Interval at which the test checks whether these resources are released.
const RELEASE_CHECK_INTERVAL: Nanos = Nanos::from_secs(4);
/// The type of the counter with which an operator requests a snapshot from the leader.
const CONTROL_TOGGLE: CounterTypeId = CounterTypeId(202);

/// State of one run.
pub(super) struct SimulationRun {
    pub(super) world: World,
    pub(super) scenario: Scenario,
    /// The present settings. They begin as those of the scenario; faults change the list of
    /// members.
    pub(super) plan: Plan,
    pub(super) checker: MemberChecker,
    pub(super) oracle: Arc<Mutex<Oracle>>,
    pub(super) votes: Arc<Mutex<Votes>>,
    pub(super) keys: Keys,
    pub(super) wire_check: Arc<Mutex<WireCheck>>,
    pub(super) members: Vec<Member>,
    /// The members that still have an earlier program.
    pub(super) earlier_members: BTreeSet<usize>,
    pub(super) clients: Vec<ClientSlot>,
    pub(super) backup: Option<Backup>,
    /// Made when an event first needs it.
    pub(super) other_cluster: Option<OtherCluster>,
    pub(super) client_hosts: Vec<HostId>,
    /// Per host of clients: the process of its driver.
    pub(super) client_drivers: Vec<ProcessId>,
    /// Per host of clients: the process through which the test reads the files of the host's
    /// driver.
    pub(super) client_observers: Vec<ProcessId>,
    /// Per host of clients: the resources of its driver before there were clients.
    pub(super) client_baselines: Vec<DriverResources>,
    /// For each resource: the highest amount among the drivers of the members. It is measured once,
    /// as soon as all members have completed an election; `None` before that.
    pub(super) member_baseline: Option<DriverResources>,
    /// When the next snapshot is due.
    next_snapshot: Nanos,
    pub(super) next_resize: Nanos,
    /// When a snapshot was last requested.
    pub(super) last_snapshot: Nanos,
    /// The faults of all links, except for links that have faults of their own.
    pub(super) links: LinkFaults,
    pub(super) lasting: LastingFaults,
    pub(super) liveness: Liveness,
    pub(super) releases: Releases,
    /// The hosts whose clocks are wrong by a [`FaultKind::StepClock`], and by how much.
    pub(super) clock_steps: Vec<(HostId, Nanos)>,
    /// The members that get an empty disk, the last one first.
    pub(super) due_disks: Vec<usize>,
    /// The member that starts from an older copy as soon as the cluster is sound.
    pub(super) due_copy: Option<(usize, Rng)>,
    /// Whether the operator ends each suspension. One that was in doubt may take effect late.
    pub(super) resumes: bool,
    /// How often each fault was injected, in the order of [`FaultKind::ALL`].
    pub(super) fault_counts: Vec<u64>,
    /// Draws the times of snapshots.
    snapshot_rng: Rng,
    /// Draws which members are killed right after they voted.
    pub(super) voter_rng: Rng,
}

fn new_oracle(scenario: &Scenario, plan: &Plan) -> Oracle {
    let has_standby = plan.backup == Some(BackupKind::Standby);
    let mut oracle = Oracle::new(scenario.seed, plan.members + usize::from(has_standby));
    (oracle.has_reports, oracle.has_state_hashes) = (plan.has_reports, plan.has_state_hashes);
    (oracle.has_batches, oracle.standby) = (plan.has_batches, has_standby.then_some(plan.members));
    oracle.principal = (plan.wire == Some(Wire::Keys)).then_some(CLIENT);
    oracle.keyed = plan.has_idempotency_keys.then(Default::default);
    (oracle.keeps_few_keys, oracle.has_old_format) = (plan.keeps_few_keys, plan.has_old_format);
    oracle.only_invariant.clone_from(&scenario.only_invariant);
    oracle.feed = plan.has_feed.then(Default::default);
    oracle.sales = plan.has_shop.then(|| Sales::new(oracle.members.len()));
    let has = |kind| scenario.fault_events.iter().any(|event| event.kind == kind);
    if has(FaultKind::SwitchRules) && !plan.is_hostile && !plan.has_shop {
        oracle.programs = vec![1; plan.members];
    }
    oracle
}

/// Enables the failpoints of the plan, which gives their probabilities in thousandths.
fn arm_failpoints(seed: u64, plan: &Plan) {
    point::arm(seed, |point| {
        let failpoint = plan.failpoints.iter().find(|(it, _)| *it == point);
        failpoint.map_or(0.0, |&(_, chance)| chance as f64 / 1_000.0)
    });
}

impl Drop for SimulationRun {
    /// Switches off the failpoints of this thread, which may run other tests after this one.
    fn drop(&mut self) {
        let _ = point::disarm();
    }
}

impl SimulationRun {
    pub(super) fn new(scenario: &Scenario, bug: InjectedBug) -> Result<Self, Failure> {
        let (seed, plan) = (scenario.seed, scenario.plan.clone());
        let mut world = plan.pace.new_world(seed);
        let mut rng = world.rng("begin");
        let hosts: Vec<_> = (0..plan.members + plan.client_hosts)
            .map(|host| world.add_host(&format!("host{host}"), &[Plan::address(host)]))
            .collect();
        let client_hosts = hosts[plan.members..].to_vec();
        if plan.has_nat {
            client_hosts.iter().for_each(|&host| world.hide_behind_nat(host));
        }
        let mut new_member = |host| {
            world.disk_faults(host).tear_blocks(plan.tears_blocks);
            let start_at = Nanos::from_millis(rng.below(800).cast_signed());
            Member::new(host, world.spawn_observer(host), start_at)
        };
        let mut members: Vec<_> =
            hosts[..plan.members].iter().map(|&host| new_member(host)).collect();
        // Members outside of the initial member list start only once they are listed.
        let unlisted = members[plan.listed_member_count()..].iter_mut().filter(|_| !plan.resizes);
        unlisted.for_each(|member| member.start_at = Nanos::MAX);
        let clients = (0..plan.client_hosts * plan.clients)
            .map(|index| ClientSlot::new(index % plan.client_hosts));
        let (oracle, votes) = (Arc::new(Mutex::new(new_oracle(scenario, &plan))), Arc::default());
        let disk_ports = members.iter().map(|member| world.ports(member.observer)).collect();
        arm_failpoints(seed, &plan);
        point::inject_bug(bug.name());
        let checker =
            MemberChecker::new(Arc::clone(&oracle), Arc::clone(&votes), plan.quorum(), disk_ports);
        let mut simulation = Self {
            checker,
            clients: clients.collect(),
            scenario: scenario.clone(),
            snapshot_rng: world.rng("snapshots"),
            voter_rng: world.rng("voters"),
            keys: Keys::new(&plan, &mut world),
            wire_check: Arc::default(),
            earlier_members: (0..plan.earlier.count.min(plan.members)).collect(),
            world,
            plan,
            oracle,
            votes,
            members,
            backup: None,
            other_cluster: None,
            client_hosts,
            client_drivers: Vec::new(),
            client_observers: Vec::new(),
            client_baselines: Vec::new(),
            member_baseline: None,
            next_snapshot: Nanos::from_secs(1),
            next_resize: Nanos(0),
            last_snapshot: Nanos(0),
            links: LinkFaults::default(),
            lasting: LastingFaults::default(),
            liveness: Liveness::default(),
            releases: Releases::default(),
            clock_steps: Vec::new(),
            due_disks: Vec::new(),
            due_copy: None,
            resumes: false,
            fault_counts: vec![0; FaultKind::ALL.len()],
        };
        simulation.checker.settled_voters = simulation.plan.resizes.then(Default::default);
        simulation.add_backup(&mut rng);
        simulation.set_filter();
        simulation.start_client_drivers()?;
        Ok(simulation)
    }

    /// Runs the cluster and injects the scheduled faults, until the time at which faults end.
    pub(super) fn inject_faults(&mut self) -> Result<(), Failure> {
        let end = self.scenario.faults_end();
        let mut slices = self.world.rng("slices");
        let events = self.scenario.fault_events.clone();
        let mut events = events.into_iter().peekable();
        while self.world.elapsed() < end {
            let slice = Nanos::from_millis(5 + slices.below(60).cast_signed());
            self.run(slice)?;
            self.record_member_baseline();
            self.update_lost_disks();
            self.kill_voters();
            self.stop_closing_members(false);
            let is_due = |at: u64| Nanos::from_millis(at.cast_signed()) <= self.world.elapsed();
            if let Some(event) = events.next_if(|event| is_due(event.at)) {
                self.inject(event)?;
            }
            self.replace_due_disk();
            self.start_due_copy()?;
            self.resize_if_due();
            self.begin_due_release()?;
            self.request_snapshot_if_due();
        }
        Ok(())
    }

    /// Restores cut, clogged and flapping links, and gives all links the same faults again.
    pub(super) fn heal_links(&mut self) {
        self.world.restore_links();
        self.world.set_links(self.links);
    }

    /// Waits until `count` more messages are answered, for at most `timeout`.
    pub(super) fn await_answers(&mut self, count: u64, timeout: Nanos) -> Result<(), Failure> {
        let target_count = lock(&self.oracle).totals.acknowledged + count;
        let end = self.world.elapsed() + timeout;
        while lock(&self.oracle).totals.acknowledged < target_count {
            if self.world.elapsed() >= end {
                let violation = format!("I-20: too few answers in {} ms", timeout.as_millis());
                return Err(self.failure(violation));
            }
            self.run(Nanos::from_millis(20))?;
        }
        Ok(())
    }

    /// Ends all faults. Then waits, for at most `timeout`, until all messages are answered and all
    /// members have committed and applied the whole log. Returns without an error after that time
    /// if the run is hostile. A member that is far behind gets more time.
    pub(super) fn heal(&mut self, timeout: Nanos) -> Result<(), Failure> {
        self.log("faults end");
        self.end_lasting_faults();
        self.hurry_releases();
        self.world.heal();
        self.set_filter();
        self.correct_clocks();
        self.align_clocks();
        self.restore_full_member_list();
        self.stop_closing_members(true);
        for member in 0..self.members.len() {
            self.repair(member);
            self.members[member].start_at = Nanos(0);
        }
        self.clients.iter_mut().for_each(|client| client.start_at = Nanos(0));
        self.backup.iter_mut().for_each(|backup| backup.start_at = Nanos(0));
        self.add_all_members()?;
        if self.plan.has_queries {
            lock(&self.oracle).queries.silent_members = (0..self.members.len()).collect();
        }
        lock(&self.oracle).phase = Phase::Recovery;
        // Ends the fault that makes services fail at a message: the empty list selects no member.
        lock(&self.oracle).service_faults.poison(&[], 0);
        lock(&self.oracle).service_faults.end_snapshot_faults();
        lock(&self.oracle).contents.oversized_messages_until = Nanos(0);
        let (began, catch_up_time) = (self.world.elapsed(), self.catch_up_time());
        // Pauses cannot be ended early, so the recovery time is measured from the end of the last
        // one.
        let pause_ends = self.members.iter().map(|member| member.paused_until);
        self.checker.measure_recovery(pause_ends.fold(began, Nanos::max));
        loop {
            if lock(&self.oracle).fresh_answers >= FRESH_ANSWERS_MIN {
                lock(&self.oracle).phase = Phase::Draining;
            }
            let mut reasons = self.describe_missing_recovery();
            let corrupt = self.checker.update_corrupt_members(self.world.elapsed());
            if !corrupt.is_empty() && !self.plan.is_hostile {
                reasons = format!("{reasons} corrupt disks: {corrupt:?}");
            }
            let waited = self.world.elapsed() - began;
            // During the faults, a leader whose clock was ahead may have appended events whose time
            // stamps are still ahead of all clocks. Until the clocks have passed these time stamps,
            // the cluster time advances more slowly than real time, so timers fire late. To prevent
            // this, `align_clocks` sets the clocks to a time after the last applied event. It is
            // called in each pass, because a member may apply such an event only now.
            self.align_clocks();
            if reasons.is_empty() {
                return self.await_repairs();
            }
            let has_timed_out = waited >= timeout;
            if self.plan.is_hostile && has_timed_out {
                return Ok(());
            }
            if waited >= timeout + catch_up_time {
                let violation =
                    format!("I-20: {} ms after healing: {}", waited.as_millis(), reasons);
                return Err(self.failure(violation));
            }
            self.run(Nanos::from_millis(20))?;
            self.request_snapshot_if_due();
        }
    }

    /// Runs without faults until the run has lasted for at least `span`, then compares the final
    /// states and closes everything. Before the comparison, the run always continues long enough
    /// for the sessions of dead clients to expire. A hostile run is only closed, and one with
    /// [`Pace::Coarse`] does not wait for `span`.
    pub(super) fn finish(mut self, span: Nanos) -> Result<Outcome, Failure> {
        let terms = self.checker.terms();
        let clients = self.clients.len() + usize::from(self.plan.has_shop);
        let (began, is_fine) = (self.world.elapsed(), self.plan.pace == Pace::Fine);
        let end = (began + SESSION_EXPIRY_TIME).max(if is_fine { span } else { began });
        while self.world.elapsed() < end && !self.plan.is_hostile {
            self.run(Nanos::from_millis(200))?;
            if !is_fine
                && self.world.elapsed() >= began + CALM_TIME
                && lock(&self.oracle).open_sessions.len() <= clients
                && self.describe_missing_recovery().is_empty()
                && self.checker.are_catalogs_settled()
            {
                break;
            }
        }
        if !self.plan.is_hostile {
            if self.checker.terms() != terms {
                return Err(self.failure("I-21: an election after recovery".to_string()));
            }
            self.checker.check_final_logs();
            self.check_format();
            lock(&self.oracle).check_end(clients);
            self.check()?;
            let reasons = self.describe_missing_recovery();
            if !reasons.is_empty() {
                return Err(self.failure(format!("I-20: at the end: {reasons}")));
            }
        }
        (0..self.members.len()).for_each(|member| self.checker.on_ended(member));
        self.check()?;
        let invalid = self.close().and_then(|count| self.check_lateness().map(|()| count))?;
        let oracle = lock(&self.oracle);
        let network = self.world.network_totals();
        let mut totals = oracle.totals;
        totals += Totals {
            votes: lock(&self.votes).count,
            invalid,
            sealed: lock(&self.wire_check).sealed_count(),
            encrypted_runs: self.plan.requires_encryption().into(),
            datagrams: network.sent,
            lost: network.lost,
            burst_lost: network.burst_lost,
            duplicated: network.duplicated,
            reordered: network.reordered,
            late: network.late,
            truncated: network.truncated,
            corrupted: network.corrupted,
            oversized: network.oversized,
            clogged: network.clogged,
            flapped: network.flapped,
            cut: network.cut,
            ..Totals::default()
        };
        let trace_hash = self.world.trace_hash() ^ oracle.hash();
        let fault_counts = self.fault_counts.clone();
        let recovery = self.checker.recovery.filter(|_| !self.plan.is_hostile);
        let (recovery_time, longest_leaderless) =
            (recovery.and_then(|it| it.recovery_time), recovery.map(|it| it.longest_leaderless));
        let failpoint_counts = point::disarm();
        Ok(Outcome {
            totals,
            fault_counts,
            failpoint_counts,
            recovery_time,
            longest_leaderless,
            longest_wait: self.liveness.longest_wait,
            trace_hash,
        })
    }

    /// Closes all clients and checks that the drivers release their resources (I-24). Then stops
    /// all members. Returns how many datagrams the drivers on client hosts counted as invalid.
    ///
    /// The driver on a client host must hold no more resources than before there were clients. The
    /// driver of a member must hold about as many resources as `member_baseline` records.
    fn close(&mut self) -> Result<u64, Failure> {
        for id in self.clients.iter_mut().filter_map(|client| client.id.take()).collect::<Vec<_>>()
        {
            self.world.stop(id);
        }
        self.end_backup(false, Nanos::MAX);
        // Copies of datagrams arrive up to `late_span` late. A copy of a setup frame can create an
        // image of a stream that has ended. This image must time out too.
        let end = self.world.elapsed() + LinkFaults::default().late_span + RELEASE_TIME_MAX;
        // A driver keeps a closed publication while a connected receiver has not consumed all data.
        // After a hostile run this can last forever, so such a run skips the check.
        while !self.plan.is_hostile && self.plan.pace == Pace::Fine {
            self.world.run_for(RELEASE_CHECK_INTERVAL);
            let Some(leak) = self.find_member_leak().or_else(|| self.find_client_leak()) else {
                break;
            };
            if self.world.elapsed() >= end {
                return Err(self.failure(format!("I-24: resource leak: the driver of {leak}")));
            }
        }
        for id in self.members.iter_mut().filter_map(|member| member.id.take()).collect::<Vec<_>>()
        {
            self.world.stop(id);
        }
        let hosts = 0..self.client_hosts.len();
        Ok(hosts.map(|index| self.client_host_resources(index).invalid).sum())
    }

    /// Describes what is not yet healed; empty if nothing is missing.
    fn describe_missing_recovery(&mut self) -> String {
        let oracle = lock(&self.oracle);
        let views = self.checker.views();
        let mut reasons = Vec::new();
        let count = |condition: &dyn Fn(&CoreView) -> bool| {
            views.iter().filter(|view| condition(view)).count()
        };
        let leading = count(&|view| view.is_leading);
        if leading != 1 {
            reasons.push(format!("{leading} members are leaders"));
        }
        if count(&CoreView::is_election_closed) < views.len() {
            reasons.push("an election is under way".to_string());
        }
        if oracle.fresh_answers < FRESH_ANSWERS_MIN {
            reasons.push(format!("only {} new messages answered", oracle.fresh_answers));
        }
        if oracle.unanswered() > 0 {
            reasons.push(format!("{} messages unanswered", oracle.unanswered()));
        }
        if oracle.missing_reports() > 0 {
            reasons.push(format!("{} reports not received", oracle.missing_reports()));
        }
        if !oracle.queries.silent_members.is_empty() {
            reasons.push(format!("members {:?} answer no queries", oracle.queries.silent_members));
        }
        let (timers, messages) = oracle.last().map_or((0, 0), |last| last.pending);
        if timers > 0 || messages != 0 {
            reasons.push(format!("{timers} timers and {messages} service messages pending"));
        }
        let committed: Vec<_> = views.iter().map(|view| view.commit).collect();
        if committed.iter().any(|&commit| commit != oracle.committed) {
            reasons.push(format!("commit positions {committed:?}, expected {}", oracle.committed));
        }
        let applied: Vec<_> = oracle.members.iter().map(|member| member.count).collect();
        if applied.iter().any(|&applied| applied != oracle.event_count()) {
            reasons.push(format!("applied {applied:?} of {} events", oracle.event_count()));
        }
        drop(oracle);
        reasons.extend(self.describe_shop_lag());
        // Reading the backup's whole log is expensive.
        if reasons.is_empty() {
            reasons.extend(self.describe_feed_lag().or_else(|| self.describe_backup_lag()));
            reasons.extend(self.describe_backup_feed_lag());
            reasons.extend(self.describe_table_lag().or_else(|| self.describe_backup_table_lag()));
        }
        reasons.join(", ")
    }

    pub(super) fn failure(&self, description: String) -> Failure {
        let mut history: Vec<_> = lock(&self.oracle).history.iter().cloned().collect();
        for (index, member) in self.members.iter().enumerate() {
            let errors = node::errors(&self.world.ports(member.observer));
            history.extend(errors.lines().map(|error| format!("error of member {index}: {error}")));
        }
        let seed = self.scenario.seed;
        Failure { seed, at: self.world.elapsed(), description, history }
    }

    /// Returns the first violation. In a hostile run, the only violation is a file that grows
    /// without limit.
    fn check(&self) -> Result<(), Failure> {
        // Input from other members must never make a member fill its disk (I-27).
        for (index, member) in self.members.iter().enumerate() {
            if let Some((path, length)) = self.world.overgrown(member.host) {
                let violation = format!(
                    "I-27: member {index}: {} would grow to {length} bytes",
                    path.display()
                );
                return Err(self.failure(violation));
            }
        }
        if self.plan.is_hostile {
            return Ok(());
        }
        self.check_pages()?;
        let violation = lock(&self.oracle).first_violation().cloned();
        let violation = violation.or_else(|| lock(&self.wire_check).violation.clone());
        violation.map_or(Ok(()), |violation| Err(self.failure(violation)))
    }

    /// Adds a line to the history.
    pub(super) fn log(&self, line: impl std::fmt::Display) {
        lock(&self.oracle).log(line);
    }

    /// Starts the processes that are due, runs the world for `span` and checks it after each step.
    pub(super) fn run(&mut self, span: Nanos) -> Result<(), Failure> {
        self.start_due_processes()?;
        self.supervise_release();
        self.observe_clocks();
        self.resume_if_due();
        let Self { world, checker, oracle, .. } = self;
        let is_hostile = self.plan.is_hostile;
        let hosts: Vec<_> = self.members.iter().map(|member| member.host).collect();
        let has_failed = |world: &mut World| {
            let is_correct = checker.check(world.elapsed());
            // A service that writes a snapshot can only request a disk fault, because it has no
            // access to the world. The fault is injected here, after the step.
            fail_disks(world, &hosts, &mut lock(oracle).service_faults.failing_disks);
            !is_correct && !is_hostile
        };
        let _ = world.run_until(has_failed, span);
        self.record_snapshot_faults();
        self.checker.check(self.world.elapsed());
        self.check_purges();
        self.check_new_snapshots();
        self.note_short_disks();
        self.check_ready_members();
        self.check_liveness();
        self.check()?;
        self.handle_exits_and_expired_faults()
    }

    /// Installs a network filter that reads the votes in all datagrams, and drops the datagrams for
    /// blocked ports. Call this again after [`World::heal`], which removes the filter.
    pub(super) fn set_filter(&mut self) {
        let (votes, blocked) = (Arc::clone(&self.votes), self.lasting.blocked_ports.clone());
        let (sealed_votes, wire_check) = (Arc::clone(&votes), Arc::clone(&self.wire_check));
        point::set_tap(move |bytes| lock(&sealed_votes).on_datagram(bytes));
        lock(&wire_check).forbids_clear = self.plan.requires_encryption();
        self.world.set_filter(move |passing| {
            lock(&wire_check).on_datagram(passing);
            lock(&votes).on_datagram(passing.bytes);
            let route = (passing.from, passing.to, passing.destination.port());
            if blocked.contains(&route) { Verdict::Drop } else { Verdict::Pass }
        });
    }

    /// Requests a snapshot if the next one is due.
    pub(super) fn request_snapshot_if_due(&mut self) {
        if self.world.elapsed() < self.next_snapshot || self.plan.snapshot_interval_ms == 0 {
            return;
        }
        let pause = 100 + self.snapshot_rng.below(2 * self.plan.snapshot_interval_ms);
        self.next_snapshot = self.world.elapsed() + Nanos::from_millis(pause.cast_signed());
        self.request_snapshot();
    }

    /// Requests a snapshot from the leader as an operator does. Does nothing if there is no leader,
    /// or if an earlier request is still being handled.
    pub(super) fn request_snapshot(&mut self) {
        let Some(leader) = self.checker.leader() else { return };
        let Member { host, observer, .. } = self.members[leader];
        let Ok(counters) = counters::open(&self.world.ports(observer), DRIVER_DIRECTORY) else {
            return;
        };
        let toggle = counters.records().find(|record| record.type_id == CONTROL_TOGGLE);
        if let Some(mut toggle) = toggle.and_then(|it| counters.writer_unchecked(it.id).ok())
            && toggle.reader().get() == Toggle::Neutral as i64
        {
            toggle.set_release(Toggle::Snapshot as i64);
            self.last_snapshot = self.world.elapsed();
            self.world.wake(host);
        }
    }
}
