//! Syncs the catalog in the background. Each sync covers all changes since the previous sync.
//!
//! Syncs are numbered from 1. A message that reports a change waits for the sync whose number
//! [`CatalogSync::barrier`] returned. A message with number 0 waits for no sync.

use std::io;
use std::path::PathBuf;

use runtime::background::{Background, Job, Outcome, Ticket};
use runtime::files::SyncKind;
use runtime::wal::PendingSync;

use crate::files::catalog::{Catalog, CatalogError};

/// Which file is being synced. With a write-ahead log, a numbered sync begins with that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The compacted file that will take the place of the catalog. No numbered sync runs meanwhile.
    Successor,
    Wal,
    Catalog,
}

/// Starts syncs of the catalog and tracks which ones have completed.
pub(crate) struct CatalogSync {
    /// `None` if syncs of the catalog are disabled.
    kind: Option<SyncKind>,
    background: Box<dyn Background>,
    in_flight: Option<(Ticket, Stage)>,
    /// Number of the last sync that was started.
    submitted: u64,
    /// Number of the last sync that has completed.
    completed: u64,
    /// Whether there are changes that no started sync covers.
    is_sync_needed: bool,
    /// The directory of a catalog that was renamed after the start of the last sync.
    unsynced_directory: Option<PathBuf>,
    /// Why the last compaction has failed, until the conductor takes it. The catalog is unharmed.
    pub(crate) compaction_error: Option<CatalogError>,
}

impl CatalogSync {
    pub(crate) fn new(kind: Option<SyncKind>, background: Box<dyn Background>) -> Self {
        Self {
            kind,
            background,
            in_flight: None,
            submitted: 0,
            completed: 0,
            is_sync_needed: false,
            unsynced_directory: None,
            compaction_error: None,
        }
    }

    /// The number of the sync that covers everything changed so far; 0 if syncs are disabled, or if
    /// nothing has changed since the archive's start.
    pub(crate) fn barrier(&mut self, catalog: &mut Catalog) -> u64 {
        let is_changed = catalog.take_unsynced();
        if self.kind.is_none() {
            return 0;
        }
        self.is_sync_needed |= is_changed;
        self.submitted + u64::from(self.is_sync_needed)
    }

    /// Whether syncs of the catalog are enabled.
    pub(crate) const fn is_sync_enabled(&self) -> bool {
        self.kind.is_some()
    }

    /// Number of the last completed sync.
    pub(crate) const fn completed(&self) -> u64 {
        self.completed
    }

    /// Starts and completes syncs. Returns the amount of work done.
    ///
    /// # Errors
    /// A write or sync has failed. The archive has to stop: changes may be lost, even if another
    /// sync succeeds later.
    pub(crate) fn do_work(&mut self, catalog: &mut Catalog) -> io::Result<usize> {
        let mut done = 0;
        let mut outcomes = Vec::new();
        self.background.poll(&mut |ticket, outcome| outcomes.push((ticket, outcome)));
        for (ticket, outcome) in outcomes {
            let synced = if let Outcome::Failed(error) = outcome { Err(error) } else { Ok(()) };
            let Some((_, stage)) = self.in_flight.take_if(|(awaited, _)| *awaited == ticket) else {
                continue;
            };
            done += 1;
            match stage {
                Stage::Successor => match catalog.rename_successor(synced) {
                    Ok(Some(successor)) => {
                        self.unsynced_directory = Some(catalog.continue_with(&successor)?);
                        self.is_sync_needed = true;
                    }
                    Ok(None) => {}
                    Err(error) => self.compaction_error = Some(error),
                },
                Stage::Wal => {
                    synced?;
                    catalog.apply()?;
                    self.sync_file(catalog);
                }
                Stage::Catalog => {
                    synced?;
                    catalog.on_durable()?;
                    self.completed = self.submitted;
                }
            }
        }
        // Sets `is_sync_needed` if the catalog has changed.
        self.barrier(catalog);
        if self.in_flight.is_some() {
            return Ok(done);
        }
        if let Some(file) = catalog.successor_to_sync() {
            let job = Job::Sync { files: vec![file], sync: SyncKind::All, directories: Vec::new() };
            self.in_flight = Some((self.background.submit(job), Stage::Successor));
            done += 1;
        } else if self.is_sync_needed {
            match catalog.log()? {
                Some(PendingSync { files, directories }) => {
                    let job = Job::Sync { files, sync: SyncKind::All, directories };
                    self.in_flight = Some((self.background.submit(job), Stage::Wal));
                }
                None => self.sync_file(catalog),
            }
            self.submitted += 1;
            self.is_sync_needed = false;
            done += 1;
        }
        Ok(done)
    }

