//! The stage `SnapshotJoin`, which runs before the services start. If the leader has purged the log
//! that this member needs, the member fetches a snapshot from another member and installs it. This
//! is called a join from a snapshot. The stage first completes an earlier join, if one is
//! unfinished.
//!
//! The member takes no part in elections meanwhile. So it gives up after a few attempts, and at
//! once if the other members have no leader. The module then starts without the snapshot, and tries
//! again while it runs. A member that has no snapshot to start from needs no leader: it copies one
//! that was taken within its log, and waits as long as its own may still be repaired.

use archive_client::{ArchiveClient, Recording};
use consensus::{
    Consensus, IdentityRole, Introduction, LeadershipTermId, PeerMessage, next_identity,
};
use runtime::{Nanos, Now, Work};
use wire::cluster::snapshot_join::JoinPhase;

use super::error::StartError;
use super::joining::Resources;
use super::{ConsensusModule, POLL_INTERVAL, Stage, StartupContext};
use crate::features::snapshot_join::{
    Deletions, Fetch, FetchResult, Guide, JoinContext, JoinFailed, LeaderSearch, Listing, Need,
    install, leftovers, usable_log_end,
};
use crate::files::join_journal::{Journal, JournalFile};
use crate::options::config::Config;

/// Longest time for which a starting member waits for the answer of a leader.
const SEARCH_TIMEOUT: Nanos = Nanos::from_millis(500);
/// Replaces `SEARCH_TIMEOUT` if the member cannot start without a snapshot of another member.
const LONG_SEARCH_TIMEOUT: Nanos = Nanos::from_secs(10);
/// Replaces `LONG_SEARCH_TIMEOUT` if its snapshots are damaged, as those of the others may be.
const DAMAGED_SEARCH_TIMEOUT: Nanos = Nanos::from_secs(1);
/// Maximum number of fetches in one start. The member fetches again if a fetch has failed, or if
/// the leader has meanwhile purged the log that follows the fetched snapshot.
const FETCHES_MAX: usize = 3;

pub(super) struct SnapshotJoin {
    pub(super) resources: Resources,
    archive: ArchiveClient,
    /// The stopped recording of the log.
    recording: Option<Recording>,
    journal: JournalFile,
    introduction: Introduction,
    /// Whether the member had no snapshot to start from when the stage began.
    needs_snapshot: bool,
    step: Step,
}

enum Step {
    /// A fetch has left a journal: a file that records how far the fetch got. Lists the archive's
    /// recordings, to find those to install and those to delete.
    List(Journal, Listing),
    Delete(Deletions),
    Search(LeaderSearch),
    Fetch(Fetch),
}

/// What follows a pass of the stage.
enum Next {
    Continue,
    /// Looks up the recording of the log again, and repeats the stage.
    LookUp,
    Start,
}

impl ConsensusModule {
    /// Whether the module runs, and has installed a snapshot of another member during its start.
    #[must_use]
    pub fn has_joined_from_snapshot(&self) -> bool {
        let Stage::Running(module) = &self.stage else { return false };
        module.features.snapshot_join.progress.phase == JoinPhase::Installed
    }

    /// Called when the recording of the log is known and has stopped.
    pub(super) fn begin_snapshot_join(
        &mut self,
        resources: Resources,
        mut archive: ArchiveClient,
        recording: Option<Recording>,
        now: Now,
    ) -> Result<Work, StartError> {
        let StartupContext { directory, settings, .. } = &resources.startup;
        let journal = JournalFile::new(&self.ports, &self.config.member.directory);
        let needs_snapshot = usable_log_end(directory, recording.as_ref(), settings).is_none();
        let step = if let Some(content) = journal.settle()? {
            Step::List(content, Listing::begin(&mut archive))
        } else if self.may_fetch(&resources, needs_snapshot) {
            let timeout = match needs_snapshot {
                true if directory.recording_log.has_damaged_snapshot() => DAMAGED_SEARCH_TIMEOUT,
                true => LONG_SEARCH_TIMEOUT,
                false => SEARCH_TIMEOUT,
            };
            let terms = directory.recording_log.terms().into_iter().map(|record| record.term);
            let log_term = terms.max().unwrap_or(LeadershipTermId::NONE);
            Step::Search(LeaderSearch::new(log_term, now.mono + timeout, needs_snapshot))
        } else {
            return self.start(resources, archive, recording, now);
        };
        let (recovery, _) = directory.recovery(settings.consensus.service_count, None);
        let core = Consensus::new(settings.consensus.clone(), &recovery, self.ports.seed, now);
        let introduction = core.status().introduction();
        let stage = SnapshotJoin {
            resources,
            archive,
            recording,
            journal,
            introduction,
            needs_snapshot,
            step,
        };
        self.stage = Stage::SnapshotJoin(Box::new(stage));
        Ok(Work::done(1))
    }

