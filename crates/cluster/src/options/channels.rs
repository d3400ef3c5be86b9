//! Completes the configured channels of the consensus module: adds endpoints, tags, session ids and
//! positions.

use runtime::identity::{self, Identity};
use wire::position::{Position, SessionId, TermId};
use wire::uri::{ChannelUri, UriError, key};

use crate::options::members::ClusterMember;

/// The position at which a new publication continues the log, and the parameters of the log that
/// this publication must keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LogEnd {
    /// Initial term id of the log.
    pub initial_term_id: TermId,
    /// Term length of the log in bytes: a power of two.
    pub term_length: i32,
    /// MTU of the log in bytes.
    pub mtu_length: i32,
    /// Position at which the log continues.
    pub position: Position,
}

/// The tags by which other clients of the same driver refer to the log's channel and stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tags {
    /// Tag of the channel.
    pub channel: i64,
    /// Tag of the publication or subscription.
    pub stream: i64,
}

/// Channel on which a member receives messages of other members. If the configured channel has no
/// endpoint, adds the member's own consensus endpoint.
#[must_use]
pub(crate) fn consensus_subscription(channel: &ChannelUri, own: &ClusterMember) -> ChannelUri {
    with_endpoint(channel, &own.consensus)
}

/// Channel on which the member `own` sends messages to `peer`. With `binds_source`, it sends them
/// from the address of its own consensus endpoint.
#[must_use]
pub(crate) fn consensus_publication(
    channel: &ChannelUri,
    own: &ClusterMember,
    peer: &ClusterMember,
    binds_source: bool,
) -> ChannelUri {
    let uri = channel.clone().with(key::ENDPOINT, &peer.consensus);
    if binds_source { uri.with(key::CONTROL, with_any_port(&own.consensus)) } else { uri }
}

/// Channel on which a member receives messages of clients. The driver does not open a lost image
/// again (`rejoin=false`), because the messages in between would be missing.
#[must_use]
pub(crate) fn ingress_subscription(channel: &ChannelUri, own: &ClusterMember) -> ChannelUri {
    with_endpoint(channel, &own.ingress).with(key::REJOIN, false).with(key::RELIABLE, true)
}

/// Whether all members share one ingress endpoint, so that only the leader receives from clients.
#[must_use]
pub(crate) fn is_ingress_shared(channel: &ChannelUri) -> bool {
    channel.has(key::ENDPOINT)
}

/// Builds a destination from `endpoint`, and from the media and the interface of `channel`. The
/// other parameters of `channel` are left out.
#[must_use]
pub(crate) fn destination(channel: &ChannelUri, endpoint: &str) -> ChannelUri {
    let uri = ChannelUri::new(channel.media()).with(key::ENDPOINT, endpoint);
    match channel.value(key::INTERFACE) {
        Some(interface) => uri.with(key::INTERFACE, interface),
        None => uri,
    }
}

/// Whether the leader sends the log to each member separately. If the channel has an endpoint, all
/// members receive the log by multicast on that endpoint.
#[must_use]
pub(crate) fn is_log_multi_destination(channel: &ChannelUri) -> bool {
    channel.is_udp() && !channel.has(key::ENDPOINT)
}

/// Whether a channel may be configured for the log. It must not set a position, because
/// [`log_publication`] sets the position at which the log continues.
#[must_use]
pub(crate) fn is_log_channel(channel: &ChannelUri) -> bool {
    ![key::INITIAL_TERM_ID, key::TERM_ID, key::TERM_OFFSET].iter().any(|key| channel.has(key))
}

/// Channel of the leader's publication of the log. The publication continues the log at `end`.
/// Without `end`, the publication begins a new log: at position 0 and with term id 0, whichever
/// member leads.
///
/// With `is_only_member`, spies count as subscribers: there are no followers that could connect.
/// With `binds_source`, the leader sends from the address of its own log endpoint, unless the
/// configured channel has an endpoint.
#[must_use]
pub(crate) fn log_publication(
    channel: &ChannelUri,
    own: &ClusterMember,
    tags: Tags,
    end: Option<LogEnd>,
    is_only_member: bool,
    binds_source: bool,
) -> ChannelUri {
    let mut uri = channel.clone().with(key::ALIAS, "log").with(key::TAGS, format_tags(tags));
    if channel.is_udp() {
        uri.set(key::SPIES_SIMULATE_CONNECTION, is_only_member);
    }
    if is_log_multi_destination(channel) {
        uri.set(key::CONTROL_MODE, "manual");
        if binds_source {
            uri.set(key::CONTROL, with_any_port(&own.log));
        }
    }
    let (initial, term, offset) = match end {
        None => (0, 0, 0),
        Some(end) => {
            uri.set(key::TERM_LENGTH, end.term_length);
            uri.set(key::MTU, end.mtu_length);
            let bits = end.term_length.trailing_zeros();
            let term = end.position.term_id(bits, end.initial_term_id);
            (end.initial_term_id.0, term.0, end.position.term_offset(end.term_length))
        }
    };
    uri.with(key::INITIAL_TERM_ID, initial).with(key::TERM_ID, term).with(key::TERM_OFFSET, offset)
}

