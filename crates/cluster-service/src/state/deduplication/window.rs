//! The state of one client: the number of the message that is executed next, and the answers that
//! may have to be sent again. Each process of a client sends its messages in a new epoch: see the
//! parent module.

use wire::numbered::{AnswerHeader, AnswerStatus, Marked, RequestHeader};

use super::Admission;
use super::cached_hash::{CachedHash, hash_of};
use super::stored::StoredAnswers;

/// The state of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Window {
    /// The client's current epoch; 0 for a client with the first version of the message format.
    pub(super) epoch: i64,
    /// Number of the first message in the epoch.
    pub(super) first: i64,
    /// Number of the message that is executed next.
    pub(super) next: i64,
    /// [`Shared::admissions`] after the last message of the current epoch, or after the epoch was
    /// opened. The client with the lowest value has been silent for the longest time.
    pub(super) last_admission: u64,
    /// The stored answers with their headers, oldest first. The last one belongs to the message
    /// before `next`.
    pub(super) answers: StoredAnswers,
    pub(super) earlier: Option<EarlierEpoch>,
    /// The session that the process of the current epoch has named last.
    pub(super) session: Option<i64>,
    /// Cleared with each change of another field.
    pub(super) hash: CachedHash,
}

/// The most recent epoch that has ended and in which a message was executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EarlierEpoch {
    pub(super) epoch: i64,
    pub(super) first: i64,
    /// Number of the last message that was executed, plus one.
    pub(super) next: i64,
    /// The answers that the process of that epoch had not acknowledged.
    pub(super) answers: StoredAnswers,
}

/// State that all clients share.
#[derive(Clone, Debug, Default)]
pub(super) struct Shared {
    /// Counts the calls of [`Window::admit`] for all clients, and the epochs that were opened.
    pub(super) admissions: u64,
    /// Buffer for a refusal or for the answer to a request for an epoch. Neither is stored.
    reply: Vec<u8>,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            epoch: 0,
            first: 1,
            next: 1,
            last_admission: 0,
            answers: StoredAnswers::default(),
            earlier: None,
            session: None,
            hash: CachedHash::default(),
        }
    }
}

impl EarlierEpoch {
    /// How many messages were executed.
    pub(super) const fn executed(&self) -> i64 {
        self.next - self.first
    }
}

impl Window {
    /// Decides what to do with a message of the current epoch. Only the message with the number
    /// `next` is executed, and only while fewer than `answers_max` answers are stored.
    #[inline(always)]
    pub(super) fn admit<'s, 'm>(
        &'s mut self,
        header: RequestHeader,
        payload: &'m [u8],
        answers_max: usize,
        shared: &'s mut Shared,
    ) -> Admission<'s, 'm> {
        let RequestHeader { client, number, acknowledged } = header;
        shared.count_admission(self);
        let unacknowledged = usize::try_from(self.next - 1 - acknowledged).unwrap_or(0);
        if let received @ 1.. = self.answers.len().saturating_sub(unacknowledged) {
            self.answers.remove(received);
        }
        if number == self.next && self.answers.len() < answers_max {
            return Admission::Execute { header, payload };
        }
        if number < self.next {
            let answer = self.answers.find(self.next, number);
            return answer.map_or(Admission::Ignore, Admission::Reply);
        }
        let refusal = AnswerHeader { client, number: self.next, status: AnswerStatus::Expected };
        Admission::Reply(match self.epoch {
            0 => shared.reply_with(&refusal.encode()),
            epoch => shared.reply_with(&Marked { epoch, header: refusal }.encode()),
        })
    }

    /// Stores the answer to the message with the number `next`, which was just executed. Returns
    /// the answer with its header.
    #[inline]
    pub(super) fn answer(&mut self, client: i64, payload: &[u8]) -> &[u8] {
        let header = AnswerHeader { client, number: self.next, status: AnswerStatus::Executed };
        self.next += 1;
        self.hash.clear();
        match self.epoch {
            0 => self.answers.push(&header.encode(), payload),
            epoch => self.answers.push(&Marked { epoch, header }.encode(), payload),
        }
    }

    /// Ends the epoch, because the next process of the client opens a new one. Returns the last
    /// epoch in which a message was executed: this one or an earlier one. The next process is told
    /// how many messages were executed in it.
    ///
    /// An epoch without executed messages is skipped. The process that opened it may have ended
    /// before it received the service's report about the earlier epoch. So the next process gets
    /// the same report.
    pub(super) fn into_earlier(self) -> Option<EarlierEpoch> {
        let Self { epoch, first, next, answers, earlier, .. } = self;
        if next == first { earlier } else { Some(EarlierEpoch { epoch, first, next, answers }) }
    }

    /// The hash of the fields that change with each message.
    fn progress_hash(&self, client: i64) -> u64 {
        hash_of(
            [client, self.next, self.last_admission.cast_signed()]
                .map(i64::to_le_bytes)
                .as_flattened(),
        )
    }

    fn session_hash(&self, client: i64) -> u64 {
        self.session
            .map_or(0, |session| hash_of([client, session].map(i64::to_le_bytes).as_flattened()))
    }

    /// The hash of all fields and answers. For a client with the first version of the message
    /// format, it is the same as in releases of Coracle that had only this version.
    pub(super) fn full_hash(&self, client: i64) -> u64 {
        self.hash.get_or_compute(|| self.compute_hash(client))
    }

    fn compute_hash(&self, client: i64) -> u64 {
        let mut hash = self.progress_hash(client);
        if self.epoch > 0 {
            let earlier = self.earlier.as_ref().map_or([0; 3], |it| [it.epoch, it.first, it.next]);
            let [epoch, first, next] = earlier;
            let words = [self.epoch, self.first, epoch, first, next].map(i64::to_le_bytes);
            hash = hash.wrapping_add(hash_of(words.as_flattened()));
        }
        hash = hash.wrapping_add(self.session_hash(client));
        let earlier = self.earlier.iter().flat_map(|earlier| earlier.answers.hashes());
        self.answers.hashes().chain(earlier).fold(hash, u64::wrapping_add)
    }
}

impl Shared {
    /// Copies a reply into the buffer, from which the service sends it.
    pub(super) fn reply_with(&mut self, bytes: &[u8]) -> &[u8] {
        self.reply.clear();
        self.reply.extend_from_slice(bytes);
        &self.reply
    }

    /// Counts a message or a new epoch, and stores the count as the client's last admission.
    #[inline]
    pub(super) fn count_admission(&mut self, window: &mut Window) {
        self.admissions += 1;
        window.last_admission = self.admissions;
        window.hash.clear();
    }
}
