//! What a service knows and can do besides its state. All of it is equal on all members.

pub(crate) mod connection;
pub(crate) mod options;
pub(crate) mod secret;
pub(crate) mod timestamp;
pub(crate) mod topic_counts;

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::ops::Range;

use cluster_service::library::{UNENCODABLE_EVENT, unreadable_event};
use cluster_service::{
    Cluster, ClusterSessionId, EventTooLong, FeedPlace, Outbox, OutboxError, Query, TimeUnit,
};
use wire::cluster::feed::EVENT_LENGTH_MAX;
use wire::cluster::private_events::PrivateEvent;

use self::connection::ConnectionId;
use self::options::Options;
use self::secret::{Draws, Salts};
use self::timestamp::Timestamp;
use self::topic_counts::TopicCounts;
use crate::codec::Codec;
use crate::codec::messages::decode_data;
use crate::data::Data;

/// The circumstances of a command or a timer.
pub struct Context<'a, S> {
    pub(crate) scope: Scope<'a>,
    service: PhantomData<fn() -> S>,
}

/// What a service does when one of its [`Timers<K>`](crate::Timers) is due.
#[diagnostic::on_unimplemented(message = "`{Self}` has timers, so it needs `impl OnTimer<{K}>`")]
pub trait OnTimer<K>: Sized {
    /// The timer is no longer set. Set it again to repeat it.
    fn on_timer(&mut self, context: &mut Context<'_, Self>, key: K);
}

/// A service that sends messages which must arrive: see [`Context::report`].
pub trait Reports {
    /// What it sends.
    type Report: Data;
}

/// A service with a feed: see [`Context::emit`].
pub trait Events {
    /// What it emits.
    type Event: Data;

    /// An encoding of the feed, such as SBE, in place of [`Options::event_codec`]
    /// (docs/services/plain-messages.md). It is part of the rules.
    const CODEC: Option<EventCodec<Self::Event>> = None;
}

/// See [`Events::CODEC`].
pub struct EventCodec<E> {
    /// Appends the event to the bytes.
    pub encode: fn(&E, &mut Vec<u8>),
    /// For consumers in Rust, tests and `coracle replay`.
    pub decode: fn(&[u8]) -> Option<E>,
}

/// Decodes the payload of an event of the service `S`.
pub fn decode_event<S: Events>(payload: &[u8]) -> Result<S::Event, String> {
    let Some(codec) = S::CODEC else { return decode_data(payload) };
    (codec.decode)(payload).ok_or_else(|| "the codec of the events refuses it".to_string())
}

/// A [`Context`] without the type of the service.
pub(crate) struct Scope<'a> {
    pub(crate) cluster: Cluster<'a>,
    pub(crate) session: Option<ClusterSessionId>,
    pub(crate) connection: Option<ConnectionId>,
    pub(crate) outbox: &'a mut Outbox,
    pub(crate) caller: Option<&'a [u8]>,
    pub(crate) options: &'a Options,
    pub(crate) effects: &'a mut Effects,
    /// Set while a handler is repeated after a return to the checkpoint: its first time, in
    /// the unit of the log.
    pub(crate) repeated_time: Option<i64>,
    pub(crate) draws: Draws<'a>,
    pub(crate) topics: &'a TopicCounts,
    /// From format 4 on, floats in JSON are exact, and events must be readable.
    pub(crate) is_exact: bool,
    /// Whether an unknown field is refused, and NaN in JSON.
    pub(crate) is_strict: bool,
}

/// What handlers have done through their contexts.
#[derive(Default)]
pub(crate) struct Effects {
    /// The events of the present handler, and where each ends. Other bytes may follow.
    pub(crate) bytes: Vec<u8>,
    pub(crate) event_ends: Vec<usize>,
    pub(crate) sent: Sent,
    pub(crate) wants_undo: bool,
    pub(crate) has_answered_err: bool,
    /// Whether the present secret has been used. This is no part of the state.
    pub(crate) has_drawn: bool,
    pub(crate) salts: Salts,
    /// What `report` has returned since the checkpoint.
    pub(crate) reports: VecDeque<Result<u64, OutboxError>>,
}

/// What the present handler sends to sessions of plain messages.
#[derive(Default)]
pub(crate) struct Sent {
    pub(crate) messages: Vec<(ClusterSessionId, Range<usize>)>,
    pub(crate) bytes: Vec<u8>,
}

impl Effects {
    /// Drops what the handler before has emitted and sent.
    #[inline]
    pub(crate) fn clear(&mut self) {
        self.event_ends.clear();
        self.sent.messages.clear();
        self.sent.bytes.clear();
    }

