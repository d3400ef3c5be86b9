//! The state of one client: the number of the message that is executed next, and the answers that
//! may have to be sent again. Each process of a client sends its messages in a new epoch: see the
//! parent module.

use std::collections::VecDeque;

use wire::numbered::{AnswerHeader, AnswerStatus, Marked, RequestHeader};

use super::Admission;
use super::cached_hash::{CachedHash, StoredAnswer, hash_of};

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
    pub(super) answers: VecDeque<StoredAnswer>,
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
    pub(super) answers: VecDeque<StoredAnswer>,
}

/// State that all clients share.
#[derive(Clone, Debug, Default)]
pub(super) struct Shared {
    /// Counts the calls of [`Window::admit`] for all clients, and the epochs that were opened.
    pub(super) admissions: u64,
    /// Buffer for a refusal or for the answer to a request for an epoch. Neither is stored.
    reply: Vec<u8>,
    /// Buffers of acknowledged answers, reused for new answers.
    free_buffers: Vec<Vec<u8>>,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            epoch: 0,
            first: 1,
            next: 1,
            last_admission: 0,
            answers: VecDeque::new(),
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
    pub(super) fn admit<'s, 'm>(
        &'s mut self,
        header: RequestHeader,
        payload: &'m [u8],
        answers_max: usize,
        shared: &'s mut Shared,
    ) -> Admission<'s, 'm> {
        let RequestHeader { client, number, acknowledged } = header;
        shared.count_admission(self);
        // Removes the answers that the client has received. The left side is the number of the
        // oldest stored answer.
        while self.next - (self.answers.len() as i64) <= acknowledged {
            let Some(answer) = self.answers.pop_front() else { break };
            shared.free_buffers.push(answer.into_buffer());
        }
        if number == self.next && self.answers.len() < answers_max {
            return Admission::Execute { header, payload };
        }
        if number < self.next {
            let answer = find_answer(&self.answers, self.next, number);
            return answer.map_or(Admission::Ignore, Admission::Reply);
        }
        let refusal = AnswerHeader { client, number: self.next, status: AnswerStatus::Expected };
        Admission::Reply(self.encode(refusal, &mut shared.reply))
    }

    /// Stores the answer to the message with the number `next`, which was just executed. Returns
    /// the answer with its header.
    pub(super) fn answer(&mut self, client: i64, payload: &[u8], shared: &mut Shared) -> &[u8] {
        let header = AnswerHeader { client, number: self.next, status: AnswerStatus::Executed };
        let mut answer = shared.free_buffers.pop().unwrap_or_default();
        self.encode(header, &mut answer);
        answer.extend_from_slice(payload);
        self.next += 1;
        self.hash.clear();
        self.answers.push_back(StoredAnswer::new(answer));
        self.answers.back().map_or(&[], |answer| answer)
    }

    /// Writes a header in the format of the client's version.
    fn encode<'b>(&self, header: AnswerHeader, buffer: &'b mut Vec<u8>) -> &'b [u8] {
        buffer.clear();
        match self.epoch {
            0 => buffer.extend_from_slice(&header.encode()),
            epoch => buffer.extend_from_slice(&Marked { epoch, header }.encode()),
        }
        buffer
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
        let earlier = self.earlier.iter().flat_map(|earlier| &earlier.answers);
        let answers = self.answers.iter().chain(earlier).map(StoredAnswer::hash);
        answers.fold(hash, u64::wrapping_add)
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
    pub(super) fn count_admission(&mut self, window: &mut Window) {
        self.admissions += 1;
        window.last_admission = self.admissions;
        window.hash.clear();
    }
}

/// Finds the answer to the message `number`. The last of `answers` belongs to the message before
/// `next`.
pub(super) fn find_answer(
    answers: &VecDeque<StoredAnswer>,
    next: i64,
    number: i64,
) -> Option<&[u8]> {
    let index_from_end = usize::try_from(next - 1 - number).ok()?;
    answers.iter().rev().nth(index_from_end).map(|answer| &**answer)
}
