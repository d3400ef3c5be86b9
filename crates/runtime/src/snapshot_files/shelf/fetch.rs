//! [`Fetch`]: asks one member after another for the files that a shelf lacks, one file at a time.
//!
//! The member whose turn it is may be down, and the cluster may be waiting for this one. So if it
//! has given nothing so far and is late, those after it are asked too. The first to send goes on.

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
    /// Whether the first has sent bytes since it came first.
    is_first_proven: bool,
    lacking: Vec<TableFile>,
    /// The number of rounds without success, and when the next may begin.
    failures: BTreeMap<TableFile, (i64, Nanos)>,
    round: Option<Round>,
    /// That of the request to the first source. The next ones belong to the sources after it.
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
    Receive { bytes: Vec<u8>, request_count: usize, repeat_at: Nanos, deadline: Nanos },
    Received,
    Storing,
}

impl Fetch {
    pub(super) fn new(now: Now) -> Self {
        let (sources, lacking, failures, round, request) = Default::default();
        // A source may still answer an earlier process. The ids of the feed are positive.
        let correlation_id = now.mono.0 | i64::MIN;
        Self { sources, is_first_proven: false, lacking, failures, round, correlation_id, request }
    }

    pub(super) fn set_sources(&mut self, ids: &[i32]) {
        let is_same = |it: &Vec<i32>| it.len() == ids.len() && ids.iter().all(|id| it.contains(id));
        if !self.sources.as_ref().is_some_and(is_same) {
            (self.sources, self.is_first_proven) = (Some(ids.to_vec()), false);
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
                self.is_first_proven &= round.asked_count == 0;
                round.asked_count += 1;
                self.correlation_id += sources.len() as i64;
                let (bytes, deadline) = (Vec::new(), now + SILENCE_MAX);
                round.step = Step::Receive { bytes, request_count: 0, repeat_at: now, deadline };
            }
            Step::Receive { deadline, .. } if now >= *deadline => round.step = Step::Ask,
            Step::Receive { bytes, request_count, repeat_at, .. }
                if bytes.is_empty() && now >= *repeat_at =>
            {
                let unasked_count = sources.len().saturating_sub(round.asked_count);
                let is_for_other = !self.is_first_proven && *request_count % 2 == 1;
                let other = (*request_count / 2).checked_rem(unasked_count);
                let index = other.filter(|_| is_for_other).map_or(0, |it| 1 + it);
                (*request_count, *repeat_at) = (*request_count + 1, now + REPEAT_INTERVAL);
                let (correlation_id, name) =
                    (self.correlation_id + index as i64, round.file.name());
                self.request =
                    sources.get(index).map(|&source_id| Wanted { correlation_id, source_id, name });
            }
            Step::Receive { .. } | Step::Received | Step::Storing => {}
        }
        false
    }

    pub(super) fn on_piece(&mut self, piece: &FilePiece<'_>, now: Nanos) {
        let Some(Round { file, copies, step, .. }) = &mut self.round else { return };
        let Step::Receive { bytes, deadline, .. } = step else { return };
        let Some(sources) = &mut self.sources else { return };
        let has_bytes = matches!(piece.status, PieceStatus::Stored | PieceStatus::Unreadable);
        // Another source takes over only with a file's beginning. Its refusal counts in its turn.
        let end = if has_bytes && bytes.is_empty() { sources.len() } else { 1 };
        let index = usize::try_from(piece.correlation_id.wrapping_sub(self.correlation_id)).ok();
        let is_next = piece.offset == bytes.len() as i64;
        let Some(index) = index.filter(|&it| is_next && it < end.min(sources.len())) else {
            return;
        };
        if !has_bytes {
            *step = Step::Ask;
            return;
        }
        sources.swap(0, index);
        (self.correlation_id, self.is_first_proven) = (piece.correlation_id, true);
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

#[cfg(test)]
mod tests {
    use wire::time::EpochNanos;

    use super::*;

    const FILES: [TableFile; 2] =
        [TableFile { checksum: 1, length: 2 }, TableFile { checksum: 2, length: 2 }];

    fn fetch_from(sources: &[i32]) -> Fetch {
        let mut fetch = Fetch::new(Now { mono: Nanos(0), epoch: EpochNanos(0) });
        fetch.set_sources(sources);
        fetch.want(FILES.to_vec());
        fetch
    }

    fn requests(fetch: &mut Fetch, millis: std::ops::Range<i64>) -> Vec<Wanted> {
        let poll = |at| {
            fetch.poll(Nanos::from_millis(at));
            fetch.request.take()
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
        for source in [2, 1] {
            let asked = requests(&mut fetch, 1_000..1_010);
            assert_eq!(ids(&asked), [source]);
            answer(&mut fetch, &asked[0], PieceStatus::Missing, 0, b"");
        }
        assert!(fetch.poll(Nanos::from_secs(1)), "the round has failed");
    }
}
