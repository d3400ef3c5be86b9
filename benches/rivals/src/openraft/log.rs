//! The Raft log of a member: a file to which all changes are appended, and the entries since the
//! last snapshot in memory, from which openraft reads them.
//!
//! The file contains all that a member needs to restore its log. The benchmark restarts no member,
//! so nothing reads the file.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::fs::File;
use std::io::{self, Write as _};
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};

use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use serde::Serialize;

use super::echo::Types;
use super::network::encode;

/// A change of the log, as the file contains it.
#[derive(Serialize)]
enum Record<'a> {
    Vote(&'a VoteOf<Types>),
    Append(&'a [EntryOf<Types>]),
    /// Removes all entries after this one.
    Truncate(Option<LogIdOf<Types>>),
}

/// What openraft reads.
#[derive(Default)]
struct Contents {
    vote: Option<VoteOf<Types>>,
    /// The last entry that a snapshot has replaced.
    purged: Option<LogIdOf<Types>>,
    /// The entries after `purged`, without gaps.
    entries: VecDeque<EntryOf<Types>>,
}

impl Contents {
    /// Number of entries in memory whose index is below this one.
    fn count_before(&self, index: u64) -> usize {
        let first = self.entries.front().map_or(index, |entry| entry.log_id.index);
        let count = usize::try_from(index.saturating_sub(first)).unwrap_or(usize::MAX);
        count.min(self.entries.len())
    }

    fn read(&self, range: &impl RangeBounds<u64>) -> Vec<EntryOf<Types>> {
        let start = match range.start_bound() {
            Bound::Included(index) => self.count_before(*index),
            Bound::Excluded(index) => self.count_before(index + 1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(index) => self.count_before(index + 1),
            Bound::Excluded(index) => self.count_before(*index),
            Bound::Unbounded => self.entries.len(),
        };
        self.entries.range(start..end.max(start)).cloned().collect()
    }
}

/// Reads the entries in memory.
#[derive(Clone, Default)]
pub(crate) struct Reader(Arc<Mutex<Contents>>);

impl Reader {
    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().expect("no thread panics while it uses the contents")
    }
}

impl RaftLogReader<Types> for Reader {
    async fn try_get_log_entries<Range>(
        &mut self,
        range: Range,
    ) -> Result<Vec<EntryOf<Types>>, io::Error>
    where
        Range: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        Ok(self.contents().read(&range))
    }

    async fn read_vote(&mut self) -> Result<Option<VoteOf<Types>>, io::Error> {
        Ok(self.contents().vote)
    }
}

/// The log of a member.
pub(crate) struct Log {
    reader: Reader,
    disk: Disk,
}

impl Log {
    /// Creates the file of the log. With `sync`, a write is reported to openraft as complete only
    /// after the file was synced.
    ///
    /// # Errors
    /// The file cannot be created.
    pub(crate) fn create(path: &Path, sync: bool) -> io::Result<Self> {
        let file = File::create(path)?;
        let disk = if sync {
            let (sender, writes) = channel();
            std::thread::spawn(move || write_and_sync(file, &writes));
            Disk::Synced(sender)
        } else {
            Disk::Cached(file)
        };
        Ok(Self { reader: Reader::default(), disk })
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Reader;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let contents = self.reader.contents();
        let last = contents.entries.back().map(|entry| entry.log_id);
        Ok(LogState { last_purged_log_id: contents.purged, last_log_id: last.or(contents.purged) })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.reader.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> Result<(), io::Error> {
        let record = encode(&Record::Vote(vote))?;
        let (sender, written) = tokio::sync::oneshot::channel();
        self.disk.write(record, move |result| {
            // If openraft has dropped this call, nothing waits for the result.
            let _ = sender.send(result);
        });
        written.await.map_err(io::Error::other)??;
        self.reader.contents().vote = Some(*vote);
        Ok(())
    }

    async fn append<Entries>(
        &mut self,
        entries: Entries,
        callback: IOFlushed<Types>,
    ) -> Result<(), io::Error>
    where
        Entries: IntoIterator<Item = EntryOf<Types>> + OptionalSend,
        Entries::IntoIter: OptionalSend,
    {
        let entries: Vec<EntryOf<Types>> = entries.into_iter().collect();
        let record = encode(&Record::Append(&entries))?;
        self.reader.contents().entries.extend(entries);
        self.disk.write(record, move |result| callback.io_completed(result));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> Result<(), io::Error> {
        let record = encode(&Record::Truncate(last))?;
        // Nothing waits for this record. Records are written in order, so the sync of a later one
        // covers this one too.
        self.disk.write(record, |_| {});
        let mut contents = self.reader.contents();
        let count = last.map_or(0, |last| contents.count_before(last.index + 1));
        contents.entries.truncate(count);
        Ok(())
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> Result<(), io::Error> {
        let mut contents = self.reader.contents();
        let count = contents.count_before(last.index + 1);
        contents.entries.drain(..count);
        contents.purged = Some(last);
        Ok(())
    }
}

/// Writes to the file of the log.
enum Disk {
    /// Writes at once, because without a sync this only copies the record into the page cache.
    Cached(File),
    /// Hands the record to [`write_and_sync`], because a sync would block openraft.
    Synced(Sender<Write>),
}

/// A record to write.
struct Write {
    record: Vec<u8>,
    on_written: Box<dyn FnOnce(io::Result<()>) + Send>,
}

impl Disk {
    fn write(&mut self, record: Vec<u8>, on_written: impl FnOnce(io::Result<()>) + Send + 'static) {
        match self {
            Self::Cached(file) => on_written(file.write_all(&record)),
            Self::Synced(sender) => {
                let write = Write { record, on_written: Box::new(on_written) };
                sender.send(write).expect("the thread ends only after this sender");
            }
        }
    }
}

/// Writes records until the log is dropped. Records that arrive during a sync are written and
/// synced together.
fn write_and_sync(mut file: File, writes: &Receiver<Write>) {
    while let Ok(first) = writes.recv() {
        let batch: Vec<Write> = std::iter::once(first).chain(writes.try_iter()).collect();
        let records: Vec<&[u8]> = batch.iter().map(|write| write.record.as_slice()).collect();
        let result = file.write_all(&records.concat()).and_then(|()| file.sync_data());
        for write in batch {
            let copy = |error: &io::Error| io::Error::new(error.kind(), error.to_string());
            (write.on_written)(result.as_ref().copied().map_err(copy));
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::LogId;
    use openraft::entry::{Entry, EntryPayload};
    use openraft::impls::leader_id_adv::LeaderId;

    use super::*;

    fn contents(indexes: std::ops::Range<u64>) -> Contents {
        let leader_id = LeaderId { term: 1, node_id: 0 };
        let entry =
            |index| Entry { log_id: LogId { leader_id, index }, payload: EntryPayload::Blank };
        Contents { entries: indexes.map(entry).collect(), ..Contents::default() }
    }

    fn indexes(contents: &Contents, range: impl RangeBounds<u64>) -> Vec<u64> {
        contents.read(&range).iter().map(|entry| entry.log_id.index).collect()
    }

    #[test]
    fn entries_are_read_by_index_after_a_purge() {
        let log = contents(5..9);
        assert_eq!(indexes(&log, 6..8), [6, 7]);
        assert_eq!(indexes(&log, 0..=5), [5]);
        assert_eq!(indexes(&log, 8..), [8]);
        assert_eq!(indexes(&log, ..), [5, 6, 7, 8]);
        assert_eq!(indexes(&log, 9..12), [0; 0]);
        assert_eq!(indexes(&contents(0..0), 3..5), [0; 0]);
    }
}
