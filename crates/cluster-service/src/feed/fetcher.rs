//! [`Fetcher`]: asks other members for the files that a keeper lacks.

use runtime::{Now, Work};
use wire::cluster::feed::FeedSources;
use wire::cluster::files::FileKind;

use crate::container::active::CycleContext;
use crate::snapshot::piece_stream::PieceStream;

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

/// Exists while files are lacking.
pub(super) struct Fetcher {
    pub(super) sources: Sources,
    pieces: PieceStream,
}

impl Fetcher {
    pub(super) fn new(sources: Sources) -> Self {
        Self { sources, pieces: PieceStream::new(FileKind::Events) }
    }

    pub(super) fn poll(&mut self, cycle: &mut CycleContext<'_>, now: Now) -> Work {
        if let Some(wanted) = cycle.files.keeper(now.mono).take_request() {
            self.pieces.ask(wanted, &self.sources.own_channel, cycle.handle);
        }
        let sent = usize::from(self.pieces.send(cycle));
        let keeper = cycle.files.keeper(now.mono);
        Work::done(sent + self.pieces.receive(|piece| keeper.on_piece(piece, now.mono)))
    }
}
