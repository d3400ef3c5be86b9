//! Recordings that have never had a file.
//!
//! Before the archive writes to a recording, it searches the whole directory for old segments
//! beyond the stop position, and removes them. A new recording has no segments, so the archive
//! skips this search.

use std::collections::BTreeSet;

/// The recordings that were created since the archive's start and have never had a file.
#[derive(Debug)]
pub(crate) struct UnwrittenRecordings {
    /// Highest id of a recording that had files at the archive's start; `None` if there was none.
    last_with_files: Option<i64>,
    recordings: BTreeSet<i64>,
}

impl UnwrittenRecordings {
    /// An empty set. `last_with_files` is the highest id of a recording that has files, even if the
    /// catalog does not contain it.
    pub(crate) const fn new(last_with_files: Option<i64>) -> Self {
        Self { last_with_files, recordings: BTreeSet::new() }
    }

    /// Called when a recording was added to the catalog. If the catalog was lost, a new recording
    /// may get the id of an old one whose files still exist. Such a recording is not added to the
    /// set.
    pub(crate) fn add(&mut self, recording_id: i64) {
        if Some(recording_id) > self.last_with_files {
            self.recordings.insert(recording_id);
        }
    }

    /// Removes a recording from the set, because it is about to get files. Returns whether the set
    /// contained the recording.
    pub(crate) fn take(&mut self, recording_id: i64) -> bool {
        self.recordings.remove(&recording_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_write_to_a_new_recording_skips_the_search_for_segments() {
        let mut unwritten = UnwrittenRecordings::new(Some(7));
        // A new catalog, in place of a lost one, assigns this id again.
        unwritten.add(7);
        unwritten.add(8);
        assert!(!unwritten.take(7));
        assert!(unwritten.take(8));
        assert!(!unwritten.take(8));
        let mut unwritten = UnwrittenRecordings::new(None);
        unwritten.add(0);
        assert!(unwritten.take(0));
    }
}
