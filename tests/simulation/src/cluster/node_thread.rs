//! The thread of a node, on which services can take time, and the relief threads beside it.
//!
//! A call of a service takes no virtual time. So the service only records how long its calls would
//! have taken, and the node's thread stands still for that time after the pass.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use node::{Node, Relief};
use runtime::{Agent, Halt, Nanos, Now, Work};

use super::lasting_faults::FOREVER;
use super::oracle::Oracle;
use crate::lock;

/// The longest time until the relief thread of a real node notices a busy service.
const RELIEF_DELAY: Nanos = Nanos::from_millis(120);
/// How long a starved member runs at a time.
const TIME_SLICE: Nanos = Nanos::from_millis(3);
/// A time slice has at least this many passes, however coarse the steps of the world are.
const SLICE_PASSES_MIN: u32 = 6;

/// How long the main services of the members take. All times are those of the world.
#[derive(Debug, Default)]
pub(super) struct ServiceTimes {
    /// By member: the time that each event takes.
    pub(super) per_event: BTreeMap<usize, Nanos>,
    /// The time that it takes to write or load a record of a snapshot.
    pub(super) per_record: Nanos,
    /// By member: how many such records its services have written or loaded.
    pub(super) record_counts: BTreeMap<usize, u64>,
    /// The number of an event that takes long on all members, and how long it takes.
    pub(super) long_step: Option<(u64, Nanos)>,
    /// By starved member: the time in which its threads get one time slice.
    pub(super) slice_periods: BTreeMap<usize, Nanos>,
    /// By member: when the service returns.
    busy_until: BTreeMap<usize, Nanos>,
}

impl ServiceTimes {
    /// Called when a member's service has applied event number `count`.
    pub(super) fn on_applied(&mut self, member: usize, count: u64, now: Nanos) {
        let long_step = self.long_step.filter(|(event, _)| *event == count).map(|(_, span)| span);
        if let Some(span) = long_step.or_else(|| self.per_event.get(&member).copied()) {
            self.occupy(member, now, span);
        }
    }

    pub(super) fn on_record(&mut self, member: usize, now: Nanos) {
        *self.record_counts.entry(member).or_default() += 1;
        self.occupy(member, now, self.per_record);
    }

    /// Keeps a member's service busy for `span`, after the calls that it is busy with.
    pub(super) fn occupy(&mut self, member: usize, now: Nanos, span: Nanos) {
        let until = self.busy_until.entry(member).or_default();
        *until = now.max(*until) + span;
    }

    /// Whether a member's service is in a call that outlasts each run.
    pub(super) fn is_hung(&self, member: usize, now: Nanos) -> bool {
        self.busy_until.get(&member).is_some_and(|until| *until - now >= FOREVER)
    }

    /// Makes a member's service return now.
    pub(super) fn release(&mut self, member: usize) {
        self.busy_until.remove(&member);
    }
}

/// Steps a node unless its service is busy, and its [`Relief`]s. One agent stands for all these
/// threads, so a disk that blocks one of them blocks the others too.
pub(super) struct NodeThread {
    node: Node,
    reliefs: Vec<Relief>,
    /// When the relief thread takes over; `None` while the service is not busy.
    relief_at: Option<Nanos>,
    /// Of a starved member: the number of its last time slice, and the passes in it.
    slice: (i64, u32),
    member: usize,
    oracle: Arc<Mutex<Oracle>>,
}

impl NodeThread {
    pub(super) fn new(node: Node, member: usize, oracle: Arc<Mutex<Oracle>>) -> Self {
        Self { reliefs: node.reliefs(), node, relief_at: None, slice: (0, 0), member, oracle }
    }

    /// For how much longer the threads wait for a core; `None` if they have one.
    fn time_without_core(&mut self, now: Now) -> Option<Nanos> {
        let period = *lock(&self.oracle).service_times.slice_periods.get(&self.member)?;
        let elapsed = Nanos(now.mono.0.rem_euclid(period.0));
        let number = now.mono.0.div_euclid(period.0);
        self.slice = (number, if self.slice.0 == number { self.slice.1 + 1 } else { 0 });
        (elapsed >= TIME_SLICE && self.slice.1 >= SLICE_PASSES_MIN).then(|| period - elapsed)
    }

    /// Steps them against the way of a message, which the node's own thread never does. Unless
    /// they have noticed a busy service, they work only while the node is spread.
    fn step_reliefs(&self, has_noticed: bool, now: Now) -> Work {
        let step = |it: &Relief| it.step(if has_noticed { it.passes()? } else { u64::MAX }, now);
        self.reliefs.iter().rev().filter_map(step).fold(Work::NONE, Work::and)
    }

    /// For how much longer the service is busy; `None` if it has returned.
    fn busy_time(&self) -> Option<Nanos> {
        let oracle = lock(&self.oracle);
        let until = *oracle.service_times.busy_until.get(&self.member)?;
        (until > oracle.now).then(|| until - oracle.now)
    }
}

impl Agent for NodeThread {
    fn name(&self) -> &str {
        self.node.name()
    }

    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        self.node.on_start(now)
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        if let Some(wait) = self.time_without_core(now) {
            return Ok(Work::NONE.due(now.mono + wait));
        }
        let Some(busy_time) = self.busy_time() else {
            self.relief_at = None;
            return Ok(self.node.do_work(now)?.and(self.step_reliefs(false, now)));
        };
        let relief_at = *self.relief_at.get_or_insert(now.mono + RELIEF_DELAY);
        let work = if now.mono < relief_at {
            self.step_reliefs(false, now).due(relief_at)
        } else {
            self.step_reliefs(true, now)
        };
        Ok(work.due(now.mono + busy_time))
    }

    fn on_close(&mut self, now: Now) {
        self.node.on_close(now);
    }
}
