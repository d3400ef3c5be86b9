//! Writes and reads the container's own part of a snapshot: a begin marker, the open sessions, the
//! newest events of the feed, the timeline, the list of files, the confirmed hash and an end
//! marker. The service's part follows.

use wire::cluster::TimeUnit;
use wire::cluster::feed::FeedTail;
use wire::cluster::files::{FileMessage, TableVersion};
use wire::cluster::fingerprint::SnapshotFingerprint;
use wire::cluster::snapshot::{
    ClientSession, SNAPSHOT_TYPE_SERVICE, SnapshotMark, SnapshotMarker, SnapshotRecord,
};
use wire::message::Message;

use crate::host::Host;
use crate::host::session::Session;
use crate::interface::service::ClusterSessionId;
use crate::snapshot::{PendingSnapshot, SnapshotWriter};

/// Fits into a message of the shortest term.
const MANIFEST_PIECE_LENGTH: usize = 4096;

/// The records that follow the list of files, which may be known only after later events.
pub(crate) struct Ending(Option<SnapshotFingerprint>, SnapshotMarker);

/// Writes the container's part of a snapshot, up to the list of files.
pub(crate) fn begin(host: &Host, pending: &mut PendingSnapshot) -> Ending {
    let mut writer = SnapshotWriter::new(pending);
    let marker = |mark| SnapshotMarker {
        type_id: SNAPSHOT_TYPE_SERVICE,
        log_position: host.event.position.0,
        leadership_term_id: host.event.leadership_term_id,
        index: 0,
        mark,
        time_unit: host.event.time_unit,
        app_version: host.app_version(),
    };
    write_message(&mut writer, &marker(SnapshotMark::Begin));
    for (id, session) in host.sessions.iter() {
        write_message(
            &mut writer,
            &ClientSession {
                cluster_session_id: id.0,
                response_stream_id: session.response_stream_id,
                response_channel: &session.response_channel,
                encoded_principal: &session.principal,
            },
        );
    }
    host.tail.records().for_each(|record| write_message(&mut writer, &record));
    let (stretches, timeline) = host.timeline.records(host.event.time);
    stretches.for_each(|record| write_message(&mut writer, &record));
    timeline.iter().for_each(|record| write_message(&mut writer, record));
    Ending(host.gate.record(), marker(SnapshotMark::End))
}

impl Ending {
    pub(crate) fn write(self, host: &Host, pending: &mut PendingSnapshot) {
        let (mut writer, Self(gate, marker)) = (SnapshotWriter::new(pending), self);
        host.files.write(|record| match record {
            FileMessage::SnapshotFileList(it) => write_message(&mut writer, it),
            FileMessage::SnapshotFile(it) => write_message(&mut writer, it),
            _ => {}
        });
        for ((hash, has_filters), manifest) in &host.versions {
            for (index, manifest) in manifest.chunks(MANIFEST_PIECE_LENGTH).enumerate() {
                let (log_position, hash) = (marker.log_position, hash.cast_signed());
                let (has_filters, is_first) = (*has_filters, index == 0);
                let piece = TableVersion { log_position, hash, has_filters, is_first, manifest };
                write_message(&mut writer, &piece);
            }
        }
        gate.iter().for_each(|record| write_message(&mut writer, record));
        write_message(&mut writer, &marker);
    }
}

fn write_message<'a>(writer: &mut SnapshotWriter<'_>, message: &impl Message<'a>) {
    let mut bytes = vec![0; message.encoded_length()];
    let result = message.encode(&mut bytes);
    assert!(result.is_ok(), "cannot encode a message of known length: {result:?}");
    writer.write(&bytes);
}

/// How far a snapshot has been read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LoadProgress {
    /// Nothing has been read.
    #[default]
    Start,
    /// The begin marker was read. Sessions follow, then the end marker.
    Sessions,
    /// The end marker was read. All later messages were written by the service.
    ServiceState,
}

/// Restores one message of a snapshot into `host`. Returns the progress after that message.
///
/// # Errors
/// The message is invalid or misplaced, the snapshot has another type, application version or log
/// position than expected, or the service refuses the message.
pub(crate) fn read(
    host: &mut Host,
    progress: LoadProgress,
    message: &[u8],
) -> Result<LoadProgress, String> {
    if progress == LoadProgress::ServiceState {
        if host.is_added {
            return Ok(progress);
        } else if !host.pieces.takes(message) {
            host.on_snapshot(message);
        } else if let Some(whole) = host.pieces.add(message)? {
            host.on_snapshot(&whole);
        }
        let failure = host.take_failure();
        return failure
            .map_or(Ok(progress), |cause| Err(format!("rejected by the service: {cause}")));
    }
    let record = SnapshotRecord::decode(message).map_err(|error| error.to_string())?;
    match (progress, record) {
        (LoadProgress::Start, Some(SnapshotRecord::SnapshotMarker(marker)))
            if marker.mark == SnapshotMark::Begin =>
        {
            on_begin_marker(host, &marker)?;
            Ok(LoadProgress::Sessions)
        }
        (LoadProgress::Sessions, Some(SnapshotRecord::SnapshotMarker(marker)))
            if marker.mark == SnapshotMark::End =>
        {
            if host.is_added {
                host.begin_as_added()?;
            } else if host.files.needs_unknown_file {
                return Err("it needs files of a kind that only a later version knows".to_string());
            }
            let whole = host.tail.open.is_whole().then_some(LoadProgress::ServiceState);
            whole.ok_or_else(|| "the events of the feed are damaged".to_string())
        }
        (LoadProgress::Sessions, Some(SnapshotRecord::ClientSession(client_session))) => {
            let session = Session::new(
                client_session.response_stream_id,
                client_session.response_channel.to_vec(),
                client_session.encoded_principal.to_vec(),
            );
            if !host.sessions.open(ClusterSessionId(client_session.cluster_session_id), session) {
                return Err(format!("session {} occurs twice", client_session.cluster_session_id));
            }
            Ok(progress)
        }
        (LoadProgress::Sessions, None) => {
            if !host.is_added {
                FeedTail::decode(message).into_iter().for_each(|record| host.tail.restore(record));
                host.files.read(message);
            }
            host.restore_timeline(message);
            if let Ok(record) = SnapshotFingerprint::decode(message) {
                host.on_snapshot_fingerprint(record)?;
            }
            Ok(progress)
        }
        (LoadProgress::Start, _) => Err("the begin marker is missing".to_string()),
        (LoadProgress::Sessions, Some(SnapshotRecord::SnapshotMarker(_))) => {
            Err("expected a session or the end marker, but found another marker".to_string())
        }
        // Skips records that the container does not use. `ServiceState` was handled above.
        (LoadProgress::Sessions | LoadProgress::ServiceState, _) => Ok(progress),
    }
}

