//! Members that stand for the last release, whose newest format is 8. They run the present code,
//! but the newer fields of messages neither leave nor reach them.

use runtime::point;
use runtime::random::Rng;
use sim::World;
use wire::cluster::feed::encoded;
use wire::cluster::fingerprint::StateVote;
use wire::cluster::progress::{AWAITS_REPORTS, ProgressReport};
use wire::cluster::rules::{RANDOM_FORMAT, ReleaseReport};
use wire::message::Message;

use super::plan::{FaultKind, Plan, draw_index};
use super::simulation::SimulationRun;
use crate::lock;

/// The chance of an upgrade at each restart.
const UPGRADE_CHANCE: f64 = 0.1;

/// The members with the lowest ids, which begin with an earlier program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EarlierMembers {
    pub(super) count: usize,
}

impl EarlierMembers {
    pub(super) fn draw(plan: &Plan, requested: &[FaultKind], rng: &mut Rng) -> Self {
        // A single member would use all that its code has.
        let is_possible = plan.has_old_format && plan.listed_member_count() > 1;
        if !is_possible || !requested.is_empty() || rng.chance(0.3) {
            return Self::default();
        }
        Self { count: 1 + draw_index(rng, plan.quorum()) }
    }
}

impl SimulationRun {
    /// Called before each start of a member, which may be its upgrade.
    pub(super) fn choose_extensions(&mut self, member: usize) {
        let start = self.members[member].start_count;
        let mut rng = self.world.rng(&format!("upgrade {start} of member {member}"));
        if start > 0 && rng.chance(UPGRADE_CHANCE) {
            self.upgrade(member);
        }
        let earlier: Vec<i32> = self.earlier_members.iter().map(|&it| it as i32).collect();
        point::set_rewriter(move |receiver, message| {
            let (sender, rewritten) = earlier.first().and_then(|_| in_earlier_form(message))?;
            (earlier.contains(&sender) || earlier.contains(&receiver)).then_some(rewritten)
        });
    }

    /// Restarts all earlier members with the present program.
    pub(super) fn upgrade_all(&mut self) {
        for member in self.earlier_members.clone() {
            self.upgrade(member);
            self.end_member(member, 0, &mut self.world.rng("upgrade"), World::stop);
        }
    }

    fn upgrade(&mut self, member: usize) {
        self.check_format();
        if self.earlier_members.remove(&member) {
            self.log(format_args!("member {member} is upgraded"));
            lock(&self.oracle).totals.upgrades += 1;
        }
    }

    /// An earlier member would end at the first entry of the newest format (I-46).
    pub(super) fn check_format(&self) {
        if let Some(member) = self.earlier_members.first().filter(|_| self.is_activated()) {
            let violation = format!("I-46: the log has a format that member {member} lacks");
            lock(&self.oracle).fail(violation);
        }
    }
}

/// The sender, and the message as the present program reads it from an earlier one. `None` if both
/// programs write the same.
fn in_earlier_form(message: &[u8]) -> Option<(i32, Vec<u8>)> {
    if let Ok(report) = ProgressReport::decode(message) {
        let earlier = ProgressReport {
            flags: report.flags & !AWAITS_REPORTS,
            receiver_incarnation: 0,
            receiver_candidate_term_id: -1,
            receiver_log_term_id: -1,
            receiver_log_position: 0,
            ..report
        };
        return Some((report.member_id, encoded(&earlier)));
    }
    if let Ok(vote) = StateVote::decode(message) {
        let earlier = StateVote {
            newest_format: RANDOM_FORMAT.cast_signed(),
            newest_revision: 0,
            keep_snapshots: 0,
            waited_s: 0,
            holds_format: false,
            older_copy_age_s: -1,
            has_imported: false,
            ..vote
        };
        return Some((vote.member_id, encoded(&earlier)));
    }
    let report = ReleaseReport::decode(message).ok()?;
    let earlier = ReleaseReport { standby_rules: 0, attempt_choices: 0, ..report };
    Some((report.member_id, encoded(&earlier)))
}
