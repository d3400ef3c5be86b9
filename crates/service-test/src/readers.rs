//! The parts of a simulated client that send queries and take reports, and their checks.

use std::collections::BTreeMap;

use cluster_client::reports::{ReportEvent, ReportReceiver};
use cluster_client::{QueryClient, QueryFailure};
use cluster_service::trace::Payload;
use runtime::{Now, Work};
use wire::numbered::envelope::Envelope;

use crate::clients::Mailbox;
use crate::history::History;
use crate::problem::{FailureKind, Problem};

pub(crate) struct Queries {
    client: QueryClient,
    /// By id: the query, and how many events were committed when it was sent.
    waiting: BTreeMap<i64, (Vec<u8>, usize)>,
}

fn stuck(error: impl std::fmt::Display) -> Problem {
    Problem::new(FailureKind::WrongAnswer, format!("a client cannot continue: {error}"))
}

impl Queries {
    pub(crate) const fn new(client: QueryClient) -> Self {
        Self { client, waiting: BTreeMap::new() }
    }

    /// Each answer must be that of a state between the sending of its query and now.
    pub(crate) fn step(
        &mut self,
        mailbox: &mut Mailbox,
        history: &mut History,
        now: Now,
    ) -> Result<Work, Problem> {
        for query in mailbox.queries.drain(..) {
            let id = self.client.submit(&query, now).map_err(stuck)?;
            self.waiting.insert(id, (query, history.log.len()));
        }
        let work = self.client.poll(now, |id, result| {
            let Some((query, committed)) = self.waiting.remove(&id) else { return };
            let answer = match result {
                Ok(answer) => answer.payload,
                Err(QueryFailure::Refused { .. }) => return,
                Err(error) => return history.report(stuck(error)),
            };
            history.query_count += 1;
            let entries = history.log[committed.saturating_sub(1)..].iter();
            let Envelope { caller, payload, .. } = Envelope::open(&query);
            let mut known = entries.flat_map(|it| &it.queries);
            if !known
                .any(|it| it.principal == caller && it.message == payload && it.answer == answer)
            {
                let text = Payload::Query(&query).text(history.comparer.formatter());
                let problem = Problem::new(FailureKind::Cluster, "a query is not linearizable")
                    .with_lines("a client", vec![format!("gets an outdated answer to {text}")])
                    .with_advice("This is a bug in Coracle, not in the service. Please report it.");
                history.report(problem);
            }
        });
        mailbox.awaits_queries = !self.waiting.is_empty();
        work.map_err(stuck)
    }
}

/// Takes and acknowledges the message if it is the next report.
pub(crate) fn on_message(receiver: &mut ReportReceiver, message: &[u8], mailbox: &mut Mailbox) {
    match receiver.on_message(message) {
        Ok(ReportEvent::Report { number, payload }) => {
            mailbox.reports.push(payload.to_vec());
            receiver.acknowledge(number);
        }
        Ok(ReportEvent::Lost { last, .. }) => receiver.acknowledge(last),
        Ok(_) => {}
        Err(error) => mailbox.problem = Some(stuck(error)),
    }
}
