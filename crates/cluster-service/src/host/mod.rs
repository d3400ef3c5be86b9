//! [`Host`]: calls the service for each event of the log, and contains the service's context: its
//! sessions, its requests to the consensus module and its gauges.
//!
//! `log_reader` reads the log and passes the events to the host. The host uses the driver only to
//! open the channels to clients.

mod added;
mod answers;
mod calls;
mod disk;
pub(crate) mod failures;
mod held;
mod past;
mod questions;
pub(crate) mod read_ahead;
mod running_time;
pub(crate) mod session;
mod snapshot;

use std::path::PathBuf;

use client::Handle;
use runtime::{Nanos, Now, Work};
use wire::bytes::SemanticVersion;
use wire::cluster::files::FileList;
use wire::cluster::fingerprint::{Receipt, SnapshotFingerprint};
use wire::cluster::ingress::SessionMessageHeader;
use wire::cluster::log::{
    ClusterAction, ClusterActionRequest, Log, NewLeadershipTermEvent, SessionOpenEvent,
};
use wire::cluster::rules::Signal;
use wire::cluster::{Role, TimeUnit};
use wire::numbered::batch::Batch;
use wire::numbered::window::is_question;
use wire::position::{Position, SessionId};

use crate::config::Config;
use crate::disk::Store;
use crate::disk::flush::Content;
use crate::disk::pin::Pin;
use crate::fingerprints::receipt::Receipts;
use crate::fingerprints::{Gate, State};
use crate::hash::next_hash_time;
use crate::host::failures::Failures;
use crate::host::read_ahead::ReadAhead;
use crate::host::session::{Session, Sessions};
use crate::interface::cluster::{Cluster, Event, Gauges};
use crate::interface::managed::{self, HandlerMark, Managed};
use crate::interface::requests::Requests;
use crate::interface::service::{ClusterSessionId, ClusteredService, LeadershipTerm, TimerId};
use crate::interface::tail::Tail;
use crate::interface::timeline::Timeline;
use crate::snapshot::pieces::Joiner;

/// What to do after an event has been handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EventOutcome {
    /// Read the next event.
    Continue,
    /// Take a snapshot of the state after this event.
    Snapshot,
}

/// A service and its context.
pub(crate) struct Host {
    service: Box<dyn ClusteredService>,
    pub(crate) event: Event,
    pub(crate) requests: Requests,
    pub(crate) sessions: Sessions,
    pub(crate) gauges: Gauges,
    pub(crate) tail: Tail,
    pub(crate) timeline: Timeline,
    /// The files of the snapshot that is loaded, or written.
    pub(crate) files: FileList,
    /// The encoded manifests of the snapshot that is written, for members whose files differ.
    pub(crate) versions: Vec<(Content, Vec<u8>)>,
    /// `None` unless the service may have tables on disk.
    pub(crate) store: Option<Store>,
    /// Its versions at the last requests for snapshots, the newest first.
    pub(crate) pins: Vec<Pin>,
    pub(crate) has_new_pin: bool,
    /// How long the service has executed events since the last of these requests.
    pub(crate) busy_time: Nanos,
    pub(crate) snapshot_requests: usize,
    /// Used while a snapshot is loaded.
    pub(crate) pieces: Joiner,
    pub(crate) failure: Option<String>,
    /// Whether the service has started, and has neither failed nor terminated since.
    is_running: bool,
    /// The container's client of the driver, for the service. `None` until the container has
    /// connected to the driver.
    aeron: Option<Handle>,
    /// Whether the service has begun to write a snapshot and has not finished it yet.
    has_unfinished_snapshot: bool,
    /// Whether the service sends messages to clients.
    is_responder: bool,
    app_version: SemanticVersion,
    /// The next state hash is taken after the first event at or after this cluster time.
    next_hash_time: i64,
    /// Buffer for one message of a batch; `None` if the service does not accept batches.
    batched_message: Option<Vec<u8>>,
    /// Whether a client has asked such a service for its window. Until then the log gets no
    /// markers for that, because Aeron could not read it any more.
    wants_wide_window: bool,
    directory: PathBuf,
    pub(crate) gate: Gate,
    /// [`Gate::needs_attention`], stored because each message asks for it.
    needs_attention: bool,
    pub(crate) has_snapshot: bool,
    /// Set from the snapshot of another service until the log confirms that this one was added.
    pub(crate) is_added: bool,
    /// Whether a fingerprint has had other rules. Only a snapshot records a release with a pause.
    pub(crate) has_passed_pause: bool,
    /// What the snapshot says about the state in it.
    loaded: Option<SnapshotFingerprint>,
    /// The build that has last answered on this member, as far as its receipts tell.
    pub(crate) last_build: Option<i64>,
    /// The state at the last marker.
    marked: State,
    /// Before that, an earlier process may have answered more than this one has executed.
    pub(crate) has_joined_live: bool,
    pub(crate) receipts: Option<Receipts>,
    /// Whether each command leaves a receipt; whether it does that or may reach one.
    writes_receipts: bool,
    has_receipts_work: bool,
    /// Set when the service is informed of its end.
    pub(crate) receipt: Option<Receipt>,
    pub(crate) failures: Failures,
    pub(crate) ahead: ReadAhead,
    handler_mark: HandlerMark,
}

