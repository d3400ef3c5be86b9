//! [`Fetcher`]: asks other members for the files that a keeper lacks.

use runtime::snapshot_files::Keeper;
use runtime::{Now, Work};
use wire::cluster::files::FileKind;

use crate::link::cycle::Cycle;
use crate::link::piece_stream::PieceStream;
use crate::link::sources::Sources;

/// Exists while files are lacking.
pub(super) struct Fetcher {
    pub(super) sources: Sources,
    pieces: PieceStream,
}

impl Fetcher {
    pub(super) fn new(sources: Sources) -> Self {
        Self { sources, pieces: PieceStream::new(FileKind::Events, 0) }
    }

    pub(super) fn poll(&mut self, cycle: &mut Cycle<'_>, keeper: &mut Keeper, now: Now) -> Work {
        if let Some(wanted) = keeper.take_request() {
            self.pieces.ask(wanted, &self.sources.own_channel, cycle.handle);
        }
        let sent = usize::from(self.pieces.send(cycle));
        Work::done(sent + self.pieces.receive(|piece| keeper.on_piece(piece, now.mono)))
    }
}
