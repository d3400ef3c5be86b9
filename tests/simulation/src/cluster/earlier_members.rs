//! Members that stand for an earlier Coracle: they lack the newer messages between members.

use runtime::point;
use runtime::random::Rng;
use sim::World;
use wire::cluster::{clock, files, fingerprint, progress, repair, retention, rules};
use wire::message::Message;

use super::plan::{FaultKind, Plan, draw_index};
use super::simulation::SimulationRun;
use crate::lock;

/// Each message between members that came after format 2, and the last format without it.
const NEWER_MESSAGES: [(u16, u32); 10] = [
    (progress::ProgressReport::TEMPLATE_ID, 2),
    (rules::RulesReport::TEMPLATE_ID, 2),
    (rules::ReleaseReport::TEMPLATE_ID, 3),
    (retention::DefaultSnapshots::TEMPLATE_ID, 3),
    (fingerprint::StateVote::TEMPLATE_ID, 3),
    (repair::PieceRequest::TEMPLATE_ID, 3),
    (repair::Piece::TEMPLATE_ID, 3),
    (repair::CoveredHole::TEMPLATE_ID, 3),
    (files::FileRequest::TEMPLATE_ID, 3),
    (clock::ClockReport::TEMPLATE_ID, 3),
];
/// The chance of an upgrade at each restart.
const UPGRADE_CHANCE: f64 = 0.1;

/// The members with the lowest ids, which begin with an earlier program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct EarlierMembers {
    pub(super) count: usize,
    /// The newest format that their program has.
    pub(super) format: u32,
}

impl EarlierMembers {
    pub(super) fn draw(plan: &Plan, requested: &[FaultKind], rng: &mut Rng) -> Self {
        // A single member would use all that its code has.
        let is_possible = plan.has_old_format && plan.listed_member_count() > 1;
        if !is_possible || !requested.is_empty() || rng.chance(0.3) {
            return Self::default();
        }
        Self { count: 1 + draw_index(rng, plan.quorum()), format: 2 + u32::from(rng.chance(0.6)) }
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
        let lacked = NEWER_MESSAGES.iter().filter(|it| it.1 >= self.plan.earlier.format);
        let of_member = |&member: &usize| lacked.clone().map(move |it| (member as i32, it.0));
        point::set_unknown_messages(self.earlier_members.iter().flat_map(of_member).collect());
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