impl Host {
    pub(crate) fn new(service: Box<dyn ClusteredService>, config: &Config) -> Self {
        let event = Event {
            time: 0,
            time_unit: TimeUnit::Millis,
            position: Position(0),
            leadership_term_id: -1,
            role: Role::Follower,
            member_id: -1,
            service_id: config.service_id,
        };
        Self {
            batched_message: service.accepts_batches().then(Vec::new),
            wants_wide_window: false,
            service,
            event,
            requests: Requests::default(),
            sessions: Sessions::default(),
            gauges: Gauges::default(),
            tail: Tail::default(),
            timeline: Timeline::default(),
            files: FileList::default(),
            versions: Vec::new(),
            store: None,
            pins: Vec::new(),
            has_new_pin: false,
            busy_time: Nanos(0),
            snapshot_requests: 0,
            pieces: Joiner::default(),
            failure: None,
            is_running: false,
            aeron: None,
            has_unfinished_snapshot: false,
            is_responder: config.is_responder,
            app_version: SemanticVersion(config.app_version),
            next_hash_time: i64::MIN,
            directory: config.directory.clone(),
            gate: Gate::default(),
            needs_attention: false,
            has_snapshot: false,
            is_added: false,
            has_passed_pause: false,
            loaded: None,
            last_build: None,
            marked: State::default(),
            has_joined_live: false,
            receipts: None,
            writes_receipts: false,
            has_receipts_work: false,
            receipt: None,
            failures: Failures::default(),
            ahead: ReadAhead::default(),
            handler_mark: HandlerMark::default(),
        }
    }

    pub(crate) fn set_aeron(&mut self, aeron: Handle) {
        self.aeron = Some(aeron);
    }

    /// The cause, if the service has failed.
    pub(crate) fn take_failure(&mut self) -> Option<String> {
        self.is_running &= self.failure.is_none();
        self.failure.take()
    }

    pub(crate) const fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    pub(crate) fn on_snapshot(&mut self, message: &[u8]) {
        self.call_without_requests("on_snapshot", |service, cluster| {
            service.on_snapshot(cluster, message)
        });
    }

    pub(crate) fn on_start(&mut self) {
        self.announce_new_build();
        self.call_without_requests("on_start", |service, cluster| service.on_start(cluster));
        self.is_running = true;
        self.timeline.set_second(self.event.millis());
        self.check_start();
        if runtime::point::is_bug_injected("feed-duplicate") {
            let last = self.tail.events().last().map(<[u8]>::to_vec);
            last.into_iter().for_each(|event| self.tail.push(self.event.millis(), &event));
        }
        self.report_rules();
    }

    pub(crate) fn managed(&mut self) -> Option<&mut dyn Managed> {
        self.service.as_managed()
    }

    pub(crate) fn report_rules(&mut self) {
        if let (Some(service), None) = (self.service.as_managed(), &self.failure) {
            self.failures.errors.extend(service.take_warning());
            managed::report(service, self.event.position, &mut self.requests);
        }
    }

    /// Informs the service of its end. Does nothing if the service has not started, has failed, or
    /// was informed before.
    pub(crate) fn on_terminate(&mut self) {
        if !std::mem::take(&mut self.is_running) {
            return;
        }
        self.receipt = self.final_receipt();
        self.call_without_requests("on_terminate", |service, cluster| {
            service.on_terminate(cluster)
        });
    }

