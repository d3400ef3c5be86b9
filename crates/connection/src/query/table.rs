//! [`QueryTable`]: the queries and subscriptions that the callers of a connection share with its
//! worker thread.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use runtime::multicast::Group;
use wire::cluster::query::PAYLOAD_LENGTH_MAX;

use crate::ConnectionError;

/// A subscriber that is further behind misses pages, and asks for their events again.
const PUSHED_BYTES_MAX: usize = 8 << 20;

pub(crate) type QueryResult = Result<Vec<u8>, ConnectionError>;

/// Wakers are woken and dropped only after the lock is released, because they may run any code.
#[derive(Default)]
pub(crate) struct QueryTable {
    /// Set by the first query. Until then the worker does not take the lock.
    is_used: AtomicBool,
    /// Set when a subscription with a multicast group begins or ends.
    have_groups_changed: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    last_id: u64,
    /// Has an entry for each `PendingQuery` whose result was not returned yet.
    entries: BTreeMap<u64, Entry>,
    /// Entries that the worker has not taken yet.
    unsent: BTreeSet<u64>,
    /// Queries that the worker has taken, and whose callers have dropped them.
    cancelled: Vec<u64>,
    /// By the id of their subscription.
    inboxes: BTreeMap<u64, Inbox>,
    /// The state of the members, for the error after a timeout.
    members: String,
    ended: Option<ConnectionError>,
}

struct Entry {
    query: Vec<u8>,
    waker: Option<Waker>,
    result: Option<QueryResult>,
}

/// What has arrived for a subscription without a query.
#[derive(Default)]
struct Inbox {
    group: Option<Group>,
    pushed: VecDeque<QueryResult>,
    bytes: usize,
    waker: Option<Waker>,
}

impl Inbox {
    /// A later page shows that one was dropped. But nothing follows the notice that a group is
    /// silent, and without it the subscriber would wait for that group.
    fn admits(&self, pushed: &QueryResult) -> bool {
        let is_silence = |it: &QueryResult| it.as_ref().is_ok_and(Vec::is_empty);
        self.bytes < PUSHED_BYTES_MAX
            || is_silence(pushed) && !self.pushed.back().is_some_and(is_silence)
    }
}

impl QueryTable {
    /// Returns the id of the new query, and whether the worker has taken all earlier ones.
    pub(super) fn insert(&self, query: &[u8]) -> Result<(u64, bool), ConnectionError> {
        if query.len() > PAYLOAD_LENGTH_MAX {
            let (length, max) = (query.len(), PAYLOAD_LENGTH_MAX);
            return Err(ConnectionError::MessageTooLong { length, max });
        }
        // Relaxed: the lock protects the data, and the caller wakes the worker afterwards.
        self.is_used.store(true, Ordering::Relaxed);
        let mut state = self.lock();
        if let Some(error) = &state.ended {
            return Err(error.clone());
        }
        state.last_id += 1;
        let id = state.last_id;
        state.entries.insert(id, Entry { query: query.to_vec(), waker: None, result: None });
        state.unsent.insert(id);
        Ok((id, state.unsent.len() == 1))
    }

    pub(super) fn poll(&self, id: u64, waker: &Waker) -> Poll<QueryResult> {
        let mut waker = Some(waker.clone());
        let mut state = self.lock();
        let State { entries, ended, .. } = &mut *state;
        let Some(entry) = entries.get_mut(&id) else {
            return Poll::Ready(Err(ConnectionError::Closed));
        };
        std::mem::swap(&mut entry.waker, &mut waker);
        let Some(result) = entry.result.take().or_else(|| ended.clone().map(Err)) else {
            return Poll::Pending;
        };
        let finished = entries.remove(&id);
        drop(state);
        drop(finished);
        Poll::Ready(result)
    }

    pub(super) fn remove(&self, id: u64) {
        let mut state = self.lock();
        let entry = state.entries.remove(&id);
        if !state.unsent.remove(&id) && entry.as_ref().is_some_and(|it| it.result.is_none()) {
            state.cancelled.push(id);
        }
        drop(state);
    }

    /// Returns the id of a new subscription. Its first query wakes the worker.
    pub(crate) fn open_inbox(&self, group: Option<Group>) -> u64 {
        let mut state = self.lock();
        // Relaxed, here and below: the lock protects the groups.
        self.have_groups_changed.fetch_or(group.is_some(), Ordering::Relaxed);
        state.last_id += 1;
        let id = state.last_id;
        state.inboxes.insert(id, Inbox { group, ..Inbox::default() });
        id
    }

