//! The subscribers of one log, whose positions limit the publisher or the sender.

use memory::counters::CounterReader;
use runtime::Nanos;

use super::untethered::{UntetheredAction, UntetheredPhase, UntetheredTimeouts};
use crate::shared::valid_position;

/// One subscriber of a publication or an image. The stream waits for attached subscribers. An
/// untethered subscriber is detached during its resting phase (see `untethered.rs`).
pub(crate) struct Subscriber {
    /// Registration id of its subscription.
    pub(crate) subscription: i64,
    /// Written by the client.
    pub(crate) position: CounterReader,
    /// `None` for a tethered subscriber.
    pub(crate) untethered: Option<Untethered>,
}

/// State of an untethered subscriber.
pub(crate) struct Untethered {
    pub(crate) phase: UntetheredPhase,
    pub(crate) rejoins: bool,
    pub(crate) timeouts: UntetheredTimeouts,
}

impl Subscriber {
    /// Whether the subscriber is attached, so that its position limits the stream.
    pub(crate) fn is_attached(&self) -> bool {
        self.untethered.as_ref().is_none_or(|untethered| untethered.phase.is_attached())
    }
}

/// The subscribers of one log.
#[derive(Default)]
pub(crate) struct Subscribers {
    list: Vec<Subscriber>,
    has_had_untethered: bool,
}

impl Subscribers {
    pub(crate) fn add(&mut self, subscriber: Subscriber) {
        self.has_had_untethered |= subscriber.untethered.is_some();
        self.list.push(subscriber);
    }

    /// Whether an untethered subscriber was ever added. Its client may still read the log after the
    /// subscriber was detached or removed.
    pub(crate) const fn has_had_untethered(&self) -> bool {
        self.has_had_untethered
    }

    /// Removes a subscriber; the caller frees its counter.
    pub(crate) fn remove(&mut self, subscription: i64) -> Option<Subscriber> {
        let index =
            self.list.iter().position(|subscriber| subscriber.subscription == subscription)?;
        Some(self.list.remove(index))
    }

    pub(crate) fn take_all(&mut self) -> Vec<Subscriber> {
        std::mem::take(&mut self.list)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(crate) fn has(&self, subscription: i64) -> bool {
        self.list.iter().any(|subscriber| subscriber.subscription == subscription)
    }

    pub(crate) fn get(&self, subscription: i64) -> Option<&Subscriber> {
        self.list.iter().find(|subscriber| subscriber.subscription == subscription)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Subscriber> {
        self.list.iter()
    }

    /// Positions of the attached subscribers, limited to `ceiling`.
    fn positions(&self, ceiling: i64) -> impl Iterator<Item = i64> {
        let position =
            move |subscriber: &Subscriber| valid_position(subscriber.position.get(), ceiling);
        self.list.iter().filter(|subscriber| subscriber.is_attached()).map(position)
    }

    /// Whether any subscriber is attached.
    pub(crate) fn has_attached(&self) -> bool {
        self.list.iter().any(Subscriber::is_attached)
    }

    /// Positions of the slowest and the furthest attached subscriber, limited to `ceiling`. `None`
    /// if no subscriber is attached.
    pub(crate) fn bounds(&self, ceiling: i64) -> Option<(i64, i64)> {
        self.positions(ceiling).fold(None, |bounds, position| match bounds {
            None => Some((position, position)),
            Some((low, high)) => Some((position.min(low), position.max(high))),
        })
    }

    /// Advances the phases of the untethered subscribers. Those at or below the position `limit`
    /// are too far behind. Calls `on_action` with each subscription for which the conductor has to
    /// do something.
    pub(crate) fn on_timer(
        &mut self,
        limit: i64,
        now: Nanos,
        mut on_action: impl FnMut(i64, UntetheredAction),
    ) {
        for subscriber in &mut self.list {
            let Some(untethered) = &mut subscriber.untethered else { continue };
            let is_within_window = subscriber.position.get() > limit;
            let action = untethered.phase.on_timer(
                is_within_window,
                untethered.rejoins,
                &untethered.timeouts,
                now,
            );
            if action != UntetheredAction::None {
                on_action(subscriber.subscription, action);
            }
        }
    }
}
