//! The queue of messages for one client.
//!
//! If syncs of the catalog are enabled, a message that reports a change is sent only after the
//! change is synced. The `barrier` of the message is the number of this sync (see `catalog_sync`).
//! A message with barrier 0 waits only for the messages before it. The queue has a limit: a client
//! that does not read its messages is disconnected.

use std::collections::VecDeque;

use wire::archive::response::{ControlResponse, ControlResponseCode, RecordingSignalEvent};
use wire::archive::{CONTROL_PROTOCOL_VERSION, response::RecordingSignal};
use wire::message::Message;

use crate::control::refusal::Refusal;

/// Maximum number of queued messages.
const CAPACITY: usize = 4_096;

pub(crate) struct Outgoing {
    pub(crate) bytes: Vec<u8>,
    /// Number of the sync that has to complete before the message is sent; 0 for none.
    pub(crate) barrier: u64,
}

#[derive(Default)]
pub(crate) struct Outbox {
    queue: VecDeque<Outgoing>,
    has_overflowed: bool,
}

/// A signal reports a change of a recording. It goes to the client that requested the recording,
/// replication or deletion. That client also gets the signal if another client stops the recording.
/// Ids and positions that do not apply are -1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Signal {
    pub(crate) correlation_id: i64,
    pub(crate) recording_id: i64,
    pub(crate) subscription_id: i64,
    pub(crate) position: i64,
    pub(crate) signal: RecordingSignal,
}

/// Encodes a message. The result is empty only if a field is longer than 1 GiB.
pub(crate) fn encode<'a>(message: &impl Message<'a>) -> Vec<u8> {
    let mut bytes = vec![0; message.encoded_length()];
    let length = message.encode(&mut bytes).unwrap_or(0);
    bytes.truncate(length);
    bytes
}

impl Outbox {
    pub(crate) fn push(&mut self, bytes: Vec<u8>, barrier: u64) {
        if self.queue.len() >= CAPACITY {
            self.has_overflowed = true;
            return;
        }
        self.queue.push_back(Outgoing { bytes, barrier });
    }

    pub(crate) fn push_ok(
        &mut self,
        session_id: i64,
        correlation_id: i64,
        relevant_id: i64,
        barrier: u64,
    ) {
        let code = ControlResponseCode::Ok;
        self.push(response(session_id, correlation_id, relevant_id, code, ""), barrier);
    }

    pub(crate) fn push_error(&mut self, session_id: i64, correlation_id: i64, refusal: &Refusal) {
        let code = ControlResponseCode::Error;
        let relevant_id = refusal.code.code().into();
        self.push(response(session_id, correlation_id, relevant_id, code, &refusal.message), 0);
    }

    pub(crate) fn push_signal(&mut self, session_id: i64, signal: &Signal, barrier: u64) {
        let event = RecordingSignalEvent {
            control_session_id: session_id,
            correlation_id: signal.correlation_id,
            recording_id: signal.recording_id,
            subscription_id: signal.subscription_id,
            position: signal.position,
            signal: signal.signal,
        };
        self.push(encode(&event), barrier);
    }

    /// The next message, if the sync for which it waits has completed. `completed` is the number of
    /// the last completed sync.
    pub(crate) fn front(&self, completed: u64) -> Option<&[u8]> {
        self.queue.front().filter(|it| it.barrier <= completed).map(|it| it.bytes.as_slice())
    }

    pub(crate) fn pop(&mut self) {
        self.queue.pop_front();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether messages were dropped because the client did not read.
    pub(crate) const fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }
}

pub(crate) fn response(
    control_session_id: i64,
    correlation_id: i64,
    relevant_id: i64,
    code: ControlResponseCode,
    message: &str,
) -> Vec<u8> {
    encode(&ControlResponse {
        control_session_id,
        correlation_id,
        relevant_id,
        code,
        version: CONTROL_PROTOCOL_VERSION,
        error_message: message.as_bytes(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected bytes were sent by Aeron's archive.
    #[test]
    fn an_ok_response_has_the_bytes_that_aeron_sends() {
        let expected = "20000100 65000e00 0188aa7f 00000000 e9030000 00000000 0188aa7f 00000000 \
                        00000000 000c0100 00000000";
        let bytes = response(0x7faa_8801, 1_001, 0x7faa_8801, ControlResponseCode::Ok, "");
        let text: Vec<String> = bytes
            .chunks(4)
            .map(|word| word.iter().map(|byte| format!("{byte:02x}")).collect())
            .collect();
        assert_eq!(text.join(" "), expected);
    }

    #[test]
    fn a_message_that_waits_for_a_sync_blocks_later_messages() {
        let mut outbox = Outbox::default();
        // The last argument is the barrier.
        outbox.push_ok(1, 10, 0, 2);
        outbox.push_ok(1, 11, 0, 0);
        assert_eq!(outbox.front(1), None);
        assert!(outbox.front(2).is_some());
        outbox.pop();
        assert!(outbox.front(0).is_some());
    }

    #[test]
    fn the_queue_overflows_beyond_its_capacity() {
        let mut outbox = Outbox::default();
        for correlation_id in 0..=CAPACITY as i64 {
            outbox.push_ok(1, correlation_id, 0, 0);
        }
        assert!(outbox.has_overflowed());
    }
}
