//! `archive.history`: what an archive has to know about its earlier runs. The catalog and the
//! segments cannot store it, because their formats are those of Aeron.
//!
//! ```text
//! 0      4        8                 16                24
//! +------+--------+-----------------+-----------------+--------------
//! | kind | CRC-32C| i64             | i64             | next record ..
//! +------+--------+-----------------+-----------------+--------------
//! ```
//!
//! | kind | values |
//! |---|---|
//! | 1 | id of a recording; a session id that its frames may contain |
//! | 2 | boot id of the host at the last start of the archive (0: unknown); options at that start |
//!
//! The CRC-32C is computed over the whole record, with the CRC field set to zero. The first three
//! bytes of the options are the sync level, record checksum (0 none, 1 CRC-32, 2 CRC-32C) and
//! write-ahead log (0 off, 1 on). The other 5 bytes are the low bits of the start time in
//! milliseconds since 1970.
//!
//! A frame without a checksum has its session id where other frames have the checksum. To recognise
//! such frames, readers need the session ids of all images of the recording, but the catalog
//! contains only the session id of the last image. If one of these ids is damaged or missing,
//! readers can only guess whether some frames are corrupt: see `payload.rs`. Aeron and its tools
//! ignore `archive.history`.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use runtime::files::{File, Files, SyncKind, read_exact_at, write_all_at};
use wire::time::Now;

use crate::config::{StorageConfig, SyncLevel};
use crate::frames::checksum::Checksum;

/// Name of the file in the archive's directory.
pub(crate) const FILE_NAME: &str = "archive.history";
const NEW_FILE_NAME: &str = "archive.history.new";
const RECORD_LENGTH: usize = 24;
const KIND_SESSION_ID: u32 = 1;
const KIND_RUN: u32 = 2;
/// The part of a start time that a record has room for: 40 bits, which repeat after 34 years.
const START_TIME_MASK: i64 = (1 << 40) - 1;

/// Options of one run of an archive, its start time, and the boot id of its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunInfo {
    /// Boot id of the host; `None` if it is unknown.
    boot_id: Option<u64>,
    sync_level: SyncLevel,
    checksum: Option<Checksum>,
    has_wal: bool,
    /// Low bits of the start time in milliseconds since 1970. The mark file of the run contains the
    /// same start time. 0 if an earlier version of Coracle wrote the record.
    start_ms: i64,
}

impl RunInfo {
    /// Describes the run that starts at `now`.
    pub(crate) fn current(files: &dyn Files, config: &StorageConfig, now: Now) -> Self {
        Self {
            boot_id: files.boot_id(),
            sync_level: config.file_sync_level,
            checksum: config.record_checksum,
            has_wal: config.has_wal(),
            start_ms: now.epoch_millis() & START_TIME_MASK,
        }
    }

    /// Whether the host has not restarted since the run `earlier`. Without a restart, no written
    /// data is lost. Returns false if one of the boot ids is unknown.
    pub(crate) fn is_same_boot(self, earlier: Option<Self>) -> bool {
        self.boot_id.is_some() && earlier.is_some_and(|earlier| earlier.boot_id == self.boot_id)
    }

    /// Whether a mark file with this start time is that of this run.
    pub(crate) const fn has_made_mark(self, start_ms: i64) -> bool {
        self.start_ms != 0 && start_ms & START_TIME_MASK == self.start_ms
    }

    /// Whether the existing recordings are as durable as the sync level of this run requires.
    /// `mark_start_ms` is the start time in the mark file that this run has replaced; `None` if
    /// there was no complete mark file.
    ///
    /// The recordings are durable enough in each of these cases:
    ///
    /// - This run does not sync.
    /// - The earlier run synced its data. At its start, it made sure that older data was synced.
    /// - The host has restarted since the earlier run. All data that remains is then on the disk.
    ///
    /// The last two cases apply only if the mark file has the start time of the earlier run.
    /// Otherwise an archive of Aeron may have recorded without syncs since then: Aeron's archive
    /// replaces the mark file, but does not change `archive.history`.
    pub(crate) fn are_recordings_durable(
        self,
        earlier: Option<Self>,
        mark_start_ms: Option<i64>,
    ) -> bool {
        let is_synced = |run: Self| run.sync_level.kind().is_some();
        let last_run = earlier.filter(|run| mark_start_ms.is_some_and(|it| run.has_made_mark(it)));
        let was_synced = last_run.is_some_and(is_synced);
        let last_boot = last_run.and_then(|run| run.boot_id);
        let has_restarted =
            self.boot_id.is_some() && last_boot.is_some() && last_boot != self.boot_id;
        !is_synced(self) || was_synced || has_restarted
    }

