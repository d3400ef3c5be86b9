//! Sends a client the list of recordings or recording subscriptions that it has requested. A long
//! list takes several duty cycles of the archive.

use wire::archive::response::{
    ControlResponseCode, RecordingDescriptor, RecordingSubscriptionDescriptor,
};
use wire::message::{Message, MessageHeader};

use crate::control::outbox::{encode, response};
use crate::files::catalog::{Catalog, Recording};

/// Maximum number of catalog entries to check in one cycle, so that a long catalog does not delay
/// recordings.
const ENTRIES_PER_CYCLE_MAX: usize = 64;

/// A listing in progress.
pub(crate) struct Listing {
    pub(crate) correlation_id: i64,
    pub(crate) kind: ListingKind,
}

/// What is listed.
pub(crate) enum ListingKind {
    /// The next `remaining` recordings that match the filter, from the id `next_id` on.
    Recordings { next_id: i64, remaining: i32, filter: RecordingFilter },
    /// Encoded messages that describe recording subscriptions, or a single recording.
    /// `needs_end_response` is set if there are fewer subscriptions than the client has requested.
    /// A final response then ends the list.
    Encoded { messages: std::collections::VecDeque<Vec<u8>>, needs_end_response: bool },
}

/// Which recordings are listed.
pub(crate) enum RecordingFilter {
    Any,
    /// Recordings with this stream id, and with an original channel that contains `fragment`.
    Matching {
        stream_id: i32,
        fragment: Vec<u8>,
    },
}

impl RecordingFilter {
    pub(crate) fn matches(&self, recording: &Recording) -> bool {
        match self {
            Self::Any => true,
            Self::Matching { stream_id, fragment } => {
                recording.stream_id == *stream_id
                    && contains(recording.original_channel.as_bytes(), fragment)
            }
        }
    }
}

pub(crate) fn contains(text: &[u8], fragment: &[u8]) -> bool {
    fragment.is_empty() || text.windows(fragment.len()).any(|window| window == fragment)
}

/// The result of [`Listing::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// There is more to send.
    More,
    /// The listing is complete.
    Done,
}

impl Listing {
    /// Sends the next messages to the control session `session_id`. `send` returns whether it has
    /// sent the message. If not, the next step tries again.
    pub(crate) fn step(
        &mut self,
        catalog: &Catalog,
        session_id: i64,
        mut send: impl FnMut(&[u8]) -> bool,
    ) -> Step {
        let correlation_id = self.correlation_id;
        match &mut self.kind {
            ListingKind::Recordings { next_id, remaining, filter } => {
                let mut examined = 0;
                while *remaining > 0 {
                    if examined == ENTRIES_PER_CYCLE_MAX {
                        return Step::More;
                    }
                    examined += 1;
                    let Some(recording) = catalog.iter_from(*next_id).next() else {
                        let code = ControlResponseCode::RecordingUnknown;
                        let end = response(session_id, correlation_id, *next_id, code, "");
                        return if send(&end) { Step::Done } else { Step::More };
                    };
                    if filter.matches(recording) {
                        // The message always exists, because the recording does.
                        let Some(message) =
                            recording_descriptor(catalog, recording.id, session_id, correlation_id)
                        else {
                            return Step::Done;
                        };
                        if !send(&message) {
                            return Step::More;
                        }
                        *remaining -= 1;
                    }
                    *next_id = recording.id + 1;
                }
                Step::Done
            }
            ListingKind::Encoded { messages, needs_end_response } => {
                while let Some(message) = messages.front() {
                    if !send(message) {
                        return Step::More;
                    }
                    messages.pop_front();
                }
                let code = ControlResponseCode::SubscriptionUnknown;
                if *needs_end_response && !send(&response(session_id, correlation_id, 0, code, ""))
                {
                    return Step::More;
                }
                Step::Done
            }
        }
    }
}

