//! [`RecordingPosition`]: reads how far an archive has recorded a stream, without a request.

use client::{CounterId, CounterReader, Handle};
use wire::counters::table::archive::RECORDING_POSITION;
use wire::position::{Position, SessionId};

/// The counter of an active recording. The archive must use the same driver as the caller.
///
/// ```
/// use client::{ExclusivePublication, Handle};
/// use coracle_archive_client::RecordingPosition;
///
/// fn is_recorded(orders: &ExclusivePublication, handle: &Handle) -> bool {
///     let counter = RecordingPosition::of_session(handle, orders.session_id(), None);
///     counter.and_then(|it| it.get(handle)).is_some_and(|it| it >= orders.position())
/// }
/// ```
///
/// To find the counter, `of_session` and `of_recording` search the counters of the driver. So keep
/// the value that they return, instead of calling them for each read.
pub struct RecordingPosition {
    recording_id: i64,
    reader: CounterReader,
    registration_id: i64,
}

impl RecordingPosition {
    /// Finds the recording of the publication with this session id; `None` while there is no active
    /// one. `archive_id` selects the archive if several use the driver.
    #[must_use]
    pub fn of_session(
        handle: &Handle,
        session_id: SessionId,
        archive_id: Option<i64>,
    ) -> Option<Self> {
        Self::find(handle, archive_id, |key| key.session_id == session_id)
    }

    /// Like [`RecordingPosition::of_session`], for the recording with this id.
    #[must_use]
    pub fn of_recording(
        handle: &Handle,
        recording_id: i64,
        archive_id: Option<i64>,
    ) -> Option<Self> {
        Self::find(handle, archive_id, |key| key.recording_id == recording_id)
    }

    pub(crate) fn find(
        handle: &Handle,
        archive_id: Option<i64>,
        is_wanted: impl Fn(&Key) -> bool,
    ) -> Option<Self> {
        let counters = handle.counters();
        counters.records().filter(|record| record.type_id == RECORDING_POSITION.type_id).find_map(
            |record| {
                let key = Key::decode(&record.key).filter(&is_wanted)?;
                if archive_id.is_some() && key.archive_id != archive_id {
                    return None;
                }
                let (reader, registration_id) =
                    (counters.reader(record.id).ok()?, record.registration_id);
                Some(Self { recording_id: key.recording_id, reader, registration_id })
            },
        )
    }

    /// Id of the recording.
    #[must_use]
    pub const fn recording_id(&self) -> i64 {
        self.recording_id
    }

    /// Id of the counter, for example for
    /// [`ReplayParameters::bounding_counter`](crate::ReplayParameters::bounding_counter).
    #[must_use]
    pub fn counter_id(&self) -> CounterId {
        self.reader.id()
    }

    /// The position up to which the stream is recorded. `None` once the recording has stopped,
    /// because the archive then frees the counter.
    #[must_use]
    pub fn get(&self, handle: &Handle) -> Option<Position> {
        let position = Position(self.reader.get());
        let is_active = handle.counters().is_registered(self.reader.id(), self.registration_id);
        is_active.then_some(position)
    }
}

/// The key of the counter: recording id `i64`, session id `i32`, the length `i32` and the bytes of
/// the source identity, archive id `i64`.
pub(crate) struct Key {
    pub(crate) recording_id: i64,
    pub(crate) session_id: SessionId,
    /// `None` if the key ends before this field.
    archive_id: Option<i64>,
}

impl Key {
    fn decode(key: &[u8]) -> Option<Self> {
        let (&recording_id, rest) = key.split_first_chunk()?;
        let (&session_id, rest) = rest.split_first_chunk()?;
        let (&source_length, rest) = rest.split_first_chunk()?;
        let source_length = usize::try_from(i32::from_le_bytes(source_length)).ok()?;
        let archive_id = rest.get(source_length..).and_then(<[u8]>::first_chunk);
        Some(Self {
            recording_id: i64::from_le_bytes(recording_id),
            session_id: SessionId(i32::from_le_bytes(session_id)),
            archive_id: archive_id.copied().map(i64::from_le_bytes),
        })
    }
}
