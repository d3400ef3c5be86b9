//! [`StoredAnswers`]: the answers that a client has not acknowledged, with their headers.
//!
//! They lie in one buffer, in their order. With a buffer for each, every answer would be written to
//! a place that the processor cannot foresee, and wait for its memory.

use std::collections::VecDeque;

use super::cached_hash::{CachedHash, hash_of};

/// A buffer that is this many times as long as needed gives memory back.
const SPARSE_FACTOR: usize = 8;
const CAPACITY_KEPT: usize = 1 << 10;

/// The oldest first. Places count all bytes that were ever stored.
#[derive(Clone, Debug, Default)]
pub(super) struct StoredAnswers {
    bytes: Vec<u8>,
    /// The place of the first of these bytes, and that of the first answer.
    base: usize,
    start: usize,
    ends: VecDeque<(usize, CachedHash)>,
}

impl StoredAnswers {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = &[u8]> {
        (0..self.len()).map(|index| self.at(index))
    }

    /// The answer to the message `number`, if the last one belongs to the message before `next`.
    pub(super) fn find(&self, next: i64, number: i64) -> Option<&[u8]> {
        let from_end = usize::try_from(next - number).ok().filter(|it| *it > 0)?;
        Some(self.at(self.len().checked_sub(from_end)?))
    }

    pub(super) fn hashes(&self) -> impl Iterator<Item = u64> {
        self.ends.iter().zip(self.iter()).map(|(it, bytes)| it.1.get_or_compute(|| hash_of(bytes)))
    }

    /// Adds an answer, and returns it.
    #[inline(always)]
    pub(super) fn push(&mut self, header: &[u8], payload: &[u8]) -> &[u8] {
        let at = self.bytes.len();
        self.bytes.extend_from_slice(header);
        self.bytes.extend_from_slice(payload);
        self.ends.push_back((self.base + self.bytes.len(), CachedHash::default()));
        &self.bytes[at..]
    }

    /// Removes the oldest answers: at least one, and at most all.
    pub(super) fn remove(&mut self, count: usize) {
        self.start = self.ends[count - 1].0;
        self.ends.drain(..count);
        let (removed, used) = (self.start - self.base, self.bytes.len());
        if 2 * removed >= used {
            self.bytes.drain(..removed);
            self.base = self.start;
            if self.bytes.capacity() > SPARSE_FACTOR * used.max(CAPACITY_KEPT) {
                self.bytes.shrink_to(2 * used);
                self.ends.shrink_to(2 * (self.len() + count));
            }
        }
    }

    fn at(&self, index: usize) -> &[u8] {
        let start = index.checked_sub(1).map_or(self.start, |it| self.ends[it].0);
        &self.bytes[start - self.base..self.ends[index].0 - self.base]
    }
}

impl Eq for StoredAnswers {}

impl PartialEq for StoredAnswers {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

#[cfg(test)]
mod tests {
    use runtime::random::Rng;

    use super::*;

    #[test]
    fn it_equals_a_queue_and_its_memory_follows_the_load() {
        let (mut rng, mut model) = (Rng::new(1, "answers"), VecDeque::new());
        let mut answers = StoredAnswers::default();
        for number in 0..3_000_i64 {
            let payload = vec![7; rng.below(if number < 2_000 { 9_000 } else { 9 }) as usize];
            model.push_back(answers.push(&number.to_le_bytes(), &payload).to_vec());
            if rng.chance(0.1) {
                let count = 1 + rng.below(model.len() as u64) as usize;
                answers.remove(count);
                model.drain(..count);
            }
            assert!(answers.iter().eq(&model));
            let oldest = number + 1 - model.len() as i64;
            let found = [oldest - 1, oldest, number + 1].map(|it| answers.find(number + 1, it));
            assert_eq!(found, [None, model.front().map(|it| &it[..]), None]);
        }
        assert!(answers.bytes.capacity() <= SPARSE_FACTOR * 2 * CAPACITY_KEPT);
    }
}
