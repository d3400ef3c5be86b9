//! Callers behind a gateway, and the answers to requests that have a key of their caller.
//!
//! ```text
//! KEY | number | time | hash of the request | length of the name | name | answer
//! name: principal | key | length of the key u8
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use wire::counters::table::service::{KEY_BYTES, KEY_FILL, REFUSALS};
use wire::numbered::MARKED_HEADER_LENGTH;
use wire::numbered::envelope::{Envelope, KEY_REUSED, KEYS_FULL, NO_GATEWAY};

use super::records::{KEY, decode_words};
use super::{Admission, Deduplication, DiskKeys};
use crate::hash::StateHasher;
use crate::interface::cluster::Cluster;
use crate::interface::cluster::library::{add_to_counter, set_counter};
use crate::interface::service::ClusterSessionId;

/// What an entry takes in the maps and on the heap, besides its bytes.
const OVERHEAD_BYTES: usize = 128;
/// Maximum number of entries that one message removes while there is room.
const EXPIRED_MAX: usize = 8;
/// The wait for room is exact up to this many entries. Further ones are sampled, ever more thinly.
const EXACT_WAIT_ENTRIES: usize = 256;

impl Deduplication {
    /// Like [`Deduplication::admit_numbered`], and also executes a request with an idempotency key
    /// only once, whichever client sends it. Answer it before you admit the next message, and let
    /// [`accepts_callers`](crate::ClusteredService::accepts_callers) return true.
    pub fn admit_from<'s, 'm>(
        &'s mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        message: &'m [u8],
    ) -> Admission<'s, 'm> {
        let envelope = message.get(MARKED_HEADER_LENGTH..).and_then(Envelope::decode);
        self.admit_opened(cluster, session, (message, envelope))
    }

    fn admit_opened<'s, 'm>(
        &'s mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        (message, envelope): (&'m [u8], Option<Envelope<'m>>),
    ) -> Admission<'s, 'm> {
        self.keys.caller.clear();
        forget_key(self);
        if self.keys.bytes > 0 {
            (0..EXPIRED_MAX).try_for_each(|_| self.keys.expire_first(cluster.key_time()));
            set_counter(cluster, KEY_BYTES, self.keys.bytes);
            set_counter(cluster, KEY_FILL, self.keys.fill_percent());
        }
        if !self.keys.disk.periods.is_empty() {
            self.keys.disk.expire(cluster.key_time().saturating_sub(self.keys.limits().0));
        }
        let Some(envelope) = envelope else { return self.admit_numbered(cluster, message) };
        let header = match self.admit_numbered(cluster, message) {
            Admission::Execute { header, .. } => header,
            Admission::Reply(reply) => {
                let reply = reply.to_vec();
                return Admission::Reply(self.shared.reply_with(&reply));
            }
            Admission::Ignore => return Admission::Ignore,
        };
        let sender = cluster.principal(session).unwrap_or_default();
        match self.keys.admit(&envelope, sender, cluster.key_time()) {
            Ok(None) => Admission::Execute { header, payload: envelope.payload },
            Ok(Some(earlier)) => Admission::Reply(self.answer(header, &earlier)),
            Err(refusal) => {
                add_to_counter(cluster, REFUSALS, 1);
                Admission::Reply(self.answer(header, refusal))
            }
        }
    }

    /// Who has sent the request that [`Deduplication::admit_from`] has just admitted, if it came
    /// through a gateway. It takes the place of [`Cluster::principal`].
    #[must_use]
    #[inline]
    pub fn caller(&self) -> Option<&[u8]> {
        Some(&self.keys.caller[..]).filter(|it| !it.is_empty())
    }

    /// Sets for how long answers to keys are kept, and in how many bytes; by default for an hour in
    /// 256 MiB. Both must be equal on all members. Only the time in which the cluster runs counts.
    pub fn set_key_limits(&mut self, time: Duration, bytes: usize) {
        self.keys.limits = Some((time.as_millis().try_into().unwrap_or(i64::MAX), bytes));
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    /// In the order of the log, with consecutive numbers. The next four fields follow from this.
    records: VecDeque<Box<[u8]>>,
    numbers: BTreeMap<Box<[u8]>, i64>,
    bytes_by_principal: BTreeMap<Box<[u8]>, usize>,
    bytes: usize,
    pub(super) hash: u64,
    limits: Option<(i64, usize)>,
    /// The principal that had the most bytes when it last added a key, and its present bytes.
    fullest: (Vec<u8>, usize),
    /// The latest time that is known.
    time: i64,
    caller: Vec<u8>,
    /// The record of the admitted request, without its answer; empty if it has no key.
    admitted: Vec<u8>,
    pub(super) disk: DiskKeys,
}

struct Entry<'a> {
    number: i64,
    time: i64,
    request: i64,
    name: &'a [u8],
    principal: &'a [u8],
    answer: &'a [u8],
    size: usize,
}

