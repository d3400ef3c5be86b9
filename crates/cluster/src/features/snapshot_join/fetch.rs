//! [`Fetch`]: one attempt to get everything that this member needs to start from a snapshot.

use std::mem::{Discriminant, discriminant};

use archive_client::{ArchiveClient, Connecting, NoCredentials, Recording};
use consensus::storage::LeaderLog;
use consensus::{
    LeadershipTermId, MemberId, NewLeadershipTerm, RecordingId, SnapshotEntry, SnapshotSet,
    TermRecord,
};
use runtime::{Nanos, Now};
use wire::cluster::snapshot_join::JoinPhase;
use wire::position::Position;

use super::copy::{SnapshotCopy, entries};
use super::leftovers::{Deletions, Listing};
use super::remote::{Descriptions, SnapshotSearch};
use super::terms::TermCollector;
use super::{JoinContext, JoinError};
use crate::files::join_journal::{FetchedSnapshot, Journal, Signature};
use crate::files::slot_file::SlotWriter;

/// How long a fetch still waits for another member after a sign that its leader is gone. The usual
/// limits are too long then: the cluster may have no quorum until this member has joined.
const WAIT_WITHOUT_LEADER: Nanos = Nanos::from_millis(500);

/// How a fetch has ended.
#[derive(Debug)]
pub(crate) enum FetchResult {
    /// The leader still has the part of the log that this member lacks, or the caller has cancelled
    /// the fetch.
    Unnecessary,
    /// The snapshot is copied and ready to be installed. The journal (the file `snapshot-join.dat`)
    /// describes it.
    Fetched,
    Failed(JoinError),
}

/// When a member wants a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// If the leader's log begins after this end of the member's log. With `None`, in any case.
    IfPurged(Option<Position>),
    /// In any case, after this position, and only one that the service has loaded on trial.
    After(Position),
    /// In any case, at this position or later: the member can read its log from there on.
    Covering(Position),
}

/// What shows that a snapshot belongs to the cluster's log, and has the terms up to it.
pub(crate) enum Guide {
    /// The last `NewLeadershipTerm` message of the leader.
    Leader(NewLeadershipTerm),
    /// This member's stopped log, and its terms. It needs no leader, but serves only for snapshots
    /// that were taken within it.
    OwnLog(Box<Recording>, Vec<TermRecord>),
}

/// One attempt to fetch a snapshot. It writes the journal when the copy begins and when it ends.
pub(crate) struct Fetch {
    guide: Guide,
    need: Need,
    failed_attempts: usize,
    step: Step,
    /// The newest term that a leader has announced.
    newest_term: LeadershipTermId,
    doubt: Doubt,
}

/// Whether there was a sign that the leader is gone, and the fetch has not advanced since.
#[derive(Clone, Copy)]
enum Doubt {
    None,
    Raised,
    /// The step and the number of copied bytes, and since when they have not changed.
    Standing((Discriminant<Step>, i64), Nanos),
}

/// The snapshot to copy.
struct ChosenSnapshot {
    source: MemberId,
    set: SnapshotSet,
    /// The leader's recording of the log.
    log: Recording,
    /// The leadership terms up to the snapshot. Empty until the leader has sent all of them.
    terms: Vec<TermRecord>,
}

/// A copy that is under way. It uses its own session with this member's archive.
struct Copying {
    archive: ArchiveClient,
    copy: SnapshotCopy,
    journal: Journal,
    terms: Vec<TermRecord>,
}

/// A complete copy that the service loads on trial. The journal does not describe it yet, so no
/// start would install it.
struct Trial {
    copying: Box<Copying>,
    fetched: FetchedSnapshot,
    result: Option<Result<(), String>>,
}

/// Deletes the copies of a fetch that was given up.
struct Cleaning {
    archive: ArchiveClient,
    journal: Journal,
    listing: Listing,
    deletions: Option<Deletions>,
    result: FetchResult,
}

enum Step {
    Begin,
    /// Asks the leader's archive where the log begins.
    CheckLog(Box<Descriptions>),
    FindSnapshot(Box<(Recording, SnapshotSearch)>),
    CollectTerms(Box<(ChosenSnapshot, TermCollector)>),
    /// Asks the source's archive for the lengths of the snapshot's recordings.
    Describe(Box<(ChosenSnapshot, Descriptions)>),
    /// Connects to this member's archive.
    Connect(Box<(ChosenSnapshot, Vec<Recording>, Connecting)>),
    Copy(Box<Copying>),
    Try(Box<Trial>),
    Clean(Box<Cleaning>),
    /// Continues with the given step once the change of the journal is durable.
    Sync(Box<(SlotWriter, Self)>),
    Finished(FetchResult),
}

