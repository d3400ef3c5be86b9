//! The counters of a persistent subscription, with the types and labels of Aeron.

use client::{Counter, CounterTypeId, Handle, Pending};
use wire::counters::LABEL_LENGTH_MAX;

use super::NOT_JOINED;

/// A counter that the driver is adding, or has added. If the driver refuses it, the subscription
/// works without it.
pub(super) struct OptionalCounter {
    value: i64,
    pending: Option<Pending<Counter>>,
    counter: Option<Counter>,
}

pub(super) struct Counters {
    pub(super) state: OptionalCounter,
    /// Position of the live stream minus that of the replay, when the live stream was joined;
    /// [`NOT_JOINED`] before.
    pub(super) join_difference: OptionalCounter,
    pub(super) live_left: OptionalCounter,
    pub(super) live_joined: OptionalCounter,
}

impl OptionalCounter {
    fn new(handle: &Handle, type_id: i32, name: &str, streams: &str, value: i64) -> Self {
        let mut label = format!("{name}: {streams}");
        // Shortens a label that is too long, without splitting a character.
        let end = (0..=LABEL_LENGTH_MAX).rev().find(|&at| label.is_char_boundary(at));
        label.truncate(end.unwrap_or(0));
        let pending = handle.add_counter(CounterTypeId(type_id), &[], &label);
        Self { value, pending: Some(pending), counter: None }
    }

    pub(super) const fn get(&self) -> i64 {
        self.value
    }

    pub(super) fn set(&mut self, value: i64) {
        if self.value != value {
            self.value = value;
            if let Some(counter) = &mut self.counter {
                counter.set(value);
            }
        }
    }

    pub(super) fn increment(&mut self) {
        self.set(self.value + 1);
    }

    fn poll(&mut self) {
        let Some(pending) = &mut self.pending else { return };
        match pending.poll() {
            Ok(None) => return,
            Ok(Some(mut counter)) => {
                counter.set(self.value);
                self.counter = Some(counter);
            }
            Err(_) => {}
        }
        self.pending = None;
    }
}

impl Counters {
    /// Adds the counters. `streams` describes the replay and the live stream.
    pub(super) fn new(handle: &Handle, streams: &str) -> Self {
        let add = |type_id, name: &str, value| {
            let name = format!("Persistent Subscription {name}");
            OptionalCounter::new(handle, type_id, &name, streams, value)
        };
        Self {
            state: add(114, "State", 0),
            join_difference: add(115, "Join Difference", NOT_JOINED),
            live_left: add(116, "Live Left Count", 0),
            live_joined: add(117, "Live Joined Count", 0),
        }
    }

    /// Takes the counters that the driver has added since the last call.
    pub(super) fn poll(&mut self) {
        let Self { state, join_difference, live_left, live_joined } = self;
        for counter in [state, join_difference, live_left, live_joined] {
            counter.poll();
        }
    }
}