/// The message that describes a recording, for the control session `session_id`. `None` if the
/// recording does not exist.
pub(crate) fn recording_descriptor(
    catalog: &Catalog,
    recording_id: i64,
    session_id: i64,
    correlation_id: i64,
) -> Option<Vec<u8>> {
    let entry = catalog.listing_bytes(recording_id)?;
    let header: MessageHeader = RecordingDescriptor::HEADER;
    let mut bytes = Vec::with_capacity(24 + entry.len());
    for word in [header.block_length, header.template_id, header.schema_id, header.version] {
        bytes.extend_from_slice(&word.to_le_bytes());
    }
    bytes.extend_from_slice(&session_id.to_le_bytes());
    bytes.extend_from_slice(&correlation_id.to_le_bytes());
    bytes.extend_from_slice(&entry);
    Some(bytes)
}

/// The message that describes a recording subscription.
pub(crate) fn subscription_descriptor(
    control_session_id: i64,
    correlation_id: i64,
    subscription_id: i64,
    stream_id: i32,
    channel: &str,
) -> Vec<u8> {
    encode(&RecordingSubscriptionDescriptor {
        control_session_id,
        correlation_id,
        subscription_id,
        stream_id,
        stripped_channel: channel.as_bytes(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{DIRECTORY, Disk};
    use std::path::Path;
    use wire::archive::response::Response;

    fn catalog(count: usize) -> Catalog {
        let disk = Disk::new();
        let mut catalog =
            Catalog::open(&disk.files(), Path::new(DIRECTORY), 1 << 20, None).unwrap();
        for index in 0..count {
            let recording = Recording {
                term_buffer_length: 65_536,
                segment_file_length: 65_536,
                mtu_length: 1_408,
                stream_id: index as i32 % 2,
                original_channel: format!("aeron:ipc?alias=r{index}"),
                ..Recording::default()
            };
            catalog.add(recording).unwrap();
        }
        catalog
    }

    /// Runs a listing to its end. Each cycle can send `send_limit` messages. Returns the ids of the
    /// recordings sent, and the recording id in the final response, if there is one.
    fn run(catalog: &Catalog, mut listing: Listing, send_limit: usize) -> (Vec<i64>, Option<i64>) {
        let (mut ids, mut end) = (Vec::new(), None);
        for _ in 0..1_000 {
            let mut sends_left = send_limit;
            let step = listing.step(catalog, 7, |bytes| {
                if sends_left == 0 {
                    return false;
                }
                sends_left -= 1;
                match Response::decode(bytes).unwrap().unwrap() {
                    Response::RecordingDescriptor(it) => {
                        assert_eq!((it.control_session_id, it.correlation_id), (7, 9));
                        ids.push(it.recording_id);
                    }
                    Response::ControlResponse(it) => end = Some(it.relevant_id),
                    other => panic!("{other:?}"),
                }
                true
            });
            if step == Step::Done {
                return (ids, end);
            }
        }
        panic!("the listing does not end");
    }

    fn recordings(next_id: i64, remaining: i32, filter: RecordingFilter) -> Listing {
        Listing { correlation_id: 9, kind: ListingKind::Recordings { next_id, remaining, filter } }
    }

    #[test]
    fn a_listing_ends_after_its_count_or_with_the_first_id_that_does_not_exist() {
        let catalog = catalog(5);
        assert_eq!(run(&catalog, recordings(1, 2, RecordingFilter::Any), 9), (vec![1, 2], None));
        assert_eq!(run(&catalog, recordings(3, 9, RecordingFilter::Any), 1), (vec![3, 4], Some(5)));
        assert_eq!(run(&catalog, recordings(8, 1, RecordingFilter::Any), 1), (vec![], Some(8)));
    }

    #[test]
    fn a_listing_filters_by_stream_and_by_a_part_of_the_channel() {
        let catalog = catalog(200);
        let filter = RecordingFilter::Matching { stream_id: 1, fragment: b"alias=r19".to_vec() };
        let (ids, end) = run(&catalog, recordings(0, 99, filter), 3);
        assert_eq!(ids, [19, 191, 193, 195, 197, 199]);
        assert_eq!(end, Some(200));
    }
}