    /// Whether this start may try another fetch. Unless the member needs a snapshot to start, the
    /// others must form a quorum, because they must have a leader while it takes no part in
    /// elections. A member whose snapshots are damaged never ends: it may have pieces that the
    /// others need.
    pub(super) fn may_fetch(&self, resources: &Resources, needs_snapshot: bool) -> bool {
        let StartupContext { directory, settings, fetch_attempts, .. } = &resources.startup;
        let others_min = if needs_snapshot { 1 } else { settings.consensus.quorum() };
        let awaits_repair = needs_snapshot && directory.recording_log.has_damaged_snapshot();
        let may_join = self.config.member.joins_from_snapshot && *fetch_attempts < FETCHES_MAX;
        settings.members.len() > others_min && (awaits_repair || may_join)
    }

    pub(super) fn join_from_snapshot(
        &mut self,
        mut stage: Box<SnapshotJoin>,
        now: Now,
    ) -> Result<Work, StartError> {
        let mut work = stage.resources.step(now)?.and(stage.archive.poll(now)?);
        work = work.and(Work::done(stage.receive_from_members(now)));
        work = work.and(stage.resources.step_repair(&mut stage.archive, now));
        let is_writing = stage.store_identity()?;
        let next = match stage.step {
            _ if is_writing => Next::Continue,
            Step::List(..) | Step::Delete(_) => stage.complete_journal(&self.config, now)?,
            Step::Search(_) | Step::Fetch(_) => stage.fetch(&self.config, now),
        };
        stage.resources.startup.progress.publish(&stage.resources.client.handle());
        if matches!(next, Next::Continue) {
            self.stage = Stage::SnapshotJoin(stage);
            return Ok(work.due(now.mono + POLL_INTERVAL));
        }
        let SnapshotJoin { resources, archive, recording, .. } = *stage;
        match next {
            Next::LookUp => self.look_up_log(resources, archive, now),
            Next::Continue | Next::Start => self.start(resources, archive, recording, now),
        }
    }
}

impl SnapshotJoin {
    /// Returns the number of fragments read.
    fn receive_from_members(&mut self, now: Now) -> usize {
        let Self { resources, step, .. } = self;
        resources.peers.poll_refusals(|member| {
            if let Step::Search(search) = step {
                search.on_leaderless(member);
            }
        });
        let on_message = |message: PeerMessage| match (&mut *step, &message) {
            (Step::Search(search), _) => search.on_message(&message),
            (Step::Fetch(fetch), PeerMessage::NewLeadershipTerm(term)) => {
                fetch.on_leader_message(term, now);
            }
            // This member does not vote yet, so there may be no next leader to hear from.
            (Step::Fetch(fetch), PeerMessage::CanvassPosition(_)) => fetch.doubt_leader(),
            _ => {}
        };
        resources.receive(on_message, now)
    }

    /// Stores the leader's identity before a snapshot of its log is copied. Returns whether that
    /// write is under way.
    fn store_identity(&mut self) -> Result<bool, StartError> {
        let (store, claims) =
            (&mut self.resources.startup.identity, &self.resources.peers.identities);
        store.poll()?;
        if let Step::Fetch(fetch) = &self.step
            && let Some(leader) = fetch.leader()
            && fetch.is_needed()
            && !store.is_writing()
            && store.state().established().is_none()
        {
            let role = IdentityRole::Follower(leader);
            if let Some(state) = next_identity(claims.own(), role, claims.reporting()) {
                store.store(state)?;
            }
        }
        Ok(store.is_writing())
    }

