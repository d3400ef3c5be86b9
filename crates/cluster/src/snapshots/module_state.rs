//! Encodes and decodes the snapshot of the consensus module, a sequence of messages in a recording:
//!
//! ```text
//! SnapshotMarker BEGIN | items of the core, in order | SnapshotMarker END
//! ```
//! The core is [`Consensus`]. docs/internals/cluster-protocol.md lists the messages.

use consensus::{
    CloseReason, ClusterSessionId, Consensus, CorrelationId, LeadershipTermId, ServiceId,
    SnapshotItem, SnapshotResult, TimeUnit,
};
use wire::bytes::{DecodeError, EncodeError, SemanticVersion};
use wire::cluster::ingress::SessionMessageHeader;
use wire::cluster::snapshot::{
    ClusterSession, ConsensusModule, PendingMessageTracker, SNAPSHOT_TYPE_MODULE, SnapshotMark,
    SnapshotMarker, SnapshotRecord, Timer,
};
use wire::cluster::{CloseReason as WireReason, TimeUnit as WireUnit};
use wire::position::Position;

use crate::log::follower::is_compatible;

/// Where in the log a snapshot was taken, and with which time unit and application version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Provenance {
    /// Log position at which the snapshot was taken.
    pub position: Position,
    /// Leadership term at that position.
    pub term: LeadershipTermId,
    /// Unit of the cluster's time.
    pub time_unit: TimeUnit,
    /// Version of the application.
    pub app_version: SemanticVersion,
}

/// Why the member must not start from a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// A record that cannot be decoded.
    #[error("the snapshot cannot be decoded: {0}")]
    Undecodable(#[from] DecodeError),
    /// A record before the begin marker, or a second begin marker.
    #[error("the begin marker of the snapshot is missing or repeated")]
    Begin,
    /// The recording holds the snapshot of a service, or a snapshot that was taken at another
    /// position or in another term.
    #[error("expected a snapshot of the consensus module at {} in term {}", position.0, term.0)]
    Another {
        /// The position in recording.log.
        position: Position,
        /// The term in recording.log.
        term: LeadershipTermId,
    },
    /// The snapshot was taken with another time unit.
    #[error("the snapshot has another time unit than this member")]
    TimeUnit,
    /// The snapshot was taken by an incompatible version of the application.
    #[error(
        "the snapshot has application version {theirs}, this member {ours}: the major versions \
         must be equal"
    )]
    AppVersion {
        /// Version of the snapshot.
        theirs: SemanticVersion,
        /// Version configured here.
        ours: SemanticVersion,
    },
    /// The core refused a record. For example, an id contradicts earlier records, or a service is
    /// unknown.
    #[error("the snapshot is inconsistent, or does not match aeron.cluster.service.count")]
    Contradiction,
}

/// Loads a snapshot, record by record.
#[derive(Clone, Debug)]
pub struct Loader {
    expected: Provenance,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    AwaitBegin,
    Items,
    Done,
}

impl Loader {
    /// Creates a loader for the snapshot that recording.log names.
    #[must_use]
    pub const fn new(expected: Provenance) -> Self {
        Self { expected, stage: Stage::AwaitBegin }
    }

