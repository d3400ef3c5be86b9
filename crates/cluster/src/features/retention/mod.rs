//! Automatic snapshots, copies of snapshots between members, and the removal of old snapshots and
//! of the old log (docs/operating/snapshots.md).
//!
//! Members that use any of these features send each other a `status`, which names their newest
//! snapshot. Based on the statuses:
//!
//! - the leader's `schedule` decides when a snapshot is due, and which members take it;
//! - a member that lacks the newest snapshot makes a `copy`;
//! - each member removes old snapshots and the log before them (`removal`), once it has read
//!   the snapshot that takes their place (`read_back`).
//!
//! A typed service without these options takes `defaults`, of which old ones are removed too. Its
//! log says whether members purge although no option asks for that.
//!
//! The crate `consensus` decides whether a copy may be used and how much may be removed, and
//! implements the snapshot that a single follower takes.

pub mod config;
mod copy;
pub mod counters;
mod defaults;
pub(crate) mod limit;
mod read_back;
pub(crate) mod removal;
mod schedule;
mod session;
pub(crate) mod status;

use consensus::storage::{CopiedSnapshot, Purge, StorageRule, StorageRules};
use consensus::{
    Consensus, Control, ElectionState, Input, ModuleState, Outcome, SnapshotSet, Toggle,
};
use runtime::point::is_bug_injected;
use runtime::{Halt, Nanos, Now, Ports, Work};
use wire::cluster::retention::{DefaultSnapshots, SnapshotStatus};
use wire::message::Message as _;
use wire::position::Position;

use crate::features::operators::control::{Failure, Refusal, Request};
use crate::features::{Feature, Member, Route, Rows};
use crate::files::persist::PersistError;
use crate::member::failed;
use crate::member::injected_bugs::storage_rules;
use config::SnapshotConfig;
use copy::Copier;
use counters::{
    COPIED, COUNTERS, FOLLOWER_RESULT, LOG_START, LOGGED_KEEP, PURGES, REMOVED, TAKEN_ALONE,
};
use defaults::DefaultList;
use read_back::ReadBack;
use removal::{Limits, Removal};
use schedule::{Decision, LeaderState, Schedule};
use session::Session;
use status::{Status, Statuses};

/// Time between two steps while the archive sends no answers. An answer causes a step at once.
const STEP_INTERVAL: Nanos = Nanos::from_millis(10);
pub(crate) const STATUS_INTERVAL: Nanos = Nanos::from_millis(200);
/// At most this many bytes of old log are kept for members that have yet to copy them.
const HELD_LOG_LENGTH_MAX: i64 = 4 << 30;

#[derive(Debug, thiserror::Error)]
enum Event {
    #[error("copies and removals of snapshots are delayed: {0}")]
    Delayed(String),
    #[error("member {0} makes no progress with its snapshot: check whether its service hangs")]
    FollowerTimedOut(i32),
    #[error(
        "no follower could take the snapshot alone, so all members take it \
         (docs/operating/snapshots.md)"
    )]
    TakenByAll,
    #[error("{0}")]
    NotRemoved(String),
    #[error("{0}")]
    NotCopied(String),
    #[error("{file}: {0}: old default snapshots may stay", file = defaults::FILE_NAME)]
    DefaultList(std::io::Error),
}

/// One member's state of automatic snapshots, copies and removals.
pub(crate) struct Retention {
    config: SnapshotConfig,
    /// The options of default snapshots, until the service has turned out to be typed. They then
    /// replace `config`.
    default_schedule: Option<SnapshotConfig>,
    takes_defaults: bool,
    defaults: DefaultList,
    statuses: Statuses,
    schedule: Schedule,
    /// The number of elections at the last step. Every election cancels the leader's snapshot
    /// requests. This count reveals even an election that began and ended between two steps.
    elections: u64,
    session: Session,
    copier: Copier,
    removal: Removal,
    read_back: ReadBack,
    /// The newest complete snapshots that are durable, newest first. Their number is limited to the
    /// number that is kept, or to 1 if all are kept.
    snapshots: Vec<SnapshotSet>,
    next_step: Nanos,
    next_status: Nanos,
}

