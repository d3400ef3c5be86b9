//! Receives queries from the consensus module, and sends the service's answers back.
//!
//! Each query has a read position: the service must execute the log up to there before it answers.
//! Until then the query stays unread in its stream. So the stream serves as the queue, and its flow
//! control limits how many queries wait.

use std::collections::VecDeque;
use std::sync::Arc;

use client::{Action, ExclusivePublication, FragmentAssembler, Handle, OfferError, Subscription};
use cluster_client::place_at;
use runtime::background::Workers;
use runtime::{Nanos, Now, Ports, Work};
use wire::cluster::feed::{FeedMessage, MAGIC, ServiceTraits, Start};
use wire::cluster::ingress::SESSION_HEADER_LENGTH;
use wire::cluster::private_events::{FOR_GATEWAY, Reader};
use wire::cluster::query::load::{BUSY, QueryBegun};
use wire::cluster::query::{
    AnswerStatus, QueryDetails, ServiceAnswer, ServiceQuery, answer_stream, encode_into,
    query_stream,
};
use wire::cluster::rules::DEFAULTS_FORMAT;
use wire::cluster::topics::{TOPIC_RULE, TopicFilter, TopicsRead};
use wire::message::Message as _;
use wire::numbered::MARKED_HEADER_LENGTH;
use wire::numbered::envelope::{Envelope, is_gateway, is_member};
use wire::position::{Position, StreamId};

use crate::config::Config;
use crate::container::query_load::QueryLoad;
use crate::feed::pager::Consumer;
use crate::feed::reads::Reads;
use crate::host::Host;
use crate::interface::cluster::Event;
use crate::interface::query::{Query, QueryError};
use crate::link::stream::Stream;

/// Maximum number of fragments that one pass reads, so that queries delay the log only briefly.
const FRAGMENT_LIMIT: usize = 64;
/// Once the queries of a pass have taken this long, the log has its turn.
const TURN: Nanos = Nanos::from_millis(5);
/// Maximum length in bytes of the reason for a refusal; the rest is cut off.
const REASON_LENGTH_MAX: usize = 1_024;

/// Room for the notices that a call begins and has returned, also around the end of a term. If the
/// second found no memory or met back pressure, the query would count as running, and clients would
/// blame it if the service hung in its next event.
const NOTICES_LENGTH: usize = 512;

/// While this many bytes of answers wait for a fingerprint, no further query is read.
const HELD_BYTES_MAX: usize = 16 << 20;

/// An answer to a query may be as long as one to a numbered message, which has these headers.
const ANSWER_HEADER_LENGTH: usize = SESSION_HEADER_LENGTH + MARKED_HEADER_LENGTH;

/// The two streams for queries. The stream for answers is created when the module has its first
/// query for this service.
pub(crate) struct QueryLink {
    query_stream: StreamId,
    answer_stream: StreamId,
    queries: Stream<Subscription>,
    answers: Stream<ExclusivePublication>,
    assembler: FragmentAssembler,
    desk: Desk,
}

/// Turns queries into answers.
struct Desk {
    workers: Arc<dyn Workers>,
    load: QueryLoad,
    /// The buffer into which the service writes.
    answer: Vec<u8>,
    /// An encoded answer that is not sent yet; otherwise empty.
    unsent: Vec<u8>,
    /// While the module takes the last call for running.
    end_notice: Option<QueryBegun>,
    /// Encoded answers that wait for a fingerprint, each with the last event that it has seen.
    /// Under load the state is never confirmed at the moment of a query, so the query itself cannot
    /// wait.
    held: VecDeque<(Position, Vec<u8>)>,
    held_bytes: usize,
}

impl QueryLink {
    pub(crate) fn new(config: &Config, ports: &Ports) -> Self {
        Self {
            query_stream: query_stream(config.service_stream_id, config.service_id),
            answer_stream: answer_stream(config.service_stream_id),
            queries: Stream::RequestAt(Nanos(i64::MIN)),
            answers: Stream::RequestAt(Nanos(i64::MIN)),
            assembler: FragmentAssembler::new(),
            desk: Desk {
                workers: Arc::clone(&ports.workers),
                load: QueryLoad::default(),
                answer: Vec::new(),
                unsent: Vec::new(),
                end_notice: None,
                held: VecDeque::new(),
                held_bytes: 0,
            },
        }
    }

