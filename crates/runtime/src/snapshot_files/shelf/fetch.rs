//! [`Fetch`]: gets the files that a shelf lacks from other members. Each lane gets one at a time.

use std::collections::BTreeMap;

use wire::cluster::files::{FilePiece, PieceStatus, TableFile};

use crate::snapshot_files::Wanted;
use crate::snapshot_files::download::{Answer, Download};
use crate::sources::{Next, Pace};
use crate::{Nanos, Now};

pub(super) struct Fetch {
    lanes: Vec<Lane>,
    pub(super) lacking: Vec<TableFile>,
    /// The number of rounds without success, and when the next may begin.
    failures: BTreeMap<TableFile, (u32, Nanos)>,
}

struct Lane {
    download: Download,
    round: Option<Round>,
}

struct Round {
    file: TableFile,
    /// What the sources have sent so far.
    copies: Vec<Vec<u8>>,
    step: Step,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Ask,
    Received,
    Storing,
}

impl Fetch {
    pub(super) fn new(lane_count: usize, now: Now) -> Self {
        // A source may still answer an earlier process. The ids of the feed are positive.
        let first_id = |lane: usize| now.mono.0.wrapping_add((lane as i64) << 58) | i64::MIN;
        let lane = |it| Lane { download: Download::new(Pace::DEFAULT, first_id(it)), round: None };
        let lanes = (0..lane_count).map(lane).collect();
        Self { lanes, lacking: Vec::new(), failures: BTreeMap::new() }
    }

    /// Each lane begins with another one.
    pub(super) fn set_sources(&mut self, ids: &[i32]) {
        for (index, lane) in self.lanes.iter_mut().enumerate() {
            lane.download.set_ids((0..ids.len()).map(|it| ids[(index + it) % ids.len()]));
        }
    }

    pub(super) fn want(&mut self, lacking: Vec<TableFile>) {
        self.lanes.iter_mut().for_each(|it| _ = it.round.take_if(|it| !lacking.contains(&it.file)));
        self.failures = lacking.iter().filter_map(|it| self.failures.remove_entry(it)).collect();
        self.lacking = lacking;
    }

    pub(super) fn is_busy(&self) -> bool {
        self.lanes.iter().any(|it| it.round.is_some())
    }

    pub(super) fn has_failed(&self, file: &TableFile) -> bool {
        self.failures.get(file).is_some_and(|(rounds, _)| *rounds > 1)
    }

    /// Returns whether a round has ended without success.
    pub(super) fn poll(&mut self, now: Nanos) -> bool {
        let mut has_failed = false;
        for index in 0..self.lanes.len() {
            let is_due = |file: &&TableFile| {
                let mut rounds = self.lanes.iter().flat_map(|it| &it.round);
                self.failures.get(file).is_none_or(|it| now >= it.1)
                    && rounds.all(|it| it.file != **file)
            };
            let is_free =
                self.lanes[index].round.is_none() && self.lanes[index].download.ids.is_some();
            let next = is_free.then(|| self.lacking.iter().find(is_due).copied()).flatten();
            let Lane { download, round } = &mut self.lanes[index];
            if let Some(file) = next {
                download.begin_round();
                *round = Some(Round { file, copies: Vec::new(), step: Step::Ask });
            }
            let Some(Round { file, step: Step::Ask, .. }) = *round else { continue };
            if download.poll(|| file.name(), now) == Next::Exhausted {
                let (rounds, due) = self.failures.entry(file).or_default();
                *rounds = rounds.saturating_add(1);
                (*due, *round, has_failed) = (now + Pace::DEFAULT.pause(*rounds), None, true);
            }
        }
        has_failed
    }

    pub(super) fn take_request(&mut self, lane: usize) -> Option<Wanted> {
        self.lanes[lane].download.request.take()
    }

    /// A lane knows its own pieces by their correlation id.
    pub(super) fn on_piece(&mut self, piece: &FilePiece<'_>, now: Nanos) {
        let has_bytes = matches!(piece.status, PieceStatus::Stored | PieceStatus::Unreadable);
        for Lane { download, round } in &mut self.lanes {
            let Some(Round { file, copies, step: step @ Step::Ask }) = round else { continue };
            let length = usize::try_from(piece.length).unwrap_or(0).min(file.length as usize);
            let answer = download.on_piece(piece, has_bytes.then_some(length), now);
            if let Some(Answer::Bytes(mut bytes)) = answer {
                bytes.resize(file.length as usize, 0);
                copies.push(bytes);
                *step = Step::Received;
            }
        }
    }

    /// The copies to try, once another one has come. One file is stored at a time.
    pub(super) fn take_copies(&mut self) -> Option<(TableFile, Vec<Vec<u8>>)> {
        let round = self.round_at(Step::Received)?.as_mut()?;
        round.step = Step::Storing;
        Some((round.file, std::mem::take(&mut round.copies)))
    }

    /// They do not make the file, so the next source is asked.
    pub(super) fn on_unfit(&mut self, copies: Vec<Vec<u8>>) {
        if let Some(Some(round)) = self.round_at(Step::Storing) {
            (round.copies, round.step) = (copies, Step::Ask);
        }
    }

    /// They have made the file, or the disk has failed.
    pub(super) fn end(&mut self) {
        self.round_at(Step::Storing).map(Option::take);
    }

    fn round_at(&mut self, step: Step) -> Option<&mut Option<Round>> {
        let mut rounds = self.lanes.iter_mut().map(|it| &mut it.round);
        rounds.find(|it| it.as_ref().is_some_and(|it| it.step == step))
    }
}

#[cfg(test)]
mod tests {
    use wire::time::EpochNanos;

    use super::*;

    const FILES: [TableFile; 2] =
        [TableFile { checksum: 1, length: 2 }, TableFile { checksum: 2, length: 2 }];

    fn fetch_from(sources: &[i32]) -> Fetch {
        with_lanes(1, sources)
    }

    fn with_lanes(count: usize, sources: &[i32]) -> Fetch {
        let mut fetch = Fetch::new(count, Now { mono: Nanos(0), epoch: EpochNanos(0) });
        fetch.set_sources(sources);
        fetch.want(FILES.to_vec());
        fetch
    }

    fn requests(fetch: &mut Fetch, millis: std::ops::Range<i64>) -> Vec<Wanted> {
        let poll = |at| {
            fetch.poll(Nanos::from_millis(at));
            fetch.take_request(0)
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
    fn lanes_get_different_files_from_different_members() {
        let mut fetch = with_lanes(3, &[1, 2]);
        fetch.poll(Nanos(0));
        let asked = Vec::from_iter((0..3).filter_map(|lane| fetch.take_request(lane)));
        assert_eq!(ids(&asked), [1, 2]);
        answer(&mut fetch, &asked[1], PieceStatus::Stored, 0, b"xy");
        assert_eq!(fetch.take_copies(), Some((FILES[1], vec![b"xy".to_vec()])));
        assert_eq!(fetch.take_copies(), None);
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
