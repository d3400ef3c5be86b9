//! Checks the answers of a service: no answer may be missing or repeated, and each must equal the
//! answer of the user's model. The model is a function that computes the expected answer to each
//! request. Without a model, the check finds only repeated answers, and only if the clients number
//! their requests for exactly-once delivery.

use cluster_service::trace::{LogEvent, Output, Payload};
use cluster_service::{Admission, ClusterSessionId, ClusteredService, Deduplication};
use wire::numbered::{AnswerHeader, AnswerStatus, Marked};

use crate::experiments::Baseline;
use crate::history::Entry;
use crate::offline::output_lines;
use crate::panics;
use crate::problem::{FailureKind, Problem};
use crate::setup::Setup;

/// A message of a client, as the model of a test gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Request<'a> {
    /// The message, as the test's function in `Simulation::messages` returned it.
    pub payload: &'a [u8],
    /// The session in which the message came.
    pub session: ClusterSessionId,
    /// What `Cluster::time` returns for the message.
    pub time: i64,
}

impl Request<'_> {
    /// The payload as text; empty if it is not UTF-8.
    #[must_use]
    pub fn text(&self) -> &str {
        str::from_utf8(self.payload).unwrap_or_default()
    }
}

/// Selects the entries of a log that a correct service executes as requests.
pub(crate) struct RequestFilter {
    /// `None` if clients do not number their messages.
    deduplication: Option<Deduplication>,
}

impl RequestFilter {
    pub(crate) fn new(is_exactly_once: bool) -> Self {
        Self { deduplication: is_exactly_once.then(Deduplication::default) }
    }

    /// Takes the next entry of the log. Returns `None` if the entry is no request, or if the
    /// request was repeated or came out of order.
    pub(crate) fn admit<'a>(&mut self, entry: &'a Entry) -> Option<Request<'a>> {
        let LogEvent::Message(Some(session), bytes) = &entry.event else { return None };
        let request = Request { payload: bytes, session: *session, time: entry.context.time };
        let Some(deduplication) = &mut self.deduplication else { return Some(request) };
        let Admission::Execute { header, payload } = deduplication.admit(bytes) else {
            return None;
        };
        deduplication.answer(header, &[]);
        Some(Request { payload, ..request })
    }
}

/// Finds the answers that `Deduplication::answer` has made. Returns the number and the payload of
/// each one.
pub(crate) fn numbered_answers(outputs: &[Output]) -> impl Iterator<Item = (i64, &[u8])> {
    outputs.iter().filter_map(|output| {
        let Output::Send(_, bytes) = output else { return None };
        let (Marked { header, .. }, payload) = Marked::<AnswerHeader>::decode(bytes)?;
        (header.status == AnswerStatus::Executed).then_some((header.number, payload))
    })
}

/// Checks the answers in `baseline`, which holds what a new instance of the service did when it
/// executed the log as the leader. Returns how many answers were compared with the model.
pub(crate) fn check(
    setup: &Setup,
    baseline: &Baseline<'_>,
    service: &dyn ClusteredService,
) -> Result<u64, Problem> {
    let mut model = setup.model.as_ref().map(|create| create());
    let (mut requests, mut compared) = (RequestFilter::new(setup.is_exactly_once), 0);
    for (entry, observation) in baseline.log.iter().zip(&baseline.observations) {
        let Some(request) = requests.admit(entry) else { continue };
        let outputs = &observation.outputs;
        let expected = panics::catch(|| model.as_mut().map(|model| model(&request)));
        let expected = expected
            .map_err(|panic| Problem::setup(format!("the model {panic}")).at_event(entry, service))?
            .filter(|answer| !answer.is_empty());
        let sent = answers(outputs, &request, setup.is_exactly_once);
        let is_expected = |answer: &&&[u8]| expected.as_deref().is_none_or(|it| it == **answer);
        compared += u64::from(expected.is_some());
        let headline = match (sent.iter().filter(is_expected).count(), &expected) {
            (0, Some(_)) if sent.is_empty() => "the service does not answer a request",
            (0, Some(_)) => "an answer differs from that of the model",
            (2.., _) if setup.is_exactly_once || expected.is_some() => {
                "the service sends an answer twice"
            }
            _ => continue,
        };
        let mut problem = Problem::new(FailureKind::WrongAnswer, headline)
            .at_event(entry, service)
            .with_lines("the service", output_lines(outputs, 0, service));
        if let Some(expected) = &expected {
            let line = format!("expects {}", Payload::Answer(expected).text(service));
            problem = problem.with_lines("the model", vec![line]);
        }
        return Err(problem);
    }
    Ok(compared)
}

/// The messages in `outputs` that may be the answer to the request.
fn answers<'a>(outputs: &'a [Output], request: &Request<'_>, is_numbered: bool) -> Vec<&'a [u8]> {
    let to_session = |output: &'a Output| match output {
        Output::Send(session, _) if *session != request.session => None,
        Output::Send(..) if is_numbered => {
            numbered_answers(std::slice::from_ref(output)).next().map(|(_, payload)| payload)
        }
        Output::Send(_, bytes) => Some(&bytes[..]),
        _ => None,
    };
    outputs.iter().filter_map(to_session).collect()
}
