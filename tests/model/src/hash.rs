//! Digests of 128 bits, and renamings of cluster members. A renaming is a permutation of the
//! member ids. The search treats states that differ only by a renaming as the same state.

use consensus::MemberId;

/// The multiplier of the 128-bit random number generator PCG: odd, with evenly mixed bits.
const FACTOR: u128 = 0x2360_ED05_1FC6_5DA4_4385_DF64_9FCC_F645;

/// Mixes a word into a hash.
#[must_use]
pub fn mix(hash: u128, word: u128) -> u128 {
    // A multiplication spreads changes only to higher bits. The rotation and the shift spread them
    // to lower ones.
    let mixed = (hash ^ word).wrapping_mul(FACTOR);
    mixed ^ mixed.rotate_right(61) ^ (mixed >> 83)
}

/// The hash of the words that `write` passes to its argument.
pub fn hash_words(write: impl FnOnce(&mut dyn FnMut(i64))) -> u128 {
    let mut hash = FACTOR;
    write(&mut |word| hash = mix(hash, u128::from(word as u64)));
    // Another round with an arbitrary word, so that the last word also affects all bits.
    mix(hash, 0x5bd1_e995)
}

/// A renaming of all members: the new id of each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renaming(pub Vec<usize>);

impl Renaming {
    /// All renamings of this number of members, in lexicographic order. The first one changes
    /// nothing.
    #[must_use]
    pub fn all(members: usize) -> Vec<Self> {
        let mut all = vec![Vec::new()];
        for _ in 0..members {
            let extend = |new_ids: &Vec<usize>| {
                let rest = (0..members).filter(|id| !new_ids.contains(id)).collect::<Vec<_>>();
                rest.into_iter().map(|id| [new_ids.as_slice(), &[id]].concat()).collect::<Vec<_>>()
            };
            all = all.iter().flat_map(extend).collect();
        }
        all.into_iter().map(Self).collect()
    }

    /// The index in [`Self::all`] of the renaming that gives the members these new ids.
    #[must_use]
    pub fn index(new_ids: &[usize]) -> usize {
        // Counts the renamings before this one. Each of them first differs from `new_ids` at some
        // index `at`, where it has a lower id. Its remaining ids may be in any order.
        let lower = |(at, id): (usize, &usize)| {
            new_ids[at + 1..].iter().filter(|later| *later < id).count()
        };
        let permutations = |at: usize| (1..new_ids.len() - at).product::<usize>();
        new_ids.iter().enumerate().map(|(at, id)| lower((at, id)) * permutations(at)).sum()
    }

    /// The new id of `member`. An id that is not in the cluster stays as it is.
    #[must_use]
    pub fn of(&self, member: MemberId) -> MemberId {
        let id = usize::try_from(member.0).ok().and_then(|index| self.0.get(index));
        id.map_or(member, |&id| MemberId(id as i32))
    }
}

/// A set of hashes with open addressing. It takes less memory than a standard set.
pub struct HashSet128 {
    /// 0 marks a free slot, so a hash of 0 is stored as 1.
    slots: Vec<u128>,
    len: usize,
}

impl Default for HashSet128 {
    fn default() -> Self {
        Self { slots: vec![0; 1 << 16], len: 0 }
    }
}

impl HashSet128 {
    /// Adds a hash. Returns whether it is new.
    pub fn insert(&mut self, hash: u128) -> bool {
        let hash = hash.max(1);
        if self.len * 4 >= self.slots.len() * 3 {
            let bigger = vec![0; self.slots.len() * 2];
            let old = std::mem::replace(&mut self.slots, bigger);
            for known in old.into_iter().filter(|&known| known != 0) {
                let slot = self.find(known);
                self.slots[slot] = known;
            }
        }
        let slot = self.find(hash);
        let is_new = self.slots[slot] == 0;
        if is_new {
            self.slots[slot] = hash;
            self.len += 1;
        }
        is_new
    }

    /// The slot that holds `hash`, or the free slot for it.
    fn find(&self, hash: u128) -> usize {
        let mask = self.slots.len() - 1;
        let mut slot = (hash >> 64) as usize & mask;
        while self.slots[slot] != 0 && self.slots[slot] != hash {
            slot = (slot + 1) & mask;
        }
        slot
    }

    /// Memory of the set, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.slots.len() * 16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_insert_of_a_hash_returns_true() {
        let mut set = HashSet128::default();
        let hash = |n: u128| mix(7, n);
        assert!((0..200_000).all(|n| set.insert(hash(n))));
        assert!((0..200_000).all(|n| !set.insert(hash(n))));
    }

    #[test]
    fn all_renamings_are_listed_in_the_order_of_their_index() {
        assert_eq!(Renaming::all(3).len(), 6);
        assert_eq!(Renaming::all(3)[0], Renaming(vec![0, 1, 2]));
        let all = Renaming::all(5);
        assert_eq!(all.len(), 120);
        assert!((0..120).all(|at| Renaming::index(&all[at].0) == at));
    }
}
