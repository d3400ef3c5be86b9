//! Events that only some consumers may read, and the pages that have them (docs/internals/feed.md).
//!
//! ```text
//! private event:  mark: 8 bytes | salt: 4 bytes | (length u8 | reader)* | 0 | payload
//! selected event: events left out before it u32 | length u32 | checksum u32 | time i64 | bytes
//! ```

use alloc::vec::Vec;

use super::feed::{HEADER_LENGTH, Mark};
use super::topics::{TopicEvent, TopicFilter};

const MARK: &[u8] = b"\x03\xc7reader";
const SALT_LENGTH: usize = 4;
/// The length of a selected event that is hidden too, and only shows where its page ends.
const HIDDEN: u32 = u32::MAX;

/// The key in the envelope of a gateway's read. It asks for all events, each with its readers.
/// A caller of the gateway can choose the payload of a query, but not its key.
pub const FOR_GATEWAY: &[u8] = b"readers";

/// A stored event that names its readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PrivateEvent<'a> {
    readers: &'a [u8],
    /// What the readers get. It may begin with a topic.
    pub payload: &'a [u8],
}

impl<'a> PrivateEvent<'a> {
    /// Appends what precedes the payload. `None` if a name exceeds 255 bytes.
    ///
    /// Consumers see the checksums around a hidden event. The salt keeps them from testing guesses.
    pub fn begin(
        salt: [u8; SALT_LENGTH],
        readers: impl IntoIterator<Item = impl AsRef<str>>,
        target: &mut Vec<u8>,
    ) -> Option<()> {
        target.extend_from_slice(MARK);
        target.extend_from_slice(&salt);
        for reader in readers.into_iter().filter(|it| !it.as_ref().is_empty()) {
            target.push(reader.as_ref().len().try_into().ok()?);
            target.extend_from_slice(reader.as_ref().as_bytes());
        }
        target.push(0);
        Some(())
    }

    /// `None` for an event that is not private.
    #[inline]
    pub fn salt_mut(event: &mut [u8]) -> Option<&mut [u8; SALT_LENGTH]> {
        event.starts_with(MARK).then(|| event[MARK.len()..].first_chunk_mut())?
    }

    /// `None` for an event that every consumer may read.
    #[must_use]
    #[inline]
    pub fn decode(event: &'a [u8]) -> Option<Self> {
        let names = event.strip_prefix(MARK)?.get(SALT_LENGTH..)?;
        let mut end = 0;
        while let length @ 1.. = *names.get(end)? {
            end += 1 + usize::from(length);
        }
        Some(Self { readers: &names[..end], payload: &names[end + 1..] })
    }

    /// The payload of an event of any kind, without readers and topic.
    #[must_use]
    pub fn payload_of(event: &'a [u8]) -> &'a [u8] {
        let rest = Self::decode(event).map_or(event, |it| it.payload);
        TopicEvent::decode(rest).map_or(rest, |it| it.payload)
    }

    /// The topic of an event of any kind; empty if it has none.
    #[must_use]
    pub fn topic_of(event: &'a [u8]) -> &'a [u8] {
        let rest = Self::decode(event).map_or(event, |it| it.payload);
        TopicEvent::decode(rest).map_or(&[], |it| it.topic)
    }

    /// The principals that it names.
    pub fn readers(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let mut rest = self.readers;
        core::iter::from_fn(move || {
            let (length, names) = rest.split_first()?;
            let (reader, later) = names.split_at_checked(usize::from(*length))?;
            rest = later;
            Some(reader)
        })
    }
}

/// Which events a consumer may get.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reader {
    /// Of the private ones, those that name this principal.
    Named(Vec<u8>),
    /// All of them.
    All,
    /// All of them with their readers, in order to select for its callers.
    Gateway,
    /// Only those of public topics, which multicast carries.
    Public,
}

impl Reader {
    /// What this reader gets of a stored event, in two parts. With `topics` it gets only the events
    /// of these, and sees the topic of each.
    #[inline]
    #[must_use]
    pub fn view<'a>(&self, event: &'a [u8], topics: Option<&TopicFilter>) -> Option<[&'a [u8]; 2]> {
        let private = PrivateEvent::decode(event);
        let rest = private.map_or(event, |it| it.payload);
        let on_topic = TopicEvent::decode(rest);
        let body = match topics {
            Some(topics) => topics.admits(on_topic.map_or(&[], |it| it.topic)).then_some(rest)?,
            None => on_topic.map_or(rest, |it| it.payload),
        };
        let readers = match (self, private) {
            (Self::Public, _) if private.is_some() || on_topic?.number == 0 => return None,
            (Self::Named(name), Some(it)) if it.readers().all(|it| it != name) => return None,
            (Self::Gateway, _) => &event[..event.len() - rest.len()],
            _ => &[],
        };
        Some([readers, body])
    }

