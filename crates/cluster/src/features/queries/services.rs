//! Holds queries until they have a read position: the log position that a service must reach before
//! it answers. Then passes the queries to the services, and receives the answers.
//!
//! Queries do not share a stream with the module's commands to the services. So waiting queries
//! cannot delay an election or a snapshot.

use std::collections::{BTreeMap, VecDeque};

use client::{ExclusivePublication, FragmentAssembler, Handle, ImageEvent, Subscription};
use consensus::{ModuleState, ReadTicket};
use runtime::{Nanos, Now, Work};
use wire::cluster::query::load::{BUSY, QueryBegun};
use wire::cluster::query::{
    AnswerStatus, PAYLOAD_LENGTH_MAX, QueryDetails, QueryRequest, ServiceAnswer, ServiceQuery,
    answer_stream, encode_into, query_stream,
};
use wire::message::Message as _;
use wire::position::Position;

use super::running::RunningQueries;
use super::{Event, POLL_INTERVAL, Resource, answer_term_length, failure_answer};
use crate::member::Errors;
use crate::options::config::{ChannelsConfig, Settings};

/// Limits of the queue of one service: number of queries, and their bytes.
const QUERIES_MAX: usize = 16_384;
const QUEUED_BYTES_MAX: usize = 8 << 20;
/// A query that has not reached its service after this time fails as unavailable.
const QUERY_TIMEOUT: Nanos = Nanos::from_secs(1);
/// If a running service container has not subscribed to its new query stream after this time, it is
/// assumed not to support queries.
const SUBSCRIBER_TIMEOUT: Nanos = Nanos::from_millis(200);
/// Maximum number of fragments of answers that one duty cycle reads.
const FRAGMENT_LIMIT: usize = 256;

/// Whether the services of a module in this state are neither starting nor ending.
pub(super) const fn are_running(state: ModuleState) -> bool {
    matches!(state, ModuleState::Active | ModuleState::Suspended | ModuleState::Snapshot)
}

pub(super) struct QueryServices {
    handle: Handle,
    service_stream_id: i32,
    service_count: usize,
    /// A container gives its stream of answers the term length of its stream of queries.
    term_length: i32,
    /// By service id. A service has a queue from its first query on.
    queues: BTreeMap<i32, Queue>,
    answers: Option<Resource<Subscription>>,
    pub(super) running: RunningQueries,
    assembler: FragmentAssembler,
    buffer: Vec<u8>,
}

/// The queries that wait for a read position, or for room in the stream to their service.
struct Queue {
    publication: Resource<ExclusivePublication>,
    /// When the container counts as one without queries. `None` until the driver has created
    /// `publication`; [`Nanos::MAX`] once a container has subscribed.
    unsupported_at: Option<Nanos>,
    queries: VecDeque<WaitingQuery>,
    /// Principal and payload of each query, in the order of `queries`.
    bytes: VecDeque<u8>,
}

#[derive(Clone, Copy)]
struct WaitingQuery {
    session_id: i64,
    query_id: i64,
    /// `None` on a standby, whose queries get the read position -1.
    ticket: Option<ReadTicket>,
    deadline: Nanos,
    is_abandoned: bool,
    details: QueryDetails,
    principal_length: usize,
    payload_length: usize,
}

impl QueryServices {
    pub(super) fn new(handle: &Handle, settings: &Settings, config: &ChannelsConfig) -> Self {
        Self {
            handle: handle.clone(),
            service_stream_id: config.service_stream_id,
            service_count: settings.consensus.service_count,
            term_length: answer_term_length(settings),
            queues: BTreeMap::new(),
            answers: None,
            running: RunningQueries::default(),
            assembler: FragmentAssembler::new(),
            buffer: Vec::new(),
        }
    }

