//! Creates the recording in which the log continues after a snapshot.
//!
//! The recording ends at the position of the snapshot, and consists of one padding frame. The frame
//! is needed because a replication into an empty recording would begin at the start of the source,
//! not at the snapshot. Readers of the log skip padding.
//!
//! If another member copies the frame, that member misses no log entry. It copies the frame only if
//! its own log ends where the frame begins. Every entry is longer than the frame, so the leader's
//! log must then have padding at that position too.

use archive_client::{ArchiveClient, Recording, RecordingSignal, Request, SourceLocation};
use client::{ExclusivePublication, Handle, OfferError, Pending};
use consensus::RecordingId;
use wire::position::{Position, StreamId};
use wire::uri::{ChannelUri, Media, key};

use super::JoinError;
use crate::log::seed::alias;

/// Length in bytes of a frame without payload.
const PADDING_LENGTH: i64 = 32;

/// A log recording that is being created.
pub(super) struct NewLogRecording {
    channel: ChannelUri,
    stream_id: StreamId,
    /// The position of the snapshot.
    end: Position,
    step: Step,
}

enum Step {
    Publish(Pending<ExclusivePublication>),
    /// Waits until the archive records the publication.
    Record(Option<ExclusivePublication>, Request<i64>),
    /// Appends the frame.
    Append(ExclusivePublication, RecordingId),
    /// The publication is closed, so the recording stops after the frame.
    Closed(RecordingId),
}

impl NewLogRecording {
    /// `original` is the leader's recording of the log, whose parameters the new one needs.
    pub(super) fn begin(
        handle: &Handle,
        cluster_id: i32,
        original: &Recording,
        end: Position,
    ) -> Self {
        let &Recording { initial_term_id, term_length, mtu_length, stream_id, .. } = original;
        let start = Position(end.0 - PADDING_LENGTH);
        let channel = ChannelUri::new(Media::Ipc).with(key::ALIAS, alias(cluster_id));
        let publication = channel
            .clone()
            .with(key::TERM_LENGTH, term_length)
            .with(key::MTU, mtu_length)
            .with(key::SPARSE, true)
            .with(key::INITIAL_TERM_ID, initial_term_id.0)
            .with(key::TERM_ID, start.term_id(term_length.trailing_zeros(), initial_term_id).0)
            .with(key::TERM_OFFSET, start.term_offset(term_length));
        let pending = handle.add_exclusive_publication(&publication.to_string(), stream_id);
        Self { channel, stream_id, end, step: Step::Publish(pending) }
    }

    /// Returns `None` until the padding frame is published. Then returns the id of the recording,
    /// and the position at which the recording will stop.
    pub(super) fn poll(
        &mut self,
        archive: &mut ArchiveClient,
    ) -> Result<Option<(RecordingId, Position)>, JoinError> {
        self.step = match &mut self.step {
            Step::Publish(pending) => {
                let Some(publication) = pending.poll()? else { return Ok(None) };
                let channel =
                    self.channel.clone().with(key::SESSION_ID, publication.session_id().0);
                let (channel, auto_stop) = (channel.to_string(), true);
                let location = SourceLocation::Local;
                let request =
                    archive.start_recording(&channel, self.stream_id, location, auto_stop);
                Step::Record(Some(publication), request)
            }
            Step::Record(publication, request) => {
                archive.take(*request).transpose()?;
                let signal = archive.next_signal_of(request.id());
                let start = signal.filter(|signal| signal.signal == RecordingSignal::Start);
                let Some(start) = start else { return Ok(None) };
                let Some(publication) = publication.take() else { return Ok(None) };
                Step::Append(publication, RecordingId(start.recording_id))
            }
            Step::Append(publication, id) => match publication.try_claim(0) {
                Ok(claim) => {
                    claim.abort();
                    Step::Closed(*id)
                }
                Err(
                    OfferError::BackPressured | OfferError::AdminAction | OfferError::NotConnected,
                ) => return Ok(None),
                Err(error) => return Err(error.into()),
            },
            Step::Closed(id) => return Ok(Some((*id, self.end))),
        };
        Ok(None)
    }
}
