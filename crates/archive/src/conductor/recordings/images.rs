//! The recording of an image, from its arrival to the stop position in the catalog.

use client::{Counter, CounterReader, Image, Pending};
use runtime::background::{Background, Job, Outcome};
use runtime::files::SyncKind;
use wire::archive::response::{ArchiveErrorCode, RecordingSignal};
use wire::counters::table::archive as rows;
use wire::time::Now;

use super::{ActiveRecording, RecordingState, RecordingSubscription};
use crate::conductor::Conductor;
use crate::control::outbox::Signal;
use crate::control::refusal::Refusal;
use crate::files::catalog::{CatalogError, NULL_VALUE, Recording};
use crate::files::recovery::{End, Recovered};
use crate::files::segment;
use crate::recorder::RecorderEvent;

/// Maximum number of bytes of the source identity in the key of a position counter. With the other
/// fields, the key then has the maximum length of 112 bytes.
const SOURCE_IDENTITY_MAX: usize = 88;

/// Images that extend recordings, and wait until the history is durable.
pub(crate) struct HistorySync {
    jobs: Box<dyn Background>,
    running_count: usize,
    /// Each image with the id of its subscription.
    images: Vec<(i64, Image)>,
}

impl HistorySync {
    pub(crate) fn new(jobs: Box<dyn Background>) -> Self {
        Self { jobs, running_count: 0, images: Vec::new() }
    }
}

impl Conductor {
    /// Continues with the images that waited for the history. Returns the number of ended syncs.
    pub(crate) fn step_history_sync(&mut self, now: Now) -> usize {
        let (sync, mut failure) = (&mut self.history_sync, None);
        let count = sync.jobs.poll(&mut |_, outcome| {
            if let Outcome::Failed(error) = outcome {
                failure = Some(format!("the history of the archive cannot be synced: {error}"));
            }
        });
        sync.running_count -= count;
        if sync.running_count > 0 && failure.is_none() {
            return count;
        }
        for (id, image) in std::mem::take(&mut sync.images) {
            let Some(subscription) = self.subscriptions.get(&id) else { continue };
            let (session_id, correlation_id) =
                (subscription.control_session_id, subscription.correlation_id);
            let result = match &failure {
                Some(text) => Err(Refusal::generic(text.clone())),
                None => self.on_image(id, image, now),
            };
            if let Err(refusal) = result {
                self.refuse(session_id, correlation_id, &refusal);
            }
        }
        count
    }

    pub(crate) fn check_inactive(&self, recording_id: i64) -> Result<(), Refusal> {
        if self.active_recordings.contains_key(&recording_id) {
            let text = format!("recording {recording_id} is active");
            return Err(Refusal::new(ArchiveErrorCode::ActiveRecording, text));
        }
        Ok(())
    }

    pub(super) fn abort_recording(&mut self, recording_id: i64) {
        if let Some(active) = self.active_recordings.get_mut(&recording_id) {
            active.is_aborted = true;
        }
        self.recorder.abort(recording_id);
    }

    /// The recorded position of an active recording: the value of its position counter, or the join
    /// position until the recorder has started.
    pub(crate) fn recorded_position(&self, recording_id: i64) -> Option<i64> {
        self.active_recordings.get(&recording_id).map(|active| match &active.state {
            RecordingState::Starting { .. } => active.join_position,
            RecordingState::Recording { position } => position.get(),
        })
    }

    /// The position counter of an active recording, once the recorder has started.
    pub(crate) fn position_counter(&self, recording_id: i64) -> Option<CounterReader> {
        match &self.active_recordings.get(&recording_id)?.state {
            RecordingState::Starting { .. } => None,
            RecordingState::Recording { position } => Some(position.clone()),
        }
    }

    pub(super) fn on_image(
        &mut self,
        subscription_id: i64,
        image: Image,
        now: Now,
    ) -> Result<(), Refusal> {
        let Some(subscription) = self.subscriptions.get(&subscription_id) else { return Ok(()) };
        let (control_session_id, correlation_id) =
            (subscription.control_session_id, subscription.correlation_id);
        let recording_to_extend = subscription.recording_to_extend;
        let recording_id = match recording_to_extend {
            None => {
                let recording = self.new_recording(subscription, &image, now);
                self.add_recording(recording)?
            }
            Some(recording_id) => {
                if let Err(refusal) = self.check_extension(recording_id, &image) {
                    if subscription.is_auto_stop {
                        self.end_subscription(subscription_id);
                    }
                    return Err(refusal);
                }
                // The checksum of a recorded frame replaces the session id in its header. A frame
                // that was recorded without a checksum still has the session id there. To recognise
                // such frames, readers need the session ids of all earlier images, so the history
                // keeps them.
                let recording = self.recording(recording_id)?;
                if recording.start_position < recording.stop_position {
                    let session_id = recording.session_id;
                    let sync = &mut self.history_sync;
                    if let Some(file) =
                        self.history.store_last_session_id(recording_id, session_id)?
                    {
                        let (files, directories) = (vec![file], Vec::new());
                        sync.jobs.submit(Job::Sync { files, sync: SyncKind::Data, directories });
                        sync.running_count += 1;
                    }
                    if sync.running_count > 0 {
                        sync.images.push((subscription_id, image));
                        return Ok(());
                    }
                }
                self.check_tail(recording_id)?;
                self.catalog.update(recording_id, |recording| {
                    recording.control_session_id = control_session_id;
                    recording.correlation_id = correlation_id;
                    recording.session_id = image.session_id().0;
                    recording.stop_timestamp = NULL_VALUE;
                    recording.stop_position = NULL_VALUE;
                })?;
                recording_id
            }
        };
        self.history.on_image(recording_id, self.store.checksum);
        let counter = self.add_position_counter(recording_id, &image)?;
        let active = ActiveRecording {
            subscription_id,
            control_session_id,
            correlation_id,
            join_position: image.join_position().0,
            is_extension: recording_to_extend.is_some(),
            is_aborted: false,
            state: RecordingState::Starting {
                counter,
                image,
                barrier: self.catalog_sync.barrier(&mut self.catalog),
            },
        };
        self.active_recordings.insert(recording_id, active);
        Ok(())
    }

