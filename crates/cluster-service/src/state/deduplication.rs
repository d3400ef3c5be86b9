//! Executes each numbered message of a client once, and answers repeated messages again.
//!
//! [`Deduplication`] is a part of the service's state, so the service writes it into its snapshot.
//! The service calls `Deduplication::admit` only for messages from the log. `Numbered` in
//! `cluster-client` is the client's part.
//!
//! # Why a message is executed at most once
//!
//! A client keeps its name when its process is restarted, but each process has its own epoch.
//! [`Deduplication`] numbers the epochs in the order of the log, without clocks or random numbers.
//! A process gets the next epoch of its client only if its request contains the client's current
//! epoch. So a repeated or late request opens no epoch, and each epoch belongs to one process.
//! Within an epoch, a message is executed only if it has the next number, and the process gives
//! each number to one message. The process repeats a message until it receives the result.
//!
//! A new epoch ends the one before. If messages of the old process arrive later, the service does
//! not execute them. If it has executed them before, it repeats the stored answers. Otherwise it
//! answers that they are superseded, or that it has forgotten their epoch. The new process learns
//! how many messages of the old epoch were executed.
//!
//! Clients with the first version of the message format have no epochs. They are handled exactly as
//! in that version, so that an old log leads to the same state.
//!
//! Headers with an epoch also contain a mark: a checksum that distinguishes them from other data.
//! So the code calls messages and clients with epochs "marked", and those of the first version
//! "plain".

mod cached_hash;
mod disk_keys;
mod forecast;
mod forgetting;
mod keys;
mod numbered_only;
mod records;
mod stored;
#[cfg(test)]
mod tests;
mod window;

use std::collections::BTreeMap;

use wire::cluster::rules::DEFAULTS_FORMAT;
use wire::numbered::attachment::Attachment;
use wire::numbered::window::{NARROW_WINDOW, QUESTION_EPOCH, WIDE_WINDOW, answer};
use wire::numbered::{AnswerHeader, AnswerStatus, EpochOpened, Marked, OpenEpoch, RequestHeader};

pub use self::disk_keys::DiskKeys;
pub use self::forecast::expect_batch;
use self::forgetting::{OpenSessions, evict_if_full};
pub use self::keys::{admit_opened, admitted_key_bytes, disk_keys, forget_key, key_wait};
use self::window::{EarlierEpoch, Shared, Window};
use crate::interface::cluster::Cluster;

/// Limits of a [`Deduplication`]. They must be equal on all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeduplicationLimits {
    /// How many messages a client may send before it acknowledges an answer. At most that many
    /// answers are stored for its current epoch, and as many for an earlier one. The default,
    /// 4096, counts as 16,384 from format 9 on, except in [`Deduplication::admit`].
    pub window: usize,
    /// How many clients are remembered besides those with an open session.
    ///
    /// The limit applies separately to clients with epochs and to
    /// those of the first version. If there are more, the client that was silent for the longest
    /// time is forgotten. Its messages without an answer may or may not have been executed. When
    /// the client sends again, it is told that it was forgotten. A client of the first version is
    /// told this only if it has acknowledged an answer.
    pub clients: usize,
}

impl Default for DeduplicationLimits {
    fn default() -> Self {
        Self { window: NARROW_WINDOW, clients: 1024 }
    }
}

/// What a service has to do with a message.
#[derive(Debug, PartialEq, Eq)]
pub enum Admission<'s, 'm> {
    /// Execute the payload, then pass the answer to [`Deduplication::answer`].
    Execute {
        /// Client and number of the message. As long as a client is remembered, each of its
        /// executed messages has a higher number than the one before.
        header: RequestHeader,
        /// The message without its header.
        payload: &'m [u8],
    },
    /// Execute nothing, and send these bytes to the session: a stored answer, a refusal, or the
    /// answer to a request for an epoch.
    Reply(&'s [u8]),
    /// Execute nothing and send nothing. The message is not numbered, or its answer is no longer
    /// stored because the client has acknowledged it.
    Ignore,
}

/// The numbered messages that a service has executed, and its answers, for each client.
///
/// Create it by [`Deduplication::marked_only`]. The default is [`Deduplication::with_unmarked`],
/// because existing services execute their logs with it.
#[derive(Clone, Debug, Default)]
pub struct Deduplication {
    limits: DeduplicationLimits,
    /// Whether messages of clients of the first version are ignored.
    is_marked_only: bool,
    /// Clients of the first version, by name.
    plain: BTreeMap<i64, Window>,
    /// Clients with epochs, by name.
    marked: BTreeMap<i64, Window>,
    /// The epoch that was opened last, for any client.
    last_epoch: i64,
    /// Whether the message that was admitted last has an epoch. [`Deduplication::answer`] uses this
    /// to decide whether to search `marked` or `plain` first.
    is_executing_marked: bool,
    /// See [`Deduplication::forgotten`].
    forgotten: Option<i64>,
    shared: Shared,
    keys: keys::Keys,
}

/// Why a record of a snapshot was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The record is invalid, or a record that must come before it is missing.
    #[error("invalid or misplaced deduplication record of {0} bytes")]
    Malformed(usize),
}

