//! Reads the snapshots of a copy.

use archive::catalog::Recording;
use archive::tools::{self, FrameReader};
use archive::writer::Store;
use consensus::{RecordingId, SnapshotEntry};
use wire::cluster::TimeUnit;
use wire::cluster::snapshot::{SnapshotMark, SnapshotRecord};
use wire::frame::DATA_HEADER_LENGTH;

use super::log_scan::time_of;
use super::tables::{self, TableCheck, TableFiles};
use super::{Point, Scope};

/// Service id of the consensus module's part of a snapshot.
const MODULE_SERVICE_ID: i32 = -1;

/// A snapshot whose parts and table files were read.
#[derive(Clone)]
#[allow(missing_docs)]
pub struct CheckedSnapshot {
    pub tables: TableFiles,
    pub point: Point,
    /// The unit of the time stamps in the log.
    pub unit: Option<TimeUnit>,
    pub recordings: Vec<RecordingId>,
    pub damage: Option<String>,
}

impl CheckedSnapshot {
    /// If this snapshot is damaged, its recordings with their beginnings.
    pub(crate) fn damaged_places(&self, recordings: &[Recording]) -> Vec<(i64, i64)> {
        let own = recordings.iter().filter(|it| self.recordings.contains(&RecordingId(it.id)));
        own.filter(|_| self.damage.is_some()).map(|it| (it.id, it.start_position)).collect()
    }

    /// Names the snapshot and its damage, if it has any.
    #[must_use]
    pub fn damage_text(&self) -> Option<String> {
        Some(format!("snapshot at {}: {}", self.point.position, self.damage.as_ref()?))
    }
}

/// Checks the snapshots from which the log continues, and returns them with the oldest first. For
/// [`Scope::Start`], leaves out those before the newest intact one.
pub fn check(
    (store, table_check): (&Store, &mut TableCheck),
    recordings: &[Recording],
    entries: &[SnapshotEntry],
    log_start: i64,
    scope: Scope,
) -> Vec<CheckedSnapshot> {
    let mut modules: Vec<_> =
        entries.iter().filter(|it| it.service_id == MODULE_SERVICE_ID).collect();
    modules.retain(|module| module.position.0 >= log_start);
    modules.sort_by_key(|module| module.position);
    let mut checked = Vec::new();
    for module in modules.into_iter().rev() {
        let parts =
            entries.iter().filter(|it| (it.term, it.position) == (module.term, module.position));
        let parts: Vec<&SnapshotEntry> = parts.collect();
        let service_count = match scope {
            Scope::Start { service_count } => service_count,
            Scope::All(_) => (parts.len() - 1).max(1),
        };
        let read = check_parts(store, recordings, &parts, service_count);
        let find = |part: &SnapshotEntry| recordings.iter().find(|it| it.id == part.recording_id.0);
        let tables = tables::named(store, parts.iter().filter_map(|it| Some((*it, find(it)?))));
        let read = read.and_then(|unit| table_check.run(store, &tables).map(|()| unit));
        let unit = read.as_ref().ok().copied();
        let time = unit.map(|unit| time_of(module.timestamp, unit));
        checked.push(CheckedSnapshot {
            point: Point { position: module.position.0, time },
            unit,
            recordings: parts.iter().map(|part| part.recording_id).collect(),
            tables,
            damage: read.err(),
        });
        if unit.is_some() && matches!(scope, Scope::Start { .. }) {
            break;
        }
    }
    checked.reverse();
    checked
}

/// Reads the recordings of the module and of each service. Returns the unit of time that they name.
fn check_parts(
    store: &Store,
    recordings: &[Recording],
    parts: &[&SnapshotEntry],
    service_count: usize,
) -> Result<TimeUnit, String> {
    let check = |service_id: i32| {
        let part = parts.iter().find(|part| part.service_id == service_id);
        let id =
            part.ok_or_else(|| format!("service {service_id} has no part in it"))?.recording_id.0;
        let recording = recordings.iter().find(|recording| recording.id == id);
        let recording = recording.ok_or_else(|| format!("recording {id} is missing"))?;
        check_recording(store, recording).map_err(|cause| format!("recording {id}: {cause}"))
    };
    (0..).take(service_count).try_for_each(|service_id| check(service_id).map(drop))?;
    check(MODULE_SERVICE_ID)
}

fn check_recording(store: &Store, recording: &Recording) -> Result<TimeUnit, String> {
    let end = tools::end(store, recording).map_err(|error| error.to_string())?;
    let mut frames = FrameReader::new(store, recording, recording.start_position..end, true);
    let (mut unit, mut has_end) = (None, false);
    while let Some((_, frame)) = frames.next_frame().map_err(|error| error.to_string())? {
        // The state of the application follows the end marker, and may look like any record.
        let payload = frame.get(DATA_HEADER_LENGTH..).filter(|_| !has_end).unwrap_or_default();
        if let Ok(Some(SnapshotRecord::SnapshotMarker(marker))) = SnapshotRecord::decode(payload) {
            if marker.mark == SnapshotMark::Begin {
                unit = Some(marker.time_unit);
            }
            has_end = marker.mark == SnapshotMark::End;
        }
    }
    unit.filter(|_| has_end).ok_or_else(|| "its begin or end marker is missing".to_string())
}
