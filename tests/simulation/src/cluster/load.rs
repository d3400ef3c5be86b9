//! The messages that a client submits, whichever library sends them.

use cluster_client::{ExactlyOnce, SubmitError};
use runtime::random::Rng;
use runtime::{Nanos, Now, Work};

use super::clients::AnswerTo;
use super::contents::LONGEST_MESSAGE;
use super::idempotency::KeyedRequest;
use super::oracle::{Oracle, Phase};

/// Maximum number of unanswered messages of a client with a fixed window.
pub(super) const WINDOW: usize = 16;
/// In a burst, a client sends at this multiple of its rate.
const BURST_FACTOR: u64 = 50;

/// Sends numbered messages.
pub(super) trait Commands {
    /// The number that the answer will have; `None` while the window is full.
    fn submit(&mut self, message: &[u8]) -> Option<i64>;
    fn knows_limit(&self) -> bool;
    fn refuses_as_too_long(&mut self, message: &[u8]) -> bool;
}

impl Commands for ExactlyOnce {
    fn submit(&mut self, message: &[u8]) -> Option<i64> {
        Self::submit(self, message).ok()
    }

    fn knows_limit(&self) -> bool {
        self.longest_message().is_some()
    }

    fn refuses_as_too_long(&mut self, message: &[u8]) -> bool {
        matches!(self.try_submit(message), Err(SubmitError::MessageTooLong { .. }))
    }
}

pub(super) struct Load {
    /// Identifier of the client in the oracle.
    pub(super) process: i64,
    /// How often the client submits messages on average, per second.
    rate: u64,
    /// Number of the next message, counted from 1.
    next_number: i64,
    /// How many messages have their answer. One that was lost and asked for again comes late.
    answered: i64,
    /// When the next messages are submitted.
    next_submit: Nanos,
    /// Number of the first message that was submitted after faults had ended. The cluster counts as
    /// healed when enough of these fresh messages are answered.
    first_fresh_number: Option<i64>,
}

impl Load {
    pub(super) fn new(process: i64, rate: u64, now: Now) -> Self {
        Self {
            process,
            rate,
            next_number: 1,
            answered: 0,
            next_submit: now.mono,
            first_fresh_number: None,
        }
    }

    pub(super) fn on_answer(&mut self, number: i64, payload: &[u8], oracle: &mut Oracle) {
        match oracle.clients.identify_answer((self.process, number)) {
            AnswerTo::Message(number) => {
                self.answered += 1;
                let is_fresh = self.first_fresh_number.is_some_and(|from| number >= from);
                oracle.on_answered(self.process, number, is_fresh, payload);
            }
            AnswerTo::Keyed(request) => oracle.on_keyed_answered(request, payload),
            AnswerTo::Nothing => oracle.fail(format!("I-49: two answers to {number}")),
        }
    }

    /// Submits the messages that are due, and sometimes a message above the length limit.
    pub(super) fn submit(
        &mut self,
        commands: &mut impl Commands,
        oracle: &mut Oracle,
        rng: &mut Rng,
        now: Now,
    ) -> Work {
        if oracle.phase == Phase::Draining {
            return Work::NONE;
        }
        if oracle.phase == Phase::Recovery {
            self.first_fresh_number.get_or_insert(self.next_number);
        }
        let mut done = 0;
        let is_oversized_message_due =
            oracle.now < oracle.contents.oversized_messages_until && rng.chance(0.02);
        // The limit is known once the first session is open.
        if is_oversized_message_due && commands.knows_limit() {
            // Too long even for a log with term buffers of 128 KiB, which a member may get when the
            // test changes its options.
            let message = vec![7; 2 * LONGEST_MESSAGE + 100 + rng.below(20_000) as usize];
            // The client must refuse a message above the limit.
            if !commands.refuses_as_too_long(&message) {
                let length = message.len();
                oracle.fail(format!(
                    "client {}: {length} bytes were not refused as too long",
                    self.process
                ));
            }
        }
        while now.mono >= self.next_submit {
            let factor = if oracle.now < oracle.clients.burst_until { BURST_FACTOR } else { 1 };
            let mean = 1_000_000 / (self.rate * factor);
            let pause = rng.below(2 * mean + 1).cast_signed();
            self.next_submit = now.mono + Nanos::from_micros(pause);
            let backlog = self.next_number - 1 - self.answered;
            if oracle.clients.backlog_max.is_some_and(|max| backlog >= max) {
                continue;
            }
            if oracle.keyed.is_some() && rng.chance(0.25) {
                let request = KeyedRequest::draw(oracle, rng);
                if let Some(number) = commands.submit(&request.encode()) {
                    oracle.clients.on_keyed_submitted((self.process, number), request);
                    done += 1;
                }
            }
            // Mostly one message, sometimes up to 12 at once.
            for _ in 0..if rng.chance(0.1) { 1 + rng.below(12) } else { 1 } {
                let number = self.next_number;
                let content = oracle.next_content((self.process, number));
                // Fails while the window is full. The next message then gets the same number.
                if commands.submit(&content).is_some() {
                    oracle.on_submitted(self.process, number);
                    // The MTU is 1,408 bytes, so these messages take several fragments.
                    oracle.totals.fragmented += u64::from(content.len() > 1_408);
                    self.next_number += 1;
                    done += 1;
                }
            }
        }
        Work::done(done).due(self.next_submit)
    }
}
