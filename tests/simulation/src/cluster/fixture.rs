//! A simulated cluster for hand-written scenarios. The test decides each step. After each step of
//! the world, all invariants of the simulation test are checked: see docs/internals/invariants.md,
//! "Invariants".

use runtime::Nanos;
use runtime::random::Rng;
use sim::{HostId, Image, World};

use super::plan::FaultKind;
use super::scenario::Scenario;
use super::simulation::SimulationRun;
use super::{Failure, InjectedBug, Outcome, RECOVERY_TIME_MAX};
use crate::lock;

/// State of a member. While the member is down, its term is -1 and all other fields are 0 or false.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberState {
    /// Whether the member is the leader.
    pub is_leading: bool,
    /// Its leadership term id; -1 before its first term.
    pub term: i64,
    /// Its commit position.
    pub commit: i64,
    /// Its append position.
    pub append: i64,
    /// Elections that the member has entered since its last start.
    pub elections: u64,
    /// Copies of a part of the log that the member has begun since its last start.
    pub replications: u64,
    /// Whether the member lost a part of its log and has not recovered it yet.
    pub has_lost_entries: bool,
}

/// A simulated cluster with clients, and methods to inject faults.
pub struct Fixture {
    pub(super) simulation: SimulationRun,
    pub(super) rng: Rng,
}

