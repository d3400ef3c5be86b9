//! Reads a snapshot before the older ones and the log before it are removed. The archive checks
//! each frame that it replays, so damage is found while those can still take the snapshot's place.

use archive_client::ArchiveClient;
use consensus::{RecordingId, SnapshotSet};
use runtime::{Nanos, Now, Work};
use wire::position::Position;

use super::config::Rate;
use crate::features::Member;
use crate::snapshots::recording::{SnapshotLoad, SnapshotLoadError};

/// For this long after it was read, a snapshot counts as intact.
const PROOF_LIFETIME: Nanos = Nanos::from_secs(60);
/// Pause after the first failure, in which the members may repair the snapshot. It doubles with
/// each further failure of that snapshot.
const FIRST_PAUSE: Nanos = Nanos::from_secs(1);
const DOUBLINGS_MAX: u32 = 6;
const POLL_INTERVAL: Nanos = Nanos::from_millis(1);

#[derive(Debug, thiserror::Error)]
#[error("older snapshots and the log stay until the snapshot at {0} can be read: {1}")]
struct Unreadable(i64, SnapshotLoadError);

/// It belongs to one session with the archive.
#[derive(Default)]
pub(super) struct ReadBack {
    reading: Option<Reading>,
    /// The snapshot that was read last, and when that was complete.
    intact: Option<(SnapshotSet, Nanos)>,
    /// The position of a snapshot that could not be read, how often, and when to try it again.
    failed: Option<(Position, u32, Nanos)>,
}

struct Reading {
    set: SnapshotSet,
    /// The parts after that of `load`.
    unread: Vec<RecordingId>,
    load: SnapshotLoad,
    load_began: Nanos,
}

fn load(id: RecordingId, archive: &mut ArchiveClient, member: &Member, now: Now) -> SnapshotLoad {
    SnapshotLoad::check(archive, &member.handle, &member.settings, &member.config, id, now)
}

impl ReadBack {
    /// The position of a snapshot that has just been read, unless damage was found since; else 0.
    pub(super) fn intact(&self, member: &Member, now: Nanos) -> Position {
        let is_valid = |id: &RecordingId| {
            member.persister.recording_log().snapshots().iter().any(|it| it.recording_id == *id)
        };
        let proof = self.intact.as_ref().filter(|(set, at)| {
            now < *at + PROOF_LIFETIME && is_valid(&set.module) && set.services.iter().all(is_valid)
        });
        proof.map_or(Position(0), |(set, _)| set.position)
    }

    /// Begins to read the snapshot, unless it has been read, has just failed, or another is read.
    pub(super) fn begin(
        &mut self,
        set: &SnapshotSet,
        archive: &mut ArchiveClient,
        member: &Member,
        now: Now,
    ) {
        self.failed.take_if(|it| it.0 != set.position);
        let is_paused = self.failed.is_some_and(|it| now.mono < it.2);
        if self.reading.is_none() && !is_paused && self.intact(member, now.mono) < set.position {
            let (unread, load) = (set.services.clone(), load(set.module, archive, member, now));
            self.reading = Some(Reading { set: set.clone(), unread, load, load_began: now.mono });
        }
    }

    /// Reads on, at most at this rate.
    pub(super) fn poll(
        &mut self,
        archive: &mut ArchiveClient,
        member: &mut Member,
        Rate(rate): Rate,
        now: Now,
    ) -> Work {
        let Some(reading) = &mut self.reading else { return Work::NONE };
        let allowed =
            (now.mono - reading.load_began).as_millis().saturating_mul(rate.into()) / 1000;
        let idle = Work::NONE.due(now.mono + POLL_INTERVAL);
        if rate > 0 && reading.load.length_read() > allowed {
            return idle;
        }
        match reading.load.poll(archive, now, |_| true) {
            Ok(false) => return Work::done(reading.load.done()).and(idle),
            Ok(true) => match reading.unread.pop() {
                Some(id) => {
                    (reading.load, reading.load_began) = (load(id, archive, member, now), now.mono)
                }
                None => self.intact = self.reading.take().map(|it| (it.set, now.mono)),
            },
            Err(error) => {
                let (position, count) = (reading.set.position, self.failed.map_or(0, |it| it.1));
                let pause = Nanos(FIRST_PAUSE.0 << count.min(DOUBLINGS_MAX));
                self.failed = Some((position, count.saturating_add(1), now.mono + pause));
                self.reading = None;
                // The archive reports damage itself, and a first failure may have no lasting cause.
                member.errors.report_all((count > 0).then_some(Unreadable(position.0, error)));
            }
        }
        Work::done(1)
    }
}
