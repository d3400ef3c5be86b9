//! Runs a handler so that it takes effect wholly or not at all (docs/internals/transactions.md).
//!
//! Tables note what they overwrite, but a plain field has to be copied. So a checkpoint serves a
//! *run* of handlers that is long enough to pay for it. Undoing a handler returns to the
//! checkpoint, and repeats the handlers before it.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use cluster_service::managed::panic_text;
use cluster_service::{Cluster, ClusterSessionId, Outbox};
use wire::counters::table::service::FAILED_HANDLERS;

use super::Runner;
use super::rules::Rules;
use crate::Refusal;
use crate::context::{Scope, time_of};
use crate::state::Saved;

/// A handler pays for this many bytes of a checkpoint, and for as many as its command has.
const SHARE_BYTES: usize = 64;
/// A run spans at most this much of the log's time, which limits the time to repeat it.
const RUN_MS: i64 = 1_000;

/// A call of the user's code that may change the state.
#[derive(Clone, Copy)]
pub(super) enum Handler<'a> {
    Command(ClusterSessionId, &'a [u8]),
    /// The next timer of the field with this index.
    Timer(usize),
}

/// The handlers since the checkpoint.
#[derive(Default)]
pub(super) struct Run {
    pub(super) saved: Vec<Saved>,
    /// The bytes of the checkpoint that are not paid for. At 0 the next handler gets a new one.
    debt: usize,
    done: Vec<Done>,
    bytes: Vec<u8>,
}

struct Done {
    time: i64,
    position: i64,
    /// Without the bytes of its command.
    handler: Handler<'static>,
    principal: Range<usize>,
    command: Range<usize>,
}

impl Run {
    /// Called when the state changes other than by a handler.
    pub(super) const fn end(&mut self) {
        self.debt = 0;
    }

    fn add(&mut self, handler: Handler<'_>, principal: &[u8], (time, position): (i64, i64)) {
        let (handler, command) = match handler {
            Handler::Command(session, bytes) => (Handler::Command(session, &[]), bytes),
            Handler::Timer(field) => (Handler::Timer(field), &[][..]),
        };
        let [principal, command] = [principal, command].map(|bytes| {
            self.bytes.extend_from_slice(bytes);
            self.bytes.len() - bytes.len()..self.bytes.len()
        });
        self.done.push(Done { time, position, handler, principal, command });
    }
}

impl Handler<'_> {
    #[inline]
    fn call(
        self,
        service: &mut dyn Rules,
        scope: Scope<'_>,
        answer: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        match self {
            Self::Command(_, bytes) => return service.on_command(scope, bytes, answer),
            Self::Timer(field) => service.fire(field, Some(scope)),
        }
        Ok(())
    }

    const fn session(self) -> Option<ClusterSessionId> {
        if let Self::Command(session, _) = self { Some(session) } else { None }
    }
}

impl Runner {
    /// Runs a handler whose position is `offset` before that of the event. After an error, a timer
    /// is still set.
    #[inline]
    pub(super) fn transact(
        &mut self,
        cluster: &mut Cluster<'_>,
        offset: i64,
        handler: Handler<'_>,
    ) -> Result<(), Refusal> {
        // A timer has no caller to refuse, and may be what frees room.
        let bytes = self.quotas.and_then(|_| handler.session()).map(|_| self.service.table_bytes());
        let position = cluster.position().0 - offset;
        let mut result = self.guard(cluster, (offset, Some(handler)), |this, cluster| {
            this.begin_transaction(cluster);
            let (session, is_exact) = (handler.session(), this.head.is_activated());
            let Self { service, outbox, effects, answer, options, answers, head, .. } = this;
            let (cluster, caller) = (cluster.reborrow(), session.and_then(|_| answers.caller()));
            let repeated_time = None;
            let scope = Scope {
                cluster,
                session,
                caller,
                outbox,
                options,
                effects,
                repeated_time,
                draws: head.secret.draws(position),
                is_exact,
            };
            handler.call(&mut **service, scope, answer)
        })?;
        if !self.effects.wants_undo {
            if !bytes.is_some_and(|before| self.exceeds_quota(before)) {
                self.commit(cluster, handler, position);
                return result;
            }
            result = Err(Refusal::QuotaExceeded);
        }
        self.set_running(Some(position));
        assert!(self.undo(cluster), "cannot undo: a value does not survive its encoding");
        self.set_running(None);
        if let Handler::Timer(field) = handler {
            self.service.fire(field, None);
        }
        result
    }