impl Fetch {
    pub(crate) const fn new(guide: Guide, need: Need, failed_attempts: usize) -> Self {
        let newest_term = match &guide {
            Guide::Leader(leader) => leader.leadership_term_id,
            Guide::OwnLog(..) => LeadershipTermId::NONE,
        };
        Self { guide, need, failed_attempts, step: Step::Begin, newest_term, doubt: Doubt::None }
    }

    pub(crate) const fn leader(&self) -> Option<MemberId> {
        match &self.guide {
            Guide::Leader(leader) => Some(leader.leader_member_id),
            Guide::OwnLog(..) => None,
        }
    }

    /// Whether the fetch has found that this member wants a snapshot.
    pub(crate) const fn is_needed(&self) -> bool {
        !matches!(self.step, Step::Begin | Step::CheckLog(_))
    }

    /// The copy that this service has to load on trial now.
    pub(super) fn on_trial(&self, service_id: i32) -> Option<SnapshotEntry> {
        let Step::Try(trial) = &self.step else { return None };
        trial.fetched.snapshots.iter().find(|entry| entry.service_id == service_id).copied()
    }

    pub(super) fn end_trial(&mut self, result: Result<(), String>) {
        if let Step::Try(trial) = &mut self.step {
            trial.result = Some(result);
        }
    }

    /// Deletes the copy on trial, without a verdict on the snapshot.
    pub(super) fn fail_trial(&mut self, error: JoinError) {
        self.step = match std::mem::replace(&mut self.step, Step::Begin) {
            Step::Try(trial) => trial.copying.abort(FetchResult::Failed(error)),
            step => step,
        };
    }

    pub(crate) fn on_leader_message(&mut self, message: &NewLeadershipTerm, now: Now) {
        if let Step::CollectTerms(collecting) = &mut self.step {
            collecting.1.on_answer(message, now);
        }
        if message.leadership_term_id > self.newest_term {
            self.newest_term = message.leadership_term_id;
            self.doubt_leader();
        }
    }

    /// Makes the fetch fail with [`JoinError::LeaderGone`] unless it advances soon. A copy from a
    /// member that still runs goes on.
    pub(crate) const fn doubt_leader(&mut self) {
        if matches!(self.doubt, Doubt::None) && self.leader().is_some() {
            self.doubt = Doubt::Raised;
        }
    }

    fn has_waited_in_vain(&mut self, bytes_copied: i64, now: Nanos) -> bool {
        let progress = (discriminant(&self.step), bytes_copied);
        self.doubt = match self.doubt {
            Doubt::Raised => Doubt::Standing(progress, now),
            Doubt::Standing(known, _) if known != progress => Doubt::None,
            unchanged => unchanged,
        };
        matches!(self.doubt, Doubt::Standing(_, since) if now >= since + WAIT_WITHOUT_LEADER)
    }

    /// Cancels the fetch. The caller must keep cancelling and polling, so that the fetch completes
    /// its change of the journal, and deletes its copies.
    pub(crate) fn cancel(&mut self) {
        self.step = match std::mem::replace(&mut self.step, Step::Begin) {
            Step::Copy(copying) => copying.abort(FetchResult::Unnecessary),
            Step::Try(trial) => trial.copying.abort(FetchResult::Unnecessary),
            step @ (Step::Clean(_) | Step::Sync(_)) => step,
            _ => Step::Finished(FetchResult::Unnecessary),
        };
    }

    /// Returns the result once the fetch has ended. `ids_in_use` returns the ids of the recordings
    /// in recording.log. This method does not poll the Aeron client, so the caller must do that.
    pub(crate) fn poll(
        &mut self,
        context: &mut JoinContext<'_>,
        ids_in_use: impl FnOnce() -> Vec<i64>,
        now: Now,
    ) -> Option<FetchResult> {
        let is_in_vain = self.has_waited_in_vain(context.progress.bytes_copied, now.mono);
        let leader = self.leader().unwrap_or(MemberId(-1));
        let given_up = || FetchResult::Failed(JoinError::LeaderGone(leader));
        let next = match std::mem::replace(&mut self.step, Step::Begin) {
            Step::Copy(copying) if is_in_vain && copying.copy.needs_source() => {
                copying.abort(given_up())
            }
            Step::CheckLog(_)
            | Step::FindSnapshot(_)
            | Step::CollectTerms(_)
            | Step::Describe(_)
                if is_in_vain =>
            {
                Step::Finished(given_up())
            }
            Step::Copy(copying) => copying.advance(self.need, context, now),
            Step::Try(trial) => trial.advance(context, now),
            Step::Clean(cleaning) => cleaning.advance(context, ids_in_use, now),
            Step::Sync(mut syncing) => match (syncing.0.poll(), &syncing.1) {
                (Ok(false), _) => Step::Sync(syncing),
                // Even after a failed sync, the journal on disk may describe the snapshot. So the
                // copies are kept. The next attempt or the next start deletes or installs them.
                (Err(error), Step::Copy(_) | Step::Finished(FetchResult::Fetched)) => {
                    Step::Finished(FetchResult::Failed(error.into()))
                }
                _ => syncing.1,
            },
            step => self
                .prepare(step, context, now)
                .unwrap_or_else(|error| Step::Finished(FetchResult::Failed(error))),
        };
        let Step::Finished(result) = next else {
            self.step = next;
            return None;
        };
        let phase = &mut context.progress.phase;
        let was_under_way = matches!(*phase, JoinPhase::Searching | JoinPhase::Copying);
        if was_under_way && !matches!(result, FetchResult::Fetched) {
            *phase = JoinPhase::Idle;
        }
        Some(result)
    }

