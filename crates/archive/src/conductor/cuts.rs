//! Keeps the bytes that truncations take from recordings with holes, and removes them once they are
//! replaced. [`kept`](crate::files::kept) has the files.

use std::io;
use std::sync::{Arc, OnceLock};

use runtime::background::Job;
use wire::time::{Nanos, Now};

use super::Conductor;
use crate::files::catalog::Recording;
use crate::files::kept::Cut;

/// Maximum number of kept truncations of one recording.
const COUNT_MAX: usize = 4;
/// Interval between two searches for kept bytes that are replaced.
const EXPIRY_INTERVAL: Nanos = Nanos::from_secs(1);
/// Interval between two attempts to keep the bytes of a truncation.
const RETRY_INTERVAL: Nanos = Nanos::from_secs(1);

/// A truncation that waits until its bytes are kept.
pub(super) struct Keeping {
    cut: Cut,
    recording: Recording,
    /// The result of the attempt in progress.
    result: Option<Arc<OnceLock<io::Result<()>>>>,
    due: Nanos,
}

impl Keeping {
    pub(super) const fn new(cut: Cut, recording: Recording) -> Self {
        Self { cut, recording, result: None, due: Nanos(0) }
    }
}

/// The truncations whose bytes are kept.
pub(super) struct KeptCuts {
    cuts: Vec<Cut>,
    due: Nanos,
}

impl KeptCuts {
    pub(super) const fn new(cuts: Vec<Cut>) -> Self {
        Self { cuts, due: Nanos(0) }
    }
}

impl Conductor {
    /// Creates the folder for a truncation that is about to begin. Blocks for two syncs.
    pub(super) fn announce_cut(&mut self, cut: Cut) -> io::Result<()> {
        cut.create_folder(&*self.store.files, &self.store.directory)?;
        let cuts = &mut self.kept_cuts.cuts;
        cuts.retain(|other| *other != cut);
        // The earliest truncation has the highest end, and took frames that no later one had.
        let earlier = || cuts.iter().copied().filter(|it| it.recording_id == cut.recording_id);
        let surplus = earlier().min_by_key(|it| it.end).filter(|_| earlier().count() >= COUNT_MAX);
        cuts.push(cut);
        if let Some(surplus) = surplus {
            self.remove_cut(surplus);
        }
        Ok(())
    }

    /// Keeps the bytes of a truncation in the background, and tries again after an error. Returns
    /// `None` once they are durable.
    pub(super) fn step_keeping(&mut self, mut keeping: Keeping, now: Now) -> Option<Keeping> {
        if keeping.result.is_none() && keeping.due <= now.mono {
            let (store, cut, recording) =
                (self.store.clone(), keeping.cut, keeping.recording.clone());
            let result = Arc::clone(keeping.result.insert(Arc::default()));
            self.background.run(Box::new(move || {
                drop(result.set(cut.keep(&*store.files, &store.directory, &recording)));
            }));
            // The outcome of this empty job wakes the conductor.
            self.background.submit(Job::Remove(Vec::new()));
        }
        // The task holds the other reference until it has ended, or could not be started.
        if let Some(result) = keeping.result.take_if(|it| Arc::get_mut(it).is_some()) {
            let cause = match result.get() {
                Some(Ok(())) => return None,
                Some(Err(error)) => error.to_string(),
                None => "no thread can be started".to_string(),
            };
            let (id, disk) = (keeping.cut.recording_id, self.describe_disk());
            let text = format!("the truncation of recording {id} cannot keep its bytes: {cause}");
            self.log_error(&(text + &disk), now);
            keeping.due = now.mono + RETRY_INTERVAL;
        }
        Some(keeping)
    }

    /// Removes the kept bytes of a recording that has grown to its former end, or was purged.
    pub(super) fn expire_cuts(&mut self, now: Now) {
        if self.kept_cuts.cuts.is_empty() || now.mono < self.kept_cuts.due {
            return;
        }
        self.kept_cuts.due = now.mono + EXPIRY_INTERVAL;
        let is_obsolete = |cut: &Cut| match self.catalog.get(cut.recording_id) {
            // With syncs, only synced positions are published.
            Some(recording) => {
                self.end_of(recording) >= cut.end
                    && self.holes(recording.id).is_none_or(|it| !it.has_any_beyond(cut.from))
            }
            None => {
                cut.recording_id < self.catalog.next_recording_id()
                    && !self.catalog.contains(cut.recording_id)
            }
        };
        if let Some(cut) = self.kept_cuts.cuts.iter().copied().find(is_obsolete) {
            self.remove_cut(cut);
        }
    }

    fn remove_cut(&mut self, cut: Cut) {
        self.kept_cuts.cuts.retain(|other| *other != cut);
        let (files, path) = (self.store.files.clone(), cut.path(&self.store.directory));
        // After an error, the next start finds the folder again.
        self.background.run(Box::new(move || drop(files.remove_tree(&path))));
    }
}