    /// A service that can replace this one: see [`ClusteredService::new_instance`].
    pub(crate) fn new_service(&mut self) -> Option<Box<dyn ClusteredService>> {
        let mut instance = None;
        self.call("new_instance", |service, _| instance = service.new_instance());
        instance
    }

    /// Lets the service do work that does not belong to an event of the log.
    pub(crate) fn do_background_work(&mut self, now: Now) -> Work {
        let mut work = Work::NONE;
        self.call_without_requests("do_background_work", |service, cluster| {
            work = service.do_background_work(cluster, now);
        });
        work
    }

    /// Sets the role of this member. If it has changed, informs the service.
    pub(crate) fn set_role(&mut self, role: Role) {
        self.sessions.set_leading(role == Role::Leader);
        if self.event.role != role {
            self.event.role = role;
            self.call_without_requests("on_role_change", |service, cluster| {
                service.on_role_change(cluster, role);
            });
        }
    }

    /// Handles one message of the log. `position` is the log position after it. Without `handle`,
    /// no channels to clients are opened.
    ///
    /// # Errors
    /// An event is invalid or contradicts earlier ones, the log is of another major version of the
    /// application, or it has recorded another state. The container must not continue, because the
    /// service's state would differ from that of other members.
    #[inline(always)]
    pub(crate) fn on_log(
        &mut self,
        message: &[u8],
        position: Position,
        handle: Option<&Handle>,
    ) -> Result<EventOutcome, String> {
        if let Some((header, payload)) = SessionMessageHeader::split(message) {
            if self.needs_attention {
                self.before_event(false);
            }
            self.gate.on_command(position);
            self.event.position = position;
            self.on_session_message(&header, payload);
            if self.event.time >= self.next_hash_time {
                self.report_state_hash();
            }
            return Ok(EventOutcome::Continue);
        }
        let outcome = self.on_other_message(message, position, handle)?;
        if self.event.time >= self.next_hash_time {
            self.report_state_hash();
        }
        Ok(outcome)
    }

    /// Queues the reports that are due once a second. Once the log has markers, the state is hashed
    /// only at these.
    #[cold]
    fn report_state_hash(&mut self) {
        self.next_hash_time = next_hash_time(self.event.time, self.event.time_unit);
        self.on_second();
        self.handler_mark.on_passed(self.event.position.0);
        if !self.gate.is_active() {
            let state = self.state();
            self.report_hash(state);
        }
        self.report_rules();
    }

    /// Handles every message that [`SessionMessageHeader::split`] does not decode. That function is
    /// a fast decoder for session messages, the most frequent ones. Session messages whose header
    /// has an unusual length are also handled here.
    #[inline(never)]
    fn on_other_message(
        &mut self,
        message: &[u8],
        position: Position,
        handle: Option<&Handle>,
    ) -> Result<EventOutcome, String> {
        let decoded =
            Log::decode(message).map_err(|error| format!("invalid log message: {error}"))?;
        self.event.position = position;
        let Some(event) = decoded else {
            return self.on_own_entry(message).map(|()| EventOutcome::Continue);
        };
        if self.needs_attention {
            self.before_event(matches!(event, Log::NewLeadershipTermEvent(_)));
        }
        match event {
            Log::SessionMessageHeader(_) | Log::TimerEvent(_) => self.gate.on_command(position),
            Log::SessionOpenEvent(_) | Log::SessionCloseEvent(_) => {
                self.gate.on_session_event(position);
            }
            Log::NewLeadershipTermEvent(_) => self.gate.on_new_term(position),
            Log::ClusterActionRequest(_) | Log::MembershipChangeEvent(_) => {}
        }
        self.needs_attention = self.gate.needs_attention();
        match event {
            Log::SessionMessageHeader(header) => {
                self.on_session_message(&header, SessionMessageHeader::payload(message));
            }
            Log::TimerEvent(event) => {
                self.event.time = event.timestamp;
                let timer = TimerId(event.correlation_id);
                match Signal::of(timer.0) {
                    Some(signal) => self.on_signal(signal),
                    None => self.on_timer(timer, |it, cluster| it.on_timer(cluster, timer)),
                }
            }
            Log::SessionOpenEvent(event) => self.on_session_open(&event, handle)?,
            Log::SessionCloseEvent(event) => {
                self.event.time = event.timestamp;
                let (session, reason) =
                    (ClusterSessionId(event.cluster_session_id), event.close_reason);
                if self.sessions.close(session) {
                    self.call("on_session_close", |service, cluster| {
                        service.on_session_close(cluster, session, reason);
                    });
                }
            }
            Log::ClusterActionRequest(event) => return Ok(self.on_action(&event)),
            Log::NewLeadershipTermEvent(event) => self.on_new_term(&event)?,
            Log::MembershipChangeEvent(_) => {}
        }
        Ok(EventOutcome::Continue)
    }

