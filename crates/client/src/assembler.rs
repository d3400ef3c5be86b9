//! Reassembles messages from the fragments of a stream.
//!
//! Input: the fragments of a poll, in order. Output: whole messages. The call that adds the last
//! fragment of a message passes the message to the handler. A message with a missing fragment is
//! dropped. Once the buffers have grown to the longest message, nothing more is allocated.

use wire::position::{SessionId, align_frame};

use crate::fragment::{Action, BEGIN, END, Fragment, Header, UNFRAGMENTED};

/// Longest message in Aeron, in bytes.
const MESSAGE_LENGTH_MAX: usize = 16 * 1024 * 1024;
/// Initial capacity of a buffer, in bytes.
const BUFFER_LENGTH_MIN: usize = 4096;
/// Length of a frame header, in bytes.
const HEADER_LENGTH: i32 = 32;

/// Reassembles messages from all images of a subscription.
///
/// ```text
/// subscription.poll(10, |fragment| assembler.on_fragment(fragment, |message| use(message)));
/// ```
/// Call [`FragmentAssembler::remove`] when an image is closed, to free its buffer.
#[derive(Debug, Default)]
pub struct FragmentAssembler {
    /// Sorted by session id.
    sessions: Vec<(SessionId, ImageAssembler)>,
}

impl FragmentAssembler {
    /// Creates an assembler without buffers.
    #[must_use]
    pub const fn new() -> Self {
        Self { sessions: Vec::new() }
    }

    /// Adds the next fragment. Calls `on_message` if the fragment completes a message.
    pub fn on_fragment(&mut self, fragment: Fragment<'_>, on_message: impl FnOnce(Fragment<'_>)) {
        if fragment.is_whole() {
            on_message(fragment);
            return;
        }
        self.find_or_create(fragment.session_id()).on_fragment(fragment, on_message);
    }

    /// Like [`FragmentAssembler::on_fragment`], for controlled polls. Returns the action that
    /// `on_message` returns, or [`Action::Continue`] if the fragment completes no message. After
    /// [`Action::Abort`], the same fragment can be passed again.
    #[inline(always)]
    pub fn on_fragment_controlled(
        &mut self,
        fragment: Fragment<'_>,
        on_message: impl FnOnce(Fragment<'_>) -> Action,
    ) -> Action {
        if fragment.is_whole() {
            return on_message(fragment);
        }
        self.find_or_create(fragment.session_id()).on_partial_fragment(fragment, on_message)
    }

    /// Drops the buffer of a session, with any incomplete message.
    pub fn remove(&mut self, session_id: SessionId) {
        if let Ok(at) = self.find(session_id) {
            self.sessions.remove(at);
        }
    }

    /// Drops the buffers of all sessions.
    pub fn clear(&mut self) {
        self.sessions.clear();
    }

    /// Index of the session in `sessions`. The error is the index at which to insert the session.
    fn find(&self, session_id: SessionId) -> Result<usize, usize> {
        self.sessions.binary_search_by_key(&session_id, |(id, _)| *id)
    }

    /// The assembler of a session. Creates it at the first call.
    fn find_or_create(&mut self, session_id: SessionId) -> &mut ImageAssembler {
        let at = self.find(session_id).unwrap_or_else(|at| {
            self.sessions.insert(at, (session_id, ImageAssembler::new()));
            at
        });
        &mut self.sessions[at].1
    }
}

/// Reassembles messages from a single image.
#[derive(Clone, Debug, Default)]
pub struct ImageAssembler {
    /// Payloads of the fragments so far, while a message is incomplete.
    buffer: Vec<u8>,
    /// Header of the first frame, while a message is incomplete.
    first: Option<Header>,
    /// Term offset at which the next frame of the message must begin. All frames of a message are
    /// in one term.
    next_term_offset: i32,
}

impl ImageAssembler {
    /// Creates an assembler without a buffer.
    #[must_use]
    pub const fn new() -> Self {
        Self { buffer: Vec::new(), first: None, next_term_offset: 0 }
    }

