//! Writes the state of a [`Deduplication`] as records of a snapshot, and restores it from them.
//!
//! Clients with epochs have MARKED records. Clients with the first version of the message format,
//! which has no epochs, have PLAIN records. The parent module explains both formats.
//!
//! ```text
//! EPOCHS        | last epoch |
//! PLAIN_CLIENT  | client | next | admission |
//! PLAIN_ANSWER  | client | answer ... |
//! MARKED_CLIENT | client | next | admission | epoch | first | earlier: epoch | first | next |
//! SESSION       | client | session |
//! MARKED_ANSWER | client | answer ... |
//! ```
//! An epoch is the lifetime of one process of a client. The EPOCHS record comes first, and is
//! left out if no epoch was opened. The record of each client is followed by that of its session,
//! if it has named one, and by the records of its answers: first those of the earlier epoch, then
//! those of the current one.
//!
//! The first byte is the kind. All other fields except `answer` are little-endian words of 8 bytes.
//! `first` is the number of the first message in the epoch, and `next` the number of the message
//! that is executed next. The three words after `earlier:` describe an earlier epoch of the client,
//! or are 0. `admission` is [`Window::last_admission`]: the client with the lowest value has been
//! silent for the longest time.

use std::ops::Bound;

use wire::numbered::{AnswerHeader, Marked};

use super::stored::StoredAnswers;
use super::window::{EarlierEpoch, Window};
use super::{Deduplication, RestoreError};

const PLAIN_CLIENT: u8 = 0;
const PLAIN_ANSWER: u8 = 1;
const EPOCHS: u8 = 2;
const MARKED_CLIENT: u8 = 3;
const MARKED_ANSWER: u8 = 4;
const SESSION: u8 = 5;
/// These come last. `keys.rs` has their layout.
pub(super) const KEY: u8 = 6;

/// Identifies a record, and orders all records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RecordKey {
    Epochs,
    /// Client of the first version; number of the answer, or 0 for the record of the client itself.
    Plain(i64, i64),
    /// Client with epochs; epoch and number of the answer, or zeros for the client itself, or
    /// `(0, 1)` for its session.
    Marked(i64, (i64, i64)),
    /// The number of an answer to a key.
    Key(i64),
}

impl RecordKey {
    /// Decodes the key of a record; `None` if the record is invalid.
    fn of(record: &[u8]) -> Option<Self> {
        let (&kind, rest) = record.split_first()?;
        let (client, rest) = rest.split_first_chunk::<8>()?;
        let client = i64::from_le_bytes(*client);
        match kind {
            EPOCHS => Some(Self::Epochs),
            KEY => Some(Self::Key(client)),
            PLAIN_CLIENT => Some(Self::Plain(client, 0)),
            PLAIN_ANSWER => Some(Self::Plain(client, AnswerHeader::decode(rest)?.0.number)),
            MARKED_CLIENT => Some(Self::Marked(client, (0, 0))),
            SESSION => Some(Self::Marked(client, (0, 1))),
            MARKED_ANSWER => Some(Self::Marked(client, answer_key(rest)?)),
            _ => None,
        }
    }
}

/// The epoch and number of an answer.
fn answer_key(answer: &[u8]) -> Option<(i64, i64)> {
    let (marked, _) = Marked::<AnswerHeader>::decode(answer)?;
    Some((marked.epoch, marked.header.number))
}

impl Deduplication {
    /// The state as records for a snapshot, in a fixed order. Each client has a record of at most
    /// 65 bytes, followed by a record for each answer. The record of an answer consists of a prefix
    /// of 9 bytes and the answer, including the answer's header.
    pub fn records(&self) -> impl Iterator<Item = Vec<u8>> {
        self.records_from(None)
    }

