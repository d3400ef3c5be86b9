//! An operator who releases programs of the shop while other faults go on (I-51 in
//! docs/internals/invariants.md).
//!
//! A release has three stages. The operator installs the new program on some *nodes*: members, and
//! the standby. The operator then watches the cluster. At last all nodes get the program that is
//! right, and the release ends with the first answer after that. Releases do not overlap.
//!
//! A changed rule concerns one command. So one of the two programs can always replay the whole log.

use std::collections::VecDeque;

use archive::config::SyncLevel;
use cluster::control::Request;
use cluster::fingerprints::{WAIT, Wait};
use runtime::Nanos;
use runtime::random::Rng;
use sim::World;

use super::program::{Layout, Program};
use super::rules::MIGRATION_PANIC;
use crate::cluster::Failure;
use crate::cluster::backup::BackupKind;
use crate::cluster::faults::draw_duration;
use crate::cluster::plan::{FaultKind, draw_index};
use crate::cluster::scenario::FaultEvent;
use crate::cluster::simulation::SimulationRun;
use crate::lock;

/// A part of the message with which a node ends whose state differs from a fingerprint.
const STATE_DIFFERS: &str = "is not what the cluster has acknowledged";
/// A part of the message with which a node ends whose types do not fit a snapshot.
const SNAPSHOT_UNFIT: &str = "cannot restore";
/// A part of the message with which a node ends that has executed what the log calls failed.
const OVERRULED: &str = "has succeeded in this program";
/// Longest time in milliseconds until a node starts with the program that it has got.
const DOWN_TIME_MAX_MS: u64 = 400;
/// The operator acts when the cluster has waited this long for a confirmation.
const PATIENCE: Nanos = Nanos::from_secs(1);
/// The pause between two requests of the operator.
const REQUEST_INTERVAL: Nanos = Nanos::from_millis(400);

/// The release that is under way, and those that wait for its end.
#[derive(Default)]
pub(in crate::cluster) struct Releases {
    current: Option<Release>,
    pub(in crate::cluster) due: VecDeque<FaultEvent>,
    builds: u64,
}

impl Releases {
    /// Whether no release is under way, which could restart any member at any time.
    pub(in crate::cluster) const fn is_idle(&self) -> bool {
        self.current.is_none()
    }
}

/// How a new program differs from the earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// Only in its build.
    Build,
    /// It no longer panics.
    Repair,
    /// In the fee for a command that was executed before.
    PastRule,
    /// In the fee for the command with this id, which the customer has yet to send. Or the new
    /// program panics there.
    FutureRule(u64),
    Layout(Layout),
}

/// One of the two programs of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Earlier,
    New,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Installing,
    Watching,
    /// The answer to a command with a higher id ends the release; `None` while nodes lack the
    /// right program.
    Settling(Option<u64>),
}

struct Release {
    change: Change,
    /// By [`Side`].
    programs: [Program; 2],
    stage: Stage,
    /// The program that the nodes in `queue` get, each after a pause of up to `pause_max_ms`.
    target: Side,
    queue: VecDeque<usize>,
    pause_max_ms: u64,
    next_action: Nanos,
    /// From this time on, the operator gives all nodes the right program, once that is known.
    deadline: Nanos,
    /// The program that agrees with what the cluster has acknowledged; `None` while both do.
    right: Option<Side>,
    /// Whether most members have had the new program at the same time.
    had_quorum: bool,
    /// The member to which the operator transfers the leadership.
    successor: Option<usize>,
    /// When the customer sends the command of [`Change::FutureRule`]; `None` once it has.
    dispute_at: Option<Nanos>,
    /// Since when the cluster has waited for a confirmation.
    waiting_since: Option<Nanos>,
    rng: Rng,
}

const fn is_for_one_node(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::CarelessMember | FaultKind::LonePanic)
}

impl Side {
    const fn other(self) -> Self {
        match self {
            Self::Earlier => Self::New,
            Self::New => Self::Earlier,
        }
    }
}

impl Release {
    const fn program(&self, side: Side) -> &Program {
        &self.programs[side as usize]
    }

    /// The program that all nodes have to get in the end; `None` while that is open.
    fn outcome(&self, rules: u32) -> Option<Side> {
        match self.change {
            Change::Build => Some(self.target),
            Change::Repair => Some(Side::New),
            Change::Layout(Layout::Extended) => (rules > 1).then_some(Side::New),
            Change::Layout(_) => Some(Side::Earlier),
            Change::PastRule | Change::FutureRule(_) => self.right,
        }
    }

