//! Passes the requests of backups and standbys to
//! [`Backups`]. Also passes this member's state, which is
//! needed for the replies.

use consensus::{ClusterSessionId, ElectionState, Input, MemberId, ModuleState};
use runtime::{Halt, Nanos, Now, Work};
use wire::cluster::egress::EventCode;
use wire::cluster::files::FileRequest;
use wire::message::Message as _;

use super::{Backups, refusal_warning};
use crate::features::backup_server::MemberStatus;
use crate::features::backup_server::request::{FromBackup, Request};
use crate::features::{Feature, Member};
use crate::member::SHORT_TICK_INTERVAL;
use crate::member::counters::Gauge;
use crate::options::channels;

#[derive(Debug, thiserror::Error)]
enum Event {
    #[error("invalid response channel of a backup: {0}")]
    InvalidChannel(wire::uri::UriError),
    #[error("{0}")]
    NotAnswered(String),
}

impl Feature for Backups {
    /// Answers two kinds of requests:
    ///
    /// - Backups and standbys get an answer if this member's election is complete, and its module
    ///   is neither starting nor ending. At other times their requests are dropped, as in Aeron,
    ///   and the senders ask another member.
    /// - A member that needs a snapshot to join the cluster always gets an answer, because the
    ///   leader may need that member for a quorum.
    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let is_serving = matches!(
            member.core.status().module_state,
            ModuleState::Active | ModuleState::Suspended | ModuleState::Snapshot
        );
        let is_active = is_serving && member.core.status().election_state == ElectionState::Closed;
        let timeouts = member.settings.consensus.timeouts;
        self.committed = member.core.status().commit_position;
        self.recorded = member.core.status().append_position;
        while let Some(message) = member.peers.next_from_backup() {
            if !is_active && !message.may_be_from_member() {
                continue;
            }
            let Some(message) = with_refined_channel(member, message) else { continue };
            let (handle, authenticator) = (&member.handle, &mut *member.clients.authenticator);
            let timeout = timeouts.session_timeout;
            self.receive(message, handle, authenticator, timeout, now);
        }
        if !is_active {
            self.retain_member_requests();
        }
        let files = self.pass_on_file_requests(member, now);
        if self.is_empty() || member.facts.is_identity_awaited {
            return Ok(files);
        }
        let counter = member.gauges.get_mut(Gauge::CommitPosition).map_or(-1, |it| it.id().0);
        let status = MemberStatus {
            member_id: member.settings.own.id,
            leader: member.core.status().leader.unwrap_or(MemberId(-1)),
            term: member.core.status().leadership_term_id,
            members: &member.settings.members,
            service_count: member.settings.consensus.service_count,
            commit_position_counter: counter,
            leader_heartbeat_timeout: timeouts.announced_to_clients(),
            recording_log: member.persister.recording_log(),
        };
        self.identity = member.facts.identity;
        if member.services.files.tables.is_used {
            self.requesters.iter_mut().for_each(|it| it.session.require_tables());
        }
        let report = |text| member.errors.report(Event::NotAnswered(text));
        let done = self.advance(&status, &mut *member.clients.authenticator, now, report);
        for program in self.programs.drain(..) {
            if program.is_older {
                member.core.handle(now, Input::OlderCopy);
            }
            member.facts.standbys.on_query(program, now.mono);
        }
        let next = if self.is_empty() { Nanos::MAX } else { now.mono + SHORT_TICK_INTERVAL };
        Ok(files.and(Work::done(done).due(next)))
    }
}

impl Backups {
    /// Passes the authorised requests for files on to the containers.
    fn pass_on_file_requests(&mut self, member: &mut Member, now: Now) -> Work {
        while let Some(request) = member.peers.next_for_file() {
            self.session_count += 1;
            let deadline = now.mono + member.settings.consensus.timeouts.session_timeout;
            self.files.add(ClusterSessionId(-self.session_count), request, deadline);
        }
        let Member { clients, facts, errors, settings, config, .. } = member;
        let (is_ipc_allowed, mut done) = (config.channels.ingress_ipc_allowed, 0);
        self.files.advance(&mut *clients.authenticator, now, |it, is_authorised| {
            done += 1;
            let template = settings.egress.as_ref();
            let channel = channels::refine_response_channel(&it.channel, template, is_ipc_allowed);
            match (FileRequest::decode(&it.request), channel) {
                _ if !is_authorised => {
                    let text = refusal_warning(EventCode::AuthenticationRejected);
                    errors.report(Event::NotAnswered(text.to_string()));
                }
                (Ok(request), Ok(channel)) => {
                    let (response_channel, member_id) = (channel.as_bytes(), -1);
                    facts.file_requests.push(&FileRequest {
                        response_channel,
                        member_id,
                        ..request
                    });
                }
                (_, Err(error)) => errors.report(Event::InvalidChannel(error)),
                (Err(_), _) => {}
            }
        });
        let next = if self.files.is_empty() { Nanos::MAX } else { now.mono + SHORT_TICK_INTERVAL };
        Work::done(done).due(next)
    }
}

/// Adds the parameters of `aeron.cluster.egress.channel` to the response channel of a request.
/// `None` if the channel is invalid: the request is dropped.
fn with_refined_channel(member: &mut Member, message: FromBackup) -> Option<FromBackup> {
    let FromBackup::Request(request) = message else { return Some(message) };
    let is_ipc_allowed = member.config.channels.ingress_ipc_allowed;
    let template = member.settings.egress.as_ref();
    let channel = &request.response_channel;
    match channels::refine_response_channel(channel, template, is_ipc_allowed) {
        Ok(response_channel) => Some(FromBackup::Request(Request { response_channel, ..request })),
        Err(error) => {
            member.errors.report(Event::InvalidChannel(error));
            None
        }
    }
}