    /// Adds the next fragment. Calls `on_message` if the fragment completes a message.
    pub fn on_fragment(&mut self, fragment: Fragment<'_>, on_message: impl FnOnce(Fragment<'_>)) {
        self.on_fragment_controlled(fragment, |message| {
            on_message(message);
            Action::Continue
        });
    }

    /// Like `on_fragment`, for controlled polls; see [`FragmentAssembler::on_fragment_controlled`].
    #[inline(always)]
    pub fn on_fragment_controlled(
        &mut self,
        fragment: Fragment<'_>,
        on_message: impl FnOnce(Fragment<'_>) -> Action,
    ) -> Action {
        if fragment.is_whole() {
            return on_message(fragment);
        }
        self.on_partial_fragment(fragment, on_message)
    }

    /// Adds a fragment that is not a whole message.
    #[cold]
    #[inline(never)]
    fn on_partial_fragment(
        &mut self,
        fragment: Fragment<'_>,
        on_message: impl FnOnce(Fragment<'_>) -> Action,
    ) -> Action {
        if fragment.header.flags & BEGIN != 0 {
            self.begin(&fragment);
            return Action::Continue;
        }
        let Some(first) = self.first else { return Action::Continue };
        let continues = fragment.header.term_offset == self.next_term_offset
            && self.buffer.len() + fragment.payload.len() <= MESSAGE_LENGTH_MAX;
        if !continues {
            self.reset();
            return Action::Continue;
        }
        if fragment.header.flags & END == 0 {
            self.append(&fragment);
            return Action::Continue;
        }
        self.end(first, &fragment, on_message)
    }

    /// Drops an incomplete message.
    pub fn reset(&mut self) {
        self.buffer.clear();
        self.first = None;
    }

    fn begin(&mut self, fragment: &Fragment<'_>) {
        self.reset();
        if self.buffer.capacity() == 0 {
            self.buffer.reserve(BUFFER_LENGTH_MIN);
        }
        self.first = Some(fragment.header);
        self.append(fragment);
    }

    fn append(&mut self, fragment: &Fragment<'_>) {
        self.buffer.extend_from_slice(fragment.payload);
        let header = &fragment.header;
        self.next_term_offset = header.term_offset.wrapping_add(align_frame(header.frame_length));
    }

    /// Passes the message to the handler. Keeps the earlier fragments if the handler aborts.
    fn end(
        &mut self,
        first: Header,
        last: &Fragment<'_>,
        on_message: impl FnOnce(Fragment<'_>) -> Action,
    ) -> Action {
        let length_before = self.buffer.len();
        self.buffer.extend_from_slice(last.payload);
        // The caller has checked that the message is not longer than MESSAGE_LENGTH_MAX.
        let message_length = i32::try_from(self.buffer.len()).unwrap_or(i32::MAX - HEADER_LENGTH);
        let header = Header {
            position: last.header.position,
            flags: (first.flags | last.header.flags) | UNFRAGMENTED,
            frame_length: HEADER_LENGTH + message_length,
            ..first
        };
        let action = on_message(Fragment { payload: &self.buffer, header });
        if action == Action::Abort {
            self.buffer.truncate(length_before);
        } else {
            self.reset();
        }
        action
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::position::{Position, StreamId, TermId};

    const A: SessionId = SessionId(1);
    const B: SessionId = SessionId(2);

    /// A fragment whose frame begins at `term_offset`. With a payload of up to 32 bytes, the next
    /// frame begins 64 bytes later.
    fn fragment(
        session_id: SessionId,
        flags: u8,
        term_offset: i32,
        payload: &[u8],
    ) -> Fragment<'_> {
        let frame_length = 32 + i32::try_from(payload.len()).unwrap();
        let end = term_offset + align_frame(frame_length);
        let header = Header {
            position: Position(i64::from(end)),
            flags,
            frame_length,
            term_offset,
            term_id: TermId(7),
            session_id,
            stream_id: StreamId(10),
            reserved_value: i64::from(term_offset),
        };
        Fragment::new(payload, header)
    }

    fn messages(fragments: &[Fragment<'_>]) -> Vec<(Vec<u8>, Header)> {
        let mut assembler = FragmentAssembler::new();
        let mut messages = Vec::new();
        for &part in fragments {
            assembler.on_fragment(part, |m| messages.push((m.payload().to_vec(), *m.header())));
        }
        messages
    }

    fn texts(fragments: &[Fragment<'_>]) -> Vec<String> {
        let text = |(bytes, _): &(Vec<u8>, Header)| String::from_utf8(bytes.clone()).unwrap();
        messages(fragments).iter().map(text).collect()
    }

    #[test]
    fn interleaved_fragments_of_two_sessions_give_both_messages() {
        let parts = [
            fragment(A, BEGIN, 0, b"a1"),
            fragment(B, BEGIN, 0, b"b1"),
            fragment(A, 0, 64, b"a2"),
            fragment(B, END, 64, b"b2"),
            fragment(A, END, 128, b"a3"),
        ];
        assert_eq!(texts(&parts), ["b1b2", "a1a2a3"]);
    }

    #[test]
    fn a_message_has_the_header_of_its_first_frame_and_the_last_position() {
        let all = messages(&[fragment(A, BEGIN, 32, b"ab"), fragment(A, END, 96, b"c")]);
        let header = all[0].1;
        assert_eq!(header.position, Position(160));
        assert_eq!((header.term_offset, header.frame_length, header.flags), (32, 35, 0xC0));
        assert_eq!(header.reserved_value, 32);
    }

    #[test]
    fn unfragmented_messages_are_not_copied() {
        let payload = b"whole".to_vec();
        let mut seen = None;
        FragmentAssembler::new().on_fragment(fragment(A, UNFRAGMENTED, 0, &payload), |m| {
            seen = Some(m.payload().as_ptr());
        });
        assert_eq!(seen, Some(payload.as_ptr()));
    }

    #[test]
    fn a_message_with_a_missing_fragment_is_dropped() {
        // The frame at offset 64 is missing.
        let fragments = [
            fragment(A, BEGIN, 0, b"x"),
            fragment(A, END, 128, b"y"),
            fragment(A, END, 192, b"z"),
            fragment(A, BEGIN, 256, b"1"),
            fragment(A, END, 320, b"2"),
        ];
        assert_eq!(texts(&fragments), ["12"]);
        let without_first = [fragment(A, 0, 0, b"x"), fragment(A, END, 64, b"y")];
        assert!(texts(&without_first).is_empty());
    }

    #[test]
    fn a_first_fragment_drops_the_incomplete_message() {
        let parts = [
            fragment(A, BEGIN, 0, b"x"),
            fragment(A, BEGIN, 64, b"1"),
            fragment(A, END, 128, b"2"),
        ];
        assert_eq!(texts(&parts), ["12"]);
    }

    #[test]
    fn an_aborted_last_fragment_can_be_added_again() {
        let mut assembler = FragmentAssembler::new();
        let end = fragment(A, END, 64, b"2");
        let never = |_: Fragment<'_>| unreachable!("the message is not complete");
        assembler.on_fragment_controlled(fragment(A, BEGIN, 0, b"1"), never);
        for answer in [Action::Abort, Action::Abort, Action::Commit] {
            let action = assembler.on_fragment_controlled(end, |message| {
                assert_eq!(message.payload(), b"12");
                answer
            });
            assert_eq!(action, answer);
        }
        assembler.on_fragment(end, |_| unreachable!("the message was complete before"));
    }

    #[test]
    fn removing_a_session_drops_its_incomplete_message() {
        let mut assembler = FragmentAssembler::new();
        let never = |_: Fragment<'_>| unreachable!("the message is not complete");
        assembler.on_fragment(fragment(A, BEGIN, 0, b"1"), never);
        assembler.remove(A);
        assembler.on_fragment(fragment(A, END, 64, b"2"), never);
    }
}