    /// Notes that an answer, or the end of a node, shows this program to be the right one.
    fn decide(&mut self, side: Side) -> Result<(), &'static str> {
        let is_open = matches!(self.change, Change::FutureRule(_)) && self.dispute_at.is_none()
            || (self.change, side) == (Change::Repair, Side::New);
        match self.right {
            Some(right) if right == side => return Ok(()),
            Some(_) => return Err("the other program has decided before"),
            None if !is_open => return Err("both programs have come to the same states"),
            None if side == Side::New && !self.had_quorum => {
                return Err("only a minority has had the new program");
            }
            None => self.right = Some(side),
        }
        Ok(())
    }
}

impl SimulationRun {
    /// First step: the shop gets a row that no snapshot can restore. Second step: a snapshot.
    /// Third step: one member or all of them restart.
    pub(in crate::cluster) fn add_fragile_row(
        &mut self,
        number: u64,
        member: usize,
        rng: &mut Rng,
    ) {
        match number % 10 {
            _ if !self.plan.has_shop => {}
            0 => {
                lock(&self.oracle).sales().order_fragile_row();
                self.count_fault(FaultKind::FragileRow);
            }
            1 => self.request_snapshot(),
            _ if rng.chance(0.3) => self.kill_all(rng),
            _ => self.end_member(member, DOWN_TIME_MAX_MS, rng, World::stop),
        }
    }

    /// Begins the next release, if the last one has ended and the shop has answered.
    pub(in crate::cluster) fn begin_due_release(&mut self) -> Result<(), Failure> {
        let has_answered =
            lock(&self.oracle).sales.as_ref().is_some_and(|it| it.last_answered() > 0);
        let is_possible = has_answered && self.releases.current.is_none() && !self.plan.is_hostile;
        let Some(event) = is_possible.then(|| self.releases.due.pop_front()).flatten() else {
            return Ok(());
        };
        let mut rng = self.scenario.rng(event);
        let is_at_once = event.kind == FaultKind::CarelessRestart
            || matches!(event.kind, FaultKind::NewBuild | FaultKind::RepairedBuild)
                && rng.chance(0.5);
        if is_at_once {
            self.await_shop_answer()?;
        }
        let Some((change, programs)) = self.draw_change(event.kind, &mut rng) else {
            return Ok(());
        };
        let (now, queue) = (self.world.elapsed(), self.draw_nodes(event.kind, &mut rng));
        let is_for_leader = is_for_one_node(event.kind) && rng.chance(0.6);
        let is_early = rng.chance(0.3);
        let dispute_at =
            if is_early { now + draw_duration(&mut rng, 0, 1_000) } else { Nanos::MAX };
        let is_wrong = matches!(change, Change::PastRule | Change::Layout(Layout::Renamed));
        let mut release = Release {
            change,
            programs,
            stage: Stage::Installing,
            target: Side::New,
            successor: queue
                .front()
                .copied()
                .filter(|&it| is_for_leader && it < self.members.len()),
            queue,
            pause_max_ms: [300, 1_500][draw_index(&mut rng, 2)],
            next_action: now,
            deadline: Nanos::MAX,
            right: is_wrong.then_some(Side::Earlier),
            had_quorum: false,
            dispute_at: matches!(change, Change::FutureRule(_)).then_some(dispute_at),
            waiting_since: None,
            rng,
        };
        self.log(format_args!("release {change:?} on nodes {:?}", release.queue));
        self.count_fault(event.kind);
        lock(&self.oracle).sales().is_watched = true;
        lock(&self.oracle).service_faults.had_other_state |=
            is_wrong || release.dispute_at.is_some() || change == Change::Repair;
        if is_at_once {
            self.install_at_once(&mut release);
        }
        self.releases.current = Some(release);
        Ok(())
    }

    /// Runs for a short time until the customer gets an answer, which no fingerprint covers yet.
    fn await_shop_answer(&mut self) -> Result<(), Failure> {
        let last_answered = |it: &Self| lock(&it.oracle).sales().last_answered();
        let (before, end) = (last_answered(self), self.world.elapsed() + REQUEST_INTERVAL);
        while last_answered(self) == before && self.world.elapsed() < end {
            self.run(Nanos::from_millis(2))?;
        }
        Ok(())
    }

