//! Finds network paths to other members that drop long datagrams without an ICMP error.
//!
//! A probe is one padding frame of an unknown session, sent to the consensus port of a member. A
//! running driver, of Coracle or of Aeron, answers with a request for the session's setup, and
//! forgets the session within a second. If the member does not run, its host answers that the port
//! is unreachable. Either answer proves that the whole datagram has arrived.
//!
//! A driver that encrypts gets a sealed datagram of an unknown session instead, and says so.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::atomic::{AtomicBool, Ordering};

use cluster::members::{self, ClusterMember};
use node::Config;
use os::udp::{Calls, OsNetwork};
use runtime::Nanos;
use runtime::encryption::{Encryption, is_loopback};
use runtime::network::{Network as _, Outgoing, SocketOptions};
use wire::frame::{DATA_HEADER_LENGTH, DataHeader, FrameType};
use wire::position::{SessionId, StreamId};
use wire::sealed::{Header, Kind, OVERHEAD};
use wire::uri::ChannelUri;

/// The length of a heartbeat between members, and the smallest MTU.
const SHORT_LENGTH: usize = 64;
/// Lengths of datagrams are multiples of this.
const ALIGNMENT: usize = DATA_HEADER_LENGTH;
/// The attempts of one probe last longer than a second, because Linux sends only one ICMP error a
/// second after the first six.
const ATTEMPT_COUNT: usize = 6;
const ATTEMPT_TIMEOUT: Nanos = Nanos::from_millis(220);
/// How often a short probe must pass and a long one fail again, before a path counts as too narrow.
const CONFIRMATION_COUNT: usize = 2;
/// The last bytes of each probe.
const PROBE_END: &[u8] = b"path MTU";
const POLL_INTERVAL: Nanos = Nanos::from_millis(2);
/// Bytes of the IP and UDP headers.
const IPV4_HEADERS_LENGTH: usize = 28;
const IPV6_HEADERS_LENGTH: usize = 48;

/// What the probes show about the path to one member.
#[derive(Debug, PartialEq, Eq)]
enum Path {
    Carries,
    /// Datagrams of this length arrive, and longer ones do not.
    DropsAbove(usize),
    /// Short probes are not answered either, or not reliably.
    Unanswered,
}

/// The result for the path to one member, as a text for the operator.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum Finding {
    Carries(String),
    Drops(String),
    NotChecked(String),
}

/// Refuses the first start of a member whose path to another one drops long datagrams. A member
/// that does not answer yet tries the path at its own first start.
pub(crate) fn check_first_start(config: &Config) -> io::Result<()> {
    let (own, mut others) = own_and_others(config);
    others.retain(|member| !is_loopback(&member.consensus));
    let Some(own) = own.first().filter(|_| !others.is_empty()) else { return Ok(()) };
    let is_done = AtomicBool::new(false);
    let findings = std::thread::scope(|scope| {
        // If the port cannot be bound, the launch says so.
        scope.spawn(|| answer_probes(&own.consensus, &is_done));
        let findings = check(config, &others, None);
        // Relaxed: publishes no other data.
        is_done.store(true, Ordering::Relaxed);
        findings
    });
    findings.into_iter().try_for_each(|finding| match finding {
        Finding::Drops(text) => Err(io::Error::other(text)),
        _ => Ok(()),
    })
}

fn own_and_others(config: &Config) -> (Vec<ClusterMember>, Vec<ClusterMember>) {
    let own = &config.cluster.member;
    let all = members::parse(&own.members).unwrap_or_default();
    all.into_iter().partition(|member| member.id.0 == own.member_id)
}