    /// Installs the snapshot that the journal names, deletes the recordings that are no longer
    /// needed, and then removes the journal.
    fn complete_journal(&mut self, config: &Config, now: Now) -> Result<Next, StartError> {
        let Self { resources, archive, recording, journal: file, step, .. } = self;
        let StartupContext { directory, settings, progress, .. } = &mut resources.startup;
        match step {
            Step::List(journal, listing) => {
                let Some(all) = listing.poll(archive)? else { return Ok(Next::Continue) };
                let recordings = (&all[..], recording.as_ref());
                let member = (&mut *directory, config, &*settings);
                install((file, journal), recordings, member, progress, now)?;
                let ids_in_use = directory.recording_log.recording_ids();
                let ids = leftovers(journal, &all, &ids_in_use, settings);
                *step = Step::Delete(Deletions::new(ids));
                Ok(Next::Continue)
            }
            Step::Delete(deletions) => {
                match deletions.poll(archive, now) {
                    Ok(false) => return Ok(Next::Continue),
                    Ok(true) => {}
                    Err(error) => directory.findings.push(format!(
                        "cannot delete an unused recording after a join from a snapshot: {error}"
                    )),
                }
                file.remove()?;
                let is_installed = progress.phase == JoinPhase::Installing;
                progress.phase = if is_installed { JoinPhase::Installed } else { JoinPhase::Idle };
                Ok(Next::LookUp)
            }
            Step::Search(_) | Step::Fetch(_) => Ok(Next::Continue),
        }
    }

    /// Advances the search for the leader, and the fetch that follows it.
    fn fetch(&mut self, config: &Config, now: Now) -> Next {
        let Self { resources, recording, journal, introduction, needs_snapshot, step, .. } = self;
        let StartupContext { directory, settings, archive, progress, fetch_attempts, .. } =
            &mut resources.startup;
        let (handle, peers) = (&resources.client.handle(), &mut resources.peers);
        let context = &mut JoinContext {
            handle,
            config,
            settings,
            archive,
            peers,
            introduction,
            journal,
            progress,
        };
        let log_end = usable_log_end(directory, recording.as_ref(), settings);
        let is_repaired = *needs_snapshot && log_end.is_some();
        let result = match step {
            Step::Search(_) if is_repaired => FetchResult::Unnecessary,
            Step::Search(search) => {
                let Some(leader) = search.poll(context, now) else { return Next::Continue };
                let own_log = recording.clone().filter(|_| log_end.is_none()).map(Box::new);
                let guide = match leader {
                    Some(it) => (log_end < Some(it.log_position)).then_some(Guide::Leader(it)),
                    None => own_log.map(|log| Guide::OwnLog(log, directory.recording_log.terms())),
                };
                if let Some(guide) = guide.filter(|_| config.member.joins_from_snapshot) {
                    // A snapshot from before this log would replace it, and the damaged snapshots.
                    let is_damaged = directory.recording_log.has_damaged_snapshot();
                    let need = match recording.as_ref().filter(|_| is_damaged && log_end.is_none())
                    {
                        Some(log) => Need::Covering(log.start_position),
                        None => Need::IfPurged(log_end),
                    };
                    *step = Step::Fetch(Fetch::new(guide, need, *fetch_attempts));
                    return Next::Continue;
                }
                FetchResult::Unnecessary
            }
            Step::Fetch(fetch) => {
                let was_needed = fetch.is_needed();
                if is_repaired {
                    fetch.cancel();
                }
                match fetch.poll(context, || directory.recording_log.recording_ids(), now) {
                    None => return Next::Continue,
                    // The leader's archive did not report where its log begins, so it is unknown
                    // whether this member needs a snapshot. The module starts without fetching one,
                    // and checks again if it then receives no log.
                    Some(FetchResult::Failed(_)) if !was_needed => FetchResult::Unnecessary,
                    Some(result) => result,
                }
            }
            Step::List(..) | Step::Delete(_) => return Next::Continue,
        };
        *fetch_attempts += 1;
        match result {
            FetchResult::Unnecessary => Next::Start,
            FetchResult::Fetched => Next::LookUp,
            FetchResult::Failed(error) => {
                directory.findings.push(JoinFailed(error).to_string());
                Next::LookUp
            }
        }
    }
}