impl Feature for Retention {
    const MESSAGES: &[Route] = &[
        Route::of::<SnapshotStatus<'_>>("member_id"),
        Route::of::<DefaultSnapshots<'_>>("member_id"),
    ];
    const COUNTERS: Rows = COUNTERS;

    fn on_message(&mut self, member: &mut Member, bytes: &[u8], now: Now) {
        if let Ok(list) = DefaultSnapshots::decode(bytes) {
            let own = || member.persister.recording_log().snapshots();
            return self.defaults.extend(defaults::decode(list.snapshots), own);
        }
        let Some(status) = Status::decode(bytes, member.settings.cluster_id) else { return };
        self.statuses.insert(status, now.mono);
    }

    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let work = self.session.poll(now).unwrap_or_else(|error| {
            member.errors.report(Event::Delayed(error.to_string()));
            (self.copier, self.removal) =
                (Copier::default(), Removal::new(member.settings.cluster_id));
            self.read_back = ReadBack::default();
            Work::done(1)
        });
        let is_step_due = work.done > 0 || now.mono >= self.next_step;
        let read = |archive| self.read_back.poll(archive, member, self.config.rate, now);
        let work = work.and(self.session.archive().map_or(Work::NONE, read));
        if !is_step_due {
            return Ok(work);
        }
        self.next_step = now.mono + STEP_INTERVAL;
        if let Some(it) = self.default_schedule.take_if(|_| member.services.rules().is_some()) {
            (self.config, self.takes_defaults) = (it, true);
        }
        if member.config.follows_logged_keep() && member.services.rules().is_some() {
            let logged = member.core.status().fingerprints.logged_keep_snapshots();
            self.config.keep = if logged == 0 { 0 } else { logged.max(self.config.default_keep) };
            member.counters.set(LOGGED_KEEP, self.config.keep.into());
        }
        member.errors.report_all(self.defaults.poll().err().map(Event::DefaultList));
        if !is_active(&member.core) {
            member.counters.set(LOG_START, member.log.start_position().0);
            self.removal.clear_cached_log();
        }
        let is_requested = self.check_request(member);
        let is_joining = member.facts.joiner_status.is_some();
        if self.is_configured() || is_requested || is_joining || self.has_other_work(now.mono) {
            self.step(member, is_requested, now).map_err(failed)?;
        }
        if member.persister.is_idle() {
            let candidate = self.copier.complete().map(|it| it.entries).unwrap_or_default();
            let snapshots = (member.persister.recording_log().valid_snapshots(), &candidate[..]);
            member.services.announce_snapshots(snapshots, member.settings.members.len() == 1);
        }
        Ok(work)
    }
}

impl Retention {
    /// `archive` holds the options for the consensus module's session with its archive.
    pub(super) fn new(member: &mut Member, ports: &Ports, archive: archive_client::Config) -> Self {
        let (defaults, error) = DefaultList::open(ports, &member.config.member.directory);
        member.errors.report_all(error.map(Event::DefaultList));
        let rows = COUNTERS.iter().filter(|row| row.type_id != LOGGED_KEEP.type_id);
        rows.for_each(|row| member.counters.set(row, 0));
        Self {
            config: member.config.snapshots.clone(),
            default_schedule: member.config.snapshots.default_schedule(),
            takes_defaults: false,
            defaults,
            statuses: Statuses::default(),
            schedule: Schedule::default(),
            elections: 0,
            session: Session::new(archive, &member.handle),
            copier: Copier::default(),
            removal: Removal::new(member.settings.cluster_id),
            read_back: ReadBack::default(),
            snapshots: Vec::new(),
            next_step: Nanos(0),
            next_status: Nanos(0),
        }
    }

    const fn is_configured(&self) -> bool {
        self.config.is_scheduled() || self.config.keep > 0
    }

    /// Whether another member wants the status of this member, or a session with the archive is
    /// open. In both cases there is work even if no snapshot option is set.
    fn has_other_work(&mut self, now: Nanos) -> bool {
        self.statuses.is_wanted(now) || self.session.archive().is_some()
    }

    /// Returns whether a snapshot by a follower is requested. Only a leader keeps that request.
    fn check_request(&mut self, member: &mut Member) -> bool {
        let core = &member.core;
        let elections = core.status().counters.elections;
        if std::mem::replace(&mut self.elections, elections) != elections {
            self.schedule = Schedule::default();
        }
        if !core.status().is_leading {
            member.counters.set(FOLLOWER_RESULT, 0);
            let reply = Err(Failure::Declined(Refusal::NotLeader));
            member.requests.finish(Request::FollowerSnapshot, &reply);
        }
        member.requests.has(Request::FollowerSnapshot)
    }

