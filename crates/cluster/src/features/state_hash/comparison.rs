//! [`StateComparison`]: compares the state hashes of this member's services with those of the other
//! members (docs/services/state-hash.md). It does no I/O.
//!
//! Services hash their state only at committed log positions. So two hashes of the same service and
//! position must be equal, whichever leadership term or role the members are in.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use wire::cluster::state_hash::StateHash;

use crate::member::Errors;

/// How many hashes are kept for each member and service. A service computes at most one hash per
/// second, so two members can be compared as long as one is at most this many seconds behind the
/// other.
const HISTORY_MAX: usize = 256;
/// Hashes of services with higher ids are ignored, which bounds the memory.
const SERVICES_MAX: i32 = 256;

/// Ids of a member and of one of its services.
type Source = (i32, i32);

#[derive(Debug, thiserror::Error)]
#[error(
    "the state of service {service_id} differs between members at log position {log_position}: \
     member {} has the hash {:016x}, member {} has {:016x} (see docs/services/state-hash.md)",
    members[0].0, members[0].1, members[1].0, members[1].1
)]
struct Mismatch {
    service_id: i32,
    log_position: i64,
    /// Id and hash of this member and of the other one.
    members: [(i32, i64); 2],
}

pub(crate) struct StateComparison {
    own_id: i32,
    /// The newest log positions with their hashes, oldest first.
    histories: BTreeMap<Source, VecDeque<(i64, i64)>>,
    /// The other members' services whose hash differed in the last comparison.
    differing: BTreeSet<Source>,
    /// This member's services whose hash differed from that of a majority, when a majority last
    /// agreed.
    outvoted: BTreeSet<i32>,
    pub(crate) quorum: usize,
    pub(crate) comparisons: i64,
    pub(crate) mismatches: i64,
}

impl StateComparison {
    pub(crate) fn new(own_id: i32, quorum: usize) -> Self {
        let (histories, differing, outvoted) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        Self { own_id, histories, differing, outvoted, quorum, comparisons: 0, mismatches: 0 }
    }

    /// Adds a hash of this member or another one. Reports each member that
    /// differs now, and did not differ in the comparison before.
    pub(crate) fn add(&mut self, new: &StateHash, errors: &mut Errors) {
        let StateHash { log_position, hash, service_id, member_id, .. } = *new;
        if !(0..SERVICES_MAX).contains(&service_id) {
            return;
        }
        let history = self.histories.entry((member_id, service_id)).or_default();
        // A service that was restarted reads the log again, and may reach different states. So its
        // hashes from this position on are replaced.
        history.truncate(history.partition_point(|&(position, _)| position < log_position));
        if history.len() == HISTORY_MAX {
            history.pop_front();
        }
        history.push_back((log_position, hash));
        let own_id = self.own_id;
        let Some(own) = self.find((own_id, service_id), log_position) else { return };
        match self.majority_hash(service_id, log_position) {
            Some(majority) if majority != own => _ = self.outvoted.insert(service_id),
            // Another member may still report hashes from before this one went wrong.
            Some(_) if self.is_newest_own(service_id, log_position) => {
                self.outvoted.remove(&service_id);
            }
            _ => {}
        }
        let others = self.histories.keys().filter(|&&(member, service)| {
            service == service_id
                && member != own_id
                && (member_id == own_id || member == member_id)
        });
        let hashes: Vec<_> =
            others.filter_map(|&source| Some((source, self.find(source, log_position)?))).collect();
        for (source, other) in hashes {
            self.comparisons += 1;
            self.mismatches += i64::from(other != own);
            if other == own {
                self.differing.remove(&source);
            } else if self.differing.insert(source) {
                let members = [(own_id, own), (source.0, other)];
                errors.report(Mismatch { service_id, log_position, members });
            }
        }
    }

    /// Forgets the members that have left, because other machines may get their ids.
    pub(crate) fn retain_members(&mut self, is_kept: impl Fn(i32) -> bool) {
        self.histories.retain(|&(member, _), _| is_kept(member));
        self.differing.retain(|&(member, _)| is_kept(member));
    }

    /// Whether any service of this other member differed from ours in its last comparison.
    pub(crate) fn differs_from(&self, member_id: i32) -> bool {
        self.differing.iter().any(|&(member, _)| member == member_id)
    }

