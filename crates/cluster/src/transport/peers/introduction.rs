//! Encodes, decodes and checks introductions. Members append them to some of their messages.
//!
//! An introduction identifies the sender's cluster directory and lists the memberships (sets of
//! voting members) that the sender knows ([`consensus::Introduction`]). It also has the sender's
//! cluster id and its list of consensus endpoints. All members must agree on the cluster id, the
//! member ids and the ports. Host names may differ, because a host may have several names.

use std::collections::BTreeMap;

use consensus::{Incarnation, Introduction, LeadershipTermId, MemberId, PeerMessage};
use wire::bytes::{DecodeError, EncodeError};
use wire::cluster::introduction as wire_introduction;

use crate::files::membership;
use crate::options::members::ClusterMember;

/// Options of this member, for comparison with those of other members.
pub(super) struct Options {
    cluster_id: i32,
    /// The consensus endpoint of each member.
    endpoints: BTreeMap<i32, String>,
    /// `id=host:port` of all members, joined by commas.
    text: String,
    /// Whether the log decides about the members, so that lists differ during each change.
    pub(super) allows_other_members: bool,
}

/// How the options of another member differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Difference {
    /// Message for the error log.
    pub(super) text: String,
    /// Whether the member belongs to another cluster, or lists the same hosts with different ids.
    /// Its message is then dropped.
    pub(super) is_other_cluster: bool,
}

/// The sender, if messages of this type may have an introduction.
pub(super) fn introduced_sender(message: &PeerMessage) -> Option<MemberId> {
    match message {
        PeerMessage::CanvassPosition(m) => Some(m.follower_member_id),
        PeerMessage::RequestVote(m) => Some(m.candidate_member_id),
        PeerMessage::Vote(m) => Some(m.follower_member_id),
        PeerMessage::NewLeadershipTerm(m) => Some(m.leader_member_id),
        _ => None,
    }
}

/// Whether an encoded message is of a type that may have an introduction.
pub(super) fn may_be_present(message: &[u8]) -> bool {
    use wire::cluster::peer::Peer::{self, CanvassPosition, NewLeadershipTerm, RequestVote, Vote};
    let message = Peer::decode(message);
    matches!(
        message,
        Ok(Some(CanvassPosition(_) | RequestVote(_) | Vote(_) | NewLeadershipTerm(_)))
    )
}

/// Encodes an introduction into `buffer` from `at` on. Returns its length.
pub(super) fn encode(
    introduction: &Introduction,
    options: &Options,
    buffer: &mut Vec<u8>,
    at: usize,
) -> Result<usize, EncodeError> {
    let rows = membership::to_rows(&introduction.known, introduction.membership.as_ref());
    let introduction = wire_introduction::Introduction {
        cluster_id: options.cluster_id,
        incarnation: introduction.incarnation.0,
        candidate_term_id: introduction.candidate.0,
        seats: rows.as_slice().into(),
        members: options.text.as_bytes(),
    };
    let end = at + introduction.encoded_length();
    if buffer.len() < end {
        buffer.resize(end, 0);
    }
    introduction.encode(&mut buffer[at..])
}

/// Decodes the introduction after a message. Also returns how the sender's options differ from
/// those of this member; `None` if [`Options::difference`] accepts them. Aeron's messages have no
/// introduction: for them this function returns [`Introduction::SILENT`] and `None`.
pub(super) fn decode(
    message: &[u8],
    from: MemberId,
    options: &Options,
) -> Result<(Introduction, Option<Difference>), DecodeError> {
    let Some(received) = wire_introduction::Introduction::decode_after(message)? else {
        return Ok((Introduction::SILENT, None));
    };
    let (known, membership) = membership::from_rows(received.seats.iter());
    let theirs = String::from_utf8_lossy(received.members);
    let ids = theirs.split(',').filter_map(|entry| entry.split_once('=')?.0.parse().ok());
    let introduction = Introduction {
        incarnation: Incarnation(received.incarnation),
        candidate: LeadershipTermId(received.candidate_term_id),
        membership,
        known,
        members: ids.map(MemberId).collect(),
    };
    Ok((introduction, options.difference(from, received.cluster_id, &theirs)))
}

/// The consensus endpoint that the introduction after a message names for its sender `from`. `None`
/// if there is no introduction.
pub(super) fn sender_endpoint(message: &[u8], from: MemberId) -> Option<&str> {
    let members = wire_introduction::Introduction::decode_after(message).ok()??.members;
    let mut entries = std::str::from_utf8(members).ok()?.split(',');
    entries.find_map(|entry| {
        let (id, endpoint) = entry.split_once('=')?;
        (id.parse() == Ok(from.0)).then_some(endpoint)
    })
}