    fn step(
        &mut self,
        member: &mut Member,
        is_requested: bool,
        now: Now,
    ) -> Result<(), PersistError> {
        if member.persister.is_idle() {
            self.read_snapshots(member);
        }
        let own = self.own_status(member, self.is_configured() || is_requested);
        let is_wanted = own.wants_status || self.statuses.is_wanted(now.mono);
        let status = member.facts.joiner_status.as_ref().or_else(|| is_wanted.then_some(&own));
        if let Some(status) = status.filter(|_| now.mono >= self.next_status) {
            self.next_status = now.mono + STATUS_INTERVAL;
            member.peers.send_to_all(|buffer| status.encode(member.settings.cluster_id, buffer));
            self.send_defaults(member);
        }
        if member.core.status().is_leading {
            self.schedule_snapshot(member, &own, is_requested, now);
        }
        self.remove(member, &own, now)?;
        self.copy(member, &own, now)
    }

    fn read_snapshots(&mut self, member: &mut Member) {
        let entries = member.persister.recording_log().snapshots();
        let (service_count, keep) = (member.settings.consensus.service_count, self.keep());
        let snapshots = limit::newest_snapshots(&entries, service_count, keep.max(1));
        if snapshots != self.snapshots {
            (self.snapshots, self.next_status) = (snapshots, Nanos(0));
        }
        member
            .counters
            .set(TAKEN_ALONE, member.core.status().counters.snapshots_alone.cast_signed());
    }

    /// How many of the newest snapshots stay in any case; 0 if all do.
    fn keep(&self) -> usize {
        match self.config.keep {
            0 if !self.defaults.is_empty() => self.config.default_keep as usize,
            keep => keep as usize,
        }
    }

    fn send_defaults(&self, member: &mut Member) {
        if self.defaults.is_empty() {
            return;
        }
        let (cluster_id, member_id) = (member.settings.cluster_id, member.settings.own.id.0);
        let snapshots = &self.defaults.encode_newest();
        let list = DefaultSnapshots { cluster_id, member_id, snapshots };
        member.peers.send_to_all(|buffer| list.encode(buffer));
    }

    fn own_status(&self, member: &Member, wants_status: bool) -> Status {
        let core = &member.core;
        let term_base =
            |set: &SnapshotSet| core.status().terms.base_of(set.term).unwrap_or(Position(0));
        let is_durable = core.status().is_persisted && member.persister.is_idle();
        let differs_from_leader =
            core.status().leader.is_some_and(|leader| member.facts.differs_from(leader));
        Status {
            member: member.settings.own.id,
            term: is_active(core).then(|| core.status().leadership_term_id),
            applied: core.status().log_position,
            recorded: core.status().append_position,
            newest: self.snapshots.first().map(|set| (set.clone(), term_base(set))),
            wants_status,
            can_take_snapshot: core.status().snapshots().can_take_alone && !differs_from_leader,
            is_taking_snapshot: core.status().snapshots().is_under_way || !is_durable,
            // During an election the flag would mean that this member joins from a snapshot.
            is_copying: self.copier.is_copying() && is_active(core),
        }
    }