/// Channel with which the leader's archive records the publication of the log. Tag and session id
/// identify the publication.
#[must_use]
pub(crate) fn log_recording(channel: &ChannelUri, tags: Tags, session: SessionId) -> ChannelUri {
    ChannelUri::new(channel.media())
        .with(key::TAGS, tags.channel)
        .with(key::SESSION_ID, session.0)
        .with(key::ALIAS, "log")
}

/// Channel with which the leader's services subscribe to the publication of the log: as spies, or
/// by IPC if the log has an IPC channel.
#[must_use]
pub(crate) fn log_for_leading_services(
    channel: &ChannelUri,
    tags: Tags,
    session: SessionId,
) -> ChannelUri {
    let recording = log_recording(channel, tags, session);
    if channel.is_udp() { recording.spy() } else { recording }
}

/// Channel of a follower's subscription to the log. Module, services and archive refer to its tags,
/// so that they share one image. The destinations are added later.
#[must_use]
pub(crate) fn log_subscription(channel: &ChannelUri, tags: Tags, session: SessionId) -> ChannelUri {
    let mut uri = ChannelUri::new(channel.media())
        .with(key::TAGS, format_tags(tags))
        .with(key::CONTROL_MODE, "manual")
        .with(key::SESSION_ID, session.0)
        .with(key::GROUP, true)
        .with(key::REJOIN, false)
        .with(key::ALIAS, "log-cm");
    for copied in [key::SOCKET_RCVBUF, key::RECEIVER_WINDOW] {
        if let Some(value) = channel.value(copied) {
            uri.set(copied, value);
        }
    }
    uri
}

/// The destination on which a follower receives the live log.
#[must_use]
pub(crate) fn live_destination(channel: &ChannelUri, own: &ClusterMember) -> ChannelUri {
    if is_log_multi_destination(channel) { destination(channel, &own.log) } else { channel.clone() }
}

/// Channel on which the leader replays the log to a follower that is behind. It has the session id
/// of the live log, so that the follower receives both in one image. The end of the replay does not
/// end that image (`eos=false`).
#[must_use]
pub(crate) fn catchup_replay(
    channel: &ChannelUri,
    endpoint: &str,
    session: SessionId,
    follower: i32,
) -> ChannelUri {
    channel
        .clone()
        .with(key::ENDPOINT, endpoint)
        .with(key::SESSION_ID, session.0)
        .with(key::LINGER, 0)
        .with(key::EOS, false)
        .with(key::ALIAS, format_args!("catchup-followerId-{follower}"))
}

/// Returns the response channel of a client after adding the parameters of `template`. These
/// override the client's parameters. The template is the configured `aeron.cluster.egress.channel`.
///
/// Without a template, every channel stays unchanged, even an invalid one. With a template, an IPC
/// channel stays unchanged if `is_ipc_allowed`; otherwise the template replaces the IPC channel.
///
/// # Errors
/// The client's channel is invalid, and there is a template.
pub(crate) fn refine_response_channel(
    channel: &str,
    template: Option<&ChannelUri>,
    is_ipc_allowed: bool,
) -> Result<String, UriError> {
    let Some(template) = template else { return Ok(channel.to_string()) };
    let mut uri = ChannelUri::parse(channel)?;
    if uri.is_ipc() {
        return Ok(if is_ipc_allowed { channel.to_string() } else { template.to_string() });
    }
    for (key, value) in template.parameters() {
        uri.set(key, value);
    }
    Ok(uri.to_string())
}

/// Adds a term length in bytes to a response channel, so that responses may be as long as requests.
/// A channel that is invalid, or has a term length already, stays unchanged.
#[must_use]
pub(crate) fn with_term_length(channel: &str, term_length: i32) -> String {
    match ChannelUri::parse(channel) {
        Ok(uri) if !uri.has(key::TERM_LENGTH) => {
            uri.with(key::TERM_LENGTH, term_length).to_string()
        }
        _ => channel.to_string(),
    }
}

