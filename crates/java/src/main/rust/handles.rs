//! [`Handles`]: the objects that Java knows by their numbers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use connection::ConnectionError;

/// The last number, and the objects. No number is used twice, and a call shares its object, so
/// another thread may remove that at any time.
pub(crate) struct Handles<T>(RwLock<(i64, BTreeMap<i64, Arc<T>>)>);

impl<T> Handles<T> {
    pub(crate) const fn new() -> Self {
        Self(RwLock::new((0, BTreeMap::new())))
    }

    pub(crate) fn add(&self, object: T) -> i64 {
        let (last, objects) = &mut *self.0.write().unwrap_or_else(PoisonError::into_inner);
        *last += 1;
        objects.insert(*last, Arc::new(object));
        *last
    }

    pub(crate) fn get(&self, handle: i64) -> Result<Arc<T>, ConnectionError> {
        let all = self.0.read().unwrap_or_else(PoisonError::into_inner);
        all.1.get(&handle).cloned().ok_or(ConnectionError::Closed)
    }

    /// The caller drops the object, outside the lock.
    pub(crate) fn remove(&self, handle: i64) -> Option<Arc<T>> {
        self.0.write().unwrap_or_else(PoisonError::into_inner).1.remove(&handle)
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