/// Answers in place of the driver. Otherwise members that start together, behind firewalls that
/// drop ICMP, would learn nothing.
fn answer_probes(endpoint: &str, is_done: &AtomicBool) -> io::Result<()> {
    let Some(address) = endpoint.to_socket_addrs()?.next() else { return Ok(()) };
    let mut socket = OsNetwork::with_calls(Calls::Plain)?.bind(&SocketOptions::at(address))?;
    while !is_done.load(Ordering::Relaxed) {
        let mut sources = Vec::new();
        socket.receive(16, &mut |datagram| {
            // The drivers of running members must get no answer.
            if datagram.bytes.len() >= SHORT_LENGTH && datagram.bytes.ends_with(PROBE_END) {
                sources.push(datagram.source);
            }
        })?;
        for source in sources {
            socket.send(&[Outgoing { to: Some(source), datagrams: &[PROBE_END] }])?;
        }
        os::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// One finding for each of `others`. `recorded_mtu` is that of the member's log, which keeps the
/// MTU with which it began, whatever the options say now.
#[must_use]
pub fn check(config: &Config, others: &[ClusterMember], recorded_mtu: Option<i32>) -> Vec<Finding> {
    let (length, stream_id) = (
        (
            longest_datagram(config, recorded_mtu),
            if config.driver.encryption.mode() == Encryption::Off { 0 } else { OVERHEAD },
        ),
        StreamId(config.cluster.channels.consensus_stream_id),
    );
    // In parallel, so that the timeouts of unreachable hosts do not add up.
    std::thread::scope(|scope| {
        let start = |member| scope.spawn(move || check_member(member, stream_id, length));
        let threads: Vec<_> = others.iter().map(start).collect();
        threads.into_iter().filter_map(|thread| thread.join().ok()).collect()
    })
}

/// The longest datagram that this member sends to others, in bytes.
fn longest_datagram(config: &Config, recorded_mtu: Option<i32>) -> usize {
    let channel = ChannelUri::parse(&config.cluster.channels.log_channel).ok();
    let of_log = recorded_mtu.or_else(|| channel?.mtu().ok()?);
    let terms = &config.driver.terms;
    // Snapshots are recorded over IPC, and copied to other members with the same MTU.
    let longest = terms.mtu.max(terms.ipc_mtu).max(of_log.unwrap_or(0));
    usize::try_from(longest).unwrap_or(0).max(SHORT_LENGTH)
}

fn check_member(
    member: &ClusterMember,
    stream_id: StreamId,
    (mtu, overhead): (usize, usize),
) -> Finding {
    let length = mtu + overhead;
    let name = format!("member {} at {}", member.id.0, member.consensus);
    let address = member.consensus.to_socket_addrs().ok().and_then(|mut all| all.next());
    let Some(address) = address else {
        return Finding::NotChecked(format!("not checked: {name} has no address"));
    };
    match measure(length, |length| probe(address, stream_id, length, overhead > 0)) {
        Ok(Path::Carries) => Finding::Carries(format!("datagrams of {length} bytes reach {name}")),
        Ok(Path::DropsAbove(longest)) => {
            let mtu = longest - overhead;
            let headers = if address.is_ipv4() { IPV4_HEADERS_LENGTH } else { IPV6_HEADERS_LENGTH };
            Finding::Drops(format!(
                "the path to {name} drops datagrams of {length} bytes and carries those of \
                 {longest}, so one long message stops the log: give the routes between the \
                 members an MTU of {} (`ip route replace ROUTE mtu {0}`), or, before the cluster's \
                 first start, set aeron.mtu.length={mtu} and aeron.ipc.mtu.length={mtu} on \
                 all members",
                longest + headers
            ))
        }
        Ok(Path::Unanswered) => Finding::NotChecked(format!(
            "not checked: {name} does not answer short datagrams; start that member, check the \
             firewall, and run this command again"
        )),
        Err(error) => Finding::NotChecked(format!("not checked: cannot send to {name}: {error}")),
    }
}

/// Finds out whether a path carries datagrams of `length` bytes. `arrives` sends a probe.
fn measure(length: usize, mut arrives: impl FnMut(usize) -> io::Result<bool>) -> io::Result<Path> {
    if !arrives(SHORT_LENGTH)? {
        return Ok(Path::Unanswered);
    }
    if arrives(length)? {
        return Ok(Path::Carries);
    }
    let (mut carried, mut dropped) = (SHORT_LENGTH, length);
    while dropped - carried >= 2 * ALIGNMENT {
        let middle = (carried + dropped) / 2 / ALIGNMENT * ALIGNMENT;
        *(if arrives(middle)? { &mut carried } else { &mut dropped }) = middle;
    }
    // A member that stops or starts meanwhile, and a limit on ICMP errors, also lose answers, but
    // whatever the length of the probe.
    for _ in 0..CONFIRMATION_COUNT {
        if !arrives(carried)? {
            return Ok(Path::Unanswered);
        }
        if arrives(length)? {
            return Ok(Path::Carries);
        }
    }
    Ok(Path::DropsAbove(carried))
}

/// Whether a datagram of `length` bytes is answered. Each call has a socket of its own, so that a
/// late answer cannot count for another length. The socket fragments as that of a driver does.
fn probe(
    address: SocketAddr,
    stream_id: StreamId,
    length: usize,
    is_sealed: bool,
) -> io::Result<bool> {
    let network = OsNetwork::with_calls(Calls::Plain)?;
    let any =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let options =
        SocketOptions { connect: Some(address), ..SocketOptions::at(SocketAddr::new(any, 0)) };
    let (mut socket, mut datagram) = (network.bind(&options)?, vec![0; length]);
    datagram[length - PROBE_END.len()..].copy_from_slice(PROBE_END);
    for attempt in 0..ATTEMPT_COUNT {
        let start = os::clock::now_mono();
        let header = DataHeader {
            frame_length: i32::try_from(length).unwrap_or(0),
            frame_type: FrameType::PADDING,
            // Beyond any term, so that a driver refuses the frame if it has a session with this id.
            term_offset: i32::MAX - 31,
            // A driver answers only the first datagram of a session.
            session_id: SessionId(i32::try_from(start.0 & i64::from(i32::MAX)).unwrap_or(0)),
            stream_id,
            ..DataHeader::default()
        };
        datagram[..DATA_HEADER_LENGTH].copy_from_slice(&header.to_bytes());
        // The member may run Aeron.
        if is_sealed && attempt % 2 == 0 {
            let header = Header { kind: Kind::Sealed, index: 1, value: 0 }.to_bytes();
            datagram[..header.len()].copy_from_slice(&header);
        }
        socket.send(&[Outgoing { to: None, datagrams: &[&datagram] }])?;
        while os::clock::now_mono() < start + ATTEMPT_TIMEOUT {
            os::thread::sleep(POLL_INTERVAL);
            if socket.receive(1, &mut |_| {})? > 0 || socket.refused_datagrams() > 0 {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_datagram_that_arrives_is_found() {
        for (length, limit, expected) in [(1408, 1392, 1376), (8192, 1200, 1184), (96, 64, 64)] {
            let path = measure(length, |length| Ok(length <= limit));
            assert_eq!(path.unwrap(), Path::DropsAbove(expected));
        }
        assert_eq!(measure(1408, |length| Ok(length <= 1408)).unwrap(), Path::Carries);
    }

    #[test]
    fn answers_that_are_lost_for_another_reason_are_not_blamed_on_the_length() {
        let measure_with = |is_answered: fn(usize) -> bool| {
            let mut answers = (0..).map(is_answered);
            measure(1408, |_| Ok(answers.next().unwrap())).unwrap()
        };
        assert_eq!(measure_with(|_| false), Path::Unanswered);
        assert_eq!(measure_with(|index| index == 0), Path::Unanswered);
        assert_eq!(measure_with(|index| index != 1), Path::Carries);
    }
}
