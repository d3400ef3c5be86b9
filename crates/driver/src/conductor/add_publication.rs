//! Adds publications. Clients share a publication that is not exclusive. For a new publication the
//! conductor checks the parameters, and a background job creates the log. Then the conductor
//! completes the publication.

mod parts;

use memory::log::LogBuffer;
use runtime::Now;
use runtime::background::Outcome;
use wire::control::{CorrelationId, Event, PublicationReady};
use wire::counters::CounterId;
use wire::log::{LogDescription, LogKind, LogSwitches, LogTimeouts, SocketLengths};
use wire::position::{SessionId, StreamId, TermId};

use super::commands::{Progress, WaitReason};
use super::entity_tags::NO_TAG;
use super::logs::{LogDirectory, LogFile, Storage};
use super::publications::{Media, PublicationRecord, PublicationSettings};
use super::responses::prototype_term_length;
use super::space;
use super::{Conductor, PublicationLink};
use crate::channel::udp::UdpChannel;
use crate::channel::{Channel, CommonParameters, PublicationParameters, StartPosition};
use crate::config::publication_window;
use crate::messages::EndpointId;
use crate::refusal::Refusal;
use crate::shared::StreamShape;

/// A command that adds a publication.
#[derive(Clone, Copy, Debug)]
pub(super) struct AddPublication<'a> {
    pub(super) client_id: i64,
    pub(super) correlation_id: i64,
    pub(super) stream: StreamId,
    pub(super) channel: &'a str,
    pub(super) is_exclusive: bool,
}

/// A publication whose log is being created.
pub(crate) struct PublicationPlan {
    pub(crate) path: std::path::PathBuf,
    client_id: i64,
    correlation_id: i64,
    shape: StreamShape,
    /// Term id and term offset where the stream starts.
    start: (TermId, i32),
    settings: PublicationSettings,
    storage: Storage,
    /// `None` for IPC.
    pub(super) udp: Option<UdpChannel>,
    /// The endpoint of a network publication. The plan holds a reference to it, so that the
    /// endpoint stays open when its other publications close.
    pub(super) endpoint: Option<EndpointId>,
}

impl PublicationPlan {
    pub(super) fn settings(&self) -> &PublicationSettings {
        &self.settings
    }

    pub(super) fn shape(&self) -> StreamShape {
        self.shape
    }

    pub(super) fn registration_id(&self) -> i64 {
        self.correlation_id
    }

    pub(super) fn client_id(&self) -> i64 {
        self.client_id
    }

    pub(super) fn start_position(&self) -> i64 {
        self.shape.position(self.start.0, self.start.1)
    }

    fn description(
        &self,
        page_size: i32,
        sockets: SocketLengths,
        config: &crate::Config,
    ) -> LogDescription {
        let settings = &self.settings;
        let parameters = &settings.parameters;
        let is_group =
            self.udp.as_ref().is_some_and(|u| u.is_multicast() || u.is_multi_destination());
        let max_resend = parameters.max_resend.unwrap_or(config.flow.max_resend);
        LogDescription {
            correlation_id: self.correlation_id,
            initial_term_id: self.shape.initial_term_id,
            session_id: self.shape.session,
            stream_id: self.shape.stream,
            mtu_length: self.shape.mtu,
            term_length: self.shape.term_length,
            page_size,
            publication_window_length: settings.window,
            // Only the logs of images have a receiver window.
            receiver_window_length: 0,
            max_resend,
            entity_tag: settings.entity_tag.unwrap_or(NO_TAG),
            response_correlation_id: parameters.response_correlation_id.unwrap_or(-1),
            sockets,
            timeouts: LogTimeouts {
                linger_ns: settings.linger.0,
                untethered_window_limit_ns: settings.untethered.window_limit.0,
                untethered_linger_ns: settings.untethered.linger.0,
                untethered_resting_ns: settings.untethered.resting.0,
            },
            switches: LogSwitches {
                group: is_group,
                is_response: parameters.is_response,
                // The log of a publication reuses the field `rejoin` for another purpose: it tells
                // clients that subscriptions are untethered by default. Clients read this flag for
                // IPC and spy subscriptions whose channel has no `tether`. If the flag is set, such
                // a subscription copies each frame before using it, because a publisher may
                // overwrite the frame at any time.
                rejoin: !config.subscriptions.tether,
                // As in Aeron, only the logs of images have this flag.
                reliable: false,
                sparse: self.storage != Storage::Whole,
                signal_eos: parameters.signals_end,
                spies_simulate_connection: settings.spies_simulate_connection,
                tether: false,
            },
            kind: if settings.is_exclusive {
                LogKind::EXCLUSIVE_PUBLICATION
            } else {
                LogKind::CONCURRENT_PUBLICATION
            },
        }
    }
}

