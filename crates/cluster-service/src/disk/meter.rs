//! Counts what this thread writes into maps. So nobody has to visit the maps after each command.

use std::cell::Cell;

/// What an entry counts besides its bytes. It is at least its memory in a buffer, and decides which
/// commands a full cluster refuses, so it never changes.
const ENTRY_BYTES: u64 = 32;

thread_local! {
    static WRITTEN: Cell<u64> = const { Cell::new(0) };
    static HAS_CLONED: Cell<bool> = const { Cell::new(false) };
}

#[inline]
pub(super) fn add_entry(length: usize) {
    WRITTEN.set(WRITTEN.get() + ENTRY_BYTES + length as u64);
}

pub(super) fn add_clone() {
    HAS_CLONED.set(true);
}

/// Rises during an event by an amount that is the same on all members.
#[inline]
#[must_use]
pub fn written() -> u64 {
    WRITTEN.get()
}

/// Begins again at 0. Returns that amount, and whether a clone has added to the buffers too.
#[inline]
pub fn take() -> (u64, bool) {
    (WRITTEN.take(), HAS_CLONED.take())
}
