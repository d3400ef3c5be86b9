//! The logs that a client has mapped. Publications and images share them.
//!
//! Unmapping may block, so dropping a publication or an image must not unmap its log. Therefore
//! this module keeps a reference to each log. Once no publication or image has used the log for the
//! resource linger time, a background job unmaps the log.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use memory::log::LogBuffer;
use runtime::background::{Background, Job};
use runtime::elastic::ElasticPages;
use runtime::files::{Files, Mapping};
use runtime::{Nanos, Now};

use crate::cnc::Cnc;
use crate::error::AddError;

/// Mapped logs by path.
pub(crate) struct Logs {
    files: Arc<dyn Files>,
    background: Box<dyn Background>,
    /// How long a log stays mapped without being used.
    linger: Nanos,
    entries: BTreeMap<String, Entry>,
}

struct Entry {
    mapping: Mapping,
    log: Arc<LogBuffer>,
    /// Since when the log is unused; `None` while a publication or an image uses it.
    unused_since: Option<Nanos>,
}

impl Logs {
    pub(crate) fn new(
        files: Arc<dyn Files>,
        background: Box<dyn Background>,
        linger: Nanos,
    ) -> Self {
        Self { files, background, linger, entries: BTreeMap::new() }
    }

    /// Returns the log in this file, and maps it if necessary.
    pub(crate) fn open(&mut self, path: &str) -> Result<Arc<LogBuffer>, AddError> {
        if let Some(entry) = self.entries.get_mut(path) {
            entry.unused_since = None;
            return Ok(Arc::clone(&entry.log));
        }
        let failed = |cause: String| AddError::Log { path: path.to_string(), cause };
        let mapping = self.files.map(Path::new(path)).map_err(|error| failed(error.to_string()))?;
        let log = LogBuffer::open(Arc::clone(mapping.region()))
            .map_err(|error| failed(error.to_string()))?;
        let log = Arc::new(log);
        let entry = Entry { mapping, log: Arc::clone(&log), unused_since: None };
        self.entries.insert(path.to_string(), entry);
        Ok(log)
    }

    /// The pages of an open log; `None` unless it is elastic.
    pub(crate) fn elastic_pages(
        &self,
        path: &str,
        cnc: &Cnc,
    ) -> Result<Option<Box<ElasticPages>>, AddError> {
        let Some(Entry { mapping, log, .. }) = self.entries.get(path) else { return Ok(None) };
        let Some(state) = log.elastic() else { return Ok(None) };
        let id = state.bell();
        let bell = cnc.counter_reader(id).ok_or(AddError::Counter { id })?;
        let (files, file) = (Arc::clone(&self.files), (path.into(), mapping.clone()));
        Ok(Some(Box::new(ElasticPages::new((state, log.term_length()), bell, files, file))))
    }

    /// Whether the file of a log exists. Also true if the file system returns an error, because the
    /// file may exist.
    pub(crate) fn exists(&self, path: &str) -> bool {
        !matches!(self.files.entry(Path::new(path)), Ok(None))
    }

    /// Submits a background job that unmaps the logs that were unused for the linger time. Returns
    /// the number of these logs.
    pub(crate) fn release_unused(&mut self, now: Now) -> usize {
        // Removes the outcomes of earlier jobs from the queue.
        self.background.poll(&mut |_, _| {});
        let mut released = Vec::new();
        for entry in self.entries.values_mut() {
            // The entry itself has one reference.
            if Arc::strong_count(&entry.log) > 1 {
                entry.unused_since = None;
            } else if now.mono - *entry.unused_since.get_or_insert(now.mono) >= self.linger {
                released.push(entry.mapping.clone());
            }
        }
        if released.is_empty() {
            return 0;
        }
        let linger = self.linger;
        self.entries
            .retain(|_, entry| entry.unused_since.is_none_or(|since| now.mono - since < linger));
        let count = released.len();
        self.background.submit(Job::Release(released));
        count
    }
}
