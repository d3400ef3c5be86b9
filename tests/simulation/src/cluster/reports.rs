//! Reports that the main service sends through its `Outbox`. Each client must get its reports in
//! order, without gaps and unchanged (I-32 in docs/internals/invariants.md).

use std::collections::BTreeMap;

use cluster_client::ClusterClient;
use cluster_client::reports::{ReportCursor, ReportError, ReportEvent, ReportReceiver};
use runtime::{Now, Work};

use super::oracle::{Oracle, Phase};

/// The reports for one client name, over all its processes.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// The content of each report, by its number.
    sent: BTreeMap<i64, Vec<u8>>,
    /// The highest number that a process has received.
    received: i64,
}

impl Reports {
    /// How many reports no process has received yet.
    pub(super) fn missing(&self) -> usize {
        self.sent.range(self.received + 1..).count()
    }
}

impl Oracle {
    /// Called when a service has put a report into its outbox.
    pub(super) fn on_report_sent(&mut self, name: i64, number: i64, report: &[u8]) {
        let sent = &mut self.reports.entry(name).or_default().sent;
        if sent.entry(number).or_insert_with(|| report.to_vec()) != report {
            self.fail(format!("I-19: members differ in report {number} for client {name}"));
        }
    }
}

/// Receives the reports of one client process.
pub(super) struct Recipient {
    name: i64,
    receiver: ReportReceiver,
    /// The number of the last report that this process has received.
    last: Option<i64>,
    /// Whether the receiver still has a cursor of another history, which has to be refused.
    has_foreign_cursor: bool,
}

impl Recipient {
    pub(super) fn new(name: i64) -> Self {
        Self { name, receiver: ReportReceiver::new(name, 0), last: None, has_foreign_cursor: false }
    }

    /// Begins as after a restore: the client has stored a report that the cluster has lost, and
    /// whose number it gives to another one.
    pub(super) fn begin_in_lost_history(&mut self, oracle: &Oracle) {
        let number = oracle.reports.get(&self.name).map_or(0, |it| it.received) + 1;
        let cursor = ReportCursor::after(number.cast_unsigned(), b"a lost report");
        (self.receiver, self.has_foreign_cursor) = (ReportReceiver::at(self.name, cursor), true);
    }

    /// Sends acknowledgements. They are entries of the log, so they stop at the end of a run.
    pub(super) fn do_work(
        &mut self,
        cluster: &mut ClusterClient,
        oracle: &Oracle,
        now: Now,
    ) -> Work {
        if self.is_done(oracle) {
            return Work::NONE;
        }
        self.receiver.do_work(cluster, now.mono)
    }

    pub(super) fn is_done(&self, oracle: &Oracle) -> bool {
        oracle.phase == Phase::Draining
            && oracle.reports.get(&self.name).is_none_or(|it| it.missing() == 0)
    }

    /// Checks a message of the service that is no answer.
    pub(super) fn on_message(&mut self, message: &[u8], oracle: &mut Oracle) {
        let name = self.name;
        let (number, payload) = match self.receiver.on_message(message) {
            Ok(ReportEvent::Report { number, payload }) if !self.has_foreign_cursor => {
                (number, payload)
            }
            Ok(ReportEvent::Nothing) => return,
            Err(ReportError::UnknownNumber { .. }) if self.has_foreign_cursor => {
                oracle.totals.refused_cursors += 1;
                *self = Self::new(name);
                return;
            }
            other => return oracle.fail(format!("I-32: client {name} gets {other:?}")),
        };
        self.on_report(number, payload, oracle);
        self.receiver.acknowledge(number);
    }

    pub(super) fn on_report(&mut self, number: i64, payload: &[u8], oracle: &mut Oracle) {
        let name = self.name;
        let reports = oracle.reports.entry(name).or_default();
        // A new process gets again what the process before it had not acknowledged.
        let is_next = self.last.map_or(number <= reports.received + 1, |last| number == last + 1);
        let is_intact = reports.sent.get(&number).is_some_and(|sent| sent == payload);
        reports.received = reports.received.max(number);
        if !is_next || !is_intact {
            let last = self.last;
            oracle.fail(format!(
                "I-32: client {name} gets report {number} after {last:?}, with {payload:?}"
            ));
        }
        oracle.totals.reports += 1;
        self.last = Some(number);
    }
}