    /// Calls the user's code, unless the log or an operator has said not to. Without a handler, the
    /// code changes nothing.
    #[inline]
    pub(super) fn guard<T>(
        &mut self,
        cluster: &mut Cluster<'_>,
        (offset, handler): (i64, Option<Handler<'_>>),
        call: impl FnOnce(&mut Self, &mut Cluster<'_>) -> T,
    ) -> Result<T, Refusal> {
        let position = cluster.position().0 - offset;
        if !self.to_fail.is_empty() && self.to_fail.remove(&position) {
            return Err(self.on_failed(cluster, position, None));
        }
        let result = self.unless_skipped(cluster, offset, |this, cluster| {
            let result = catch_unwind(AssertUnwindSafe(|| call(this, cluster)));
            this.stop_if_damaged();
            result.map_err(|panic| {
                let is_contained = this.head.has_failures() && !this.propagates_panics;
                if !is_contained || handler.is_some() && !this.undo(cluster) {
                    resume_unwind(panic);
                }
                let (subject, text) = (this.subject(handler), panic_text(&*panic));
                let cause = format!("{subject} panicked at log position {position}: {text}");
                this.on_failed(cluster, position, Some(cause))
            })
        });
        result.unwrap_or(Err(Refusal::Skipped))
    }

    #[cold]
    fn subject(&self, handler: Option<Handler<'_>>) -> String {
        match handler {
            Some(Handler::Command(..)) => "a command".to_string(),
            Some(Handler::Timer(field)) => {
                let (name, field) = self.service.fields()[field];
                let key = field.as_timers().map(|it| it.describe_first()).unwrap_or_default();
                format!("the timer {name}[{key}]")
            }
            None => "may_receive".to_string(),
        }
    }

    #[cold]
    fn on_failed(
        &mut self,
        cluster: &mut Cluster<'_>,
        position: i64,
        cause: Option<String>,
    ) -> Refusal {
        // So members with equal hashes have the same failures.
        self.head.add_answer(&position.to_le_bytes());
        cluster.add_to_counter(FAILED_HANDLERS, usize::from(cause.is_some()));
        cluster.on_failed_handler(position, cause);
        Refusal::Failed
    }

    #[inline]
    fn begin_transaction(&mut self, cluster: &Cluster<'_>) {
        let Self { run, effects, .. } = self;
        if run.debt == 0 || run.done.first().is_some_and(|it| time_of(cluster) - it.time >= RUN_MS)
        {
            run.done.clear();
            run.bytes.clear();
            effects.reports.clear();
            run.debt = self.service.checkpoint(&mut run.saved);
        }
        effects.event_ends.clear();
        effects.wants_undo = false;
        self.outbox.begin();
    }

    #[inline]
    fn commit(&mut self, cluster: &mut Cluster<'_>, handler: Handler<'_>, position: i64) {
        self.outbox.commit(cluster);
        let mut start = 0;
        for &end in &self.effects.event_ends {
            let _checked = cluster.emit(&self.effects.bytes[start..end]);
            start = end;
        }
        let length = if let Handler::Command(_, bytes) = handler { bytes.len() } else { 0 };
        self.run.debt = self.run.debt.saturating_sub(SHARE_BYTES + length);
        if self.run.debt > 0 {
            let principal = |it| self.answers.caller().or_else(|| cluster.principal(it));
            let principal = handler.session().and_then(principal).unwrap_or_default();
            self.run.add(handler, principal, (time_of(cluster), position));
        }
    }

    /// Returns false if the state is lost, because a value could not be copied.
    #[cold]
    fn undo(&mut self, cluster: &mut Cluster<'_>) -> bool {
        let is_exact = self.head.is_activated();
        let Self { service, run, effects, options, outbox, head, .. } = self;
        outbox.undo();
        run.end();
        if !service.roll_back(&mut run.saved) {
            return false;
        }
        service.rebuild();
        // What these handlers have sent and emitted stays, and must not be done twice.
        let (mut outbox, mut answer) = (Outbox::default(), Vec::new());
        for Done { time, position, mut handler, principal, command } in run.done.drain(..) {
            if let Handler::Command(session, _) = handler {
                handler = Handler::Command(session, &run.bytes[command]);
            }
            effects.event_ends.clear();
            answer.clear();
            let scope = Scope {
                cluster: cluster.reborrow(),
                session: None,
                caller: Some(&run.bytes[principal]),
                outbox: &mut outbox,
                options,
                effects,
                repeated_time: Some(time),
                draws: head.secret.draws(position),
                is_exact,
            };
            let _as_before = handler.call(&mut **service, scope, &mut answer);
        }
        self.stop_if_damaged();
        true
    }
}
