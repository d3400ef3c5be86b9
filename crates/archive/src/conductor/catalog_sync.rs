//! Syncs the catalog in the background. Each sync covers all changes since the previous sync.
//!
//! Syncs are numbered from 1. A message that reports a change waits for the sync whose number
//! [`CatalogSync::barrier`] returned. A message with number 0 waits for no sync.

use std::io;

use runtime::background::{Background, Job, Outcome, Ticket};
use runtime::files::SyncKind;
use runtime::wal::PendingSync;

use crate::files::catalog::Catalog;

/// The steps of one numbered sync. Without a write-ahead log there is only `SyncingCatalog`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    SyncingWal,
    SyncingCatalog,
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
}

impl CatalogSync {
    pub(crate) fn new(kind: Option<SyncKind>, background: Box<dyn Background>) -> Self {
        let (in_flight, is_sync_needed) = (None, false);
        Self { kind, background, in_flight, submitted: 0, completed: 0, is_sync_needed }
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
            if let Outcome::Failed(error) = outcome {
                return Err(error);
            }
            let Some((_, stage)) = self.in_flight.take_if(|(awaited, _)| *awaited == ticket) else {
                continue;
            };
            done += 1;
            match stage {
                Stage::SyncingWal => {
                    catalog.apply()?;
                    self.sync_file(catalog);
                }
                Stage::SyncingCatalog => {
                    catalog.on_durable()?;
                    self.completed = self.submitted;
                }
            }
        }
        // Sets `is_sync_needed` if the catalog has changed.
        self.barrier(catalog);
        if self.kind.is_some() && self.is_sync_needed && self.in_flight.is_none() {
            match catalog.log()? {
                Some(PendingSync { files, directories }) => {
                    let job = Job::Sync { files, sync: SyncKind::All, directories };
                    self.in_flight = Some((self.background.submit(job), Stage::SyncingWal));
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
        let job = Job::Sync { files, sync, directories: Vec::new() };
        self.in_flight = Some((self.background.submit(job), Stage::SyncingCatalog));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::catalog::Recording;
    use crate::testing::{DIRECTORY, Disk};
    use std::path::Path;

    fn change(catalog: &mut Catalog) {
        catalog.add(Recording::default()).unwrap();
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
