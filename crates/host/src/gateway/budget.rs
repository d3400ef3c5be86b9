//! [`Budget`]: bytes or connections that all callers share, and that none can take alone.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use hyper::body::Bytes;

use super::lock;
use super::problem::Problem;

/// A caller may have this many times what it leaves free: three quarters of all if it is alone. So
/// greedy callers each get less than the one before, and a modest one still finds room.
const SHARE_FACTOR: usize = 3;
/// Long texts are written in parts of this length, because the buffer of a connection keeps the
/// size of the longest part.
pub(super) const PART_BYTES: usize = 16 << 10;

pub(super) struct Budget {
    /// What it counts, for refusals.
    unit: &'static str,
    max: usize,
    /// False if all callers have the same name.
    has_shares: bool,
    used: Mutex<Used>,
}

#[derive(Default)]
struct Used {
    total: usize,
    by_caller: BTreeMap<Arc<str>, usize>,
}

/// A part of a budget, until it is dropped.
pub(super) struct Lease {
    budget: Arc<Budget>,
    pub(super) caller: Arc<str>,
    amount: usize,
}

impl Budget {
    pub(super) fn new(unit: &'static str, max: usize, has_shares: bool) -> Arc<Self> {
        Arc::new(Self { unit, max, has_shares, used: Mutex::default() })
    }

    pub(super) fn lease(
        self: &Arc<Self>,
        caller: &Arc<str>,
        amount: usize,
    ) -> Result<Lease, Problem> {
        let mut lease = Lease { budget: Arc::clone(self), caller: Arc::clone(caller), amount: 0 };
        lease.grow_to(amount).map(|()| lease)
    }

    pub(super) fn exhausted(&self) -> Problem {
        Problem::new(
            503,
            format!("the gateway has reached its limit of {} {}", self.max, self.unit),
        )
    }

    pub(super) fn used(&self) -> usize {
        lock(&self.used).total
    }
}

impl Lease {
    /// Changes nothing if the lease is large enough, or after an error.
    pub(super) fn grow_to(&mut self, amount: usize) -> Result<(), Problem> {
        let added @ 1.. = amount.saturating_sub(self.amount) else { return Ok(()) };
        let (Budget { unit, max, has_shares, used }, caller) = (&*self.budget, &self.caller);
        let mut used = lock(used);
        let (own, free) = (used.by_caller.get(caller).copied().unwrap_or(0), max - used.total);
        if *has_shares && own > 0 && own + added > SHARE_FACTOR * free.saturating_sub(added) {
            let text = format!("{caller} has its share of the gateway: {own} of {max} {unit}");
            return Err(Problem::new(429, text));
        }
        if added > free {
            return Err(self.budget.exhausted());
        }
        used.by_caller.insert(Arc::clone(caller), own + added);
        (used.total, self.amount) = (used.total + added, amount);
        Ok(())
    }

    /// Keeps the lease until the last part of these bytes is written.
    pub(super) fn attach(self, bytes: Vec<u8>) -> Bytes {
        Bytes::from_owner(Leased { bytes, _lease: self })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut used = lock(&self.budget.used);
        used.total -= self.amount;
        match used.by_caller.get_mut(&self.caller) {
            Some(own) if *own > self.amount => *own -= self.amount,
            _ => drop(used.by_caller.remove(&self.caller)),
        }
    }
}

struct Leased {
    bytes: Vec<u8>,
    _lease: Lease,
}

impl AsRef<[u8]> for Leased {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Splits `bytes` into parts of at most [`PART_BYTES`], without a copy.
pub(super) fn parts(mut bytes: Bytes) -> impl ExactSizeIterator<Item = Bytes> {
    (0..bytes.len().div_ceil(PART_BYTES)).map(move |_| bytes.split_to(PART_BYTES.min(bytes.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_all(budget: &Arc<Budget>, caller: &str) -> Vec<Lease> {
        std::iter::from_fn(|| budget.lease(&caller.into(), 1).ok()).collect()
    }

    #[test]
    fn each_greedy_caller_leaves_a_quarter_of_what_it_found() {
        let budget = Budget::new("bytes", 64, true);
        let leases = ["a", "b", "c", "d", "e"].map(|caller| take_all(&budget, caller));
        assert_eq!(leases.each_ref().map(Vec::len), [48, 12, 3, 1, 0]);
        drop(leases);
        assert!(budget.used() == 0 && lock(&budget.used).by_caller.is_empty());
    }

    #[test]
    fn the_only_name_gets_everything() {
        assert_eq!(take_all(&Budget::new("bytes", 64, false), "anonymous").len(), 64);
    }

    #[test]
    fn a_lease_lasts_as_long_as_a_part_of_its_bytes() {
        let budget = Budget::new("bytes", 1 << 20, true);
        let lease = budget.lease(&"a".into(), 40_000).ok().unwrap();
        let last = parts(lease.attach(vec![7; 40_000])).last().unwrap();
        assert_eq!((last.len(), budget.used()), (40_000 - 2 * PART_BYTES, 40_000));
        drop(last);
        assert_eq!(budget.used(), 0);
    }
}
