//! Acts on handlers that have panicked, here or on a quorum (docs/internals/transactions.md).

use runtime::point::is_bug_injected;
use wire::cluster::fingerprint::Failed;
use wire::position::Position;

use super::Host;

/// After this many panics the error log only counts further ones, so that callers cannot fill it.
const DESCRIBED_MAX: usize = 100;
/// For this many milliseconds of the log after a failure, more are expected.
const MEMORY_MS: i64 = 60_000;

/// What the log says about a handler only after the event that has called it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Failed(Failed),
    Skipped(i64),
}

#[derive(Default)]
pub(crate) struct Failures {
    /// For the error log.
    pub(crate) errors: Vec<String>,
    described: usize,
    pub(super) last_cause: Option<String>,
    /// A verdict that has come too late. The state is wrong, but a reload would repair it.
    pub(crate) missed: Option<Verdict>,
    /// The state of a service on bytes is then doubtful, but a reload would repair it.
    pub(crate) has_panicked_in_snapshot: bool,
    /// Whether an earlier instance of the service has missed one.
    was_overruled: bool,
    /// The log's time at its last failure.
    last_ms: Option<i64>,
    /// Set once a fingerprint has needed the vote of this member.
    pub(crate) is_vote_needed: bool,
}

impl Failures {
    pub(crate) fn log_panic(&mut self, text: String) {
        self.described += 1;
        self.errors.push(match self.described <= DESCRIBED_MAX {
            true => text,
            false => "the service panicked again: its standard error has the messages".to_string(),
        });
    }
}

impl Host {
    /// Precedes the start. `missed` has the verdicts that earlier instances have met too late.
    pub(crate) fn prepare_handlers(&mut self, missed: &[Verdict]) {
        self.failures.was_overruled = !missed.is_empty();
        missed.iter().for_each(|verdict| self.foretell(*verdict));
        if let (Some(receipts), Some(service)) = (&self.receipts, self.service.as_managed()) {
            service.set_handler_mark(receipts.handler_mark());
            self.handler_mark = receipts.handler_mark();
        }
    }

    /// Tells the service of a verdict before it reaches the handler.
    pub(super) fn foretell(&mut self, verdict: Verdict) {
        match (verdict, self.service.as_managed()) {
            (_, None) => {}
            (Verdict::Failed(_), _) if is_bug_injected("replay-ignores-failures") => {}
            (Verdict::Failed(failed), Some(service)) => {
                let to_come = failed.positions().filter(|it| *it > self.gate.last_event().0);
                to_come.for_each(|it| service.fail(it));
                self.failures.last_ms = Some(self.event.millis());
            }
            (Verdict::Skipped(position), Some(service)) => service.skip(position),
        }
    }

    /// Whether handlers are likely to fail on the other members that would succeed here, as during
    /// the release of a repaired build. Each of them would cost a reload.
    #[inline]
    pub(crate) fn expects_verdicts(&self) -> bool {
        let Failures { last_ms, was_overruled, is_vote_needed, .. } = self.failures;
        last_ms.is_some_and(|it| self.event.millis() < it.saturating_add(MEMORY_MS))
            && (was_overruled || self.gate.is_new_build())
            && !is_vote_needed
    }

    /// Follows each message and timer. `event_count` is that of the feed before it.
    #[inline(always)]
    pub(super) fn note_failed_handlers(&mut self, event_count: i64) {
        if !self.sessions.failed_handlers.is_empty() {
            self.close_gate(event_count);
        }
    }

    #[cold]
    fn close_gate(&mut self, event_count: i64) {
        let service_id = self.event.service_id;
        for (position, cause) in std::mem::take(&mut self.sessions.failed_handlers) {
            if self.gate.on_failure(position, event_count) {
                let request = Failed { marker_position: 0, position, mask: 1, service_id };
                self.requests.push(&request, self.event.position);
            }
            if let Some(cause) = cause {
                self.failures.log_panic(cause.clone());
                self.failures.last_cause = Some(cause);
            }
        }
        self.follow_gate();
    }

    /// Precedes the vote at a marker.
    pub(super) fn report_failures(&mut self) {
        for failed in self.gate.failures(self.event.service_id) {
            self.requests.push(&failed, self.event.position);
        }
    }

    pub(super) fn on_failed_entry(&mut self, failed: Failed) -> Result<(), String> {
        if failed.service_id != self.event.service_id {
            return Ok(());
        }
        self.check_receipt(self.gate.receipt_position());
        let Some(position) = self.gate.on_failed_entry(&failed, self.event.position) else {
            return Ok(());
        };
        self.failures.missed = Some(Verdict::Failed(failed));
        Err(format!(
            "the handler at log position {position} has succeeded in this program, but has failed \
             on a quorum (docs/services/transactions.md)"
        ))
    }

    /// If a client may have seen the result, only an operator may take it back.
    pub(super) fn on_missed_skip(&mut self, position: i64) {
        let is_unseen = !self.gate.releases(Position(position));
        self.failures.missed = is_unseen.then_some(Verdict::Skipped(position));
    }
}