/// Makes a channel of clients elastic, or not, whatever a client has asked for. A response channel
/// then also sends few setups, because a stranger may have named its address.
pub(crate) fn with_elasticity(channel: &str, is_elastic: bool) -> String {
    match ChannelUri::parse(channel) {
        Ok(uri) if is_elastic || uri.has(key::ELASTIC) || uri.has(key::RESERVED_BY) => {
            let uri = uri.without(key::ELASTIC).without(key::RESERVED_BY);
            let uri = if is_elastic {
                uri.with(key::ELASTIC, true).with(key::SETUP_BACKOFF, true)
            } else {
                uri
            };
            uri.to_string()
        }
        _ => channel.to_string(),
    }
}

/// Restricts a response channel to its requester: see [`identity::confine`]. The channel then also
/// tells each later leader whose session it is. `None` if the requester must not name this channel.
pub(crate) fn confine(channel: &str, requester: Option<&Identity>) -> Option<String> {
    if requester.is_none() && !channel.contains("peer=") {
        return Some(channel.to_string());
    }
    let mut uri = ChannelUri::parse(channel).ok()?;
    identity::confine(&mut uri, requester).then(|| uri.to_string())
}

/// The requester of a channel that [`confine`] has returned.
pub(crate) fn owner(channel: &str) -> Option<Identity> {
    ChannelUri::parse(channel).ok()?.value(key::PEER)?.parse().ok()
}

fn with_endpoint(channel: &ChannelUri, endpoint: &str) -> ChannelUri {
    let uri = channel.clone();
    if uri.has(key::ENDPOINT) || uri.is_ipc() { uri } else { uri.with(key::ENDPOINT, endpoint) }
}

/// Replaces the port of an endpoint by 0, which stands for any free port.
fn with_any_port(endpoint: &str) -> String {
    let host = endpoint.rsplit_once(':').map_or(endpoint, |(host, _)| host);
    format!("{host}:0")
}

