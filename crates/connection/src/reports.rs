//! Receives the reports of a service's `Outbox` for a connection (docs/services/reports.md). A
//! report is a numbered message that the service keeps until its recipient acknowledges it.

use cluster_client::reports::{ReportEvent, ReportReceiver};

use super::mailbox::WorkerEvent;
use super::{ConnectionError, Received};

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

/// Which reports the callers of a connection have taken, by number.
#[derive(Default)]
pub(crate) struct ReportProgress {
    returned: u64,
    /// A report counts as processed once the caller says so. By default that is when it asks for
    /// more, or closes the connection. So if a process crashes while it handles a report, the
    /// recipient's next client gets that report again.
    pub(crate) processed: u64,
}

impl ReportProgress {
    pub(crate) const fn on_returned(&mut self, received: &Received) {
        if let Received::Report { number, .. } | Received::ReportsLost { last: number, .. } =
            received
        {
            self.returned = *number;
        }
    }

    /// Counts the reports up to `number` as processed. Returns whether that changes anything.
    pub(crate) fn confirm_up_to(&mut self, number: u64) -> Result<bool, ConnectionError> {
        if number > self.returned {
            return Err(ConnectionError::InvalidArgument(format!(
                "cannot acknowledge report {number}: the last one that receive has returned is {}",
                self.returned
            )));
        }
        let is_new = number > self.processed;
        self.processed = self.processed.max(number);
        Ok(is_new)
    }

    /// Counts the returned reports as processed. Returns whether that changes anything.
    pub(crate) const fn confirm(&mut self) -> bool {
        std::mem::replace(&mut self.processed, self.returned) != self.returned
    }
}
