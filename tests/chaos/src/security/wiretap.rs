//! Reads the packets on all links of the run's own network, and can send damaged copies of them.

use std::collections::VecDeque;
use std::io::Read as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use runtime::random::Rng;
use socket2::{Domain, Protocol, Socket, Type};
use wire::sealed;

use super::Outcome;

/// `ETH_P_ALL`, in the byte order of the network.
const ALL_PROTOCOLS: u16 = 3_u16.to_be();
/// `IPPROTO_RAW`: the sender writes the IP header.
const RAW_IP: i32 = 255;
/// Bytes of the IPv4 and UDP headers.
const HEADERS_LENGTH: usize = 28;
/// The time to live that marks a copy, so that it is not copied again.
const COPY_TTL: u8 = 7;

/// A packet counts on each link that it passes.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) packets: u64,
    bytes: usize,
    clear_datagrams: u64,
    pub(super) findings: u64,
}

pub(super) struct Wiretap {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Totals>,
}

/// The payload of a UDP packet over IPv4 that is not a later fragment.
fn datagram(packet: &[u8]) -> Option<&[u8]> {
    let (header, payload) = packet.split_at_checked(HEADERS_LENGTH)?;
    (header[0] == 0x45 && header[9] == 17 && header[6] & 0x1F == 0 && header[7] == 0)
        .then_some(payload)
}

impl Wiretap {
    /// Looks for these bytes.
    pub(super) fn listen(needles: Vec<Vec<u8>>) -> Outcome<Self> {
        Self::start(move |packet| {
            needles.iter().any(|it| memchr::memmem::find(packet, it).is_some())
        })
    }

    /// Sends a changed and a truncated copy of many datagrams, and later the original twice.
    pub(super) fn tamper() -> Outcome<Self> {
        let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(RAW_IP)))?;
        let send = move |mut packet: Vec<u8>| {
            let length = (packet.len() as u16 - 20).to_be_bytes();
            // Without a checksum, the receiving host passes on any damage.
            packet[24..28].copy_from_slice(&[length[0], length[1], 0, 0]);
            packet[8] = COPY_TTL;
            let to = SocketAddr::from(([packet[16], packet[17], packet[18], packet[19]], 0));
            let _ = socket.send_to(&packet, &to.into());
        };
        let (mut rng, mut late) = (Rng::new(1, "tamper"), VecDeque::new());
        Self::start(move |packet| {
            let length = datagram(packet).map_or(0, <[u8]>::len) as u64;
            if length > 0 && packet[8] != COPY_TTL && rng.chance(0.1) {
                let (at, mut changed) =
                    (HEADERS_LENGTH + rng.below(length) as usize, packet.to_vec());
                changed[at] ^= 1 << rng.below(8);
                [changed, packet[..at].to_vec()].into_iter().for_each(&send);
                late.extend([packet.to_vec(), packet.to_vec()]);
                late.drain(..late.len().saturating_sub(20)).for_each(&send);
            }
            false
        })
    }

    fn start(mut is_finding: impl FnMut(&[u8]) -> bool + Send + 'static) -> Outcome<Self> {
        let protocol = Protocol::from(i32::from(ALL_PROTOCOLS));
        let mut socket = Socket::new(Domain::PACKET, Type::DGRAM, Some(protocol))?;
        socket.set_read_timeout(Some(Duration::from_millis(50)))?;
        socket.set_recv_buffer_size(64 << 20)?;
        let stop = Arc::new(AtomicBool::new(false));
        let is_stopped = Arc::clone(&stop);
        let thread = thread::Builder::new().spawn(move || {
            let (mut totals, mut buffer) = (Totals::default(), vec![0; 1 << 17]);
            while !is_stopped.load(Ordering::Relaxed) {
                let Ok(length) = socket.read(&mut buffer) else { continue };
                let packet = &buffer[..length];
                (totals.packets, totals.bytes) = (totals.packets + 1, totals.bytes + length);
                totals.clear_datagrams +=
                    u64::from(datagram(packet).is_some_and(|it| !sealed::has_type(it)));
                totals.findings += u64::from(is_finding(packet));
            }
            totals
        })?;
        Ok(Self { stop, thread })
    }

    pub(super) fn finish(self) -> Outcome<Totals> {
        self.stop.store(true, Ordering::Relaxed);
        Ok(self.thread.join().map_err(|_| "the capture has panicked")?)
    }
}
