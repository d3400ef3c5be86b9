//! Tells the container of a typed service which snapshots need their files, and learns from it
//! which of them have all. Members and standbys do that alike.

use consensus::{RecordingId, SnapshotEntry};
use wire::cluster::feed::encoded;
use wire::cluster::files::{KeptSnapshots, RECORDING_IDS_MAX, TableReport, recording_ids};

/// The last [`TableReport`]. A node has at most one typed service.
#[derive(Default)]
pub(crate) struct ServiceTables {
    /// The ids of the service and of its container's client. `None` if no container reports.
    container: Option<(i32, i64)>,
    whole: Option<RecordingId>,
    pub(crate) lost: Vec<RecordingId>,
    pub(crate) has_failure: bool,
    pub(crate) is_used: bool,
    /// The last [`KeptSnapshots`] that was sent.
    sent: Vec<u8>,
}

impl ServiceTables {
    pub(crate) fn on_report(&mut self, report: &TableReport<'_>) {
        self.container = Some((report.service_id, report.client_id));
        self.whole = Some(RecordingId(report.whole_recording_id));
        self.lost = recording_ids(report.lost).map(RecordingId).collect();
        (self.has_failure, self.is_used) = (report.has_failure, report.has_files);
    }

    /// Whether the files of this part of a candidate are durable.
    pub(crate) fn has_files(&self, entry: &SnapshotEntry) -> bool {
        self.container.is_none_or(|(id, _)| id != entry.service_id)
            || self.confirms(entry.recording_id)
    }

    pub(crate) fn confirms(&self, id: RecordingId) -> bool {
        self.whole == Some(id)
    }

    /// Sends the snapshots if they have changed. `recording.log` must be durable.
    pub(crate) fn announce(
        &mut self,
        (kept, candidate): (impl Iterator<Item = SnapshotEntry>, &[SnapshotEntry]),
        allows_background: bool,
        send: impl FnOnce(&[u8]) -> bool,
    ) {
        let Some((service_id, client_id)) = self.container else { return };
        let mut kept: Vec<_> = kept.filter(|it| it.service_id == service_id).collect();
        kept.sort_by_key(|it| -it.position.0);
        let ids =
            kept.iter().take(RECORDING_IDS_MAX).flat_map(|it| it.recording_id.0.to_le_bytes());
        let candidate = candidate.iter().rfind(|it| it.service_id == service_id);
        let message = encoded(&KeptSnapshots {
            client_id,
            newest_position: kept.first().map_or(-1, |it| it.position.0),
            candidate_recording_id: candidate.map_or(-1, |it| it.recording_id.0),
            candidate_position: candidate.map_or(-1, |it| it.position.0),
            is_complete: kept.len() <= RECORDING_IDS_MAX,
            allows_background,
            recording_ids: &ids.collect::<Vec<_>>(),
        });
        if message != self.sent && send(&message) {
            self.sent = message;
        }
    }
}
