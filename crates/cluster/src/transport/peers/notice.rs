//! Encodes and decodes the messages about replaced machines ([`wire::cluster::peer::replacement`]).

use std::net::SocketAddr;

use runtime::encryption::{host_of, is_loopback};
use wire::bytes::EncodeError;
use wire::cluster::peer::replacement::{self as wire_replacement, MachineNotice, Replacement};
use wire::message::Message;

use crate::files::machines::Machine;
use crate::options::config::Settings;
use crate::options::members::ClusterMember;

/// Longest accepted endpoint in bytes: a DNS name and a port.
const ENDPOINT_LENGTH_MAX: usize = 260;

/// A message about replaced machines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Notice {
    pub(crate) sender: ClusterMember,
    pub(crate) kind: NoticeKind,
    /// The replacements that the sender knows.
    pub(crate) machines: Vec<Machine>,
}

/// See [`wire::cluster::peer::replacement`]. The number identifies the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoticeKind {
    Announcement,
    Request(i64),
    Consent(i64),
    Objection(i64),
}

impl Notice {
    pub(crate) fn encode(&self, cluster_id: i32) -> Result<Vec<u8>, EncodeError> {
        let (kind, request_id) = match self.kind {
            NoticeKind::Announcement => (wire_replacement::ANNOUNCEMENT, 0),
            NoticeKind::Request(id) => (wire_replacement::REQUEST, id),
            NoticeKind::Consent(id) => (wire_replacement::CONSENT, id),
            NoticeKind::Objection(id) => (wire_replacement::OBJECTION, id),
        };
        let texts: Vec<String> = self.machines.iter().map(|it| it.member.to_string()).collect();
        let rows = self.machines.iter().zip(&texts).map(|(machine, text)| {
            wire_replacement::Machine { generation: machine.generation, member: text.as_bytes() }
        });
        let (rows, sender) = (rows.collect::<Vec<_>>(), self.sender.to_string());
        let (machines, sender) = (rows.as_slice().into(), sender.as_bytes());
        let message = MachineNotice { request_id, cluster_id, kind, machines, sender };
        let mut bytes = vec![0; message.encoded_length()];
        message.encode(&mut bytes)?;
        Ok(bytes)
    }

    /// `Ok(None)` for another message, a notice of another cluster, or an unknown kind of notice.
    ///
    /// # Errors
    /// The notice is invalid. The text is for the error log.
    pub(crate) fn decode(bytes: &[u8], cluster_id: i32) -> Result<Option<Self>, String> {
        let decoded = Replacement::decode(bytes)
            .map_err(|error| format!("invalid message about a replaced machine: {error}"))?;
        let Some(Replacement::MachineNotice(message)) = decoded else { return Ok(None) };
        let kind = match message.kind {
            _ if message.cluster_id != cluster_id => return Ok(None),
            wire_replacement::ANNOUNCEMENT => NoticeKind::Announcement,
            wire_replacement::REQUEST => NoticeKind::Request(message.request_id),
            wire_replacement::CONSENT => NoticeKind::Consent(message.request_id),
            wire_replacement::OBJECTION => NoticeKind::Objection(message.request_id),
            _ => return Ok(None),
        };
        let machine = |row: wire_replacement::Machine<'_>| {
            Ok(Machine { generation: row.generation, member: member(row.member)? })
        };
        let machines = message.machines.iter().map(machine).collect::<Result<_, String>>()?;
        Ok(Some(Self { sender: member(message.sender)?, kind, machines }))
    }
}

/// Parses a member with its endpoints. The error does not quote the input: the error log keeps each
/// distinct text, so a sender could otherwise fill that log.
fn member(bytes: &[u8]) -> Result<ClusterMember, String> {
    let cause = "invalid message about a replaced machine: an endpoint is not host:port";
    parse_member(bytes).ok_or_else(|| cause.to_string())
}

/// Parses a member that another machine has sent. `None` unless each endpoint is `host:port`.
pub(crate) fn parse_member(bytes: &[u8]) -> Option<ClusterMember> {
    let text = std::str::from_utf8(bytes).ok();
    let member = text.and_then(|text| ClusterMember::parse(text).ok());
    let is_valid = |member: &ClusterMember| {
        let text = member.to_string();
        text.split(',').skip(1).filter(|field| !field.is_empty()).all(is_endpoint)
    };
    member.filter(is_valid)
}

/// Whether `text` is `host:port`. An endpoint becomes a part of channels and of lists, so it must
/// not contain their separators.
pub(crate) fn is_endpoint(text: &str) -> bool {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || ".-_:[]%".contains(it);
    let is_split = |(host, port): (&str, &str)| !host.is_empty() && port.parse::<u16>().is_ok();
    text.len() <= ENDPOINT_LENGTH_MAX
        && text.chars().all(is_allowed)
        && text.rsplit_once(':').is_some_and(is_split)
}

/// Whether a new machine would take the log beyond loopback, in clear text that no option allows.
/// The start has resolved the names of the present members.
pub(crate) fn would_expose(settings: &Settings, machine: &ClusterMember) -> bool {
    let present = || settings.members.iter().flat_map(ClusterMember::endpoints).map(host_of);
    let is_local = |it: &str| is_loopback(it) || present().any(|host| host == host_of(it));
    settings.is_loopback_only && !machine.endpoints().all(is_local)
}

/// An endpoint of `member` that other hosts cannot send to, such as `0.0.0.0:9003`.
pub(crate) fn unreachable_endpoint(member: &ClusterMember) -> Option<&str> {
    let is_wildcard = |it: &str| it.parse().is_ok_and(|it: SocketAddr| it.ip().is_unspecified());
    let endpoints = [&member.ingress, &member.consensus, &member.log, &member.archive];
    endpoints.into_iter().map(String::as_str).find(|it| !is_endpoint(it) || is_wildcard(it))
}
