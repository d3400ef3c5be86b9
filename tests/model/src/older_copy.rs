//! The step in which a member starts from an older copy of its directory, and the others remind it
//! of what it had (rule H5 of docs/internals/election.md).

use consensus::Input;
use wire::cluster::progress::{ProgressReport, Rank, StallCause};

use crate::node::{Disk, Node, position_of};
use crate::run::Run;
use crate::setup::Setup;
use crate::world::{EventKey, State, World};

impl World {
    /// An event for each number of entries that the copy may have. The others can know only what is
    /// committed, so the member's whole log must be.
    pub(crate) fn older_copy_events(
        &self,
        state: &State,
        member: usize,
    ) -> impl Iterator<Item = EventKey> + use<> {
        let (ghost, disk) = (self.ghost(state), &self.member(state, member).node.disk);
        let last_term = disk.terms.iter().map(|record| record.term.0).max();
        let is_possible = ghost.corruptions < self.setup.older_copies
            && ghost.committed.starts_with(&disk.log)
            && last_term == disk.log.last().map(|entry| i64::from(entry.term));
        (0..if is_possible { disk.log.len() as u8 } else { 0 }).map(EventKey::OlderCopy)
    }
}

impl Node {
    /// This member after a start from a copy that has only its first `length` entries.
    pub(crate) fn copy_of(&self, setup: &Setup, length: usize) -> Self {
        let Disk { log, terms, candidate_term, .. } = &self.disk;
        let kept = &log[..length];
        let copy = Disk {
            log: kept.to_vec(),
            terms: terms.iter().filter(|it| it.base < position_of(length)).copied().collect(),
            candidate_term: kept.last().map_or(-1, |entry| entry.term.into()),
            snapshot: None,
            ..self.disk.clone()
        };
        let incarnation = copy.recovery().incarnation;
        let with_syncs = Setup { awaits_reminders: true, ..*setup };
        let mut run = Run::new(setup, Self::start(&with_syncs, self.id, self.is_alone, copy));
        for other in (0..setup.members).filter(|&other| other != self.id) {
            let report = ProgressReport {
                leadership_term_id: -1,
                log_position: 0,
                service_position: 0,
                commit_wait_ns: 0,
                redirect_count: 0,
                member_id: other as i32,
                cluster_id: 0,
                leader_member_id: -1,
                stall: StallCause::None,
                rank: Rank::Fit,
                flags: 0,
                able_count: 0,
                sound_count: 0,
                receiver_incarnation: incarnation.0,
                receiver_candidate_term_id: *candidate_term,
                receiver_log_term_id: log.last().map_or(-1, |entry| entry.term.into()),
                receiver_log_position: position_of(log.len()).0,
            };
            let now = run.node.time();
            run.node.core.handle(now, Input::Progress(report));
        }
        run.handle_and_tick(&Input::Tick);
        run.node
    }
}
