//! [`Sources`]: the members from which a container may copy files.

use wire::cluster::feed::FeedSources;

/// What the consensus module has said about the members.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Sources {
    /// Any port of this machine.
    pub(crate) own_channel: String,
    /// The id and the ingress endpoint of each other member.
    pub(crate) endpoints: Vec<(i32, String)>,
}

impl Sources {
    pub(crate) fn new(message: &FeedSources<'_>) -> Self {
        let [own, others] = [message.own_endpoint, message.endpoints].map(String::from_utf8_lossy);
        let host = own.rsplit_once(':').map_or("", |(host, _)| host);
        let entries = others.split(',').filter_map(|it| it.split_once('='));
        Self {
            own_channel: format!("aeron:udp?endpoint={host}:0"),
            endpoints: entries.flat_map(|it| Some((it.0.parse().ok()?, it.1.into()))).collect(),
        }
    }
}
