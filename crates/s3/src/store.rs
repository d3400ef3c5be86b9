//! [`Store`]: the operations that a backup needs, and checksums of objects.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::Error;

/// Number of requests that run at the same time.
const REQUESTS_MAX: usize = 4;

/// An object store below a prefix. Names are relative to that prefix, with `/` between folders.
///
/// # Errors
/// Each method returns [`Error::Store`] if its request fails. A write or a deletion may then have
/// taken effect or not.
pub trait Store: Send + Sync {
    /// Creates or replaces an object, completely or not at all.
    fn put(&self, name: &str, content: Vec<u8>) -> Result<(), Error>;
    /// Reads an object; `None` if it does not exist. An archived one is [`Error::Damaged`].
    fn get(&self, name: &str) -> Result<Option<Vec<u8>>, Error>;
    /// Whether the store still lists the object, but has moved it to where it cannot be read.
    fn is_archived(&self, name: &str) -> Result<bool, Error>;
    /// Describes an object; `None` if it does not exist.
    fn head(&self, name: &str) -> Result<Option<Entry>, Error>;
    /// All objects below a folder, in any order, with names relative to that folder.
    fn list(&self, folder: &str) -> Result<Vec<Entry>, Error>;
    /// The folders directly below the prefix, in any order.
    fn folders(&self) -> Result<Vec<String>, Error>;
    /// Deletes an object, if it exists. Returns false if the store refuses that, as under a lock.
    fn delete(&self, name: &str) -> Result<bool, Error>;
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs)]
pub struct Entry {
    pub name: String,
    pub length_bytes: u64,
    /// Time of the last write by the store's clock, in milliseconds since 1970.
    pub written_ms: i64,
}

impl Entry {
    /// For implementations of [`Store`].
    #[must_use]
    pub const fn new(name: String, length_bytes: u64, written_ms: i64) -> Self {
        Self { name, length_bytes, written_ms }
    }
}

/// SHA-256 in hexadecimal digits.
pub(crate) fn checksum(content: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, content))
}

/// Reads an object that must exist, and have the checksum `expected`.
pub(crate) fn get_checked(store: &dyn Store, name: &str, expected: &str) -> Result<Vec<u8>, Error> {
    let content = store.get(name)?.ok_or_else(|| Error::Damaged(format!("{name} is missing")))?;
    if checksum(&content) != expected {
        return Err(Error::Damaged(format!("{name} does not have the checksum in its name")));
    }
    Ok(content)
}

/// Writes and reads the probe of a history. Returns the store's time in milliseconds since 1970.
pub(crate) fn probe(store: &dyn Store, history: &str) -> Result<i64, Error> {
    let name = format!("{history}/probe");
    store.put(&name, b"coracle backup\n".to_vec())?;
    let missing = || Error::Store(format!("the store has accepted {name}, but does not have it"));
    Ok(store.head(&name)?.ok_or_else(missing)?.written_ms)
}

/// Calls `work` for each item on a few threads, and returns the results in the order of the items.
/// Begins no further item after an error.
pub(crate) fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> Result<R, Error> + Sync,
) -> Result<Vec<R>, Error> {
    // Relaxed suffices: the counter only hands out indexes, and the mutex orders the results.
    let (next, results) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let worker = || {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(result) = items.get(index).map(&work) else { return };
            if result.is_err() {
                next.store(items.len(), Ordering::Relaxed);
            }
            results.lock().expect("a push does not panic").push((index, result));
        }
    };
    thread::scope(|scope| {
        (1..items.len().min(REQUESTS_MAX)).for_each(|_| drop(scope.spawn(worker)));
        worker();
    });
    let mut results = results.into_inner().expect("a push does not panic");
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
