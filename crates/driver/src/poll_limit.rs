//! How many datagrams the sender and the receiver read from one socket in one pass.
//!
//! A pass checks every stream, so it takes longer with more streams. Each stream also adds
//! heartbeats and status messages. With a fixed limit, a socket with hundreds of streams would get
//! more datagrams than the passes read. It would overflow, and streams would time out.

/// Number of streams that share one batch.
const STREAMS_PER_BATCH: usize = 32;

/// The limit for a socket with `streams` publications or images: `batch` datagrams for every
/// `STREAMS_PER_BATCH` streams, rounded up, and at least one batch.
pub(crate) fn datagrams_per_poll(batch: usize, streams: usize) -> usize {
    batch.saturating_mul(streams.div_ceil(STREAMS_PER_BATCH).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_one_batch_for_few_streams_and_grows_with_more() {
        let limits = [0, 1, 32, 33, 1_000].map(|streams| datagrams_per_poll(64, streams));
        assert_eq!(limits, [64, 64, 64, 128, 2_048]);
    }
}
