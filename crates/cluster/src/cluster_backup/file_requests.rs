//! Asks members for the files of a snapshot, and receives their pieces.
//!
//! A request is appended to a `HeartbeatRequest`, which has the credentials. A member of Aeron
//! answers only that, and so shows that it gives no files.

use std::collections::BTreeMap;

use client::{ExclusivePublication, FragmentAssembler, Handle, ImageEvent, Resource, Subscription};
use wire::cluster::backup::HeartbeatRequest;
use wire::cluster::feed::encoded;
use wire::cluster::files::FileRequest;
use wire::position::StreamId;
use wire::uri::{ChannelUri, Media, key};

use super::Config;
use crate::members::ClusterMember;
use crate::options::channels::destination;
use crate::snapshots::remote::BackupError;

/// The stream on which a backup receives pieces, at its endpoint for the log.
pub(super) const PIECE_STREAM: StreamId = StreamId(2060);
/// Maximum number of fragments that one pass reads.
const FRAGMENT_LIMIT: usize = 256;

/// The streams are created with the first request.
#[derive(Default)]
pub(super) struct FileRequests {
    /// By the consensus endpoint of the member.
    publications: BTreeMap<String, Resource<ExclusivePublication>>,
    /// The last request of each service, with the id of its member, until it is sent.
    unsent: BTreeMap<i32, (i32, Vec<u8>)>,
    answers: Option<Resource<Subscription>>,
    assembler: FragmentAssembler,
}

/// The channel on which members answer.
pub(super) fn response_channel(config: &Config) -> String {
    ChannelUri::new(Media::Udp).with(key::ENDPOINT, &config.catchup_endpoint).to_string()
}

impl FileRequests {
    /// Replaces an earlier request of the same service, whose keeper has given up on that.
    pub(super) fn push(&mut self, request: &FileRequest<'_>, config: &Config, credentials: &[u8]) {
        let channel = ChannelUri::new(Media::Udp).with(key::ENDPOINT, &config.catchup_endpoint);
        let mut message = encoded(&HeartbeatRequest {
            correlation_id: request.correlation_id,
            response_stream_id: PIECE_STREAM.0,
            response_channel: channel.with(key::TERM_LENGTH, "64k").to_string().as_bytes(),
            encoded_credentials: credentials,
        });
        message.extend(encoded(request));
        self.unsent.insert(request.service_id, (request.source_id, message));
    }

    /// Sends what can be sent, and passes on the answers. Returns the number of fragments.
    pub(super) fn poll(
        &mut self,
        (config, members): (&Config, &[ClusterMember]),
        handle: &Handle,
        mut on_answer: impl FnMut(&[u8]),
    ) -> Result<usize, BackupError> {
        if self.answers.is_none() && !self.unsent.is_empty() {
            let channel = config.catchup_uri()?.to_string();
            self.answers =
                Some(Resource::Requested(handle.add_subscription(&channel, PIECE_STREAM)));
        }
        let Self { answers: Some(answers), publications, unsent, assembler } = self else {
            return Ok(0);
        };
        let Some(answers) = answers.poll()? else { return Ok(0) };
        publications.retain(|endpoint, _| members.iter().any(|it| it.consensus == *endpoint));
        let mut sent = Vec::new();
        for (service_id, (member_id, message)) in &*unsent {
            let Some(member) = members.iter().find(|it| it.id.0 == *member_id) else { continue };
            if !publications.contains_key(&member.consensus) {
                let channel = destination(&config.consensus_uri()?, &member.consensus).to_string();
                let stream_id = StreamId(config.consensus_stream_id);
                let pending = handle.add_exclusive_publication(&channel, stream_id);
                publications.insert(member.consensus.clone(), Resource::Requested(pending));
            }
            match publications.get_mut(&member.consensus).map(Resource::poll) {
                Some(Ok(Some(it))) => sent.extend(it.offer(message).is_ok().then_some(*service_id)),
                // The name of a lost machine may no longer resolve. The keeper asks the next one.
                Some(Err(_)) => {
                    publications.remove(&member.consensus);
                    sent.push(*service_id);
                }
                _ => {}
            }
        }
        unsent.retain(|service_id, _| !sent.contains(service_id));
        answers.poll_image_events(|event| {
            if let ImageEvent::Unavailable(image) = event {
                assembler.remove(image.session_id());
            }
        });
        Ok(answers.poll(FRAGMENT_LIMIT, |fragment| {
            assembler.on_fragment(fragment, |message| on_answer(message.payload()));
        }))
    }
}