/// Checks that MTU, window and start offset of a publication suit its term length.
fn check_lengths(given: &PublicationParameters, term_length: i32, mtu: i32) -> Result<(), Refusal> {
    let (message_length_max, half_term) =
        (wire::log::message_length_max(term_length), term_length / 2);
    if mtu > message_length_max {
        return Err(Refusal::generic(format!(
            "mtu={mtu}: expected at most {message_length_max}, the longest message with \
             term-length={term_length}"
        )));
    }
    if let Some(window) = given.window.filter(|window| !(mtu..=half_term).contains(window)) {
        return Err(Refusal::channel(format!(
            "pub-wnd={window}: expected a length from {mtu}, the mtu, to {half_term}, half a term"
        )));
    }
    match given.start.map(|start| start.term_offset).filter(|offset| *offset > term_length) {
        None => Ok(()),
        Some(offset) => Err(Refusal::channel(format!(
            "term-offset={offset}: expected at most {term_length}, the term-length"
        ))),
    }
}

impl Conductor {
    /// Shares an existing publication, or starts to create a new one.
    pub(super) fn add_publication(
        &mut self,
        command: AddPublication<'_>,
        now: Now,
    ) -> Result<Progress, Refusal> {
        let channel = Channel::parse(command.channel)?;
        if channel.is_spy() {
            return Err(Refusal::channel("a publication cannot be a spy"));
        }
        channel.check_stream_id(command.stream)?;
        let common = channel.common()?;
        let parameters = channel.publication()?;
        let udp = if channel.is_ipc() {
            None
        } else {
            match self.resolve(&channel, common.channel_tag) {
                Ok(udp) => Some(udp),
                // If a host name is unknown, looks it up and then runs the command again.
                Err(error) => return self.wait_for_host_lookup(error),
            }
        };
        let endpoint = match &udp {
            Some(udp) => self.check_send_channel(udp, &parameters)?,
            None => None,
        };
        self.check_response_correlation(&parameters, udp.is_none())?;
        if !command.is_exclusive {
            let existing = self.find_shareable_publication(
                command.stream,
                udp.as_ref(),
                endpoint,
                &parameters,
            );
            if let Some(publication_id) = existing {
                self.check_matches_existing(publication_id, &common, &parameters)?;
                self.link_publication(&command, publication_id, &parameters)?;
                return Ok(Progress::Done);
            }
        }
        let mut plan = self.plan(&command, &common, parameters, udp)?;
        plan.path = self.logs.path(LogDirectory::Publications, command.correlation_id);
        plan.endpoint = match (&plan.udp, endpoint) {
            (Some(udp), None) => Some(self.open_send_endpoint(udp, command.correlation_id, now)?),
            _ => endpoint,
        };
        if let Some(endpoint) = plan.endpoint {
            self.hold_send_endpoint(endpoint);
        }
        let submitted = self.logs.create(
            &plan.path,
            plan.shape.term_length,
            plan.storage,
            (plan.start_position(), space::RESERVED_AT_START),
        );
        let (ticket, warning) = match (submitted, plan.endpoint) {
            (Ok(submitted), _) => submitted,
            (Err(refusal), held_endpoint) => {
                held_endpoint.into_iter().for_each(|endpoint| self.release_send_endpoint(endpoint));
                return Err(refusal);
            }
        };
        if let Some(warning) = warning {
            self.proxy.error(&warning);
        }
        Ok(Progress::Waiting(WaitReason::Publication(ticket, Box::new(plan))))
    }

