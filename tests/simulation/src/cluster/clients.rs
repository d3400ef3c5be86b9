//! The messages that clients have sent, and which of them were executed and answered.
//!
//! A client process that restarts under its old name counts as another client here. Messages of the
//! previous process that were not answered may have been executed or not.
//!
//! The ids I-9, I-10 and I-14 name invariants: see docs/internals/invariants.md, "Invariants".

use std::collections::{BTreeMap, BTreeSet};

use runtime::Nanos;
use runtime::random::Rng;

use super::contents::{LONGEST_PAYLOAD, draw_length, fill};
use super::idempotency::KeyedRequest;

/// From this length in bytes on, the random contents of any two messages differ.
const DISTINCT_LENGTH: usize = 8;

/// The messages of one client process. `submitted` is the number of the last submitted message,
/// `executed` that of the last executed message. `acknowledged` has the numbers of all answered
/// messages.
#[derive(Clone, Debug, Default)]
struct Client {
    submitted: i64,
    executed: i64,
    acknowledged: BTreeSet<i64>,
    was_killed: bool,
    /// By message number: when each unanswered message was submitted.
    waiting_since: BTreeMap<i64, Nanos>,
    /// By message number: the length in bytes that [`Clients::next_content`] has drawn.
    lengths: BTreeMap<i64, usize>,
    /// The requests with a key, which the other fields do not count. Each has its number in the
    /// session, and is `None` once it is answered.
    keyed: Vec<(i64, Option<KeyedRequest>)>,
}

/// Identifies a message: the client process that sent it, and its number among the messages of that
/// process.
pub(super) type MessageId = (i64, i64);

pub(super) enum AnswerTo {
    Message(i64),
    Keyed(KeyedRequest),
    Nothing,
}

/// All client processes of one run.
#[derive(Debug, Default)]
pub(super) struct Clients {
    seed: u64,
    /// The client processes by identifier.
    clients: BTreeMap<i64, Client>,
    /// By client name: the identifiers of the processes that have used it, the oldest first.
    processes: BTreeMap<i64, Vec<i64>>,
    /// Length of every fourth message in bytes. With `None`, `fill_message` draws the lengths.
    pub(super) fixed_length: Option<usize>,
    /// Until this time, clients send at many times their rate.
    pub(super) burst_until: Nanos,
    /// A client with this many unanswered messages submits no further one.
    pub(super) backlog_max: Option<i64>,
    /// How often a member or a host of clients has got another address.
    pub(super) moves: u64,
    /// The ingress endpoints of the members at the last of these moves.
    pub(super) ingress_endpoints: String,
    /// Memory for the content of one message, kept for the next.
    scratch: Vec<u8>,
}

impl Clients {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    /// Registers a client process that sends under `name`.
    pub(super) fn register(&mut self, client: i64, name: i64) {
        self.clients.entry(client).or_default();
        self.processes.entry(name).or_default().push(client);
    }

    /// The content of the next message of a client. With `any_length`, the length of the content is
    /// drawn from 0 to [`LONGEST_PAYLOAD`]. Otherwise the length is `fixed_length` if that applies
    /// to this message, or else `fill_message` draws it.
    pub(super) fn next_content(&mut self, (id, number): MessageId, any_length: bool) -> Vec<u8> {
        let client = self.clients.entry(id).or_default();
        // An earlier call may have drawn a length for a message that was then not submitted.
        client.lengths.remove(&number);
        if any_length {
            let mut rng = Rng::new(message_seed(self.seed, (id, number)), "length");
            let length = draw_length(&mut rng, LONGEST_PAYLOAD);
            // `on_executed` uses the content of a message to find the process that sent it. A
            // message shorter than `DISTINCT_LENGTH` could equal one that an earlier process with
            // this name had in flight. So only the first process with a name sends such short
            // messages.
            let is_first = self.processes.values().any(|ids| ids.first() == Some(&id));
            let shortest = if is_first { 0 } else { DISTINCT_LENGTH };
            client.lengths.insert(number, length.max(shortest));
        } else if let Some(length) = self.fixed_length.filter(|_| number % 4 == 0) {
            client.lengths.insert(number, length);
        }
        let mut content = Vec::new();
        self.fill((id, number), &mut content);
        content
    }

    /// Writes the content of a message into `target`. Each call for a message writes the same
    /// content.
    fn fill(&self, (id, number): MessageId, target: &mut Vec<u8>) {
        let drawn_length =
            self.clients.get(&id).and_then(|client| client.lengths.get(&number)).copied();
        fill_message(self.seed, (id, number), drawn_length, target);
    }

    /// Called when a client has submitted its next message.
    pub(super) fn on_submitted(&mut self, (id, number): MessageId, now: Nanos) {
        let client = self.clients.entry(id).or_default();
        client.submitted = number;
        client.waiting_since.insert(number, now);
    }

