//! [`Replayer`]: runs a service over a recorded snapshot and log, without a cluster.
//!
//! The replayer calls the service through the same code as a container does, so the service sees
//! the sessions, timers and service messages that it would see on a member. The caller reads the
//! recordings.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use runtime::files::Files;
use runtime::tables::Folders;
use wire::cluster::fingerprint::Fingerprint;
use wire::cluster::ingress::payload_length_max;
use wire::cluster::log::TimerEvent;
use wire::cluster::query::encode_into;
use wire::cluster::rules::Signal;
use wire::cluster::{CloseReason, Role};
use wire::message::Message as _;
use wire::position::Position;

use crate::archive::container_part::{self, LoadProgress};
use crate::config::Config;
use crate::host::Host;
use crate::interface::cluster::{Cluster, Event};
use crate::interface::managed::Managed;
use crate::interface::query::{Query, QueryError};
use crate::interface::service::{ClusterSessionId, ClusteredService, LeadershipTerm, TimerId};
use crate::interface::trace::{Output, Payload};
use crate::snapshot::{PendingSnapshot, SnapshotWriter, Step};
use crate::tools::trace::LogEvent;

/// [`Replayer::state`] fails after this many successive calls of `take_snapshot` that write
/// nothing.
const EMPTY_STEPS_MAX: usize = 1_000_000;

/// Where a replay begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplayStart {
    /// Log position of the snapshot; 0 without a snapshot.
    pub position: Position,
    /// Cluster time of the snapshot; 0 without a snapshot.
    pub time: i64,
    /// Leadership term of the snapshot; -1 without a snapshot.
    pub leadership_term_id: i64,
    /// Length of the log's term buffers in bytes, which limits the length of service messages.
    pub term_length: i32,
    /// Version of the application that wrote the log.
    pub app_version: i32,
    /// Id of the service on its node.
    pub service_id: i32,
}

/// A message of the log, and what the service did for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplayedEvent {
    /// Log position after the message.
    pub position: Position,
    /// Cluster time of the message.
    pub time: i64,
    /// If the service failed or panicked, the last output is [`Output::Fail`].
    pub outputs: Vec<Output>,
    /// One for each message of a batch, and one for any other event. None if services do not
    /// receive this message, such as a request for a snapshot.
    pub calls: Vec<ReplayedCall>,
}

/// One call of the service for a [`ReplayedEvent`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplayedCall {
    /// Each message of a batch has a position of its own.
    pub position: Position,
    /// The argument of the call.
    pub event: LogEvent,
    /// The principal of the session that has sent a message; otherwise empty.
    pub principal: Vec<u8>,
    /// The index of its first output among those of the event.
    pub first_output: usize,
    /// The [watched](Replayer::watch) row before and after the call, if the call has changed it.
    pub change: Option<[String; 2]>,
}

/// What the [`RecordedService`] shares with its replayer.
#[derive(Default)]
struct Record {
    /// The event that it has handled last.
    last: ReplayedEvent,
    /// The table and the key of the watched row, and its last value.
    watched: Option<([String; 2], String)>,
}

/// Runs a service as member 0 and as the leader. What the service sends goes nowhere.
///
/// Call [`Replayer::on_snapshot`] for each message of the snapshot if there is one, then
/// [`Replayer::start`], then [`Replayer::on_log`] for each message of the log.
pub struct Replayer {
    host: Host,
    record: Arc<Mutex<Record>>,
    progress: LoadProgress,
    longest_message: usize,
}

impl Replayer {
    /// Creates a replayer. Does not call the service yet.
    #[must_use]
    pub fn new(service: Box<dyn ClusteredService>, start: &ReplayStart) -> Self {
        let record = Arc::default();
        let ReplayStart { service_id, app_version, .. } = *start;
        let config = Config { service_id, app_version, ..Config::default() };
        let mut host =
            Host::new(Box::new(RecordedService { service, record: Arc::clone(&record) }), &config);
        host.event.position = start.position;
        host.event.time = start.time;
        host.event.leadership_term_id = start.leadership_term_id;
        let longest_message = payload_length_max(start.term_length);
        Self { host, record, progress: LoadProgress::Start, longest_message }
    }

    /// Lets a typed service read the files of its snapshot, and write further ones.
    pub fn use_disk(&mut self, files: &Arc<dyn Files>, folders: Folders) {
        self.host.open_store(files, folders, false);
    }

