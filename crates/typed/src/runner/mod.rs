//! [`Typed`]: runs a [`Service`] as a `ClusteredService`.

mod background;
mod backlog;
pub(crate) mod choices;
mod connections;
mod conversion;
mod copies;
mod describe;
mod disconnects;
mod disk;
mod events;
mod head;
mod import;
mod limits;
mod migration;
mod offers;
mod plain;
mod preparation;
mod releases;
mod room;
mod signals;
mod snapshot;
mod timers;
mod transaction;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::marker::PhantomData;

use cluster_service::deduplication::{disk_keys, key_wait};
use cluster_service::disk::{Store, Visit};
use cluster_service::library::{set_counter, set_table_sizes};
use cluster_service::managed::{HandlerMark, Managed, ReleaseState, Usage};
use cluster_service::{
    CloseReason, Cluster, ClusterSessionId, ClusteredService, Deduplication, DeduplicationLimits,
    LeadershipTerm, Outbox, Payload, Query, QueryError, SnapshotWriter, Step, TimerId,
};
use runtime::{Nanos, Now, Work};
use wire::cluster::rules::{DEFAULTS_FORMAT, Signal};
use wire::counters::table::service::{FULL, QUOTA_FILL};
use wire::numbered::batch::Batch;
use wire::numbered::envelope::{KEY_WAIT, is_member};

use crate::codec::Refusal;
use crate::context::Effects;
use crate::context::options::Options;
use crate::service::Service;
use crate::service::decoded::Decoded;
use crate::service::rules::Rules;
use crate::service::versions::{Version, versions_of};
use background::Unwritten;
use backlog::Backlog;
use copies::Copies;
use disk::Disk;
use head::Head;
use import::Imported;
use preparation::Preparation;
use releases::Pause;
use transaction::Run;

/// How often the sizes of the tables are published.
const SIZES_INTERVAL: Nanos = Nanos::from_secs(1);

/// A [`Service`] in the form that nodes, containers and the test kit take. A node has at most one.
pub struct Typed<S> {
    runner: Runner,
    service: PhantomData<fn() -> S>,
}

/// Not generic, so that it is compiled once.
struct Runner {
    /// Makes another runner of this program.
    new: fn() -> Self,
    build_name: Option<&'static str>,
    type_name: &'static str,
    versions: Vec<Version>,
    /// Until the log names the first rules, this is the newest version, and no part of the state.
    service: Box<dyn Rules>,
    /// See [`snapshot::find_tables`].
    tables: Vec<Option<u64>>,
    /// The options that this program has for the rules in force.
    constants: Options,
    /// The same, with the limits of the log.
    options: Options,
    /// For the tables in memory and on disk; `None` if neither has one.
    quotas: Option<[u64; 2]>,
    /// Whether the rules in force can answer `Err`, and undo such a command.
    undoes_err: bool,
    /// The name of the field with which those rules ask to be told of disconnects.
    disconnects: Option<&'static str>,
    /// The principal of the service whose offer is executed.
    offerer: String,
    warning: Option<String>,
    disk: Disk,
    /// The rest of a snapshot that is written between events.
    unwritten: VecDeque<Unwritten>,
    has_failed_in_background: bool,
    copies: Copies,
    head: Head,
    answers: Deduplication,
    outbox: Outbox,
    backlog: Backlog,
    /// What an operator or another member has said to skip.
    to_skip: BTreeSet<i64>,
    /// While a command, a timer or a migration runs: the position that would skip it.
    running: Option<i64>,
    handler_mark: HandlerMark,
    /// The handlers to come that the log calls failed.
    to_fail: BTreeSet<i64>,
    propagates_panics: bool,
    has_failed_timers: bool,
    sizes_due: Option<Nanos>,
    run: Run,
    decoded: Decoded,
    /// The field of the last restored record; `None` before the head.
    restored: Option<String>,
    /// Set if the snapshot is that of a shutdown.
    shutdown_position: Option<i64>,
    /// Set if that snapshot has other rules.
    pause: Option<Pause>,
    imported: Option<Imported>,
    /// Its limits are left empty.
    release: ReleaseState,
    preparation: Option<Preparation>,
    is_replaying: bool,
    lacks_earlier_rules: bool,
    answer: Vec<u8>,
    effects: Effects,
}

