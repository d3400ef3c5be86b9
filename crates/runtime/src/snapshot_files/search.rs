//! [`Search`]: one attempt to get a file. It reads the own copy, then asks one source after
//! another, until their bytes together give the whole file.

use std::io;
use std::sync::Arc;

use wire::cluster::feed::Mark;
use wire::cluster::files::{FilePiece, Listed, PieceStatus, Span};

use super::disk::{Disk, FILE_LENGTH_MAX, RETRY_INTERVAL, Stored, Task};
use super::events::{Content, mend};
use crate::Nanos;

/// The next source is asked if no piece has arrived for this long.
const ANSWER_TIMEOUT: Nanos = Nanos::from_secs(3);

/// What the caller has to send as a `FileRequest`. It is repeated until a piece arrives.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Wanted {
    pub correlation_id: i64,
    pub source_id: i32,
    pub name: String,
}

/// Where files are asked for.
#[derive(Default)]
pub(super) struct Sources {
    /// The one that has last sent a file comes last. `None` until the caller has named them.
    pub(super) ids: Option<Vec<i32>>,
    /// Those that have not answered, and are left out until the caller clears this.
    pub(super) silent: Vec<i32>,
    pub(super) last_correlation_id: i64,
    pub(super) request: Option<Wanted>,
}

enum Step {
    Reading(Span, Task<Stored>),
    Asking(Asking),
    Mending(Span, Task<Content>),
    Next,
}

struct Asking {
    source_id: i32,
    correlation_id: i64,
    bytes: Vec<u8>,
    repeat_at: Nanos,
    deadline: Nanos,
}

pub(super) struct Search {
    pub(super) link: Span,
    step: Step,
    unasked: Vec<i32>,
    /// The copies of one file, the own one first.
    copies: Vec<Arc<Vec<u8>>>,
    own: Option<Arc<Vec<u8>>>,
    /// The best that they give.
    pub(super) found: Option<(Span, Content)>,
    /// Whether the own file exists, but could not be read in full.
    pub(super) is_unreadable: bool,
    /// Whether a source has not answered, or could not tell.
    pub(super) is_open: bool,
    /// How many sources have answered, and how many of them that the file has expired.
    pub(super) answered: usize,
    pub(super) expired: usize,
}

impl Search {
    pub(super) fn new(link: Listed, sources: &Sources, disk: &mut Disk) -> Self {
        let all = sources.ids.as_deref().unwrap_or_default();
        let unasked: Vec<_> =
            all.iter().copied().filter(|it| !sources.silent.contains(it)).collect();
        let is_one_file = link.count == 1;
        Self {
            link: link.span,
            step: if is_one_file {
                Step::Reading(link.span, disk.read(link.span))
            } else {
                Step::Next
            },
            is_open: sources.ids.is_none() || unasked.len() < all.len(),
            unasked,
            copies: Vec::new(),
            own: None,
            found: None,
            is_unreadable: false,
            answered: 0,
            expired: 0,
        }
    }

    /// Whether `content` has to be written. Bytes that could not be read may still be right, so
    /// only a whole file replaces them.
    pub(super) fn is_better(&self, content: &Content) -> bool {
        match self.is_unreadable {
            true => content.is_whole(),
            false => self.own.as_ref().is_none_or(|own| own[..] != *content.bytes()),
        }
    }