    /// Whether the end marker was read.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// Handles one complete message of the recording. If it contains an item of the core, passes
    /// the item to `restore`, which is [`Consensus::restore`] except in tests. Messages after the
    /// end marker are ignored.
    ///
    /// # Errors
    /// See [`LoadError`].
    pub fn take(
        &mut self,
        message: &[u8],
        restore: impl FnOnce(SnapshotItem<'_>) -> bool,
    ) -> Result<(), LoadError> {
        if self.is_done() {
            return Ok(());
        }
        // Messages with an unknown template id are ignored.
        let Some(record) = SnapshotRecord::decode(message)? else { return Ok(()) };
        if let SnapshotRecord::SnapshotMarker(marker) = record {
            return self.on_marker(&marker);
        }
        if self.stage == Stage::AwaitBegin {
            return Err(LoadError::Begin);
        }
        match from_wire(&record, message) {
            Some(item) if !restore(item) => Err(LoadError::Contradiction),
            _ => Ok(()),
        }
    }

    fn on_marker(&mut self, marker: &SnapshotMarker) -> Result<(), LoadError> {
        let Provenance { position, term, time_unit, app_version: ours } = self.expected;
        let actual = (marker.type_id, marker.leadership_term_id);
        // Aeron's ClusterTool can create a recording.log from a snapshot. That file lists the
        // snapshot at position 0, where the new log begins.
        let is_at_position = position.0 == 0 || marker.log_position == position.0;
        if actual != (SNAPSHOT_TYPE_MODULE, term.0) || !is_at_position {
            return Err(LoadError::Another { position, term });
        }
        let has_begun = self.stage != Stage::AwaitBegin;
        self.stage = match marker.mark {
            SnapshotMark::Begin if !has_begun => Stage::Items,
            SnapshotMark::End if has_begun => Stage::Done,
            SnapshotMark::Section if has_begun => self.stage,
            _ => return Err(LoadError::Begin),
        };
        // The null value of SBE, `i32::MIN`, means that the marker has no time unit. The unit is
        // then milliseconds.
        let code = marker.time_unit.code();
        if TimeUnit::from_code((code != i32::MIN).then_some(code)) != Some(time_unit) {
            return Err(LoadError::TimeUnit);
        }
        let theirs = marker.app_version;
        if !is_compatible(theirs, ours) {
            return Err(LoadError::AppVersion { theirs, ours });
        }
        Ok(())
    }
}

/// Describes which members lack the snapshot, for the error log. `None` if all members have the
/// snapshot.
#[must_use]
pub(crate) fn describe(result: &SnapshotResult) -> Option<String> {
    if result.missing.is_empty() {
        return None;
    }
    let position = result.position.0;
    let missing: Vec<String> = result.missing.iter().map(|id| id.0.to_string()).collect();
    let missing = missing.join(", ");
    Some(if result.is_taken {
        format!(
            "snapshot at {position} is missing on member {missing}, which starts from an older one"
        )
    } else {
        format!(
            "snapshot at {position} failed: no quorum has recorded it, it is missing on member \
             {missing}"
        )
    })
}

/// Encodes a complete snapshot of the core. Each message has to be offered separately.
///
/// # Errors
/// A field is too long for the wire.
pub fn messages(core: &Consensus, provenance: Provenance) -> Result<Vec<Vec<u8>>, EncodeError> {
    let mut messages = vec![encode_marker(provenance, SnapshotMark::Begin)];
    core.snapshot(|item| messages.push(encode_item(item)));
    messages.push(encode_marker(provenance, SnapshotMark::End));
    messages.into_iter().collect()
}

fn encode_marker(provenance: Provenance, mark: SnapshotMark) -> Result<Vec<u8>, EncodeError> {
    let marker = SnapshotMarker {
        type_id: SNAPSHOT_TYPE_MODULE,
        log_position: provenance.position.0,
        leadership_term_id: provenance.term.0,
        index: 0,
        mark,
        time_unit: WireUnit::from_code(provenance.time_unit.code()),
        app_version: provenance.app_version,
    };
    encoded(&marker.into(), &[])
}

fn encoded(record: &SnapshotRecord<'_>, payload: &[u8]) -> Result<Vec<u8>, EncodeError> {
    let mut message = vec![0; record.encoded_length()];
    record.encode(&mut message)?;
    message.extend_from_slice(payload);
    Ok(message)
}

fn encode_item(item: SnapshotItem<'_>) -> Result<Vec<u8>, EncodeError> {
    let (record, payload) = to_wire(item);
    encoded(&record, payload)
}

fn to_wire(item: SnapshotItem<'_>) -> (SnapshotRecord<'_>, &[u8]) {
    let record: SnapshotRecord<'_> = match item {
        SnapshotItem::Module {
            next_session_id,
            next_service_session_id,
            log_service_session_id,
            pending_message_capacity,
        } => ConsensusModule {
            next_session_id,
            next_service_session_id,
            log_service_session_id,
            pending_message_capacity,
        }
        .into(),
        SnapshotItem::Session {
            session,
            correlation_id,
            opened_log_position,
            close_reason,
            response_stream_id,
            response_channel,
        } => ClusterSession {
            cluster_session_id: session.0,
            correlation_id: correlation_id.0,
            opened_log_position: opened_log_position.0,
            // Not stored: this time differs between members, whose snapshots must be equal.
            time_of_last_activity: -1,
            close_reason: close_reason
                .map_or(WireReason::NONE, |reason| WireReason::from_code(reason as i32)),
            response_stream_id,
            response_channel: response_channel.as_bytes(),
        }
        .into(),
        SnapshotItem::Timer { correlation_id, deadline } => {
            Timer { correlation_id: correlation_id.0, deadline }.into()
        }
        SnapshotItem::Pending {
            next_service_session_id,
            log_service_session_id,
            pending_message_capacity,
            service,
        } => PendingMessageTracker {
            next_service_session_id,
            log_service_session_id,
            pending_message_capacity,
            service_id: service.0,
        }
        .into(),
        SnapshotItem::Message { session, payload } => {
            // The message is not in the log yet, so it has no term and no timestamp. As in Aeron,
            // `i64::MAX` stands for the missing timestamp.
            let header = SessionMessageHeader {
                leadership_term_id: -1,
                cluster_session_id: session.0,
                timestamp: i64::MAX,
            };
            return (SnapshotRecord::SessionMessageHeader(header), payload);
        }
    };
    (record, &[])
}

