//! An operator who relies on the readiness of members: gives each a new disk as soon as the others
//! are ready. So a member that is ready must have the feed (I-57 in docs/internals/invariants.md).

use std::collections::BTreeSet;

use runtime::random::Rng;
use sim::{Image, World};
use wire::counters::table::service::FEED_GAPS;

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
        let mut others = (0..self.members.len()).filter(|&it| it != member);
        if self.plan.listed_member_count() < self.members.len()
            || self.checker.leader().is_none()
            || !self.are_others_up_to_date(member)
            || !others.all(|other| self.is_ready(other))
            || !self.can_lose_pieces(member)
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

    /// Whether a member is in service, and its counters say that it has the feed.
    pub(super) fn is_ready(&self, member: usize) -> bool {
        let view = self.checker.views()[member];
        let has_feed = || {
            counters::open(&self.ports_of(member), DRIVER_DIRECTORY).is_ok_and(|counters| {
                !counters.records().any(|it| it.type_id == FEED_GAPS.type_id && it.value > 0)
            })
        };
        view.is_election_closed() && view.is_recovered && !view.has_halted && has_feed()
    }

    /// Checks each member when it is first ready after a start: it has the files of all events that
    /// its main service has not emitted since.
    pub(super) fn check_ready_members(&mut self) {
        if self.fault_counts[FaultKind::DisksInTurn as usize] == 0 {
            return;
        }
        if !self.plan.has_feed || self.plan.properties.iter().any(|it| it.0.contains(".feed.")) {
            return;
        }
        for member in 0..self.members.len() {
            let start = self.members[member].start_count;
            if self.members[member].ready_start == start || !self.is_ready(member) {
                continue;
            }
            self.members[member].ready_start = start;
            let (filed, mut oracle) = (self.filed_events(member), lock(&self.oracle));
            let needed = oracle.members[member].count_at_start.saturating_sub(UNFILED_EVENTS_MAX);
            if filed < needed {
                oracle.fail(format!(
                    "I-57: member {member} is ready with {filed} of {needed} events"
                ));
            }
        }
    }

    /// Up to which event the names of the files of the main service follow each other.
    fn filed_events(&self, member: usize) -> u64 {
        let (mut marks, mut filed) = (BTreeSet::new(), 0);
        let mut files = feed_files(&self.ports_of(member));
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
        filed
    }
}
