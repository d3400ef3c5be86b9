//! [`Fetch`]: asks one member after another for the files that a shelf lacks, one file at a time.

use std::collections::BTreeMap;

use wire::cluster::files::{FilePiece, PieceStatus, TableFile};

use crate::snapshot_files::Wanted;
use crate::{Nanos, Now};

const REPEAT_INTERVAL: Nanos = Nanos::from_millis(250);
/// The next member is asked after this time without a piece.
const SILENCE_MAX: Nanos = Nanos::from_secs(2);
/// The pause after the first round without success. It grows with each further one.
const FIRST_PAUSE: Nanos = Nanos::from_millis(500);
const PAUSE_MAX: Nanos = Nanos::from_secs(5);

pub(super) struct Fetch {
    /// The one to ask is first. `None` until they are known.
    sources: Option<Vec<i32>>,
    lacking: Vec<TableFile>,
    /// The number of rounds without success, and when the next may begin.
    failures: BTreeMap<TableFile, (i64, Nanos)>,
    round: Option<Round>,
    correlation_id: i64,
    pub(super) request: Option<Wanted>,
}

struct Round {
    file: TableFile,
    asked_count: usize,
    /// What the sources have sent so far.
    copies: Vec<Vec<u8>>,
    step: Step,
}

enum Step {
    Ask,
    Receive { bytes: Vec<u8>, repeat_at: Nanos, deadline: Nanos },
    Received,
    Storing,
}

impl Fetch {
    pub(super) fn new(now: Now) -> Self {
        let (sources, lacking, failures, round, request) = Default::default();
        // A source may still answer an earlier process. The ids of the feed are positive.
        let correlation_id = now.mono.0 | i64::MIN;
        Self { sources, lacking, failures, round, correlation_id, request }
    }

    pub(super) fn set_sources(&mut self, ids: &[i32]) {
        let is_same = |it: &Vec<i32>| it.len() == ids.len() && ids.iter().all(|id| it.contains(id));
        if !self.sources.as_ref().is_some_and(is_same) {
            self.sources = Some(ids.to_vec());
        }
    }

    pub(super) fn want(&mut self, lacking: Vec<TableFile>) {
        self.round.take_if(|it| !lacking.contains(&it.file));
        self.failures = lacking.iter().filter_map(|it| self.failures.remove_entry(it)).collect();
        self.lacking = lacking;
    }

    pub(super) const fn lacking_count(&self) -> usize {
        self.lacking.len()
    }

    pub(super) const fn is_busy(&self) -> bool {
        self.round.is_some()
    }

    pub(super) fn has_failed(&self, file: &TableFile) -> bool {
        self.failures.get(file).is_some_and(|(rounds, _)| *rounds > 1)
    }

    /// Returns whether a round has ended without success.
    pub(super) fn poll(&mut self, now: Nanos) -> bool {
        let Some(sources) = &mut self.sources else { return false };
        let is_due = |file: &&TableFile| self.failures.get(file).is_none_or(|it| now >= it.1);
        if self.round.is_none()
            && let Some(&file) = self.lacking.iter().find(is_due)
        {
            self.round = Some(Round { file, asked_count: 0, copies: Vec::new(), step: Step::Ask });
        }
        let Some(round) = &mut self.round else { return false };
        match &mut round.step {
            Step::Ask if round.asked_count >= sources.len() => {
                let (rounds, due) = self.failures.entry(round.file).or_default();
                *rounds += 1;
                *due = now + Nanos(FIRST_PAUSE.0 * *rounds).min(PAUSE_MAX);
                self.round = None;
                return true;
            }
            Step::Ask => {
                sources.rotate_left(round.asked_count.min(1));
                round.asked_count += 1;
                self.correlation_id += 1;
                let deadline = now + SILENCE_MAX;
                round.step = Step::Receive { bytes: Vec::new(), repeat_at: now, deadline };
            }
            Step::Receive { deadline, .. } if now >= *deadline => round.step = Step::Ask,
            Step::Receive { bytes, repeat_at, .. } if bytes.is_empty() && now >= *repeat_at => {
                *repeat_at = now + REPEAT_INTERVAL;
                let (correlation_id, name) = (self.correlation_id, round.file.name());
                self.request =
                    sources.first().map(|&source_id| Wanted { correlation_id, source_id, name });
            }
            Step::Receive { .. } | Step::Received | Step::Storing => {}
        }
        false
    }

    pub(super) fn on_piece(&mut self, piece: &FilePiece<'_>, now: Nanos) {
        let Some(Round { file, copies, step, .. }) = &mut self.round else { return };
        let Step::Receive { bytes, deadline, .. } = step else { return };
        if piece.correlation_id != self.correlation_id || piece.offset != bytes.len() as i64 {
            return;
        } else if !matches!(piece.status, PieceStatus::Stored | PieceStatus::Unreadable) {
            *step = Step::Ask;
            return;
        }
        let length = file.length as usize;
        bytes.reserve_exact(length - bytes.len());
        bytes.extend_from_slice(piece.bytes);
        *deadline = now + SILENCE_MAX;
        if bytes.len() as i64 >= piece.length.min(length as i64) {
            bytes.resize(length, 0);
            copies.push(std::mem::take(bytes));
            *step = Step::Received;
        }
    }

    /// The copies to try, once another one has come.
    pub(super) fn take_copies(&mut self) -> Option<(TableFile, Vec<Vec<u8>>)> {
        let round = self.round.as_mut().filter(|it| matches!(it.step, Step::Received))?;
        round.step = Step::Storing;
        Some((round.file, std::mem::take(&mut round.copies)))
    }

    /// They do not make the file, so the next source is asked.
    pub(super) fn on_unfit(&mut self, copies: Vec<Vec<u8>>) {
        if let Some(round) = self.round.as_mut().filter(|it| matches!(it.step, Step::Storing)) {
            (round.copies, round.step) = (copies, Step::Ask);
        }
    }

    /// They have made the file, or the disk has failed.
    pub(super) fn end(&mut self) {
        self.round.take_if(|it| matches!(it.step, Step::Storing));
    }
}
