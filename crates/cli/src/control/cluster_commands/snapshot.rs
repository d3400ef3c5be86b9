//! `coracle cluster describe-latest-cm-snapshot`: prints the newest snapshot of the consensus
//! module from the files of the archive.

use std::sync::Arc;

use archive::catalog::CatalogReader;
use archive::tools::{self, FrameReader};
use cluster::recording_log::RecordingLog;
use runtime::files::Files;
use serde_json::{Value, json};
use wire::cluster::snapshot::SnapshotRecord;
use wire::frame::{DATA_HEADER_LENGTH, DataHeader, FrameType, flags};

use super::cluster_directory;
use crate::Failure;
use crate::inspect::member::Member;
use crate::repair::recordings::{ReadOnlyFiles, store};
use crate::terminal::output::{NegativeResult, Report, printable};

/// Longest message in Aeron, in bytes.
const MESSAGE_LENGTH_MAX: usize = 16 << 20;

/// Prints the records of the newest valid snapshot.
///
/// # Errors
/// [`NegativeResult`] if there is no valid snapshot.
pub(super) fn describe(member: &Member, report: &mut Report<'_>) -> Result<(), Failure> {
    let files: Arc<dyn Files> = Arc::new(ReadOnlyFiles);
    let snapshots = RecordingLog::read(&files, cluster_directory(member)?)?.snapshots();
    // The service id -1 is that of the consensus module.
    let module_snapshots = snapshots.iter().filter(|entry| entry.service_id == -1);
    let Some(snapshot) = module_snapshots.max_by_key(|entry| (entry.term, entry.position)) else {
        report.begin_list(&json!({"recording_id": null, "log_position": null}), "records")?;
        report.end_list("there is no valid snapshot")?;
        return Err(NegativeResult.into());
    };
    let id = snapshot.recording_id.0;
    let archive =
        member.archive_directory.as_deref().ok_or("the archive's directory is unknown")?;
    let mut recording = None;
    for entry in CatalogReader::open(&ReadOnlyFiles, archive)? {
        let entry = entry?;
        if entry.recording.id == id && entry.is_sound() {
            recording = Some(entry.recording);
        }
    }
    let recording = recording.ok_or_else(|| format!("the archive has no recording {id}"))?;
    let store = store(files, archive);
    let range = recording.start_position..tools::end(&store, &recording)?;
    let checks_payload = true;
    let mut reader = FrameReader::new(&store, &recording, range, checks_payload);
    let head = json!({"recording_id": id, "log_position": snapshot.position.0});
    report.begin_list(&head, "records")?;
    let mut message = Vec::new();
    while let Some((position, frame)) = reader.next_frame()? {
        let Some(header) = DataHeader::read(frame) else { break };
        if header.frame_type == FrameType::PADDING {
            continue;
        }
        if header.has(flags::BEGIN) {
            message.clear();
        }
        let length = usize::try_from(header.frame_length).unwrap_or(0);
        message.extend_from_slice(frame.get(DATA_HEADER_LENGTH..length).unwrap_or_default());
        if message.len() > MESSAGE_LENGTH_MAX {
            return Err(format!("the message at {position} is too long").into());
        }
        if header.has(flags::END)
            && let Some(record) = SnapshotRecord::decode(&message)?
        {
            report.item(|| record_json(&record), || record_text(&record))?;
        }
    }
    report.end_list("")
}

/// The name of the message in the schema, and most of its fields.
fn record_json(record: &SnapshotRecord<'_>) -> Value {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match record {
        SnapshotRecord::SnapshotMarker(it) => json!({
            "type": "SnapshotMarker",
            "mark": format!("{:?}", it.mark).to_lowercase(),
            "type_id": it.type_id,
            "log_position": it.log_position,
            "leadership_term_id": it.leadership_term_id,
            "app_version": it.app_version.to_string(),
        }),
        SnapshotRecord::ClientSession(it) => json!({
            "type": "ClientSession",
            "cluster_session_id": it.cluster_session_id,
            "response_stream_id": it.response_stream_id,
            "response_channel": text(it.response_channel),
        }),
        SnapshotRecord::ClusterSession(it) => json!({
            "type": "ClusterSession",
            "cluster_session_id": it.cluster_session_id,
            "correlation_id": it.correlation_id,
            "opened_log_position": it.opened_log_position,
            "close_reason": it.close_reason.code(),
            "response_stream_id": it.response_stream_id,
            "response_channel": text(it.response_channel),
        }),
        SnapshotRecord::Timer(it) => json!({
            "type": "Timer",
            "correlation_id": it.correlation_id,
            "deadline": it.deadline,
        }),
        SnapshotRecord::ConsensusModule(it) => json!({
            "type": "ConsensusModule",
            "next_session_id": it.next_session_id,
            "next_service_session_id": it.next_service_session_id,
            "log_service_session_id": it.log_service_session_id,
            "pending_message_capacity": it.pending_message_capacity,
        }),
        SnapshotRecord::ClusterMembers(it) => json!({
            "type": "ClusterMembers",
            "member_id": it.member_id,
            "high_member_id": it.high_member_id,
            "cluster_members": text(it.cluster_members),
        }),
        SnapshotRecord::PendingMessageTracker(it) => json!({
            "type": "PendingMessageTracker",
            "next_service_session_id": it.next_service_session_id,
            "log_service_session_id": it.log_service_session_id,
            "pending_message_capacity": it.pending_message_capacity,
            "service_id": it.service_id,
        }),
        SnapshotRecord::SessionMessageHeader(it) => json!({
            "type": "SessionMessageHeader",
            "cluster_session_id": it.cluster_session_id,
            "leadership_term_id": it.leadership_term_id,
            "timestamp": it.timestamp,
        }),
    }
}

fn record_text(record: &SnapshotRecord<'_>) -> String {
    let json = record_json(record);
    let fields = json.as_object().into_iter().flatten();
    let named = fields.filter(|(name, _)| *name != "type").map(|(name, value)| {
        let value = value.as_str().map_or_else(|| value.to_string(), printable);
        format!("{} {value}", name.replace('_', " "))
    });
    let fields = named.collect::<Vec<_>>().join(", ");
    format!("{}: {fields}", json["type"].as_str().unwrap_or_default())
}
