//! Injects faults on members, clients and links.

use ::node::Threads;
use runtime::Nanos;
use runtime::random::Rng;
use sim::{Delay, HostId, LinkFaults, World};

use super::plan::{FaultKind, draw_index};
use super::scenario::FaultEvent;
use super::simulation::SimulationRun;
use super::{Failure, MemberAgent, node};
use crate::lock;

/// Longest time in milliseconds until a member starts again after it was killed or stopped.
const DOWN_TIME_MAX_MS: u64 = 4_000;
/// Largest shift of a wall clock, in seconds.
const CLOCK_SHIFT_MAX_S: u64 = 3_600;

impl SimulationRun {
    /// Injects one scheduled fault. Some faults do nothing if the cluster could not survive them at
    /// present.
    pub(super) fn inject(&mut self, event: FaultEvent) -> Result<(), Failure> {
        let rng = &mut self.scenario.rng(event);
        let (kind, member) = (event.kind, self.draw_member(rng));
        self.log(format_args!("{kind:?} (member {member})"));
        match kind {
            FaultKind::HealLinks => self.mend_links(),
            FaultKind::LossAndDelay
            | FaultKind::LateDatagrams
            | FaultKind::TruncateDatagrams
            | FaultKind::CorruptDatagrams => self.set_link_faults(kind, rng),
            FaultKind::LimitMtu | FaultKind::Cut | FaultKind::Clog | FaultKind::Flap => {
                self.inject_link_fault(kind, member, rng);
            }
            FaultKind::ClogInTurn => self.clog_links_in_turn(member, rng),
            FaultKind::Partition => self.partition(member, rng),
            FaultKind::Chain | FaultKind::Ring | FaultKind::Bridge => {
                self.cut_to_topology(kind, rng)
            }
            FaultKind::Kill => self.kill_or_stop(kind, member, rng, World::kill),
            FaultKind::Stop => self.kill_or_stop(kind, member, rng, World::stop),
            FaultKind::Suspend => return self.suspend(rng),
            FaultKind::Outage => self.inject_outage(rng),
            FaultKind::PowerCut => self.inject_power_cut(member, rng),
            FaultKind::Pause | FaultKind::Freeze | FaultKind::PauseAgent => {
                self.pause_member(kind, member, rng);
            }
            FaultKind::FullDisk
            | FaultKind::FailedSync
            | FaultKind::FailedWrite
            | FaultKind::FailedRead
            | FaultKind::ShortWrite
            | FaultKind::SlowDisk
            | FaultKind::StalledDisk
            | FaultKind::IgnoredSyncs
            | FaultKind::CorruptRead
            | FaultKind::MisdirectedWrite => self.inject_disk_fault(kind, member, rng),
            FaultKind::CorruptFile | FaultKind::Wipe | FaultKind::RestoreBackup => {
                self.inject_file_fault(kind, member, rng);
            }
            FaultKind::SecondProcess => return self.start_second_process(member, rng),
            FaultKind::ShiftClock | FaultKind::ClockDrift => self.change_clock(kind, member, rng),
            FaultKind::KillClient => self.kill_client(rng),
            FaultKind::ReplaceDisk => self.replace_disk(event.number, member, rng),
            FaultKind::MessageLengths | FaultKind::OversizedMessages | FaultKind::Burst => {
                self.change_load(kind, rng)
            }
            FaultKind::RestartClient => self.restart_client(rng),
            FaultKind::NewAddress => self.change_client_address(rng),
            FaultKind::PauseClient => self.pause_client(rng),
            FaultKind::ChangeOptions => self.change_options(member, rng),
            FaultKind::ChangeMembers => self.change_members(rng),
            FaultKind::FailSnapshot => self.fail_snapshot(event.number, member, rng),
            FaultKind::FullMemory => self.fill_memory(member, rng),
            FaultKind::RemoveMemory => self.remove_memory(member),
            FaultKind::TransferLeadership => self.request_transfer(rng),
            FaultKind::Sigterm => self.begin_shutdown(member, rng),
            FaultKind::ReplaceMachine => self.replace_machine(member, rng),
            FaultKind::SwitchRules => self.request_switch(rng),
            FaultKind::ChangeKeys => self.change_keys(rng),
            FaultKind::RestartBackup => self.restart_backup(rng),
            FaultKind::DeposeLeader => self.depose_leader(event.number),
            FaultKind::DistantFollower => self.delay_follower(event.number),
            _ if FaultKind::THREATS.contains(&kind) => self.threaten(event, member, rng),
            FaultKind::SlowQuery => self.order_slow_query(rng),
            FaultKind::Activate => self.activate(),
            FaultKind::FragileRow => self.add_fragile_row(event.number, member, rng),
            _ if FaultKind::SHOP_EVENTS.contains(&kind) => self.releases.due.push_back(event),
            _ if FaultKind::LASTING.contains(&kind) => return self.draw_lasting_fault(kind, rng),
            _ => return self.make_mistake(kind, member, rng),
        }
        Ok(())
    }