    /// Finds an active concurrent publication of this stream on the same channel, which a client
    /// can share. Its response correlation id must equal the one in `parameters`, or both must be
    /// absent.
    fn find_shareable_publication(
        &self,
        stream: StreamId,
        udp: Option<&UdpChannel>,
        endpoint: Option<EndpointId>,
        parameters: &PublicationParameters,
    ) -> Option<i64> {
        if udp.is_some() && endpoint.is_none() {
            return None;
        }
        let can_share = |record: &PublicationRecord| {
            let existing = &record.settings.parameters;
            record.is_active()
                && (self.keys.is_none() || existing.audience == parameters.audience)
                && existing.response_correlation_id == parameters.response_correlation_id
        };
        let mut candidates = self.publication_index.at_endpoint(endpoint, stream);
        candidates.find(|id| self.publications.get(id).is_some_and(can_share))
    }

    /// Checks that MTU, term length, session id and start position equal those of the existing
    /// publication, if the channel gives them. A network publication must also have the same `ssc`.
    /// If the channel does not give `ssc`, the driver's default is compared.
    fn check_matches_existing(
        &self,
        publication_id: i64,
        common: &CommonParameters,
        parameters: &PublicationParameters,
    ) -> Result<(), Refusal> {
        let Some(record) = self.publications.get(&publication_id) else { return Ok(()) };
        let shape = &record.shape;
        let session = self.session_choice(common)?;
        let initial_term_id = shape.initial_term_id.0;
        let beginning = StartPosition { initial_term_id, term_id: initial_term_id, term_offset: 0 };
        let start = record.settings.parameters.start.unwrap_or(beginning);
        let is_same_start = parameters.start.is_none_or(|given| given == start);
        let simulates_connection = parameters
            .spies_simulate_connection
            .unwrap_or(self.config.subscriptions.spies_simulate_connection);
        // Compares with the `term-length` in the existing publication's channel, if it has one.
        // With `response-correlation-id=prototype`, the actual terms may be shorter than that.
        let term_length = record.settings.parameters.term_length.unwrap_or(shape.term_length);
        let checks = [
            ("mtu", parameters.mtu.is_none_or(|mtu| mtu == shape.mtu)),
            ("term-length", parameters.term_length.is_none_or(|l| l == term_length)),
            ("session-id", session.is_none_or(|session| session == shape.session)),
            ("init-term-id, term-id or term-offset", is_same_start),
            (
                "ssc",
                record.is_ipc()
                    || simulates_connection == record.settings.spies_simulate_connection,
            ),
        ];
        match checks.into_iter().find(|(_, is_same)| !is_same) {
            None => Ok(()),
            Some((name, _)) => Err(Refusal::generic(format!(
                "existing publication has a different {name}: {}",
                record.settings.channel
            ))),
        }
    }

    fn link_publication(
        &mut self,
        command: &AddPublication<'_>,
        publication_id: i64,
        parameters: &PublicationParameters,
    ) -> Result<(), Refusal> {
        self.register_client(command.client_id)?;
        if let Some(record) = self.publications.get_mut(&publication_id) {
            record.references += 1;
            if parameters.reserved_by != Some(command.client_id) {
                record.on_foreign_publisher(self.logs.is_space_scarce);
                self.schedule.set_busy(publication_id);
            }
        }
        let link = PublicationLink { client_id: command.client_id, publication: publication_id };
        self.publication_links.insert(command.correlation_id, link);
        self.send_ready(publication_id, command.correlation_id);
        Ok(())
    }

