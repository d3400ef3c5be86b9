//! [`MemberService`]: the service that a simulated node runs. It passes calls on to the user's
//! service, and reports to the [`History`]. It does not pass on `new_instance` and `describe`.

use std::sync::{Arc, Mutex};

use cluster_service::managed::Signal;
use cluster_service::trace::LogEvent;
use cluster_service::{
    CloseReason, Cluster, ClusterSessionId, ClusteredService, LeadershipTerm, Query, QueryError,
    Role, SnapshotWriter, Step, TimerId,
};
use runtime::{Now, Work};

use crate::history::{Entry, History};
use crate::instance::Instance;
use crate::lock;
use crate::problem::Problem;

pub(crate) struct MemberService {
    pub(crate) member: usize,
    pub(crate) instance: Instance,
    pub(crate) history: Arc<Mutex<History>>,
}

impl MemberService {
    fn on_event(&mut self, cluster: &mut Cluster<'_>, event: LogEvent) {
        let entry = Entry::new(event, cluster);
        let observed = self.instance.on_event(cluster, &entry.event).and_then(|mut observation| {
            observation.state = Some(self.instance.state(cluster)?);
            Ok(observation)
        });
        let observed = observed.and_then(|it| self.check_migration().map(|()| it));
        match observed {
            Ok(observation) => lock(&self.history).on_event(self.member, entry, observation),
            Err(problem) => {
                let problem = problem.at_event(&entry, self.instance.service());
                // Keeps the event in the history's log. `experiments.rs` later executes that log
                // under changed conditions, to find out why only this member has failed.
                lock(&self.history).on_failed_event(self.member, entry);
                self.fail(cluster, problem);
            }
        }
    }

    /// A cluster goes on after a refused switch, but the test of the upgrade has failed.
    fn check_migration(&mut self) -> Result<(), Problem> {
        let state = self.instance.service.as_managed().and_then(|it| it.release_state());
        let refusal = state.and_then(|it| it.refusal);
        refusal.map_or(Ok(()), |cause| Err(Problem::failed("its migration", &cause)))
    }

    fn call(
        &mut self,
        method: &str,
        cluster: &mut Cluster<'_>,
        call: impl FnOnce(&mut dyn ClusteredService, &mut Cluster<'_>),
    ) {
        if let Err(problem) = self.instance.call(method, cluster, call) {
            self.fail(cluster, problem);
        }
    }

    fn fail(&self, cluster: &mut Cluster<'_>, problem: Problem) {
        cluster.fail(problem.headline.clone());
        lock(&self.history).report(problem);
    }
}

impl ClusteredService for MemberService {
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        if let Err(problem) = self.instance.on_snapshot(cluster, message) {
            self.fail(cluster, problem);
        }
    }

    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        lock(&self.history).on_start(self.member, cluster.position(), cluster.aeron());
        self.call("on_start", cluster, |service, cluster| service.on_start(cluster));
    }

    fn on_session_open(&mut self, cluster: &mut Cluster<'_>, session: ClusterSessionId) {
        self.on_event(cluster, LogEvent::SessionOpen(session));
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        self.on_event(cluster, LogEvent::Message(session, message.to_vec()));
    }

    fn query(&self, query: &Query<'_>, answer: &mut Vec<u8>) -> Result<(), QueryError> {
        let history = &mut *lock(&self.history);
        let result = self.instance.query(query).map_err(|problem| history.report(problem));
        let bytes = result.unwrap_or(Err(QueryError::Unsupported))?;
        history.on_query(self.member, query, &bytes);
        answer.extend(bytes);
        Ok(())
    }

    fn state_hash(&self) -> Option<u64> {
        self.instance.service.state_hash()
    }

    fn as_managed(&mut self) -> Option<&mut dyn cluster_service::managed::Managed> {
        self.instance.service.as_managed()
    }

    fn accepts_batches(&self) -> bool {
        self.instance.service().accepts_batches()
    }

    fn on_session_close(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        reason: CloseReason,
    ) {
        self.on_event(cluster, LogEvent::SessionClose(session, reason));
    }

    fn on_timer(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) {
        self.on_event(cluster, LogEvent::Timer(timer));
    }

    fn on_signal(&mut self, cluster: &mut Cluster<'_>, signal: Signal) {
        self.on_event(cluster, LogEvent::Signal(signal));
    }

    fn on_new_leadership_term(&mut self, cluster: &mut Cluster<'_>, term: &LeadershipTerm) {
        self.on_event(cluster, LogEvent::NewTerm(*term));
    }

    fn do_background_work(&mut self, cluster: &mut Cluster<'_>, now: Now) -> Work {
        let mut work = Work::NONE;
        self.call("do_background_work", cluster, |service, cluster| {
            work = service.do_background_work(cluster, now);
        });
        work
    }

    fn take_snapshot(
        &mut self,
        cluster: &mut Cluster<'_>,
        writer: &mut SnapshotWriter<'_>,
    ) -> Step {
        let mut step = Step::Done;
        self.call("take_snapshot", cluster, |service, cluster| {
            step = service.take_snapshot(cluster, writer);
        });
        step
    }

    fn abandon_snapshot(&mut self) -> bool {
        self.instance.service.abandon_snapshot()
    }

    fn on_role_change(&mut self, cluster: &mut Cluster<'_>, role: Role) {
        if let Some(progress) = &mut lock(&self.history).members[self.member] {
            progress.is_leader = role == Role::Leader;
        }
        self.call("on_role_change", cluster, |service, it| service.on_role_change(it, role));
    }

    fn on_terminate(&mut self, cluster: &mut Cluster<'_>) {
        self.call("on_terminate", cluster, |service, cluster| service.on_terminate(cluster));
    }
}
