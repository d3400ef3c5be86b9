//! [`Quota`]: the calls of one name. All names share the streams to the cluster, so each may have
//! only a moment's work there. Its further calls wait in the gateway, where they delay no other.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::lock;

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
    queries: Semaphore,
    /// The permits of `queries`, free or not.
    query_window: Mutex<usize>,
}

impl Quota {
    pub(super) fn new(max_in_flight: usize) -> Self {
        Self {
            in_flight: Semaphore::new(max_in_flight).into(),
            sent_bytes: Semaphore::new(SENT_BYTES_MAX).into(),
            queries: Semaphore::new(QUERIES_MIN),
            query_window: Mutex::new(QUERIES_MIN),
        }
    }

    /// Waits until a request of this length may be sent. A short one need not wait.
    pub(super) async fn request_turn(&self, length: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = (length >= UNIT_BYTES).then_some(length.min(SENT_BYTES_MAX) as u32)?;
        Arc::clone(&self.sent_bytes).acquire_many_owned(bytes).await.ok()
    }

    /// Runs a query when it is its turn.
    pub(super) async fn query<E>(
        &self,
        query: impl Future<Output = Result<Vec<u8>, E>>,
    ) -> Result<Vec<u8>, E> {
        let (turn, began) = (self.queries.acquire().await, Instant::now());
        let answer = query.await;
        if let Ok(turn) = turn {
            self.adapt(turn, answer.as_ref().map_or(0, Vec::len), began.elapsed());
        }
        answer
    }

    fn adapt(&self, turn: SemaphorePermit<'_>, length: usize, time: Duration) {
        let mut window = lock(&self.query_window);
        let is_heavy = length * *window > SENT_BYTES_MAX || time > QUERY_TIME_MAX;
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

    #[test]
    fn a_name_may_have_many_light_queries_at_the_cluster_and_few_heavy_ones() {
        let (quota, mut turns) = (Quota::new(1), Vec::new());
        let light = (100, 1, QUERIES_MAX);
        for (length, ms, count) in [light, (2 << 20, 1, QUERIES_MIN), light, (1, 999, QUERIES_MIN)]
        {
            for _ in 0..2 * QUERIES_MAX {
                turns.extend(std::iter::from_fn(|| quota.queries.try_acquire().ok()));
                quota.adapt(turns.pop().unwrap(), length, Duration::from_millis(ms));
            }
            assert_eq!(turns.len() + 1, count);
        }
    }
}