impl<S: Service> Default for Typed<S> {
    fn default() -> Self {
        running::<S, S>()
    }
}

impl<S: Service> Typed<S> {
    /// The state; `None` until the rules of `S` are in force.
    #[must_use]
    pub fn state(&self) -> Option<&S> {
        (&*self.runner.service as &dyn Any).downcast_ref().filter(|_| self.runner.head.rules > 0)
    }
}

/// The program of the version `Other`, for tests of an upgrade to `S`.
#[must_use]
pub fn running<S, Other: Service>() -> Typed<S> {
    Typed { runner: Runner::new::<Other>(), service: PhantomData }
}

/// The reports that are not acknowledged.
#[must_use]
pub const fn outbox_of<S>(service: &Typed<S>) -> &Outbox {
    &service.runner.outbox
}

/// Whether this principal has every right: a member, or any client of a cluster without keys.
fn is_privileged(principal: &[u8]) -> bool {
    matches!(principal, b"" | b"trusted") || is_member(principal)
}

impl<S: Service> ClusteredService for Typed<S> {
    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        match session {
            _ if self.runner.refuses_earlier_event(cluster) => {}
            Some(session) => self.runner.on_message(cluster, session, message),
            None => self.runner.on_offer(cluster, message),
        }
    }

    fn on_session_close(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        reason: CloseReason,
    ) {
        if !self.runner.refuses_earlier_event(cluster) {
            self.runner.on_session_close(cluster, session, reason);
        }
    }

    fn query(&self, query: &Query<'_>, answer: &mut Vec<u8>) -> Result<(), QueryError> {
        self.runner.on_query(query, answer);
        Ok(())
    }

    fn on_timer(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) {
        if !self.runner.refuses_earlier_event(cluster) {
            self.runner.on_timer(cluster, timer);
        }
    }

    fn on_signal(&mut self, cluster: &mut Cluster<'_>, signal: Signal) {
        self.runner.on_signal(cluster, signal);
    }

    fn on_new_leadership_term(&mut self, cluster: &mut Cluster<'_>, _: &LeadershipTerm) {
        self.runner.on_new_term(cluster);
    }

    fn do_background_work(&mut self, cluster: &mut Cluster<'_>, now: Now) -> Work {
        self.runner.publish_sizes(cluster, now.mono);
        let sent = self.runner.backlog.flush(cluster, now.mono);
        match self.runner.preparation {
            Some(_) => sent.and(self.runner.continue_preparation(now.mono)),
            None => sent,
        }
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        self.runner.write(writer)
    }

    fn abandon_snapshot(&mut self) -> bool {
        self.runner.forget_snapshot();
        true
    }

    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, record: &[u8]) {
        self.runner.restore(record).unwrap_or_else(|cause| cluster.fail(cause));
    }

    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        self.runner.on_start(cluster);
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.runner.hash())
    }

    fn describe(&self, payload: Payload<'_>) -> Option<String> {
        self.runner.describe(payload)
    }

    fn accepts_callers(&self) -> bool {
        true
    }

    fn may_read_feed(&self, principal: &[u8]) -> bool {
        self.runner.admits(|| principal)
            && self.runner.service.shows_feed(str::from_utf8(principal).unwrap_or_default())
    }

    fn accepts_batches(&self) -> bool {
        true
    }

    fn new_instance(&self) -> Option<Box<dyn ClusteredService>> {
        Some(Box::new(Self { runner: (self.runner.new)(), service: PhantomData }))
    }

    fn build_name(&self) -> Option<&str> {
        self.runner.build_name
    }

    fn as_managed(&mut self) -> Option<&mut dyn Managed> {
        Some(&mut self.runner)
    }
}