impl Deduplication {
    /// Creates an empty state for a service whose log may have messages of clients of the first
    /// version. They have no mark, so other messages can be mistaken for them: any message is
    /// decoded as one if its bytes 8..24 happen to be valid values for `number` and `acknowledged`.
    #[must_use]
    pub fn with_unmarked(limits: DeduplicationLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Creates an empty state. Only messages with a mark count as numbered, so the service's other
    /// messages may begin with any bytes.
    #[must_use]
    pub fn marked_only(limits: DeduplicationLimits) -> Self {
        Self { limits, is_marked_only: true, ..Self::default() }
    }

    /// The limits with which this deduplication was created.
    #[must_use]
    pub const fn limits(&self) -> DeduplicationLimits {
        self.limits
    }

    /// Decides what to do with a message that the log delivered.
    ///
    /// Prefer [`Deduplication::admit_in`] or [`Deduplication::admit_numbered`]. This method cannot
    /// see which sessions are open. So it keeps up to 4096 clients that have ended without closing,
    /// and after that many it may forget a silent client that is still connected.
    pub fn admit<'s, 'm>(&'s mut self, message: &'m [u8]) -> Admission<'s, 'm> {
        self.admit_among(message, None)
    }

    /// Like [`Deduplication::admit`], but never forgets a client whose session is open.
    #[inline]
    pub fn admit_in<'s, 'm>(
        &'s mut self,
        cluster: &Cluster<'_>,
        message: &'m [u8],
    ) -> Admission<'s, 'm> {
        self.admit_among(message, Some(cluster))
    }

    #[inline]
    fn admit_among<'s, 'm>(
        &'s mut self,
        message: &'m [u8],
        cluster: Option<&Cluster<'_>>,
    ) -> Admission<'s, 'm> {
        self.forgotten = None;
        match Marked::<RequestHeader>::decode(message) {
            Some((request, payload)) => {
                self.admit_marked(request, payload, cluster.map_or(0, |it| it.format))
            }
            None => self.admit_unmarked(message, cluster.map(Cluster::sessions)),
        }
    }

    /// How many answers of a client with epochs are stored.
    const fn window(&self, format: u32) -> usize {
        match self.limits.window {
            NARROW_WINDOW if format >= DEFAULTS_FORMAT => WIDE_WINDOW,
            window => window,
        }
    }

    #[inline(never)]
    fn admit_unmarked<'s, 'm>(
        &'s mut self,
        message: &'m [u8],
        sessions: OpenSessions<'_>,
    ) -> Admission<'s, 'm> {
        if let Some(request) = OpenEpoch::decode(message) {
            let answer = self.open_epoch(request, sessions);
            return Admission::Reply(self.shared.reply_with(&answer.encode()));
        }
        match RequestHeader::decode_unmarked(message) {
            Some((header, payload)) if !self.is_marked_only => self.admit_plain(header, payload),
            Some(_) | None => Admission::Ignore,
        }
    }

    fn admit_plain<'s, 'm>(
        &'s mut self,
        header: RequestHeader,
        payload: &'m [u8],
    ) -> Admission<'s, 'm> {
        let RequestHeader { client, number, acknowledged } = header;
        if number == 1 && !self.plain.contains_key(&client) {
            self.forgotten = evict_if_full(&mut self.plain, self.limits.clients, None);
            self.plain.insert(client, Window::default());
        }
        let next = self.plain.get(&client).map_or(1, |window| window.next);
        let status = if acknowledged >= next {
            // The client has acknowledged an answer that is unknown here: the client was forgotten.
            AnswerStatus::Forgotten
        } else if let Some(window) = self.plain.get_mut(&client) {
            self.is_executing_marked = false;
            return window.admit(header, payload, self.limits.window, &mut self.shared);
        } else {
            // The client is unknown, and this is not its first message.
            AnswerStatus::Expected
        };
        let refusal = AnswerHeader { client, number: next, status };
        Admission::Reply(self.shared.reply_with(&refusal.encode()))
    }

    #[inline(always)]
    fn admit_marked<'s, 'm>(
        &'s mut self,
        request: Marked<RequestHeader>,
        payload: &'m [u8],
        format: u32,
    ) -> Admission<'s, 'm> {
        let (Marked { epoch, header }, answers_max) = (request, self.window(format));
        let (client, mut number) = (header.client, 1);
        let mut status = AnswerStatus::Forgotten;
        if epoch == i64::MAX {
            Attachment::from_request(&request, payload)
                .into_iter()
                .for_each(|it| self.on_attachment(it));
        } else if epoch == QUESTION_EPOCH && format >= DEFAULTS_FORMAT {
            return Admission::Reply(self.shared.reply_with(&answer(client, answers_max)));
        }
        if let Some(window) = self.marked.get_mut(&client) {
            if window.epoch == epoch && header.acknowledged < window.next {
                self.is_executing_marked = true;
                return window.admit(header, payload, answers_max, &mut self.shared);
            }
            number = window.next;
            // `earlier` is the last old epoch in which a message was executed. So no message was
            // executed in the epochs between `earlier` and the current one.
            if let Some(earlier) = window.earlier.as_ref().filter(|it| it.epoch <= epoch)
                && epoch < window.epoch
            {
                if earlier.epoch == epoch && header.number < earlier.next {
                    // The message was executed.
                    let answer = earlier.answers.find(earlier.next, header.number);
                    return answer.map_or(Admission::Ignore, Admission::Reply);
                }
                // The refusal names the first message of `epoch` that was not executed. In the
                // `earlier` epoch, that is `earlier.next`. In a later epoch nothing was executed,
                // so it is the epoch's first message. The process has received no answer in that
                // epoch, so `acknowledged` is still the number before the first message.
                let is_earlier = earlier.epoch == epoch;
                number = if is_earlier { earlier.next } else { header.acknowledged + 1 };
                status = AnswerStatus::Superseded;
            }
        }
        let refusal = Marked { epoch, header: AnswerHeader { client, number, status } };
        Admission::Reply(self.shared.reply_with(&refusal.encode()))
    }

    /// Opens the next epoch of a client, if the request contains the client's current epoch.
    fn open_epoch(&mut self, request: OpenEpoch, sessions: OpenSessions<'_>) -> EpochOpened {
        let OpenEpoch { client, current } = request;
        let epoch = self.marked.get(&client).map_or(0, |window| window.epoch);
        let refusal = EpochOpened { client, current, epoch, first: 0, earlier: 0, executed: 0 };
        if epoch != current {
            return refusal;
        }
        let previous = self.marked.remove(&client);
        if previous.is_none() {
            self.forgotten = evict_if_full(&mut self.marked, self.limits.clients, sessions);
        }
        // Numbers continue from the previous epoch, so that the service executes each number of a
        // client once.
        let plain_next = self.plain.get(&client).map_or(1, |window| window.next);
        let first = previous.as_ref().map_or(1, |window| window.next).max(plain_next);
        let earlier = previous.and_then(Window::into_earlier);
        let answer = EpochOpened {
            epoch: self.last_epoch + 1,
            first,
            earlier: earlier.as_ref().map_or(0, |earlier| earlier.epoch),
            executed: earlier.as_ref().map_or(0, EarlierEpoch::executed),
            ..refusal
        };
        self.last_epoch += 1;
        let mut window =
            Window { epoch: answer.epoch, first, next: first, earlier, ..Window::default() };
        self.shared.count_admission(&mut window);
        self.marked.insert(client, window);
        answer
    }

    /// Stores the answer to the message that was just executed. Returns the answer with its header,
    /// to be sent to the client.
    ///
    /// # Panics
    /// If `header` is not the last one that [`Deduplication::admit`] returned for this client.
    /// Continuing with a wrong header could execute a message twice or never.
    #[inline]
    pub fn answer(&mut self, header: RequestHeader, payload: &[u8]) -> &[u8] {
        let RequestHeader { client, number, .. } = header;
        self.keys.on_answer(payload);
        let Self { plain, marked, .. } = self;
        // A client of the first version and one with epochs may have the same name. The one whose
        // message was admitted last is searched first. The other one is searched too, because the
        // service may admit messages of other clients before it answers this one.
        let search_order = if self.is_executing_marked { [marked, plain] } else { [plain, marked] };
        let mut windows = search_order.into_iter().filter_map(|clients| clients.get_mut(&client));
        let window = windows.find(|window| window.next == number);
        let window = window.unwrap_or_else(|| panic!("{header:?} was not admitted"));
        window.answer(client, payload)
    }

    /// The client that the last call of [`Deduplication::admit`] forgot, because it has left or
    /// there was no room for another client.
    ///
    /// The next message of the forgotten client may have the number 1 again. If
    /// the service stores state for each client, it can remove the state of the forgotten client.
    #[must_use]
    pub const fn forgotten(&self) -> Option<i64> {
        self.forgotten
    }

    /// How many clients are remembered.
    #[must_use]
    pub fn clients(&self) -> usize {
        self.plain.len() + self.marked.len()
    }

    /// A hash of the state. It is the same after the state is restored from its records.
    ///
    /// A call hashes the answers that were stored since the last call and are not acknowledged yet,
    /// and adds up one number for each client.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let windows = self.plain.iter().chain(&self.marked);
        let hashes = windows.map(|(&client, window)| window.full_hash(client));
        hashes.fold(
            self.last_epoch.cast_unsigned() ^ self.keys.hash ^ self.keys.disk.hash(),
            u64::wrapping_add,
        )
    }

    /// Whether this client is remembered.
    #[must_use]
    pub fn is_known(&self, client: i64) -> bool {
        self.plain.contains_key(&client) || self.marked.contains_key(&client)
    }
}

/// Whether this is the present epoch of a client that is remembered.
#[must_use]
pub fn is_current(deduplication: &Deduplication, client: i64, epoch: i64) -> bool {
    deduplication.marked.get(&client).is_some_and(|window| window.epoch == epoch)
}