    fn threaten(&mut self, event: FaultEvent, member: usize, rng: &mut Rng) {
        match event.kind {
            FaultKind::StepClock => self.step_clock(event.number, member, rng),
            FaultKind::LongOutage => self.begin_long_outage(rng),
            FaultKind::DisksInTurn => self.plan_new_disks(rng),
            FaultKind::ForeignFeed => self.mix_up_feeds(member, rng),
            FaultKind::OlderCopy => self.due_copy = Some((member, rng.clone())),
            kind => self.damage_all(kind, rng),
        }
    }

    fn inject_power_cut(&mut self, member: usize, rng: &mut Rng) {
        self.count_fault(FaultKind::PowerCut);
        self.cut_power(member, DOWN_TIME_MAX_MS, rng);
    }

    fn mend_links(&mut self) {
        self.heal_links();
        self.count_fault(FaultKind::HealLinks);
    }

    /// Counts an injected fault.
    pub(super) fn count_fault(&mut self, kind: FaultKind) {
        self.fault_counts[kind as usize] += 1;
    }

    /// Draws a random member. The leader is drawn more often than any other member.
    fn draw_member(&mut self, rng: &mut Rng) -> usize {
        let any = draw_index(rng, self.members.len());
        if rng.chance(0.4) { self.checker.leader().unwrap_or(any) } else { any }
    }

    /// Kills some of the members that have just voted. After a restart they know of the vote only
    /// from their disks.
    pub(super) fn kill_voters(&mut self) {
        let recent = std::mem::take(&mut lock(&self.votes).recent_voters);
        if !self.plan.kills_voters {
            return;
        }
        let mut rng = self.voter_rng.clone();
        for member in recent {
            if rng.chance(0.15) && self.members.get(member).is_some_and(|it| it.id.is_some()) {
                lock(&self.oracle).totals.vote_kills += 1;
                self.log("a member is killed after its vote");
                self.end_member(member, 100, &mut rng, World::kill);
            }
        }
        self.voter_rng = rng;
    }

    fn kill_or_stop(
        &mut self,
        kind: FaultKind,
        member: usize,
        rng: &mut Rng,
        end: fn(&mut World, sim::ProcessId),
    ) {
        if self.members[member].id.is_some() {
            self.count_fault(kind);
            self.end_member(member, DOWN_TIME_MAX_MS, rng, end);
        }
    }

    /// Draws new faults of one kind for all links. Faults of other kinds stay.
    fn set_link_faults(&mut self, kind: FaultKind, rng: &mut Rng) {
        let links = self.links;
        self.links = match kind {
            FaultKind::LateDatagrams => LinkFaults { late: rng.next_f64() * 0.01, ..links },
            FaultKind::TruncateDatagrams => LinkFaults { truncate: rng.next_f64() * 0.05, ..links },
            FaultKind::CorruptDatagrams => LinkFaults { corrupt: rng.next_f64() * 0.05, ..links },
            _ => draw_link_faults(rng, links),
        };
        lock(&self.oracle).totals.delays += u64::from(self.links.delay != Delay::LOCAL);
        self.count_fault(kind);
        self.world.set_links(self.links);
    }

