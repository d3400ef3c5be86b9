//! A scripted consensus module, which acts only when a test calls it.

use client::{
    Client, Counter, CounterTypeId, ExclusivePublication, Handle, Pending, Publication,
    Subscription,
};
use wire::bytes::SemanticVersion;
use wire::cluster::egress::{EventCode, NewLeaderEvent, SessionEvent};
use wire::cluster::fingerprint::{ReloadWanted, StateVote};
use wire::cluster::ingress::{Ingress, SessionMessageHeader};
use wire::cluster::log::{
    ClusterAction, ClusterActionRequest, SessionCloseEvent, SessionOpenEvent, TimerEvent,
};
use wire::cluster::service::{
    ClusterMembersResponse, JoinLog, ServiceAck, ServiceTerminationPosition, ToModule,
};
use wire::cluster::{CloseReason, Role};
use wire::message::Message;
use wire::position::StreamId;

/// Channel of the messages between module and service, in both directions.
pub(crate) const CONTROL: &str = "aeron:ipc?term-length=128k";
const LOG_STREAM: i32 = 100;

/// The module, and the messages that it has received.
pub(crate) struct Module {
    handle: Handle,
    to_service: Publication,
    from_service: Subscription,
    ingress: Subscription,
    log: Option<ExclusivePublication>,
    /// Position at which the next log starts.
    next_log_position: i64,
    /// Publications of former logs that [`Module::leave_log`] left open.
    former_logs: Vec<ExclusivePublication>,
    commit: Counter,
    /// The counter from which the service learns its snapshot. It is removed once the service has
    /// acknowledged its start.
    recovery: Option<Counter>,
    /// Ids of the open sessions, with the publications to their clients.
    egress: Vec<(i64, Publication)>,
    /// Requests for sessions whose publications do not exist yet: correlation id, response stream
    /// id, response channel, and the pending publication.
    connecting: Vec<(i64, i32, String, Pending<Publication>)>,
    next_session: i64,
    /// The leadership term id.
    term: i64,
    /// The time of the cluster in milliseconds. Each client message advances it by 1.
    time: i64,
    /// Whether everything that is appended is committed at once. Otherwise the commit position does
    /// not move.
    pub(crate) commits_at_once: bool,
    pub(crate) is_reload_wanted: bool,
    /// Whether messages of clients are dropped.
    pub(crate) drops_messages: bool,
    pub(crate) acks: Vec<ServiceAck>,
    /// Correlation ids and deadlines of the timers that the service scheduled.
    pub(crate) timers: Vec<(i64, i64)>,
    /// Leadership term ids of the keep-alives from clients.
    pub(crate) keep_alives: Vec<i64>,
}

/// The resources that the module requests from its driver.
pub(crate) struct PendingResources {
    to_service: Pending<Publication>,
    from_service: Pending<Subscription>,
    ingress: Pending<Subscription>,
    commit: Pending<Counter>,
    recovery: Pending<Counter>,
}

impl PendingResources {
    pub(crate) fn new(handle: &Handle) -> Self {
        // The key begins with the leadership term id of the snapshot: -1, because there is none.
        let mut key = vec![0; 32];
        key[..8].copy_from_slice(&(-1_i64).to_le_bytes());
        Self {
            to_service: handle.add_publication(CONTROL, StreamId(104)),
            from_service: handle.add_subscription(CONTROL, StreamId(105)),
            ingress: handle.add_subscription("aeron:ipc", StreamId(101)),
            commit: handle.add_counter(CounterTypeId(203), &[0; 4], "Cluster commit-pos:"),
            recovery: handle.add_counter(CounterTypeId(204), &key, "Cluster recovery"),
        }
    }

    pub(crate) fn into_module(mut self, client: &Client) -> Module {
        Module {
            handle: client.handle(),
            to_service: self.to_service.poll().unwrap().unwrap(),
            from_service: self.from_service.poll().unwrap().unwrap(),
            ingress: self.ingress.poll().unwrap().unwrap(),
            log: None,
            next_log_position: 0,
            former_logs: Vec::new(),
            commit: self.commit.poll().unwrap().unwrap(),
            recovery: self.recovery.poll().unwrap(),
            egress: Vec::new(),
            connecting: Vec::new(),
            next_session: 1,
            term: 0,
            time: 0,
            commits_at_once: true,
            is_reload_wanted: false,
            drops_messages: false,
            acks: Vec::new(),
            timers: Vec::new(),
            keep_alives: Vec::new(),
        }
    }
}

