//! [`PieceStream`]: sends requests for files to the consensus module, and receives the pieces.

use client::{FragmentAssembler, Handle, ImageEvent, Resource, Subscription};
use runtime::snapshot_files::Wanted;
use wire::cluster::feed::encoded;
use wire::cluster::files::{FileKind, FilePiece, FileRequest};
use wire::message::Message as _;
use wire::position::StreamId;
use wire::uri::{ChannelUri, key};

use crate::link::cycle::Cycle;

const FIRST_STREAM: i32 = 1;
const KINDS_MAX: i32 = 16;
const FRAGMENT_LIMIT: usize = 128;

pub(crate) struct PieceStream {
    kind: FileKind,
    /// Tells apart the streams for files that come at the same time.
    lane: i32,
    /// From the first request on.
    pieces: Option<Resource<Subscription>>,
    assembler: FragmentAssembler,
    /// Until the subscription has its port.
    unsent: Option<Wanted>,
}

impl PieceStream {
    pub(crate) fn new(kind: FileKind, lane: i32) -> Self {
        Self { kind, lane, pieces: None, assembler: FragmentAssembler::new(), unsent: None }
    }

    /// Subscriptions to any port may get the same one, and a source tells askers by their stream.
    fn stream_id(&self) -> StreamId {
        StreamId(FIRST_STREAM + self.kind.code() + self.lane * KINDS_MAX)
    }

    /// `own_channel` names any port of this machine.
    pub(crate) fn ask(&mut self, wanted: Wanted, own_channel: &str, handle: &Handle) {
        let stream_id = self.stream_id();
        self.pieces.get_or_insert_with(|| {
            let channel = client::open_to(handle, "member", &format!("{own_channel}|elastic=true"));
            Resource::Requested(handle.add_subscription(&channel, stream_id))
        });
        self.unsent = Some(wanted);
    }

    /// Returns whether a request was sent.
    pub(crate) fn send(&mut self, cycle: &mut Cycle<'_>) -> bool {
        let response_stream_id = self.stream_id().0;
        let subscription = match self.pieces.as_mut().map(Resource::poll) {
            Some(Ok(Some(subscription))) => subscription,
            Some(Err(error)) => {
                cycle.pending_errors.push(format!("cannot receive files of a snapshot: {error}"));
                self.pieces = None;
                return false;
            }
            Some(Ok(None)) | None => return false,
        };
        let Some(Wanted { correlation_id, source_id, name }) = &self.unsent else { return false };
        let Some(Ok(uri)) = subscription.resolved_channel().map(|it| ChannelUri::parse(&it)) else {
            return false;
        };
        let response_channel = uri.without(key::PEER).without(key::ELASTIC).to_string();
        let request = FileRequest {
            correlation_id: *correlation_id,
            offset: 0,
            cluster_id: cycle.config.cluster_id,
            member_id: -1,
            source_id: *source_id,
            service_id: cycle.config.service_id,
            kind: self.kind,
            response_stream_id,
            name: name.as_bytes(),
            response_channel: response_channel.as_bytes(),
        };
        let is_sent = cycle.link.try_send(&encoded(&request), cycle.host.event.position);
        self.unsent.take_if(|_| is_sent).is_some()
    }

    /// Returns the number of fragments.
    pub(crate) fn receive(&mut self, mut on_piece: impl FnMut(&FilePiece<'_>)) -> usize {
        let Some(Resource::Created(subscription)) = &mut self.pieces else { return 0 };
        subscription.poll_image_events(|event| {
            if let ImageEvent::Unavailable(image) = event {
                self.assembler.remove(image.session_id());
            }
        });
        subscription.poll(FRAGMENT_LIMIT, |fragment| {
            self.assembler.on_fragment(fragment, |message| {
                FilePiece::decode(message.payload()).iter().for_each(&mut on_piece);
            });
        })
    }
}
