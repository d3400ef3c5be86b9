//! [`MessageQueue`]: messages in one buffer, so that queueing one allocates nothing.

use std::collections::VecDeque;
use std::mem;

/// An empty queue keeps at most this many bytes of memory.
const CAPACITY_KEPT: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct MessageQueue {
    bytes: Vec<u8>,
    /// Where the first message begins in `bytes`.
    start: usize,
    lengths: VecDeque<usize>,
}

impl MessageQueue {
    pub(crate) fn len(&self) -> usize {
        self.lengths.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lengths.is_empty()
    }

    pub(crate) fn front(&self) -> Option<&[u8]> {
        Some(&self.bytes[self.start..][..*self.lengths.front()?])
    }

    pub(crate) fn push_back(&mut self, message: &[u8]) {
        self.push_parts([message]);
    }

    /// Adds one message that consists of these parts.
    pub(crate) fn push_parts<const N: usize>(&mut self, parts: [&[u8]; N]) {
        parts.iter().for_each(|it| self.bytes.extend_from_slice(it));
        self.lengths.push_back(parts.iter().map(|it| it.len()).sum());
    }

    pub(crate) fn pop_front(&mut self) {
        self.start += self.lengths.pop_front().unwrap_or(0);
        if self.is_empty() {
            self.start = 0;
            self.bytes.clear();
            self.bytes.shrink_to(CAPACITY_KEPT);
        }
    }

    /// Moves all messages of `other` to the end of this queue.
    pub(crate) fn append(&mut self, other: &mut Self) {
        if self.is_empty() {
            return mem::swap(self, other);
        }
        // A queue that never becomes empty must not grow for ever.
        if self.start > self.bytes.len() / 2 {
            self.bytes.drain(..mem::take(&mut self.start));
        }
        while let Some(message) = other.front() {
            self.push_back(message);
            other.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_is_never_empty_keeps_its_order_and_its_size() {
        let (mut queue, mut other) = (MessageQueue::default(), MessageQueue::default());
        queue.push_back(&0_u64.to_le_bytes());
        for number in 0..1_000_u64 {
            other.push_back(&(number + 1).to_le_bytes());
            queue.append(&mut other);
            assert_eq!((queue.front(), other.len()), (Some(&number.to_le_bytes()[..]), 0));
            queue.pop_front();
        }
        assert!(queue.bytes.len() <= 32);
    }
}
