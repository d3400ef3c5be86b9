//! Runs a handler so that it takes effect wholly or not at all (docs/internals/transactions.md).
//!
//! Tables note what they overwrite, but a plain field has to be copied. So a checkpoint serves a
//! *run* of handlers that is long enough to pay for it. Undoing a handler returns to the
//! checkpoint, and repeats the handlers before it. Where `Err` undoes a command, each handler gets
//! a checkpoint of its own while that is cheaper than to repeat and to rebuild.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use cluster_service::library::{add_to_counter, on_failed_handler, reborrow};
use cluster_service::managed::panic_text;
use cluster_service::outbox::transaction as reports;
use cluster_service::{Cluster, ClusterSessionId, Deduplication, Outbox};
use wire::cluster::private_events::PrivateEvent;
use wire::counters::table::service::FAILED_HANDLERS;

use super::Runner;
use crate::codec::Refusal;
use crate::context::connection::ConnectionId;
use crate::context::{Scope, ticks_per_milli};
use crate::service::decoded::Decoded;
use crate::service::rules::{Rules, SavedRebuilt};
use crate::state::Saved;

/// A handler pays for this many bytes of a checkpoint, and for as many as its command has.
const SHARE_BYTES: usize = 64;
/// A run spans at most this much of the log's time, which limits the time to repeat it.
const RUN_MS: i64 = 1_000;
/// Where `Err` undoes a command, each handler gets a checkpoint of up to this many bytes.
const SMALL_CHECKPOINT_BYTES: usize = 1_024;
/// After an `Err`, at least this many handlers get a checkpoint of any size.
const SINGLE_HANDLERS_MIN: usize = 4;
/// To rebuild from a byte of a table takes at least as long as to compare this many.
const REBUILD_COST: usize = 16;

/// A call of the user's code that may change the state.
#[derive(Clone, Copy)]
pub(super) enum Handler<'a> {
    Command(Sender, &'a [u8]),
    /// The next timer of the field with this index.
    Timer(usize),
}

/// Where a command comes from. The offer of another service has no session.
#[derive(Clone, Copy, Default)]
pub(super) struct Sender {
    pub(super) session: Option<ClusterSessionId>,
    pub(super) connection: Option<ConnectionId>,
    /// Whether the command is in the service's own codec.
    pub(super) has_own_codec: bool,
}

/// The handlers since the checkpoint.
#[derive(Default)]
pub(super) struct Run {
    pub(super) saved: Vec<Saved>,
    /// The bytes of the checkpoint that are not paid for. At 0 the next handler gets a new one.
    debt: usize,
    /// The bytes of the plain fields at the checkpoint.
    plain_bytes: usize,
    /// Whether the plain fields are known to equal their copies.
    has_current_copies: bool,
    /// Only where `Err` undoes a command.
    rebuilt: Vec<SavedRebuilt>,
    /// How many more handlers get a checkpoint of their own.
    single_handlers: usize,
    done: Vec<Done>,
    bytes: Vec<u8>,
}

