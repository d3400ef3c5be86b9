//! The shop's table on disk. What each step reads there goes into the digest of the state.

use cluster_service::StateHasher;
use typed::{DiskTable, Index};

/// A few steps fill this buffer.
pub(super) const BUFFER_BYTES: usize = 2_400;
const DRAWERS: u64 = 7;

/// A digest for each step that was not removed.
pub(super) type Journal = DiskTable<u64, u64, ByDrawer>;

pub(super) struct ByDrawer;

impl Index for ByDrawer {
    type Row = u64;
    type Key = u64;

    fn keys(digest: &u64) -> impl IntoIterator<Item = u64> {
        [digest % DRAWERS]
    }
}

/// Adds a row, changes or removes an earlier one, and returns a hash of what it has found.
pub(super) fn enter(journal: &mut Journal, step: u64, digest: u64) -> u64 {
    journal.insert(step, digest);
    let (earlier, drawer) = ((digest >> 8) % step, (digest >> 4) % DRAWERS);
    let found = match digest % 3 {
        0 => journal.remove(&earlier),
        _ => journal.update(&earlier, |it| std::mem::replace(it, *it ^ digest)),
    };
    let page = journal.by(ByDrawer).page(drawer..=drawer, Some(&(drawer, earlier)), 2);
    let words = page.rows.into_iter().map(|(_, it)| it).chain(found);
    words.fold(StateHasher::new().hash(digest), StateHasher::hash).finish()
}