impl Module {
    /// Handles the messages of the service and of clients, then sets the commit position.
    pub(crate) fn do_work(&mut self) {
        let mut from_service = Vec::new();
        self.from_service.poll(10, |fragment| from_service.push(fragment.payload().to_vec()));
        // This module appends no markers, so it has no use for votes.
        from_service.retain(|message| StateVote::decode(message).is_err());
        for message in from_service {
            if ReloadWanted::decode(&message).is_ok() {
                self.is_reload_wanted = true;
                continue;
            }
            match ToModule::decode(&message).unwrap().unwrap() {
                ToModule::ServiceAck(ack) => {
                    self.recovery = None;
                    self.acks.push(ack);
                }
                ToModule::ScheduleTimer(timer) => {
                    self.timers.push((timer.correlation_id, timer.deadline));
                }
                other => panic!("unexpected message from the service: {other:?}"),
            }
        }
        let mut ingress = Vec::new();
        self.ingress.poll(10, |fragment| ingress.push(fragment.payload().to_vec()));
        ingress.iter().for_each(|message| self.on_ingress(message));
        for index in (0..self.connecting.len()).rev() {
            if let Some(publication) = self.connecting[index].3.poll().unwrap() {
                let (correlation, stream, channel, _) = self.connecting.remove(index);
                self.open_session(correlation, stream, &channel, publication);
            }
        }
        if self.commits_at_once && self.log.is_some() {
            self.commit.set(self.log_position());
        }
    }

    fn on_ingress(&mut self, message: &[u8]) {
        match Ingress::decode(message).unwrap().unwrap() {
            Ingress::SessionConnectRequest(request) => {
                let channel = String::from_utf8(request.response_channel.to_vec()).unwrap();
                let stream = request.response_stream_id;
                let pending = self.handle.add_publication(&channel, StreamId(stream));
                self.connecting.push((request.correlation_id, stream, channel, pending));
            }
            Ingress::SessionMessageHeader(header) => {
                assert_eq!(header.leadership_term_id, self.term);
                if self.drops_messages {
                    return;
                }
                self.time += 1;
                let header = SessionMessageHeader { timestamp: self.time, ..header };
                let mut bytes = encode(&header);
                bytes.extend(SessionMessageHeader::payload(message));
                self.append(&bytes);
            }
            Ingress::SessionKeepAlive(keep_alive) => {
                self.keep_alives.push(keep_alive.leadership_term_id)
            }
            other => panic!("unexpected message from a client: {other:?}"),
        }
    }

    fn open_session(
        &mut self,
        correlation_id: i64,
        response_stream_id: i32,
        channel: &str,
        publication: Publication,
    ) {
        let id = self.next_session;
        self.next_session += 1;
        let open = SessionOpenEvent {
            leadership_term_id: self.term,
            correlation_id,
            cluster_session_id: id,
            timestamp: self.time,
            response_stream_id,
            response_channel: channel.as_bytes(),
            encoded_principal: &[],
        };
        self.append(&encode(&open));
        self.send_session_event(&publication, id, correlation_id, EventCode::Ok);
        self.egress.push((id, publication));
    }

    fn send_session_event(
        &self,
        publication: &Publication,
        id: i64,
        correlation_id: i64,
        code: EventCode,
    ) {
        let event = SessionEvent {
            cluster_session_id: id,
            correlation_id,
            leadership_term_id: self.term,
            leader_member_id: 0,
            code,
            version: SemanticVersion::new(0, 3, 0),
            leader_heartbeat_timeout_ns: Some(1_000_000_000),
            detail: &[],
        };
        publication.offer(&encode(&event)).unwrap();
    }

    /// Closes a session, as after its timeout.
    pub(crate) fn close_session(&mut self, id: i64) {
        let close = SessionCloseEvent {
            leadership_term_id: self.term,
            cluster_session_id: id,
            timestamp: self.time,
            close_reason: CloseReason::Timeout,
        };
        self.append(&encode(&close));
        let index = self.egress.iter().position(|(open, _)| *open == id).unwrap();
        let (_, publication) = self.egress.remove(index);
        self.send_session_event(&publication, id, -1, EventCode::Closed);
    }

    /// Begins a new leadership term, and announces it to all clients.
    pub(crate) fn announce_leader(&mut self, term: i64) {
        self.term = term;
        for (id, publication) in &self.egress {
            let event = NewLeaderEvent {
                leadership_term_id: term,
                cluster_session_id: *id,
                leader_member_id: 0,
                ingress_endpoints: b"0=localhost:9002",
            };
            publication.offer(&encode(&event)).unwrap();
        }
    }

    pub(crate) fn fire_timer(&mut self, correlation_id: i64) {
        let (leadership_term_id, timestamp) = (self.term, self.time);
        self.append(&encode(&TimerEvent { leadership_term_id, correlation_id, timestamp }));
    }

    /// Adds two counters: one for the commit position, one for the snapshot from which the service
    /// starts.
    pub(crate) fn add_recovery_counters(
        &mut self,
        recording_id: i64,
        position: i64,
    ) -> (Pending<Counter>, Pending<Counter>) {
        let mut key = Vec::new();
        for value in [self.term, position, self.time] {
            key.extend(value.to_le_bytes());
        }
        // Cluster id 0, and one service.
        key.extend(0_i32.to_le_bytes());
        key.extend(1_i32.to_le_bytes());
        key.extend(recording_id.to_le_bytes());
        let add = |id, key: &[u8], label| self.handle.add_counter(CounterTypeId(id), key, label);
        (add(203, &[0; 4], "Cluster commit-pos:"), add(204, &key, "Cluster recovery"))
    }