struct Done {
    /// In the unit of the log.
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
        self.has_current_copies = false;
    }

    #[inline]
    fn begin(&mut self, service: &mut dyn Rules, undoes_err: bool) {
        self.done.clear();
        self.bytes.clear();
        match std::mem::take(&mut self.has_current_copies) {
            true => service.checkpoint_tables(&mut self.saved),
            false => self.plain_bytes = service.checkpoint(&mut self.saved),
        }
        self.debt = self.plain_bytes;
        if undoes_err {
            service.checkpoint_rebuilt(&mut self.rebuilt);
            if self.single_handlers > 0 || self.plain_bytes <= SMALL_CHECKPOINT_BYTES {
                (self.debt, self.single_handlers) = (0, self.single_handlers.saturating_sub(1));
            }
        }
    }

    /// Spends about as much on checkpoints as the next `Err` would cost without them.
    fn expect_more_errs(&mut self, service: &dyn Rules) {
        let must_rebuild = self.rebuilt.iter().any(|it| it.outline.is_some());
        let bytes = if must_rebuild { service.sizes().total() } else { 0 };
        let cost = (bytes as usize).saturating_mul(REBUILD_COST) / self.plain_bytes.max(1);
        self.single_handlers = cost.max(SINGLE_HANDLERS_MIN);
    }

    fn add(&mut self, handler: Handler<'_>, principal: &[u8], (time, position): (i64, i64)) {
        let (handler, command) = match handler {
            Handler::Command(sender, bytes) => (Handler::Command(sender, &[]), bytes),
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
        (scope, decoded): (Scope<'_>, Option<&mut Decoded>),
        answer: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        match self {
            Self::Command(Sender { has_own_codec: true, .. }, bytes) => {
                return service.on_own_command(scope, bytes, answer);
            }
            Self::Command(_, bytes) => return service.on_command(scope, (bytes, decoded), answer),
            Self::Timer(field) => service.fire(field, Some(scope)),
        }
        Ok(())
    }

    const fn sender(self) -> Option<Sender> {
        if let Self::Command(sender, _) = self { Some(sender) } else { None }
    }

    /// What takes the place of the session's principal.
    #[inline]
    fn caller<'a>(self, answers: &'a Deduplication, offerer: &'a str) -> Option<&'a [u8]> {
        match self.sender()? {
            Sender { session: None, .. } => Some(offerer.as_bytes()),
            Sender { connection: Some(it), .. } if it.plain_session().is_some() => None,
            Sender { .. } => answers.caller(),
        }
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
        let before = self.before_handler();
        let position = cluster.position().0 - offset;
        let mut result = self.guard(cluster, (offset, Some(handler)), |this, cluster| {
            this.begin_transaction(cluster);
            let Sender { session, connection, .. } = handler.sender().unwrap_or_default();
            let Self { service, outbox, effects, answer, options, answers, head, decoded, .. } =
                this;
            let (cluster, caller) = (reborrow(cluster), handler.caller(answers, &this.offerer));
            let (repeated_time, is_exact) = (None, head.is_activated());
            let scope = Scope {
                cluster,
                session,
                connection,
                caller,
                outbox,
                options,
                effects,
                repeated_time,
                draws: head.secret.draws(position),
                topics: &head.topics,
                is_exact,
                is_strict: head.choices.is_some(),
            };
            handler.call(&mut **service, (scope, Some(decoded)), answer)
        })?;
        let is_err = self.undoes_err && self.effects.has_answered_err && !self.effects.wants_undo;
        let (is_undone, is_command) =
            (is_err || self.effects.wants_undo, handler.sender().is_some());
        if before.is_some_and(|it| !self.admits_growth(it, is_command, is_undone)) {
            result = Err(Refusal::QuotaExceeded);
        } else if !is_undone {
            self.commit(cluster, handler, position);
            return result;
        }
        if is_err {
            self.run.expect_more_errs(&*self.service);
        }
        self.set_running(Some(position));
        assert!(self.undo(cluster, is_err), "cannot undo: a value does not survive its encoding");
        self.set_running(None);
        if let (Handler::Timer(field), Ok(())) = (handler, result) {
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
                if !is_contained || handler.is_some() && !this.undo(cluster, false) {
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
        add_to_counter(cluster, FAILED_HANDLERS, usize::from(cause.is_some()));
        on_failed_handler(cluster, position, cause);
        Refusal::Failed
    }

    #[inline]
    fn begin_transaction(&mut self, cluster: &Cluster<'_>) {
        let Self { run, effects, .. } = self;
        let is_old = |it: &Done| cluster.time() - it.time >= RUN_MS * ticks_per_milli(cluster);
        if run.debt == 0 || run.done.first().is_some_and(is_old) {
            effects.reports.clear();
            run.begin(&mut *self.service, self.undoes_err);
        }
        effects.clear();
        (effects.wants_undo, effects.has_answered_err) = (false, false);
        reports::begin(&mut self.outbox);
    }

    #[inline]
    fn commit(&mut self, cluster: &mut Cluster<'_>, handler: Handler<'_>, position: i64) {
        reports::commit(&mut self.outbox, cluster);
        let (head, effects, mut start) = (&mut self.head, &mut self.effects, 0);
        for &end in &effects.event_ends {
            let event = &mut effects.bytes[start..end];
            head.topics.count(event);
            if let Some(salt) = PrivateEvent::salt_mut(event).filter(|_| head.choices.is_some()) {
                *salt = effects.salts.get(&head.secret, head.salt_count);
                head.salt_count += 1;
            }
            let _checked = cluster.emit(event);
            start = end;
        }
        for (session, range) in &effects.sent.messages {
            self.backlog.send(cluster, *session, &effects.sent.bytes[range.clone()]);
        }
        let length = if let Handler::Command(_, bytes) = handler { bytes.len() } else { 0 };
        self.run.debt = self.run.debt.saturating_sub(SHARE_BYTES + length);
        if self.run.debt > 0 {
            let of_session = || cluster.principal(handler.sender()?.session?);
            let principal = handler.caller(&self.answers, &self.offerer).or_else(of_session);
            self.run.add(handler, principal.unwrap_or_default(), (cluster.time(), position));
        }
    }

    /// Returns false if the state is lost, because a value could not be copied. Only for
    /// an `Err` does it try to do without rebuilding.
    fn undo(&mut self, cluster: &mut Cluster<'_>, is_err: bool) -> bool {
        let is_exact = self.head.is_activated();
        let Self { service, run, effects, options, outbox, head, tables, .. } = self;
        reports::undo(outbox);
        run.end();
        let hash =
            |service: &dyn Rules| (!run.rebuilt.is_empty()).then(|| service.hash_of_tables(tables));
        let before = hash(&**service);
        let Some(are_same) = service.roll_back(&mut run.saved) else { return false };
        run.has_current_copies = are_same && run.done.is_empty();
        let is_unchanged = run.has_current_copies && hash(&**service) == before;
        if !(is_err && service.roll_back_rebuilt(&mut run.rebuilt, is_unchanged)) {
            service.rebuild();
        }
        // What these handlers have sent and emitted stays, and must not be done twice.
        let (mut outbox, mut answer) = (Outbox::default(), Vec::new());
        for Done { time, position, mut handler, principal, command } in run.done.drain(..) {
            if let Handler::Command(sender, _) = handler {
                handler = Handler::Command(sender, &run.bytes[command]);
            }
            effects.clear();
            answer.clear();
            let scope = Scope {
                cluster: reborrow(cluster),
                session: None,
                connection: handler.sender().and_then(|it| it.connection),
                caller: Some(&run.bytes[principal]),
                outbox: &mut outbox,
                options,
                effects,
                repeated_time: Some(time),
                draws: head.secret.draws(position),
                topics: &head.topics,
                is_exact,
                is_strict: head.choices.is_some(),
            };
            let _as_before = handler.call(&mut **service, (scope, None), &mut answer);
        }
        self.stop_if_damaged();
        true
    }
}