    pub(super) fn on_keyed_submitted(&mut self, (id, number): MessageId, request: KeyedRequest) {
        self.clients.entry(id).or_default().keyed.push((number, Some(request)));
    }

    /// What the answer with this number of the session is for.
    pub(super) fn identify_answer(&mut self, (id, number): MessageId) -> AnswerTo {
        let keyed = &mut self.clients.entry(id).or_default().keyed;
        match keyed.binary_search_by_key(&number, |it| it.0) {
            Ok(index) => keyed[index].1.take().map_or(AnswerTo::Nothing, AnswerTo::Keyed),
            Err(earlier) => AnswerTo::Message(number - (earlier as u64).cast_signed()),
        }
    }

    /// Called when a service has executed a message of the client `name`. Returns which message it
    /// was.
    ///
    /// # Errors
    /// The message is not the next one of any process of this name. If it has the expected length
    /// but other bytes, this violates I-14, otherwise I-10.
    pub(super) fn on_executed(&mut self, name: i64, content: &[u8]) -> Result<MessageId, String> {
        let mut scratch = std::mem::take(&mut self.scratch);
        let processes = self.processes.get(&name).cloned().unwrap_or_default();
        let (mut expected, mut executed, mut is_damaged) = (Vec::new(), None, false);
        for id in processes.into_iter().rev() {
            let Some(client) = self.clients.get(&id) else { continue };
            let number = client.executed + 1;
            if number > client.submitted {
                continue;
            }
            self.fill((id, number), &mut scratch);
            if scratch == content {
                executed = Some((id, number));
                break;
            }
            is_damaged |= scratch.len() == content.len();
            expected.push((id, number));
        }
        self.scratch = scratch;
        let Some((id, number)) = executed else {
            let (rule, length) = (if is_damaged { "I-14" } else { "I-10" }, content.len());
            return Err(format!(
                "{rule}: client {name}: executed a message of {length} bytes that is not the next \
                 one of any of its processes. The next ones are (process, number): {expected:?}"
            ));
        };
        self.clients.entry(id).or_default().executed = number;
        Ok((id, number))
    }

    /// Records an answer. Returns whether it is the first answer to this message.
    pub(super) fn on_answered(&mut self, (id, number): MessageId) -> bool {
        let client = self.clients.entry(id).or_default();
        client.waiting_since.remove(&number);
        client.acknowledged.insert(number)
    }

    /// When the oldest unanswered message of a living client was submitted.
    pub(super) fn oldest_unanswered(&self) -> Option<Nanos> {
        let living = self.clients.values().filter(|client| !client.was_killed);
        living.filter_map(|client| client.waiting_since.values().next().copied()).min()
    }

    /// Called when a client process was killed. Its unanswered messages may have been executed or
    /// not.
    pub(super) fn on_killed(&mut self, client: i64) {
        self.clients.entry(client).or_default().was_killed = true;
    }

    /// Whether a process has registered this name.
    pub(super) fn is_registered(&self, name: i64) -> bool {
        self.processes.contains_key(&name)
    }

    /// Whether a living process has this name.
    pub(super) fn is_living(&self, name: i64) -> bool {
        let mut processes = self.processes.get(&name).into_iter().flatten();
        processes.any(|id| self.clients.get(id).is_some_and(|client| !client.was_killed))
    }

    /// Number of unanswered messages of living clients.
    pub(super) fn unanswered(&self) -> u64 {
        let living = self.clients.values().filter(|client| !client.was_killed);
        living
            .map(|client| {
                let answered = client.acknowledged.len() as u64;
                let keyed = client.keyed.iter().filter(|it| it.1.is_some()).count() as u64;
                client.submitted.cast_unsigned().saturating_sub(answered) + keyed
            })
            .sum()
    }

    /// Returns an error text for each client that received an answer although its message was not
    /// executed (I-9).
    pub(super) fn find_lost_messages(&self) -> Vec<String> {
        let clients = self.clients.iter();
        clients
            .filter(|(_, client)| client.acknowledged.iter().any(|&it| it > client.executed))
            .map(|(id, Client { executed, .. })| {
                format!("I-9: client {id}: got an answer beyond last executed message {executed}")
            })
            .collect()
    }
}

fn message_seed(seed: u64, (client, number): MessageId) -> u64 {
    seed ^ client.cast_unsigned() ^ (number.cast_unsigned() << 32)
}

/// Writes the content of a message into `target`. Without `length_override`, most messages are
/// short, and one in 32 takes several fragments.
fn fill_message(seed: u64, id: MessageId, length_override: Option<usize>, target: &mut Vec<u8>) {
    let mut rng = Rng::new(message_seed(seed, id), "content");
    let length = match rng.below(32) {
        0 => 1_500 + rng.below(3_500),
        1..=8 => 4 + rng.below(600),
        _ => 4 + rng.below(60),
    };
    let length = length_override.unwrap_or_else(|| usize::try_from(length).unwrap_or(usize::MAX));
    fill(&mut rng, length, target);
}