/// Converts a record to an item for the core; `None` for records that the core does not use.
fn from_wire<'a>(record: &SnapshotRecord<'a>, message: &'a [u8]) -> Option<SnapshotItem<'a>> {
    Some(match record {
        SnapshotRecord::SnapshotMarker(_)
        | SnapshotRecord::ClientSession(_)
        | SnapshotRecord::ClusterMembers(_) => return None,
        SnapshotRecord::ClusterSession(m) => SnapshotItem::Session {
            session: ClusterSessionId(m.cluster_session_id),
            correlation_id: CorrelationId(m.correlation_id),
            opened_log_position: Position(m.opened_log_position),
            close_reason: CloseReason::from_code(m.close_reason.code()),
            response_stream_id: m.response_stream_id,
            // With an invalid channel the client cannot be reached, and its session times out.
            response_channel: std::str::from_utf8(m.response_channel).unwrap_or_default(),
        },
        SnapshotRecord::Timer(m) => SnapshotItem::Timer {
            correlation_id: CorrelationId(m.correlation_id),
            deadline: m.deadline,
        },
        SnapshotRecord::ConsensusModule(m) => SnapshotItem::Module {
            next_session_id: m.next_session_id,
            next_service_session_id: m.next_service_session_id,
            log_service_session_id: m.log_service_session_id,
            pending_message_capacity: m.pending_message_capacity,
        },
        SnapshotRecord::PendingMessageTracker(m) => SnapshotItem::Pending {
            next_service_session_id: m.next_service_session_id,
            log_service_session_id: m.log_service_session_id,
            pending_message_capacity: m.pending_message_capacity,
            service: ServiceId(m.service_id),
        },
        SnapshotRecord::SessionMessageHeader(m) => SnapshotItem::Message {
            session: ClusterSessionId(m.cluster_session_id),
            payload: SessionMessageHeader::payload(message),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROVENANCE: Provenance = Provenance {
        position: Position(640),
        term: LeadershipTermId(2),
        time_unit: TimeUnit::Nanos,
        app_version: SemanticVersion::new(0, 0, 1),
    };

    fn marker(mark: SnapshotMark) -> Vec<u8> {
        encode_marker(PROVENANCE, mark).unwrap()
    }

    /// A loader that has read the begin marker.
    fn loading() -> Loader {
        let mut loader = Loader::new(PROVENANCE);
        loader.take(&marker(SnapshotMark::Begin), |_| unreachable!()).unwrap();
        loader
    }

    fn assert_round_trip(item: SnapshotItem<'_>) {
        let mut was_restored = false;
        let message = encode_item(item).unwrap();
        let restore = |restored: SnapshotItem<'_>| {
            assert_eq!(restored, item);
            was_restored = true;
            true
        };
        loading().take(&message, restore).unwrap();
        assert!(was_restored);
    }

    #[test]
    fn every_item_is_restored_as_it_was_encoded() {
        assert_round_trip(SnapshotItem::Module {
            next_session_id: 4,
            next_service_session_id: i64::MIN + 1,
            log_service_session_id: i64::MIN,
            pending_message_capacity: 9,
        });
        let session = |close_reason| SnapshotItem::Session {
            session: ClusterSessionId(3),
            correlation_id: CorrelationId(4),
            opened_log_position: Position(96),
            close_reason,
            response_stream_id: 102,
            response_channel: "aeron:ipc",
        };
        assert_round_trip(session(None));
        assert_round_trip(session(Some(CloseReason::ServiceAction)));
        assert_round_trip(SnapshotItem::Timer { correlation_id: CorrelationId(-4), deadline: 77 });
        assert_round_trip(SnapshotItem::Pending {
            next_service_session_id: -5,
            log_service_session_id: -6,
            pending_message_capacity: 64,
            service: ServiceId(1),
        });
        assert_round_trip(SnapshotItem::Message {
            session: ClusterSessionId(-6),
            payload: &[1, 2, 3],
        });
    }

    #[test]
    fn members_without_a_snapshot_are_named() {
        let result = |is_taken, missing: &[i32]| {
            let missing = missing.iter().copied().map(consensus::MemberId).collect();
            describe(&SnapshotResult { position: Position(640), is_taken, missing })
        };
        assert_eq!(result(true, &[]), None);
        assert!(result(true, &[2]).is_some_and(|text| text.contains("member 2")));
        let failed = result(false, &[0, 2]).unwrap();
        assert!(failed.starts_with("snapshot at 640 failed") && failed.ends_with("member 0, 2"));
    }

    #[test]
    fn a_snapshot_ends_with_its_end_marker_and_later_messages_are_ignored() {
        let mut loader = loading();
        assert!(!loader.is_done());
        loader.take(&marker(SnapshotMark::End), |_| unreachable!()).unwrap();
        assert!(loader.is_done());
        assert_eq!(loader.take(&[1, 2, 3], |_| unreachable!()), Ok(()));
    }

    #[test]
    fn a_snapshot_with_another_position_time_unit_or_version_is_refused() {
        let begin = marker(SnapshotMark::Begin);
        let refused = |expected| Loader::new(expected).take(&begin, |_| true).unwrap_err();
        let position = Position(672);
        let another = LoadError::Another { position, term: PROVENANCE.term };
        assert_eq!(refused(Provenance { position, ..PROVENANCE }), another);
        let at_zero = Provenance { position: Position(0), ..PROVENANCE };
        assert_eq!(Loader::new(at_zero).take(&begin, |_| true), Ok(()));
        let time_unit = TimeUnit::Millis;
        assert_eq!(refused(Provenance { time_unit, ..PROVENANCE }), LoadError::TimeUnit);
        let ours = SemanticVersion::new(1, 0, 0);
        let expected = LoadError::AppVersion { theirs: PROVENANCE.app_version, ours };
        assert_eq!(refused(Provenance { app_version: ours, ..PROVENANCE }), expected);
    }

    #[test]
    fn misplaced_markers_and_items_and_inconsistent_items_are_refused() {
        let take = |loader: &mut Loader, message: &[u8]| loader.take(message, |_| true);
        let end = marker(SnapshotMark::End);
        assert_eq!(take(&mut Loader::new(PROVENANCE), &end), Err(LoadError::Begin));
        let begin = marker(SnapshotMark::Begin);
        assert_eq!(take(&mut loading(), &begin), Err(LoadError::Begin));
        let timer = SnapshotItem::Timer { correlation_id: CorrelationId(1), deadline: 1 };
        let timer = encode_item(timer).unwrap();
        assert_eq!(take(&mut Loader::new(PROVENANCE), &timer), Err(LoadError::Begin));
        assert_eq!(loading().take(&timer, |_| false), Err(LoadError::Contradiction));
    }

    #[test]
    fn the_snapshot_of_a_new_core_can_be_restored_by_another_one() {
        let config =
            || consensus::Config::new(consensus::MemberId(0), vec![consensus::MemberId(0)]);
        let now = runtime::Now::default();
        let empty = consensus::Recovery::empty();
        let core = Consensus::new(config(), &empty, 1, now);
        let (mut other, mut loader) =
            (Consensus::new(config(), &empty, 1, now), Loader::new(PROVENANCE));
        for message in messages(&core, PROVENANCE).unwrap() {
            loader.take(&message, |item| other.restore(item)).unwrap();
        }
        assert!(loader.is_done());
        assert_eq!(messages(&other, PROVENANCE), messages(&core, PROVENANCE));
    }
}
