//! The part of [`Peers`] that the feature `replacement` needs: exchanges notices about
//! replaced machines, and changes the endpoints of members.

use std::collections::{BTreeMap, VecDeque};

use consensus::MemberId;
use runtime::Nanos;
use wire::position::SessionId;

use super::notice::{Notice, is_endpoint};
use super::proofs::Proofs;
use super::senders::{Admission, Senders};
use super::{Link, PeerError, Peers, introduction};
use crate::files::machines::Machines;
use crate::options::channels;
use crate::options::config::{ChannelsConfig, Settings};
use crate::options::members::ClusterMember;

/// Maximum number of events that wait for the caller. Further events are dropped. Their senders
/// repeat the messages that caused them.
const EVENTS_MAX: usize = 64;
/// Maximum number of publications for answers to machines that are not in the list of members.
const UNLISTED_MACHINES_MAX: usize = consensus::MEMBERS_MAX;
/// The publication to such a machine is closed this long after the last answer sent on it.
const UNLISTED_MACHINE_TIMEOUT: Nanos = Nanos::from_secs(5);

/// What [`Peers::receive`] has found out about machines.
pub(crate) enum MachineEvent {
    Notice(Notice),
    /// A machine with this consensus endpoint uses the member id of another machine.
    Refused(MemberId, String),
}

/// State of [`Peers`] about machines.
#[derive(Default)]
pub(super) struct MachineState {
    senders: Senders,
    /// The time of the last call of [`Peers::advance`].
    now: Nanos,
    events: VecDeque<MachineEvent>,
    /// Publications to machines that are not in the list of members, by channel, each with the time
    /// at which it is closed.
    unlisted_machines: BTreeMap<String, (Link, Nanos)>,
}

impl MachineState {
    pub(super) fn advance(&mut self, now: Nanos) {
        self.now = now;
        self.unlisted_machines.retain(|_, (link, until)| {
            if let Link::Requested(pending) = link {
                match pending.poll() {
                    Ok(None) => {}
                    Ok(Some(publication)) => *link = Link::Open(Box::new(publication)),
                    Err(_) => *link = Link::Refused { retry_at: *until },
                }
            }
            now < *until
        });
    }

    /// Queues a message if it is a notice. If the members share a secret, the notice must also have
    /// a valid proof (an HMAC with that secret as its key).
    pub(super) fn receive_notice(
        &mut self,
        (bytes, session): (&[u8], SessionId),
        proofs: &mut Proofs,
        mut report: impl FnMut(String),
    ) {
        match Notice::decode(bytes, proofs.cluster_id()) {
            Ok(Some(notice))
                if proofs.accept_notice(notice.sender.id, bytes, session, &mut report) =>
            {
                self.push(MachineEvent::Notice(notice));
            }
            Ok(_) => {}
            Err(text) => report(text),
        }
    }

    /// Whether to accept a message of a type that has no introduction. An introduction is a block
    /// that members append to some messages. It names the sender's endpoint, among other things.
    pub(super) fn accepts(&mut self, session: SessionId) -> bool {
        self.senders.accepts(session, self.now)
    }

    /// Whether to accept a message that may have an introduction.
    pub(super) fn admit(
        &mut self,
        (member, session): (MemberId, SessionId),
        bytes: &[u8],
        report: impl FnOnce(String),
    ) -> bool {
        let claimed_endpoint = introduction::sender_endpoint(bytes, member);
        let admission = self.senders.on_introduction((member, session), claimed_endpoint, self.now);
        let Admission::Refuse { is_first } = admission else { return true };
        let claimed_endpoint = claimed_endpoint.filter(|endpoint| is_endpoint(endpoint));
        if is_first {
            report(format!(
                "refused the machine at {}, which uses member id {}: that id belongs to \
                 another machine (docs/operating/membership.md, \"Replace a machine\")",
                claimed_endpoint.unwrap_or("an unknown address"),
                member.0
            ));
        }
        if let Some(endpoint) = claimed_endpoint {
            self.push(MachineEvent::Refused(member, endpoint.to_string()));
        }
        false
    }

    fn push(&mut self, event: MachineEvent) {
        if self.events.len() < EVENTS_MAX {
            self.events.push_back(event);
        }
    }
}

impl Peers {
    pub(crate) fn next_machine_event(&mut self) -> Option<MachineEvent> {
        self.machines.events.pop_front()
    }

