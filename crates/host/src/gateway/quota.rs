//! [`Quota`]: the calls of one name. All names share the streams to the cluster, so each may have
//! only a moment's work there. Its further calls wait in the gateway, where they delay no other.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::lock;
use super::turn::Turn;

/// A long body counts as several requests.
pub(super) const UNIT_BYTES: usize = 16 << 10;
/// Of long bodies, and about as much of answers to queries.
const SENT_BYTES_MAX: usize = 4 << 20;
/// A member drops answers once 8 MiB of them wait for the gateway, also those of other names.
const QUERIES_MIN: usize = 4;
const QUERIES_MAX: usize = 1024;
const QUERY_TIME_MAX: Duration = Duration::from_millis(250);

pub(super) struct Quota {
    pub(super) in_flight: Arc<Semaphore>,
    sent_bytes: Arc<Semaphore>,
    queries: Arc<Semaphore>,
    query_window: Mutex<Window>,
}

struct Window {
    /// The permits of `queries`, free or not.
    size: usize,
    /// Fades with each answer. A few short answers say nothing of the queries that wait.
    longest_answer: usize,
}

impl Quota {
    pub(super) fn new(max_in_flight: usize) -> Self {
        Self {
            in_flight: Semaphore::new(max_in_flight).into(),
            sent_bytes: Semaphore::new(SENT_BYTES_MAX).into(),
            queries: Semaphore::new(QUERIES_MIN).into(),
            query_window: Mutex::new(Window { size: QUERIES_MIN, longest_answer: 0 }),
        }
    }

    /// Waits until a request of this length may be sent. A short one need not wait.
    pub(super) async fn request_turn(&self, length: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = (length >= UNIT_BYTES).then_some(length.min(SENT_BYTES_MAX) as u32)?;
        Arc::clone(&self.sent_bytes).acquire_many_owned(bytes).await.ok()
    }

    /// Runs a query when it is its turn.
    pub(super) async fn query<E: Send + 'static>(
        self: &Arc<Self>,
        query: impl Future<Output = Result<Vec<u8>, E>> + Send + 'static,
    ) -> Result<Vec<u8>, E> {
        let turn = Arc::clone(&self.queries).acquire_owned().await;
        let (quota, began) = (Arc::clone(self), Instant::now());
        Turn::new(async move {
            let answer = query.await;
            if let Ok(turn) = turn {
                quota.adapt(turn, answer.as_ref().map_or(0, Vec::len), began.elapsed());
            }
            answer
        })
        .await
    }

    fn adapt(&self, turn: OwnedSemaphorePermit, length: usize, time: Duration) {
        let Window { size: window, longest_answer } = &mut *lock(&self.query_window);
        *longest_answer = length.max(*longest_answer - *longest_answer / QUERIES_MAX);
        let is_heavy = *longest_answer * *window > SENT_BYTES_MAX || time > QUERY_TIME_MAX;
        if is_heavy && *window > QUERIES_MIN {
            *window -= 1;
            turn.forget();
        } else if !is_heavy && *window < QUERIES_MAX && self.queries.available_permits() == 0 {
            *window += 1;
            self.queries.add_permits(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ends `count` queries while further ones wait. Returns how many may then be at the cluster.
    fn window_after(quota: &Quota, count: usize, length: usize, ms: u64) -> usize {
        let free = || std::iter::from_fn(|| Arc::clone(&quota.queries).try_acquire_owned().ok());
        let mut turns: Vec<_> = free().collect();
        for _ in 0..count {
            quota.adapt(turns.pop().unwrap(), length, Duration::from_millis(ms));
            turns.extend(free());
        }
        turns.len()
    }

    #[test]
    fn a_name_may_have_many_light_queries_at_the_cluster_and_few_heavy_ones() {
        let quota = Quota::new(1);
        assert_eq!(window_after(&quota, QUERIES_MAX, 100, 1), QUERIES_MAX);
        assert_eq!(window_after(&quota, QUERIES_MAX, 2 << 20, 1), QUERIES_MIN);
        assert_eq!(window_after(&quota, 100, 100, 1), QUERIES_MIN);
        assert_eq!(window_after(&quota, 8 * QUERIES_MAX, 100, 1), QUERIES_MAX);
        assert_eq!(window_after(&quota, QUERIES_MAX, 1, 999), QUERIES_MIN);
    }

    #[tokio::test]
    async fn a_query_whose_caller_has_given_up_keeps_its_turn_until_the_answer() {
        let quota = Arc::new(Quota::new(1));
        let (cluster, answer) = tokio::sync::oneshot::channel();
        assert!(tokio::time::timeout(Duration::ZERO, quota.query(answer)).await.is_err());
        tokio::task::yield_now().await;
        assert_eq!(quota.queries.available_permits(), QUERIES_MIN - 1);
        cluster.send(Vec::new()).unwrap();
        let all = quota.queries.acquire_many(QUERIES_MIN as u32);
        assert!(tokio::time::timeout(Duration::from_secs(5), all).await.is_ok());
    }
}