    /// Removes old frames beyond the stop position before the first extension since the start. A
    /// crash may have interrupted a truncation. After the next crash, such frames would be taken
    /// for frames behind a hole.
    fn check_tail(&mut self, recording_id: i64) -> Result<(), Refusal> {
        if self.unchecked_tails.contains(&recording_id) {
            let (files, directory) = (&*self.store.files, &*self.store.directory);
            let recording = self.recording(recording_id)?;
            let (stop_position, end) = (recording.stop_position, End::Empty);
            let segments = segment::list(files, directory, recording_id)?;
            let bases = segments.iter().rev().filter(|it| !it.is_deleted).map(|it| it.base);
            let beyond = bases.filter(|base| *base > stop_position).collect();
            Recovered { stop_position, end, beyond }.apply(files, directory, recording)?;
            self.unchecked_tails.remove(&recording_id);
        }
        Ok(())
    }

    /// Adds a new recording to the catalog, and returns its id.
    pub(crate) fn add_recording(&mut self, recording: Recording) -> Result<i64, CatalogError> {
        let recording_id = self.catalog.add(recording)?;
        self.unwritten.add(recording_id);
        Ok(recording_id)
    }

    fn new_recording(
        &self,
        subscription: &RecordingSubscription,
        image: &Image,
        now: Now,
    ) -> Recording {
        let term_buffer_length = image.term_length();
        Recording {
            start_timestamp: now.epoch_millis(),
            stop_timestamp: NULL_VALUE,
            start_position: image.join_position().0,
            stop_position: NULL_VALUE,
            initial_term_id: image.initial_term_id().0,
            segment_file_length: self.config.storage.segment_file_length.max(term_buffer_length),
            term_buffer_length,
            mtu_length: image.mtu_length(),
            session_id: image.session_id().0,
            stream_id: subscription.stream_id,
            stripped_channel: subscription.stripped_channel.clone(),
            original_channel: subscription.original_channel.clone(),
            source_identity: image.source_identity().to_string(),
            ..Recording::default()
        }
    }

    fn check_extension(&self, recording_id: i64, image: &Image) -> Result<(), Refusal> {
        self.check_inactive(recording_id)?;
        self.check_no_truncation(recording_id)?;
        let recording = self.recording(recording_id)?;
        Self::check_end_is_known(recording)?;
        let properties = [
            ("join position", image.join_position().0, recording.stop_position),
            ("initial term", image.initial_term_id().0.into(), recording.initial_term_id.into()),
            ("term length", image.term_length().into(), recording.term_buffer_length.into()),
            ("mtu", image.mtu_length().into(), recording.mtu_length.into()),
        ];
        match properties.iter().find(|(_, actual, expected)| actual != expected) {
            None => Ok(()),
            Some((name, actual, expected)) => {
                let text = format!(
                    "cannot extend recording {recording_id}: {name} is {actual}, expected \
                     {expected}"
                );
                Err(Refusal::new(ArchiveErrorCode::InvalidExtension, text))
            }
        }
    }

    fn add_position_counter(
        &self,
        recording_id: i64,
        image: &Image,
    ) -> Result<Pending<Counter>, Refusal> {
        let recording = self.recording(recording_id)?;
        let source = image.source_identity();
        let source = source.get(..source.len().min(SOURCE_IDENTITY_MAX)).unwrap_or("");
        let mut key = recording_id.to_le_bytes().to_vec();
        key.extend_from_slice(&image.session_id().0.to_le_bytes());
        key.extend_from_slice(&(source.len() as i32).to_le_bytes());
        key.extend_from_slice(source.as_bytes());
        key.extend_from_slice(&self.archive_id.to_le_bytes());
        let channel = &recording.stripped_channel;
        let (session_id, stream_id) = (image.session_id().0, recording.stream_id);
        let label = format!("rec-pos: {recording_id} {session_id} {stream_id} {channel}");
        let label = self.counter_label(&label);
        Ok(self.client.add_counter(rows::RECORDING_POSITION.type_id, &key, label.as_str()))
    }