    fn send_ready(&mut self, publication_id: i64, correlation_id: i64) {
        let Some(record) = self.publications.get(&publication_id) else { return };
        let channel_status_id = match &record.media {
            Media::Ipc => CounterId::NONE,
            Media::Network(network) => self.send_status_id(network.endpoint),
        };
        let log_file = record.file.name();
        let ready = PublicationReady {
            correlation_id: CorrelationId(correlation_id),
            registration_id: CorrelationId(publication_id),
            session_id: record.shape.session,
            stream_id: record.shape.stream,
            publisher_limit_id: record.limit.id(),
            channel_status_id,
            log_file: &log_file,
        };
        if record.settings.is_exclusive {
            self.proxy.send(&Event::ExclusivePublicationReady(ready));
        } else {
            self.proxy.send(&Event::PublicationReady(ready));
        }
    }

    /// Whether a publication of this stream on the same channel has this session id.
    fn is_session_used(
        &self,
        session: i32,
        stream: StreamId,
        udp: Option<&UdpChannel>,
        endpoint: Option<EndpointId>,
    ) -> bool {
        let is_same_media = |record: &PublicationRecord| match (&record.media, udp) {
            (Media::Ipc, None) => true,
            (Media::Network(network), Some(udp)) => {
                Some(network.endpoint) == endpoint
                    || (udp.canonical.is_some() && network.canonical == udp.canonical)
            }
            _ => false,
        };
        let mut candidates = self.publication_index.of_session(stream, SessionId(session));
        candidates.any(|id| self.publications.get(&id).is_some_and(is_same_media))
    }

    fn choose_session(
        &mut self,
        stream: StreamId,
        common: &CommonParameters,
        udp: Option<&UdpChannel>,
        endpoint: Option<EndpointId>,
    ) -> Result<SessionId, Refusal> {
        if let Some(session) = self.session_choice(common)? {
            if self.is_session_used(session.0, stream, udp, endpoint) {
                return Err(Refusal::channel(format!(
                    "existing publication has clashing session id {} for stream {}",
                    session.0, stream.0
                )));
            }
            return Ok(session);
        }
        // A copy, because the closure needs all of `self`.
        let mut sessions = self.sessions.clone();
        let id = sessions.next(|id| self.is_session_used(id, stream, udp, endpoint));
        self.sessions = sessions;
        Ok(SessionId(id))
    }

    /// Checks the parameters of a new publication, and fills in defaults. Errors of
    /// `find_send_endpoint` are ignored here, because the caller has already checked the channel.
    /// Afterwards the caller sets the path and the endpoint of the plan.
    fn plan(
        &mut self,
        command: &AddPublication<'_>,
        common: &CommonParameters,
        parameters: PublicationParameters,
        udp: Option<UdpChannel>,
    ) -> Result<PublicationPlan, Refusal> {
        let is_ipc = udp.is_none();
        let config = &self.config.terms;
        let window_default =
            if is_ipc { config.ipc_publication_window } else { config.publication_window };
        self.check_entity_tag(common.entity_tag)?;
        let (term_length, mtu) = self.term_length_and_mtu(common, &parameters, is_ipc)?;
        check_lengths(&parameters, term_length, mtu)?;
        let prototype_length = prototype_term_length(&parameters, mtu).filter(|_| !is_ipc);
        let term_length = prototype_length.unwrap_or(term_length);
        let is_sparse = common.sparse.unwrap_or(config.sparse);
        let window = publication_window(term_length, parameters.window, window_default);
        let endpoint = udp.as_ref().and_then(|udp| self.find_send_endpoint(udp).ok().flatten());
        let session = self.choose_session(command.stream, common, udp.as_ref(), endpoint)?;
        let (initial_term_id, start) = match parameters.start {
            Some(given) => {
                (TermId(given.initial_term_id), (TermId(given.term_id), given.term_offset))
            }
            None => {
                let initial = TermId(self.rng.next_i32());
                (initial, (initial, 0))
            }
        };
        let linger = parameters.linger.unwrap_or(self.config.timeouts.publication_linger);
        let simulates_connection = parameters
            .spies_simulate_connection
            .unwrap_or(self.config.subscriptions.spies_simulate_connection);
        // Only a single receiver shows which data is not needed any more.
        let is_group = udp.as_ref().is_some_and(|udp| {
            udp.endpoint.is_none() || udp.is_multicast() || udp.is_multi_destination()
        });
        let may_be_elastic = self.elastic.are_possible() && !is_group && !simulates_connection;
        let storage = Storage::choose(is_sparse, common.is_elastic && may_be_elastic);
        Ok(PublicationPlan {
            path: std::path::PathBuf::new(),
            client_id: command.client_id,
            correlation_id: command.correlation_id,
            shape: StreamShape {
                session,
                stream: command.stream,
                initial_term_id,
                term_length,
                mtu,
            },
            start,
            settings: PublicationSettings {
                channel: command.channel.to_string(),
                channel_tag: common.channel_tag,
                entity_tag: common.entity_tag,
                is_exclusive: command.is_exclusive,
                window,
                linger,
                untethered: self.untethered_timeouts(&common.untethered),
                spies_simulate_connection: simulates_connection,
                parameters,
            },
            storage,
            udp,
            endpoint: None,
        })
    }