    fn sync_file(&mut self, catalog: &Catalog) {
        let (files, sync) = (vec![catalog.file().clone()], self.kind.unwrap_or(SyncKind::All));
        let directories = self.unsynced_directory.take().into_iter().collect();
        let job = Job::Sync { files, sync, directories };
        self.in_flight = Some((self.background.submit(job), Stage::Catalog));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::catalog::Recording;
    use crate::testing::{DIRECTORY, Disk};
    use std::path::Path;
    use wire::archive::catalog::RecordingState;

    fn change(catalog: &mut Catalog) {
        let (segment_file_length, term_buffer_length, mtu_length) = (65_536, 65_536, 1_408);
        let recording =
            Recording { segment_file_length, term_buffer_length, mtu_length, ..Default::default() };
        catalog.add(recording).unwrap();
    }

    fn open(disk: &Disk) -> Catalog {
        Catalog::open(&disk.files(), Path::new(DIRECTORY), 4_096, None).unwrap()
    }

    /// The recordings 7 and 19 are left of 20, and the entries of the others are being dropped.
    fn compacting_catalog(disk: &Disk) -> (Catalog, CatalogSync) {
        disk.files().sync_directory(Path::new("/")).unwrap();
        let mut catalog = open(disk);
        (0..20).for_each(|_| change(&mut catalog));
        for id in (0..19).filter(|&id| id != 7) {
            catalog.remove(id, RecordingState::Deleted).unwrap();
        }
        catalog.settle().unwrap();
        catalog.drop_deleted_entries().unwrap();
        (catalog, CatalogSync::new(Some(SyncKind::All), disk.background()))
    }

    fn finish(disk: &Disk, catalog: &mut Catalog, sync: &mut CatalogSync) {
        while sync.do_work(catalog).unwrap() > 0 || sync.in_flight.is_some() {
            disk.run();
        }
    }

    #[test]
    fn a_crash_at_any_step_of_a_compaction_keeps_the_changes_that_were_confirmed() {
        for (seed, steps) in (0..12).flat_map(|seed| (1..6).map(move |steps| (seed, steps))) {
            let mut disk = Disk::with_seed(seed);
            let (mut catalog, mut sync) = compacting_catalog(&disk);
            let mut barriers = Vec::new();
            for step in 1..=steps {
                catalog.update(19, |it| it.stop_position = 32 * step).unwrap();
                barriers.push(sync.barrier(&mut catalog));
                disk.run();
                sync.do_work(&mut catalog).unwrap();
            }
            let confirmed = barriers.iter().filter(|&&it| it <= sync.completed()).count() as i64;
            assert_eq!(confirmed, if steps < 3 { 0 } else { steps - 1 });
            let cuts_power = seed % 4 > 0;
            if cuts_power {
                disk.cut_power()
            } else {
                disk.kill()
            }
            let catalog = open(&disk);
            assert!(catalog.iter_from(0).map(|it| it.id).eq([7, 19]));
            let kept = if cuts_power { confirmed } else { steps };
            assert!(catalog.get(19).unwrap().stop_position >= 32 * kept, "{seed} {steps}");
            assert!(confirmed == 0 || catalog.deleted_ids().unwrap().is_empty());
        }
    }

    #[test]
    fn recordings_come_go_and_grow_during_a_compaction() {
        for grows in [false, true] {
            let mut disk = Disk::new();
            let (mut catalog, mut sync) = compacting_catalog(&disk);
            sync.do_work(&mut catalog).unwrap();
            (20..50).for_each(|_| change(&mut catalog));
            catalog.remove(19, RecordingState::Deleted).unwrap();
            if grows {
                catalog.update(7, |it| it.source_identity = "x".repeat(200)).unwrap();
            }
            finish(&disk, &mut catalog, &mut sync);
            catalog.update(49, |it| it.stop_position = 64).unwrap();
            finish(&disk, &mut catalog, &mut sync);
            assert!(sync.compaction_error.is_none());
            disk.cut_power();
            let stored = open(&disk);
            assert!(stored.iter_from(0).eq(catalog.iter_from(0)));
            assert_eq!(stored.deleted_ids().unwrap().len(), if grows { 19 } else { 1 });
        }
    }

    #[test]
    fn a_compaction_whose_sync_fails_is_reported_and_can_be_repeated() {
        let disk = Disk::new();
        let (mut catalog, mut sync) = compacting_catalog(&disk);
        disk.fail_syncs(1);
        finish(&disk, &mut catalog, &mut sync);
        assert!(sync.compaction_error.take().is_some());
        assert_eq!(open(&disk).deleted_ids().unwrap().len(), 18);
        catalog.drop_deleted_entries().unwrap();
        finish(&disk, &mut catalog, &mut sync);
        assert!(sync.compaction_error.is_none() && open(&disk).deleted_ids().unwrap().is_empty());
    }

    #[test]
    fn a_change_during_a_sync_is_covered_by_the_next_sync() {
        let disk = Disk::new();
        let mut catalog = Catalog::open(&disk.files(), Path::new(DIRECTORY), 4_096, None).unwrap();
        let mut sync = CatalogSync::new(Some(SyncKind::Data), disk.background());
        assert_eq!(sync.barrier(&mut catalog), 0);
        change(&mut catalog);
        assert_eq!(sync.barrier(&mut catalog), 1);
        sync.do_work(&mut catalog).unwrap();
        change(&mut catalog);
        assert_eq!((sync.barrier(&mut catalog), sync.completed()), (2, 0));
        disk.run();
        sync.do_work(&mut catalog).unwrap();
        assert_eq!(sync.completed(), 1);
        disk.run();
        sync.do_work(&mut catalog).unwrap();
        assert_eq!(sync.completed(), 2);
    }

    #[test]
    fn no_message_waits_if_syncs_are_disabled() {
        let disk = Disk::new();
        let mut catalog = Catalog::open(&disk.files(), Path::new(DIRECTORY), 4_096, None).unwrap();
        let mut sync = CatalogSync::new(None, disk.background());
        change(&mut catalog);
        assert_eq!(sync.barrier(&mut catalog), 0);
        assert_eq!(sync.do_work(&mut catalog).unwrap(), 0);
    }

    #[test]
    fn a_failed_sync_is_an_error() {
        let disk = Disk::new();
        let mut catalog = Catalog::open(&disk.files(), Path::new(DIRECTORY), 4_096, None).unwrap();
        let mut sync = CatalogSync::new(Some(SyncKind::All), disk.background());
        change(&mut catalog);
        disk.fail_syncs(1);
        sync.do_work(&mut catalog).unwrap();
        disk.run();
        assert!(sync.do_work(&mut catalog).is_err());
    }
}
