//! A counter that this client writes, and that any process can read.

use wire::control::CorrelationId;
use wire::counters::CounterId;

use crate::handle::{Handle, Resource};
use crate::state::ClosedFlag;

/// A counter that this client may write. Dropping it frees the counter in the driver, unless the
/// counter is static.
///
/// After the client has ended, writes have no effect, because the driver may already use the memory
/// for another counter.
pub struct Counter {
    writer: memory::counters::Counter,
    registration_id: CorrelationId,
    is_static: bool,
    closed: ClosedFlag,
    handle: Handle,
}

impl Counter {
    pub(crate) fn new(
        writer: memory::counters::Counter,
        registration_id: CorrelationId,
        is_static: bool,
        closed: ClosedFlag,
        handle: Handle,
    ) -> Self {
        Self { writer, registration_id, is_static, closed, handle }
    }

    /// The id by which readers find the counter.
    #[must_use]
    pub fn id(&self) -> CounterId {
        self.writer.id()
    }

    /// The id of the request that added the counter. For a static counter, the id that the caller
    /// chose.
    #[must_use]
    pub const fn registration_id(&self) -> CorrelationId {
        self.registration_id
    }

    /// The current value.
    #[must_use]
    pub fn get(&self) -> i64 {
        self.writer.get()
    }

    /// Stores a value with release ordering: a reader that sees the value also sees all earlier
    /// writes of this thread.
    pub fn set(&mut self, value: i64) {
        if !self.closed.is_set() {
            self.writer.set_release(value);
        }
    }

    /// Adds `delta` to the value. Returns the previous value.
    pub fn add(&mut self, delta: i64) -> i64 {
        let before = self.get();
        self.set(before.wrapping_add(delta));
        before
    }

    /// Whether the counter was closed or its client has ended.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.closed.is_set()
    }

    /// Closes the counter, as dropping does.
    pub fn close(self) {
        drop(self);
    }
}

impl Drop for Counter {
    fn drop(&mut self) {
        // `closed.set()` returns whether the counter was still open.
        if self.closed.set() && !self.is_static {
            self.handle.remove(self.registration_id, Resource::Counter, false);
        }
    }
}
