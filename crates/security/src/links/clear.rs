//! Finds out which peers need clear text, without showing the others any payload.
//!
//! To a peer that may use clear text and has no session, setups and heartbeats go in clear text
//! beside the hello, with the flag [`PREFERS_SEALED`]. Only a driver without keys answers them.
//! Payload follows in clear text after that answer, so neither loss nor delay exposes it.

use std::net::SocketAddr;

use runtime::Nanos;
use runtime::identity::Audience;
use wire::frame::{self, DataHeader, FLAGS_OFFSET, Frame, FrameType, flags};
use wire::sealed::{Cause, PREFERS_SEALED};

use super::{Links, Path};

/// For this time after a failed handshake, frames lack the flag, so that the peer accepts them.
const FALLBACK_TIME: Nanos = Nanos::from_secs(2);

impl Links {
    #[cold]
    pub(super) fn path_without_session(
        &mut self,
        to: SocketAddr,
        first: &[u8],
        audience: Option<&Audience>,
        now: Nanos,
    ) -> Path<'static> {
        let Some(link) = self.links.get(&to) else { return Path::Closed };
        let allows_clear =
            self.policy.allows_clear(to) && audience.is_none_or(|it| it.includes(None));
        let has_failed = link
            .failure
            .is_some_and(|(cause, at)| cause != Cause::NoKey && now - at < FALLBACK_TIME);
        let mut probe = match frame::decode(first) {
            Ok(Frame::Data(data)) if allows_clear && link.is_clear => {
                // The peer may have restarted with keys, and joined the stream without a setup.
                if !data.is_heartbeat() {
                    self.initiate(to, None, now);
                }
                return Path::Clear;
            }
            Ok(Frame::Data(data)) => heartbeat_before(data.header),
            Ok(Frame::Setup(_)) => first.to_vec(),
            // Such frames may answer a stranger, who must not cause a key exchange.
            _ if allows_clear && !link.is_doubted => return Path::Clear,
            _ => first.to_vec(),
        };
        self.initiate(to, Some((&probe, audience)), now);
        if allows_clear {
            if is_from_publication(&probe) && !has_failed {
                probe[FLAGS_OFFSET] |= PREFERS_SEALED;
            }
            self.output.datagrams.push((to, probe));
        }
        Path::Closed
    }

    /// Returns whether to deliver a datagram in clear text.
    pub(super) fn on_clear(&mut self, source: SocketAddr, bytes: &[u8]) -> bool {
        let frame = frame::decode(bytes);
        let (is_probe, is_of_stream) = match frame {
            Ok(Frame::Data(data)) => (data.is_heartbeat(), true),
            Ok(Frame::Setup(_)) => (true, true),
            Ok(Frame::StatusMessage(status)) => (false, status.flags & flags::SEND_SETUP == 0),
            _ => (false, false),
        };
        if is_probe && bytes[FLAGS_OFFSET] & PREFERS_SEALED != 0 {
            return false;
        }
        if !self.policy.allows_clear(source) {
            // A driver that accepts clear text greets in it, until it learns that it must not.
            let is_greeting =
                matches!(frame, Ok(Frame::StatusMessage(it)) if it.group_tag.is_some());
            let cause = match is_greeting && !is_of_stream {
                true => Cause::UnknownSession,
                false => Cause::ClearText,
            };
            self.output.refuse(source, 0, cause, None);
            return false;
        }
        let is_exempt = self.policy.exempt.contains(&source.ip().to_canonical());
        self.output.unprotected += u64::from(is_of_stream && !is_exempt);
        if is_of_stream
            && let Some(address) = self.find(source, |address, _| address.port() == source.port())
            && let Some(link) = self.links.get_mut(&address)
            && (link.current.is_none() || link.is_doubted)
            && (address == source || matches!(frame, Ok(Frame::StatusMessage(_))))
        {
            (link.is_clear, link.is_doubted) = (true, false);
            if link.current.is_some() {
                link.close(&mut self.sessions);
            }
        }
        true
    }
}

fn is_from_publication(datagram: &[u8]) -> bool {
    matches!(frame::decode(datagram), Ok(Frame::Data(_) | Frame::Setup(_)))
}

/// A frame that tells of a stream, and has none of its payload.
fn heartbeat_before(data: DataHeader) -> Vec<u8> {
    let flags = if data.frame_length == 0 { data.flags } else { flags::UNFRAGMENTED };
    let frame_type = FrameType::DATA;
    DataHeader { frame_length: 0, flags, frame_type, reserved_value: 0, ..data }.to_bytes().to_vec()
}

pub(super) fn stream_of(datagram: &[u8]) -> i32 {
    match frame::decode(datagram) {
        Ok(Frame::Data(data)) => data.header.stream_id.0,
        Ok(Frame::Setup(setup)) => setup.stream_id.0,
        _ => 0,
    }
}
