//! What containers say about the files of their snapshots.

use std::collections::{BTreeSet, VecDeque};

use wire::cluster::feed::encoded;
use wire::cluster::files::{FileMessage, FileRequest, SnapshotProgress};
use wire::message::Message as _;

use super::tables::ServiceTables;

/// Further requests displace the oldest. Their senders repeat them.
const WAITING_MAX: usize = 16;
/// A request has a name and a channel, and fits into the buffer for messages to members.
const REQUEST_LENGTH_MAX: usize = 1024;

/// Encoded requests, oldest first.
#[derive(Default)]
pub(crate) struct FileRequests(pub(crate) VecDeque<Vec<u8>>);

impl FileRequests {
    pub(crate) fn push(&mut self, request: &FileRequest<'_>) {
        if request.encoded_length() <= REQUEST_LENGTH_MAX {
            self.0.drain(..self.0.len().saturating_sub(WAITING_MAX - 1));
            self.0.push_back(encoded(request));
        }
    }
}

#[derive(Default)]
pub(crate) struct ServiceFiles {
    /// What they want from other members.
    pub(crate) requests: FileRequests,
    /// The services that lack files, or cannot write them.
    pub(crate) incomplete: BTreeSet<i32>,
    pub(crate) tables: ServiceTables,
    /// Until the core takes them, which must be before it performs further actions.
    pub(crate) progress: Vec<SnapshotProgress>,
}

impl ServiceFiles {
    pub(super) fn on_message(&mut self, message: &[u8]) {
        match FileMessage::decode(message) {
            Ok(Some(FileMessage::FileRequest(request))) => self.requests.push(&request),
            Ok(Some(FileMessage::FileReport(it))) if it.is_incomplete => {
                self.incomplete.insert(it.service_id);
            }
            Ok(Some(FileMessage::FileReport(it))) => drop(self.incomplete.remove(&it.service_id)),
            Ok(Some(FileMessage::TableReport(it))) => self.tables.on_report(&it),
            Ok(Some(FileMessage::SnapshotProgress(it))) => self.progress.push(it),
            _ => {}
        }
    }
}
