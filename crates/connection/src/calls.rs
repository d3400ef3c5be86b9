//! [`Calls`]: the state of each call of a connection's methods that has not ended.

use std::task::Waker;

use smallvec::SmallVec;

use super::ConnectionError;

/// An answer on its way to the caller. A short one is allocated only there, because memory that
/// one thread allocates and another frees takes the slow paths of the allocator.
pub(crate) type Payload = SmallVec<u8, 128>;

/// Identifies a call. Later calls have higher ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CallId {
    number: u64,
    index: usize,
}

/// The library would copy a short one byte by byte.
#[inline]
pub(crate) fn into_vec(payload: Payload) -> Vec<u8> {
    if payload.spilled() { payload.into_vec() } else { payload.to_vec() }
}

#[derive(Default)]
pub(crate) struct CallState {
    pub(crate) waker: Option<Waker>,
    pub(crate) has_slot: bool,
    pub(crate) answer: Option<Result<Payload, ConnectionError>>,
}

#[derive(Default)]
pub(crate) struct Calls {
    /// The number and state of the call with each index. The number of a free entry is 0.
    entries: Vec<(u64, CallState)>,
    free_indexes: Vec<usize>,
    last_number: u64,
}

impl Calls {
    pub(crate) fn add(&mut self) -> CallId {
        let index = self.free_indexes.pop().unwrap_or_else(|| {
            self.entries.push((0, CallState::default()));
            self.entries.len() - 1
        });
        self.last_number += 1;
        self.entries[index].0 = self.last_number;
        CallId { number: self.last_number, index }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.entries.len() == self.free_indexes.len()
    }

    /// `None` if the call has ended.
    pub(crate) fn get_mut(&mut self, id: CallId) -> Option<&mut CallState> {
        let (number, state) = self.entries.get_mut(id.index)?;
        (*number == id.number).then_some(state)
    }

    pub(crate) fn remove(&mut self, id: CallId) -> Option<CallState> {
        let state = std::mem::take(self.get_mut(id)?);
        self.entries[id.index].0 = 0;
        self.free_indexes.push(id.index);
        Some(state)
    }

    pub(crate) fn take_wakers(&mut self) -> impl Iterator<Item = Waker> {
        self.entries.iter_mut().filter_map(|(_, state)| state.waker.take())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_an_ended_call_does_not_find_the_call_in_its_place() {
        let mut calls = Calls::default();
        let ended = calls.add();
        assert!(calls.remove(ended).is_some());
        let next = calls.add();
        assert!(next > ended && next.index == ended.index);
        assert!(calls.get_mut(ended).is_none() && calls.get_mut(next).is_some());
    }
}
