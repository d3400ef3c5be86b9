//! [`Search`]: one attempt to get a file. It reads the own copy, then asks one source after
//! another, until their bytes together give the whole file.

use std::io;
use std::sync::Arc;

use wire::cluster::files::{FilePiece, Listed, PieceStatus, Span};

use super::disk::{Disk, FILE_LENGTH_MAX, RETRY_INTERVAL, Stored, Task};
use super::download::{Answer, Download};
use super::events::{Content, mend};
use crate::Nanos;
use crate::sources::{Next, Pace};

pub(super) const PACE: Pace =
    Pace { repeat: RETRY_INTERVAL, silence_max: Nanos::from_secs(3), ..Pace::DEFAULT };

enum Step {
    Reading(Span, Task<Stored>),
    Asking,
    Mending(Span, Task<Content>),
}

pub(super) struct Search {
    pub(super) link: Span,
    step: Step,
    /// The sources that have not answered in this search.
    pub(super) silent: Vec<i32>,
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
    /// The sources in `silent` are left out.
    pub(super) fn new(
        link: Listed,
        download: &mut Download,
        silent: &[i32],
        disk: &mut Disk,
    ) -> Self {
        download.begin_round();
        silent.iter().for_each(|&id| download.sources.end_turn(id));
        Self {
            link: link.span,
            step: match link.count {
                1 => Step::Reading(link.span, disk.read(link.span)),
                _ => Step::Asking,
            },
            is_open: download.ids.as_ref().is_none_or(|it| it.iter().any(|id| silent.contains(id))),
            silent: Vec::new(),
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
    pub(super) fn poll(&mut self, download: &mut Download, disk: &mut Disk, now: Nanos) -> bool {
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
                    self.step = Step::Asking;
                }
            },
            &mut Step::Mending(span, ref task) => match task.poll() {
                Ok(None) => {}
                Ok(Some(content)) => {
                    (self.found, self.step) = (Some((span, content)), Step::Asking)
                }
                Err(_) => (self.is_open, self.step) = (true, Step::Asking),
            },
            Step::Asking => {}
        }
        if !matches!(self.step, Step::Asking) {
            return false;
        }
        if self.found.as_ref().is_some_and(|it| it.1.is_whole()) {
            return true;
        }
        let next = download.poll(|| Span::ending(self.link.last), now);
        if let Next::Silent(id) = next {
            self.silent.push(id);
            self.is_open = true;
        }
        next == Next::Exhausted
    }

    /// `accepts` says whether a file with this name would be a link.
    pub(super) fn on_piece(
        &mut self,
        (piece, now): (&FilePiece<'_>, Nanos),
        (download, disk): (&mut Download, &mut Disk),
        accepts: impl Fn(Span) -> bool,
    ) {
        if !matches!(self.step, Step::Asking) {
            return;
        }
        let has_bytes = matches!(piece.status, PieceStatus::Stored | PieceStatus::Unreadable);
        let is_valid = (0..=FILE_LENGTH_MAX as i64).contains(&piece.length)
            && piece.offset.saturating_add(piece.bytes.len() as i64) <= piece.length
            && (piece.length == 0 || !piece.bytes.is_empty());
        let span = Span::parse(piece.name).filter(|it| it.last == self.link.last && accepts(*it));
        let span = span.filter(|_| has_bytes && is_valid);
        let length = span.map(|_| piece.length as usize);
        let Some(answer) = download.on_piece(piece, length, now) else { return };
        let is_final = [PieceStatus::Stored, PieceStatus::Missing, PieceStatus::Expired];
        self.is_open |= !is_final.contains(&piece.status);
        self.answered += usize::from(is_final.contains(&piece.status));
        self.expired += usize::from(piece.status == PieceStatus::Expired);
        if let (Some(span), Answer::Bytes(bytes)) = (span, answer) {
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
