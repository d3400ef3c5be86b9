//! The programs of the shop, and the service that runs one of them on a member or a standby.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use cluster_service::managed::Managed;
use cluster_service::{
    CloseReason, Cluster, ClusterSessionId, ClusteredService, LeadershipTerm, Payload, Query,
    QueryError, Role, SnapshotWriter, Step, TimerId,
};
use runtime::{Now, Work};
use typed::Typed;
use wire::cluster::rules::Signal;

use super::customer::is_customer;
use super::rules::{
    Answer, Dropping, Extended, Failing, First, Mark, Outcome, PROGRAM, Renamed, Shop,
};
use crate::cluster::feed::FILE_LENGTH;
use crate::cluster::oracle::Oracle;
use crate::lock;

/// The type of the addresses in a program: see [`super::rules`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::cluster) enum Layout {
    #[default]
    First,
    Renamed,
    Extended,
    Dropping,
    Failing,
}

/// A release of the shop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::cluster) struct Program {
    /// No two programs of a run have the same, except for one that panics on one member alone.
    pub(in crate::cluster) build: u64,
    pub(in crate::cluster) layout: Layout,
    /// The ids of the commands for which it charges a fee.
    pub(in crate::cluster) charged: BTreeSet<u64>,
    /// The id of a sound command at which it panics.
    pub(in crate::cluster) panics_at: Option<u64>,
    /// Whether it lacks the bug that some commands and timers meet.
    pub(in crate::cluster) is_repaired: bool,
}

/// Passes everything on to a typed service, except for the messages of other clients than the
/// customer. Tells the oracle what state the service has.
pub(in crate::cluster) struct ShopService {
    node: usize,
    oracle: Arc<Mutex<Oracle>>,
    program: Program,
    build_name: String,
    typed: Box<dyn ClusteredService>,
    has_snapshot: bool,
}

impl ShopService {
    /// Runs the program that is installed on a member or the standby; `None` without a shop.
    pub(in crate::cluster) fn installed(
        node: usize,
        oracle: &Arc<Mutex<Oracle>>,
    ) -> Option<Box<dyn ClusteredService>> {
        let program = lock(oracle).sales.as_ref()?.programs[node].clone();
        let typed: Box<dyn ClusteredService> = match program.layout {
            Layout::First => Box::<Typed<Shop<First>>>::default(),
            Layout::Renamed => Box::<Typed<Shop<Renamed>>>::default(),
            Layout::Extended => Box::<Typed<Shop<Extended>>>::default(),
            Layout::Dropping => Box::<Typed<Shop<Dropping>>>::default(),
            Layout::Failing => Box::<Typed<Shop<Failing>>>::default(),
        };
        Some(Self::wrap(node, oracle, program, typed))
    }

    /// A shop that loads the snapshots of all rules, and reports nothing to the test.
    pub(in crate::cluster) fn stray() -> Box<dyn ClusteredService> {
        Box::<Typed<Shop<Extended>>>::default()
    }

    fn wrap(
        node: usize,
        oracle: &Arc<Mutex<Oracle>>,
        program: Program,
        typed: Box<dyn ClusteredService>,
    ) -> Box<dyn ClusteredService> {
        let (oracle, build_name) = (Arc::clone(oracle), format!("release {}", program.build));
        Box::new(Self { node, oracle, program, build_name, typed, has_snapshot: false })
    }

    /// Reads the state as a client does.
    fn mark(&self) -> Mark {
        let mut answer = Vec::new();
        self.typed.query(&Query::new(b"null"), &mut answer).expect("the shop answers queries");
        match typed::decode::<Outcome>(&answer) {
            Ok(Ok(Answer::State(mark))) => mark,
            other => panic!("the shop answers a query with {other:?}"),
        }
    }

    fn rules(&mut self) -> u32 {
        self.typed.as_managed().map_or(0, |it| it.rules())
    }

    fn report(&mut self) {
        let state = (self.rules(), self.mark());
        lock(&self.oracle).on_shop_state(self.node, state);
    }
}

impl ClusteredService for ShopService {
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        self.has_snapshot = true;
        self.typed.on_snapshot(cluster, message);
    }

    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        cluster_service::library::set_feed_file_length(cluster, FILE_LENGTH);
        self.typed.on_start(cluster);
        if self.has_snapshot {
            let mark = self.mark();
            lock(&self.oracle).on_shop_loaded(self.node, mark);
        }
        self.report();
    }

    fn on_session_open(&mut self, cluster: &mut Cluster<'_>, session: ClusterSessionId) {
        self.typed.on_session_open(cluster, session);
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        if session.is_some_and(|session| is_customer(cluster, session)) {
            PROGRAM.set(self.program.clone());
            self.typed.on_session_message(cluster, session, message);
            self.report();
        }
    }

    fn accepts_batches(&self) -> bool {
        self.typed.accepts_batches()
    }

    fn accepts_callers(&self) -> bool {
        self.typed.accepts_callers()
    }

    fn may_read_feed(&self, principal: &[u8]) -> bool {
        self.typed.may_read_feed(principal)
    }

    fn query(&self, query: &Query<'_>, answer: &mut Vec<u8>) -> Result<(), QueryError> {
        self.typed.query(query, answer)
    }

    fn on_session_close(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        reason: CloseReason,
    ) {
        self.typed.on_session_close(cluster, session, reason);
    }

    fn on_timer(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) {
        PROGRAM.set(self.program.clone());
        self.typed.on_timer(cluster, timer);
        self.report();
    }

    fn on_signal(&mut self, cluster: &mut Cluster<'_>, signal: Signal) {
        let is_switch = matches!(signal, Signal::Switch(_) | Signal::SwitchWith(..));
        let before = is_switch.then(|| self.mark());
        PROGRAM.set(self.program.clone());
        self.typed.on_signal(cluster, signal);
        if let Some(before) = before {
            let after = self.mark();
            lock(&self.oracle).on_shop_switched(self.node, before, after);
        }
        self.report();
    }

    fn on_new_leadership_term(&mut self, cluster: &mut Cluster<'_>, term: &LeadershipTerm) {
        self.typed.on_new_leadership_term(cluster, term);
    }

    fn do_background_work(&mut self, cluster: &mut Cluster<'_>, now: Now) -> Work {
        self.typed.do_background_work(cluster, now)
    }

    fn take_snapshot(
        &mut self,
        cluster: &mut Cluster<'_>,
        writer: &mut SnapshotWriter<'_>,
    ) -> Step {
        self.typed.take_snapshot(cluster, writer)
    }

    fn abandon_snapshot(&mut self) -> bool {
        self.typed.abandon_snapshot()
    }

    fn state_hash(&self) -> Option<u64> {
        self.typed.state_hash()
    }

    fn build_name(&self) -> Option<&str> {
        Some(&self.build_name)
    }

    fn on_role_change(&mut self, cluster: &mut Cluster<'_>, role: Role) {
        self.typed.on_role_change(cluster, role);
    }

    fn new_instance(&self) -> Option<Box<dyn ClusteredService>> {
        let typed = self.typed.new_instance()?;
        Some(Self::wrap(self.node, &self.oracle, self.program.clone(), typed))
    }

    fn on_terminate(&mut self, cluster: &mut Cluster<'_>) {
        self.typed.on_terminate(cluster);
    }

    fn describe(&self, payload: Payload<'_>) -> Option<String> {
        self.typed.describe(payload)
    }

    fn as_managed(&mut self) -> Option<&mut dyn Managed> {
        self.typed.as_managed()
    }
}