    /// Starts a recording once its counter exists. If syncs are enabled, its catalog entry must be
    /// synced first.
    pub(super) fn step_start(&mut self, recording_id: i64, now: Now) -> usize {
        let completed = self.catalog_sync.completed();
        let Some(active) = self.active_recordings.get_mut(&recording_id) else { return 0 };
        let RecordingState::Starting { counter, barrier, .. } = &mut active.state else { return 0 };
        if *barrier > completed {
            return 0;
        }
        let counter = match counter.poll() {
            Ok(None) => return 0,
            Ok(Some(counter)) => counter,
            Err(error) => {
                let position = active.join_position;
                self.on_stopped(recording_id, position, Some(error.into()), now);
                return 1;
            }
        };
        self.begin_recording(recording_id, counter, now);
        1
    }

    fn begin_recording(&mut self, recording_id: i64, mut counter: Counter, now: Now) {
        let Some(mut active) = self.active_recordings.remove(&recording_id) else { return };
        let RecordingState::Starting { image, .. } = active.state else { return };
        let rate_limiter =
            self.subscriptions.get(&active.subscription_id).and_then(|it| it.rate_limiter);
        let position = active.join_position;
        counter.set(position);
        let reader = self.client.counters().reader(counter.id());
        let recording = self.catalog.get(recording_id).cloned();
        let (Ok(position_reader), Some(recording)) = (reader, recording) else { return };
        let signal =
            if active.is_extension { RecordingSignal::Extend } else { RecordingSignal::Start };
        let signal = Signal {
            correlation_id: active.correlation_id,
            recording_id,
            subscription_id: active.subscription_id,
            position,
            signal,
        };
        let (control_session_id, is_aborted) = (active.control_session_id, active.is_aborted);
        active.state = RecordingState::Recording { position: position_reader };
        self.active_recordings.insert(recording_id, active);
        self.signal(control_session_id, &signal);
        self.events.on_started(&recording, position);
        // Whether the recording has never had a file, so that there are no old segments to remove.
        let is_unwritten = self.unwritten.take(recording_id);
        if let Err(error) =
            self.recorder.start(&recording, is_unwritten, image, counter, rate_limiter)
        {
            self.on_stopped(recording_id, position, Some(Refusal::from(error)), now);
        } else if is_aborted {
            self.recorder.abort(recording_id);
        }
    }

    pub(crate) fn handle_recorder_events(&mut self, now: Now) -> usize {
        let mut events = std::mem::take(&mut self.recorder_events);
        self.recorder.take_events(&mut events);
        let count = events.len();
        for event in events.drain(..) {
            match event {
                RecorderEvent::Progress { recording_id, position } => {
                    let active = self.active_recordings.get(&recording_id);
                    if let Some(start) = active.map(|active| active.join_position) {
                        self.events.on_progress(recording_id, start, position);
                    }
                }
                RecorderEvent::Stopped { recording_id, position, failure, counter } => {
                    self.on_stopped(recording_id, position, failure, now);
                    // The counter is closed last, so that readers can still see the final position.
                    drop(counter);
                }
            }
        }
        self.recorder_events = events;
        count
    }

    /// The archive's directory and its free space, to append to messages about disk errors.
    pub(crate) fn describe_disk(&self) -> String {
        let directory = self.store.directory.display();
        match self.usable_space() {
            Ok(free) => format!(", in {directory}, where {} KiB are free", free >> 10),
            Err(error) => format!(", in {directory}, whose free space is unknown: {error}"),
        }
    }

    fn on_stopped(&mut self, recording_id: i64, position: i64, failure: Option<Refusal>, now: Now) {
        let Some(active) = self.active_recordings.remove(&recording_id) else { return };
        self.write_stop(recording_id, position, now);
        self.replayer.on_recording_stopped(recording_id, position);
        if let Some(mut refusal) = failure {
            refusal.message.push_str(&self.describe_disk());
            self.log_error(&refusal.message, now);
            self.refuse(active.control_session_id, active.correlation_id, &refusal);
        }
        let signal = Signal {
            correlation_id: active.correlation_id,
            recording_id,
            subscription_id: active.subscription_id,
            position,
            signal: RecordingSignal::Stop,
        };
        self.signal(active.control_session_id, &signal);
        self.events.on_stopped(recording_id, active.join_position, position);
        let subscription = self.subscriptions.get(&active.subscription_id);
        if subscription.is_some_and(|subscription| subscription.is_auto_stop) {
            self.end_subscription(active.subscription_id);
        }
        self.end_unused_subscription(active.subscription_id);
    }

    /// Called when the archive closes. Writes the recorded position of each active recording into
    /// the catalog as its stop position.
    pub(crate) fn end_recordings(&mut self, now: Now) {
        let active: Vec<i64> = self.active_recordings.keys().copied().collect();
        for recording_id in active {
            let position = self.recorded_position(recording_id);
            let ended = self.catalog.update(recording_id, |recording| {
                recording.stop_position = position.unwrap_or(recording.start_position);
                recording.stop_timestamp = now.epoch_millis();
            });
            if let Err(error) = ended {
                self.log_error(&error.to_string(), now);
            }
        }
    }
}
