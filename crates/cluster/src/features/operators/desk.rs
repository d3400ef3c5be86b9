//! [`OperatorDesk`]: where a consensus module meets the monitor of its process.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// While this many events wait for the monitor, the module begins no further request.
const EVENTS_MAX: usize = 256;

/// The module leaves its events here, and asks for the status of the node, which takes file access.
/// Nobody holds the lock for longer than a copy.
#[derive(Clone, Debug, Default)]
pub struct OperatorDesk(Arc<Mutex<Content>>);

#[derive(Debug, Default)]
struct Content {
    events: Vec<String>,
    is_status_wanted: bool,
    status: Option<String>,
}

impl OperatorDesk {
    fn content(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether [`OperatorDesk::serve`] is due.
    #[must_use]
    pub fn has_work(&self) -> bool {
        let content = self.content();
        content.is_status_wanted || !content.events.is_empty()
    }

    /// Leaves the status if it is wanted, and returns the new events.
    pub fn serve(&self, status: impl FnOnce() -> String) -> Vec<String> {
        let is_wanted = std::mem::take(&mut self.content().is_status_wanted);
        if let Some(status) = is_wanted.then(status) {
            self.content().status = Some(status);
        }
        std::mem::take(&mut self.content().events)
    }

    pub(super) fn ask_for_status(&self) {
        let mut content = self.content();
        (content.is_status_wanted, content.status) = (true, None);
    }

    pub(super) fn status(&self) -> Option<String> {
        self.content().status.clone()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.content().events.len() >= EVENTS_MAX
    }

    pub(crate) fn log(&self, event: String) {
        self.content().events.push(event);
    }
}

impl PartialEq for OperatorDesk {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
