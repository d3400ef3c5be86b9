//! The invariants that hold while [faults last](super::lasting_faults): see
//! docs/internals/invariants.md.
//!
//! - I-36: while a majority of the members is sound and runs, each message and each query is
//!   answered. If that takes longer than the bound, the run goes on, and ends as late.
//! - I-37: if all members are slow, there are at most three elections.
//! - I-38: sound members that are in service purge their logs.

use std::collections::{BTreeMap, VecDeque};

use consensus::ElectionState;
use runtime::{Nanos, Ports};

use super::node::SEGMENT_LENGTH;
use super::plan::FaultKind;
use super::simulation::SimulationRun;
use super::{Failure, node, records};
use crate::lock;

/// The bound of I-36 is twice the limit of the work that waits, and 3 s.
const WAIT_MAX: Nanos = Nanos::from_millis(2 * 1_200 + 3_000);
/// The same with the limit for services. It also holds for a slow disk or core, and if a sick
/// leader takes a snapshot: see docs/internals/progress.md.
const SERVICE_WAIT_MAX: Nanos = Nanos::from_millis(2 * 5_200 + 3_000);
/// If all syncs are slow, the bound grows by this many: for two snapshots and a new segment.
const REQUEST_SYNCS: i64 = 30;
/// Each election then adds this many.
const ELECTION_SYNCS: i64 = 40;
/// A request that has waited this much longer than its bound counts as never answered.
const LATENESS_MAX: Nanos = Nanos::from_secs(60);
const NEEDLESS_ELECTIONS_MAX: usize = 3;
/// A run follows the requests that are submitted within the bound and this time.
const OBSERVATION_MARGIN: Nanos = Nanos::from_secs(2);
/// Of a longer bound, it follows only the requests of this time.
const OBSERVATION_MAX: Nanos = Nanos::from_secs(30);
/// Longest time from the snapshots that allow a purge until the purge. A leader waits 10 s for the
/// status of a stuck member, and 10 s for a replay that does not advance.
const PURGE_DELAY_MAX: Nanos = Nanos::from_secs(25);
/// Time in which a run with purges passes a stuck member by several segments and snapshots.
const LOG_GROWTH_TIME: Nanos = Nanos::from_secs(7);
/// A catch-up carries one receiver window in this time, if the window is what limits it.
const WINDOW_TIME: Nanos = Nanos::from_millis(20);
/// A run fails if its sound members have not run for long enough within this time.
const VERDICT_TIME_MAX: Nanos = Nanos::from_secs(90);

/// What the cluster has to achieve under its lasting faults.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// A description of each lasting fault. Nothing is checked while there is none.
    faults: Vec<String>,
    wait_max: Nanos,
    /// Since when a sound majority has run without a further lasting fault.
    majority_since: Option<Nanos>,
    /// Since when that majority has also been in service. It may run and not get the log, if a sick
    /// leader reaches another majority.
    in_service_since: Option<Nanos>,
    /// When a sick leader was last seen in a snapshot.
    sick_snapshot_at: Option<Nanos>,
    /// When the oldest request without an answer was submitted.
    oldest_request: Nanos,
    /// If all members are slow: the number of terms before, and what an election adds to the bound.
    all_slow: Option<(usize, Nanos)>,
    /// Times at which all sound members had the snapshots for a purge, and up to which position.
    due_purges: VecDeque<(Nanos, i64)>,
    /// By sick member: the end of its log, and when that last changed.
    sick_log_ends: BTreeMap<usize, (i64, Nanos)>,
    /// See [`Outcome::longest_wait`](super::Outcome::longest_wait).
    pub(super) longest_wait: Option<Nanos>,
}

impl Liveness {
    pub(super) fn on_sick_member(&mut self, kind: FaultKind, description: String) {
        use FaultKind::{HungService, SlowIo, SlowService, SlowSync, Starved};
        let wait_max = match kind {
            HungService | SlowService | SlowSync | SlowIo | Starved => SERVICE_WAIT_MAX,
            _ => WAIT_MAX,
        };
        (self.wait_max, self.majority_since) = (self.wait_max.max(wait_max), None);
        (self.in_service_since, self.all_slow) = (None, None);
        self.due_purges.clear();
        self.faults.push(description);
    }

    /// How long a request that was submitted at this time may wait.
    fn bound(&self, submitted: Nanos) -> Nanos {
        let meets_snapshot = self.sick_snapshot_at >= Some(submitted);
        if meets_snapshot { self.wait_max.max(SERVICE_WAIT_MAX) } else { self.wait_max }
    }

    pub(super) fn end(&mut self) {
        *self = Self { longest_wait: self.longest_wait, ..Self::default() };
    }
}