    /// Handles a message of a client, or of a service if the session id is negative. All members
    /// ignore a client's message if its session is not open, because the client cannot get an
    /// answer.
    #[inline(always)]
    fn on_session_message(&mut self, header: &SessionMessageHeader, payload: &[u8]) {
        self.event.time = header.timestamp;
        let id = ClusterSessionId(header.cluster_session_id);
        let session = (id.0 > 0).then_some(id);
        if session.is_none() {
            return self.on_offer(id, payload);
        } else if !self.sessions.is_open(id) {
            return;
        }
        if self.batched_message.is_some() {
            if let Some(batch) = Batch::decode(payload) {
                return self.on_batch(session, batch);
            } else if is_question(payload) && !std::mem::replace(&mut self.wants_wide_window, true)
            {
                self.report_vote();
            }
        }
        self.deliver(session, payload);
    }

    /// The highest byte of `id` has the sign, and the id of the service that has offered it.
    #[inline(never)]
    fn on_offer(&mut self, id: ClusterSessionId, payload: &[u8]) {
        let service_id = (id.0 >> 56 & 0x7F) as i32;
        self.managed().into_iter().for_each(|it| it.expect_offer(service_id));
        self.deliver(None, payload);
        let warning = self.managed().and_then(|it| it.take_warning());
        self.failures.errors.extend(warning);
    }

    /// Delivers each message as if it had come alone. Their positions count up to that of the
    /// entry, which has more bytes than messages.
    fn on_batch(&mut self, session: Option<ClusterSessionId>, batch: Batch<'_>) {
        let mut message = self.batched_message.take().unwrap_or_default();
        self.event.position.0 -= batch.len() as i64;
        self.call("look_ahead", |service, cluster| {
            let sender = session.and_then(|it| cluster.principal(it)).unwrap_or_default();
            let first = cluster.position().0 + 1;
            service.as_managed().into_iter().for_each(|it| it.look_ahead(sender, first, &batch));
        });
        // A follower shows its state only between entries, so one receipt does for the batch.
        let has_receipts_work = self.has_receipts_work;
        self.has_receipts_work &= self.event.role == Role::Leader || self.gate.receipt().is_some();
        self.sessions.begin_batch(session);
        for (header, payload) in batch {
            message.clear();
            message.extend_from_slice(&header.encode());
            message.extend_from_slice(payload);
            self.event.position.0 += 1;
            self.deliver(session, &message);
        }
        self.sessions.end_batch();
        self.batched_message = Some(message);
        if std::mem::replace(&mut self.has_receipts_work, has_receipts_work) != has_receipts_work {
            self.after_command(self.event.position);
        }
    }

    #[inline(always)]
    fn deliver(&mut self, session: Option<ClusterSessionId>, payload: &[u8]) {
        let event_count = self.tail.newest();
        let result =
            self.try_call(|service, cluster| service.on_session_message(cluster, session, payload));
        if let Err(panic) = result {
            let sender =
                session.map_or_else(|| "a service".into(), |id| format!("session {}", id.0));
            let method = format!("on_session_message ({} bytes from {sender})", payload.len());
            self.on_panic(&method, &*panic);
        }
        self.note_failed_handlers(event_count);
        if self.has_receipts_work {
            self.after_command(self.event.position);
        }
    }

