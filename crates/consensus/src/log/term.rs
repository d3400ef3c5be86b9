//! The table of leadership terms: where in the log each one begins.
//!
//! Its records are the TERM entries of recording.log. The table may omit the records of empty
//! terms. A term without a record counts as empty: it begins where the next recorded term does.
//! This also applies to a term whose record is missing after a torn write of several records (rule
//! P2 in docs/internals/election.md). For the rules of Raft, the record of a term counts as the
//! first log entry of that term, with a length of zero.

use alloc::vec::Vec;

use wire::position::Position;

use crate::id::LeadershipTermId;

/// One TERM entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TermRecord {
    /// The term.
    pub term: LeadershipTermId,
    /// Where the term begins: the append position of the leader when it won the election.
    pub base: Position,
}

/// A record that contradicts those in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Incoherent {
    /// The newest record of the table.
    pub last: TermRecord,
    /// The record that cannot follow it.
    pub refused: TermRecord,
}

/// TERM records in ascending order of term; bases never fall.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TermTable {
    records: Vec<TermRecord>,
}

impl TermTable {
    /// Builds the table from the records of a file. The records may be in any order. With `repair`,
    /// drops records whose base lies beyond the end of the recording, and all later ones (rule P3
    /// in docs/internals/election.md). Only tests load a table without `repair`.
    ///
    /// Returns the table and the lowest dropped term. The records of that term and of all later
    /// terms must be removed from the file too.
    ///
    /// # Errors
    /// Two records contradict each other: one term with two bases, or a base below that of an older
    /// term. `load` does not choose between the two: if it kept the wrong record, this member might
    /// claim a log that it never had.
    pub fn load(
        records: &[TermRecord],
        recording_end: Position,
        repair: bool,
    ) -> Result<(Self, Option<LeadershipTermId>), Incoherent> {
        let mut sorted = records.to_vec();
        sorted.sort_by_key(|record| (record.term, record.base));
        let mut table = Self::default();
        let mut dropped = None;
        for record in sorted {
            let is_beyond_end = repair && record.base > recording_end;
            if is_beyond_end || dropped.is_some() {
                dropped = dropped.or(Some(record.term));
            } else {
                table.record(record)?;
            }
        }
        Ok((table, dropped))
    }

    /// The newest recorded term, which Aeron calls `logLeadershipTermId`.
    /// [`LeadershipTermId::NONE`] if there is no record.
    #[must_use]
    pub fn last(&self) -> LeadershipTermId {
        self.records.last().map_or(LeadershipTermId::NONE, |record| record.term)
    }

    /// Where `term` begins, or `None` if it is newer than every record.
    #[must_use]
    pub fn base_of(&self, term: LeadershipTermId) -> Option<Position> {
        let index = self.records.partition_point(|record| record.term < term);
        self.records.get(index).map(|record| record.base)
    }

    /// Where `term` ends, which is where the next term begins; `None` for the newest term and later
    /// ones.
    #[must_use]
    pub fn end_of(&self, term: LeadershipTermId) -> Option<Position> {
        self.base_of(LeadershipTermId(term.0.saturating_add(1)))
    }

    /// All records, ascending.
    #[must_use]
    pub fn records(&self) -> &[TermRecord] {
        &self.records
    }

    /// Adds the record of a newer term. Returns false, and changes nothing, if `record` equals the
    /// newest record of the table.
    pub(crate) fn record(&mut self, record: TermRecord) -> Result<bool, Incoherent> {
        let Some(&last) = self.records.last() else {
            self.records.push(record);
            return Ok(true);
        };
        if last == record {
            return Ok(false);
        }
        if record.term <= last.term || record.base < last.base {
            return Err(Incoherent { last, refused: record });
        }
        self.records.push(record);
        Ok(true)
    }

    /// Drops `term` and all later ones. Returns whether there were any.
    pub(crate) fn drop_from(&mut self, term: LeadershipTermId) -> bool {
        let keep = self.records.partition_point(|record| record.term < term);
        let dropped = keep < self.records.len();
        self.records.truncate(keep);
        dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(term: i64, base: i64) -> TermRecord {
        TermRecord { term: LeadershipTermId(term), base: Position(base) }
    }

    fn base(table: &TermTable, term: i64) -> Option<i64> {
        table.base_of(LeadershipTermId(term)).map(|base| base.0)
    }

    #[test]
    fn terms_without_a_record_begin_where_the_next_one_does() {
        let records = [at(5, 96), at(0, 0), at(2, 64)];
        let (table, _) = TermTable::load(&records, Position(200), true).unwrap();
        assert_eq!(base(&table, 0), Some(0));
        assert_eq!(base(&table, 1), Some(64));
        assert_eq!(base(&table, 2), Some(64));
        assert_eq!(base(&table, 3), Some(96));
        assert_eq!(base(&table, 5), Some(96));
        assert_eq!(base(&table, 6), None);
        assert_eq!(table.end_of(LeadershipTermId(2)), Some(Position(96)));
        assert_eq!(table.end_of(LeadershipTermId(5)), None);
    }

    #[test]
    fn records_beyond_the_end_of_the_recording_are_dropped_at_load() {
        let records = [at(0, 0), at(1, 64), at(2, 128), at(3, 128)];
        let (table, dropped) = TermTable::load(&records, Position(64), true).unwrap();
        assert_eq!((table.last(), dropped), (LeadershipTermId(1), Some(LeadershipTermId(2))));
        let (kept, none) = TermTable::load(&records, Position(64), false).unwrap();
        assert_eq!((kept.last(), none), (LeadershipTermId(3), None));
    }

    #[test]
    fn a_file_with_contradicting_records_is_refused() {
        let load = |records: &[TermRecord]| TermTable::load(records, Position(200), true);
        let twice = load(&[at(0, 0), at(1, 64), at(0, 0)]).unwrap().0;
        assert_eq!(twice.records(), [at(0, 0), at(1, 64)], "equal records count once");
        let two_bases = load(&[at(0, 0), at(1, 64), at(1, 96)]);
        assert_eq!(two_bases, Err(Incoherent { last: at(1, 64), refused: at(1, 96) }));
        let falling = load(&[at(0, 0), at(2, 64), at(1, 96)]);
        assert_eq!(falling, Err(Incoherent { last: at(1, 96), refused: at(2, 64) }));
    }

    #[test]
    fn a_record_with_a_lower_term_or_base_is_refused_and_a_repeated_one_is_ignored() {
        let records = [at(0, 0), at(3, 64)];
        let (mut table, _) = TermTable::load(&records, Position(64), true).unwrap();
        assert_eq!(table.record(at(3, 64)), Ok(false));
        assert!(table.record(at(2, 64)).is_err());
        assert!(table.record(at(4, 32)).is_err());
        assert_eq!(table.record(at(4, 64)), Ok(true));
        assert!(table.drop_from(LeadershipTermId(3)));
        assert_eq!(table.last(), LeadershipTermId(0));
    }
}