impl SimulationRun {
    /// Called when one event takes `step` on all members, or each sync takes `sync`.
    pub(super) fn expect_delay(&mut self, description: String, step: Nanos, sync: Nanos) {
        self.liveness.all_slow =
            Some((self.checker.won_terms.len(), Nanos(ELECTION_SYNCS * sync.0)));
        self.liveness.wait_max = WAIT_MAX + step + Nanos(REQUEST_SYNCS * sync.0);
        self.liveness.faults.push(description);
    }

    /// Runs until a stall that began with the last event would have violated an invariant.
    pub(super) fn await_verdict(&mut self) -> Result<(), Failure> {
        let purge_time =
            if self.lasting.awaits_purges { LOG_GROWTH_TIME + PURGE_DELAY_MAX } else { Nanos(0) };
        let began = self.world.elapsed();
        let is_decided = |it: &Self| {
            let since = it.liveness.majority_since.map(|since| since.max(began));
            let bound = it.liveness.bound(Nanos(0)).min(OBSERVATION_MAX);
            let span = purge_time.max(bound + OBSERVATION_MARGIN);
            let is_over = |at| it.liveness.oldest_request > at + span;
            it.liveness.faults.is_empty() || since.is_some_and(is_over)
        };
        // While a sound majority runs, `check_answers` limits the wait.
        let has_failed = |it: &Self| {
            it.liveness.majority_since.is_none() && it.world.elapsed() > began + VERDICT_TIME_MAX
        };
        self.operate_until(|it| is_decided(it) || has_failed(it))?;
        if is_decided(self) {
            return Ok(());
        }
        Err(self.failure(self.describe_stall("I-36: the sound members do not keep running")))
    }

    /// Fails if a bound of time was missed. A hostile run has no such bounds.
    pub(super) fn check_lateness(&self) -> Result<(), Failure> {
        let lateness = lock(&self.oracle).lateness.clone().filter(|_| !self.plan.is_hostile);
        lateness.map_or(Ok(()), |text| Err(self.failure(text)))
    }

    /// Checks I-36 to I-39. Does nothing without lasting faults.
    pub(super) fn check_liveness(&mut self) {
        if self.liveness.faults.is_empty() {
            return;
        }
        let has_majority = self.sound_members_in_service() >= self.plan.quorum();
        let since = self.liveness.in_service_since.unwrap_or_else(|| self.world.elapsed());
        self.liveness.in_service_since = has_majority.then_some(since);
        let violation = self
            .check_answers()
            .or_else(|| self.check_elections())
            .or_else(|| self.check_differing_states(self.liveness.in_service_since))
            .or_else(|| self.check_due_purges());
        if let Some(violation) = violation {
            let violation = self.describe_stall(&violation);
            lock(&self.oracle).fail(violation);
        }
    }

    /// How long the member that is furthest behind needs for its catch-up through the window.
    pub(super) fn catch_up_time(&self) -> Nanos {
        let views = self.checker.views();
        let commits = || views.iter().map(|it| it.commit);
        let lag = commits().max().zip(commits().min()).map_or(0, |(most, least)| most - least);
        Nanos(WINDOW_TIME.0 * (lag / i64::from(self.plan.receiver_window.max(1))))
    }

    /// How many sound members run and have completed their election.
    fn sound_members_in_service(&self) -> usize {
        let views = self.checker.views();
        let is_in_service = |&member: &usize| {
            self.members[member].id.is_some() && views[member].election == ElectionState::Closed
        };
        self.sound_members().into_iter().filter(is_in_service).count()
    }

    fn is_leader_sick(&self) -> bool {
        self.checker.leader().is_some_and(|it| self.lasting.sick.contains(&it))
    }

    fn check_answers(&mut self) -> Option<String> {
        let now = self.world.elapsed();
        let running = self.sound_members().into_iter().filter(|&it| self.members[it].id.is_some());
        let has_majority = running.count() >= self.plan.quorum();
        let is_in_snapshot =
            self.checker.leader().is_some_and(|it| self.checker.views()[it].is_in_snapshot);
        let is_in_sick_snapshot = is_in_snapshot && self.is_leader_sick();
        let election_time = self.liveness.all_slow.map_or(0, |(terms, time)| {
            let is_under_way = self.checker.leader().is_none();
            time.0 * (self.checker.won_terms.len() - terms).max(usize::from(is_under_way)) as i64
        });
        let liveness = &mut self.liveness;
        liveness.sick_snapshot_at =
            liveness.sick_snapshot_at.max(is_in_sick_snapshot.then_some(now));
        liveness.majority_since = has_majority.then(|| liveness.majority_since.unwrap_or(now));
        let oracle = lock(&self.oracle);
        let message = (oracle.clients.oldest_unanswered().unwrap_or(now), "message");
        let (submitted, request) =
            message.min((oracle.queries.oldest_open.unwrap_or(now), "query"));
        drop(oracle);
        liveness.oldest_request = submitted;
        let wait = now - submitted.max(liveness.majority_since?);
        if !self.lasting.sick.is_empty() {
            liveness.longest_wait = liveness.longest_wait.max(Some(wait));
        }
        let lateness = wait - liveness.bound(submitted) - Nanos(election_time);
        let text = || format!("no answer to a {request} for {} ms", wait.as_millis());
        if lateness > Nanos(0) && lock(&self.oracle).lateness.is_none() {
            let violation = self.describe_stall(&text());
            lock(&self.oracle).note_lateness("I-36", &violation);
        }
        (lateness > LATENESS_MAX).then(|| format!("I-36: {} from a sound majority", text()))
    }

