//! Transfers of leadership: on an operator's request, and when a member shuts down.
//!
//! A leader may hand over only when its whole log is committed (I-35 in
//! docs/internals/invariants.md). Otherwise the next leader may lack messages that clients sent
//! before the old leader asked them to pause.

use std::collections::BTreeMap;

use cluster::control::Request;
use cluster::transfer::CloseHandle;
use consensus::{Consensus, ElectionState, MemberId};
use runtime::random::Rng;
use sim::World;

use super::oracle::Oracle;
use super::plan::{FaultKind, draw_index};
use super::simulation::SimulationRun;
use crate::lock;

/// Longest time in milliseconds until a member starts again after its shutdown.
const DOWN_TIME_MAX_MS: u64 = 1_000;

/// What the test knows about the transfers of each member since its last start.
#[derive(Default)]
pub(super) struct Transfers(BTreeMap<usize, MemberTransfers>);

#[derive(Default)]
struct MemberTransfers {
    close_handle: CloseHandle,
    /// Whether the member was asked to prepare its shutdown.
    is_closing: bool,
    count: u64,
    /// The commit position at the last hand-over, kept until the member has stopped recording the
    /// log of that term.
    handed_over_at: Option<i64>,
}

impl Transfers {
    /// Asks a member to prepare its shutdown, and returns the handle that tells when it has.
    pub(super) fn prepare(&mut self, member: usize) -> CloseHandle {
        let transfers = self.0.entry(member).or_default();
        transfers.is_closing = true;
        transfers.close_handle.prepare();
        transfers.close_handle.clone()
    }

    pub(super) fn on_started(&mut self, member: usize, close_handle: CloseHandle) {
        self.0.insert(member, MemberTransfers { close_handle, ..MemberTransfers::default() });
    }
}

impl Oracle {
    /// Counts and checks the hand-overs of a member. Call this after each pass of its module.
    pub(super) fn observe_transfers(&mut self, member: usize, core: &Consensus) {
        let Some(transfers) = self.transfers.0.get_mut(&member) else { return };
        if transfers.count < core.status().counters.transfers {
            transfers.count = core.status().counters.transfers;
            transfers.handed_over_at = Some(core.status().commit_position.0);
            self.totals.requested_transfers += u64::from(!transfers.is_closing);
            self.totals.shutdown_transfers += u64::from(transfers.is_closing);
        }
        // The recording may still grow while the member closes the log in the election state
        // `Init`. So the check waits until the member has left that state.
        let has_left_log = core.status().election_state != ElectionState::Init;
        let end = core.status().append_position.0;
        if let Some(commit) = transfers.handed_over_at.take_if(|_| has_left_log)
            && end > commit
        {
            self.fail(format!(
                "I-35: member {member} handed over at the commit position {commit}, but its log \
                 ends at {end}"
            ));
        }
    }
}

impl SimulationRun {
    /// Asks the leader to hand over, as an operator does. The request either lets the leader choose
    /// its successor, or names a random member. That member may be down, or may be the leader.
    pub(super) fn request_transfer(&mut self, rng: &mut Rng) {
        let successor = draw_index(rng, self.members.len());
        self.request_transfer_to(rng.chance(0.5).then_some(successor));
    }

    /// With `None`, the leader chooses its successor.
    pub(super) fn request_transfer_to(&mut self, successor: Option<usize>) {
        let Some(leader) = self.checker.leader() else { return };
        let successor = successor.and_then(|it| i32::try_from(it).ok()).map(MemberId);
        if self.ask_leader(Request::Transfer(successor)) {
            self.world.wake(self.members[leader].host);
            self.count_fault(FaultKind::TransferLeadership);
        }
    }

    /// Asks a member, usually the leader, to prepare its shutdown, as SIGTERM does.
    pub(super) fn begin_shutdown(&mut self, member: usize, rng: &mut Rng) {
        let member = self.checker.leader().filter(|_| rng.chance(0.5)).unwrap_or(member);
        if self.members[member].id.is_none() {
            return;
        }
        lock(&self.oracle).transfers.prepare(member);
        self.world.wake(self.members[member].host);
        self.count_fault(FaultKind::Sigterm);
    }

    /// Stops the members that have prepared their shutdown. If `have_faults_ended` is true, also
    /// stops the members that are still preparing.
    pub(super) fn stop_closing_members(&mut self, have_faults_ended: bool) {
        for member in 0..self.members.len() {
            let is_due = |it: &MemberTransfers| {
                it.close_handle.is_prepared() || it.is_closing && have_faults_ended
            };
            let is_due = lock(&self.oracle).transfers.0.get(&member).is_some_and(is_due);
            if is_due && self.members[member].id.is_some() {
                let mut rng = self.world.rng(&format!("closed at {}", self.world.elapsed().0));
                self.end_member(member, DOWN_TIME_MAX_MS, &mut rng, World::stop);
            }
        }
    }
}