    /// Returns the change with the earlier and the new program; `None` for a second migration.
    fn draw_change(&mut self, kind: FaultKind, rng: &mut Rng) -> Option<(Change, [Program; 2])> {
        let mut oracle = lock(&self.oracle);
        let sales = oracle.sales();
        let earlier = sales.programs[0].clone();
        self.releases.builds += 1;
        let mut new = Program { build: self.releases.builds, ..earlier.clone() };
        let is_first_layout = earlier.layout == Layout::First;
        let (change, command) = match (kind, rng.below(8)) {
            (FaultKind::NewBuild, _) => (Change::Build, None),
            (FaultKind::RepairedBuild, _) => {
                new.is_repaired = true;
                (Change::Repair, None)
            }
            // A single member is a quorum, whose panic would not be a lone one.
            (FaultKind::LonePanic, _) if self.plan.listed_member_count() < 3 => return None,
            (FaultKind::Migration, _) if !is_first_layout => return None,
            (FaultKind::Migration, _) => {
                let layouts = [Layout::Extended, Layout::Dropping, Layout::Failing];
                (Change::Layout(layouts[draw_index(rng, layouts.len())]), None)
            }
            (FaultKind::LonePanic, _) | (_, 7) => {
                let id = sales.new_id();
                sales.poisoned.insert(id);
                new.panics_at = Some(id);
                new.build = if kind == FaultKind::LonePanic { earlier.build } else { new.build };
                (Change::FutureRule(id), None)
            }
            (_, 0) if is_first_layout => (Change::Layout(Layout::Renamed), None),
            (_, 0..2) => (Change::PastRule, Some(sales.draw_executed(rng))),
            (_, 2..4) => (Change::PastRule, Some(sales.last_answered())),
            _ => {
                let id = sales.new_id();
                (Change::FutureRule(id), Some(id))
            }
        };
        if let Some(id) = command.filter(|id| !new.charged.remove(id)) {
            new.charged.insert(id);
        }
        if let Change::Layout(layout) = change {
            new.layout = layout;
        }
        Some((change, [earlier, new]))
    }

    fn node_count(&self) -> usize {
        self.members.len() + usize::from(self.plan.backup == Some(BackupKind::Standby))
    }

    /// The nodes that get the new program, in order.
    fn draw_nodes(&self, kind: FaultKind, rng: &mut Rng) -> VecDeque<usize> {
        let mut nodes: Vec<_> = (0..self.node_count()).collect();
        rng.shuffle(&mut nodes);
        if is_for_one_node(kind) {
            nodes.truncate(1);
        } else if kind == FaultKind::CarelessMajority {
            // Mostly the leader keeps the earlier program, so that the others outvote it.
            let spared = self.checker.leader().filter(|_| rng.chance(0.7));
            nodes.retain(|&node| node < self.members.len() && Some(node) != spared);
            nodes.truncate(self.plan.quorum());
        }
        nodes.into()
    }

    /// Installs the target on all nodes, after an orderly stop, a kill or a power cut.
    fn install_at_once(&mut self, release: &mut Release) {
        let has_syncs = self.plan.sync != SyncLevel::None;
        let manner = draw_index(&mut release.rng, if has_syncs { 3 } else { 2 });
        if manner == 2 {
            self.cut_all_power(DOWN_TIME_MAX_MS, &mut release.rng);
        }
        while let Some(node) = release.queue.pop_front() {
            self.install(release, node, manner == 0);
        }
    }

    fn install(&mut self, release: &mut Release, node: usize, is_orderly: bool) {
        let program = release.program(release.target).clone();
        self.log(format_args!("node {node} gets build {}", program.build));
        lock(&self.oracle).sales().programs[node] = program;
        release.had_quorum |= self.has_quorum(release.program(Side::New));
        let end = if is_orderly { World::stop } else { World::kill };
        if node < self.members.len() {
            self.end_member(node, DOWN_TIME_MAX_MS, &mut release.rng, end);
            self.restart_recovery();
        } else if self.backup.as_ref().is_some_and(|standby| standby.id.is_some()) {
            self.end_backup(false, draw_duration(&mut release.rng, 0, DOWN_TIME_MAX_MS));
        }
    }

    fn nodes_with(&self, program: &Program) -> Vec<usize> {
        let programs = lock(&self.oracle).sales().programs.clone();
        (0..programs.len()).filter(|&node| programs[node] == *program).collect()
    }

    fn has_quorum(&self, program: &Program) -> bool {
        let listed = self.plan.listed_member_count();
        self.nodes_with(program).iter().filter(|&&node| node < listed).count() > listed / 2
    }