    /// Writes the events of a page that this reader gets, after `left_out` earlier ones that it
    /// does not get. Returns whether it gets any.
    pub fn select(
        &self,
        (mut left_out, stored): (u32, &[u8]),
        topics: Option<&TopicFilter>,
        target: &mut Vec<u8>,
    ) -> bool {
        target.clear();
        let (mut events, mut has_any) = (split(stored).peekable(), false);
        while let Some((header, event)) = events.next() {
            let view = self.view(event, topics);
            if view.is_none() && events.peek().is_some() {
                left_out += 1;
                continue;
            }
            let length = view.and_then(|[one, other]| (one.len() + other.len()).try_into().ok());
            target.extend_from_slice(&core::mem::take(&mut left_out).to_le_bytes());
            target.extend_from_slice(&length.unwrap_or(HIDDEN).to_le_bytes());
            target.extend_from_slice(&header[4..]);
            view.into_iter().flatten().for_each(|part| target.extend_from_slice(part));
            has_any |= view.is_some();
        }
        has_any
    }
}

/// Whether no stored event has readers or a topic, so that each consumer of all can get the page as
/// it is.
#[must_use]
pub fn are_plain(stored: &[u8]) -> bool {
    split(stored).all(|(_, event)| PrivateEvent::payload_of(event).len() == event.len())
}

/// The end of the stored events that follow `start`.
#[must_use]
pub fn end_of(start: Mark, stored: &[u8]) -> Mark {
    let last = (start.number + 1..).zip(split(stored)).last();
    last.and_then(|(number, (header, _))| Mark::stored(number, header)).unwrap_or(start)
}

/// The header and the bytes of each stored event.
fn split(mut stored: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    core::iter::from_fn(move || {
        let length = u32::from_le_bytes(*stored.first_chunk()?) as usize;
        let (header, rest) = stored.split_at_checked(HEADER_LENGTH)?;
        let (event, rest) = rest.split_at_checked(length)?;
        stored = rest;
        Some((header, event))
    })
}

/// Takes the next selected event from `bytes`, and moves `mark` to its end. The outer `None` means
/// that it is incomplete, and the inner one that it is hidden.
pub fn take_selected<'a>(mark: &mut Mark, bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let (left_out, stored) = bytes.split_first_chunk()?;
    let number = mark.number.checked_add(1 + i64::from(u32::from_le_bytes(*left_out)))?;
    let end = Mark::stored(number, stored)?;
    let length = Some(u32::from_le_bytes(*stored.first_chunk()?)).filter(|it| *it != HIDDEN);
    let (event, rest) = stored[HEADER_LENGTH..].split_at_checked(length.unwrap_or(0) as usize)?;
    (*mark, *bytes) = (end, rest);
    Some(length.map(|_| event))
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    fn private(readers: &[&str], payload: &str) -> Vec<u8> {
        let mut bytes = Vec::new();
        PrivateEvent::begin(*b"salt", readers, &mut bytes).unwrap();
        [&bytes, payload.as_bytes()].concat()
    }

    #[test]
    fn a_private_event_has_the_documented_bytes_and_a_truncated_head_is_none() {
        let bytes = private(&["ann", "", "bo"], "x");
        assert_eq!(bytes, b"\x03\xc7readersalt\x03ann\x02bo\0x");
        assert!(PrivateEvent::decode(&bytes).unwrap().readers().eq([&b"ann"[..], b"bo"]));
        assert!((0..bytes.len() - 1).all(|end| PrivateEvent::decode(&bytes[..end]).is_none()));
        assert_eq!(PrivateEvent::begin([0; 4], ["a".repeat(256)], &mut Vec::new()), None);
    }

    #[test]
    fn a_selection_has_only_the_events_of_its_reader_and_ends_where_the_page_does() {
        let events = [private(&["bo"], "1"), private(&["ann"], "2"), vec![b'3'], private(&[], "4")];
        let (mut end, mut stored, mut page) = (Mark::default(), Vec::new(), Vec::new());
        events.iter().for_each(|it| end.append(7, it, &mut stored));
        for (reader, expected) in [(Reader::Named("ann".into()), "23"), (Reader::All, "1234")] {
            assert!(reader.select((0, &stored), None, &mut page));
            let (mut mark, mut rest, mut read) = (Mark::default(), &page[..], Vec::new());
            while let Some(event) = take_selected(&mut mark, &mut rest) {
                assert!(event.is_none_or(|it| i64::from(it[0] - b'0') == mark.number));
                read.extend_from_slice(event.unwrap_or_default());
            }
            assert_eq!((&read[..], mark, rest.len()), (expected.as_bytes(), end, 0));
        }
    }
}
