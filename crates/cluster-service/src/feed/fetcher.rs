//! [`Fetcher`]: asks members of this or an earlier version for the files that a keeper lacks.

use runtime::snapshot_files::Wanted;
use runtime::{Nanos, Now, Work};
use wire::cluster::feed::FeedSources;
use wire::cluster::files::{FileKind, FilePiece};

use super::earlier::EarlierSource;
use crate::container::active::CycleContext;
use crate::snapshot::piece_stream::PieceStream;

/// A member is no longer asked as one of an earlier version after this time without use.
const EARLIER_IDLE_TIME: Nanos = Nanos::from_secs(3);

/// What the consensus module has said about the members.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Sources {
    /// Any port of this machine.
    pub(crate) own_channel: String,
    pub(crate) ingress_stream_id: i32,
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
            ingress_stream_id: message.stream_id,
            endpoints: entries.flat_map(|it| Some((it.0.parse().ok()?, it.1.into()))).collect(),
        }
    }
}

/// Exists while files are lacking.
pub(super) struct Fetcher {
    pub(super) sources: Sources,
    pieces: PieceStream,
    last_correlation_id: Option<i64>,
    earlier: Option<EarlierSource>,
}

impl Fetcher {
    pub(super) fn new(sources: Sources) -> Self {
        let pieces = PieceStream::new(FileKind::Events);
        Self { sources, pieces, last_correlation_id: None, earlier: None }
    }

    pub(super) fn poll(&mut self, cycle: &mut CycleContext<'_>, now: Now) -> Work {
        if let Some(wanted) = cycle.files.keeper(now.mono).take_request() {
            self.ask_as_earlier(&wanted, cycle, now);
            self.pieces.ask(wanted, &self.sources.own_channel, cycle.handle);
        }
        let sent = usize::from(self.pieces.send(cycle));
        let keeper = cycle.files.keeper(now.mono);
        let received = self.pieces.receive(|piece| {
            self.earlier.take_if(|it| it.is_asked(piece.correlation_id));
            keeper.on_piece(piece, now.mono);
        });
        let work = Work::done(sent + received);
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
}
