//! [`Instance`]: one instance of the user's service. Its methods call the service, and turn panics,
//! failures and forbidden requests into problems.

use std::any::Any;
use std::sync::Arc;

use cluster_service::snapshot::PendingSnapshot;
use cluster_service::trace::{LogEvent, Output};
use cluster_service::{
    Cluster, ClusteredService, Query, QueryError, Role, SendError, SnapshotWriter, Step,
};

use crate::panics;
use crate::problem::{FailureKind, Problem};
use crate::setup::{AnyService, Setup};
use crate::state::{Records, State};

/// A snapshot counts as endless if it needs more than this many calls of `take_snapshot`.
const SNAPSHOT_STEPS_MAX: usize = 100_000;
/// An unfinished snapshot counts as endless if it has more than this many bytes.
const SNAPSHOT_LENGTH_MAX: usize = 64 << 20;

pub(crate) struct Instance {
    setup: Arc<Setup>,
    pub(crate) service: Box<dyn AnyService>,
    /// Whether it is the program from before an upgrade.
    is_old: bool,
    /// Whether the service has started from a snapshot.
    is_restored: bool,
}

/// What an instance did for one event, and its state afterwards.
#[derive(Clone)]
pub(crate) struct Observation {
    pub(crate) outputs: Vec<Output>,
    pub(crate) send_error: Option<SendError>,
    pub(crate) is_leader: bool,
    pub(crate) is_restored: bool,
    pub(crate) is_old: bool,
    pub(crate) has_reports: bool,
    pub(crate) hash: Option<u64>,
    /// The answers to the queries of the entry, if they were asked.
    pub(crate) answers: Vec<Vec<u8>>,
    /// `None` if the state was not read.
    pub(crate) state: Option<State>,
}

impl Instance {
    pub(crate) fn new(setup: &Arc<Setup>) -> Self {
        Self::of_program(setup, true)
    }

    pub(crate) fn of_program(setup: &Arc<Setup>, is_new: bool) -> Self {
        let old = setup.upgrade.as_ref().filter(|_| !is_new);
        let mut service = old.map_or(&setup.service, |it| &it.0)();
        // A cluster goes on after the panic of a handler, but the test has found a bug.
        service.as_managed().into_iter().for_each(|it| it.propagate_panics());
        Self { setup: Arc::clone(setup), service, is_old: old.is_some(), is_restored: false }
    }

    pub(crate) fn query(&self, query: &Query<'_>) -> Result<Result<Vec<u8>, QueryError>, Problem> {
        let mut answer = Vec::new();
        let result = panics::catch(|| self.service.query(query, &mut answer));
        Ok(result.map_err(|panic| Problem::failed("query", &panic))?.map(|()| answer))
    }

    pub(crate) fn service(&self) -> &dyn ClusteredService {
        &*self.service
    }

    pub(crate) fn on_snapshot(
        &mut self,
        cluster: &mut Cluster<'_>,
        record: &[u8],
    ) -> Result<(), Problem> {
        self.is_restored = true;
        self.call("on_snapshot", cluster, |service, cluster| service.on_snapshot(cluster, record))
    }