    /// Injects a fault on the link between a member and a random other host, which may be a host of
    /// clients. Does nothing if the member's own host is drawn.
    fn inject_link_fault(&mut self, kind: FaultKind, member: usize, rng: &mut Rng) {
        let hosts: Vec<_> = self.world.hosts().collect();
        let other = hosts[draw_index(rng, hosts.len())];
        let host = self.members[member].host;
        if other == host {
            return;
        }
        let (from, to) = if rng.chance(0.5) { (host, other) } else { (other, host) };
        let span = draw_duration(rng, 100, 6_000);
        match kind {
            FaultKind::LimitMtu => {
                let mtu = draw_index(rng, 1_400).max(64);
                self.world.set_link(from, to, LinkFaults { mtu, ..self.links });
            }
            FaultKind::Clog => self.world.clog(from, to, Nanos(0), span),
            FaultKind::Flap => {
                // The link stays down or up for 50 to 850 ms each time, in both directions. The
                // leader heartbeat timeout lies in this range.
                let half_period = Nanos::from_millis(50 + rng.below(800).cast_signed());
                self.world.flap(from, to, half_period, span);
                self.world.flap(to, from, half_period, span);
            }
            _ => self.world.cut(from, to),
        }
        self.count_fault(kind);
    }

    /// Clogs all links of a member, one every 50 ms. A clogged link holds back all datagrams until
    /// it opens again. The links open in another order.
    fn clog_links_in_turn(&mut self, member: usize, rng: &mut Rng) {
        let host = self.members[member].host;
        let others = self.world.hosts().filter(|it| *it != host);
        let directions = others.flat_map(|other| [(host, other), (other, host)]);
        for (number, (from, to)) in (0..).zip(directions.collect::<Vec<_>>()) {
            let after = Nanos::from_millis(number * 50);
            let span = draw_duration(rng, 200, 3_000);
            self.world.clog(from, to, after, span);
        }
        self.count_fault(FaultKind::ClogInTurn);
    }

    /// Separates some members from all other hosts: `member`, and a random number of others. At
    /// least one member stays on the other side.
    fn partition(&mut self, member: usize, rng: &mut Rng) {
        let mut side = vec![self.members[member].host];
        let mut others: Vec<_> = (0..self.members.len()).filter(|&it| it != member).collect();
        rng.shuffle(&mut others);
        let extra_members = draw_index(rng, self.members.len() - 1);
        side.extend(others.into_iter().take(extra_members).map(|it| self.members[it].host));
        self.world.partition(&side);
        // Counts how often a leader is cut off from all other members.
        let is_leader_alone = extra_members == 0 && self.checker.leader() == Some(member);
        lock(&self.oracle).totals.leader_partitions += u64::from(is_leader_alone);
        self.count_fault(FaultKind::Partition);
    }

    /// Cuts links between members, so that the remaining ones form a chain, a ring or a bridge. In
    /// a bridge, two groups of members are connected only by the member in the middle.
    fn cut_to_topology(&mut self, kind: FaultKind, rng: &mut Rng) {
        let mut hosts: Vec<_> = self.members.iter().map(|member| member.host).collect();
        rng.shuffle(&mut hosts);
        let count = hosts.len();
        let middle = count / 2;
        let is_linked = |first: usize, second: usize| match kind {
            FaultKind::Chain => second - first == 1,
            FaultKind::Ring => second - first == 1 || second - first == count - 1,
            _ => first == middle || second == middle || (first < middle) == (second < middle),
        };
        for first in 0..count {
            for second in first + 1..count {
                if !is_linked(first, second) {
                    self.world.cut(hosts[first], hosts[second]);
                    self.world.cut(hosts[second], hosts[first]);
                }
            }
        }
        self.count_fault(kind);
    }

    /// Kills all members, or cuts the power of all members. If archives do not sync, always kills
    /// the members, because a power cut would lose acknowledged data.
    pub(super) fn inject_outage(&mut self, rng: &mut Rng) {
        if self.plan.sync == archive::config::SyncLevel::None || rng.chance(0.5) {
            return self.kill_all(rng);
        }
        self.cut_all_power(1_500, rng);
    }