fn on_begin_marker(host: &mut Host, marker: &SnapshotMarker) -> Result<(), String> {
    if marker.type_id != SNAPSHOT_TYPE_SERVICE {
        return Err(format!(
            "snapshot type is {}, expected {SNAPSHOT_TYPE_SERVICE} (service)",
            marker.type_id
        ));
    }
    host.check_version(marker.app_version)?;
    host.has_snapshot = true;
    let (expected, snapshot_position) = (host.event.position.0, marker.log_position);
    // After `seed-recording-log-from-snapshot` of Aeron's ClusterTool, the log begins again at
    // position 0, and the snapshot still names its position in the old log.
    if expected != 0 && expected != snapshot_position {
        return Err(format!("taken at position {snapshot_position}, expected {expected}"));
    }
    // As in Aeron, a snapshot without a time unit is in milliseconds.
    host.event.time_unit = match marker.time_unit {
        TimeUnit::Unknown(_) => TimeUnit::Millis,
        unit => unit,
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::interface::cluster::{Cluster, Egress};
    use crate::interface::service::ClusteredService;
    use crate::snapshot::Step;
    use wire::position::Position;

    struct RejectingService;

    impl ClusteredService for RejectingService {
        fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
            cluster.fail(String::from_utf8_lossy(message));
        }

        fn on_session_message(
            &mut self,
            _cluster: &mut Cluster<'_>,
            _session: Option<ClusterSessionId>,
            _message: &[u8],
        ) {
        }

        fn take_snapshot(
            &mut self,
            _cluster: &mut Cluster<'_>,
            _writer: &mut SnapshotWriter<'_>,
        ) -> Step {
            Step::Done
        }
    }

    fn host(position: i64) -> Host {
        let mut host = Host::new(Box::new(RejectingService), &Config::default());
        host.event.position = Position(position);
        host
    }

    fn snapshot() -> Vec<Vec<u8>> {
        let mut host = host(640);
        for id in [9, 4] {
            let session = Session::new(102, b"aeron:ipc".to_vec(), vec![id as u8]);
            assert!(host.sessions.open(ClusterSessionId(id), session));
        }
        let mut pending = PendingSnapshot::default();
        begin(&host, &mut pending).write(&host, &mut pending);
        pending.messages().map(<[u8]>::to_vec).collect()
    }

    #[test]
    fn sessions_are_restored_and_later_messages_go_to_the_service() {
        let mut host = host(640);
        let mut progress = LoadProgress::default();
        for message in snapshot() {
            progress = read(&mut host, progress, &message).unwrap();
        }
        assert_eq!(progress, LoadProgress::ServiceState);
        assert_eq!(host.sessions.sessions(), [ClusterSessionId(4), ClusterSessionId(9)]);
        assert_eq!(host.sessions.principal(ClusterSessionId(9)), Some(&[9][..]));
        let refused = Err("rejected by the service: state".to_string());
        assert_eq!(read(&mut host, progress, b"state"), refused);
    }

    #[test]
    fn a_snapshot_without_an_application_version_has_major_version_0() {
        let host = |app_version| {
            let config = Config { app_version, ..Config::default() };
            let mut host = Host::new(Box::new(RejectingService), &config);
            host.event.position = Position(640);
            host
        };
        let mut pending = PendingSnapshot::default();
        begin(&host(0), &mut pending).write(&host(0), &mut pending);
        let marker = pending.messages().next().unwrap();
        // Versions 0.255.255 and 1.0.0.
        assert!(read(&mut host(0xffff), LoadProgress::Start, marker).is_ok());
        assert!(read(&mut host(1 << 16), LoadProgress::Start, marker).is_err());
    }

    #[test]
    fn a_snapshot_of_another_position_or_without_a_begin_marker_is_refused() {
        let messages = snapshot();
        assert!(read(&mut host(608), LoadProgress::Start, &messages[0]).is_err());
        // Instead of the begin marker: first a session, then a message of the service.
        assert!(read(&mut host(640), LoadProgress::Start, &messages[1]).is_err());
        assert!(read(&mut host(640), LoadProgress::Start, b"state").is_err());
        // A second begin marker.
        assert!(read(&mut host(640), LoadProgress::Sessions, &messages[0]).is_err());
    }
}
