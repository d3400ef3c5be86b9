//! [`State`]: the chain of hashes, and its records in a snapshot.

use std::collections::BTreeMap;

/// Maximum number of timers in one record of a snapshot.
const TIMERS_PER_RECORD: usize = 64;

/// The state that all members must have in common at equal log positions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    /// Number of events applied.
    pub(super) count: u64,
    /// Hash of all events applied.
    pub(super) hash: u64,
    /// Id of the next new timer. Unlike the ids of `reused_timer_id`, it is used only once.
    pub(super) next_timer: i64,
    /// Deadline of each pending timer, in milliseconds.
    pub(super) timers: BTreeMap<i64, i64>,
    /// Number of messages that the service has sent to itself.
    pub(super) sent: i64,
    /// Number of its own messages that the service has received.
    pub(super) received: i64,
    /// Number of client messages without a number.
    pub(super) echoes: i64,
}

impl State {
    /// Encodes the state for a snapshot: one record with all fields and the number of timers, then
    /// the timers in chunks.
    pub(super) fn encode(&self) -> Vec<Vec<u8>> {
        let first = [
            self.count.cast_signed(),
            self.hash.cast_signed(),
            self.next_timer,
            self.sent,
            self.received,
            self.echoes,
            i64::try_from(self.timers.len()).unwrap_or(i64::MAX),
        ];
        let mut messages = vec![first.map(i64::to_le_bytes).concat()];
        let timers: Vec<_> = self.timers.iter().map(|(&id, &deadline)| [id, deadline]).collect();
        messages.extend(timers.chunks(TIMERS_PER_RECORD).map(|chunk| {
            chunk.iter().flatten().flat_map(|word| word.to_le_bytes()).collect::<Vec<u8>>()
        }));
        messages
    }

    /// Decodes the first record: the state without its timers, and the number of timers. Returns
    /// `None` if the record is damaged.
    pub(super) fn decode(bytes: &[u8]) -> Option<(Self, usize)> {
        let (words, []) = bytes.as_chunks::<8>() else { return None };
        let words: &[_; 7] = words.first_chunk()?;
        let [count, hash, next_timer, sent, received, echoes, timer_count] =
            words.map(i64::from_le_bytes);
        let (count, hash, timers) = (count.cast_unsigned(), hash.cast_unsigned(), BTreeMap::new());
        let state = Self { count, hash, next_timer, timers, sent, received, echoes };
        Some((state, usize::try_from(timer_count).ok()?))
    }

    /// Adds the timers of a record, and returns how many the record contains; `None` if it is
    /// damaged.
    pub(super) fn add_timers(&mut self, bytes: &[u8]) -> Option<usize> {
        let (words, []) = bytes.as_chunks::<8>() else { return None };
        let (pairs, []) = words.as_chunks::<2>() else { return None };
        let pairs = pairs.iter().map(|pair| pair.map(i64::from_le_bytes));
        let before = self.timers.len();
        self.timers.extend(pairs.map(|[id, deadline]| (id, deadline)));
        Some(self.timers.len() - before)
    }

    /// The number of events and the hash, as in reports and in the answers to queries.
    pub(super) fn summary(&self) -> Vec<u8> {
        [self.count, self.hash].map(u64::to_le_bytes).concat()
    }

    pub(super) fn add_to_hash(&mut self, value: u64) {
        let mixed = (self.hash ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.hash = mixed ^ (mixed >> 29);
    }

    /// How many timers are pending, and how many messages of the service to itself are in flight.
    pub(super) fn pending(&self) -> (usize, i64) {
        (self.timers.len(), self.sent - self.received)
    }
}
