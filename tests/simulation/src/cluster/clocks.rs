//! Wall clocks that are wrong by hours or months, and outages that last as long. The time of the
//! log must follow the clocks of a majority (I-56 in docs/internals/invariants.md), and idempotency
//! keys must not age by a jump (I-49).

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::Nanos;
use runtime::random::Rng;
use sim::World;

use super::plan::FaultKind;
use super::simulation::SimulationRun;
use crate::lock;

/// Longest time in milliseconds until a member starts again.
const DOWN_TIME_MAX_MS: u64 = 1_000;
/// By how much the time of the log may be ahead of the clocks of a majority: the 500 ms of the
/// product, and what a clock that drifts gains in a run.
const LEAD_MAX: Nanos = Nanos::from_millis(700);
/// For this long the members count the last report of a clock, although it may be corrected by now.
const REPORT_LIFETIME: Nanos = Nanos::from_secs(3);

/// What the test knows about the true time.
#[derive(Debug, Default)]
pub(super) struct TimeLimits {
    /// The most that the clocks of a majority were ever ahead of the time of the world. The log's
    /// time never goes back, so it may stay that far ahead.
    majority_offset: Option<Nanos>,
    /// By member: the highest offset of its clock that may still count, and when it last had that.
    reported: BTreeMap<usize, (Nanos, Nanos)>,
    /// By caller and key: when a client first used the key.
    first_uses: BTreeMap<(u8, u8), Nanos>,
}

impl TimeLimits {
    /// Returns the violation, if an event has a time in milliseconds that no majority has reached.
    pub(super) fn check_event(&self, time: i64, now: Nanos) -> Option<String> {
        let lead = time - (now + self.majority_offset?).as_millis();
        (lead > LEAD_MAX.as_millis())
            .then(|| format!("I-56: the log's time is {lead} ms ahead of the clocks of a majority"))
    }

    /// The offset with which a clock may count, if it has this one now.
    fn counted(&mut self, member: usize, offset: Nanos, now: Nanos) -> Nanos {
        let (highest, at) = self.reported.entry(member).or_insert((offset, now));
        if offset + LEAD_MAX >= *highest || now > *at + REPORT_LIFETIME {
            (*highest, *at) = (offset, now);
        }
        *highest
    }

    pub(super) fn on_key_used(&mut self, key: (u8, u8), now: Nanos) {
        self.first_uses.entry(key).or_insert(now);
    }

    /// The most that a key can have aged since its first use.
    pub(super) fn age_max(&self, key: (u8, u8), now: Nanos) -> Duration {
        let first_use = self.first_uses.get(&key).copied().unwrap_or_default();
        Duration::from_nanos((now - first_use).0.cast_unsigned())
    }
}

/// Two to 48 hours, or one to six months.
fn draw_jump(rng: &mut Rng) -> Nanos {
    let hours = if rng.chance(0.5) { 2 + rng.below(47) } else { 24 * (30 + rng.below(150)) };
    Nanos::from_secs((3_600 * hours + rng.below(3_600)).cast_signed())
}

impl SimulationRun {
    /// First step: sets the clock of a member, which may boot with it. Second step: mostly corrects
    /// the clock that has been wrong for the longest time. Only a minority has such a clock, or the
    /// only member.
    pub(super) fn step_clock(&mut self, number: u64, member: usize, rng: &mut Rng) {
        if !number.is_multiple_of(10) {
            if !self.clock_steps.is_empty() && rng.chance(0.7) {
                let (host, step) = self.clock_steps.remove(0);
                self.world.shift_wall_clock(host, Nanos(-step.0));
            }
            return;
        }
        let listed = self.plan.listed_member_count();
        if self.clock_steps.len() >= ((listed - 1) / 2).max(1) {
            return;
        }
        let member = member % listed;
        let step = Nanos(draw_jump(rng).0 * if rng.chance(0.7) { 1 } else { -1 });
        if rng.chance(0.3) {
            self.end_member(member, DOWN_TIME_MAX_MS, rng, World::kill);
        }
        let host = self.members[member].host;
        self.world.shift_wall_clock(host, step);
        self.clock_steps.push((host, step));
        self.log(format_args!("the clock of member {member} is set by {} ms", step.as_millis()));
        self.count_fault(FaultKind::StepClock);
    }

    /// Takes back the steps of [`Self::step_clock`].
    pub(super) fn correct_clocks(&mut self) {
        for (host, step) in std::mem::take(&mut self.clock_steps) {
            self.world.shift_wall_clock(host, Nanos(-step.0));
        }
    }

    /// Ends all members, and moves the wall clocks of all hosts on.
    pub(super) fn begin_long_outage(&mut self, rng: &mut Rng) {
        if rng.chance(0.3) {
            let members = 0..self.members.len();
            members.for_each(|it| self.end_member(it, DOWN_TIME_MAX_MS, rng, World::stop));
        } else {
            self.inject_outage(rng);
        }
        let span = draw_jump(rng);
        self.world.hosts().for_each(|host| self.world.shift_wall_clock(host, span));
        self.log(format_args!("the outage lasts for {} ms", span.as_millis()));
        self.count_fault(FaultKind::LongOutage);
    }

    /// Notes the time that the clocks of a majority have reached.
    pub(super) fn observe_clocks(&self) {
        let (count, times) = (self.plan.listed_member_count(), &mut lock(&self.oracle).times);
        let counted = |it| times.counted(it, self.clock_offset(it), self.world.elapsed());
        let mut offsets: Vec<_> = (0..count).map(counted).collect();
        offsets.sort_unstable();
        times.majority_offset = times.majority_offset.max(Some(offsets[(count - 1) / 2]));
    }

    /// Lets the log follow the clock of this member, as when the member is a quorum alone.
    pub(super) fn trust_clock_of(&self, member: usize) {
        let offset = &mut lock(&self.oracle).times.majority_offset;
        *offset = Some(self.clock_offset(member)).max(*offset);
    }

    fn clock_offset(&self, member: usize) -> Nanos {
        Nanos(self.world.now(self.members[member].host).epoch.0) - self.world.elapsed()
    }
}
