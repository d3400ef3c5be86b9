//! [`ReadAhead`]: keeps commands and timers back until the log has said which of them have failed
//! or were skipped (docs/internals/transactions.md).

use std::collections::VecDeque;

use client::Handle;
use runtime::Nanos;
use wire::cluster::fingerprint::FingerprintMessage;
use wire::cluster::log::Log;
use wire::cluster::rules::Signal;
use wire::position::Position;

use super::failures::Verdict;
use super::{EventOutcome, Host};

/// Beyond this many bytes, the oldest entries are executed without their verdicts.
const BYTES_MAX: usize = 16 << 20;
/// For how long a marker may lack its fingerprint, and the log may stand still.
const PATIENCE: Nanos = Nanos::from_secs(1);

struct Entry {
    length: usize,
    position: Position,
    calls_handler: bool,
}

/// The entries that were read and are not executed. They are copied, because the stream delivers
/// no more while its reader stands still.
#[derive(Default)]
pub(crate) struct ReadAhead {
    is_on: bool,
    entries: VecDeque<Entry>,
    bytes: Vec<u8>,
    /// Where the first entry begins in `bytes`.
    offset: usize,
    /// Up to where the log was read.
    end: Position,
    /// Up to where no verdict is awaited.
    decided: Position,
    /// The first marker after that.
    marker: Option<Position>,
    /// That marker or else the end, and since when.
    waiting: Option<(Position, Nanos)>,
}

impl ReadAhead {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether entries go through this queue.
    #[inline]
    pub(crate) fn takes(&self) -> bool {
        self.is_on || !self.is_empty()
    }

    #[inline]
    pub(crate) const fn switch(&mut self, is_on: bool) {
        self.is_on = is_on;
    }

    /// Whether the first entry is to be executed now.
    #[inline]
    pub(crate) fn has_due(&self) -> bool {
        self.entries.front().is_some_and(|it| {
            let is_full = self.bytes.len() - self.offset > BYTES_MAX;
            !self.is_on || !it.calls_handler || it.position <= self.decided || is_full
        })
    }

    /// Called while no entry is due. Returns when the wait ends; `None` if it has just ended.
    /// Without a log nothing can arrive, so that time does not count.
    pub(crate) fn wait(&mut self, has_log: bool, now: Nanos) -> Option<Nanos> {
        let awaited = self.marker.unwrap_or(self.end);
        self.waiting.take_if(|it| it.0 != awaited || !has_log);
        // The marker after a command may itself take a second.
        let patience = if self.marker.is_some() { PATIENCE } else { PATIENCE + PATIENCE };
        let deadline = self.waiting.get_or_insert((awaited, now)).1 + patience;
        if now >= deadline {
            self.decide(self.end);
        }
        (now < deadline).then_some(deadline)
    }

    const fn decide(&mut self, position: Position) {
        (self.decided, self.marker) = (position, None);
    }

    fn push(&mut self, message: &[u8], position: Position, service_id: i32) -> Option<Verdict> {
        if self.offset >= self.bytes.len() / 2 {
            self.bytes.drain(..std::mem::take(&mut self.offset));
        }
        let event = Log::decode(message).ok().flatten();
        let calls_handler =
            matches!(event, Some(Log::SessionMessageHeader(_) | Log::TimerEvent(_)));
        self.bytes.extend_from_slice(message);
        self.entries.push_back(Entry { length: message.len(), position, calls_handler });
        self.end = position;
        match event {
            Some(Log::TimerEvent(event)) => {
                let Signal::Skipped(at) = Signal::of(event.correlation_id)? else { return None };
                return Some(Verdict::Skipped(at));
            }
            // The module may read on only after a snapshot.
            Some(Log::ClusterActionRequest(_)) => self.decide(position),
            Some(_) => {}
            None => match FingerprintMessage::decode(message).ok()?? {
                FingerprintMessage::Marker(_) => _ = self.marker.get_or_insert(position),
                FingerprintMessage::Fingerprint(it) if it.service_id == service_id => {
                    self.decide(self.decided.max(Position(it.marker_position)));
                }
                FingerprintMessage::Failed(it) if it.service_id == service_id => {
                    return Some(Verdict::Failed(it));
                }
                _ => {}
            },
        }
        None
    }
}

impl Host {
    /// Takes the place of [`Host::on_log`] while the queue [takes](ReadAhead::takes) entries.
    pub(crate) fn read_ahead(&mut self, message: &[u8], position: Position) {
        if let Some(verdict) = self.ahead.push(message, position, self.event.service_id) {
            self.foretell(verdict);
        }
    }

    /// Passes the first entry of the queue to [`Host::on_log`].
    pub(crate) fn execute_next(&mut self, handle: &Handle) -> Result<EventOutcome, String> {
        let Some(entry) = self.ahead.entries.pop_front() else { return Ok(EventOutcome::Continue) };
        let (bytes, offset) = (std::mem::take(&mut self.ahead.bytes), self.ahead.offset);
        let outcome = self.on_log(&bytes[offset..][..entry.length], entry.position, Some(handle));
        // The memory of a replay is not kept for the live log.
        (self.ahead.bytes, self.ahead.offset) =
            if self.ahead.is_empty() { (Vec::new(), 0) } else { (bytes, offset + entry.length) };
        self.on_read_to(self.ahead.end);
        outcome
    }

    /// Up to where the log was read.
    pub(crate) fn read_position(&self) -> Position {
        if self.ahead.is_empty() { self.event.position } else { self.ahead.end }
    }

    /// Padding, or a part of a message, may follow the last event.
    pub(crate) fn on_read_to(&mut self, position: Position) {
        let end =
            if self.ahead.is_empty() { &mut self.event.position } else { &mut self.ahead.end };
        *end = position.max(*end);
    }
}

#[cfg(test)]
mod tests {
    use wire::cluster::feed::encoded;
    use wire::cluster::fingerprint::{Failed, Fingerprint, Marker};
    use wire::cluster::log::TimerEvent;

    use super::*;

    /// A timer at 64, and a marker at 128.
    fn marked() -> ReadAhead {
        let mut ahead = ReadAhead { is_on: true, ..ReadAhead::default() };
        let timer = TimerEvent { leadership_term_id: 0, correlation_id: 1, timestamp: 0 };
        ahead.push(&encoded(&timer), Position(64), 0);
        let marker = Marker::of_format(6);
        ahead.push(&encoded(&marker), Position(128), 0);
        ahead
    }

    #[test]
    fn a_handler_waits_for_the_fingerprint_of_its_own_service() {
        let mut ahead = marked();
        let failed = Failed { marker_position: 128, position: 64, mask: 1, service_id: 0 };
        assert_eq!(ahead.push(&encoded(&failed), Position(224), 0), Some(Verdict::Failed(failed)));
        for (service_id, is_due) in [(1, false), (0, true)] {
            let it = Fingerprint { marker_position: 128, hash: 0, build: 0, service_id, rules: 1 };
            ahead.push(&encoded(&it), Position(320), 0);
            assert_eq!(ahead.has_due(), is_due);
        }
    }

    #[test]
    fn the_wait_ends_after_a_second_with_a_log() {
        let (mut ahead, at) = (marked(), Nanos::from_secs);
        assert_eq!(ahead.wait(true, at(0)), Some(at(1)));
        assert_eq!(ahead.wait(false, at(5)), Some(at(6)));
        assert!(!ahead.has_due() && ahead.wait(true, at(6)).is_none() && ahead.has_due());
    }
}