    /// Opens the streams. Appends messages for the error log to `errors`.
    pub(crate) fn connect(&mut self, handle: &Handle, now: Now, errors: &mut Vec<String>) {
        if self.is_open() {
            return;
        }
        self.queries.poll(now, errors, || handle.add_subscription("aeron:ipc", self.query_stream));
        let Stream::Open(queries) = &mut self.queries else { return };
        queries.update();
        if let Some(term_length) = queries.images().last().map(client::Image::term_length) {
            self.answers.poll(now, errors, || {
                let channel =
                    format!("aeron:ipc?alias=answers|term-length={term_length}|elastic=true");
                handle.add_exclusive_publication(&channel, self.answer_stream)
            });
        }
    }

    /// Whether both streams are open. The stream for answers is opened only after the module has
    /// received its first query for this service.
    #[inline]
    pub(crate) const fn is_open(&self) -> bool {
        matches!(self.answers, Stream::Open(_))
    }

    /// Returns false while an earlier answer is unsent.
    pub(crate) fn send(&mut self, answer: &ServiceAnswer<'_>) -> bool {
        let (Stream::Open(answers), []) = (&mut self.answers, &self.desk.unsent[..]) else {
            return false;
        };
        encode_into(answer, &mut self.desk.unsent);
        flush(answers, &mut self.desk.unsent);
        true
    }

    /// Answers the queries whose read position is at or before `executed_position`, the position up
    /// to which the service has executed the log.
    pub(crate) fn answer(
        &mut self,
        host: &mut Host,
        executed_position: Position,
        (reads, now): (&mut Reads, Now),
        errors: &mut Vec<String>,
    ) -> Work {
        let Self { queries: Stream::Open(queries), answers: Stream::Open(answers), .. } = self
        else {
            return Work::NONE;
        };
        let desk = &mut self.desk;
        if !desk.release(answers, host) || host.has_failed() {
            return Work::NONE;
        }
        let (mut spent, mut is_idle) = (Nanos(0), true);
        let count = queries.controlled_poll(FRAGMENT_LIMIT, |fragment| {
            self.assembler.on_fragment_controlled(fragment, |message| {
                let Ok(request) = ServiceQuery::decode(message.payload()) else {
                    errors.push("invalid query from the consensus module".to_string());
                    return Action::Continue;
                };
                // An earlier module sends no time.
                let sent = Some(Nanos(message.reserved_value())).filter(|it| it.0 != 0);
                is_idle = false;
                let has_room = desk.unsent.is_empty() && desk.held_bytes < HELD_BYTES_MAX;
                if request.read_position > executed_position.0 || !has_room {
                    return Action::Abort;
                }
                let details = details_of(message.payload(), &request);
                let client = (&request, details.is_operator);
                let status = match route(host, client, (reads, now.mono), &mut desk.answer) {
                    Route::Later => return Action::Continue,
                    Route::Container(status) => status,
                    Route::Service(request) => {
                        let times = (sent, Nanos(now.epoch.0) + spent);
                        let Some((status, duration)) =
                            desk.run(host, (&request, details), answers, times)
                        else {
                            return Action::Abort;
                        };
                        spent = spent + duration;
                        status
                    }
                };
                desk.queue_answer(host, &request, status, sent.is_some());
                match spent < TURN && desk.send_answer(answers) {
                    true => Action::Continue,
                    false => Action::Break,
                }
            })
        });
        if is_idle {
            desk.load.on_idle();
        }
        Work::done(count)
    }
}

impl Desk {
    /// If the answer finds no room, at least tells the module that the call has returned.
    #[inline]
    fn send_answer(&mut self, answers: &mut ExclusivePublication) -> bool {
        let is_sent = flush(answers, &mut self.unsent);
        if let Some(notice) = self.end_notice.take().filter(|_| !is_sent) {
            encode_into(&notice, &mut self.answer);
            self.end_notice = (!flush(answers, &mut self.answer)).then_some(notice);
        }
        is_sent
    }

    /// Sends the answers that may leave. Returns false if one has found no room.
    #[inline]
    fn release(&mut self, answers: &mut ExclusivePublication, host: &Host) -> bool {
        while self.send_answer(answers)
            && self.held.front().is_some_and(|it| host.gate.releases(it.0))
            && let Some((_, released)) = self.held.pop_front()
        {
            (self.held_bytes, self.unsent) = (self.held_bytes - released.len(), released);
        }
        self.unsent.is_empty()
    }

