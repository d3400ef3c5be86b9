//! [`Batch`]: takes many answers, reports or events to Java in one array. `Batch.java` reads it.
//!
//! ```text
//! length of all i32 | items
//! item: kind i32 | three lengths i32 | three numbers i64 | cursor | topic | payload
//! ```

use std::cell::Cell;
use std::fmt::Display;
use std::io::Write as _;
use std::mem;

use connection::{FeedEvent, FeedPlace, Received, ReportCursor};
use jni::Env;
use jni::objects::JByteArray;

use crate::boundary::Result;

const HEADER_LENGTH: usize = 4;
/// No answer is added beyond this length, so that the listener begins soon.
const LENGTH_MAX: usize = 32 << 10;

thread_local! {
    static MEMORY: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// In the order of `Batch.Kind`.
enum Kind {
    Answer,
    Message,
    Report,
    ReportsLost,
    NewLeader,
    NewSession,
    Unanswered,
    AnswerTooLong,
    Dropped,
    Event,
    Place,
}

pub(crate) struct Batch(Vec<u8>);

impl Batch {
    pub(crate) fn new() -> Self {
        let mut bytes = MEMORY.take();
        bytes.resize(HEADER_LENGTH, 0);
        Self(bytes)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.len() == HEADER_LENGTH
    }

    pub(crate) const fn has_room(&self) -> bool {
        self.0.len() < LENGTH_MAX
    }

    pub(crate) fn add_received(&mut self, received: Received<&[u8]>) {
        let mut cursor = None;
        let (kind, numbers, payload): (_, _, &[u8]) = match received {
            Received::Answer { number, payload } => (Kind::Answer, [number, 0, 0], payload),
            Received::Message { timestamp, payload } => {
                (Kind::Message, [timestamp.cast_unsigned(), 0, 0], payload)
            }
            Received::Report { number, payload } => {
                cursor = Some(ReportCursor::after(number, payload));
                (Kind::Report, [number, 0, 0], payload)
            }
            Received::ReportsLost { count, last } => {
                cursor = Some(last.into());
                (Kind::ReportsLost, [last, count, 0], &[])
            }
            Received::NewLeader { leader_member_id: id } => {
                (Kind::NewLeader, [id as u64, 0, 0], &[])
            }
            Received::NewSession { session_id: id } => (Kind::NewSession, [id as u64, 0, 0], &[]),
            Received::Unanswered { number } => (Kind::Unanswered, [number, 0, 0], &[]),
            Received::AnswerTooLong { number, length, max } => {
                (Kind::AnswerTooLong, [number, length as u64, max as u64], &[])
            }
            Received::Dropped { count } => (Kind::Dropped, [count, 0, 0], &[]),
            other => unreachable!("no kind for {other:?}"),
        };
        self.add(kind, numbers, cursor, "", payload);
    }

    pub(crate) fn add_event(&mut self, event: &FeedEvent) {
        let numbers = [event.number, event.time.cast_unsigned(), event.topic_number];
        self.add(Kind::Event, numbers, Some(event.place), &event.topic, &event.payload);
    }

    pub(crate) fn add_place(&mut self, place: FeedPlace) {
        self.add(Kind::Place, [0; 3], Some(place), "", &[]);
    }

    fn add(
        &mut self,
        kind: Kind,
        numbers: [u64; 3],
        cursor: Option<impl Display>,
        topic: &str,
        payload: &[u8],
    ) {
        let (start, words) =
            (self.0.len(), [kind as u32, 0, topic.len() as u32, payload.len() as u32]);
        self.0.extend(words.map(u32::to_le_bytes).as_flattened());
        self.0.extend(numbers.map(u64::to_le_bytes).as_flattened());
        let end = self.0.len();
        cursor.into_iter().for_each(|it| _ = write!(self.0, "{it}"));
        // A cursor has at most 28 characters.
        self.0[start + 4] = (self.0.len() - end) as u8;
        self.0.extend(topic.as_bytes());
        self.0.extend(payload);
    }

    /// Returns `array`, or a new one if that is too short.
    pub(crate) fn copy_to<'a>(
        mut self,
        env: &mut Env<'a>,
        mut array: JByteArray<'a>,
    ) -> Result<JByteArray<'a>> {
        let length = self.0.len();
        self.0[..HEADER_LENGTH].copy_from_slice(&(length as u32).to_le_bytes());
        if array.len(env)? < length {
            array = JByteArray::new(env, length.next_power_of_two())?;
        }
        array.set_region(env, 0, bytemuck::cast_slice(&self.0))?;
        Ok(array)
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        MEMORY.set(mem::take(&mut self.0));
    }
}
