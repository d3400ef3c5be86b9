//! What [`Links`](crate::Links) report, and the messages for people.

use std::net::IpAddr;

use runtime::identity::Identity;
use wire::sealed::Cause;

/// Something to count or to log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A handshake is complete.
    Established,
    /// See [`Refusal`].
    Refused(Refusal),
}

/// A refusal by this driver or by its peer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub struct Refusal {
    pub cause: Cause,
    pub is_by_peer: bool,
    pub host: Option<IpAddr>,
    /// The key of the peer, if the authority has signed it.
    pub key: Option<Identity>,
    /// Only for [`Cause::Role`].
    pub stream_id: i32,
}

impl Refusal {
    /// This driver refuses a host.
    #[must_use]
    pub const fn of(host: IpAddr, cause: Cause) -> Self {
        Self { cause, is_by_peer: false, host: Some(host), key: None, stream_id: 0 }
    }

    /// Whether this also happens in a sound network, and heals by itself.
    #[must_use]
    pub const fn is_routine(&self) -> bool {
        matches!(self.cause, Cause::UnknownSession | Cause::Repeated | Cause::Overload)
    }

    /// The message for the error log. It has no port, so that repetitions share an entry.
    #[must_use]
    pub fn text(&self) -> String {
        let host = self.host.map_or_else(|| "a host".to_string(), |it| it.to_string());
        let peer = self.key.as_ref().map_or_else(|| host.clone(), |it| format!("{it} at {host}"));
        let (act, whose) = match self.is_by_peer {
            true => (format!("{peer} refuses this driver"), "this driver's"),
            false => (format!("refused {peer}"), "its"),
        };
        let cause = match self.cause {
            Cause::ClearText => format!(
                "{whose} datagrams are clear text, but encryption is required; set key_file or \
                 secret_file"
            ),
            Cause::NoKey if self.is_by_peer => "it has no key, or its encryption is off".into(),
            Cause::NoKey => "it requires encryption, but this driver's is off; set key_file".into(),
            Cause::ForeignKey => format!("{whose} key is of another authority, or another secret"),
            Cause::Expired => {
                format!("{whose} key has expired; check the clocks, or run `coracle keys renew`")
            }
            Cause::Revoked => format!("{whose} key is revoked"),
            Cause::Role => format!(
                "{whose} key has no role or name that may use stream {}; the channel's parameter \
                 peer lists these",
                self.stream_id
            ),
            _ => "a datagram was changed or truncated on its way".into(),
        };
        format!("encryption: {act}: {cause}")
    }
}
