//! [`Fetch`]: gets the files that a shelf lacks from other members, one file at a time.

use std::collections::BTreeMap;

use wire::cluster::files::{FilePiece, PieceStatus, TableFile};

use crate::snapshot_files::download::{Answer, Download};
use crate::sources::{Next, Pace};
use crate::{Nanos, Now};

pub(super) struct Fetch {
    pub(super) download: Download,
    lacking: Vec<TableFile>,
    /// The number of rounds without success, and when the next may begin.
    failures: BTreeMap<TableFile, (u32, Nanos)>,
    round: Option<Round>,
}

struct Round {
    file: TableFile,
    /// What the sources have sent so far.
    copies: Vec<Vec<u8>>,
    step: Step,
}

enum Step {
    Ask,
    Received,
    Storing,
}

impl Fetch {
    pub(super) const fn new(now: Now) -> Self {
        // A source may still answer an earlier process. The ids of the feed are positive.
        let download = Download::new(Pace::DEFAULT, now.mono.0 | i64::MIN);
        Self { download, lacking: Vec::new(), failures: BTreeMap::new(), round: None }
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
        let is_due = |file: &&TableFile| self.failures.get(file).is_none_or(|it| now >= it.1);
        if self.round.is_none()
            && self.download.ids.is_some()
            && let Some(&file) = self.lacking.iter().find(is_due)
        {
            self.download.begin_round();
            self.round = Some(Round { file, copies: Vec::new(), step: Step::Ask });
        }
        let Some(Round { file, step: Step::Ask, .. }) = self.round else { return false };
        if self.download.poll(|| file.name(), now) != Next::Exhausted {
            return false;
        }
        let (rounds, due) = self.failures.entry(file).or_default();
        *rounds = rounds.saturating_add(1);
        (*due, self.round) = (now + Pace::DEFAULT.pause(*rounds), None);
        true
    }

    pub(super) fn on_piece(&mut self, piece: &FilePiece<'_>, now: Nanos) {
        let Some(Round { file, copies, step: step @ Step::Ask }) = &mut self.round else { return };
        let has_bytes = matches!(piece.status, PieceStatus::Stored | PieceStatus::Unreadable);
        let length = usize::try_from(piece.length).unwrap_or(0).min(file.length as usize);
        let answer = self.download.on_piece(piece, has_bytes.then_some(length), now);
        if let Some(Answer::Bytes(mut bytes)) = answer {
            bytes.resize(file.length as usize, 0);
            copies.push(bytes);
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

#[cfg(test)]
mod tests {
    use wire::time::EpochNanos;

    use super::*;
    use crate::snapshot_files::Wanted;

    const FILES: [TableFile; 2] =
        [TableFile { checksum: 1, length: 2 }, TableFile { checksum: 2, length: 2 }];

    fn fetch_from(sources: &[i32]) -> Fetch {
        let mut fetch = Fetch::new(Now { mono: Nanos(0), epoch: EpochNanos(0) });
        fetch.download.set_ids(sources.iter().copied());
        fetch.want(FILES.to_vec());
        fetch
    }

    fn requests(fetch: &mut Fetch, millis: std::ops::Range<i64>) -> Vec<Wanted> {
        let poll = |at| {
            fetch.poll(Nanos::from_millis(at));
            fetch.download.request.take()
        };
        millis.filter_map(poll).collect()
    }

    fn ids(requests: &[Wanted]) -> Vec<i32> {
        requests.iter().map(|it| it.source_id).collect()
    }

    fn answer(fetch: &mut Fetch, to: &Wanted, status: PieceStatus, offset: i64, bytes: &[u8]) {
        let correlation_id = to.correlation_id;
        let piece = FilePiece { correlation_id, length: 2, offset, status, name: b"", bytes };
        fetch.on_piece(&piece, Nanos(0));
    }

    #[test]
    fn members_that_are_down_do_not_hold_up_a_copy() {
        let mut fetch = fetch_from(&[1, 2, 3]);
        let asked = requests(&mut fetch, 0..1_000);
        assert_eq!(ids(&asked), [1, 2, 1, 3]);
        answer(&mut fetch, &asked[3], PieceStatus::Stored, 0, b"ab");
        assert_eq!(fetch.take_copies(), Some((FILES[0], vec![b"ab".to_vec()])));
        fetch.want(FILES[1..].to_vec());
        assert_eq!(ids(&requests(&mut fetch, 1_000..2_000)), [3; 4], "it may take its time now");
    }

    #[test]
    fn the_pieces_of_two_sources_are_not_mixed() {
        for (first, second) in [(0, 1), (1, 0)] {
            let mut fetch = fetch_from(&[1, 2]);
            let asked = requests(&mut fetch, 0..500);
            for (source, offset, bytes) in
                [(first, 0, b"a"), (second, 0, b"x"), (second, 1, b"y"), (first, 1, b"b")]
            {
                answer(&mut fetch, &asked[source], PieceStatus::Stored, offset, bytes);
            }
            assert_eq!(fetch.take_copies(), Some((FILES[0], vec![b"ab".to_vec()])));
        }
    }

    #[test]
    fn a_source_that_was_overtaken_keeps_its_turn() {
        let mut fetch = fetch_from(&[1, 2, 3]);
        let asked = requests(&mut fetch, 0..1_000);
        answer(&mut fetch, &asked[1], PieceStatus::Missing, 0, b"");
        answer(&mut fetch, &asked[3], PieceStatus::Stored, 0, b"xy");
        let (_, copies) = fetch.take_copies().unwrap();
        fetch.on_unfit(copies);
        let asked = requests(&mut fetch, 1_000..1_010);
        assert_eq!(ids(&asked), [1]);
        answer(&mut fetch, &asked[0], PieceStatus::Missing, 0, b"");
        assert!(fetch.poll(Nanos::from_secs(1)), "the round has failed");
    }
}