    fn on_timer(
        &mut self,
        timer: TimerId,
        call: impl FnOnce(&mut dyn ClusteredService, &mut Cluster<'_>),
    ) {
        let (position, event_count) = (self.event.position, self.tail.newest());
        self.call(format_args!("on_timer (timer {})", timer.0), call);
        self.note_failed_handlers(event_count);
        self.after_command(position);
    }

    fn on_signal(&mut self, signal: Signal) {
        let is_replaying =
            !self.has_joined_live && self.store.as_ref().is_some_and(Store::names_files);
        self.managed().into_iter().for_each(|it| it.set_replaying(is_replaying));
        self.on_timer(TimerId(signal.id()), |it, cluster| it.on_signal(cluster, signal));
        match signal {
            Signal::Skipped(at) if self.has_failed() => self.on_missed_skip(at),
            _ => self.report_rules(),
        }
    }

    fn on_session_open(
        &mut self,
        event: &SessionOpenEvent<'_>,
        handle: Option<&Handle>,
    ) -> Result<(), String> {
        self.event.time = event.timestamp;
        let id = ClusterSessionId(event.cluster_session_id);
        let session = Session::new(
            event.response_stream_id,
            event.response_channel.to_vec(),
            event.encoded_principal.to_vec(),
        );
        if !self.sessions.open(id, session) {
            return Err(format!("session {} opened twice", id.0));
        }
        if let Some(handle) = handle
            && self.is_responder
            && self.event.role == Role::Leader
        {
            self.sessions.connect(id, handle);
        }
        self.call("on_session_open", |service, cluster| service.on_session_open(cluster, id));
        Ok(())
    }

    /// Ignores snapshot requests with flags, which are for standby nodes.
    fn on_action(&mut self, event: &ClusterActionRequest) -> EventOutcome {
        let last = self.event.millis();
        self.event.time = event.timestamp;
        if event.action == ClusterAction::Resume {
            self.on_outage(last);
        } else if event.action == ClusterAction::Snapshot {
            self.snapshot_requests += 1;
            self.on_snapshot_request();
        }
        // No fingerprint follows in an idle log, and the member is ready only after such a vote.
        if !self.gate.is_open() {
            self.report_vote();
        }
        let is_snapshot = event.action == ClusterAction::Snapshot && event.flags == 0;
        if is_snapshot { EventOutcome::Snapshot } else { EventOutcome::Continue }
    }

    fn on_new_term(&mut self, event: &NewLeadershipTermEvent) -> Result<(), String> {
        self.check_version(event.app_version)?;
        let last = self.event.millis();
        self.event.time = event.timestamp;
        self.event.time_unit = event.time_unit;
        self.on_outage(last);
        self.event.leadership_term_id = event.leadership_term_id;
        let term = LeadershipTerm {
            id: event.leadership_term_id,
            base_position: Position(event.term_base_log_position),
            leader_member_id: event.leader_member_id,
            log_session_id: SessionId(event.log_session_id),
            app_version: event.app_version.0,
        };
        self.call("on_new_leadership_term", |service, cluster| {
            service.on_new_leadership_term(cluster, &term);
        });
        Ok(())
    }

    /// Checks that this service can read a log or snapshot of the application version `version`.
    /// As in Aeron, the major versions must be equal. Logs and snapshots of old releases of Aeron
    /// may have no version, which counts as 0.
    pub(crate) fn check_version(&self, version: SemanticVersion) -> Result<(), String> {
        let service_version = self.app_version;
        if version.major() == service_version.major() {
            return Ok(());
        }
        Err(format!("application version {version} is incompatible with {service_version}"))
    }

    /// Called when this member has become leader: opens the channels to clients. Does nothing if
    /// the consensus module has just started, because the module then closes all sessions.
    pub(crate) fn connect_clients(&mut self, is_startup: bool, handle: &Handle) {
        if self.is_responder && !is_startup {
            self.sessions.connect_all(handle);
        }
    }

    pub(crate) const fn app_version(&self) -> SemanticVersion {
        self.app_version
    }
}

#[cfg(test)]
mod tests {
    use wire::numbered::{Marked, RequestHeader, batch};

    use super::*;
    use crate::snapshot::{SnapshotWriter, Step};

    /// A service whose background work sets a timer from the second call on. It panics at every
    /// message, and adds a gauge whenever it is informed of its end.
    #[derive(Default)]
    struct TestService {
        calls: usize,
    }

    impl ClusteredService for TestService {
        fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}

        fn on_session_message(
            &mut self,
            _: &mut Cluster<'_>,
            _: Option<ClusterSessionId>,
            _: &[u8],
        ) {
            panic!("no such order");
        }

        fn on_terminate(&mut self, cluster: &mut Cluster<'_>) {
            cluster.add_gauge(1_000, "terminated");
        }