    /// Whether the publication to `member` has a subscriber.
    pub(crate) fn is_connected(&self, member: MemberId) -> bool {
        matches!(self.links.get(&member), Some((_, Link::Open(it))) if it.is_connected())
    }

    /// Reports no more that a member lists other members.
    pub(crate) const fn allow_other_members(&mut self) {
        self.options.allows_other_members = true;
    }

    /// Sends to the members and endpoints in `settings` from now on. If `machines` names a new
    /// machine for a member, accepts messages with that member id only from this machine.
    pub(crate) fn set_members(
        &mut self,
        settings: &Settings,
        config: &ChannelsConfig,
        machines: &Machines,
    ) {
        let allows_other_members = self.options.allows_other_members;
        self.options = introduction::Options::new(settings.cluster_id, &settings.members);
        self.options.allows_other_members = allows_other_members;
        let others = || settings.members.iter().filter(|member| member.id != settings.own.id);
        self.proofs.set_others(others().map(|member| member.id).collect());
        self.links.retain(|&id, _| {
            let is_listed = others().any(|member| member.id == id);
            if !is_listed {
                self.identities.forget(id);
                self.machines.senders.forget(id);
            }
            is_listed
        });
        for member in others() {
            // The entry of a new member gets its publication below.
            let closed = || (String::new(), Link::Refused { retry_at: Nanos::MAX });
            let (channel, link) = self.links.entry(member.id).or_insert_with(closed);
            let is_announced = machines.get(member.id).is_some();
            self.machines.senders.set(member.id, &member.consensus, is_announced);
            let new_channel = channel_to(member, settings, config);
            if *channel != new_channel {
                *link = Link::Requested(
                    self.handle.add_exclusive_publication(&new_channel, self.stream_id),
                );
                *channel = new_channel;
            }
        }
    }

    /// Sends a notice to all other members. Skips a member if the notice cannot be sent now.
    pub(crate) fn broadcast(&mut self, notice: &Notice) -> Result<(), PeerError> {
        let bytes = notice.encode(self.proofs.cluster_id())?;
        for (&member, (_, link)) in &mut self.links {
            offer(link, &bytes, member, &self.proofs);
        }
        Ok(())
    }

    /// Sends a notice to the machine at `endpoint`, which uses the id `member`. The first notices
    /// are dropped, until the publication to that machine is connected.
    pub(crate) fn answer(
        &mut self,
        machine: (MemberId, String),
        notice: &Notice,
        settings: &Settings,
        config: &ChannelsConfig,
    ) -> Result<(), PeerError> {
        self.answer_with(machine, &notice.encode(self.proofs.cluster_id())?, settings, config);
        Ok(())
    }

    /// Like [`Peers::answer`], for any message.
    pub(crate) fn answer_with(
        &mut self,
        (member, endpoint): (MemberId, String),
        message: &[u8],
        settings: &Settings,
        config: &ChannelsConfig,
    ) {
        let unlisted = ClusterMember { consensus: endpoint, ..settings.own.clone() };
        let channel = channel_to(&unlisted, settings, config);
        let MachineState { unlisted_machines, now, .. } = &mut self.machines;
        if unlisted_machines.len() >= UNLISTED_MACHINES_MAX
            && !unlisted_machines.contains_key(&channel)
        {
            return;
        }
        let (link, until) = unlisted_machines.entry(channel).or_insert_with_key(|channel| {
            let pending = self.handle.add_exclusive_publication(channel, self.stream_id);
            (Link::Requested(pending), *now + UNLISTED_MACHINE_TIMEOUT)
        });
        // Only an open publication gets more time. If the driver has refused the publication, the
        // entry expires, and a later call of this method requests the publication again.
        if matches!(link, Link::Open(_)) {
            *until = *now + UNLISTED_MACHINE_TIMEOUT;
        }
        offer(link, message, member, &self.proofs);
    }
}

fn channel_to(member: &ClusterMember, settings: &Settings, config: &ChannelsConfig) -> String {
    let binds_source = config.consensus_control_enabled;
    channels::consensus_publication(&settings.peers, &settings.own, member, binds_source)
        .to_string()
}

/// Drops the notice if it cannot be sent now: notices are repeated.
fn offer(link: &mut Link, bytes: &[u8], to: MemberId, proofs: &Proofs) {
    let Link::Open(publication) = link else { return };
    let mut message = bytes.to_vec();
    message.extend(proofs.create(to, bytes).iter().flat_map(|proof| proof.to_bytes()));
    let _ = publication.offer(&message);
}