impl<'a> Entry<'a> {
    fn of(record: &'a [u8]) -> Option<Self> {
        let (words, rest) = record.get(1..)?.split_at_checked(32)?;
        let [number, time, request, length] = decode_words(words)?;
        let (name, answer) = rest.split_at_checked(length.try_into().ok()?)?;
        let principal = &name[..name.len().checked_sub(usize::from(*name.last()?) + 1)?];
        let size = OVERHEAD_BYTES + record.len() + name.len();
        Some(Self { number, time, request, name, principal, answer, size })
    }
}

impl Keys {
    /// The earlier answer, or `None` if the request is to be executed.
    fn admit(
        &mut self,
        envelope: &Envelope<'_>,
        sender: &[u8],
        time: i64,
    ) -> Result<Option<Vec<u8>>, &'static [u8]> {
        let principal = envelope.principal(sender).ok_or(NO_GATEWAY)?;
        self.caller.extend_from_slice(envelope.caller);
        let Ok(length @ 1..) = u8::try_from(envelope.key.len()) else { return Ok(None) };
        let name = [principal, envelope.key, &[length]].concat();
        let request = StateHasher::new().bytes(envelope.payload).finish().cast_signed();
        let record = self.numbers.get(&name[..]).and_then(|it| self.records_after(it - 1).next());
        let is_forgotten = |it: &Entry<'_>| {
            runtime::point::is_bug_injected("key-forgotten") && it.number + 8 < self.next_number()
        };
        let in_memory = record.and_then(Entry::of).filter(|it| !is_forgotten(it));
        let earlier = in_memory.map(|it| (it.request, it.answer.to_vec()));
        let since = time.saturating_sub(self.limits().0);
        if let Some((earlier, answer)) = earlier.or_else(|| self.disk.find(&name, since)) {
            return if earlier == request { Ok(Some(answer)) } else { Err(KEY_REUSED) };
        }
        while !self.disk.takes_new_keys && !self.has_room(principal) {
            self.expire_first(time).ok_or(KEYS_FULL)?;
        }
        let words = [self.next_number(), time, request, name.len() as i64].map(i64::to_le_bytes);
        self.admitted.extend([KEY].iter().chain(words.as_flattened()).chain(&name));
        Ok(None)
    }

    #[inline]
    pub(super) fn on_answer(&mut self, answer: &[u8]) {
        if !self.admitted.is_empty() {
            self.keep(answer);
        }
    }

    #[inline(never)]
    fn keep(&mut self, answer: &[u8]) {
        let Some(Entry { time, request, name, .. }) = Entry::of(&self.admitted) else { return };
        if self.disk.takes_new_keys {
            self.disk.insert(name, [time, request], answer, self.limits().0);
        } else {
            self.insert([&self.admitted, answer].concat().into());
        }
        self.admitted.clear();
    }

    pub(super) fn records_after(&self, number: i64) -> impl Iterator<Item = &[u8]> {
        let later = usize::try_from((self.next_number() - 1).saturating_sub(number)).unwrap_or(0);
        self.records.range(self.records.len().saturating_sub(later)..).map(Box::as_ref)
    }

    pub(super) fn insert(&mut self, record: Box<[u8]>) -> Option<()> {
        let entry = Entry::of(&record).filter(|it| (0..i64::MAX).contains(&it.number))?;
        (self.records.is_empty() || entry.number == self.next_number()).then_some(())?;
        self.numbers.insert(entry.name.into(), entry.number);
        let own = self.bytes_by_principal.entry(entry.principal.into()).or_default();
        *own += entry.size;
        if *own > self.fullest.1 {
            entry.principal.clone_into(&mut self.fullest.0);
            self.fullest.1 = *own;
        }
        self.time = entry.time;
        self.bytes += entry.size;
        self.hash ^= StateHasher::new().bytes(&record).finish();
        self.records.push_back(record);
        Some(())
    }

    fn next_number(&self) -> i64 {
        self.records.back().and_then(|it| Entry::of(it)).map_or(0, |it| it.number + 1)
    }

    fn limits(&self) -> (i64, usize) {
        self.limits.unwrap_or((3_600_000, 256 << 20))
    }

    /// One principal gets three quarters of what the others leave.
    fn share(&self, bytes_of_others: usize) -> usize {
        self.limits().1.saturating_sub(bytes_of_others) / 4 * 3
    }

    fn has_room(&self, principal: &[u8]) -> bool {
        let own = self.bytes_by_principal.get(principal).copied().unwrap_or(0);
        own < self.share(self.bytes - own)
    }

    fn fill_percent(&self) -> usize {
        let own = self.fullest.1;
        (own * 100 / self.share(self.bytes - own).max(1)).min(100)
    }

    /// Finds the entry whose expiry makes room, unless others take that first.
    fn wait_ms(&self, principal: &[u8]) -> i64 {
        let mut own = self.bytes_by_principal.get(principal).copied().unwrap_or(0);
        let (mut others, mut index, mut wait) = (self.bytes - own, 0, 0);
        while own >= self.share(others)
            && let Some(entry) = self.records.get(index).and_then(|it| Entry::of(it))
        {
            let step = 1 + index / EXACT_WAIT_ENTRIES;
            let bytes = if entry.principal == principal { &mut own } else { &mut others };
            *bytes = bytes.saturating_sub(entry.size * step);
            let age = self.time.saturating_sub(entry.time);
            (index, wait) = (index + step, self.limits().0.saturating_sub(age).saturating_add(1));
        }
        wait
    }

    fn expire_first(&mut self, time: i64) -> Option<()> {
        self.time = time;
        let record = self.records.front()?;
        let entry =
            Entry::of(record).filter(|it| time.saturating_sub(it.time) > self.limits().0)?;
        self.numbers.remove(entry.name);
        let own = self.bytes_by_principal.get_mut(entry.principal)?;
        *own -= entry.size;
        if entry.principal == self.fullest.0 {
            self.fullest.1 = *own;
        }
        if *own == 0 {
            self.bytes_by_principal.remove(entry.principal);
        }
        self.bytes -= entry.size;
        self.hash ^= StateHasher::new().bytes(record).finish();
        self.records.pop_front().map(drop)
    }
}

