//! The replayer: reads recorded frames from segment files and publishes them again.
//!
//! Input: [`Replayer::add`], which the conductor calls after it has checked a request. Output:
//! publications, and [`ReplayEvent`]s. Files may be corrupt, so each frame header is checked
//! against its position.

pub(crate) mod reader;
mod session;
mod stalls;

use client::Handle;
use runtime::agent::Work;
use runtime::identity::{Identity, is_confined_to};
use wire::time::{Nanos, Now};

use crate::control::refusal::Refusal;
use crate::counters::IoTotals;
use crate::recorder::writer::Store;

pub(crate) use session::{Bound, RecordedEnd, Replay, ReplayRequest};
use stalls::Stalls;

/// Events for the conductor. It reports all of them except `Ended` to the client.
pub(crate) enum ReplayEvent {
    /// The replay has its publication.
    Started { control_session_id: i64, correlation_id: i64, replay_session_id: i64 },
    /// The replay cannot begin, or has failed before its end.
    Failed { recording_id: i64, control_session_id: i64, correlation_id: i64, refusal: Refusal },
    /// The replay has ended, was stopped or has failed. `replay_session_id` is `None` if it never
    /// started.
    Ended { recording_id: i64, replay_session_id: Option<i64>, position: i64 },
}

pub(crate) struct Replayer {
    store: Store,
    replays: Vec<Replay>,
    /// Number of replays begun so far. It is a part of their ids, to make these unique.
    sequence: i64,
    events: Vec<ReplayEvent>,
    read: IoTotals,
    /// `None` if purges wait for replays without a limit.
    stalls: Option<Stalls>,
}

impl Replayer {
    pub(crate) fn new(store: &Store, ends_stalled_replays: bool) -> Self {
        let (replays, events, read) = (Vec::new(), Vec::new(), IoTotals::default());
        let stalls = ends_stalled_replays.then(Stalls::default);
        Self { store: store.clone(), replays, sequence: 0, events, read, stalls }
    }

    /// Number of bytes read so far, and the time that this took.
    pub(crate) const fn read(&self) -> IoTotals {
        self.read
    }

    /// Number of active replays.
    pub(crate) fn count(&self) -> usize {
        self.replays.len()
    }

    pub(crate) fn is_replaying(&self, recording_id: i64) -> bool {
        self.replays.iter().any(|replay| replay.recording_id() == recording_id)
    }

    /// The lowest position that replays of a recording still have to read; `None` if there is no
    /// replay.
    pub(crate) fn lowest_position(&self, recording_id: i64) -> Option<i64> {
        let replays = self.replays.iter().filter(|it| it.recording_id() == recording_id);
        replays.map(Replay::position).min()
    }

    /// Begins a replay. The replay fails if its publication has no subscriber by `deadline`.
    pub(crate) fn add(&mut self, request: ReplayRequest, client: &Handle, deadline: Nanos) {
        self.sequence += 1;
        self.replays.push(Replay::new(request, self.sequence, client, deadline));
    }

    /// Stops the replay with this id, if there is one.
    /// With an `owner`, stops only a replay that goes to this key.
    pub(crate) fn stop(&mut self, replay_session_id: i64, owner: Option<&Identity>) {
        self.stop_where(|replay| {
            replay.replay_session_id() == Some(replay_session_id)
                && (owner.is_none() || is_confined_to(replay.channel(), owner))
        });
    }

    /// Stops the replays of a recording; with `None`, those of all recordings.
    pub(crate) fn stop_all(&mut self, recording_id: Option<i64>) {
        self.stop_where(|replay| recording_id.is_none_or(|id| replay.recording_id() == id));
    }

    /// Called for each request to purge a recording before `position`. Ends the replays that have
    /// held up such requests for too long: see [`stalls`].
    pub(crate) fn end_stalled(&mut self, recording_id: i64, position: i64, now: Nanos) {
        let Some(stalls) = &mut self.stalls else { return };
        let replays = self.replays.iter().filter(|it| it.recording_id() == recording_id);
        let obstacles: Vec<_> =
            replays.filter(|it| it.position() < position).filter_map(Replay::obstacle).collect();
        let stalled = stalls.find(&obstacles, now);
        let text = "the replay was ended, because it made too little progress and held up a purge";
        for replay in self.replays.iter().filter(|it| stalled.contains(&it.sequence())) {
            replay.fail(Refusal::generic(text), &mut self.events);
        }
        self.stop_where(|replay| stalled.contains(&replay.sequence()));
    }

    fn stop_where(&mut self, is_selected: impl Fn(&Replay) -> bool) {
        let mut index = 0;
        while let Some(replay) = self.replays.get(index) {
            if is_selected(replay) {
                let replay = self.replays.swap_remove(index);
                self.events.push(replay.end_event());
                replay.revoke();
            } else {
                index += 1;
            }
        }
    }

    /// Called when a recording has stopped at `position`. Replays of the recording end there too,
    /// unless they end earlier.
    pub(crate) fn on_recording_stopped(&mut self, recording_id: i64, position: i64) {
        let replays = self.replays.iter_mut();
        replays
            .filter(|it| it.recording_id() == recording_id)
            .for_each(|it| it.on_stopped(position));
    }

    /// Runs one cycle, in which each replay publishes at most one block.
    pub(crate) fn do_work(&mut self, client: &Handle, now: Now) -> Work {
        let mut work = Work::NONE;
        let mut index = 0;
        while let Some(replay) = self.replays.get_mut(index) {
            let (done, has_ended) = replay.do_work(&self.store, client, now, &mut self.events);
            self.read.merge(replay.take_read());
            work = work.and(Work::done(done).due(replay.next_deadline()));
            if has_ended {
                let replay = self.replays.swap_remove(index);
                self.events.push(replay.end_event());
            } else {
                index += 1;
            }
        }
        work
    }

    /// Moves the events since the last call into `into`.
    pub(crate) fn take_events(&mut self, into: &mut Vec<ReplayEvent>) {
        into.append(&mut self.events);
    }
}