    /// Restores one message of the recording of a snapshot.
    ///
    /// # Errors
    /// The message is invalid, or the service refuses it.
    pub fn on_snapshot(&mut self, message: &[u8]) -> Result<(), String> {
        self.progress = container_part::read(&mut self.host, self.progress, message)?;
        Ok(())
    }

    /// Lets a typed service skip the event at this position, as the cluster has.
    pub fn skip(&mut self, position: Position) {
        self.host.managed().into_iter().for_each(|it| it.skip(position.0));
    }

    /// Lets the handler of a typed service at this position fail, as it has in the cluster.
    pub fn fail(&mut self, position: Position) {
        self.host.managed().into_iter().for_each(|it| it.fail(position.0));
    }

    /// `None` unless the service is typed.
    pub fn managed(&mut self) -> Option<&mut dyn Managed> {
        self.host.managed()
    }

    /// Lets a typed service rehearse the switch to its newest rules. Returns why that is refused.
    ///
    /// # Errors
    /// The service is not typed, or does not rehearse because it has no later rules.
    pub fn rehearse(&mut self) -> Result<Option<String>, String> {
        let rules = self.host.managed().ok_or("the service is not typed")?.newest_rules();
        let Event { leadership_term_id, time: timestamp, position, .. } = self.host.event;
        let correlation_id = Signal::Rehearse(rules).id();
        let mut bytes = Vec::new();
        encode_into(&TimerEvent { leadership_term_id, correlation_id, timestamp }, &mut bytes);
        self.on_log(&bytes, position)?;
        let state = self.host.managed().and_then(|it| it.release_state());
        let state =
            state.filter(|it| (it.attempt_position, it.attempt_rules) == (position.0, rules));
        Ok(state.ok_or("the service has no switch to rehearse at this position")?.refusal)
    }

    /// Starts the service, and makes it the leader.
    ///
    /// # Errors
    /// The snapshot is incomplete, or the service fails.
    pub fn start(&mut self) -> Result<(), String> {
        if self.progress == LoadProgress::Sessions {
            return Err("the end marker of the snapshot is missing".to_string());
        }
        if self.host.pieces.is_inside_message() {
            return Err("the last message of the snapshot is incomplete".to_string());
        }
        self.host.on_start();
        self.host.requests.set_longest_message(self.longest_message);
        self.host.event.member_id = 0;
        self.host.set_role(Role::Leader);
        // Makes sending succeed without a channel to the client, as on a follower.
        self.host.sessions.set_leading(false);
        self.host.take_failure().map_or(Ok(()), Err)
    }

    /// Executes one message of the log. `position` is the log position after it. After an
    /// [`Output::Fail`], the state of the service is undefined. The service also fails at a
    /// fingerprint that differs from its state hash.
    ///
    /// # Errors
    /// The message is invalid, or contradicts earlier ones.
    pub fn on_log(&mut self, message: &[u8], position: Position) -> Result<ReplayedEvent, String> {
        match self.host.on_log(message, position, None) {
            // The log is sound, and the service has come to another state.
            Err(cause) if Fingerprint::decode(message).is_ok() => self.host.failure = Some(cause),
            result => drop(result?),
        }
        // Drops the service's requests to the cluster: the log already contains their results.
        self.host.requests.drain(|_, _| true);
        self.host.tail.sealed.clear();
        self.host.failures.errors.clear();
        let mut last = std::mem::take(&mut lock(&self.record).last);
        let failure = self.host.take_failure();
        if !matches!(last.outputs.last(), Some(Output::Fail(_))) {
            last.outputs.extend(failure.map(Output::Fail));
        }
        Ok(ReplayedEvent { position, time: self.host.event.time, ..last })
    }

    /// From now on, notes each change of a row of a typed service. Returns its present value.
    ///
    /// # Errors
    /// The service is not typed, or its newest rules are in force and have no such table or key.
    pub fn watch(&mut self, table: &str, key: &str) -> Result<String, String> {
        let service = self.host.managed().ok_or("only a typed service has rows to watch")?;
        let value = match service.value_of_row(table, key) {
            Err(cause) if [0, service.newest_rules()].contains(&service.rules()) => {
                return Err(cause);
            }
            Ok(text) | Err(text) => text,
        };
        lock(&self.record).watched = Some(([table, key].map(str::to_string), value.clone()));
        Ok(value)
    }

    /// Lets the service write a snapshot, and passes each message of it to `on_record`.
    ///
    /// # Errors
    /// The service panics or fails, or does not finish its snapshot.
    pub fn state(&mut self, mut on_record: impl FnMut(&[u8])) -> Result<(), String> {
        self.first_records(|record| {
            on_record(record);
            true
        })
    }

