//! Calls the service, and turns its panics and forbidden requests into a failure.

use std::any::Any;
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::Host;
use crate::interface::cluster::Cluster;
use crate::interface::cluster::library::with_past;
use crate::interface::managed;
use crate::interface::service::ClusteredService;
use crate::panics::panic_text;

impl Host {
    /// Calls the service, unless it has failed: further calls could hide the cause. Returns the
    /// panic of the service as an error.
    pub(super) fn try_call(
        &mut self,
        call: impl FnOnce(&mut dyn ClusteredService, &mut Cluster<'_>),
    ) -> Result<(), Box<dyn Any + Send>> {
        if self.failure.is_some() {
            return Ok(());
        }
        self.sessions.set_event(self.event.leadership_term_id, self.event.time);
        let Self { service, requests, sessions, gauges, failure, event, aeron, tail, .. } = self;
        let cluster = Cluster::new(event, requests, sessions, gauges, failure)
            .with_aeron(aeron.as_ref())
            .with_tail(Some(tail));
        let mut cluster = with_past(cluster, Some(&self.timeline), self.gate.format());
        catch_unwind(AssertUnwindSafe(|| call(&mut **service, &mut cluster)))
    }

    /// Calls the service. If the service panics, it has failed, and is not called again: its state
    /// may be inconsistent. `method` names the call in the error message.
    pub(super) fn call(
        &mut self,
        method: impl Display,
        call: impl FnOnce(&mut dyn ClusteredService, &mut Cluster<'_>),
    ) {
        if let Err(panic) = self.try_call(call) {
            self.on_panic(&method, &*panic);
        }
    }

    #[cold]
    pub(super) fn on_panic(&mut self, method: &dyn Display, panic: &(dyn Any + Send)) {
        if let Some(damage) = self.damage() {
            self.failure = Some(damage.cause.clone());
            return self.handler_mark.set(0);
        }
        let (position, text) = (self.event.position.0, panic_text(panic));
        let mut cause = format!("panicked in {method} at log position {position}: {text}");
        if let Some(position) = self.managed().and_then(|it| it.failed_at()) {
            cause += "; if all members end here, pass it on each with ";
            cause += &managed::skip_command(&self.directory, position);
        }
        self.failure.get_or_insert(cause);
    }

    /// Calls a method that does not belong to an event of the log. The service fails if it makes
    /// requests to the cluster in that method, because members would make them at different log
    /// positions.
    pub(super) fn call_without_requests(
        &mut self,
        method: &str,
        call: impl FnOnce(&mut dyn ClusteredService, &mut Cluster<'_>),
    ) {
        let (mark, newest) = (self.requests.mark(), self.tail.newest());
        self.call(method, call);
        self.refuse_events_after(newest, method);
        if self.requests.refuse_common_since(mark) && self.failure.is_none() {
            self.failure =
                Some(format!("{method} must not change timers, close sessions or offer messages"));
        }
    }

    #[inline]
    pub(super) fn refuse_events_after(&mut self, newest: i64, method: &str) {
        if self.tail.newest() != newest {
            self.failure.get_or_insert_with(|| format!("{method} must not emit events"));
        }
    }
}