    /// A message with the options that differ from an earlier run; `None` if there are none.
    pub(crate) fn describe_changes(self, earlier: Self) -> Option<String> {
        let options_of = |run: Self| {
            let checksum = run.checksum.map_or("none", Checksum::name).to_string();
            [
                ("aeron.archive.record.checksum", checksum),
                ("aeron.archive.file.sync.level", (run.sync_level as u8).to_string()),
                ("coracle.archive.wal", run.has_wal.to_string()),
            ]
        };
        let both = options_of(self).into_iter().zip(options_of(earlier));
        let changed = both.filter(|(new, old)| new != old);
        let changed = changed.map(|((name, new), (_, old))| format!("{name}={new} (was {old})"));
        let changed = changed.collect::<Vec<_>>().join(", ");
        (!changed.is_empty()).then(|| {
            format!("options differ from the last start: {changed}; recordings are not converted")
        })
    }

    fn encode(self) -> [u8; RECORD_LENGTH] {
        let checksum = match self.checksum {
            None => 0,
            Some(Checksum::Crc32) => 1,
            Some(Checksum::Crc32c) => 2,
        };
        let options = [self.sync_level as u8, checksum, self.has_wal.into(), 0, 0, 0, 0, 0];
        let options = i64::from_le_bytes(options) | self.start_ms << 24;
        encode(KIND_RUN, self.boot_id.unwrap_or(0).cast_signed(), options)
    }

    fn decode(boot_id: i64, options: i64) -> Self {
        let [level, checksum, wal_flag, ..] = options.to_le_bytes();
        Self {
            boot_id: Some(boot_id.cast_unsigned()).filter(|id| *id != 0),
            sync_level: match level {
                0 => SyncLevel::None,
                1 => SyncLevel::Data,
                _ => SyncLevel::All,
            },
            checksum: match checksum {
                1 => Some(Checksum::Crc32),
                2 => Some(Checksum::Crc32c),
                _ => None,
            },
            has_wal: wal_flag != 0,
            start_ms: options >> 24 & START_TIME_MASK,
        }
    }
}

/// The content of the file.
#[derive(Debug, Default)]
pub(crate) struct HistoryRecords {
    /// The last start of the archive.
    pub(crate) last_run: Option<RunInfo>,
    /// Pairs of recording id and session id.
    pub(crate) session_ids: BTreeSet<(i64, i32)>,
}

impl HistoryRecords {
    /// Reads the file in an archive's directory; damaged records are left out.
    pub(crate) fn read(files: &dyn Files, directory: &Path) -> io::Result<Self> {
        let path = directory.join(FILE_NAME);
        let mut records = Self::default();
        if files.entry(&path)?.is_none() {
            return Ok(records);
        }
        let file = files.open(&path)?;
        let mut bytes = vec![0; usize::try_from(file.length()?).map_err(io::Error::other)?];
        read_exact_at(&*file, &mut bytes, 0)?;
        for record in bytes.as_chunks::<RECORD_LENGTH>().0 {
            match decode(record) {
                Some((KIND_SESSION_ID, id, session)) => {
                    records.session_ids.extend(i32::try_from(session).map(|session| (id, session)));
                }
                Some((KIND_RUN, boot_id, options)) => {
                    records.last_run = Some(RunInfo::decode(boot_id, options));
                }
                _ => {}
            }
        }
        Ok(records)
    }

