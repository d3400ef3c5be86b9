//! Digests of cluster states. States that differ only in the ids of the members have the same
//! digest. A *renaming* is a permutation of the member ids. The *ghost* is the history of the
//! cluster. A *late* message may arrive after its sender has changed state.

use super::{MEMBERS_MAX, SLOT_COUNT, State, UNUSED, World};
use crate::hash::{Renaming, mix};
use crate::member::MemberState;

impl World {
    /// The digest of a state: the lowest under all renamings of its members. With more than
    /// three members, only renamings that sort them by rank are tried. The rank of a member is a
    /// hash of its properties that do not depend on member ids.
    pub fn canonical(&mut self, state: &State) -> u128 {
        // True for up to three members.
        if self.keeps_all_hashes() {
            let all = 0..self.renamings.len();
            return all.map(|renaming| self.renamed_hash(state, renaming)).min().unwrap_or(0);
        }
        // `order` holds the rank and the id of each member.
        let members = self.setup.members;
        let mut order = [(u64::MAX, 0); MEMBERS_MAX];
        for (member, slot) in order.iter_mut().enumerate().take(members) {
            *slot = (self.member(state, member).rank, member);
        }
        let order = &mut order[..members];
        order.sort_unstable();
        let first = self.renamed_hash(state, renaming_by_order(order));
        let mut is_symmetric = true;
        for at in 1..members {
            // Exchanges two neighbours of equal rank. If the hash stays the same, the exchange does
            // not change the renamed state. A series of such exchanges leads to every other order
            // by rank. So if none of them changes the state, all these orders have the same hash.
            if is_symmetric && order[at - 1].0 == order[at].0 {
                order.swap(at - 1, at);
                is_symmetric = self.renamed_hash(state, renaming_by_order(order)) == first;
                order.swap(at - 1, at);
            }
        }
        if is_symmetric {
            return first;
        }
        // Some members of equal rank differ in other properties, so their order matters. Takes the
        // lowest hash of all orders by rank.
        let mut lowest = first;
        for renaming in 0..self.renamings.len() {
            let new_ids = &self.renamings[renaming].0;
            // A renaming sorts by rank if members of lower rank get lower new ids.
            let keeps_order = |one: &(u64, usize), two: &(u64, usize)| {
                one.0 >= two.0 || new_ids[one.1] < new_ids[two.1]
            };
            if order.iter().all(|one| order.iter().all(|two| keeps_order(one, two))) {
                lowest = lowest.min(self.renamed_hash(state, renaming));
            }
        }
        lowest
    }

    /// The digest of a state under the renaming with this index.
    pub(super) fn renamed_hash(&mut self, state: &State, renaming: usize) -> u128 {
        let members = self.setup.members;
        // The digest of each slot of the state, after the renaming.
        let mut hashes = [0u128; SLOT_COUNT];
        for (member, &state_id) in state.iter().enumerate().take(members) {
            let hash = match self.members[state_id as usize].hashes.get(renaming) {
                Some(&hash) => hash,
                None => self.renamed_state_hash(state_id, renaming),
            };
            hashes[self.renamings[renaming].0[member]] = hash;
        }
        hashes[members] = self.ghosts[state[members] as usize].1[renaming];
        let late = self.late_slots();
        for slot in late.clone() {
            if state[slot] != UNUSED {
                hashes[slot] = self.messages[state[slot] as usize].1[renaming];
            }
        }
        // The order of late messages in the state has no meaning.
        hashes[late.clone()].sort_unstable();
        // 7 is an arbitrary start value.
        hashes[..late.end].iter().fold(7, |hash, &slot| mix(hash, slot))
    }

    /// The digest of a member state under a renaming, computed when it is first needed.
    fn renamed_state_hash(&mut self, state_id: u32, renaming: usize) -> u128 {
        let (members, renamings) = (&self.members, &self.renamings);
        // With coarse steps, the digest ignores which timeouts of a member have expired.
        let with_fine_steps = !self.setup.is_coarse;
        *self.renamed_hashes.entry((state_id, renaming as u32)).or_insert_with(|| {
            MemberState::hash(
                &members[state_id as usize].node,
                with_fine_steps,
                &renamings[renaming],
            )
        })
    }
}

/// Index of the renaming that gives each member its place in `order` as the new id. Each element of
/// `order` holds the rank and the id of a member.
fn renaming_by_order(order: &[(u64, usize)]) -> usize {
    // The new ids, by old id.
    let mut new_ids = [0; MEMBERS_MAX];
    for (new_id, &(_, member)) in order.iter().enumerate() {
        new_ids[member] = new_id;
    }
    Renaming::index(&new_ids[..order.len()])
}