    /// Handles the outcome of creating the log of a publication.
    pub(super) fn on_publication_log(
        &mut self,
        plan: PublicationPlan,
        outcome: Outcome,
        now: Now,
    ) -> Result<(), Refusal> {
        let held_endpoint = plan.endpoint;
        let created = self.logs.on_created(plan.path.clone(), plan.shape.term_length, outcome);
        let finished = created.and_then(|file| self.finish_publication(plan, file, now));
        if let (Err(_), Some(endpoint)) = (&finished, held_endpoint) {
            self.release_send_endpoint(endpoint);
        }
        finished
    }

    /// Completes a publication whose log exists: allocates counters, answers the client, and links
    /// the matching subscriptions to the publication.
    fn finish_publication(
        &mut self,
        plan: PublicationPlan,
        file: LogFile,
        now: Now,
    ) -> Result<(), Refusal> {
        let endpoint = plan.endpoint.and_then(|id| self.send_endpoints.get(&id));
        let sockets = endpoint.map(|record| self.socket_lengths(&record.udp)).unwrap_or_default();
        let description = plan.description(self.logs.page_size(), sockets, &self.config);
        let region = std::sync::Arc::clone(file.mapping.region());
        let created = LogBuffer::create(region, &description, plan.start.0, plan.start.1)
            .map_err(|error| Refusal::generic(error.to_string()));
        let log = match created {
            Ok(log) => log,
            Err(refusal) => {
                self.logs.remove(file);
                return Err(refusal);
            }
        };
        let mut counter_ids = Vec::new();
        let parts = self.make_publication(&plan, (&log, &file), &mut counter_ids, now);
        let (counters, media, elastic) = match parts {
            Ok(parts) => parts,
            Err(refusal) => {
                for id in counter_ids {
                    self.proxy.free(id);
                }
                drop(log);
                self.logs.remove(file);
                return Err(refusal);
            }
        };
        let (id, client_id, start) = (plan.correlation_id, plan.client_id, plan.start_position());
        let session = plan.shape.session;
        // On a response publication, `response-correlation-id` names the image of the requests.
        let parameters = &plan.settings.parameters;
        let request_image = parameters.response_correlation_id.filter(|_| parameters.is_response);
        let (is_foreign, greet) = (parameters.reserved_by != Some(client_id), parameters.greet);
        let mut record = PublicationRecord::new(
            plan.shape,
            plan.settings,
            (log, file),
            counters,
            (media, elastic),
            (start, now.mono),
        );
        if is_foreign {
            record.on_foreign_publisher(self.logs.is_space_scarce);
        }
        self.publication_index.insert(id, &record);
        self.schedule.set_busy(id);
        self.publications.insert(id, record);
        self.publication_links.insert(id, PublicationLink { client_id, publication: id });
        self.send_ready(id, id);
        self.link_ipc_response(id);
        greet.into_iter().for_each(|number| self.greet(number, id..=id));
        self.join_subscribers(id, now);
        if let Some(image) = request_image {
            self.announce_response_session(image, Some(session));
        }
        Ok(())
    }
}
