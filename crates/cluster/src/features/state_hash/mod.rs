//! Does the I/O for the comparison of state hashes between members.

mod comparison;

use std::collections::BTreeMap;

use runtime::{Halt, Nanos, Now, Work};
use wire::cluster::state_hash::StateHash;
use wire::message::Message as _;

use crate::features::{Feature, Member, Route, Rows};
use comparison::StateComparison;

wire::counters! {
    const COUNTERS;
    /// State hashes that differed between members. Exists once a service has reported a hash.
    MISMATCHES = 940, "Cluster state hash mismatch count" => "member_state_mismatches_total";
    /// State hashes that were compared with those of other members.
    COMPARISONS = 941, "Cluster state hash comparison count";
}

/// Minimum interval at which a service's hashes are sent to the other members. A service that
/// replays a log reports many hashes in a second, and they must not displace the messages of an
/// election.
const SEND_INTERVAL: Nanos = Nanos::from_millis(100);

#[derive(Default)]
pub(crate) struct StateHashes {
    /// `None` until a service has reported a hash.
    comparison: Option<StateComparison>,
    /// The newest hash of each service, if that hash was not sent yet. The key is the service id.
    unsent: BTreeMap<i32, StateHash>,
    next_send: Nanos,
}

impl Feature for StateHashes {
    const MESSAGES: &[Route] = &[Route::of::<StateHash>("member_id")];
    const COUNTERS: Rows = COUNTERS;

    fn on_message(&mut self, member: &mut Member, bytes: &[u8], _: Now) {
        if let (Some(comparison), Ok(hash)) = (&mut self.comparison, StateHash::decode(bytes)) {
            compare(comparison, &hash, member);
        }
    }

    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let (cluster_id, member_id) = (member.settings.cluster_id, member.settings.own.id.0);
        while let Some(hash) = member.services.next_state_hash() {
            let hash = StateHash { member_id, cluster_id, ..hash };
            let first = || StateComparison::new(member_id, member.settings.consensus.quorum());
            compare(self.comparison.get_or_insert_with(first), &hash, member);
            self.unsent.insert(hash.service_id, hash);
        }
        if now.mono >= self.next_send {
            while let Some((_, hash)) = self.unsent.pop_first() {
                self.next_send = now.mono + SEND_INTERVAL;
                member.peers.send_to_all(|buffer| hash.encode(buffer));
            }
        }
        Ok(Work::NONE)
    }
}

fn compare(comparison: &mut StateComparison, hash: &StateHash, member: &mut Member) {
    // Members that join or leave send their hashes too.
    comparison.quorum = member.settings.members.len() / 2 + 1;
    comparison.retain_members(|id| member.settings.members.iter().any(|it| it.id.0 == id));
    comparison.add(hash, &mut member.errors);
    member.counters.set(MISMATCHES, comparison.mismatches);
    member.counters.set(COMPARISONS, comparison.comparisons);
    let ids = member.settings.members.iter().map(|member| member.id);
    member.facts.differing_members = ids.filter(|id| comparison.differs_from(id.0)).collect();
    member.facts.is_outvoted = comparison.is_outvoted();
}