        fn on_new_leadership_term(&mut self, cluster: &mut Cluster<'_>, term: &LeadershipTerm) {
            assert_eq!((cluster.time(), term.id, term.leader_member_id), (9, 3, 2));
            assert_eq!(term.base_position, Position(64));
            cluster.schedule_timer(TimerId(1), 10);
        }

        fn do_background_work(&mut self, cluster: &mut Cluster<'_>, _: Now) -> Work {
            self.calls += 1;
            if self.calls > 1 {
                cluster.schedule_timer(TimerId(1), 10);
            }
            Work::done(self.calls)
        }

        fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
            Step::Done
        }
    }

    /// Adds a gauge for each message, with its position, number and length as the label.
    struct Lister {
        accepts_batches: bool,
    }

    impl ClusteredService for Lister {
        fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}

        fn on_session_message(
            &mut self,
            cluster: &mut Cluster<'_>,
            _: Option<ClusterSessionId>,
            message: &[u8],
        ) {
            let number = Marked::<RequestHeader>::decode(message).map(|it| it.0.header.number);
            let label = format!("{} {number:?} {}", cluster.position().0, message.len());
            cluster.add_gauge(1_000, &label);
        }

        fn accepts_batches(&self) -> bool {
            self.accepts_batches
        }

        fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
            Step::Done
        }
    }

    #[test]
    fn only_a_service_that_accepts_batches_gets_their_messages_one_by_one() {
        let listed = |accepts_batches| {
            let mut host = Host::new(Box::new(Lister { accepts_batches }), &Config::default());
            host.sessions.open(ClusterSessionId(1), Session::new(0, Vec::new(), Vec::new()));
            let session =
                SessionMessageHeader { leadership_term_id: 0, cluster_session_id: 1, timestamp: 0 };
            let header = RequestHeader { client: 7, number: 5, acknowledged: 0 };
            let header = batch::encode_header(&Marked { epoch: 1, header });
            let entry = [&session.to_bytes()[..], &header, b"\x02\0ab\x01\0c"].concat();
            host.on_log(&entry, Position(128), None).unwrap();
            host.gauges.iter().map(|(_, label, _)| label.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(listed(true), ["127 Some(5) 42", "128 Some(6) 41"]);
        assert_eq!(listed(false), ["128 None 47"]);
    }

    fn host() -> Host {
        Host::new(Box::<TestService>::default(), &Config::default())
    }

    #[test]
    fn background_work_that_makes_requests_fails_the_service() {
        let mut host = host();
        assert_eq!(host.do_background_work(Now::default()), Work::done(1));
        assert!(!host.has_failed());
        assert_eq!(host.do_background_work(Now::default()), Work::done(2));
        let failure = host.take_failure().unwrap();
        assert!(failure.starts_with("do_background_work must not change timers"), "{failure}");
        assert!(host.requests.is_empty());
    }

    #[test]
    fn the_service_learns_of_a_new_leadership_term_and_may_set_timers() {
        let mut host = host();
        let event = NewLeadershipTermEvent {
            leadership_term_id: 3,
            log_position: 128,
            timestamp: 9,
            term_base_log_position: 64,
            leader_member_id: 2,
            log_session_id: 7,
            time_unit: TimeUnit::Millis,
            app_version: SemanticVersion(Config::default().app_version),
        };
        host.on_new_term(&event).unwrap();
        assert!(!host.has_failed() && !host.requests.is_empty());
    }

    #[test]
    fn a_panic_fails_the_service_with_a_cause_that_names_the_message() {
        let mut host = host();
        host.on_start();
        host.sessions.open(ClusterSessionId(3), Session::new(102, Vec::new(), Vec::new()));
        host.event.position = Position(192);
        let header =
            SessionMessageHeader { leadership_term_id: 0, cluster_session_id: 3, timestamp: 9 };
        host.on_session_message(&header, b"sell");
        let cause = "panicked in on_session_message (4 bytes from session 3) at log position 192: \
                     no such order";
        assert_eq!(host.take_failure().as_deref(), Some(cause));
        host.on_terminate();
        assert_eq!(host.gauges.iter().len(), 0, "a service that has failed was called");
    }

    #[test]
    fn on_terminate_is_called_once_and_only_after_on_start() {
        let mut host = host();
        host.on_terminate();
        assert_eq!(host.gauges.iter().len(), 0);
        host.on_start();
        host.on_terminate();
        host.on_terminate();
        assert_eq!(host.gauges.iter().len(), 1);
    }
}
