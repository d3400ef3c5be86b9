//! The shop's table on disk. What each step reads there goes into the digest of the state.

use std::marker::PhantomData;

use cluster_service::StateHasher;
use typed::{DiskTable, Index};

use super::rules::Address;

const DRAWERS: u64 = 7;

/// A few steps fill the buffer. Members with different builds write different files.
pub(super) const fn buffer_bytes(build: u64) -> usize {
    2_400 + 200 * (build % 3) as usize
}

/// A digest for each step that was not removed.
pub(super) type Journal<A> = DiskTable<u64, u64, (ByDrawer, ByShelf<A>)>;

pub(super) struct ByDrawer;

impl Index for ByDrawer {
    type Row = u64;
    type Key = u64;

    fn keys(digest: &u64) -> impl IntoIterator<Item = u64> {
        [digest % DRAWERS]
    }
}

/// Has keys only in the second version, so a switch has to build it.
pub(super) struct ByShelf<A>(PhantomData<A>);

impl<A: Address> Index for ByShelf<A> {
    type Row = u64;
    type Key = u64;

    fn keys(digest: &u64) -> impl IntoIterator<Item = u64> {
        (A::RULES > 1).then_some(digest >> 61)
    }
}

/// Adds a row, changes or removes an earlier one, and returns a hash of what it has found.
pub(super) fn enter<A: Address>(journal: &mut Journal<A>, step: u64, digest: u64) -> u64 {
    if A::RULES > 1 && step.is_multiple_of(64) {
        assert_eq!(journal.by(ByShelf::<A>(PhantomData)).range(..).count(), journal.len());
    }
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