    /// As the leader: requests a snapshot if one is due, and tracks it until it has ended.
    fn schedule_snapshot(
        &mut self,
        member: &mut Member,
        own: &Status,
        is_requested: bool,
        now: Now,
    ) {
        let (core, consensus) = (&mut member.core, &member.settings.consensus);
        let mut followers =
            self.statuses.active_in_term(core.status().leadership_term_id, now.mono);
        followers.retain(|it| consensus.members.contains(&it.member));
        let in_nanos = |time: i64| Nanos(time.saturating_mul(consensus.time_unit.in_nanos()));
        let snapshots = followers.iter().copied().chain([own]).filter_map(|it| it.newest.as_ref());
        let result_by_all = core.status().snapshots().result.cloned();
        let is_replay_long = member.services.upkeep.is_some_and(|it| {
            schedule::is_replay_long(it.busy_ms, it.memory_bytes, self.config.default_replay_time.0)
        });
        // Members and backups can begin only from a snapshot that has an added service too.
        let lacks_service = self.snapshots.is_empty()
            && (1..member.settings.consensus.service_count)
                .contains(&member.persister.recording_log().service_count());
        let is_wanted = member.facts.is_snapshot_wanted && self.config.keep > 0
            || lacks_service
            || self.takes_defaults && is_replay_long;
        let leader_state = LeaderState {
            now: now.mono,
            log_time: in_nanos(core.status().log_time(now)),
            snapshot_time: snapshots.map(|(set, _)| in_nanos(set.timestamp)).max(),
            own,
            followers: &followers,
            member_count: consensus.members.len(),
            quorum: consensus.quorum(),
            accepts_requests: core.status().toggle == Toggle::Neutral
                && core.status().module_state == ModuleState::Active
                && now.mono >= member.facts.next_snapshot_at,
            is_requested,
            is_wanted,
            request_position: core.status().snapshots().follower_position,
            result_by_all: result_by_all.as_ref(),
        };
        // An operator who asks during a default snapshot gets one of their own, which is kept.
        let is_default = self.takes_defaults && !self.schedule.is_for_operator;
        if let Some(at) = self.schedule.requested_position(&leader_state).filter(|_| is_default) {
            let item = (at, core.status().leadership_term_id);
            let own = || member.persister.recording_log().snapshots();
            self.defaults.extend([item].into_iter(), own);
        }
        match self.schedule.step(&self.config, &leader_state) {
            Some(Decision::AskFollower(follower)) => {
                core.handle(now, Input::FollowerSnapshotRequest(follower));
                if !core.status().snapshots().is_request_queued {
                    self.schedule.on_follower_failed(follower, &leader_state);
                }
            }
            Some(Decision::FollowerTimedOut(follower)) => {
                member.errors.report(Event::FollowerTimedOut(follower.0));
            }
            Some(decision @ (Decision::AskAll | Decision::FallBackToAll)) => {
                if decision == Decision::FallBackToAll && leader_state.member_count > 1 {
                    member.errors.report(Event::TakenByAll);
                }
                core.handle(now, Input::Control(Control::Snapshot));
            }
            Some(Decision::Finished(taken)) if is_requested && !is_default => {
                taken.inspect(|position| member.counters.set(FOLLOWER_RESULT, position.0));
                let reply = taken.map(|_| 0).ok_or(Failure::Declined(Refusal::NoSnapshot));
                member.requests.finish(Request::FollowerSnapshot, &reply);
            }
            Some(Decision::Finished(_)) | None => {}
        }
    }

    fn remove(&mut self, member: &mut Member, own: &Status, now: Now) -> Result<(), PersistError> {
        let (Some(term), Some(log_recording), 1..) =
            (own.term, member.log.recording_id(), self.keep())
        else {
            return Ok(());
        };
        // Only the snapshots of voters count, and a member that joins removes nothing.
        let consensus = &member.settings.consensus;
        if !consensus.members.contains(&own.member) {
            return Ok(());
        }
        let mut others = self.statuses.active_in_term(term, now.mono);
        others.retain(|it| consensus.members.contains(&it.member));
        let other_snapshots: Vec<_> = others.iter().map(|it| it.snapshot_position()).collect();
        let own_snapshots: Vec<_> = self.snapshots.iter().map(|set| set.position).collect();
        let purge = Purge {
            own_snapshots: &own_snapshots,
            keep: self.keep(),
            other_snapshots: &other_snapshots,
            quorum: consensus.quorum(),
            committed: member.core.status().commit_position,
        };
        // Only tests switch this rule off.
        let allowed = purge.limits(if consensus.rules.purge_within_quorum {
            storage_rules()
        } else {
            StorageRules::without(StorageRule::PurgeWithinQuorum)
        });
        let log_start = Position(member.counters.get(LOG_START));
        let floor = log_start.max(Position(allowed.log.0 - HELD_LOG_LENGTH_MAX));
        let needed = self.statuses.needed(floor, now.mono);
        let log = needed.iter().copied().fold(allowed.log, Position::min);
        let may_purge_unlisted = !own.is_taking_snapshot && !own.is_copying;
        let (snapshots, only) = (allowed.snapshots, None);
        let proven = allowed.before(self.read_back.intact(member, now.mono), storage_rules());
        let mut limits =
            Limits { log_recording, snapshots, needed, only, log, proven, may_purge_unlisted };
        // Nobody has asked for a purge, so the log and all other snapshots stay.
        if self.config.keep == 0 {
            let own = member.persister.recording_log().snapshots();
            limits.only = Some(self.defaults.removable(&own, log_start));
            (limits.log, limits.may_purge_unlisted) = (Position(0), false);
        }
        self.session.open(now);
        let Some(archive) = self.session.archive() else { return Ok(()) };
        match self.removal.step(archive, &mut member.persister, &limits, now.mono)? {
            None => {}
            Some(removal::Event::Removed(count)) => member.counters.add(REMOVED, count as i64),
            Some(removal::Event::Purged(start)) => {
                member.counters.set(LOG_START, start.0);
                member.counters.add(PURGES, 1);
            }
            Some(removal::Event::Failed(text)) => member.errors.report(Event::NotRemoved(text)),
        }
        if let Some(oldest_kept) = self.snapshots.last().filter(|_| self.removal.lacks_proof) {
            self.read_back.begin(oldest_kept, archive, member, now);
        }
        Ok(())
    }

