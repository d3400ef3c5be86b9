//! Decides which parts of a node get threads of their own, and when (docs/internals/threads.md).
//!
//! A message that passes from thread to thread waits for each to wake up. So one thread steps all
//! parts for as long as it keeps up, and the node *spreads* over further threads only under load.

use runtime::Nanos;

use crate::stage::{Part, PartKind, Stage};

/// The other cores are for syncs, flushes, the gateway and the kernel's network.
const CORES_PER_THREAD: usize = 2;
/// The node spreads if its thread is busy for this percentage of this time.
const OVERLOAD: (i64, Nanos) = (75, Nanos::from_millis(50));
/// The same for any of its threads, to stay spread. The time is long, to rule out chance.
const LOAD: (i64, Nanos) = (40, Nanos::from_millis(250));
/// It stays spread for this long afterwards, because load comes in bursts.
const LINGER: Nanos = Nanos::from_secs(1);
/// Nothing wakes a thread for what another has written to shared memory, so it looks this often.
pub(crate) const POLL_INTERVAL: Nanos = Nanos::from_micros(50);

/// The parts of a node by thread.
pub(crate) struct Layout {
    /// The first service and those that share its thread. They never leave the node's thread.
    pub(crate) own: Stage,
    /// First the stages of the vital parts, then those of further services.
    pub(crate) others: Vec<Stage>,
    /// False if the other threads are only for the time in which a service is busy.
    pub(crate) may_spread: bool,
}

impl Layout {
    /// Each further thread goes to the next of: all vital parts, the driver, each further service,
    /// the archive, and the driver's sender, which has to be the first part.
    pub(crate) fn new(vital: Vec<Part>, services: Vec<Part>, cores: usize) -> Self {
        let (threads, first_service) = (cores / CORES_PER_THREAD, vital.len());
        let index_of = |kind| vital.iter().position(|it| it.kind == kind);
        let starts = (index_of(PartKind::Archive).into_iter())
            .chain(first_service + 1..first_service + services.len())
            .chain(index_of(PartKind::Module))
            .chain(index_of(PartKind::Driver).map(|sender| sender + 1));
        let starts: Vec<_> = starts.filter(|it| *it > 0).take(threads.saturating_sub(2)).collect();
        let (mut own, mut others) = (Stage::default(), vec![Stage::default()]);
        let mut is_own = false;
        for (index, part) in vital.into_iter().chain(services).enumerate() {
            is_own |= index == first_service;
            if starts.contains(&index) {
                others.push(Stage::default());
                is_own = false;
            }
            others.last_mut().filter(|_| !is_own).unwrap_or(&mut own).parts.push(part);
        }
        Self { own, others, may_spread: threads > 1 }
    }
}

/// Measures for how much of its time one thread has work.
#[derive(Default)]
pub(crate) struct Load {
    window_start: Option<Nanos>,
    /// The start of the last pass, if that had work.
    working_since: Option<Nanos>,
    busy: Nanos,
}

impl Load {
    /// Called after each pass, with its start. Returns until when the node should be spread.
    #[inline]
    pub(crate) fn on_pass(&mut self, now: Nanos, has_work: bool, is_spread: bool) -> Option<Nanos> {
        if let Some(since) = std::mem::replace(&mut self.working_since, has_work.then_some(now)) {
            self.busy = self.busy + (now - since);
        }
        let span = now - *self.window_start.get_or_insert(now);
        let (least_percent, window) = if is_spread { LOAD } else { OVERLOAD };
        self.window_start.take_if(|_| span >= window)?;
        let percent = 100 * std::mem::take(&mut self.busy).0 / span.0;
        self.window_start = Some(now);
        (percent >= least_percent).then(|| now + LINGER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stage::tests::{Log, part};

    /// The names of the parts by thread, beginning with the node's own.
    fn threads(cores: usize, services: &[&'static str]) -> String {
        let part = |kind, name| part(kind, name, None, &Log::default());
        let driver = ["sender", "receiver"].map(|it| part(PartKind::Driver, it));
        let rest = [part(PartKind::Archive, "archive"), part(PartKind::Module, "module")];
        let services = services.iter().map(|it| part(PartKind::Container, it)).collect();
        let layout = Layout::new(driver.into_iter().chain(rest).collect(), services, cores);
        assert_eq!(layout.may_spread, cores >= 4);
        let names =
            |it: &Stage| it.parts.iter().map(|it| it.agent.name()).collect::<Vec<_>>().join(" ");
        [&layout.own].into_iter().chain(&layout.others).map(names).collect::<Vec<_>>().join(" | ")
    }

    #[test]
    fn each_two_cores_give_a_further_thread() {
        for (cores, services, expected) in [
            (0, &["a", "b"][..], "a b | sender receiver archive module"),
            (4, &["a", "b"], "a b | sender receiver archive module"),
            (6, &["a", "b"], "a b | sender receiver | archive module"),
            (8, &["a"], "a | sender receiver | archive | module"),
            (8, &["a", "b", "c"], "a | sender receiver | archive module | b c"),
            (64, &["a", "b"], "a | sender | receiver | archive | module | b"),
            (64, &[], " | sender | receiver | archive | module"),
        ] {
            assert_eq!(threads(cores, services), expected, "{cores}");
        }
    }

    #[test]
    fn it_takes_more_load_to_spread_than_to_stay_spread() {
        let spreads = |busy_tenths, is_spread| {
            let mut load = Load::default();
            let pass = |it: i64| {
                load.on_pass(Nanos::from_micros(100 * it), it % 10 < busy_tenths, is_spread)
            };
            (0..10_000_i64).filter_map(pass).count() > 0
        };
        assert_eq!([2, 3, 7, 8].map(|it| spreads(it, false)), [false, false, false, true]);
        assert_eq!([3, 5].map(|it| spreads(it, true)), [false, true]);
    }
}