    /// Calls the service, unless the query is no longer worth it. Also returns the time of the
    /// call; `None` if the module cannot be told of it yet.
    fn run(
        &mut self,
        host: &mut Host,
        (request, details): (&ServiceQuery<'_>, QueryDetails),
        answers: &mut ExclusivePublication,
        (sent, now): (Option<Nanos>, Nanos),
    ) -> Option<(AnswerStatus, Nanos)> {
        let id = (request.session_id, request.query_id);
        if let Some(sent) = sent {
            if !self.load.admits(id, sent, now) {
                BUSY.as_bytes().clone_into(&mut self.answer);
                return Some((AnswerStatus::Unavailable, Nanos(0)));
            }
            encode_into(&begun(host, request, now.0), &mut self.answer);
            let has_room = answers.available_window() >= NOTICES_LENGTH as i64
                && client::reserve_pages(answers, NOTICES_LENGTH);
            (has_room && flush(answers, &mut self.answer)).then_some(())?;
            self.end_notice = Some(begun(host, request, 0));
        }
        let length_max = answers.message_length_max() - ANSWER_HEADER_LENGTH;
        let began = self.workers.stopwatch();
        let status = execute(host, (request, details), (&mut self.answer, length_max));
        let duration = self.workers.stopwatch() - began;
        self.load.on_answered(id, duration, now + duration);
        Some((status, duration))
    }

    fn queue_answer(
        &mut self,
        host: &Host,
        request: &ServiceQuery<'_>,
        status: AnswerStatus,
        is_watched: bool,
    ) {
        let &ServiceQuery { session_id, query_id, .. } = request;
        let (log_position, payload) = (host.event.position.0, &self.answer[..]);
        let message = ServiceAnswer { session_id, query_id, log_position, status, payload };
        encode_into(&message, &mut self.unsent);
        let last_event = host.gate.last_event();
        if !host.gate.releases(last_event) {
            self.held_bytes += self.unsent.len();
            self.held.push_back((last_event, std::mem::take(&mut self.unsent)));
            if is_watched {
                encode_into(&begun(host, request, 0), &mut self.unsent);
            }
        }
    }
}

/// An earlier module sends none.
fn details_of(message: &[u8], request: &ServiceQuery<'_>) -> QueryDetails {
    let bytes = message.get(request.encoded_length()..).unwrap_or_default();
    QueryDetails::decode(bytes).unwrap_or(QueryDetails { time: 0, is_operator: false })
}

const fn begun(host: &Host, request: &ServiceQuery<'_>, epoch_ns: i64) -> QueryBegun {
    let &ServiceQuery { session_id, query_id, .. } = request;
    QueryBegun { session_id, query_id, epoch_ns, service_id: host.event.service_id }
}

/// Who answers a query.
enum Route<'a> {
    Container(AnswerStatus),
    /// The feed, when it has events.
    Later,
    /// With the principal and the payload that the service sees.
    Service(ServiceQuery<'a>),
}

/// Tells the container's queries from those of the service.
fn route<'a>(
    host: &mut Host,
    (request, is_operator): (&ServiceQuery<'a>, bool),
    (reads, now): (&mut Reads, Nanos),
    answer: &mut Vec<u8>,
) -> Route<'a> {
    let envelope = Envelope::open(request.payload);
    let own = FeedMessage::decode(envelope.payload).ok().flatten();
    let (status, reason) = match (envelope.principal(request.encoded_principal), own) {
        (None, _) => (AnswerStatus::Refused, "only a gateway may name a caller"),
        (Some(principal), Some(FeedMessage::FeedRead(read))) if read.magic == MAGIC => {
            let is_for_gateway =
                envelope.key == FOR_GATEWAY && is_gateway(request.encoded_principal);
            let rest = envelope.payload.get(read.encoded_length()..).unwrap_or_default();
            let details = TopicsRead::decode(rest).ok();
            match admit(host, (read.start, details), principal, (is_operator, is_for_gateway)) {
                Err(reason) => (AnswerStatus::Refused, reason),
                Ok(consumer) => match reads.add(request, (read, details, consumer), now) {
                    true => return Route::Later,
                    false => (AnswerStatus::Unavailable, "too many reads of the feed are waiting"),
                },
            }
        }
        _ if request.read_position < 0 => {
            (AnswerStatus::Unsupported, "a standby has only the feed")
        }
        (Some(principal), Some(FeedMessage::ServiceTraits(it))) if it.magic == MAGIC => {
            let (is_typed, is_gateway) = (host.managed().is_some(), is_gateway(principal));
            let accepts_callers = host.agrees(|it| it.accepts_callers());
            let knows_sockets = host.managed().is_some_and(|it| it.format() >= DEFAULTS_FORMAT);
            // Differs from the query, which an earlier container may have passed to an echo.
            let magic = !MAGIC;
            encode_into(
                &ServiceTraits { magic, is_typed, accepts_callers, is_gateway, knows_sockets },
                answer,
            );
            return Route::Container(AnswerStatus::Answered);
        }
        (Some(encoded_principal), _) => {
            let request = ServiceQuery { encoded_principal, payload: envelope.payload, ..*request };
            return Route::Service(request);
        }
    };
    reason.as_bytes().clone_into(answer);
    Route::Container(status)
}

