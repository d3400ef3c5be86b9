//! Tells which messages of a batch will be executed, and fetches their idempotency keys.

use runtime::tables::Bytes;
use wire::numbered::batch::Batch;
use wire::numbered::connections::Socket;
use wire::numbered::envelope::Envelope;

use super::Deduplication;
use crate::disk::Prefetch;

/// Returns false unless the messages are the next ones of their client, and its window has room for
/// all. `sender` is the principal of their session.
#[must_use]
pub fn expect_batch(
    deduplication: &Deduplication,
    sender: &[u8],
    batch: &Batch<'_>,
    format: u32,
) -> bool {
    let (Deduplication { marked, keys, .. }, room) = (deduplication, deduplication.window(format));
    let Some((first, _)) = batch.clone().next() else { return false };
    let (header, window) = (first.header, marked.get(&first.header.client));
    let is_next = window.is_some_and(|it| (it.epoch, it.next) == (first.epoch, header.number));
    if !is_next || (header.number - header.acknowledged) as usize + batch.len() > room + 1 {
        return false;
    }
    let mut prefetch = Prefetch::default();
    for (_, map) in &keys.disk.periods {
        for envelope in batch.clone().map(|(_, it)| Envelope::open(Socket::split(it).1)) {
            if let (Some(principal), [_, ..]) = (envelope.principal(sender), envelope.key) {
                let mut row = Bytes::new();
                let parts = [&[0], principal, envelope.key, &[envelope.key.len() as u8]];
                parts.into_iter().for_each(|it| row.extend(it));
                prefetch.add(map, row);
            }
        }
    }
    prefetch.run();
    true
}
