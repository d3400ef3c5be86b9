//! Finds the leadership terms in the copied log.
//!
//! A member that starts from the backup needs to know where each term begins. The cluster's
//! responses to the backup name only the newest term. So the backup replays its own copy of the
//! log, and collects the first message of each term.

use archive_client::{ArchiveClient, ReplayLength, ReplayParameters};
use client::Handle;
use consensus::{LeadershipTermId, RecordingId, TermRecord};
use runtime::Now;
use wire::cluster::log::NewLeadershipTermEvent;
use wire::message::Message;
use wire::position::{Position, SessionId};

use super::replay::LocalReplay;
use crate::snapshots::remote::BackupError;

/// Reads a part of the copied log.
pub(super) struct TermScan {
    replay: LocalReplay,
    /// The position at which the scan is complete.
    end: Position,
    terms: Vec<TermRecord>,
    first_entry: FirstEntry,
    /// Number of fragments that the last pass has read.
    work_count: usize,
}

/// The first entry that a scan has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstEntry {
    /// There was only padding.
    None,
    /// The first entry of a term, with the session id of the leader's publication of the log.
    Term(TermRecord, SessionId),
    Other,
}

impl TermScan {
    /// Begins to read the recording between two positions. `start` must be a frame boundary, and
    /// `end` must be higher.
    pub(super) fn begin(
        archive: &mut ArchiveClient,
        recording_id: RecordingId,
        (start, end): (Position, Position),
        now: Now,
    ) -> Self {
        let parameters = ReplayParameters {
            position: Some(start),
            length: ReplayLength::Bytes(end.0 - start.0),
            ..ReplayParameters::default()
        };
        let replay = LocalReplay::begin(archive, recording_id, &parameters, now);
        Self { replay, end, terms: Vec::new(), first_entry: FirstEntry::None, work_count: 0 }
    }

    /// The position at which the scan is complete.
    pub(super) const fn end(&self) -> Position {
        self.end
    }

    pub(super) const fn first_entry(&self) -> FirstEntry {
        self.first_entry
    }

    /// Amount of work in the last pass. The caller may sleep only if it is 0.
    pub(super) const fn work_count(&self) -> usize {
        self.work_count
    }

    /// Once this part of the log was read, returns the terms that begin in it.
    pub(super) fn poll(
        &mut self,
        archive: &mut ArchiveClient,
        handle: &Handle,
        now: Now,
    ) -> Result<Option<Vec<TermRecord>>, BackupError> {
        let (terms, first_entry) = (&mut self.terms, &mut self.first_entry);
        self.work_count = self.replay.poll((archive, handle), now, |fragment| {
            // The first message of a term is short, so it is never fragmented.
            let started = term_started_by(fragment.payload()).filter(|_| fragment.is_whole());
            terms.extend(started.map(|(term, _)| term));
            if *first_entry == FirstEntry::None {
                *first_entry =
                    started.map_or(FirstEntry::Other, |(term, id)| FirstEntry::Term(term, id));
            }
        })?;
        Ok((self.replay.position() >= Some(self.end)).then(|| std::mem::take(&mut self.terms)))
    }
}

/// If `message` is the first message of a term, returns that term and the session id of its log.
fn term_started_by(message: &[u8]) -> Option<(TermRecord, SessionId)> {
    let event = NewLeadershipTermEvent::decode(message).ok()?;
    let term = LeadershipTermId(event.leadership_term_id);
    let record = TermRecord { term, base: Position(event.term_base_log_position) };
    Some((record, SessionId(event.log_session_id)))
}

#[cfg(test)]
mod tests {
    use wire::bytes::SemanticVersion;
    use wire::cluster::TimeUnit;
    use wire::cluster::log::TimerEvent;

    use super::*;

    #[test]
    fn only_the_first_message_of_a_term_yields_a_term_record() {
        let event = NewLeadershipTermEvent {
            leadership_term_id: 3,
            log_position: 160,
            timestamp: 5,
            term_base_log_position: 64,
            leader_member_id: 1,
            log_session_id: 9,
            time_unit: TimeUnit::Millis,
            app_version: SemanticVersion::NONE,
        };
        let mut buffer = [0; 256];
        let length = event.encode(&mut buffer).unwrap();
        let expected = TermRecord { term: LeadershipTermId(3), base: Position(64) };
        assert_eq!(term_started_by(&buffer[..length]), Some((expected, SessionId(9))));
        let timer = TimerEvent { leadership_term_id: 3, correlation_id: 1, timestamp: 5 };
        let length = timer.encode(&mut buffer).unwrap();
        assert_eq!(term_started_by(&buffer[..length]), None);
        assert_eq!(term_started_by(b""), None);
    }
}
