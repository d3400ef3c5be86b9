//! [`Keys`]: the answers to commands that have a key of their caller.

use std::collections::BTreeMap;

use cluster_service::StateHasher;
use serde_bytes::ByteBuf;

use crate::state::table::rows_of;
use crate::{Options, Refusal, Table};

/// What an entry takes in the maps and on the heap, besides its bytes.
const OVERHEAD_BYTES: usize = 384;
/// Maximum number of entries that one command removes while there is room.
const EXPIRED_MAX: usize = 8;

/// Principal, key, time, hash of the command, and answer.
type Entry = (ByteBuf, ByteBuf, i64, u64, ByteBuf);

/// A command with a key.
pub(super) struct Keyed<'a> {
    pub(super) principal: &'a [u8],
    pub(super) key: &'a [u8],
    pub(super) command: &'a [u8],
    pub(super) time: i64,
}

#[derive(Default)]
pub(super) struct Keys {
    /// In the order of the log. The rest follows from this.
    pub(super) entries: Table<u64, Entry>,
    callers: BTreeMap<Vec<u8>, Caller>,
    bytes: usize,
}

#[derive(Default)]
struct Caller {
    numbers: BTreeMap<Vec<u8>, u64>,
    bytes: usize,
}

fn size((principal, key, .., answer): &Entry) -> usize {
    OVERHEAD_BYTES + principal.len() + 2 * key.len() + answer.len()
}

impl Keys {
    /// The earlier answer, or `None` if the command is to be executed.
    pub(super) fn admit(
        &mut self,
        it: &Keyed<'_>,
        options: &Options,
    ) -> Result<Option<&[u8]>, Refusal> {
        if let Some(number) = self.callers.get(it.principal).and_then(|own| own.numbers.get(it.key))
        {
            let (.., hash, answer) = &self.entries[number];
            let is_same = *hash == StateHasher::new().bytes(it.command).finish();
            return if is_same { Ok(Some(answer)) } else { Err(Refusal::KeyReused) };
        }
        loop {
            let own = self.callers.get(it.principal).map_or(0, |own| own.bytes);
            if own < options.key_bytes.saturating_sub(self.bytes - own) / 4 * 3 {
                return Ok(None);
            }
            self.expire_first(it.time, options).ok_or(Refusal::KeysFull)?;
        }
    }

    pub(super) fn keep(&mut self, it: &Keyed<'_>, answer: &[u8]) {
        let number = self.entries.last_key_value().map_or(0, |(number, _)| number + 1);
        let [principal, key, answer] = [it.principal, it.key, answer].map(ByteBuf::from);
        let hash = StateHasher::new().bytes(it.command).finish();
        self.insert(number, (principal, key, it.time, hash, answer));
    }

    pub(super) fn expire(&mut self, time: i64, options: &Options) {
        (0..EXPIRED_MAX).try_for_each(|_| self.expire_first(time, options));
    }

    pub(super) fn restore(&mut self, record: &[u8]) -> Result<(), String> {
        rows_of(record).map(|rows| rows.into_iter().for_each(|(at, it)| self.insert(at, it)))
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    fn insert(&mut self, number: u64, entry: Entry) {
        let caller = self.callers.entry(entry.0.to_vec()).or_default();
        caller.numbers.insert(entry.1.to_vec(), number);
        caller.bytes += size(&entry);
        self.bytes += size(&entry);
        self.entries.insert(number, entry);
    }

    fn expire_first(&mut self, time: i64, options: &Options) -> Option<()> {
        let (_, (_, _, kept_at, ..)) = self.entries.first_key_value()?;
        u128::try_from(time - kept_at).ok().filter(|age| *age > options.key_time.as_millis())?;
        let (_, entry) = self.entries.pop_first()?;
        let caller = self.callers.get_mut(&entry.0[..])?;
        caller.numbers.remove(&entry.1[..]);
        caller.bytes -= size(&entry);
        self.bytes -= size(&entry);
        if caller.numbers.is_empty() {
            self.callers.remove(&entry.0[..]);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_caller_loses_no_answer_early_and_leaves_room_for_others() {
        let (mut keys, options) =
            (Keys::default(), Options { key_bytes: 10_000, ..Options::default() });
        let mut send = |principal: &str, key: u8, command: &str, time| {
            let (principal, command) = (principal.as_bytes(), command.as_bytes());
            let keyed = Keyed { principal, key: &[key], command, time };
            let earlier = keys.admit(&keyed, &options)?.map(|it| it[0]);
            earlier.is_none().then(|| keys.keep(&keyed, &[key]));
            assert!(keys.bytes() < options.key_bytes);
            Ok(earlier)
        };
        assert_eq!((0..99).find_map(|key| send("a", key, "x", 0).err()), Some(Refusal::KeysFull));
        assert_eq!(send("a", 99, "x", 3_600_000), Err(Refusal::KeysFull));
        assert_eq!(send("a", 0, "x", 3_600_000), Ok(Some(0)));
        assert_eq!(send("a", 0, "y", 3_600_000), Err(Refusal::KeyReused));
        assert_eq!(send("b", 0, "y", 3_600_000), Ok(None));
        assert_eq!(send("a", 99, "x", 3_600_001), Ok(None));
    }
}