    /// Returns true once the search is over.
    pub(super) fn poll(&mut self, sources: &mut Sources, disk: &mut Disk, now: Nanos) -> bool {
        match &mut self.step {
            &mut Step::Reading(span, ref task) => match task.poll() {
                Ok(None) => {}
                Ok(Some(Stored { bytes, error })) => {
                    self.is_unreadable = error.is_some();
                    self.add_copy(span, bytes, disk);
                    self.own = self.copies.first().cloned();
                }
                Err(error) => {
                    self.is_unreadable = error.kind() != io::ErrorKind::NotFound;
                    self.step = Step::Next;
                }
            },
            &mut Step::Mending(span, ref task) => match task.poll() {
                Ok(None) => {}
                Ok(Some(content)) => (self.found, self.step) = (Some((span, content)), Step::Next),
                Err(_) => (self.is_open, self.step) = (true, Step::Next),
            },
            Step::Asking(asking) if now >= asking.deadline => {
                sources.silent.push(asking.source_id);
                (self.is_open, self.step) = (true, Step::Next);
            }
            Step::Asking(asking) => asking.repeat(self.link.last, sources, now),
            Step::Next => {}
        }
        if !matches!(self.step, Step::Next) {
            return false;
        }
        let is_whole = self.found.as_ref().is_some_and(|it| it.1.is_whole());
        let Some(source_id) = self.unasked.pop().filter(|_| !is_whole) else { return true };
        sources.last_correlation_id = sources.last_correlation_id.wrapping_add(1);
        let (correlation_id, deadline) = (sources.last_correlation_id, now + ANSWER_TIMEOUT);
        let mut asking =
            Asking { source_id, correlation_id, bytes: Vec::new(), repeat_at: now, deadline };
        asking.repeat(self.link.last, sources, now);
        self.step = Step::Asking(asking);
        false
    }

    /// `accepts` says whether a file with this name would be a link.
    pub(super) fn on_piece(
        &mut self,
        (piece, now): (&FilePiece<'_>, Nanos),
        (sources, disk): (&mut Sources, &mut Disk),
        accepts: impl Fn(Span) -> bool,
    ) {
        let Step::Asking(asking) = &mut self.step else { return };
        if piece.correlation_id != asking.correlation_id
            || piece.offset != asking.bytes.len() as i64
        {
            return;
        }
        let has_bytes = matches!(piece.status, PieceStatus::Stored | PieceStatus::Unreadable);
        let is_valid = (0..=FILE_LENGTH_MAX as i64).contains(&piece.length)
            && piece.offset + piece.bytes.len() as i64 <= piece.length
            && (piece.length == 0 || !piece.bytes.is_empty());
        let span = Span::parse(piece.name).filter(|it| it.last == self.link.last && accepts(*it));
        let span = span.filter(|_| has_bytes && is_valid);
        if span.is_some() {
            asking.bytes.extend_from_slice(piece.bytes);
            (asking.repeat_at, asking.deadline) = (Nanos::MAX, now + ANSWER_TIMEOUT);
            if (asking.bytes.len() as i64) < piece.length {
                return;
            }
        }
        let (source_id, bytes) = (asking.source_id, std::mem::take(&mut asking.bytes));
        let is_final = [PieceStatus::Stored, PieceStatus::Missing, PieceStatus::Expired];
        self.is_open |= !is_final.contains(&piece.status);
        self.answered += usize::from(is_final.contains(&piece.status));
        self.expired += usize::from(piece.status == PieceStatus::Expired);
        self.step = Step::Next;
        if let Some(span) = span {
            sources.ids.iter_mut().for_each(|ids| ids.sort_by_key(|id| *id == source_id));
            self.add_copy(span, bytes, disk);
        }
    }

    fn add_copy(&mut self, span: Span, bytes: Vec<u8>, disk: &mut Disk) {
        if self.found.as_ref().is_some_and(|it| it.0 != span) {
            self.copies.clear();
        }
        self.copies.push(Arc::new(bytes));
        let copies = self.copies.clone();
        let task = disk
            .run(move |_, _| Ok(mend(span, &copies.iter().map(|it| &it[..]).collect::<Vec<_>>())));
        self.step = Step::Mending(span, task);
    }
}

impl Asking {
    fn repeat(&mut self, last: Mark, sources: &mut Sources, now: Nanos) {
        if now >= self.repeat_at {
            self.repeat_at = now + RETRY_INTERVAL;
            let (correlation_id, source_id) = (self.correlation_id, self.source_id);
            sources.request = Some(Wanted { correlation_id, source_id, name: Span::ending(last) });
        }
    }
}
