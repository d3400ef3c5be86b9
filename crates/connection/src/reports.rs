//! Receives the reports of a service's `Outbox` for a connection (docs/services/reports.md). A
//! report is a numbered message that the service keeps until its recipient acknowledges it.

use std::task::Waker;

use cluster_client::reports::{ReportCursor, ReportError, ReportEvent, ReportReceiver};
use runtime::Nanos;

use super::calls::Payload;
use super::mailbox::WorkerEvent;
use super::{ConnectOptions, ConnectionError, Received};

/// For so long a caller may hold a report while others take later ones. The service stops sending
/// behind it, which must not go unnoticed.
const HOLD_MAX: Nanos = Nanos::from_secs(30);

/// Passes a message to `receiver`. If the result is a report or a loss of reports, adds it to
/// `to_mailbox`. Returns false if the message does not concern reports.
pub(crate) fn on_message(
    receiver: &mut ReportReceiver,
    message: &[u8],
    to_mailbox: &mut Vec<WorkerEvent>,
) -> Result<bool, ConnectionError> {
    let received = match receiver.on_message(message).map_err(ConnectionError::Reports)? {
        ReportEvent::Report { number, payload } => {
            Received::Report { number: number.cast_unsigned(), payload: payload.into() }
        }
        ReportEvent::Lost { count, last } => {
            Received::ReportsLost { count: count.cast_unsigned(), last: last.cast_unsigned() }
        }
        event => return Ok(event != ReportEvent::Foreign),
    };
    to_mailbox.push(WorkerEvent::Received(received));
    Ok(true)
}

/// Which reports the callers of a connection have taken, and which of those are processed.
///
/// By default a report counts as processed once the caller that got it asks for more, or closes
/// the connection. So if a process crashes while any of its threads handles a report, the
/// recipient's next client gets that report again. A caller is known by its waker, of which each
/// blocking thread and each task has one.
pub(crate) struct ReportProgress {
    is_automatic: bool,
    /// After the last report that was returned.
    pub(crate) returned: ReportCursor,
    pub(crate) processed: u64,
    held: Vec<Held>,
}

/// A report, or a loss of reports, that was returned and is not processed.
struct Held {
    /// The number up to which reports may be acknowledged meanwhile.
    before: u64,
    number: u64,
    /// `None` if only `acknowledge` ends the hold.
    caller: Option<Waker>,
    /// Since when other callers have later reports.
    overtaken_at: Option<Nanos>,
    stops_receive: bool,
}

impl ReportProgress {
    pub(crate) fn new(options: &ConnectOptions) -> Self {
        let (is_automatic, returned) = (options.auto_acknowledge, options.reports_after);
        Self { is_automatic, returned, processed: returned.number(), held: Vec::new() }
    }

    pub(crate) fn on_returned(&mut self, received: &Received<Payload>, caller: &Waker) {
        let (count, cursor) = match received {
            Received::Report { number, payload } => (1, ReportCursor::after(*number, payload)),
            Received::ReportsLost { count, last } => (*count, (*last).into()),
            _ => return,
        };
        self.returned = cursor;
        if self.is_automatic {
            self.hold(cursor.number(), count, Some(caller.clone()));
        }
    }

    /// Without a caller, `receive` fails until the report is acknowledged.
    pub(crate) fn hold(&mut self, number: u64, count: u64, caller: Option<Waker>) {
        let (before, stops_receive) = (number.saturating_sub(count), caller.is_none());
        self.held.push(Held { before, number, caller, overtaken_at: None, stops_receive });
    }

    /// Counts the reports up to `number` as processed. Returns whether that changes anything. The
    /// wakers that are no longer needed go to `unused`, because dropping one may run any code.
    pub(crate) fn confirm_up_to(
        &mut self,
        number: u64,
        unused: &mut Vec<Waker>,
    ) -> Result<bool, ConnectionError> {
        if number > self.returned.number() {
            return Err(ConnectionError::InvalidArgument(format!(
                "cannot acknowledge report {number}: the last one that receive has returned is {}",
                self.returned.number()
            )));
        }
        unused.extend(self.held.extract_if(.., |it| it.number <= number).flat_map(|it| it.caller));
        Ok(self.advance(number))
    }

    /// Counts the reports that `caller` has got as processed, or those of all callers. Returns
    /// whether more can be acknowledged.
    pub(crate) fn confirm(&mut self, caller: Option<&Waker>, unused: &mut Vec<Waker>) -> bool {
        // `will_wake` also compares the tables of functions, of which one waker may have several.
        let is_meant = |it: &Waker| caller.is_none_or(|caller| caller.data() == it.data());
        let done = self.held.extract_if(.., |it| it.caller.as_ref().is_some_and(is_meant));
        // A caller has its waker, so this is not the last clone.
        unused.extend(done.flat_map(|it| it.caller).filter(|_| caller.is_none()));
        self.advance(0)
    }

    /// Returns whether a report has just been held for too long.
    pub(crate) fn on_time(&mut self, now: Nanos) -> bool {
        let mut has_changed = false;
        for held in self.held.iter_mut().filter(|it| it.number < self.returned.number()) {
            if now >= *held.overtaken_at.get_or_insert(now) + HOLD_MAX {
                has_changed |= !std::mem::replace(&mut held.stops_receive, true);
            }
        }
        has_changed
    }

    /// Why `receive` returns nothing at the moment.
    pub(crate) fn error(&self) -> Option<ConnectionError> {
        let number = self.held.iter().filter(|it| it.stops_receive).map(|it| it.number).min()?;
        Some(ConnectionError::Reports(ReportError::Unhandled { number }))
    }

    fn advance(&mut self, acknowledged: u64) -> bool {
        let finished = self.held.iter().map(|it| it.before).fold(self.returned.number(), u64::min);
        let number = acknowledged.max(if self.is_automatic { finished } else { 0 });
        let is_new = number > self.processed;
        self.processed = self.processed.max(number);
        is_new
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Wake;

    use super::*;

    struct Caller;

    #[expect(clippy::manual_noop_waker, reason = "the callers need wakers that differ")]
    impl Wake for Caller {
        fn wake(self: Arc<Self>) {}
    }

    /// Two callers, of which the first still handles report 1 after the second has finished 2.
    fn overtaken() -> (ReportProgress, Waker) {
        let mut progress = ReportProgress::new(&ConnectOptions::new());
        let [slow, quick] = [(); 2].map(|()| Waker::from(Arc::new(Caller)));
        for (number, caller) in [(1, &slow), (2, &quick)] {
            progress.on_returned(&Received::Report { number, payload: Payload::new() }, caller);
        }
        assert!(!progress.confirm(Some(&quick), &mut Vec::new()));
        (progress, slow)
    }

    #[test]
    fn a_report_that_is_held_for_too_long_is_an_error_until_it_is_acknowledged() {
        let (mut progress, _) = overtaken();
        assert_eq!(
            [0, 29, 30].map(|it| progress.on_time(Nanos::from_secs(it))),
            [false, false, true]
        );
        let error = ConnectionError::Reports(ReportError::Unhandled { number: 1 });
        assert_eq!((progress.error(), progress.processed), (Some(error), 0));
        assert_eq!(progress.confirm_up_to(1, &mut Vec::new()), Ok(true));
        assert_eq!((progress.error(), progress.processed), (None, 2));
    }

    #[test]
    fn the_slowest_caller_decides_what_is_acknowledged() {
        let (mut progress, slow) = overtaken();
        assert!(progress.confirm(Some(&slow), &mut Vec::new()));
        assert_eq!(progress.processed, 2);
    }
}
