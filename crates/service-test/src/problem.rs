//! [`Problem`]: what a check has found in one run.

use cluster_service::ClusteredService;

use crate::history::Entry;

/// Which check has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// Two instances differ, although they executed the same log under the same conditions.
    Nondeterministic,
    /// The service depends on its role or its member id.
    DependsOnMember,
    /// The service depends on whether a message to a client could be sent.
    DependsOnSend,
    /// `do_background_work` changes the replicated state.
    BackgroundWork,
    /// Loading a snapshot does not restore the state, taking a snapshot changes the state, or the
    /// service never finishes a snapshot.
    Snapshot,
    /// A message that a client has repeated is executed again.
    ExecutedTwice,
    /// An answer is missing, repeated, or differs from the one that the test's model expects.
    WrongAnswer,
    /// An invariant of the test is violated.
    Invariant,
    /// The service panicked, or called `Cluster::fail`.
    ServiceFailed,
    /// The service made a request to the cluster, such as setting a timer, while it was not
    /// handling an event of the log.
    ForbiddenRequest,
    /// The cluster made no progress, or members got different logs.
    Cluster,
    /// The test itself is invalid: an option, an environment variable, or a panic in one of its
    /// functions.
    Setup,
}

#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) kind: FailureKind,
    /// One clause that says what is wrong.
    pub(crate) headline: String,
    /// Log position and text of the event at which the problem shows.
    pub(crate) event: Option<(i64, String)>,
    /// Pairs of a subject, such as "the leader", and lines that describe what it did.
    pub(crate) evidence: Vec<(String, Vec<String>)>,
    /// Sentences about the usual causes, and what to do.
    pub(crate) advice: String,
    /// Whether the problem shows only if the log is executed again in a later second of the wall
    /// clock.
    pub(crate) needs_later_wall_clock: bool,
}

impl Problem {
    pub(crate) fn new(kind: FailureKind, headline: impl Into<String>) -> Self {
        let (headline, advice) = (headline.into(), String::new());
        Self {
            kind,
            headline,
            event: None,
            evidence: Vec::new(),
            advice,
            needs_later_wall_clock: false,
        }
    }

    pub(crate) fn setup(headline: impl Into<String>) -> Self {
        Self::new(FailureKind::Setup, headline)
    }

    /// The service panicked or called `Cluster::fail` in `method`.
    pub(crate) fn failed(method: &str, cause: &str) -> Self {
        let advice = match method {
            "on_snapshot" => "on_snapshot must accept every record that take_snapshot writes.",
            "on_session_message" => {
                "In production every member fails, also at each restart, because the \
                 message stays in the log. Answer an invalid message with an error instead."
            }
            _ => "",
        };
        Self::new(FailureKind::ServiceFailed, format!("the service fails in {method}"))
            .with_lines("the service", vec![cause.to_string()])
            .with_advice(advice)
    }

    pub(crate) fn at_event(self, entry: &Entry, service: &dyn ClusteredService) -> Self {
        Self { event: Some((entry.context.position.0, entry.event.text(service))), ..self }
    }

    pub(crate) fn with_lines(mut self, subject: impl Into<String>, lines: Vec<String>) -> Self {
        self.evidence.push((subject.into(), lines));
        self
    }

    pub(crate) fn with_advice(self, advice: impl Into<String>) -> Self {
        Self { advice: advice.into(), ..self }
    }
}
