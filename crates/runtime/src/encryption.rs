//! The modes of encryption, and the rule that clear text beyond loopback must be asked for
//! (docs/operating/security.md). This module does not know the parts whose options it checks.

use std::net::IpAddr;

use wire::uri::{ChannelUri, key};

use crate::config::Setting;
use crate::network::Network;

/// Whether a driver encrypts its datagrams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encryption {
    /// Everything is clear text.
    Off,
    /// Encrypts for each peer that can, and uses clear text with the others. That stops those who
    /// only listen, but not those who pose as a peer without keys.
    Accept,
    /// Neither sends nor accepts clear text.
    Require,
}

impl Setting for Encryption {
    fn parse(text: &str) -> Result<Self, String> {
        let mut all = [Self::Off, Self::Accept, Self::Require].into_iter();
        let mode = all.find(|mode| mode.show().eq_ignore_ascii_case(text));
        mode.ok_or_else(|| "expected off, accept or require".to_string())
    }

    fn show(&self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// A refused start: other hosts could use a part in clear text, and no option allows that.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{property} has {address}, which is not on loopback, and without keys anyone who reaches it \
     can read and delete the log. Make keys with `coracle keys init` and `coracle keys issue`, and \
     give the driver its key_file (coracle.key.file). To run in clear text, as beside Aeron, set \
     encryption = \"off\" (coracle.encryption.mode=off){}",
    if *.has_secret { SECRET_ADVICE } else { "" }
)]
pub struct Exposed {
    /// The option that has the address.
    pub property: &'static str,
    /// As the option spells it.
    pub address: String,
    /// Whether there is a secret, with which clear text would still be accepted.
    pub has_secret: bool,
}

const SECRET_ADVICE: &str = ". To go on with the secret, set encryption = \"require\", or \
                             \"accept\" while some peers need clear text";

/// Checks options whose values are addresses or channels. Blocks while it resolves names.
///
/// # Errors
/// The first address that is not on loopback. That includes wildcards, multicast groups, and names
/// that have any other address, or none.
pub fn check_loopback(
    options: impl IntoIterator<Item = (&'static str, String)>,
    network: &dyn Network,
) -> Result<(), Exposed> {
    for (property, value) in options {
        let channel = ChannelUri::parse(&value).ok();
        let keys = [key::ENDPOINT, key::CONTROL, key::INTERFACE, key::RESPONSE_ENDPOINT];
        let mut addresses = match &channel {
            Some(channel) => keys.iter().filter_map(|key| channel.value(key)).collect(),
            // The part itself refuses an invalid channel.
            None if value.starts_with("aeron:") => Vec::new(),
            None => value.split(',').map(str::trim).collect(),
        };
        addresses.retain(|it| !it.is_empty() && !is_loopback(it));
        let resolves_to_loopback = |address: &str| {
            let all = network.addresses_of(host_of(address));
            !all.is_empty() && all.iter().all(|it| it.to_canonical().is_loopback())
        };
        if let Some(address) = addresses.into_iter().find(|it| !resolves_to_loopback(it)) {
            return Err(Exposed { property, address: address.to_string(), has_secret: false });
        }
    }
    Ok(())
}

/// Whether an endpoint or an interface is on loopback, as far as that is known without a lookup.
#[must_use]
pub fn is_loopback(address: &str) -> bool {
    let host = host_of(address);
    host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|it: IpAddr| it.to_canonical().is_loopback())
}

/// The name or the IP address in an endpoint or an interface, without port, scope and prefix.
#[must_use]
pub fn host_of(address: &str) -> &str {
    let host = match address.strip_prefix('[') {
        Some(rest) => rest.split([']', '%']).next(),
        None => address.split([':', '/']).next(),
    };
    host.unwrap_or_default()
}