    /// Lets the operator act. Call this when the ends of all processes have been judged.
    pub(in crate::cluster) fn supervise_release(&mut self) {
        let Some(mut release) = self.releases.current.take() else { return };
        let now = self.world.elapsed();
        // A shorter list of members can make the holders of the new program a quorum.
        release.had_quorum |= self.has_quorum(release.program(Side::New));
        self.follow_dispute(&mut release);
        release.waiting_since =
            self.awaits_confirmation().then(|| release.waiting_since.unwrap_or(now));
        if release.waiting_since.take_if(|since| now > *since + PATIENCE).is_some() {
            self.end_waiting(&mut release);
        }
        let outcome = release.outcome(lock(&self.oracle).sales().rules());
        let is_settling = matches!(release.stage, Stage::Settling(_));
        if let Some(side) = outcome.filter(|_| now >= release.deadline && !is_settling) {
            self.settle(&mut release, side);
        }
        if now >= release.next_action && self.advance(&mut release) {
            self.log(format_args!("the release ends with the program {:?}", release.target));
            let mut oracle = lock(&self.oracle);
            let is_new = release.target == Side::New;
            oracle.totals.careless_futures += u64::from(is_new && release.right.is_some());
            oracle.totals.migrations +=
                u64::from(is_new && matches!(release.change, Change::Layout(_)));
            oracle.totals.withdrawn_releases += u64::from(!is_new);
            oracle.sales().is_watched = false;
            return;
        }
        self.releases.current = Some(release);
    }

    /// Lets the customer send the command in which the programs differ, and reads its receipt.
    fn follow_dispute(&mut self, release: &mut Release) {
        let Change::FutureRule(id) = release.change else { return };
        let (now, mut oracle) = (self.world.elapsed(), lock(&self.oracle));
        if release.dispute_at.take_if(|at| now >= release.deadline.min(*at)).is_some() {
            oracle.sales().insist_on(id);
        }
        let Some(is_changed) = oracle.sales().is_changed(id) else { return };
        let side = if is_changed { Side::New } else { Side::Earlier };
        if let Err(reason) = release.decide(side) {
            oracle.fail(format!("I-51: the customer sees the program {side:?}, but {reason}"));
        }
    }

    /// Takes the next step. Returns whether the release has ended.
    fn advance(&mut self, release: &mut Release) -> bool {
        let now = self.world.elapsed();
        if let Some(node) = release.queue.pop_front() {
            let is_orderly = release.rng.chance(0.7);
            self.install(release, node, is_orderly);
            release.next_action = now + draw_duration(&mut release.rng, 0, release.pause_max_ms);
            return false;
        }
        match release.stage {
            Stage::Installing => {
                release.stage = Stage::Watching;
                let end = now + draw_duration(&mut release.rng, 2_000, 4_000);
                release.deadline = release.deadline.min(end);
            }
            Stage::Watching => self.watch(release),
            Stage::Settling(None) => {
                release.stage = Stage::Settling(Some(lock(&self.oracle).sales().new_id()));
            }
            Stage::Settling(Some(id)) => return lock(&self.oracle).sales().last_answered() > id,
        }
        false
    }

    fn watch(&mut self, release: &mut Release) {
        let now = self.world.elapsed();
        release.next_action = now + REQUEST_INTERVAL;
        release.successor.take_if(|it| self.checker.leader() == Some(*it));
        if let Some(successor) = release.successor {
            return self.request_transfer_to(Some(successor));
        }
        if let Some(at) = &mut release.dispute_at {
            *at = (now + draw_duration(&mut release.rng, 0, 1_500)).min(*at);
        }
        if matches!(release.change, Change::Layout(layout) if layout != Layout::Renamed) {
            self.request_rules(2);
            let fills_disks =
                self.scenario.fault_events.iter().any(|it| it.kind == FaultKind::FullDisk);
            if now < release.deadline && fills_disks && release.rng.chance(0.3) {
                let member = draw_index(&mut release.rng, self.members.len());
                self.inject_disk_fault(FaultKind::FullDisk, member, &mut release.rng);
            }
        }
    }

    /// Begins to give this program to all nodes that lack it.
    fn retarget(&mut self, release: &mut Release, side: Side) {
        let holders = self.nodes_with(release.program(side));
        let mut others: Vec<_> =
            (0..self.node_count()).filter(|it| !holders.contains(it)).collect();
        release.rng.shuffle(&mut others);
        (release.target, release.queue) = (side, others.into());
        (release.next_action, release.pause_max_ms) = (self.world.elapsed(), 300);
    }