    /// Cuts the power of all members. Each restarts after at most `down_time_max_ms`.
    pub(super) fn cut_all_power(&mut self, down_time_max_ms: u64, rng: &mut Rng) {
        // Disk faults end first. Otherwise a disk that ignores syncs would lose data in this power
        // cut. After the restart, its member could form a majority with others that never had this
        // data, and elect a leader without it.
        (0..self.members.len()).for_each(|member| self.repair(member));
        self.count_fault(FaultKind::Outage);
        (0..self.members.len()).for_each(|member| self.cut_power(member, down_time_max_ms, rng));
    }

    /// Pauses a member, one of its agents, or its whole host. A pause of the host also stops the
    /// host's clocks. Most pauses are short, but some are longer than the timeouts of the member.
    /// [`FaultKind::Pause`] lasts for at most 3 s, the other kinds for at most 12 s.
    fn pause_member(&mut self, kind: FaultKind, member: usize, rng: &mut Rng) {
        let Some(id) = self.members[member].id else { return };
        let longest = [300, 300, 3_000, 12_000][draw_index(rng, 4)];
        let longest = if kind == FaultKind::Pause { longest.min(3_000) } else { longest };
        let span = draw_duration(rng, 1, longest);
        let now = self.world.elapsed();
        match kind {
            FaultKind::Pause => self.world.pause(id, span),
            FaultKind::Freeze => self.world.freeze(self.members[member].host, span),
            _ => {
                use MemberAgent::{Archive, Driver, Module, Service};
                let agent = [Driver, Archive, Module, Service][draw_index(rng, 4)];
                if !self.pause_agent(member, agent, span) {
                    self.world.pause(id, span);
                }
            }
        }
        // `on_paused` records a long pause, after which the test tolerates an exit of the member's
        // process. A freeze is not recorded in this way: no time passes on a frozen host, so no
        // timeout expires, and the process must keep running.
        if kind == FaultKind::Freeze {
            let state = &mut self.members[member];
            state.paused_until = state.paused_until.max(now + span);
        } else {
            self.members[member].on_paused(now, span, kind);
        }
        self.count_fault(kind);
    }

    /// See [`Fixture::pause_agent`](super::fixture::Fixture::pause_agent).
    pub(super) fn pause_agent(&mut self, member: usize, agent: MemberAgent, span: Nanos) -> bool {
        let state = &mut self.members[member];
        let Some(id) = state.id else { return false };
        let (now, is_apart) = (self.world.elapsed(), state.threads == Threads::Dedicated);
        // The indexes are those of the agents that `node::launch` returns.
        match agent {
            MemberAgent::Service => lock(&self.oracle).service_times.occupy(member, now, span),
            MemberAgent::SecondService if self.plan.services > 1 => {
                self.world.pause_agent(id, self.world.agent_count(id) - 1, span);
            }
            MemberAgent::Driver | MemberAgent::Archive | MemberAgent::Module if is_apart => {
                self.world.pause_agent(id, agent as usize, span);
            }
            _ => return false,
        }
        state.on_paused(now, span, FaultKind::PauseAgent);
        true
    }

    /// Starts a second process on the directories of a running member, and checks that it is
    /// refused. This is invariant I-26: see docs/internals/invariants.md, "Invariants".
    fn start_second_process(&mut self, member: usize, rng: &mut Rng) -> Result<(), Failure> {
        let state = &self.members[member];
        // Skips the check if a fault may have ended the first process, because the second one could
        // then rightly start.
        if state.id.is_none() || state.fault_since_start.is_some() {
            return Ok(());
        }
        let host = state.host;
        let now = self.world.now(host);
        let second = node::SecondProcess::ALL[draw_index(rng, node::SecondProcess::ALL.len())];
        let plan = self.members[member].options.as_ref().unwrap_or(&self.plan);
        let mut refusal = None;
        let id = self.world.spawn(host, |ports| {
            refusal = second.attempt_start(plan, member, ports, now);
            Vec::new()
        });
        self.world.kill(id);
        self.count_fault(FaultKind::SecondProcess);
        match refusal {
            Some(reason) => {
                self.log(format_args!("refused: {reason}"));
                Ok(())
            }
            None => Err(self.failure(format!(
                "I-26: member {member}: a second process was not refused: {second:?}"
            ))),
        }
    }