    fn check_elections(&self) -> Option<String> {
        let count = self.checker.won_terms.len() - self.liveness.all_slow?.0;
        (count > NEEDLESS_ELECTIONS_MAX)
            .then(|| format!("I-37: {count} elections, although all members are slow"))
    }

    fn check_due_purges(&mut self) -> Option<String> {
        let (now, sound) = (self.world.elapsed(), self.sound_members());
        let oldest_kept = usize::try_from(self.plan.snapshots.keep).ok()?.checked_sub(1)?;
        let is_one_down = sound.iter().any(|&it| self.members[it].id.is_none());
        let is_one_cut_off = self.is_leader_sick() && self.sound_members_in_service() < sound.len();
        if !self.lasting.awaits_purges || is_one_down || is_one_cut_off {
            self.liveness.due_purges.clear();
            return None;
        }
        let ports = |&member: &usize| self.world.ports(self.members[member].observer);
        let disks: Vec<Ports> = sound.iter().map(ports).collect();
        let limit = |disk| records::snapshot_positions(disk).get(oldest_kept).copied().unwrap_or(0);
        let Liveness { due_purges, sick_log_ends, .. } = &mut self.liveness;
        due_purges.push_back((now, disks.iter().map(limit).min()?));
        // A member that is slow, but not stuck, gets the rest of the log.
        let views = self.checker.views();
        for &member in &self.lasting.sick {
            let end = views[member].append;
            let known = sick_log_ends.entry(member).or_insert((end, now));
            if known.0 < end {
                *known = (end, now);
                due_purges.iter_mut().for_each(|(_, position)| *position = end.min(*position));
            }
        }
        due_purges.front().filter(|(at, _)| now > *at + PURGE_DELAY_MAX)?;
        let (at, position) = due_purges.pop_front()?;
        sound.iter().zip(&disks).find_map(|(member, disk)| {
            let start = records::log_start(disk)?;
            // Only whole segments are removed.
            (start + i64::from(SEGMENT_LENGTH) < position).then(|| {
                format!(
                    "I-38: the log of member {member} begins at {start}, but for {} ms the \
                     snapshots have allowed a purge up to {position}",
                    (now - at).as_millis()
                )
            })
        })
    }

    /// Adds the lasting faults and the state of each member to a violation.
    fn describe_stall(&self, violation: &str) -> String {
        let mut text = format!("{violation}: {}", self.liveness.faults.join(", "));
        let oracle = lock(&self.oracle);
        for (member, view) in self.checker.views().into_iter().enumerate() {
            let role = if view.is_leading { ", leader" } else { "" };
            text += &format!(
                "\n  member {member}: {:?}, term {}, append {}, commit {}, applied {}{role}",
                view.election, view.term, view.append, view.commit, oracle.members[member].position
            );
            let errors = node::errors(&self.world.ports(self.members[member].observer));
            text.extend(errors.lines().last().map(|error| format!("; last error: {error}")));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use cluster_client::{ASK_INTERVAL, INGRESS_PATIENCE_MAX};

    use super::*;

    #[test]
    fn the_waits_of_members_and_clients_add_up_to_less_than_the_bounds() {
        let [link, ingress, service] =
            consensus::Timeouts::fast().outages().map(Nanos::from_millis);
        // The client may ask two sick members before it finds the new leader.
        let search = ASK_INTERVAL + ASK_INTERVAL;
        assert!(link + search <= WAIT_MAX, "{link:?}");
        // Members learn of failed ingress only when a client asks them.
        assert!(INGRESS_PATIENCE_MAX + ingress + search <= WAIT_MAX, "{ingress:?}");
        assert!(service + search <= SERVICE_WAIT_MAX, "{service:?}");
    }
}
