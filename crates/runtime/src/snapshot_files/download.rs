//! [`Download`]: requests one file at a time from other members, and joins its pieces.

use wire::cluster::files::FilePiece;

use crate::Nanos;
use crate::sources::{Next, Pace, Sources};

/// What the caller has to send as a `FileRequest`. It is repeated until a piece arrives.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Wanted {
    pub correlation_id: i64,
    pub source_id: i32,
    pub name: String,
}

/// The whole answer of one source.
pub(super) enum Answer {
    Refusal,
    Bytes(Vec<u8>),
}

pub(super) struct Download {
    /// `None` until the caller has named them.
    pub(super) ids: Option<Vec<i32>>,
    pub(super) sources: Sources<i32>,
    /// That of a request to the first of `ids`. The next ones belong to the sources after it.
    correlation_id: i64,
    /// What the source whose turn it is has sent so far.
    bytes: Vec<u8>,
    pub(super) request: Option<Wanted>,
}

impl Download {
    /// The correlation ids rise from `correlation_id`.
    pub(super) const fn new(pace: Pace, correlation_id: i64) -> Self {
        let sources = Sources::new(pace);
        Self { ids: None, sources, correlation_id, bytes: Vec::new(), request: None }
    }

    /// Names the sources, the best first. Returns whether they have changed, which begins a round.
    pub(super) fn set_ids(&mut self, ids: impl ExactSizeIterator<Item = i32> + Clone) -> bool {
        let is_same =
            |it: &Vec<i32>| it.len() == ids.len() && ids.clone().all(|id| it.contains(&id));
        let has_changed = !self.ids.as_ref().is_some_and(is_same);
        if has_changed {
            self.begin_round();
            self.ids = Some(ids.collect());
        }
        has_changed
    }

    pub(super) fn begin_round(&mut self) {
        self.sources.begin_round();
        self.take_bytes();
    }

    /// Pieces that are still on their way no longer count.
    fn take_bytes(&mut self) -> Vec<u8> {
        let count = self.ids.as_ref().map_or(0, Vec::len);
        self.correlation_id = self.correlation_id.wrapping_add(count as i64);
        std::mem::take(&mut self.bytes)
    }

    /// Sets `request` if one is due.
    pub(super) fn poll(&mut self, name: impl FnOnce() -> String, now: Nanos) -> Next<i32> {
        let ids = self.ids.as_deref().unwrap_or_default();
        let next = self.sources.poll(ids, now);
        match next {
            Next::Ask(source_id) => {
                let index = ids.iter().take_while(|&&id| id != source_id).count();
                let correlation_id = self.correlation_id.wrapping_add(index as i64);
                self.request = Some(Wanted { correlation_id, source_id, name: name() });
            }
            Next::Silent(_) => drop(self.take_bytes()),
            Next::Wait | Next::Exhausted => {}
        }
        next
    }

    /// `length` is the number of bytes to expect from the sender; `None` if the piece is of no use.
    pub(super) fn on_piece(
        &mut self,
        piece: &FilePiece<'_>,
        length: Option<usize>,
        now: Nanos,
    ) -> Option<Answer> {
        let index = usize::try_from(piece.correlation_id.wrapping_sub(self.correlation_id)).ok()?;
        let id = *self.ids.as_ref()?.get(index)?;
        let is_overtaken = !self.bytes.is_empty() && self.sources.current() != Some(id);
        if is_overtaken || self.sources.has_tried(id) || piece.offset != self.bytes.len() as i64 {
            return None;
        }
        let Some(length) = length else {
            self.sources.end_turn(id);
            if !self.bytes.is_empty() {
                self.take_bytes();
            }
            return Some(Answer::Refusal);
        };
        self.sources.on_data(id, now);
        self.bytes.reserve_exact(length.saturating_sub(self.bytes.len()));
        self.bytes.extend_from_slice(piece.bytes);
        (self.bytes.len() >= length).then(|| {
            self.sources.end_turn(id);
            Answer::Bytes(self.take_bytes())
        })
    }
}