    fn change_clock(&mut self, kind: FaultKind, member: usize, rng: &mut Rng) {
        let host = self.members[member].host;
        if kind == FaultKind::ClockDrift {
            let parts_per_million = i32::try_from(rng.below(2_001)).unwrap_or_default() - 1_000;
            self.world.set_clock_drift(host, parts_per_million);
        } else {
            let max_ms = if rng.chance(0.8) { 300 } else { CLOCK_SHIFT_MAX_S * 1_000 };
            let shift_ms = rng.below(2 * max_ms).cast_signed() - max_ms.cast_signed();
            self.world.shift_wall_clock(host, Nanos::from_millis(shift_ms));
        }
        self.count_fault(kind);
    }

    pub(super) fn end_drift(&mut self, hosts: &[HostId]) {
        hosts.iter().for_each(|&host| self.world.set_clock_drift(host, 0));
        for member in self.members.iter_mut().filter(|it| hosts.contains(&it.host)) {
            member.slow_clock_until = member.slow_clock_until.min(self.world.elapsed());
        }
    }

    /// Ends the drift of all clocks. Sets all wall clocks to the latest of them, or to 1 ms after
    /// the last event of the log if that is later. So the time of the cluster neither goes back nor
    /// stands still.
    pub(super) fn align_clocks(&mut self) {
        let hosts: Vec<_> = self.world.hosts().collect();
        let after_last_event = lock(&self.oracle)
            .last()
            .map_or(0, |last| last.time.saturating_add(1).saturating_mul(1_000_000));
        let clocks = hosts.iter().map(|&host| self.world.now(host).epoch.0);
        let latest = clocks.chain([after_last_event]).max();
        self.end_drift(&hosts);
        for host in hosts {
            let span = latest.unwrap_or_default() - self.world.now(host).epoch.0;
            self.world.shift_wall_clock(host, Nanos(span));
        }
    }

    /// Kills a random client, if it is running. Another one starts within 800 ms.
    pub(super) fn kill_client(&mut self, rng: &mut Rng) {
        self.kill_client_at(draw_index(rng, self.clients.len()), rng);
    }

    pub(super) fn kill_client_at(&mut self, index: usize, rng: &mut Rng) {
        let slot = &mut self.clients[index];
        let Some(id) = slot.id.take() else { return };
        self.world.kill(id);
        if let Some(client) = lock(&slot.ids).take() {
            lock(&self.oracle).on_client_killed(client.process);
        }
        slot.start_at = self.world.elapsed() + draw_duration(rng, 0, 800);
        self.count_fault(FaultKind::KillClient);
    }
}

/// Draws a time from `min` to `max` milliseconds.
pub(super) fn draw_duration(rng: &mut Rng, min: u64, max: u64) -> Nanos {
    Nanos::from_millis((min + rng.below(max - min + 1)).cast_signed())
}

/// Draws loss, bursts, duplicates, reordering and delay anew. The other faults of `links` stay.
fn draw_link_faults(rng: &mut Rng, links: LinkFaults) -> LinkFaults {
    let mut faults = links;
    let mut draw_probability = |max: f64| if rng.chance(0.4) { rng.next_f64() * max } else { 0.0 };
    faults.loss = draw_probability(0.1);
    faults.burst = draw_probability(0.005);
    faults.duplicate = draw_probability(0.1);
    faults.reorder = draw_probability(0.1);
    let micros = |rng: &mut Rng, max| Nanos::from_micros(1 + rng.below(max).cast_signed());
    faults.delay = match rng.below(4) {
        0 | 1 => Delay::LOCAL,
        2 => Delay::Uniform { min: Nanos::from_micros(10), max: micros(rng, 5_000) },
        _ => Delay::Exponential { min: Nanos::from_micros(10), mean: micros(rng, 2_000) },
    };
    faults
}
