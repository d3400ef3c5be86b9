//! Sets up the channels with which members can answer a client behind NAT: the client's driver
//! greets each member from the socket of the answers (docs/internals/client-transport.md).

use client::Handle;
use wire::uri::{ChannelUri, key};

use crate::config::Config;

/// The configuration with a new number for greetings in both channels. It stays as it is unless the
/// client sends to the endpoints of members, and receives at an endpoint of its own.
pub(crate) fn with_greeting(config: &Config, handle: &Handle) -> Config {
    let mut config = config.clone();
    let is_plain =
        |uri: &ChannelUri| uri.is_udp() && !uri.has(key::CONTROL) && !uri.has(key::CONTROL_MODE);
    if let (Ok(ingress), Ok(egress)) =
        (ChannelUri::parse(&config.ingress_channel), ChannelUri::parse(&config.egress_channel))
        && config.greets
        && !config.ingress_endpoints.is_empty()
        && is_plain(&ingress)
        && is_plain(&egress)
    {
        let number = client::random_id(handle);
        config.ingress_channel = ingress.with(key::GREET, number).to_string();
        config.egress_channel = egress.with(key::GREET, number).to_string();
    }
    config
}

/// The channel on which members reach the subscription with this resolved channel.
pub(crate) fn response_channel(resolved: String) -> String {
    let Ok(mut uri) = ChannelUri::parse(&resolved) else { return resolved };
    // How a member stores its logs is its own decision.
    uri.remove(key::ELASTIC);
    if let Some(number) = uri.remove(key::GREET) {
        uri.set(key::REPLY_TO, number);
    }
    uri.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_reply_to_the_greeting_of_the_subscription() {
        let resolved = "aeron:udp?endpoint=h:7|elastic=true|greet=-5".to_string();
        assert_eq!(response_channel(resolved), "aeron:udp?endpoint=h:7|reply-to=-5");
        assert_eq!(response_channel("aeron:ipc".to_string()), "aeron:ipc");
    }
}
