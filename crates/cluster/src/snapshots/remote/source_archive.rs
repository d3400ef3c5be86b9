//! How to reach the archive of the member from which a backup copies log and snapshots.

use archive_client::{Config as ArchiveConfig, Secret};
use wire::position::StreamId;
use wire::uri::{ChannelUri, Media, key};

use crate::options::channels::destination;
use crate::options::config::Settings;
use crate::options::members::ClusterMember;

/// Channels of requests to the archive of a member, and of the archive's responses.
pub(crate) struct SourceArchive {
    pub(crate) control_channel: String,
    pub(crate) control_stream_id: StreamId,
    /// Channel of the responses to the backup.
    response_channel: String,
    /// Channel on which the backup's archive receives copies of snapshots.
    pub(crate) replication_channel: String,
    /// Channel on which the member's archive responds to the backup's archive. If it is empty, the
    /// backup's archive chooses a response channel of its own.
    pub(crate) replication_response_channel: String,
    pub(crate) credentials: Vec<u8>,
}

impl SourceArchive {
    /// `host` is the address of the backup. `stream_id` is the control stream of the member's
    /// archive, and `secret` authenticates the backup there.
    pub(crate) fn new(
        member: &ClusterMember,
        host: &str,
        stream_id: StreamId,
        secret: &Secret,
    ) -> Self {
        let udp = ChannelUri::new(Media::Udp);
        let mut source = Self {
            control_channel: udp.clone().with(key::ENDPOINT, &member.archive).to_string(),
            control_stream_id: stream_id,
            response_channel: udp.clone().with(key::ENDPOINT, format_args!("{host}:0")).to_string(),
            replication_channel: String::new(),
            replication_response_channel: String::new(),
            credentials: secret.bytes().to_vec(),
        };
        source.replication_channel.clone_from(&source.response_channel);
        // With response channels (`control-mode=response`), the backup receives the responses and
        // the snapshots through one address of the member's archive, and needs no endpoint of its
        // own for them. The log still arrives at the backup's catchup endpoint.
        if let Some(address) = &member.archive_response {
            let channel = udp.with(key::CONTROL, address).with(key::CONTROL_MODE, "response");
            source.response_channel = channel.to_string();
            source.replication_channel.clone_from(&source.response_channel);
            source.replication_response_channel.clone_from(&source.response_channel);
        }
        source
    }

    /// Like `new`, for a cluster member that copies a snapshot from the archive of `member`. Uses
    /// the channels that `settings` has for replicating the log.
    pub(crate) fn for_peer(
        member: &ClusterMember,
        settings: &Settings,
        stream_id: StreamId,
        secret: &Secret,
    ) -> Self {
        let mut source = Self::new(member, "", stream_id, secret);
        source.control_channel = destination(&settings.leader_archive, &member.archive).to_string();
        if member.archive_response.is_none() {
            source.replication_channel = settings.replication.to_string();
            let endpoint = settings.replication.value(key::ENDPOINT).unwrap_or_default();
            source.response_channel = destination(&settings.replication, endpoint).to_string();
        }
        source
    }

    /// The options with which the backup connects to this archive. `own` are the options with which
    /// it connects to its own archive.
    pub(crate) fn client_config(&self, own: &ArchiveConfig) -> ArchiveConfig {
        ArchiveConfig {
            control_channel: self.control_channel.clone(),
            control_stream_id: self.control_stream_id.0,
            response_channel: self.response_channel.clone(),
            ..own.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::members;

    #[test]
    fn responses_use_an_endpoint_of_the_backup_or_a_response_channel() {
        // `a:5` and `b:5` are the endpoints of the archives. Only member 1 has a control address
        // for response channels: `b:6`.
        let text = "0,a:1,a:2,a:3,a:0,a:5|1,b:1,b:2,b:3,b:0,b:5,b:6";
        let members = members::parse(text).unwrap();
        let (archive, stream_id) = (ArchiveConfig::default(), StreamId(30));
        let plain = SourceArchive::new(&members[0], "c", stream_id, &archive.secret);
        assert_eq!(plain.control_channel, "aeron:udp?endpoint=a:5");
        assert_eq!(plain.client_config(&archive).response_channel, "aeron:udp?endpoint=c:0");
        assert_eq!(plain.replication_channel, "aeron:udp?endpoint=c:0");
        assert_eq!(plain.client_config(&archive).control_stream_id, 30);
        let response = SourceArchive::new(&members[1], "c", stream_id, &archive.secret);
        let channel = "aeron:udp?control=b:6|control-mode=response";
        assert_eq!(response.client_config(&archive).response_channel, channel);
        assert_eq!(response.replication_response_channel, channel);
    }
}