    /// Replaces the content of the file by these records, and keeps the file open. If `is_synced`
    /// is true, the directory is synced too, and the file is synced after each later record.
    pub(crate) fn store(
        self,
        files: &dyn Files,
        directory: &Path,
        is_synced: bool,
    ) -> io::Result<History> {
        let new_path = directory.join(NEW_FILE_NAME);
        if files.entry(&new_path)?.is_some() {
            files.remove(&new_path)?;
        }
        let run = self.last_run.map(RunInfo::encode);
        let session_ids =
            self.session_ids.iter().map(|&(id, it)| encode(KIND_SESSION_ID, id, it.into()));
        let bytes: Vec<u8> = run.into_iter().chain(session_ids).flatten().collect();
        let file = files.create(&new_path)?;
        write_all_at(&*file, &bytes, 0)?;
        // The new file is synced even if syncs are disabled: the old file may be durable, and a
        // power cut must not replace it by an empty one.
        file.sync(SyncKind::All)?;
        files.rename(&new_path, &directory.join(FILE_NAME))?;
        if is_synced {
            files.sync_directory(directory)?;
        }
        let (end, session_ids) = (bytes.len() as u64, self.session_ids);
        Ok(History { file, end, is_synced, session_ids, with_checksums: BTreeSet::new() })
    }
}

/// The open file of a running archive.
pub(crate) struct History {
    file: Arc<dyn File>,
    end: u64,
    is_synced: bool,
    session_ids: BTreeSet<(i64, i32)>,
    /// Recordings whose last image is recorded with checksums: no data frame contains the session
    /// id of that image.
    with_checksums: BTreeSet<i64>,
}

impl History {
    /// Called before an image is recorded. `checksum` is the record checksum of this run.
    pub(crate) fn on_image(&mut self, recording_id: i64, checksum: Option<Checksum>) {
        match checksum {
            Some(_) => self.with_checksums.insert(recording_id),
            None => self.with_checksums.remove(&recording_id),
        };
    }

    /// Stores the session id of a recording's last image. Must be called before the session id of
    /// the next image replaces this id in the catalog.
    ///
    /// Does nothing if the id is already stored, or if this run recorded the image with checksums.
    /// Returns the file if the caller has to sync it first.
    ///
    /// # Errors
    /// An I/O error.
    pub(crate) fn store_last_session_id(
        &mut self,
        recording_id: i64,
        session_id: i32,
    ) -> io::Result<Option<Arc<dyn File>>> {
        if self.with_checksums.contains(&recording_id) {
            return Ok(None);
        }
        self.append_session_id(recording_id, session_id)
    }

    /// Stores a session id of frames that a migration moves from another recording to this one.
    /// Blocks until the file is synced, if syncs of the catalog are enabled.
    ///
    /// # Errors
    /// An I/O error.
    pub(crate) fn store_session_id(
        &mut self,
        recording_id: i64,
        session_id: i32,
    ) -> io::Result<()> {
        let unsynced = self.append_session_id(recording_id, session_id)?;
        unsynced.map_or(Ok(()), |file| file.sync(SyncKind::Data))
    }

    fn append_session_id(
        &mut self,
        recording_id: i64,
        session_id: i32,
    ) -> io::Result<Option<Arc<dyn File>>> {
        if !self.session_ids.insert((recording_id, session_id)) {
            return Ok(None);
        }
        let record = encode(KIND_SESSION_ID, recording_id, session_id.into());
        write_all_at(&*self.file, &record, self.end)?;
        self.end += RECORD_LENGTH as u64;
        Ok(self.is_synced.then(|| Arc::clone(&self.file)))
    }

    /// The stored session ids of a recording.
    pub(crate) fn session_ids_of(&self, recording_id: i64) -> Vec<i32> {
        let pairs = self.session_ids.range((recording_id, i32::MIN)..=(recording_id, i32::MAX));
        pairs.map(|(_, session_id)| *session_id).collect()
    }
}

/// The stored session ids of a recording, read from the file.
pub(crate) fn read_session_ids(
    files: &dyn Files,
    directory: &Path,
    recording_id: i64,
) -> io::Result<Vec<i32>> {
    let pairs = HistoryRecords::read(files, directory)?.session_ids.into_iter();
    Ok(pairs.filter(|(id, _)| *id == recording_id).map(|(_, session_id)| session_id).collect())
}

fn encode(kind: u32, first: i64, second: i64) -> [u8; RECORD_LENGTH] {
    let mut record = [0; RECORD_LENGTH];
    record[..4].copy_from_slice(&kind.to_le_bytes());
    record[8..16].copy_from_slice(&first.to_le_bytes());
    record[16..].copy_from_slice(&second.to_le_bytes());
    let checksum = crc32c::crc32c(&record);
    record[4..8].copy_from_slice(&checksum.to_le_bytes());
    record
}