fn format_tags(tags: Tags) -> String {
    format!("{},{}", tags.channel, tags.stream)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::members;

    const TAGS: Tags = Tags { channel: 11, stream: 12 };
    const SESSION: SessionId = SessionId(-7);

    fn uri(text: &str) -> ChannelUri {
        ChannelUri::parse(text).unwrap()
    }

    /// The endpoints of each member are for ingress, consensus, log, catch-up and archive.
    fn two_members() -> Vec<ClusterMember> {
        members::parse("0,a:1,a:2,a:3,a:0,a:5|1,[::1]:1,[::1]:2,[::1]:3,[::1]:0,[::1]:5").unwrap()
    }

    #[test]
    fn members_receive_on_their_own_endpoint_unless_the_channel_has_one() {
        let own = &two_members()[0];
        let plain = consensus_subscription(&uri("aeron:udp?term-length=64k"), own);
        assert_eq!(plain.to_string(), "aeron:udp?term-length=64k|endpoint=a:2");
        let group = consensus_subscription(&uri("aeron:udp?endpoint=224.0.1.1:9"), own);
        assert_eq!(group.to_string(), "aeron:udp?endpoint=224.0.1.1:9");
    }

    #[test]
    fn a_member_sends_from_its_own_address_if_configured() {
        let both = two_members();
        let channel = uri("aeron:udp");
        let bound = consensus_publication(&channel, &both[1], &both[0], true);
        assert_eq!(bound.to_string(), "aeron:udp?endpoint=a:2|control=[::1]:0");
        let unbound = consensus_publication(&channel, &both[1], &both[0], false);
        assert_eq!(unbound.to_string(), "aeron:udp?endpoint=a:2");
    }

    #[test]
    fn ingress_images_are_not_rejoined_and_a_configured_endpoint_is_shared() {
        let channel = uri("aeron:udp?term-length=64k");
        assert!(!is_ingress_shared(&channel));
        let expected = "aeron:udp?term-length=64k|endpoint=a:1|rejoin=false|reliable=true";
        assert_eq!(ingress_subscription(&channel, &two_members()[0]).to_string(), expected);
        assert!(is_ingress_shared(&uri("aeron:udp?endpoint=224.0.1.1:9")));
    }

    #[test]
    fn a_destination_keeps_the_interface_and_nothing_else() {
        let channel = uri("aeron:udp?term-length=64m|interface=10.0.0.0/8|fc=max");
        let expected = "aeron:udp?endpoint=b:3|interface=10.0.0.0/8";
        assert_eq!(destination(&channel, "b:3").to_string(), expected);
    }

    #[test]
    fn a_new_log_begins_at_the_same_position_on_every_member() {
        let channel = uri("aeron:udp?term-length=64m");
        let first = log_publication(&channel, &two_members()[0], TAGS, None, false, true);
        let expected = "aeron:udp?term-length=64m|alias=log|tags=11,12|ssc=false\
            |control-mode=manual|control=a:0|init-term-id=0|term-id=0|term-offset=0";
        assert_eq!(first.to_string(), expected);
    }

    #[test]
    fn a_log_continues_at_the_end_of_its_recording_with_the_same_term_length_and_mtu() {
        let channel = uri("aeron:udp?term-length=64m|endpoint=224.0.1.1:9");
        let end = LogEnd {
            initial_term_id: TermId(5),
            term_length: 65_536,
            mtu_length: 1408,
            position: Position(2 * 65_536 + 96),
        };
        let next = log_publication(&channel, &two_members()[0], TAGS, Some(end), true, true);
        let expected = "aeron:udp?term-length=65536|endpoint=224.0.1.1:9|alias=log|tags=11,12\
            |ssc=true|mtu=1408|init-term-id=5|term-id=7|term-offset=96";
        assert_eq!(next.to_string(), expected);
        let position = next.initial_position().unwrap().unwrap();
        assert_eq!((position.term_id, position.term_offset), (TermId(7), 96));
    }

    #[test]
    fn a_response_channel_gets_the_term_length_of_the_log_unless_it_has_one() {
        let plain = with_term_length("aeron:udp?endpoint=c:1", 65_536);
        assert_eq!(plain, "aeron:udp?endpoint=c:1|term-length=65536");
        let named = "aeron:udp?endpoint=c:1|term-length=128k";
        assert_eq!(with_term_length(named, 65_536), named);
        assert_eq!(with_term_length("no channel", 65_536), "no channel");
    }

    #[test]
    fn the_configured_log_channel_must_not_set_a_position() {
        assert!(is_log_channel(&uri("aeron:udp?term-length=64m")));
        assert!(!is_log_channel(&uri("aeron:udp?term-id=3")));
    }

    #[test]
    fn archive_and_services_of_a_leader_find_its_publication_by_tag_and_session() {
        let channel = uri("aeron:udp?term-length=64m");
        let recorded = "aeron:udp?tags=11|session-id=-7|alias=log";
        assert_eq!(log_recording(&channel, TAGS, SESSION).to_string(), recorded);
        let spied = log_for_leading_services(&channel, TAGS, SESSION);
        assert_eq!(spied.to_string(), format!("aeron-spy:{recorded}"));
        let local = log_for_leading_services(&uri("aeron:ipc"), TAGS, SESSION);
        assert_eq!(local.to_string(), "aeron:ipc?tags=11|session-id=-7|alias=log");
    }

    #[test]
    fn a_follower_subscribes_with_the_buffer_sizes_of_the_log_channel() {
        let channel = uri("aeron:udp?term-length=64m|so-rcvbuf=2m|rcv-wnd=1m|fc=max");
        let expected = "aeron:udp?tags=11,12|control-mode=manual|session-id=-7|group=true\
            |rejoin=false|alias=log-cm|so-rcvbuf=2m|rcv-wnd=1m";
        assert_eq!(log_subscription(&channel, TAGS, SESSION).to_string(), expected);
    }

    #[test]
    fn the_live_log_is_received_on_the_endpoint_of_the_member_or_of_the_multicast_group() {
        let (own, group) = (&two_members()[0], uri("aeron:udp?endpoint=224.0.1.1:9|ttl=2"));
        let unicast = live_destination(&uri("aeron:udp?term-length=64m"), own);
        assert_eq!(unicast.to_string(), "aeron:udp?endpoint=a:3");
        assert_eq!(live_destination(&group, own), group);
    }

    #[test]
    fn a_catch_up_replay_has_the_session_id_of_the_live_log_and_does_not_end_the_stream() {
        let expected = "aeron:udp?endpoint=b:7|session-id=-7|linger=0|eos=false\
            |alias=catchup-followerId-2";
        assert_eq!(catchup_replay(&uri("aeron:udp"), "b:7", SESSION, 2).to_string(), expected);
    }

    #[test]
    fn a_template_overrides_the_parameters_of_a_response_channel() {
        let template = uri("aeron:udp?interface=10.0.0.0/8|mtu=1408");
        let refine = |channel, ipc| refine_response_channel(channel, Some(&template), ipc);
        let requested = "aeron:udp?endpoint=c:1|mtu=8k";
        let refined = "aeron:udp?endpoint=c:1|mtu=1408|interface=10.0.0.0/8";
        assert_eq!(refine(requested, false).unwrap(), refined);
        assert_eq!(refine("aeron:ipc", true).unwrap(), "aeron:ipc");
        assert_eq!(refine("aeron:ipc", false).unwrap(), template.to_string());
        assert!(refine("nonsense", true).is_err());
        assert_eq!(refine_response_channel(requested, None, false).unwrap(), requested);
    }
}