    /// Whether no query waits in a queue.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.queues.values().all(|queue| queue.queries.is_empty())
    }

    /// Queues a query for its service. An error has the status and the reason to send to the
    /// client.
    pub(super) fn enqueue(
        &mut self,
        request: &QueryRequest<'_>,
        (principal, details): (&[u8], QueryDetails),
        ticket: Option<ReadTicket>,
        now: Now,
    ) -> Result<(), (AnswerStatus, &'static str)> {
        let &QueryRequest { session_id, query_id, service_id, payload } = request;
        if !usize::try_from(service_id).is_ok_and(|id| id < self.service_count) {
            return Err((AnswerStatus::Refused, "the cluster has no service with this id"));
        }
        if payload.len() > PAYLOAD_LENGTH_MAX {
            return Err((AnswerStatus::Refused, "the query exceeds the limit of 120 KiB"));
        }
        if self.running.is_busy(service_id, now.mono) {
            return Err((AnswerStatus::Unavailable, BUSY));
        }
        let Self { handle, service_stream_id, term_length, queues, answers, .. } = self;
        answers.get_or_insert_with(|| {
            let stream_id = answer_stream(*service_stream_id);
            Resource::Requested(handle.add_subscription("aeron:ipc", stream_id))
        });
        let queue = queues.entry(service_id).or_insert_with(|| {
            let channel = format!("aeron:ipc?alias=queries|term-length={term_length}|elastic=true");
            let stream_id = query_stream(*service_stream_id, service_id);
            let pending = handle.add_exclusive_publication(&channel, stream_id);
            let (queries, bytes) = (VecDeque::new(), VecDeque::new());
            Queue {
                publication: Resource::Requested(pending),
                unsupported_at: None,
                queries,
                bytes,
            }
        });
        if queue.queries.len() >= QUERIES_MAX || queue.bytes.len() >= QUEUED_BYTES_MAX {
            return Err((AnswerStatus::Unavailable, "too many queries are waiting"));
        }
        queue.bytes.extend(principal);
        queue.bytes.extend(payload);
        queue.queries.push_back(WaitingQuery {
            session_id,
            query_id,
            ticket,
            deadline: now.mono + QUERY_TIMEOUT,
            is_abandoned: false,
            details,
            principal_length: principal.len(),
            payload_length: payload.len(),
        });
        Ok(())
    }

    /// Drops the waiting queries of a client that has sent them elsewhere.
    pub(super) fn abandon(&mut self, session_id: i64) {
        let queries = self.queues.values_mut().flat_map(|queue| &mut queue.queries);
        queries.for_each(|query| query.is_abandoned |= query.session_id == session_id);
    }

    /// Passes queries with a read position to their services. Passes the services' answers, and the
    /// failures of queries, to `on_answer`. A stream that the driver has refused is requested again
    /// for the next query. `are_running` is false while the services start or end.
    pub(super) fn do_work(
        &mut self,
        (read_position, are_running): (&impl Fn(ReadTicket) -> Option<Position>, bool),
        now: Now,
        errors: &mut Errors,
        mut on_answer: impl FnMut(&ServiceAnswer<'_>),
    ) -> Work {
        let Self { queues, answers, running, assembler, buffer, .. } = self;
        let mut work = Work::NONE;
        queues.retain(|_, queue| {
            if let Err(error) = queue.publication.poll() {
                errors.report(Event::NoQueryStream(error));
                return false;
            }
            work = work.and(queue.drain((read_position, are_running), buffer, now, &mut on_answer));
            true
        });
        match answers.as_mut().map(Resource::poll) {
            Some(Ok(Some(subscription))) => {
                subscription.poll_image_events(|event| {
                    if let ImageEvent::Unavailable(image) = event {
                        assembler.remove(image.session_id());
                    }
                });
                work = work.and(Work::done(subscription.poll(FRAGMENT_LIMIT, |fragment| {
                    assembler.on_fragment(fragment, |message| {
                        if let Ok(query) = QueryBegun::decode(message.payload()) {
                            return running.on_begun(query, now);
                        }
                        match ServiceAnswer::decode(message.payload()) {
                            Ok(answer) => {
                                running.on_answer(answer.session_id, answer.query_id);
                                on_answer(&answer);
                            }
                            Err(error) => errors.report(Event::InvalidAnswer(error)),
                        }
                    });
                })));
            }
            Some(Err(error)) => {
                errors.report(Event::NoAnswerStream(error));
                *answers = None;
            }
            Some(Ok(None)) | None => {}
        }
        work.due(running.poll(now.mono))
    }
}