/// Like [`Deduplication::admit_from`], for a service that finds the envelope itself.
#[inline]
pub fn admit_opened<'s, 'm>(
    deduplication: &'s mut Deduplication,
    cluster: &mut Cluster<'_>,
    session: ClusterSessionId,
    request: (&'m [u8], Option<Envelope<'m>>),
) -> Admission<'s, 'm> {
    deduplication.admit_opened(cluster, session, request)
}

/// From the last message on, how long it takes until this principal has room for a new key.
#[must_use]
pub fn key_wait(deduplication: &Deduplication, principal: &[u8]) -> Duration {
    Duration::from_millis(deduplication.keys.wait_ms(principal).try_into().unwrap_or(0))
}

/// Only a typed service has any.
#[inline]
pub const fn disk_keys(deduplication: &mut Deduplication) -> &mut DiskKeys {
    &mut deduplication.keys.disk
}

/// What the key of the admitted request takes with this answer; 0 if it has none.
#[inline]
#[must_use]
pub fn admitted_key_bytes(answers: &Deduplication, answer: &[u8]) -> usize {
    if answers.keys.admitted.is_empty() { 0 } else { answers.keys.admitted.len() + answer.len() }
}

/// Leaves the key of the admitted request unused.
#[inline]
pub fn forget_key(deduplication: &mut Deduplication) {
    deduplication.keys.admitted.clear();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(keys: &mut Keys, caller: &[u8], time: i64) -> bool {
        let envelope = Envelope { caller, key: &time.to_le_bytes(), payload: b"" };
        keys.admit(&envelope, b"", time).map(|_| keys.on_answer(b"")).is_ok()
    }

    #[test]
    fn a_refused_caller_has_room_after_the_wait_and_not_before() {
        // The other caller takes room, so that more than the first entry has to expire.
        for (bytes, tolerance) in [(20_000, 0), (4_000_000, 30)] {
            let mut keys = Keys { limits: Some((60_000, bytes)), ..Keys::default() };
            let time = (0..30).find(|it| !add(&mut keys, b"a", *it)).unwrap_or(30);
            assert_eq!(
                (keys.wait_ms(b"a"), keys.fill_percent()),
                (0, keys.bytes * 400 / 3 / bytes)
            );
            let time = (time..).find(|it| !add(&mut keys, b"a", *it)).unwrap();
            let time = (time..).find(|it| !add(&mut keys, b"b", *it)).unwrap();
            assert_eq!(keys.fill_percent(), 100);
            let end = time + keys.wait_ms(b"a");
            assert!(!add(&mut keys, b"a", end - 1 - tolerance));
            assert!(add(&mut keys, b"a", end + tolerance));
        }
    }

    #[test]
    fn a_full_caller_loses_no_answer_early_and_leaves_room_for_others_also_across_snapshots() {
        let mut state = Deduplication::default();
        let mut send = |caller: &str, key: u8, payload: &str, time| {
            let (old, mut last) = (std::mem::take(&mut state), Vec::new());
            while let Some(record) = old.records_after(&last).next() {
                state.restore(&record).unwrap();
                last = record;
            }
            assert!(state.state_hash() == old.state_hash() && state.keys.bytes < 5_000);
            state.set_key_limits(Duration::from_secs(1), 5_000);
            let (caller, payload) = (caller.as_bytes(), payload.as_bytes());
            let earlier = state.keys.admit(&Envelope { caller, key: &[key], payload }, b"", time);
            state.keys.on_answer(&[key]);
            earlier
        };
        assert_eq!((0..99).find_map(|key| send("a", key, "x", 0).err()), Some(KEYS_FULL));
        assert_eq!(send("a", 99, "x", 1_000), Err(KEYS_FULL));
        assert_eq!(send("a", 0, "y", 1_000), Err(KEY_REUSED));
        assert_eq!(send("b", 0, "y", 1_000), Ok(None));
        assert_eq!(send("a", 99, "x", 1_001), Ok(None));
        assert_eq!(send("a", 9, "x", 1_001), Ok(Some(vec![9])));
    }
}