    fn settle(&mut self, release: &mut Release, side: Side) {
        self.retarget(release, side);
        release.stage = Stage::Settling(None);
    }

    /// The cluster waits, because no member has the build that gave the last answers.
    fn end_waiting(&mut self, release: &mut Release) {
        let is_complete =
            self.nodes_with(release.program(release.target)).len() == self.node_count();
        let is_sound = matches!(
            release.change,
            Change::Build | Change::Repair | Change::Layout(Layout::Extended)
        );
        let is_settling = matches!(release.stage, Stage::Settling(_));
        let goes_back = release.change == Change::Build && !is_settling && release.rng.chance(0.5);
        match release.outcome(1) {
            _ if goes_back => self.settle(release, Side::Earlier),
            // The other program may have answered, unless it has never had a quorum.
            _ if is_sound || is_settling => {
                if is_complete && (release.target == Side::New || release.had_quorum) {
                    let is_asked = self.ask_leader(Request::Confirm);
                    lock(&self.oracle).totals.confirmations += u64::from(is_asked);
                }
            }
            Some(side) => self.settle(release, side),
            None => self.retarget(release, release.target.other()),
        }
    }

    /// Judges a node that has ended by itself. Returns whether the release explains that.
    ///
    /// # Errors
    /// The node has ended because of its state, but its program is right.
    /// Or a migration has ended it.
    pub(in crate::cluster) fn judge_exit(
        &mut self,
        node: usize,
        cause: &str,
    ) -> Result<bool, Failure> {
        // Flipped bits give the nodes different logs.
        if self.plan.is_hostile {
            return Ok(false);
        }
        if cause.contains(MIGRATION_PANIC) {
            return Err(self.failure(format!("I-53: a switch ends node {node}: {cause}")));
        }
        if cause.contains(OVERRULED) {
            return Err(self.failure(format!("I-51: node {node} does not follow the log: {cause}")));
        }
        let mut oracle = lock(&self.oracle);
        let program = oracle.sales.as_ref().map(|sales| sales.programs[node].clone());
        let is_renamed = program.as_ref().is_some_and(|it| it.layout == Layout::Renamed);
        let is_about_state =
            cause.contains(STATE_DIFFERS) || is_renamed && cause.contains(SNAPSHOT_UNFIT);
        if !is_about_state {
            return Ok(false);
        }
        oracle.totals.wrong_exits += 1;
        if oracle.service_faults.is_wrong(node) {
            return Ok(true);
        }
        drop(oracle);
        let now = self.world.elapsed();
        let verdict =
            self.releases.current.as_mut().map_or(Err("all have one program"), |release| {
                let is_new = program.as_ref() == Some(release.program(Side::New));
                let noticed = now + draw_duration(&mut release.rng, 0, 2_000);
                release.deadline = release.deadline.min(noticed);
                release.decide(if is_new { Side::Earlier } else { Side::New })
            });
        self.restart_recovery();
        let violation = |reason| format!("I-51: node {node} ends, but {reason}: {cause}");
        verdict.map(|()| true).map_err(|reason| self.failure(violation(reason)))
    }

    /// A release ends members also after the other faults. The time without a leader counts anew.
    fn restart_recovery(&mut self) {
        let now = self.world.elapsed();
        self.checker.recovery.iter_mut().for_each(|recovery| recovery.on_fault(now));
    }

    /// Lets the operator finish the present release as soon as possible, and begin no other.
    pub(in crate::cluster) fn hurry_releases(&mut self) {
        self.releases.due.clear();
        self.releases.current.iter_mut().for_each(|release| release.deadline = Nanos(0));
    }

    /// Describes what the shop lacks after faults have ended; `None` if it has recovered.
    pub(in crate::cluster) fn describe_shop_lag(&self) -> Option<String> {
        let Some(Release { change, stage, target, right, .. }) = &self.releases.current else {
            return lock(&self.oracle).sales.as_ref()?.describe_lag();
        };
        Some(format!("I-54: the release {change:?} is {stage:?} with {target:?}; right: {right:?}"))
    }

    /// Whether the leader reports that no member has the build that gave the last answers.
    fn awaits_confirmation(&self) -> bool {
        let wait = self.checker.leader().and_then(|it| self.read_counter(it, WAIT.type_id));
        wait == Some(Wait::NoWitness as i64)
    }
}
