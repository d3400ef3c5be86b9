//! Publishes the start, progress and stop of recordings on the stream of recording events. The
//! archive never waits for subscribers, which may therefore miss events.

use std::collections::BTreeMap;

use client::{AddError, ExclusivePublication, Handle, Pending};
use wire::archive::event::{RecordingProgress, RecordingStarted, RecordingStopped};
use wire::position::StreamId;

use crate::config::EventsConfig;
use crate::control::outbox::encode;
use crate::files::catalog::Recording;

/// Maximum number of attempts to publish the start or stop of a recording.
const ATTEMPTS_MAX: usize = 3;

enum State {
    Off,
    Adding(Pending<ExclusivePublication>),
    On(Box<ExclusivePublication>),
}

pub(crate) struct EventsStream {
    state: State,
    /// Progress that is not published yet, by recording id: start position and latest position.
    progress: BTreeMap<i64, (i64, i64)>,
}

impl EventsStream {
    pub(crate) fn new(config: &EventsConfig, client: &Handle) -> Self {
        let state = if config.enabled {
            let stream_id = StreamId(config.stream_id);
            State::Adding(client.add_exclusive_publication(&config.channel, stream_id))
        } else {
            State::Off
        };
        Self { state, progress: BTreeMap::new() }
    }

    pub(crate) fn on_started(&mut self, recording: &Recording, start_position: i64) {
        self.publish(&encode(&RecordingStarted {
            recording_id: recording.id,
            start_position,
            session_id: recording.session_id,
            stream_id: recording.stream_id,
            channel: recording.original_channel.as_bytes(),
            source_identity: recording.source_identity.as_bytes(),
        }));
    }

    pub(crate) fn on_progress(&mut self, recording_id: i64, start_position: i64, position: i64) {
        if !matches!(self.state, State::Off) {
            self.progress.insert(recording_id, (start_position, position));
        }
    }

    pub(crate) fn on_stopped(&mut self, recording_id: i64, start_position: i64, stop: i64) {
        self.progress.remove(&recording_id);
        let stop_position = stop;
        self.publish(&encode(&RecordingStopped { recording_id, start_position, stop_position }));
    }

    /// Publishes the progress of recordings, once the driver has added the publication. Returns the
    /// amount of work done.
    ///
    /// # Errors
    /// The driver refuses the publication. No events are published then.
    pub(crate) fn do_work(&mut self) -> Result<usize, AddError> {
        Ok(match &mut self.state {
            State::Off => 0,
            State::Adding(pending) => match pending.poll() {
                Ok(None) => 0,
                Ok(Some(publication)) => {
                    self.state = State::On(Box::new(publication));
                    1
                }
                Err(error) => {
                    self.state = State::Off;
                    self.progress.clear();
                    return Err(error);
                }
            },
            State::On(publication) => {
                let mut done = 0;
                // An event that could not be sent is kept for the next call, unless there is no
                // subscriber.
                self.progress.retain(|&recording_id, &mut (start_position, position)| {
                    let event = RecordingProgress { recording_id, start_position, position };
                    let is_sent = publication.offer(&encode(&event)).is_ok();
                    done += usize::from(is_sent);
                    !is_sent && publication.is_connected()
                });
                done
            }
        })
    }

    fn publish(&mut self, bytes: &[u8]) {
        if let State::On(publication) = &mut self.state {
            let _ = (0..ATTEMPTS_MAX).any(|_| publication.offer(bytes).is_ok());
        }
    }
}
