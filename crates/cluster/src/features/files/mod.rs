//! Passes on requests for the files of snapshots (docs/internals/feed.md), with or without a
//! leader. The files themselves go from container to container.
//!
//! ```text
//! container --> module --consensus stream--> module --> container
//!     ^------------------------pieces-----------------------+
//! ```

use client::{AddError, ExclusivePublication, OfferError, Resource};
use consensus::MemberId;
use runtime::{Halt, Nanos, Now, Work};
use wire::cluster::files::{FileRequest, request_stream};
use wire::message::Message as _;
use wire::uri::{ChannelUri, key};

use crate::features::{Feature, Member, Route};

const POLL_INTERVAL: Nanos = Nanos::from_millis(1);

#[derive(Debug, thiserror::Error)]
#[error("cannot pass requests for files to the services: {0}")]
struct NoStream(AddError);

/// The stream to the containers exists from the first request on. It is not that of the commands,
/// which a container does not read while it loads a snapshot.
#[derive(Default)]
pub(crate) struct FileRelay(Option<Resource<ExclusivePublication>>);

impl Feature for FileRelay {
    const MESSAGES: &[Route] = &[Route::of::<FileRequest<'_>>("member_id")];

    fn on_message(&mut self, member: &mut Member, bytes: &[u8], _: Now) {
        let Ok(request) = FileRequest::decode(bytes) else { return };
        let uri = ChannelUri::parse(&String::from_utf8_lossy(request.response_channel));
        let Some(uri) = uri.ok().filter(ChannelUri::is_udp) else { return };
        let channel =
            client::open_to(&member.handle, "member", &uri.without(key::PEER).to_string());
        let response_channel = channel.as_bytes();
        member.facts.file_requests.push(&FileRequest { response_channel, ..request });
    }

    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let (cluster_id, member_id) = (member.settings.cluster_id, member.settings.own.id.0);
        while let Some(bytes) = member.services.files.requests.0.pop_front() {
            let Ok(request) = FileRequest::decode(&bytes) else { continue };
            let request = FileRequest { cluster_id, member_id, ..request };
            member.peers.send_to(MemberId(request.source_id), |buffer| request.encode(buffer));
        }
        let waiting = &mut member.facts.file_requests.0;
        if waiting.is_empty() {
            return Ok(Work::NONE);
        }
        let stream = self.0.get_or_insert_with(|| {
            let stream_id = request_stream(member.config.channels.service_stream_id);
            let channel = "aeron:ipc?alias=file-requests|term-length=64k|elastic=true";
            Resource::Requested(member.handle.add_exclusive_publication(channel, stream_id))
        });
        match stream.poll() {
            Ok(None) => return Ok(Work::NONE.due(now.mono + POLL_INTERVAL)),
            Ok(Some(publication)) => {
                for request in waiting.iter() {
                    if matches!(publication.offer(request), Err(OfferError::AdminAction)) {
                        let _ = publication.offer(request);
                    }
                }
            }
            Err(error) => {
                member.errors.report(NoStream(error));
                self.0 = None;
            }
        }
        Ok(Work::done(waiting.drain(..).count()))
    }
}