impl Queue {
    fn drain(
        &mut self,
        (read_position, are_running): (&impl Fn(ReadTicket) -> Option<Position>, bool),
        buffer: &mut Vec<u8>,
        now: Now,
        on_failure: &mut impl FnMut(&ServiceAnswer<'_>),
    ) -> Work {
        let Resource::Created(publication) = &mut self.publication else { return Work::NONE };
        let unsupported_at = self.unsupported_at.get_or_insert(now.mono + SUBSCRIBER_TIMEOUT);
        if publication.is_connected() {
            *unsupported_at = Nanos::MAX;
        }
        let is_subscription_overdue = now.mono >= *unsupported_at;
        let mut done = 0;
        while let Some(&query) = self.queries.front() {
            let WaitingQuery { session_id, query_id, principal_length, .. } = query;
            let length = principal_length + query.payload_length;
            if self.bytes.as_slices().0.len() < length {
                self.bytes.make_contiguous();
            }
            let (encoded_principal, payload) =
                self.bytes.as_slices().0[..length].split_at(principal_length);
            let position = query.ticket.map_or(Some(Position(-1)), read_position);
            let is_sent = position.filter(|_| !query.is_abandoned).is_some_and(|position| {
                let read_position = position.0;
                let message = ServiceQuery {
                    session_id,
                    query_id,
                    read_position,
                    encoded_principal,
                    payload,
                };
                encode_into(&message, buffer);
                let start = buffer.len();
                buffer.resize(start + query.details.encoded_length(), 0);
                let _fits = query.details.encode(&mut buffer[start..]);
                // The container drops what is too old. The first offer may only end a term.
                (0..2)
                    .any(|_| publication.offer_with_reserved(&[buffer], |_, _| now.epoch.0).is_ok())
            });
            if !is_sent && !query.is_abandoned {
                let (status, reason) = match position {
                    _ if is_subscription_overdue && are_running => (
                        AnswerStatus::Unsupported,
                        "the service's container does not support queries",
                    ),
                    _ if now.mono < query.deadline => {
                        return Work::done(done).due(now.mono + POLL_INTERVAL);
                    }
                    None => (AnswerStatus::Unavailable, "no leader was confirmed by a majority"),
                    Some(_) if !publication.is_connected() => {
                        (AnswerStatus::Unavailable, "the service is not running")
                    }
                    Some(_) => (AnswerStatus::Unavailable, "the service is behind"),
                };
                on_failure(&failure_answer(session_id, query_id, status, reason));
            }
            self.queries.pop_front();
            self.bytes.drain(..length);
            done += 1;
        }
        Work::done(done)
    }
}

#[cfg(test)]
mod tests {
    use fixtures::simulated::{client_config, connect_in_new_process, start_driver};
    use sim::World;

    use super::*;
    use crate::testing;

    /// The status of a query that no service answers. If `had_container` is true, a container has
    /// subscribed to queries and then ended.
    fn status(had_container: bool, are_running: bool) -> AnswerStatus {
        let mut world = World::new(1);
        let host = world.add_host("node", &[[10, 0, 0, 1].into()]);
        start_driver(&mut world, host, driver::Config::small("/dev/shm/driver"));
        let (_, mut client) =
            connect_in_new_process(&mut world, host, client_config("/dev/shm/driver"));
        let (config, handle) = (testing::config(), client.handle());
        let mut services = QueryServices::new(&handle, &config.check().unwrap(), &config.channels);
        let stream_id = query_stream(config.channels.service_stream_id, 0);
        let mut container = had_container.then(|| handle.add_subscription("aeron:ipc", stream_id));
        let (alone, empty) = (config.check().unwrap().consensus, consensus::Recovery::empty());
        let mut core = consensus::Consensus::new(alone, &empty, 1, world.now(host));
        let mut status = None;
        let request = QueryRequest { session_id: 1, query_id: 1, service_id: 0, payload: b"" };
        let sender = (&b""[..], QueryDetails { time: 0, is_operator: false });
        services.enqueue(&request, sender, Some(core.admit_query()), world.now(host)).unwrap();
        for pass in 0..200 {
            container.take_if(|_| pass == 15);
            let (now, state) = (world.now(host), (&|_| None, are_running));
            let _ = client.do_work(now).unwrap();
            let _ =
                services.do_work(state, now, &mut Errors::default(), |it| status = Some(it.status));
            world.wake(host);
            world.run_for(Nanos::from_millis(10));
        }
        status.unwrap()
    }

    #[test]
    fn queries_are_unsupported_only_if_a_running_container_has_never_subscribed() {
        assert_eq!(status(false, true), AnswerStatus::Unsupported);
        assert_eq!(status(true, true), AnswerStatus::Unavailable);
        assert_eq!(status(false, false), AnswerStatus::Unavailable);
    }
}