    /// Replaces the two counters before a container starts, and forgets the acknowledgements of the
    /// previous container.
    pub(crate) fn set_recovery_counters(&mut self, commit: Counter, recovery: Counter) {
        self.commit = commit;
        self.recovery = Some(recovery);
        self.acks.clear();
    }

    /// Appends a request for a snapshot. Returns the position after it, at which the snapshot is
    /// taken.
    pub(crate) fn request_snapshot(&mut self) -> i64 {
        let action = ClusterActionRequest {
            leadership_term_id: self.term,
            log_position: 0,
            timestamp: self.time,
            action: ClusterAction::Snapshot,
            flags: 0,
        };
        self.append(&encode(&action));
        self.log_position()
    }

    /// Answers a tool. That message goes over the stream to the service too.
    pub(crate) fn list_members(&mut self) {
        let list = ClusterMembersResponse {
            correlation_id: 1,
            leader_member_id: 0,
            active_members: b"",
            passive_followers: b"",
        };
        self.to_service.offer(&encode(&list)).unwrap();
    }

    pub(crate) fn add_publication(&self, stream: StreamId) -> Pending<Publication> {
        self.handle.add_publication(CONTROL, stream)
    }

    pub(crate) fn stream_to_service(&self) -> StreamId {
        self.to_service.stream_id()
    }

    /// Closes the present stream to the service, and returns its stream id.
    pub(crate) fn replace_publication(&mut self, publication: Publication) -> StreamId {
        std::mem::replace(&mut self.to_service, publication).stream_id()
    }

    pub(crate) fn request_termination(&mut self) {
        let end = ServiceTerminationPosition { log_position: 0, ack_required: true };
        self.to_service.offer(&encode(&end)).unwrap();
    }

    fn append(&mut self, message: &[u8]) {
        self.log.as_mut().unwrap().offer(message).unwrap();
    }

    pub(crate) fn log_position(&self) -> i64 {
        self.log.as_ref().map_or(self.next_log_position, |log| log.position().0)
    }

    /// Closes the log. The next one begins where it ended.
    pub(crate) fn end_log(&mut self) {
        self.next_log_position = self.log_position();
        self.log = None;
    }

    /// Leaves the log, so that the next one begins at `position`. This may be before the end of the
    /// old log, whose publication stays open.
    pub(crate) fn leave_log(&mut self, position: i64) {
        self.next_log_position = position;
        self.former_logs.extend(self.log.take());
    }

    /// A session message in the format of the log.
    pub(crate) fn session_message(&self, cluster_session_id: i64, payload: &[u8]) -> Vec<u8> {
        let (leadership_term_id, timestamp) = (self.term, self.time);
        let header = SessionMessageHeader { leadership_term_id, cluster_session_id, timestamp };
        let mut bytes = encode(&header);
        bytes.extend_from_slice(payload);
        bytes
    }

    /// Appends a part of a message as a frame with these flags: 0x80 begins a message, 0x40 ends
    /// it.
    pub(crate) fn append_part(&mut self, part: &[u8], flags: u8) {
        let mut claim = self.log.as_mut().unwrap().try_claim(part.len()).unwrap();
        claim.write(0, part);
        claim.set_flags(flags);
        claim.commit();
    }

    /// The channel of the next log. In these tests the log never gets longer than its first term of
    /// 64 KiB, so each position is also an offset in this term.
    pub(crate) fn log_channel(&self) -> String {
        let offset = self.next_log_position;
        format!("aeron:ipc?term-length=64k|init-term-id=0|term-id=0|term-offset={offset}")
    }

    pub(crate) fn add_log(&self) -> Pending<ExclusivePublication> {
        self.handle.add_exclusive_publication(&self.log_channel(), StreamId(LOG_STREAM))
    }

    /// Asks the container to join this log.
    pub(crate) fn request_join(&mut self, log: ExclusivePublication, role: Role) {
        let channel = format!("aeron:ipc?session-id={}", log.session_id().0);
        let join = JoinLog {
            log_position: log.position().0,
            max_log_position: i64::MAX,
            member_id: 0,
            log_session_id: log.session_id().0,
            log_stream_id: LOG_STREAM,
            is_startup: false,
            role,
            is_standby: false,
            log_channel: channel.as_bytes(),
        };
        self.to_service.offer(&encode(&join)).unwrap();
        self.log = Some(log);
    }
}

pub(crate) fn encode<'a>(message: &impl Message<'a>) -> Vec<u8> {
    let mut bytes = vec![0; message.encoded_length()];
    message.encode(&mut bytes).unwrap();
    bytes
}