    /// Calls a method of the service, such as `on_start`. Not for methods that handle log events.
    pub(crate) fn call(
        &mut self,
        method: &str,
        cluster: &mut Cluster<'_>,
        call: impl FnOnce(&mut dyn ClusteredService, &mut Cluster<'_>),
    ) -> Result<(), Problem> {
        let recording = panics::catch(|| cluster.record(|it| call(&mut *self.service, it)));
        let outputs = recording.map_err(|panic| Problem::failed(method, &panic))?.outputs;
        check_failure(method, &outputs)?;
        let Some(request) = outputs.iter().find(|it| !matches!(it, Output::Send(..))) else {
            return Ok(());
        };
        let headline = format!("the service makes a request to the cluster in {method}");
        Err(Problem::new(FailureKind::ForbiddenRequest, headline)
            .with_lines("the service", vec![request.text(self.service())])
            .with_advice(format!(
                "Members call {method} at different log positions, so it must not set or cancel \
                 timers, close sessions or offer messages. Do that while the service handles an \
                 event, for example in on_new_leadership_term."
            )))
    }

    /// Delivers an event, and checks the user's invariants. Does not read the state.
    pub(crate) fn on_event(
        &mut self,
        cluster: &mut Cluster<'_>,
        event: &LogEvent,
    ) -> Result<Observation, Problem> {
        let method = method_of(event);
        let recording =
            panics::catch(|| cluster.record(|it| event.deliver(&mut *self.service, it)));
        let recording = recording.map_err(|panic| Problem::failed(method, &panic))?;
        check_failure(method, &recording.outputs)?;
        for invariant in &self.setup.invariants {
            panics::catch(|| invariant(&*self.service as &dyn Any)).map_err(|panic| {
                Problem::new(FailureKind::Invariant, "an invariant of the test is violated")
                    .with_lines("the invariant", vec![panic])
            })?;
        }
        let hash = panics::catch(|| self.service.state_hash());
        Ok(Observation {
            is_old: self.is_old,
            has_reports: self.setup.consumer.iter().any(|it| (it.is_behind)(&*self.service)),
            hash: hash.map_err(|panic| Problem::failed("state_hash", &panic))?,
            answers: Vec::new(),
            outputs: recording.outputs,
            send_error: recording.send_error,
            is_leader: cluster.role() == Role::Leader,
            is_restored: self.is_restored,
            state: None,
        })
    }

    /// Reads the state with the function that the user gave to `Simulation::state`. If there is no
    /// such function, takes a snapshot instead.
    pub(crate) fn state(&mut self, cluster: &mut Cluster<'_>) -> Result<State, Problem> {
        let Some(read) = &self.setup.state else {
            return Ok(State::Snapshot(Arc::new(self.snapshot(cluster)?)));
        };
        let value = panics::catch(|| read(&*self.service as &dyn Any));
        value.map(State::Value).map_err(|panic| Problem::setup(format!("`state` {panic}")))
    }

    pub(crate) fn snapshot(&mut self, cluster: &mut Cluster<'_>) -> Result<Records, Problem> {
        let (mut records, mut pending) = (Vec::new(), PendingSnapshot::default());
        pending.set_longest(cluster.longest_message());
        let mut length = 0;
        for _ in 0..SNAPSHOT_STEPS_MAX {
            let mut step = Step::More;
            self.call("take_snapshot", cluster, |service, cluster| {
                step = service.take_snapshot(cluster, &mut SnapshotWriter::new(&mut pending));
            })?;
            pending.drain(|record| {
                length += record.len();
                records.push(record.to_vec());
                true
            });
            if step == Step::Done {
                return Ok(records);
            }
            if length > SNAPSHOT_LENGTH_MAX {
                break;
            }
        }
        Err(Problem::new(FailureKind::Snapshot, "take_snapshot does not finish").with_advice(
            format!(
                "It has written {length} bytes, and still returns Step::More. Continue after \
                 SnapshotWriter::last, and return Step::Done after the last record."
            ),
        ))
    }
}

fn check_failure(method: &str, outputs: &[Output]) -> Result<(), Problem> {
    match outputs.last() {
        Some(Output::Fail(cause)) => {
            Err(Problem::failed(method, &format!("called Cluster::fail: {cause}")))
        }
        _ => Ok(()),
    }
}

const fn method_of(event: &LogEvent) -> &'static str {
    match event {
        LogEvent::SessionOpen(_) => "on_session_open",
        LogEvent::Message(..) => "on_session_message",
        LogEvent::SessionClose(..) => "on_session_close",
        LogEvent::Timer(_) | LogEvent::Signal(_) => "on_timer",
        LogEvent::NewTerm(_) => "on_new_leadership_term",
        _ => "an event",
    }
}
