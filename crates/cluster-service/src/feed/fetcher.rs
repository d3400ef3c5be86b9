//! [`Fetcher`]: sends the requests of a keeper to the consensus module, and receives the pieces.

use client::{FragmentAssembler, ImageEvent, Resource, Subscription};
use runtime::snapshot_files::Wanted;
use runtime::{Nanos, Now, Work};
use wire::cluster::feed::{FeedSources, encoded};
use wire::cluster::files::{FileKind, FilePiece, FileRequest};
use wire::message::Message as _;
use wire::position::StreamId;
use wire::uri::{ChannelUri, key};

use super::earlier::EarlierSource;
use crate::container::active::CycleContext;

/// The subscription has a port of its own, so any stream will do.
const PIECE_STREAM: StreamId = StreamId(1);
const FRAGMENT_LIMIT: usize = 64;
/// A member is no longer asked as one of an earlier version after this time without use.
const EARLIER_IDLE_TIME: Nanos = Nanos::from_secs(3);

/// What the consensus module has said about the members.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Sources {
    /// Any port of this machine.
    pub(super) own_channel: String,
    pub(super) ingress_stream_id: i32,
    /// The id and the ingress endpoint of each other member.
    pub(super) endpoints: Vec<(i32, String)>,
}

impl Sources {
    pub(super) fn new(message: &FeedSources<'_>) -> Self {
        let [own, others] = [message.own_endpoint, message.endpoints].map(String::from_utf8_lossy);
        let host = own.rsplit_once(':').map_or("", |(host, _)| host);
        let entries = others.split(',').filter_map(|it| it.split_once('='));
        Self {
            own_channel: format!("aeron:udp?endpoint={host}:0"),
            ingress_stream_id: message.stream_id,
            endpoints: entries.flat_map(|it| Some((it.0.parse().ok()?, it.1.into()))).collect(),
        }
    }
}

/// Exists while files are lacking.
pub(super) struct Fetcher {
    pub(super) sources: Sources,
    /// From the first request on.
    pieces: Option<Resource<Subscription>>,
    assembler: FragmentAssembler,
    /// Until the subscription has its port.
    unsent: Option<Wanted>,
    last_correlation_id: Option<i64>,
    earlier: Option<EarlierSource>,
}

impl Fetcher {
    pub(super) fn new(sources: Sources) -> Self {
        let (pieces, unsent, last_correlation_id, earlier) = Default::default();
        let assembler = FragmentAssembler::new();
        Self { sources, pieces, assembler, unsent, last_correlation_id, earlier }
    }

    pub(super) fn poll(&mut self, cycle: &mut CycleContext<'_>, now: Now) -> Work {
        if let Some(wanted) = cycle.files.keeper(now.mono).take_request() {
            self.ask_as_earlier(&wanted, cycle, now);
            self.pieces.get_or_insert_with(|| {
                let channel = format!("{}|elastic=true", self.sources.own_channel);
                let channel = cycle.handle.open_to("member", &channel);
                Resource::Requested(cycle.handle.add_subscription(&channel, PIECE_STREAM))
            });
            self.unsent = Some(wanted);
        }
        let work = self.exchange(cycle, now.mono);
        let keeper = cycle.files.keeper(now.mono);
        let earlier =
            self.earlier.as_mut().filter(|it| now.mono < it.last_used + EARLIER_IDLE_TIME);
        let on_piece = |piece: &FilePiece<'_>| keeper.on_piece(piece, now.mono);
        let copied = earlier.and_then(|it| it.poll(now, cycle.pending_errors, on_piece));
        self.earlier.take_if(|_| copied.is_none());
        work.and(copied.unwrap_or(Work::NONE))
    }

    /// A member that lets a request be repeated may be of an earlier version.
    fn ask_as_earlier(&mut self, wanted: &Wanted, cycle: &CycleContext<'_>, now: Now) {
        let id = Some(wanted.correlation_id);
        let is_repeated = std::mem::replace(&mut self.last_correlation_id, id) == id;
        self.earlier.take_if(|it| it.id != wanted.source_id);
        if is_repeated && self.earlier.is_none() {
            let source = (wanted.source_id, &self.sources);
            self.earlier = EarlierSource::connect(source, (cycle.config, cycle.handle), now);
        }
        self.earlier.iter_mut().for_each(|it| it.ask(wanted, now.mono));
    }

    fn exchange(&mut self, cycle: &mut CycleContext<'_>, now: Nanos) -> Work {
        let subscription = match self.pieces.as_mut().map(Resource::poll) {
            Some(Ok(Some(subscription))) => subscription,
            Some(Err(error)) => {
                cycle.pending_errors.push(format!("cannot receive files of the feed: {error}"));
                self.pieces = None;
                return Work::NONE;
            }
            Some(Ok(None)) | None => return Work::NONE,
        };
        let mut done = 0;
        if let Some(Wanted { correlation_id, source_id, name }) = &self.unsent
            && let Some(channel) = subscription.resolved_channel()
            && let Ok(uri) = ChannelUri::parse(&channel)
        {
            let response_channel = uri.without(key::PEER).without(key::ELASTIC).to_string();
            let request = FileRequest {
                correlation_id: *correlation_id,
                offset: 0,
                cluster_id: cycle.config.cluster_id,
                member_id: -1,
                source_id: *source_id,
                service_id: cycle.config.service_id,
                kind: FileKind::Events,
                response_stream_id: PIECE_STREAM.0,
                name: name.as_bytes(),
                response_channel: response_channel.as_bytes(),
            };
            if cycle.link.try_send(&encoded(&request), cycle.host.event.position) {
                (self.unsent, done) = (None, 1);
            }
        }
        let keeper = cycle.files.keeper(now);
        subscription.poll_image_events(|event| {
            if let ImageEvent::Unavailable(image) = event {
                self.assembler.remove(image.session_id());
            }
        });
        done += subscription.poll(FRAGMENT_LIMIT, |fragment| {
            self.assembler.on_fragment(fragment, |message| {
                if let Ok(piece) = FilePiece::decode(message.payload()) {
                    self.earlier.take_if(|it| it.is_asked(piece.correlation_id));
                    keeper.on_piece(&piece, now);
                }
            });
        });
        Work::done(done)
    }
}