    pub(crate) fn close_inbox(&self, id: u64) {
        let inbox = self.lock().inboxes.remove(&id);
        let had_group = inbox.is_some_and(|it| it.group.is_some());
        self.have_groups_changed.fetch_or(had_group, Ordering::Relaxed);
    }

    /// After `None`, the next page wakes `waker`.
    pub(crate) fn take_pushed(&self, id: u64, waker: &Waker) -> Option<QueryResult> {
        let mut waker = Some(waker.clone());
        let State { inboxes, ended, .. } = &mut *self.lock();
        let inbox = inboxes.get_mut(&id)?;
        let Some(pushed) = inbox.pushed.pop_front() else {
            std::mem::swap(&mut inbox.waker, &mut waker);
            return ended.clone().map(Err);
        };
        inbox.bytes -= length_of(&pushed);
        Some(pushed)
    }

    /// For the worker: the group of each subscription that has one, if that is news.
    pub(super) fn changed_groups(&self) -> Option<BTreeMap<u64, Group>> {
        let flag = &self.have_groups_changed;
        (flag.load(Ordering::Relaxed) && flag.swap(false, Ordering::Relaxed)).then_some(())?;
        Some(
            self.lock()
                .inboxes
                .iter()
                .filter_map(|(id, it)| Some((*id, it.group.clone()?)))
                .collect(),
        )
    }

    /// For the worker: delivers pages and datagrams to their subscriptions.
    pub(super) fn push(&self, pushed: impl Iterator<Item = (u64, QueryResult)>) {
        let (mut state, mut wakers) = (self.lock(), Vec::new());
        for (id, bytes) in pushed {
            if let Some(inbox) = state.inboxes.get_mut(&id).filter(|it| it.admits(&bytes)) {
                inbox.bytes += length_of(&bytes);
                inbox.pushed.push_back(bytes);
                wakers.extend(inbox.waker.take());
            }
        }
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    pub(super) fn timeout_error(&self, waited: Duration) -> ConnectionError {
        ConnectionError::QueryTimeout { waited, cause: self.lock().members.clone() }
    }

    /// Makes all present and later queries fail with `error`. If the connection has already ended,
    /// they fail with the earlier error instead.
    pub(crate) fn end(&self, error: ConnectionError) {
        let mut state = self.lock();
        state.ended.get_or_insert(error);
        let mut wakers: Vec<_> =
            state.entries.values_mut().filter_map(|it| it.waker.take()).collect();
        wakers.extend(state.inboxes.values_mut().filter_map(|it| it.waker.take()));
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    pub(crate) fn is_empty(&self) -> bool {
        let is_empty = |state: &State| state.entries.is_empty() && state.inboxes.is_empty();
        !self.is_used() || is_empty(&self.lock())
    }

    pub(crate) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    /// For the worker: passes unsent queries to `submit` until it returns false. Returns the ids of
    /// the queries that were cancelled since the last call.
    pub(super) fn take_unsent(&self, mut submit: impl FnMut(u64, &[u8]) -> bool) -> Vec<u64> {
        let mut state = self.lock();
        while let Some(&id) = state.unsent.first()
            && state.entries.get(&id).is_none_or(|entry| submit(id, &entry.query))
        {
            state.unsent.pop_first();
        }
        std::mem::take(&mut state.cancelled)
    }

    /// For the worker: delivers results to their callers.
    pub(super) fn finish(&self, results: impl Iterator<Item = (u64, QueryResult)>) {
        let (mut state, mut wakers) = (self.lock(), Vec::new());
        for (id, result) in results {
            if let Some(entry) = state.entries.get_mut(&id) {
                entry.result = Some(result);
                wakers.extend(entry.waker.take());
            }
        }
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// For the worker: marks all queries without a result as unsent.
    pub(super) fn resend_all(&self) {
        let State { entries, unsent, cancelled, .. } = &mut *self.lock();
        unsent.extend(entries.iter().filter(|(_, it)| it.result.is_none()).map(|(id, _)| id));
        cancelled.clear();
    }

    pub(crate) fn set_member_states(&self, text: String) {
        self.lock().members = text;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn length_of(pushed: &QueryResult) -> usize {
    size_of::<QueryResult>() + pushed.as_ref().map_or(0, Vec::len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_inbox_drops_pages_but_keeps_one_notice_of_silence() {
        let table = QueryTable::default();
        let id = table.open_inbox(None);
        let lengths = [PUSHED_BYTES_MAX, 1, 0, 1, 0];
        table.push(lengths.into_iter().map(|it| (id, Ok(vec![0; it]))));
        let kept = std::iter::from_fn(|| table.take_pushed(id, Waker::noop()));
        assert!(kept.map(|it| it.unwrap().len()).eq([PUSHED_BYTES_MAX, 0]));
    }
}
