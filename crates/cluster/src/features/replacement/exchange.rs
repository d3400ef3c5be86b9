//! Performs the I/O for [`Replacements`]: gives it the notices that arrive from other machines,
//! sends its answers, and stores the endpoints of the new machines in a file.

use std::io;

use consensus::Input;
use runtime::{Halt, Now, Ports, Work};

use super::{Action, Replacements};
use crate::features::{Feature, Member};
use crate::files::machines::{FILE_NAME, Machines, MachinesFile};
use crate::member::Errors;
use crate::options::config::{ChannelsConfig, Config, Settings};
use crate::options::members;
use crate::transport::peers::notice::{Notice, NoticeKind, unreachable_endpoint, would_expose};
use crate::transport::peers::{MachineEvent, Peers};

/// The replacements that a member knows, and the file that stores them.
pub(crate) struct ReplacementExchange {
    replacements: Replacements,
    file: MachinesFile,
    /// What the file has, or is about to have.
    stored: Machines,
}

impl ReplacementExchange {
    /// Reads the file, and changes `settings` to the endpoints that are in force. Blocks.
    pub(crate) fn open(
        config: &Config,
        settings: &mut Settings,
        ports: &Ports,
        now: Now,
    ) -> io::Result<Self> {
        if let Some(endpoint) = unreachable_endpoint(&settings.own)
            && config.member.replace
        {
            let text = format!(
                "cannot replace a member: the other members cannot send to this machine's \
                 endpoint {endpoint}; configure each endpoint as a host:port that they can reach"
            );
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        let opened = MachinesFile::open(ports, &config.member.directory);
        let (file, machines) = opened
            .map_err(|error| io::Error::new(error.kind(), format!("{FILE_NAME}: {error}")))?;
        let random = || ports.rng("replacement").next_u64().cast_signed() ^ now.epoch.0;
        let request_id = config.member.replace.then(random);
        let replacements =
            Replacements::new(&settings.own, &settings.members, machines.clone(), request_id);
        let exchange = Self { replacements, file, stored: machines };
        exchange.update_settings(settings);
        Ok(exchange)
    }

    /// Whether this machine still waits for the consent of the members.
    pub(crate) const fn is_requesting(&self) -> bool {
        self.replacements.is_requesting()
    }

    /// Makes `peers` use the endpoints in `settings`, and refuse replaced machines.
    pub(crate) fn update_peers(
        &self,
        peers: &mut Peers,
        settings: &Settings,
        channels: &ChannelsConfig,
    ) {
        peers.set_members(settings, channels, self.replacements.machines());
    }

    /// Call this after `peers` has received messages. Returns whether the endpoints in `settings`
    /// may have changed.
    ///
    /// # Errors
    /// Why the member must end: it was replaced, or its request was refused.
    pub(crate) fn advance(
        &mut self,
        peers: &mut Peers,
        (settings, channels): (&mut Settings, &ChannelsConfig),
        errors: &mut Errors,
        now: Now,
    ) -> Result<bool, String> {
        let replacements = &mut self.replacements;
        replacements.on_tick(now.mono, |member| peers.is_connected(member));
        while let Some(event) = peers.next_machine_event() {
            match event {
                MachineEvent::Notice(Notice { kind: NoticeKind::Request(_), sender, .. })
                    if would_expose(settings, &sender) =>
                {
                    errors.report(consensus::ChangeError::BeyondLoopback(sender.id));
                }
                MachineEvent::Notice(notice) => replacements.on_notice(&notice, now.mono),
                MachineEvent::Refused(member, endpoint) => {
                    replacements.on_refused(member, endpoint)
                }
            }
        }
        let mut has_changed = false;
        for action in replacements.take_actions() {
            let mut sent = Ok(());
            match action {
                Action::Broadcast(kind) => sent = peers.broadcast(&self.replacements.notice(kind)),
                Action::Answer { member, endpoint, kind } => {
                    let notice = self.replacements.notice(kind);
                    sent = peers.answer((member, endpoint), &notice, settings, channels);
                }
                Action::Apply => {
                    if self.stored != *self.replacements.machines() {
                        self.stored.clone_from(self.replacements.machines());
                        self.file.store(&self.stored);
                    }
                    self.update_settings(settings);
                    self.update_peers(peers, settings, channels);
                    has_changed = true;
                }
                Action::Report(text) => errors.report(Event::Notice(text)),
                Action::Fail(text) => {
                    errors.report(Event::Notice(text.clone()));
                    return Err(text);
                }
            }
            errors.report_all(sent.err());
        }
        errors.report_all(self.file.poll().err().map(Event::NotStored));
        Ok(has_changed)
    }

    fn update_settings(&self, settings: &mut Settings) {
        settings.members = self.replacements.members().to_vec();
        settings.consensus.ingress_endpoints = members::ingress_endpoints(&settings.members);
    }
}

#[derive(Debug, thiserror::Error)]
enum Event {
    #[error("{0}")]
    Notice(String),
    #[error(
        "cannot write {FILE_NAME}: {0}; after a restart this member learns the endpoints from the \
         others again"
    )]
    NotStored(io::Error),
}

impl Feature for ReplacementExchange {
    /// Passes new endpoints to the parts of the member that use them.
    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let Member { core, log, peers, clients, settings, config, errors, facts, .. } = member;
        if let Some(members) = facts.new_members.take() {
            self.replacements.set_members(members);
        }
        if self.advance(peers, (settings, &config.channels), errors, now).map_err(Halt::Failed)? {
            let endpoints = &settings.consensus.ingress_endpoints;
            log.set_members(&settings.members);
            core.handle(now, Input::IngressEndpoints(endpoints));
            clients.egress.set_ingress_endpoints(endpoints);
        }
        Ok(Work::NONE)
    }
}