impl Runner {
    fn new<S: Service>() -> Self {
        let (service, names) = (Box::new(S::default()), (S::BUILD, std::any::type_name::<S>()));
        Self::of_versions(Self::new::<S>, service, versions_of::<S>(), names)
    }

    fn of_versions(
        new: fn() -> Self,
        service: Box<dyn Rules>,
        versions: Vec<Version>,
        (build_name, type_name): (Option<&'static str>, &'static str),
    ) -> Self {
        let mut this = Self {
            new,
            build_name,
            type_name,
            versions,
            constants: Options::default(),
            service,
            tables: Vec::new(),
            options: Options::default(),
            quotas: None,
            undoes_err: false,
            disconnects: None,
            offerer: String::new(),
            warning: None,
            disk: Disk::default(),
            unwritten: VecDeque::new(),
            has_failed_in_background: false,
            copies: Copies::default(),
            head: Head::default(),
            answers: Deduplication::marked_only(DeduplicationLimits::default()),
            outbox: Outbox::default(),
            backlog: Backlog::default(),
            to_skip: BTreeSet::new(),
            running: None,
            handler_mark: HandlerMark::default(),
            to_fail: BTreeSet::new(),
            propagates_panics: false,
            has_failed_timers: false,
            sizes_due: None,
            run: Run::default(),
            decoded: Decoded::default(),
            restored: None,
            shutdown_position: None,
            pause: None,
            imported: None,
            release: ReleaseState::default(),
            preparation: None,
            is_replaying: false,
            lacks_earlier_rules: false,
            answer: Vec::new(),
            effects: Effects::default(),
        };
        this.apply_limits();
        this
    }

    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        self.import_empty_snapshot(cluster);
        let result = self.open_maps().and_then(|()| self.check_pause());
        match result.and_then(|()| self.check_receivers()) {
            Ok(()) => self.service.rebuild(),
            Err(cause) => cluster.fail(cause),
        }
        self.show_failed_timers(cluster);
    }

    fn on_query(&self, query: &Query<'_>, answer: &mut Vec<u8>) {
        let start = answer.len();
        let Self { service, head, .. } = self;
        let decoding = (head.is_activated(), head.choices.is_some());
        if !self.admits(|| query.principal()) {
            Refusal::Forbidden.write(answer, start);
        } else if self.is_about_timers(query.message(), || query.principal()) {
            self.list_failed_timers(answer);
        } else if query.message() == KEY_WAIT {
            let wait = key_wait(&self.answers, query.principal());
            answer.extend(wait.as_millis().to_string().bytes());
        } else if query.message() == crate::codec::DESCRIBE_TYPES {
            let types = service.types(self.options.event_codec, self.options.report_codec);
            answer.extend(types.bytes());
        } else if let Some(text) = service.explanation(query.message(), head.is_activated()) {
            answer.extend(text.bytes());
        } else if let Err(it) = service.on_query(query, decoding, answer) {
            it.write(answer, start);
        }
    }

    fn publish_sizes(&mut self, cluster: &mut Cluster<'_>, now: Nanos) {
        if self.sizes_due.is_none_or(|due| now >= due) {
            self.sizes_due = Some(now + SIZES_INTERVAL);
            let fields = self.fields().into_iter();
            set_table_sizes(
                cluster,
                fields.filter_map(|(name, it)| Some((name, it.table_size()?))),
            );
            set_counter(cluster, QUOTA_FILL, self.quota_fill_percent());
            set_counter(cluster, FULL, self.fullness());
            self.age_copies();
        }
    }
}

impl Managed for Runner {
    fn rules(&self) -> u32 {
        self.head.rules
    }

    fn newest_rules(&self) -> u32 {
        self.versions.last().map_or(0, |it| it.number)
    }

    fn skip(&mut self, position: i64) {
        self.to_skip.insert(position);
    }