    /// The records after a given one, so that a service can write its snapshot in steps. If
    /// `record` is not a valid record, for example if it is empty, returns all records.
    ///
    /// ```
    /// # use coracle_cluster_service::Deduplication;
    /// # let deduplication = Deduplication::default();
    /// # let mut last: Vec<u8> = Vec::new();
    /// for record in deduplication.records_after(&last).take(100) {
    ///     // writer.write(&record);
    ///     last = record;
    /// }
    /// ```
    pub fn records_after<'a>(&'a self, record: &[u8]) -> impl Iterator<Item = Vec<u8>> + use<'a> {
        self.records_from(RecordKey::of(record))
    }

    /// The records whose keys are greater than `last`; all records if `last` is `None`, which is
    /// less than every key.
    fn records_from(&self, last: Option<RecordKey>) -> impl Iterator<Item = Vec<u8>> {
        let epochs = (self.last_epoch > 0 && last.is_none())
            .then(|| [&[EPOCHS][..], &self.last_epoch.to_le_bytes()].concat());
        let (plain_start, marked_start) = match last {
            None | Some(RecordKey::Epochs) => (Bound::Unbounded, Bound::Unbounded),
            Some(RecordKey::Key(_)) => (Bound::Excluded(i64::MAX), Bound::Excluded(i64::MAX)),
            Some(RecordKey::Plain(client, _)) => (Bound::Included(client), Bound::Unbounded),
            // All records of clients of the first version precede `last`, so their range is empty.
            Some(RecordKey::Marked(client, _)) => {
                (Bound::Excluded(i64::MAX), Bound::Included(client))
            }
        };
        let plain =
            self.plain.range((plain_start, Bound::Unbounded)).flat_map(move |(&client, window)| {
                let client_record = (last < Some(RecordKey::Plain(client, 0)))
                    .then(|| plain_record(client, window));
                // The last answer belongs to the message before `next`, and no number is missing.
                let answers = window.answers.iter().enumerate().filter(move |(index, _)| {
                    let number = window.next - (window.answers.len() - index) as i64;
                    last < Some(RecordKey::Plain(client, number))
                });
                client_record
                    .into_iter()
                    .chain(answers.map(move |(_, it)| answer_record(PLAIN_ANSWER, client, it)))
            });
        let marked = self.marked.range((marked_start, Bound::Unbounded));
        let marked = marked.flat_map(move |(&client, window)| {
            let client_record = (last < Some(RecordKey::Marked(client, (0, 0))))
                .then(|| marked_record(client, window));
            let session = window.session.filter(|_| last < Some(RecordKey::Marked(client, (0, 1))));
            let session = session.map(|it| answer_record(SESSION, client, &it.to_le_bytes()));
            let earlier = window.earlier.iter().flat_map(|earlier| earlier.answers.iter());
            let answers = earlier.chain(window.answers.iter()).filter(move |answer| {
                answer_key(answer).is_some_and(|key| last < Some(RecordKey::Marked(client, key)))
            });
            client_record
                .into_iter()
                .chain(session)
                .chain(answers.map(move |it| answer_record(MARKED_ANSWER, client, it)))
        });
        let last_key = if let Some(RecordKey::Key(number)) = last { number } else { -1 };
        let keys = self.keys.records_after(last_key).map(<[u8]>::to_vec);
        epochs.into_iter().chain(plain).chain(marked).chain(keys)
    }

    /// Restores a record of a snapshot. The order must be that of [`Deduplication::records`].
    ///
    /// # Errors
    /// The record is corrupt or out of order; the state has not changed.
    pub fn restore(&mut self, record: &[u8]) -> Result<(), RestoreError> {
        self.restore_record(record).ok_or(RestoreError::Malformed(record.len()))
    }

    fn restore_record(&mut self, record: &[u8]) -> Option<()> {
        let (&kind, rest) = record.split_first()?;
        match kind {
            KEY => return self.keys.insert(record.into()),
            EPOCHS => {
                let [last_epoch] = decode_words(rest)?;
                self.last_epoch = Some(last_epoch).filter(|&epoch| epoch >= 1)?;
                return Some(());
            }
            PLAIN_CLIENT => {
                let [client, next, last_admission] = decode_words(rest)?;
                // Without epochs, the first message has the number 1, which is the default of
                // `first`.
                let window = Window {
                    next,
                    last_admission: last_admission.cast_unsigned(),
                    ..Window::default()
                };
                return self.restore_window(client, window);
            }
            MARKED_CLIENT => {
                let [client, next, last_admission, epoch, first, earlier @ ..] =
                    decode_words::<8>(rest)?;
                let last_admission = last_admission.cast_unsigned();
                let earlier = decode_earlier(earlier, epoch, first)?;
                let was_opened = (1..=self.last_epoch).contains(&epoch);
                if !was_opened {
                    return None;
                }
                let window =
                    Window { epoch, first, next, last_admission, earlier, ..Window::default() };
                return self.restore_window(client, window);
            }
            SESSION => {
                let [client, session] = decode_words(rest)?;
                return self
                    .marked
                    .contains_key(&client)
                    .then(|| self.attach(client, Some(session)));
            }
            _ => {}
        }
        let (client, answer) = rest.split_first_chunk::<8>()?;
        let client = i64::from_le_bytes(*client);
        let (clients, epoch) = match kind {
            PLAIN_ANSWER => (&mut self.plain, 0),
            MARKED_ANSWER => (&mut self.marked, answer_key(answer)?.0),
            _ => return None,
        };
        let (header, _) = AnswerHeader::decode(answer)?;
        let window = clients.get_mut(&client)?;
        let (answers, first, next) = match &mut window.earlier {
            Some(earlier) if earlier.epoch == epoch => {
                (&mut earlier.answers, earlier.first, earlier.next)
            }
            _ if window.epoch == epoch => (&mut window.answers, window.first, window.next),
            _ => return None,
        };
        // An answer is found by its distance from the last one, so the numbers must have no gaps.
        let previous = answers.iter().next_back().and_then(AnswerHeader::decode);
        let is_next = previous.is_none_or(|(previous, _)| header.number == previous.number + 1);
        let is_executed = (first..next).contains(&header.number);
        if header.client != client || !is_executed || !is_next {
            return None;
        }
        answers.push(answer, &[]);
        window.hash.clear();
        Some(())
    }

    fn restore_window(&mut self, client: i64, window: Window) -> Option<()> {
        if window.first < 1 || window.next < window.first {
            return None;
        }
        let clients = if window.epoch == 0 { &mut self.plain } else { &mut self.marked };
        self.shared.admissions = self.shared.admissions.max(window.last_admission);
        clients.insert(client, window);
        Some(())
    }
}