impl Fixture {
    /// A cluster of `members` members and one client, without random faults.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn new(seed: u64, members: usize) -> Result<Self, Failure> {
        Self::with_scenario(seed, members, |_| {})
    }

    /// Like [`Fixture::new`], with additional settings. They have the format of a scenario file,
    /// one per line.
    ///
    /// # Errors
    /// The first violated invariant.
    ///
    /// # Panics
    /// If a line is not a valid setting.
    pub fn with_settings(seed: u64, members: usize, settings: &str) -> Result<Self, Failure> {
        Self::with_scenario(seed, members, |scenario| {
            for line in settings.lines() {
                assert!(scenario.apply_line(line).is_some(), "{line:?} is not a setting");
            }
        })
    }

    fn with_scenario(
        seed: u64,
        members: usize,
        change: impl FnOnce(&mut Scenario),
    ) -> Result<Self, Failure> {
        let mut scenario = Scenario::without_faults(seed);
        (scenario.plan.members, scenario.plan.listed_member_count) = (members, None);
        (scenario.plan.clients, scenario.plan.client_hosts) = (1, 1);
        change(&mut scenario);
        let simulation = SimulationRun::new(&scenario, InjectedBug::None)?;
        // The label "lab" seeds the random numbers. Renaming it would change the run of every seed.
        Ok(Self { simulation, rng: Rng::new(seed, "lab") })
    }

    /// Runs the cluster for `millis` milliseconds. Requests snapshots at random times meanwhile,
    /// unless the settings contain `snapshots 0`.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn run(&mut self, millis: i64) -> Result<(), Failure> {
        let end = self.simulation.world.elapsed() + Nanos::from_millis(millis);
        while self.simulation.world.elapsed() < end {
            let remaining = end - self.simulation.world.elapsed();
            self.simulation.run(remaining.min(Nanos::from_millis(20)))?;
            self.simulation.request_snapshot_if_due();
        }
        Ok(())
    }

    /// Runs the cluster until `condition` is true, for at most `millis` milliseconds. Returns
    /// whether the condition became true.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn wait(
        &mut self,
        millis: i64,
        mut condition: impl FnMut(&Self) -> bool,
    ) -> Result<bool, Failure> {
        let end = self.simulation.world.elapsed() + Nanos::from_millis(millis);
        while !condition(self) {
            if self.simulation.world.elapsed() >= end {
                return Ok(false);
            }
            self.simulation.run(Nanos::from_millis(5))?;
        }
        Ok(true)
    }

    /// Waits until there is a leader, and returns its member id.
    ///
    /// # Errors
    /// An invariant is violated, or there is no leader within 15 s.
    pub fn leader(&mut self) -> Result<usize, Failure> {
        self.leader_within(15_000)
    }

    /// Like [`Fixture::leader`], with a limit of `millis` milliseconds.
    ///
    /// # Errors
    /// An invariant is violated, or there is no leader in time.
    pub fn leader_within(&mut self, millis: i64) -> Result<usize, Failure> {
        self.wait(millis, |fixture| fixture.simulation.checker.leader().is_some())?;
        let leader = self.simulation.checker.leader();
        leader.ok_or_else(|| self.simulation.failure(format!("I-20: no leader after {millis} ms")))
    }

    /// The member id of the present leader; `None` if there is no leader.
    #[must_use]
    pub fn current_leader(&self) -> Option<usize> {
        self.simulation.checker.leader()
    }

    /// Waits until `count` more messages are answered.
    ///
    /// # Errors
    /// An invariant is violated, or the messages are not answered within 30 s.
    pub fn await_answers(&mut self, count: u64) -> Result<(), Failure> {
        self.simulation.await_answers(count, RECOVERY_TIME_MAX)
    }

    /// How many messages were answered so far.
    #[must_use]
    pub fn answered(&self) -> u64 {
        lock(&self.simulation.oracle).totals.acknowledged
    }

    /// How many leadership terms had a leader so far.
    #[must_use]
    pub fn terms(&self) -> usize {
        self.simulation.checker.terms()
    }

    /// The highest commit position of any member so far.
    #[must_use]
    pub fn committed(&self) -> i64 {
        lock(&self.simulation.oracle).committed
    }

    /// By how many milliseconds the time of the last event is ahead of a member's wall clock.
    #[must_use]
    pub fn log_time_lead(&self, member: usize) -> i64 {
        let time = lock(&self.simulation.oracle).last().map_or(0, |it| it.time);
        time - self.simulation.world.now(self.host(member)).epoch_millis()
    }

    /// The value of a member's counter [`cluster::clocks::FAULT`].
    #[must_use]
    pub fn clock_fault(&self, member: usize) -> Option<i64> {
        self.simulation.read_counter(member, cluster::clocks::FAULT.type_id)
    }

    /// How many idempotency keys were executed, and how many of them again after they had expired.
    #[must_use]
    pub fn key_counts(&self) -> (usize, usize) {
        let oracle = lock(&self.simulation.oracle);
        let keys = || oracle.keyed.iter().flat_map(|it| it.values());
        (keys().count(), keys().filter(|it| it.len() > 1).count())
    }

    /// State of each member.
    #[must_use]
    pub fn members(&self) -> Vec<MemberState> {
        let views = self.simulation.checker.views().into_iter();
        views
            .map(|view| MemberState {
                is_leading: view.is_leading,
                term: view.term,
                commit: view.commit,
                append: view.append,
                elections: view.counters.elections,
                replications: view.counters.replications,
                has_lost_entries: view.has_lost_entries,
            })
            .collect()
    }

    /// The ids of all members except the given ones.
    #[must_use]
    pub fn others(&self, except: &[usize]) -> Vec<usize> {
        (0..self.simulation.members.len()).filter(|member| !except.contains(member)).collect()
    }

    /// Kills a member. It stays down until the test or [`Fixture::finish`] starts it.
    pub fn kill(&mut self, member: usize) {
        self.end(member, World::kill);
    }

    /// Stops a member in an orderly way. It stays down until the test or [`Fixture::finish`] starts
    /// it.
    pub fn stop(&mut self, member: usize) {
        self.end(member, World::stop);
    }

    fn end(&mut self, member: usize, end: fn(&mut World, sim::ProcessId)) {
        // `end_member` schedules a restart, which the next line cancels.
        self.simulation.end_member(member, 0, &mut self.rng, end);
        self.simulation.members[member].start_at = Nanos::MAX;
    }

    /// Ends a member by a power cut if its disk is intact, or by a kill if its disk may be corrupt.
    /// The member stays down until the test or [`Fixture::finish`] starts it.
    pub fn cut_power(&mut self, member: usize) {
        self.simulation.cut_power(member, 0, &mut self.rng);
        self.simulation.members[member].start_at = Nanos::MAX;
    }

    /// Starts a member that is down. The start happens in the next step of the simulation.
    pub fn start(&mut self, member: usize) {
        self.simulation.members[member].start_at = Nanos(0);
    }

    /// Empties the disk of a member that is down.
    pub fn wipe(&mut self, member: usize) {
        self.restore(member, &Image::default());
    }

    /// A copy of the files of a member, for [`Fixture::restore`].
    #[must_use]
    pub fn copy(&self, member: usize) -> Image {
        self.simulation.files_of(member)
    }

    /// Replaces the files of a member with the files in `copy`. The member must be down.
    pub fn restore(&mut self, member: usize, copy: &Image) {
        self.simulation.restore_files(member, copy);
        self.simulation.reopen_disk(member);
    }

    /// Separates the members of `side` from all other hosts, including those of clients.
    pub fn partition(&mut self, side: &[usize]) {
        let side: Vec<_> = side.iter().map(|&member| self.host(member)).collect();
        self.simulation.world.partition(&side);
    }

    /// Drops all datagrams from one member to another.
    pub fn cut(&mut self, from: usize, to: usize) {
        let (from, to) = (self.host(from), self.host(to));
        self.simulation.world.cut(from, to);
    }

    /// Refuses all datagrams from one member to another, as a firewall can do. The sender notices
    /// this, as if the other member's process had ended.
    pub fn refuse(&mut self, from: usize, to: usize) {
        let (from, to) = (self.host(from), self.host(to));
        self.simulation.world.refuse(from, to);
    }

    /// Cuts all links of a member in one direction. With `can_receive` the member can still receive
    /// but not send, otherwise it can still send but not receive.
    pub fn cut_one_way(&mut self, member: usize, can_receive: bool) {
        let host = self.host(member);
        for other in self.simulation.world.hosts().filter(|it| *it != host).collect::<Vec<_>>() {
            let (from, to) = if can_receive { (host, other) } else { (other, host) };
            self.simulation.world.cut(from, to);
        }
    }

    /// Makes all links of a member fail and recover in turns for `span` milliseconds. They stay in
    /// each state for `half_period` milliseconds.
    pub fn flap(&mut self, member: usize, half_period: i64, span: i64) {
        let (half_period, span) = (Nanos::from_millis(half_period), Nanos::from_millis(span));
        let host = self.host(member);
        for other in self.simulation.world.hosts().filter(|it| *it != host).collect::<Vec<_>>() {
            self.simulation.world.flap(host, other, half_period, span);
            self.simulation.world.flap(other, host, half_period, span);
        }
    }

    /// Restores all links that were cut, clogged or made to flap, or that refuse datagrams.
    pub fn heal_links(&mut self) {
        self.simulation.heal_links();
    }

    /// Pauses the process of a member for `millis` milliseconds.
    pub fn pause(&mut self, member: usize, millis: i64) {
        let span = Nanos::from_millis(millis);
        let now = self.simulation.world.elapsed();
        let state = &mut self.simulation.members[member];
        state.on_paused(now, span, FaultKind::Pause);
        if let Some(id) = state.id {
            self.simulation.world.pause(id, span);
        }
    }

    /// Freezes the host of a member, together with its clocks, for `millis` milliseconds.
    pub fn freeze(&mut self, member: usize, millis: i64) {
        let (host, span) = (self.host(member), Nanos::from_millis(millis));
        let state = &mut self.simulation.members[member];
        state.paused_until = state.paused_until.max(self.simulation.world.elapsed() + span);
        self.simulation.world.freeze(host, span);
    }

    /// Sets the wall clock of a member forward by `millis` milliseconds, or back if `millis` is
    /// negative.
    pub fn shift_clock(&mut self, member: usize, millis: i64) {
        let host = self.host(member);
        self.simulation.world.shift_wall_clock(host, Nanos::from_millis(millis));
    }

    /// Makes the clocks of a member run faster by `parts_per_million`, or slower if this value is
    /// negative.
    pub fn drift(&mut self, member: usize, parts_per_million: i32) {
        let host = self.host(member);
        self.simulation.world.set_clock_drift(host, parts_per_million);
    }

    /// Begins a fault of a member's disk, such as [`FaultKind::FullDisk`], which ends after a
    /// random time. Does nothing if the member is down, if its disk has a fault already, if an
    /// earlier fault may still end its process, or if the cluster could not survive the fault.
    pub fn inject_fault(&mut self, member: usize, kind: FaultKind) {
        self.simulation.inject_disk_fault(kind, member, &mut self.rng);
    }

    /// Flips one bit in a member's files below `root`. Returns false if there are no such files, or
    /// if they have only zeros.
    pub fn corrupt(&mut self, member: usize, root: &str) -> bool {
        let host = self.host(member);
        let world = &mut self.simulation.world;
        let is_flipped = world.corrupt_file(host, |path| path.starts_with(root)).is_some();
        if is_flipped {
            self.simulation.checker.mark_corrupt(member, self.simulation.world.elapsed());
        }
        is_flipped
    }

    /// Kills a random client, if it is running. Another one starts within 800 ms.
    pub fn kill_client(&mut self) {
        self.simulation.kill_client(&mut self.rng);
    }

    /// Asks the leader to take a snapshot.
    pub fn request_snapshot(&mut self) {
        self.simulation.request_snapshot();
    }

    /// How many snapshots all members have written so far. If a member has two services, only the
    /// main service counts, which is the one that talks to clients.
    #[must_use]
    pub fn snapshots(&self) -> u64 {
        lock(&self.simulation.oracle).snapshots_written
    }

    /// The host of a member.
    #[must_use]
    pub fn host(&self, member: usize) -> HostId {
        self.simulation.members[member].host
    }

    /// Ends all faults, waits until the cluster has recovered, and checks the final state.
    ///
    /// # Errors
    /// The first violated invariant.
    pub fn finish(mut self) -> Result<Outcome, Failure> {
        self.simulation.heal(RECOVERY_TIME_MAX)?;
        self.simulation.finish(Nanos(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_marked_corrupt_only_if_a_bit_was_flipped() -> Result<(), Failure> {
        let mut fixture = Fixture::new(1, 3)?;
        fixture.leader()?;
        assert!(!fixture.corrupt(0, "/missing"));
        assert!(!fixture.simulation.checker.is_corrupt(0));
        assert!(fixture.corrupt(0, "/archive"));
        assert!(fixture.simulation.checker.is_corrupt(0));
        Ok(())
    }
}