    fn fail(&mut self, position: i64) {
        self.to_fail.insert(position);
    }

    fn look_ahead(&mut self, sender: &[u8], position: i64, batch: &Batch<'_>) {
        self.decode_ahead(sender, position, batch);
    }

    fn expect_offer(&mut self, service_id: i32) {
        self.offerer = format!("{}{service_id}", offers::PRINCIPAL_PREFIX);
    }

    fn propagate_panics(&mut self) {
        self.propagates_panics = true;
    }

    fn set_handler_mark(&mut self, mark: HandlerMark) {
        self.handler_mark = mark;
    }

    fn skipped(&self) -> &BTreeMap<i64, bool> {
        &self.head.skipped
    }

    fn failed_at(&self) -> Option<i64> {
        self.running
    }

    fn format(&self) -> u32 {
        self.head.format
    }

    fn type_name(&self) -> &'static str {
        self.type_name
    }

    fn on_shutdown_snapshot(&mut self, position: i64) {
        self.shutdown_position = Some(position);
    }

    fn is_converted(&self) -> bool {
        self.pause.is_some() || self.has_imported()
    }

    fn has_imported(&self) -> bool {
        self.imported.is_some()
    }

    fn objection_to_release(&self) -> Option<String> {
        self.pause.as_ref()?.objection.clone()
    }

    fn take_warning(&mut self) -> Option<String> {
        self.warning.take()
    }

    fn running_hash(&self) -> Option<u64> {
        Some(self.head.answers ^ self.service.hash_of_tables(&self.tables))
    }

    fn lacks_earlier_rules(&self) -> bool {
        self.lacks_earlier_rules
    }

    /// The test kit restores and compares snapshots by their records alone.
    fn disk_memory(&self) -> Option<[usize; 2]> {
        let Options { disk_buffer_bytes, disk_cache_bytes, .. } = self.constants;
        (!self.propagates_panics).then_some([disk_buffer_bytes, disk_cache_bytes])
    }

    fn set_store(&mut self, store: Store) {
        self.disk.store = Some(store);
    }

    fn for_each_disk_map(&mut self, visit: &mut Visit<'_>) {
        self.service.for_each_disk_map(visit);
        disk_keys(&mut self.answers).for_each(visit);
    }

    fn on_snapshot_request(&mut self) {
        self.rearrange_maps(Store::align);
    }

    fn on_new_build(&mut self) {
        self.disk.is_new_build = true;
    }

    fn set_replaying(&mut self, is_replaying: bool) {
        self.is_replaying = is_replaying;
    }

    fn usage(&self) -> Option<Usage> {
        (self.head.format >= DEFAULTS_FORMAT).then(|| self.usage_of_room())
    }

    fn freeze(&mut self) -> bool {
        if !std::mem::take(&mut self.has_failed_in_background)
            && !self.propagates_panics
            && self.head.rules > 0
        {
            self.unwritten = self.plan_snapshot().unwrap_or_default();
        }
        !self.unwritten.is_empty()
    }

    fn wants_secret(&self) -> bool {
        self.effects.has_drawn || !self.head.secret.is_complete()
    }

    fn shows_all_events(&self, principal: &[u8]) -> bool {
        str::from_utf8(principal).is_ok_and(|it| self.service.shows_all_events(it))
    }

    fn value_of_row(&self, table: &str, key: &str) -> Result<String, String> {
        self.find_value(table, key)
    }

    fn is_public_topic(&self, topic: &str) -> bool {
        self.service.has_public_topic(topic)
    }

    fn read_tables(
        &mut self,
        query: &Query<'_>,
        answer: &mut Vec<u8>,
    ) -> Option<Result<(), QueryError>> {
        self.on_table_query(query, answer)
    }

    fn release_state(&self) -> Option<ReleaseState> {
        let mut state = self.release.clone();
        state.limits = self.limit_states();
        if state.preparation > 0 {
            state.preparation = self.progress();
        }
        Some(state)
    }
}