fn decode(record: &[u8; RECORD_LENGTH]) -> Option<(u32, i64, i64)> {
    let read_i64 = |at: usize| Some(i64::from_le_bytes(*record.get(at..)?.first_chunk()?));
    let kind = u32::from_le_bytes(*record.first_chunk()?);
    let (first, second) = (read_i64(8)?, read_i64(16)?);
    (encode(kind, first, second) == *record).then_some((kind, first, second))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{DIRECTORY, Disk};

    fn run_info(disk: &Disk, level: SyncLevel) -> RunInfo {
        let mut config = StorageConfig::default();
        config.switch_off_protection();
        config.file_sync_level = level;
        RunInfo::current(&*disk.files(), &config, disk.now())
    }

    #[test]
    fn session_ids_are_stored_and_a_damaged_record_does_not_affect_others() {
        let disk = Disk::new();
        let (files, directory) = (disk.files(), Path::new(DIRECTORY));
        let run = Some(run_info(&disk, SyncLevel::Data));
        let records = HistoryRecords { last_run: run, ..HistoryRecords::default() };
        let mut history = records.store(&*files, directory, false).unwrap();
        for (id, session_id) in [(3, 7), (3, -8), (3, 7), (4, 9)] {
            history.store_last_session_id(id, session_id).unwrap();
        }
        history.on_image(3, Some(Checksum::Crc32));
        history.store_last_session_id(3, 10).unwrap();
        assert_eq!(history.session_ids_of(3), [-8, 7]);
        assert_eq!(read_session_ids(&*files, directory, 3).unwrap(), [-8, 7]);
        // Damages the second record, which has the pair (3, 7). The first one describes the run.
        disk.write(FILE_NAME, RECORD_LENGTH as u64 + 9, &[1]);
        let read = HistoryRecords::read(&*files, directory).unwrap();
        assert_eq!(read.session_ids, BTreeSet::from([(3, -8), (4, 9)]));
        assert_eq!(read.last_run, run);
    }

    #[test]
    fn the_boot_id_distinguishes_a_kill_from_a_power_cut() {
        let mut disk = Disk::new();
        let first = run_info(&disk, SyncLevel::None);
        disk.kill();
        let second = run_info(&disk, SyncLevel::Data);
        assert!(second.is_same_boot(Some(first)) && !second.is_same_boot(None));
        // No time has passed, so this is also the start time of the first run.
        let mark = Some(disk.now().epoch_millis());
        assert!(
            !second.are_recordings_durable(Some(first), mark)
                && !second.are_recordings_durable(None, mark)
        );
        disk.cut_power();
        let third = run_info(&disk, SyncLevel::Data);
        assert!(
            !third.is_same_boot(Some(first)) && third.are_recordings_durable(Some(first), mark)
        );
    }

    #[test]
    fn recordings_may_be_unsynced_if_another_archive_has_replaced_the_mark_file() {
        let mut disk = Disk::new();
        disk.run();
        let synced = run_info(&disk, SyncLevel::Data);
        let mark_ms = disk.now().epoch_millis();
        disk.run();
        // In the first round, the host has not restarted since the run `synced`. The second round
        // follows a power cut.
        for _ in 0..2 {
            let next = run_info(&disk, SyncLevel::Data);
            assert!(next.are_recordings_durable(Some(synced), Some(mark_ms)));
            // Two cases: Aeron's archive has written another start time into the mark file, or the
            // mark file was removed.
            for other in [Some(mark_ms + 1), None] {
                assert!(!next.are_recordings_durable(Some(synced), other), "{other:?}");
            }
            let by_earlier_version = RunInfo { start_ms: 0, ..synced };
            assert!(!next.are_recordings_durable(Some(by_earlier_version), Some(mark_ms)));
            disk.cut_power();
        }
    }

    #[test]
    fn changed_options_are_reported_with_their_old_and_new_values() {
        let disk = Disk::new();
        let (first, mut second) =
            (run_info(&disk, SyncLevel::Data), run_info(&disk, SyncLevel::None));
        assert_eq!(first.describe_changes(first), None);
        second.checksum = Some(Checksum::Crc32c);
        let changes = second.describe_changes(first).unwrap();
        let expected = "aeron.archive.record.checksum=CRC-32C (was none), \
                     aeron.archive.file.sync.level=0 (was 1); ";
        assert!(changes.contains(expected), "{changes}");
    }
}