/// Decodes the earlier epoch of a client; all words are zero if there was none. Returns `None` if
/// the words are invalid.
fn decode_earlier(
    words: [i64; 3],
    current_epoch: i64,
    current_first: i64,
) -> Option<Option<EarlierEpoch>> {
    let [epoch, first, next] = words;
    if words == [0; 3] {
        return Some(None);
    }
    let is_possible = (1..current_epoch).contains(&epoch) && 1 <= first && first < next;
    let earlier = EarlierEpoch { epoch, first, next, answers: StoredAnswers::default() };
    (is_possible && next <= current_first).then_some(Some(earlier))
}

fn plain_record(client: i64, window: &Window) -> Vec<u8> {
    let words = [client, window.next, window.last_admission.cast_signed()].map(i64::to_le_bytes);
    [&[PLAIN_CLIENT][..], words.as_flattened()].concat()
}

fn marked_record(client: i64, window: &Window) -> Vec<u8> {
    let Window { epoch, first, next, last_admission, earlier, .. } = window;
    let earlier = earlier.as_ref().map_or([0; 3], |it| [it.epoch, it.first, it.next]);
    let words = [client, *next, last_admission.cast_signed(), *epoch, *first].map(i64::to_le_bytes);
    let earlier = earlier.map(i64::to_le_bytes);
    [&[MARKED_CLIENT][..], words.as_flattened(), earlier.as_flattened()].concat()
}

fn answer_record(kind: u8, client: i64, answer: &[u8]) -> Vec<u8> {
    [&[kind][..], &client.to_le_bytes(), answer].concat()
}

/// Decodes exactly `COUNT` words; `None` if the length differs.
pub(super) fn decode_words<const COUNT: usize>(bytes: &[u8]) -> Option<[i64; COUNT]> {
    let (words, []) = bytes.as_chunks::<8>() else { return None };
    let words: &[[u8; 8]; COUNT] = words.try_into().ok()?;
    Some(words.map(i64::from_le_bytes))
}