    /// Like [`Self::state`], but ends soon after `wants_more` has returned false. The replay cannot
    /// go on then.
    ///
    /// # Errors
    /// The same.
    pub fn first_records(
        &mut self,
        mut wants_more: impl FnMut(&[u8]) -> bool,
    ) -> Result<(), String> {
        let (mut pending, mut empty_steps, mut is_enough) = (PendingSnapshot::default(), 0, false);
        while empty_steps < EMPTY_STEPS_MAX {
            let step = self.host.take_snapshot(&mut pending)?;
            empty_steps += 1;
            pending.drain(|record| {
                empty_steps = 0;
                is_enough = is_enough || !wants_more(record);
                true
            });
            if step == Step::Done || is_enough {
                return Ok(());
            }
        }
        Err("take_snapshot writes nothing more, but does not return Step::Done".to_string())
    }

    /// Label and value of each gauge of the service.
    pub fn gauges(&self) -> impl Iterator<Item = (&str, i64)> {
        self.host.gauges.iter().map(|(_, label, value)| (label, value))
    }

    /// Calls `read` with the service, for example to let the service describe its messages.
    ///
    /// # Panics
    /// `read` panics.
    pub fn with_service<T>(&self, read: impl FnOnce(&dyn ClusteredService) -> T) -> T {
        let mut result = None;
        self.host.agrees(|service| result.replace(read(service)).is_none());
        result.unwrap_or_else(|| panic!("the service has panicked"))
    }
}

/// Ignores poisoning: the host reports a panic of the service.
fn lock(record: &Mutex<Record>) -> MutexGuard<'_, Record> {
    record.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Passes calls on to the service, and stores each event with its outputs.
struct RecordedService {
    service: Box<dyn ClusteredService>,
    record: Arc<Mutex<Record>>,
}

impl RecordedService {
    fn on_event(&mut self, cluster: &mut Cluster<'_>, event: LogEvent) {
        let (service, Record { last, watched }) = (&mut self.service, &mut *lock(&self.record));
        let principal = match event {
            LogEvent::Message(Some(session), _) => cluster.principal(session).unwrap_or_default(),
            _ => &[],
        };
        let (position, principal, first_output) =
            (cluster.position(), principal.to_vec(), last.outputs.len());
        // Stored before the call, so that the event is known after a panic.
        let call = last.calls.push_mut(ReplayedCall {
            position,
            event,
            principal,
            first_output,
            change: None,
        });
        last.outputs.extend(cluster.record(|it| call.event.deliver(&mut **service, it)).outputs);
        if let Some((([table, key], value), service)) = watched.as_mut().zip(service.as_managed()) {
            let (Ok(new) | Err(new)) = service.value_of_row(table, key);
            call.change = (new != *value).then(|| [std::mem::replace(value, new.clone()), new]);
        }
    }
}

impl ClusteredService for RecordedService {
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        self.service.on_snapshot(cluster, message);
    }

    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        self.service.on_start(cluster);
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

    fn accepts_batches(&self) -> bool {
        self.service.accepts_batches()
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

    fn take_snapshot(
        &mut self,
        cluster: &mut Cluster<'_>,
        writer: &mut SnapshotWriter<'_>,
    ) -> Step {
        self.service.take_snapshot(cluster, writer)
    }

    fn on_role_change(&mut self, cluster: &mut Cluster<'_>, role: Role) {
        self.service.on_role_change(cluster, role);
    }

    fn state_hash(&self) -> Option<u64> {
        self.service.state_hash()
    }

    fn build_name(&self) -> Option<&str> {
        self.service.build_name()
    }

    fn as_managed(&mut self) -> Option<&mut dyn Managed> {
        self.service.as_managed()
    }

    fn describe(&self, payload: Payload<'_>) -> Option<String> {
        self.service.describe(payload)
    }

    fn query(&self, query: &Query<'_>, answer: &mut Vec<u8>) -> Result<(), QueryError> {
        self.service.query(query, answer)
    }

    fn accepts_callers(&self) -> bool {
        self.service.accepts_callers()
    }

    fn may_read_feed(&self, principal: &[u8]) -> bool {
        self.service.may_read_feed(principal)
    }

    fn new_instance(&self) -> Option<Box<dyn ClusteredService>> {
        self.service.new_instance()
    }
}