    /// Advances the steps before the copy, which leave nothing behind if they fail.
    fn prepare(
        &self,
        mut step: Step,
        context: &mut JoinContext<'_>,
        now: Now,
    ) -> Result<Step, JoinError> {
        match (&mut step, &self.guide) {
            (Step::Begin, Guide::Leader(leader)) => {
                let (id, ids) = (leader.leader_member_id, [leader.leader_recording_id]);
                return Ok(Step::CheckLog(Box::new(Descriptions::request(context, id, ids, now)?)));
            }
            (Step::Begin, Guide::OwnLog(log, _)) => {
                return Ok(self.on_log((**log).clone(), context));
            }
            (Step::CheckLog(descriptions), _) => {
                if let Some(log) = descriptions.poll(now)?.and_then(|mut all| all.pop()) {
                    return Ok(self.on_log(log, context));
                }
            }
            (Step::FindSnapshot(searching), guide) => {
                if let Some((source, set)) = searching.1.poll(context, now)? {
                    (context.progress.source, context.progress.position) = (source, set.position);
                    let collector = TermCollector::new(guide, &set, now);
                    let chosen =
                        ChosenSnapshot { source, set, log: searching.0.clone(), terms: Vec::new() };
                    return Ok(Step::CollectTerms(Box::new((chosen, collector))));
                }
            }
            _ => return prepare_copy(step, context, now),
        }
        Ok(step)
    }

    /// Decides from the description of the guide's log whether this member needs a snapshot.
    fn on_log(&self, log: Recording, context: &mut JoinContext<'_>) -> Step {
        let has_all = |end| LeaderLog::judge(log.start_position, end) == LeaderLog::Sufficient;
        // A snapshot at position 0 comes before all entries of the log, and has no leadership term.
        // So the search accepts only later snapshots.
        let after = match self.need {
            Need::IfPurged(end) if has_all(end) => return Step::Finished(FetchResult::Unnecessary),
            Need::IfPurged(_) => Position(0),
            Need::After(position) => position,
            Need::Covering(position) => Position(position.0 - 1),
        };
        let position_min = log.start_position.max(Position(after.0.saturating_add(1)));
        let leader = self.leader();
        let position_max = log.stop_position.filter(|_| leader.is_none());
        let positions = position_min..=position_max.unwrap_or(Position(i64::MAX));
        context.progress.begin();
        let search = SnapshotSearch::begin(context, leader, positions, self.failed_attempts);
        Step::FindSnapshot(Box::new((log, search)))
    }
}

/// Advances the steps between the choice of a snapshot and its copy.
fn prepare_copy(step: Step, context: &mut JoinContext<'_>, now: Now) -> Result<Step, JoinError> {
    match step {
        Step::CollectTerms(mut collecting) => {
            let Some(terms) = collecting.1.poll(context, now)? else {
                return Ok(Step::CollectTerms(collecting));
            };
            let chosen = ChosenSnapshot { terms, ..collecting.0 };
            let ids = entries(&chosen.set).into_iter().map(|entry| entry.recording_id);
            let descriptions = Descriptions::request(context, chosen.source, ids, now)?;
            Ok(Step::Describe(Box::new((chosen, descriptions))))
        }
        Step::Describe(mut describing) => {
            let Some(originals) = describing.1.poll(now)? else {
                return Ok(Step::Describe(describing));
            };
            let (config, credentials) = (context.archive.clone(), Box::new(NoCredentials));
            let connecting = ArchiveClient::connect(config, credentials, context.handle, now)?;
            Ok(Step::Connect(Box::new((describing.0, originals, connecting))))
        }
        Step::Connect(mut connecting) => {
            let Some(archive) = connecting.2.poll(now)? else {
                return Ok(Step::Connect(connecting));
            };
            let (ChosenSnapshot { source, set, log, terms }, originals, _) = *connecting;
            // An earlier attempt may have left a journal, with recordings that still have to be
            // deleted.
            let mut journal = context.journal.read()?.unwrap_or_default();
            journal.fetched = None;
            journal.add_copies(originals.iter().map(Signature::of));
            let copy = SnapshotCopy::begin(context, (source, &set), originals, log, now)?;
            let change = context.journal.begin_store(&journal);
            context.progress.phase = JoinPhase::Copying;
            let copying = Step::Copy(Box::new(Copying { archive, copy, journal, terms }));
            Ok(Step::Sync(Box::new((change, copying))))
        }
        other => Ok(other),
    }
}

