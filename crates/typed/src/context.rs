//! What a service knows and can do besides its state. All of it is equal on all members.

use std::marker::PhantomData;

use cluster_service::{Cluster, ClusterSessionId, EventTooLong, Outbox, OutboxError, TimeUnit};
use wire::cluster::feed::EVENT_LENGTH_MAX;

use crate::{Events, Options, Reports};

/// The circumstances of a command or a timer.
pub struct Context<'a, S> {
    scope: Scope<'a>,
    service: PhantomData<fn() -> S>,
}

/// A [`Context`] without the type of the service.
pub(crate) struct Scope<'a> {
    pub(crate) cluster: Cluster<'a>,
    pub(crate) session: Option<ClusterSessionId>,
    pub(crate) outbox: &'a mut Outbox,
    pub(crate) caller: Option<&'a [u8]>,
    pub(crate) options: &'a Options,
    pub(crate) buffer: &'a mut Vec<u8>,
    /// From format 4 on, floats in JSON are exact, and events must be readable.
    pub(crate) is_exact: bool,
}

impl<'a, S> Context<'a, S> {
    pub(crate) const fn new(scope: Scope<'a>) -> Self {
        Self { scope, service: PhantomData }
    }

    /// The time stamp of the event in the log, in milliseconds since 1970.
    #[must_use]
    pub fn time(&self) -> i64 {
        time_of(&self.scope.cluster)
    }

    /// The name of the client's key, or of a gateway's caller. Empty without one, and for a timer.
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
        let Scope { cluster, options, buffer, is_exact, .. } = &mut self.scope;
        let codec = options.event_codec;
        buffer.clear();
        codec.encode(event, buffer).map_err(|_| EventTooLong::unencodable())?;
        if *is_exact && buffer.len() <= EVENT_LENGTH_MAX && !codec.is_readable(event, buffer) {
            return Err(EventTooLong::unreadable(buffer.len()));
        }
        cluster.emit(buffer)
    }
}

impl<S: Reports> Context<'_, S> {
    /// Keeps a report until the client of `recipient` has acknowledged it. Returns its number.
    ///
    /// # Errors
    /// A [limit](crate::Options::reports) is reached, or the codec cannot encode the report. So
    /// report first, and then change the state.
    pub fn report(&mut self, recipient: i64, report: &S::Report) -> Result<u64, OutboxError> {
        let Scope { cluster, outbox, options, buffer, .. } = &mut self.scope;
        buffer.clear();
        options.report_codec.encode(report, buffer).map_err(|_| OutboxError::Unencodable)?;
        outbox.send(cluster, recipient, buffer).map(i64::cast_unsigned)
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
pub struct QueryContext<'a>(pub(crate) &'a [u8]);

impl QueryContext<'_> {
    /// The name of the client's key, or of a gateway's caller. Empty without one.
    #[must_use]
    pub fn principal(&self) -> &str {
        str::from_utf8(self.0).unwrap_or_default()
    }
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
