//! Decides whether a publication may sleep: see [`crate::sender::sleepers`].

use memory::counters::CounterReader;
use memory::log::elastic::Sleep;
use runtime::Nanos;

use super::SenderPublication;

impl SenderPublication {
    /// Whether the publication needs only a rare heartbeat until a publisher wakes it.
    pub(crate) fn is_silent(&self, now: Nanos) -> bool {
        self.settings.may_sleep
            && self.heartbeats.is_silent(now)
            && !self.is_setup_elicited
            && self.retransmits.next_deadline() == Nanos::MAX
            && self.shared.end_position() == i64::MAX
    }

    /// Asks the next publisher to ring the returned bell; `None` if the publication has to stay
    /// awake.
    pub(crate) fn fall_asleep(&self, now: Nanos) -> Option<(Sleep, CounterReader)> {
        let pages = self.pages.as_ref().filter(|_| self.is_silent(now))?;
        let sleep = pages.state.fall_asleep()?;
        let is_sent = self.shared.log.producer_position().0 == self.counters.position.get();
        is_sent.then(|| (sleep, pages.bell.clone()))
    }

    /// Ends the quiet, so that the receiver soon learns of the end of the stream.
    pub(crate) fn end_quiet(&mut self, now: Nanos) {
        self.idle = None;
        self.heartbeats.set_quiet(false, now);
    }
}