    /// Drops the bytes after the events, and returns where those end.
    #[inline]
    pub(crate) fn truncate(&mut self) -> usize {
        self.bytes.truncate(self.event_ends.last().copied().unwrap_or(0));
        self.bytes.len()
    }

    /// Encodes a value after the events.
    #[inline]
    fn encode(&mut self, codec: Codec, value: &impl Data, is_strict: bool) -> Option<&[u8]> {
        let start = self.truncate();
        codec.encode_data(value, &mut self.bytes, is_strict).ok().map(|()| &self.bytes[start..])
    }
}

impl<'a, S> Context<'a, S> {
    pub(crate) const fn new(scope: Scope<'a>) -> Self {
        Self { scope, service: PhantomData }
    }

    pub(crate) fn note_answer<A: Data>(&mut self, answer: &A) {
        self.scope.effects.has_answered_err = A::IS_ERR.is_some_and(|is_err| is_err(answer));
    }

    /// The time stamp of the event in the log, in milliseconds since 1970.
    #[must_use]
    pub fn time(&self) -> i64 {
        self.ticks() / ticks_per_milli(&self.scope.cluster)
    }

    /// The same time in nanoseconds. It is as fine as the cluster's `time_unit`.
    #[must_use]
    pub fn timestamp(&self) -> Timestamp {
        let nanos_per_tick = 1_000_000 / ticks_per_milli(&self.scope.cluster);
        Timestamp::from_nanos(self.ticks().saturating_mul(nanos_per_tick))
    }

    fn ticks(&self) -> i64 {
        self.scope.repeated_time.unwrap_or_else(|| self.scope.cluster.time())
    }

    /// The caller's connection (docs/services/connections.md). `None` for a request by HTTP, for
    /// the offer of another service, and in a timer.
    #[must_use]
    pub const fn connection(&self) -> Option<ConnectionId> {
        self.scope.connection
    }

    /// A random number that all members agree on, and that no caller can predict.
    ///
    /// # Panics
    /// The cluster began with an earlier Coracle, and `coracle activate` has not been run since.
    pub fn random(&mut self) -> u64 {
        u64::from_le_bytes(self.random_bytes())
    }

    /// Like [`Context::random`], from 0 up to `bound`, but without `bound` itself.
    ///
    /// # Panics
    /// Also if `bound` is 0.
    pub fn random_below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "random_below(0): there is no such number");
        // With twice as many bits, the remainder favours no number measurably.
        (u128::from_le_bytes(self.random_bytes()) % u128::from(bound)) as u64
    }

    /// Like [`Context::random`], for a code or a token. 16 bytes cannot be guessed.
    pub fn random_bytes<const N: usize>(&mut self) -> [u8; N] {
        let rule =
            "random values need format 8: run `coracle activate` (docs/operating/upgrade.md)";
        try_random_bytes(self).unwrap_or_else(|| panic!("{rule}"))
    }

    /// Undoes all that this handler does to the state, the timers, the events and the reports, once
    /// it has returned. Its answer is sent all the same. An answer that is an `Err` needs no such
    /// call (docs/services/transactions.md).
    pub const fn undo(&mut self) {
        self.scope.effects.wants_undo = true;
    }

    /// The name of the client's key, or of a gateway's caller. For a user with a JWT it is `user:`
    /// and the subject. Empty without one, and for a timer.
    #[must_use]
    pub fn principal(&self) -> &str {
        if let Some(caller) = self.scope.caller {
            return str::from_utf8(caller).unwrap_or_default();
        }
        self.scope.session.map_or("", |session| principal_of(&self.scope.cluster, session))
    }
}