/// Decides what a principal sees of the feed, or why it may not make this read.
fn admit(
    host: &mut Host,
    (start, details): (Start, Option<TopicsRead<'_>>),
    principal: &[u8],
    (is_operator, is_for_gateway): (bool, bool),
) -> Result<Consumer, &'static str> {
    let forbidden = "the service does not let this principal read its feed";
    if !is_member(principal) && !host.agrees(|it| it.may_read_feed(principal)) {
        return Err(forbidden);
    }
    let topics = details.map(|it| TopicFilter::decode(it.topics).ok_or(TOPIC_RULE)).transpose()?;
    let names = topics.as_ref().map_or(&[][..], TopicFilter::names);
    if details.is_some_and(|it| it.needs_public)
        && !host.typed_agrees(|service| names.iter().all(|it| service.is_public_topic(it)))
    {
        return Err("multicast carries only public topics: see Service::is_public_topic");
    }
    // A gateway could name each reader, and an operator could read the log.
    let sees_all = is_gateway(principal)
        || is_operator
        || host.typed_agrees(|it| it.shows_all_events(principal));
    let reader = match () {
        () if is_for_gateway => Reader::Gateway,
        () if sees_all => Reader::All,
        () => Reader::Named(principal.to_vec()),
    };
    // Only a member of an earlier build has a reason for another start.
    let is_allowed = sees_all || !matches!(start, Start::Unknown(_));
    is_allowed.then_some(Consumer { reader, sees_all, topics }).ok_or(forbidden)
}

/// Calls the service. Afterwards `answer` contains the answer, or the reason why there is none.
fn execute(
    host: &mut Host,
    (request, details): (&ServiceQuery<'_>, QueryDetails),
    (answer, max): (&mut Vec<u8>, usize),
) -> AnswerStatus {
    let query = Query {
        message: request.payload,
        principal: request.encoded_principal,
        position: host.event.position,
        time: host.event.time,
        arrival_ms: Event { time: host.event.time.max(details.time), ..host.event }.millis(),
        feed_place: place_at(host.tail.open.last),
        is_operator: details.is_operator,
    };
    answer.clear();
    let (status, reason) = match host.query(&query, answer) {
        _ if host.damage().is_some() => (AnswerStatus::Unavailable, "a table is damaged".into()),
        Ok(Ok(())) if answer.len() <= max => return AnswerStatus::Answered,
        Ok(Ok(())) => (AnswerStatus::Refused, QueryError::describe_too_long(answer.len(), max)),
        Ok(Err(error @ QueryError::Unsupported)) => (AnswerStatus::Unsupported, error.to_string()),
        Ok(Err(QueryError::Refused(reason))) => (AnswerStatus::Refused, reason),
        Err(panic) => {
            host.failures.log_panic(format!("the service panicked in query: {panic}"));
            (AnswerStatus::Refused, QueryError::PANICKED.to_string())
        }
    };
    *answer = reason.into_bytes();
    answer.truncate(REASON_LENGTH_MAX);
    status
}

/// Sends `unsent`, and clears it. Returns false if it has to be offered again later.
fn flush(answers: &mut ExclusivePublication, unsent: &mut Vec<u8>) -> bool {
    if unsent.is_empty() {
        return true;
    }
    let mut offered = answers.offer(unsent);
    if matches!(offered, Err(OfferError::AdminAction)) {
        offered = answers.offer(unsent);
    }
    if offered.is_ok() {
        unsent.clear();
    }
    offered.is_ok()
}