    fn copy(&mut self, member: &mut Member, own: &Status, now: Now) -> Result<(), PersistError> {
        let mut others =
            own.term.map_or_else(Vec::new, |term| self.statuses.active_in_term(term, now.mono));
        let service_count = member.settings.consensus.service_count;
        others.retain(|it| {
            it.newest.as_ref().is_some_and(|(set, _)| set.services.len() == service_count)
        });
        others.retain(|it| !member.facts.differs_from(it.member));
        let (own_snapshot, committed) =
            (own.snapshot_position(), member.core.status().commit_position);
        let log_start = Position(member.counters.get(LOG_START));
        let is_usable = |original: &SnapshotSet, newest_at_source: Option<&SnapshotSet>| {
            CopiedSnapshot { original, newest_at_source, own_snapshot, log_start, committed }
                .is_usable(storage_rules())
        };
        let choice = (|set: &SnapshotSet| is_usable(set, None), member.core.status().leader);
        if let Some(source) = self.copier.choose(own, &others, choice, now.mono) {
            self.copier.begin(
                source,
                &member.settings,
                member.log.archive_stream(),
                self.config.rate,
            );
        }
        if self.copier.is_copying() {
            self.session.open(now);
        }
        let Some(archive) = self.session.archive() else { return Ok(()) };
        member
            .errors
            .report_all(self.copier.poll(archive, &member.handle, now).map(Event::NotCopied));
        let Some(mut copy) =
            self.copier.complete().filter(|_| own.term.is_some() && !own.is_taking_snapshot)
        else {
            return Ok(());
        };
        let source = others.iter().find(|status| status.member == copy.member);
        let newest_at_source = source.and_then(|it| it.newest.as_ref()).map(|(set, _)| set);
        let tables = &member.services.files.tables;
        if !is_usable(copy.original, newest_at_source) {
            self.copier.discard(archive, now);
            return Ok(());
        } else if copy.entries.iter().any(|it| tables.lost.contains(&it.recording_id)) {
            let cause = "the copy is unreadable, or no member gives the files of its tables";
            member.errors.report_all(self.copier.fail(cause, archive, now).map(Event::NotCopied));
            return Ok(());
        } else if !copy.entries.iter().all(|it| tables.has_files(it))
            && !is_bug_injected("copy-without-tables")
        {
            return Ok(());
        }
        // Only tests switch this rule off.
        if !member.settings.consensus.rules.copy_has_own_recording_ids {
            copy.entries = copy::entries_of(copy.original);
        }
        let outcome = member
            .persister
            .edit_snapshots(|log| log.append_snapshot(copy.term_base, &copy.entries))?;
        if outcome == Outcome::Done {
            self.copier.on_added_to_recording_log();
            member.counters.add(COPIED, 1);
        }
        Ok(())
    }
}

/// Whether this member has completed its election, and has no lost part of the log to recover.
fn is_active(core: &Consensus) -> bool {
    core.status().election_state == ElectionState::Closed && core.status().loss.is_none()
}