impl Copying {
    fn advance(mut self: Box<Self>, need: Need, context: &mut JoinContext<'_>, now: Now) -> Step {
        let (log, snapshots) = match self.poll(context, now) {
            Ok(None) => return Step::Copy(self),
            Ok(Some(copies)) => copies,
            Err(error) => return self.abort(FetchResult::Failed(error)),
        };
        let progress = &mut *context.progress;
        progress.bytes_copied = progress.bytes_total;
        let (terms, source) = (std::mem::take(&mut self.terms), progress.source);
        let is_log_unusable = !matches!(need, Need::IfPurged(_));
        let fetched = FetchedSnapshot { source, log, terms, snapshots, is_log_unusable };
        match need {
            Need::After(_) => Step::Try(Box::new(Trial { copying: self, fetched, result: None })),
            _ => self.complete(fetched, context),
        }
    }

    fn poll(
        &mut self,
        context: &mut JoinContext<'_>,
        now: Now,
    ) -> Result<Option<(RecordingId, Vec<SnapshotEntry>)>, JoinError> {
        let _ = self.archive.poll(now)?;
        self.copy.poll(context, &mut self.archive, now)
    }

    /// Describes the copy in the journal, so that the next start installs it.
    fn complete(mut self: Box<Self>, fetched: FetchedSnapshot, context: &JoinContext<'_>) -> Step {
        self.journal.fetched = Some(fetched);
        self.archive.close();
        let change = context.journal.begin_store(&self.journal);
        Step::Sync(Box::new((change, Step::Finished(FetchResult::Fetched))))
    }

    fn abort(self: Box<Self>, result: FetchResult) -> Step {
        let Self { mut archive, copy, journal, .. } = *self;
        copy.stop(&mut archive);
        let listing = Listing::begin(&mut archive);
        Step::Clean(Box::new(Cleaning { archive, journal, listing, deletions: None, result }))
    }
}

impl Trial {
    fn advance(mut self: Box<Self>, context: &JoinContext<'_>, now: Now) -> Step {
        let (member, position) = (context.progress.source, context.progress.position);
        let error = match (self.copying.archive.poll(now), self.result.take()) {
            (Ok(_), None) => return Step::Try(self),
            (Ok(_), Some(Ok(()))) => return self.copying.complete(self.fetched, context),
            (Ok(_), Some(Err(cause))) => JoinError::Unfit { member, position, cause },
            (Err(error), _) => error.into(),
        };
        self.copying.abort(FetchResult::Failed(error))
    }
}

impl Cleaning {
    fn advance(
        mut self: Box<Self>,
        context: &JoinContext<'_>,
        ids_in_use: impl FnOnce() -> Vec<i64>,
        now: Now,
    ) -> Step {
        let removal = match self.poll(context, ids_in_use, now) {
            Ok(false) => return Step::Clean(self),
            Ok(true) => context.journal.begin_removal().ok(),
            // The journal stays, so that the next start deletes the copies.
            Err(_) => None,
        };
        self.archive.close();
        let finished = Step::Finished(self.result);
        match removal {
            Some(removal) => Step::Sync(Box::new((removal, finished))),
            None => finished,
        }
    }

    /// Returns true once the copies are deleted.
    fn poll(
        &mut self,
        context: &JoinContext<'_>,
        ids_in_use: impl FnOnce() -> Vec<i64>,
        now: Now,
    ) -> Result<bool, JoinError> {
        let _ = self.archive.poll(now)?;
        let Some(deletions) = &mut self.deletions else {
            if let Some(all) = self.listing.poll(&mut self.archive)? {
                let ids = super::leftovers(&self.journal, &all, &ids_in_use(), context.settings);
                self.deletions = Some(Deletions::new(ids));
            }
            return Ok(false);
        };
        Ok(deletions.poll(&mut self.archive, now)?)
    }
}
