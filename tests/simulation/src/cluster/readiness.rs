//! An operator who relies on the readiness of members: gives each a new disk as soon as the others
//! are ready. So a member that is ready must have the feed (I-57 in docs/internals/invariants.md).

use std::collections::BTreeSet;

use runtime::Ports;
use runtime::random::Rng;
use sim::{Image, World};
use wire::counters::table::service::FEED_LOST;

use super::feed::FILE_LENGTH;
use super::node::DRIVER_DIRECTORY;
use super::pieces::{feed_files, feed_span};
use super::plan::FaultKind;
use super::simulation::SimulationRun;
use crate::{counters, lock};

/// A snapshot has the events that are in no file yet. An event takes at least 32 bytes.
const UNFILED_EVENTS_MAX: u64 = FILE_LENGTH as u64 / 32 + 1;

impl SimulationRun {
    pub(super) fn plan_new_disks(&mut self, rng: &mut Rng) {
        self.due_disks = (0..self.members.len()).collect();
        rng.shuffle(&mut self.due_disks);
    }

    /// Replaces the next disk if all other members are ready. Whether they have the feed is left to
    /// the product.
    pub(super) fn replace_due_disk(&mut self) {
        let Some(&member) = self.due_disks.last() else { return };
        if self.plan.listed_member_count() < self.members.len()
            || !self.may_operator_replace(member)
        {
            return;
        }
        self.due_disks.pop();
        self.log(format_args!("member {member} gets a new disk"));
        let mut rng = self.world.rng(&format!("new disk at {}", self.world.elapsed().0));
        self.end_member(member, 200, &mut rng, World::kill);
        self.repair(member);
        self.restore_files(member, &Image::default());
        self.reopen_disk(member);
        self.count_fault(FaultKind::DisksInTurn);
    }

    /// Whether the manual lets an operator take this member's disk: all others are ready. The test
    /// adds what no member knows: hidden faults of disks, and who has the only copy of a piece.
    pub(super) fn may_operator_replace(&self, member: usize) -> bool {
        let is_reliable =
            |it: usize| self.members[it].last_synced.is_none() && !self.checker.is_corrupt(it);
        let mut others = (0..self.members.len()).filter(|&it| it != member);
        others.all(|it| is_reliable(it) && self.is_ready(it)) && self.can_lose_pieces(member)
    }

    /// Whether a member runs, and the product's monitor calls it ready.
    pub(super) fn is_ready(&self, member: usize) -> bool {
        let state = &self.members[member];
        let (id, now) = (i32::try_from(member).unwrap_or_default(), self.world.now(state.host));
        state.id.is_some_and(|process| self.world.halts(process).is_empty())
            && counters::open(&self.ports_of(member), DRIVER_DIRECTORY)
                .is_ok_and(|counters| host::monitor::is_member_ready(&counters, id, now))
    }

    /// Checks each member when it is first ready after a start of its services.
    pub(super) fn check_ready_members(&mut self) {
        if !self.plan.keeps_all_events() {
            return;
        }
        for (member, view) in self.checker.views().into_iter().enumerate() {
            let start = (self.members[member].start_count, view.starts);
            if self.members[member].ready_start == start
                || !view.is_election_closed()
                || !self.is_ready(member)
            {
                continue;
            }
            self.members[member].ready_start = start;
            let (ports, mut oracle) = (self.ports_of(member), lock(&self.oracle));
            // The loss of events is reported, and I-48 finds it.
            let has_lost = counters::read(&ports, DRIVER_DIRECTORY, FEED_LOST.type_id) > Some(0);
            let lack = describe_missing_files(&ports, oracle.members[member].count_at_start);
            if let Some(lack) = lack.filter(|_| !has_lost) {
                oracle.fail(format!("I-57: member {member} is ready, but {lack}"));
            }
        }
    }
}

/// `None` if a disk has the files of the main service's feed that a snapshot after `count` events
/// needs.
pub(super) fn describe_missing_files(ports: &Ports, count: u64) -> Option<String> {
    let (mut marks, mut filed) = (BTreeSet::new(), 0);
    let mut files = feed_files(ports);
    files.retain(|path| path.starts_with("/cluster/feed-0"));
    files.sort();
    for path in &files {
        let marks_of_file = path.file_stem().and_then(|it| it.to_str()?.split_once('_'));
        if let (Some((before, last)), Some(span)) = (marks_of_file, feed_span(path))
            && (span.0 == 0 || marks.contains(before))
        {
            marks.insert(last);
            filed = span.1.max(filed);
        }
    }
    (filed + UNFILED_EVENTS_MAX < count)
        .then(|| format!("its snapshot is at event {count}, and its files end at {filed}"))
}