impl Options {
    pub(super) fn new(cluster_id: i32, members: &[ClusterMember]) -> Self {
        let endpoints: BTreeMap<i32, String> =
            members.iter().map(|member| (member.id.0, member.consensus.clone())).collect();
        let text: Vec<String> =
            endpoints.iter().map(|(id, endpoint)| format!("{id}={endpoint}")).collect();
        Self { cluster_id, text: text.join(","), endpoints, allows_other_members: false }
    }

    /// Compares the options of the member `from` with those of this member. `theirs` is the list of
    /// members that `from` has sent, in the format of `text`.
    ///
    /// Different host names are accepted, because a host may have several names. But if both lists
    /// have the same names in another order, the two members use one id for different hosts.
    fn difference(&self, from: MemberId, cluster_id: i32, theirs: &str) -> Option<Difference> {
        let from = from.0;
        if cluster_id != self.cluster_id {
            let own = self.cluster_id;
            let text = format!(
                "member {from} belongs to cluster {cluster_id}, this member to cluster {own}: \
                 aeron.cluster.id must be the same on all members"
            );
            return Some(Difference { text, is_other_cluster: true });
        }
        if theirs == self.text {
            return None;
        }
        let own = &self.text;
        let text =
            |difference: &str| format!("member {from} lists {difference}: {theirs}; here: {own}");
        let entries = theirs.split(',').filter_map(|entry| {
            let (id, endpoint) = entry.split_once('=')?;
            Some((id.parse::<i32>().ok()?, endpoint))
        });
        let listed: BTreeMap<i32, &str> = entries.collect();
        if !listed.keys().eq(self.endpoints.keys()) {
            let difference = Difference { text: text("other members"), is_other_cluster: false };
            return (!self.allows_other_members).then_some(difference);
        }
        let hosts = |endpoints: &mut dyn Iterator<Item = &str>| {
            endpoints.map(|it| host_and_port(it).0.to_string()).collect::<Vec<_>>()
        };
        let their_hosts = hosts(&mut listed.values().copied());
        let own_hosts = hosts(&mut self.endpoints.values().map(String::as_str));
        let sorted = |mut hosts: Vec<String>| {
            hosts.sort_unstable();
            hosts
        };
        if their_hosts != own_hosts && sorted(their_hosts) == sorted(own_hosts) {
            let text = text("the members in another order");
            return Some(Difference { text, is_other_cluster: true });
        }
        let has_same_port =
            |(one, other): (&&str, &String)| host_and_port(one).1 == host_and_port(other).1;
        let is_same = listed.values().zip(self.endpoints.values()).all(has_same_port);
        (!is_same).then(|| Difference { text: text("other ports"), is_other_cluster: false })
    }
}

fn host_and_port(endpoint: &str) -> (&str, &str) {
    endpoint.rsplit_once(':').unwrap_or((endpoint, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Options of a cluster with one member on each host, with ids from 0. The consensus endpoint
    /// has port 20 for member 0, 21 for member 1 and so on.
    fn options(hosts: &[&str]) -> Options {
        let member = |(id, host): (usize, &&str)| {
            let text =
                format!("{id},{host}:1{id},{host}:2{id},{host}:3{id},{host}:4{id},{host}:5{id}");
            crate::options::members::parse(&text).unwrap().remove(0)
        };
        Options::new(0, &hosts.iter().enumerate().map(member).collect::<Vec<_>>())
    }

    fn difference(theirs: &str) -> Option<(bool, String)> {
        let actual = options(&["a", "b", "c"]).difference(MemberId(1), 0, theirs);
        actual.map(|it| (it.is_other_cluster, it.text))
    }

    #[test]
    fn different_member_lists_are_reported_with_the_kind_of_difference() {
        assert_eq!(difference("0=a:20,1=b:21,2=c:22"), None);
        let (is_other, text) = difference("0=b:20,1=a:21,2=c:22").unwrap();
        assert!(is_other && text.contains("another order") && text.contains("1=b:21"), "{text}");
        let (is_other, text) = difference("0=a:20,1=b:21").unwrap();
        assert!(!is_other && text.contains("other members"), "{text}");
        let (is_other, text) = difference("0=a:20,1=b:99,2=c:22").unwrap();
        assert!(!is_other && text.contains("other ports"), "{text}");
    }

    #[test]
    fn another_name_of_the_same_host_is_accepted() {
        assert_eq!(difference("0=10.0.0.1:20,1=b:21,2=c:22"), None);
    }

    #[test]
    fn a_member_of_another_cluster_is_recognised() {
        let actual = options(&["a"]).difference(MemberId(0), 7, "0=a:20").unwrap();
        assert!(actual.is_other_cluster && actual.text.contains("cluster 7"), "{}", actual.text);
    }
}