impl<S: Events> Context<'_, S> {
    /// Adds an event to the feed, for any number of consumers (docs/services/feed.md).
    ///
    /// # Errors
    /// Its encoding exceeds 100 KiB; the [codec](Options::event_codec) cannot encode it; or, once
    /// the cluster is activated, consumers could not read it as the same value.
    pub fn emit(&mut self, event: &S::Event) -> Result<(), EventTooLong> {
        let start = self.scope.effects.truncate();
        self.add_event(start, event)
    }

    /// Like [`Context::emit`], for an event that only these principals get, and those that
    /// [may read all events](crate::Service::may_read_all_events).
    ///
    /// # Errors
    /// The same, with the names counted into the length; or a name exceeds 255 bytes.
    pub fn emit_to(
        &mut self,
        readers: impl IntoIterator<Item = impl AsRef<str>>,
        event: &S::Event,
    ) -> Result<(), EventTooLong> {
        let start = self.begin_private(readers)?;
        self.add_event(start, event)
    }

    /// Returns where the event begins.
    pub(crate) fn begin_private(
        &mut self,
        readers: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<usize, EventTooLong> {
        // From format 9 on, an event gets its salt once its handler has taken effect.
        let salt = if self.scope.is_strict { None } else { try_random_bytes(self) };
        let start = self.scope.effects.truncate();
        PrivateEvent::begin(salt.unwrap_or_default(), readers, &mut self.scope.effects.bytes)
            .map(|()| start)
            .ok_or(UNENCODABLE_EVENT)
    }

    /// Completes the event that begins at `start`.
    #[inline]
    pub(crate) fn add_event(&mut self, start: usize, event: &S::Event) -> Result<(), EventTooLong> {
        let Scope { cluster, options, effects, is_exact, .. } = &mut self.scope;
        let (codec, payload_start) = (options.event_codec, effects.bytes.len());
        match S::CODEC {
            Some(own) => (own.encode)(event, &mut effects.bytes),
            None => codec.encode(event, &mut effects.bytes).map_err(|_| UNENCODABLE_EVENT)?,
        }
        let (bytes, payload) = (&effects.bytes[start..], &effects.bytes[payload_start..]);
        if bytes.len() > EVENT_LENGTH_MAX {
            // This only makes the error.
            return cluster.emit(bytes);
        }
        let is_readable = match S::CODEC {
            // A client may choose the first bytes, and must not name readers or a topic by them.
            Some(_) => PrivateEvent::payload_of(payload).len() == payload.len(),
            None => !*is_exact || codec.is_readable(event, payload),
        };
        if !is_readable {
            return Err(unreadable_event(bytes.len()));
        }
        effects.event_ends.push(effects.bytes.len());
        Ok(())
    }
}

impl<S: Reports> Context<'_, S> {
    /// Keeps a report until the client of `recipient` has acknowledged it. Returns its number.
    ///
    /// # Errors
    /// A [limit](crate::Options::reports) is reached, or the codec cannot encode the report.
    pub fn report(&mut self, recipient: i64, report: &S::Report) -> Result<u64, OutboxError> {
        let Scope { cluster, outbox, options, effects, repeated_time, is_strict, .. } =
            &mut self.scope;
        if repeated_time.is_some() {
            return effects.reports.pop_front().unwrap_or(Err(OutboxError::Unencodable));
        }
        let bytes = effects
            .encode(options.report_codec, report, *is_strict)
            .ok_or(OutboxError::Unencodable);
        let result = bytes.and_then(|it| outbox.send(cluster, recipient, it));
        let result = result.map(i64::cast_unsigned);
        effects.reports.push_back(result);
        result
    }

    /// Deletes the kept reports of a recipient. Its client learns how many it has missed.
    pub fn discard_reports(&mut self, recipient: i64) {
        self.scope.outbox.discard(&mut self.scope.cluster, recipient);
    }

    /// Removes a recipient with its reports, to make room for another.
    pub fn remove_recipient(&mut self, recipient: i64) {
        self.scope.outbox.remove(recipient);
    }
}

/// The circumstances of a query.
#[derive(Clone, Copy, Debug)]
pub struct QueryContext<'a>(pub(crate) Query<'a>);

impl QueryContext<'_> {
    /// As [`Context::principal`].
    #[must_use]
    pub fn principal(&self) -> &str {
        str::from_utf8(self.0.principal()).unwrap_or_default()
    }

    /// The cluster's time, in milliseconds since 1970. It is never before that of a command which
    /// the query sees, and also advances while no commands come.
    #[must_use]
    pub const fn time(&self) -> i64 {
        self.0.arrival_ms()
    }

    /// The cursor after the last [event](Events). A consumer that follows the feed from there gets
    /// exactly what has happened since this answer.
    #[must_use]
    pub const fn feed_place(&self) -> FeedPlace {
        self.0.feed_place()
    }
}

/// Like [`Context::random_bytes`], but `None` before format 8.
pub fn try_random_bytes<S, const N: usize>(context: &mut Context<'_, S>) -> Option<[u8; N]> {
    context.scope.effects.has_drawn = true;
    context.scope.draws.next()
}

pub(crate) fn principal_of<'a>(cluster: &'a Cluster<'_>, session: ClusterSessionId) -> &'a str {
    str::from_utf8(cluster.principal(session).unwrap_or_default()).unwrap_or_default()
}

pub(crate) fn ticks_per_milli(cluster: &Cluster<'_>) -> i64 {
    match cluster.time_unit() {
        TimeUnit::Micros => 1_000,
        TimeUnit::Nanos => 1_000_000,
        _ => 1,
    }
}

pub(crate) fn time_of(cluster: &Cluster<'_>) -> i64 {
    cluster.time() / ticks_per_milli(cluster)
}