    /// Whether the state of a service of this member differs from one on which a majority of all
    /// members agrees.
    pub(crate) fn is_outvoted(&self) -> bool {
        !self.outvoted.is_empty()
    }

    fn majority_hash(&self, service_id: i32, log_position: i64) -> Option<i64> {
        let sources = self.histories.keys().filter(|&&(_, service)| service == service_id);
        let hashes = sources.filter_map(|&source| self.find(source, log_position));
        hashes.clone().find(|&hash| hashes.clone().filter(|&it| it == hash).count() >= self.quorum)
    }

    fn is_newest_own(&self, service_id: i32, log_position: i64) -> bool {
        let newest = self.histories.get(&(self.own_id, service_id)).and_then(VecDeque::back);
        newest.is_some_and(|&(position, _)| position == log_position)
    }

    fn find(&self, source: Source, log_position: i64) -> Option<i64> {
        let history = self.histories.get(&source)?;
        let index = history.binary_search_by_key(&log_position, |&(position, _)| position).ok()?;
        Some(history[index].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds hashes, given as member, service, position and hash, at member 0.
    fn compare(hashes: impl IntoIterator<Item = (i32, i32, i64, i64)>) -> (i64, i64, Vec<String>) {
        let (mut comparison, mut errors) = (StateComparison::new(0, 2), Errors::default());
        for (member_id, service_id, log_position, hash) in hashes {
            let hash = StateHash { log_position, hash, service_id, member_id, cluster_id: 0 };
            comparison.add(&hash, &mut errors);
        }
        (comparison.comparisons, comparison.mismatches, errors.0)
    }

    #[test]
    fn hashes_are_compared_in_any_order_of_arrival_but_only_for_one_service_and_position() {
        let hashes = [(1, 0, 64, 5), (0, 0, 64, 5), (2, 0, 64, 5), (1, 1, 64, 6), (2, 0, 96, 7)];
        assert_eq!(compare(hashes), (2, 0, Vec::new()));
    }

    #[test]
    fn each_mismatch_is_counted_and_the_first_one_is_an_error() {
        let at =
            |position, other| [(0, 0, position, 1), (1, 0, position, 1), (2, 0, position, other)];
        let (comparisons, mismatches, errors) = compare([at(64, -1), at(96, 3)].concat());
        let error = "the state of service 0 differs between members at log position 64: member 0 \
                     has the hash 0000000000000001, member 2 has ffffffffffffffff (see \
                     docs/services/state-hash.md)";
        assert_eq!((comparisons, mismatches, errors), (4, 2, vec![error.to_string()]));
        let (.., errors) = compare([at(64, 2), at(96, 1), at(128, 2)].concat());
        assert_eq!(errors.len(), 2, "a member that agreed in between is reported again");
    }

    #[test]
    fn a_member_is_outvoted_only_while_a_majority_agrees_on_another_state() {
        let mut comparison = StateComparison::new(0, 2);
        let mut is_outvoted_after = |member_id, log_position, hash| {
            let hash = StateHash { log_position, hash, service_id: 0, member_id, cluster_id: 0 };
            comparison.add(&hash, &mut Errors::default());
            comparison.is_outvoted()
        };
        assert!(!is_outvoted_after(0, 32, 1) && !is_outvoted_after(1, 32, 1));
        assert!(!is_outvoted_after(0, 64, 1) && !is_outvoted_after(1, 64, 2), "one against one");
        assert!(!is_outvoted_after(2, 64, 3), "no two agree");
        assert!(!is_outvoted_after(1, 96, 2) && !is_outvoted_after(2, 96, 2));
        assert!(is_outvoted_after(0, 96, 1));
        assert!(is_outvoted_after(2, 32, 1), "a member that replays the log agrees on the past");
        assert!(is_outvoted_after(0, 128, 4) && !is_outvoted_after(1, 128, 4));
    }

    #[test]
    fn a_restarted_member_is_compared_again_as_far_as_the_history_reaches() {
        let own = (1..=300).map(|position| (0, 0, position, 1));
        let other = [(1, 0, 300, 1), (1, 0, 44, 2), (1, 0, 45, 2)];
        let (comparisons, mismatches, _) = compare(own.chain(other));
        assert_eq!((comparisons, mismatches), (2, 1));
    }
}
