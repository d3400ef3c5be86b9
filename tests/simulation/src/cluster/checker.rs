//! Checks the state and the files of all members after each step of the world. The ids I-1, I-2 and
//! so on name invariants: see docs/internals/invariants.md, "Invariants".

mod commits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use consensus::Counters;
use runtime::{Nanos, Ports};

use super::LEADERLESS_TIMEOUTS_MAX;
use super::frames::Disk;
use super::log_comparison::{as_index, as_position, find_difference};
use super::node::{CoreView, leader_timeout};
use super::oracle::Oracle;
use super::pieces::Scar;
use super::recovery::{RecoveryQuorum, RecoveryTimes};
use super::resizes::SettledVoters;
use super::votes::Votes;
use super::{records, retention};
use crate::lock;

/// Time in which a running archive reads and checks all its recordings. It reads 64 KiB every 100
/// ms: 7.5 MiB in this time. The recordings of a run are shorter.
const SCRUB_DURATION: Nanos = Nanos::from_secs(12);

/// A position that no log reaches in a run.
const POSITION_MAX: i64 = 1 << 40;

/// What the test knows about a member, over all its restarts.
struct MemberRecord {
    /// The present state of the consensus module. The module updates this value after each pass.
    view: Arc<Mutex<CoreView>>,
    /// The state at the last check.
    last: CoreView,
    disk: Disk,
    /// Highest commit position since the disk of the member was last replaced.
    commit_max: i64,
    /// How much of that the member has recorded. Its log must not end before this position, unless
    /// the disk is corrupt.
    recorded_commit_max: i64,
    /// Whether the log was checked since the last start of the member.
    is_checked_since_start: bool,
    /// Since when the disk counts as corrupt; `None` if it is intact. A restart of the member moves
    /// this time forward, because its archive must then read all files again.
    corrupt_since: Option<Nanos>,
    /// Whether the disk was ever corrupt.
    was_corrupt: bool,
    /// Append position when the process last ended, or before the member last lost a part of its
    /// log. The leader may still count this position for the quorum.
    append_at_exit: i64,
    /// Leadership term when the process last ended.
    term_at_exit: i64,
    /// Term and append position of the member when its disk was replaced. The leader of that term
    /// may still count this position for the quorum.
    state_at_disk_loss: Option<(i64, i64)>,
    /// Number of cluster members in the configuration with which this member started.
    configured_members: usize,
}

impl MemberRecord {
    /// Highest append position that the member may have reported to a leader.
    fn acknowledged_position(&self) -> i64 {
        lock(&self.view).append.max(self.append_at_exit)
    }
}

/// Checks all members of a run. Its state outlives their restarts.
pub(super) struct MemberChecker {
    /// Members with a snapshot must have records of all terms from this position on.
    pub(super) first_term_base: i64,
    /// `None` unless the members change while the cluster runs, and no disk is lost.
    pub(super) settled_voters: Option<SettledVoters>,
    oracle: Arc<Mutex<Oracle>>,
    votes: Arc<Mutex<Votes>>,
    recovery_quorum: RecoveryQuorum,
    members: Vec<MemberRecord>,
    /// The leader of each term.
    leaders: BTreeMap<i64, usize>,
    /// Also those whose winner has never served.
    pub(super) won_terms: BTreeSet<i64>,
    /// The committed log from position 0 on. Bytes that may differ between members, such as session
    /// ids, are set to zero: see [`super::frames`].
    committed: Vec<u8>,
    /// By leadership term: the end of the entries that were first committed in this term.
    commit_end_by_term: BTreeMap<i64, i64>,
    /// Measures times without a leader; `None` until faults end.
    pub(super) recovery: Option<RecoveryTimes>,
    /// Snapshots of the consensus modules, by position.
    snapshots: BTreeMap<i64, Vec<u8>>,
    /// Longest time without a leader that is allowed after faults ended.
    leaderless_max: Nanos,
}

impl MemberChecker {
    pub(super) fn new(
        oracle: Arc<Mutex<Oracle>>,
        votes: Arc<Mutex<Votes>>,
        quorum: usize,
        disks: Vec<Ports>,
    ) -> Self {
        let new_record = |ports| {
            let (view, last) = (Arc::default(), CoreView::default());
            let (disk, corrupt_since) = (Disk::new(ports), None);
            MemberRecord {
                view,
                last,
                disk,
                commit_max: 0,
                recorded_commit_max: 0,
                is_checked_since_start: false,
                corrupt_since,
                was_corrupt: false,
                append_at_exit: 0,
                term_at_exit: -1,
                state_at_disk_loss: None,
                configured_members: 0,
            }
        };
        let members = disks.into_iter().map(new_record).collect();
        Self {
            oracle,
            votes,
            recovery_quorum: RecoveryQuorum::new(quorum),
            members,
            leaders: BTreeMap::new(),
            won_terms: BTreeSet::new(),
            committed: Vec::new(),
            commit_end_by_term: BTreeMap::new(),
            recovery: None,
            first_term_base: 0,
            settled_voters: None,
            snapshots: BTreeMap::new(),
            leaderless_max: Nanos(leader_timeout().0 * LEADERLESS_TIMEOUTS_MAX),
        }
    }

    /// Called before a member starts. `configured_members` is the number of cluster members in its
    /// configuration. Returns the state that the consensus module of the member will update.
    pub(super) fn on_starting(
        &mut self,
        member: usize,
        configured_members: usize,
    ) -> Arc<Mutex<CoreView>> {
        lock(&self.oracle).reset(member);
        let record = &mut self.members[member];
        (record.view, record.last) = (Arc::default(), CoreView::default());
        record.is_checked_since_start = false;
        record.configured_members = configured_members;
        lock(&self.oracle).totals.restarts += u64::from(record.disk.has_log());
        let view = Arc::clone(&record.view);
        self.check_records(member);
        view
    }

    /// Called when a member has ended: adds its counters to the totals of the run.
    pub(super) fn on_ended(&mut self, member: usize) {
        let Counters {
            elections,
            snapshots,
            truncations,
            replications,
            catchups,
            losses,
            regains,
            ..
        } = self.members[member].last.counters;
        let mut oracle = lock(&self.oracle);
        oracle.totals.losses += losses;
        oracle.totals.recovered_losses += regains;
        oracle.totals.elections += elections;
        oracle.totals.snapshots += snapshots;
        oracle.totals.truncations += truncations;
        oracle.totals.replications += replications;
        oracle.totals.catchups += catchups;
        // Adds the driver's counters only if the module has run. Before that, they may be those of
        // an earlier process.
        if self.members[member].last.is_recovered {
            retention::add_counts(self.members[member].disk.ports(), &mut oracle.totals);
            oracle.add_state_comparisons(member, self.members[member].disk.ports());
        }
        oracle.reset(member);
        drop(oracle);
        let record = &mut self.members[member];
        record.append_at_exit = lock(&record.view).append.max(record.last.append);
        record.term_at_exit = record.last.term;
        (record.view, record.last) = (Arc::default(), CoreView::default());
    }

    /// Checks the terms and snapshots in the `recording.log` of a member (I-17).
    fn check_records(&mut self, member: usize) {
        // Skips a corrupt disk: its records are repaired from the write-ahead log only when the
        // member opens them.
        if self.is_corrupt(member) {
            return;
        }
        if let Err(violation) = self.members[member].disk.check_records(self.first_term_base) {
            lock(&self.oracle).fail(format!("I-17: member {member}: {violation}"));
        }
    }

    /// Checks the catalog of a member (I-17). The archive of the member must have recovered the
    /// catalog before. Also checks that the consensus modules of all members have written equal
    /// snapshots at equal positions (I-15).
    fn check_recordings(&mut self, member: usize) {
        if self.is_corrupt(member) {
            return;
        }
        let disk = &self.members[member].disk;
        if let Err(violation) = disk.check_catalog() {
            lock(&self.oracle).fail(format!("I-17: member {member}: {violation}"));
        }
        for (position, bytes) in disk.module_snapshots() {
            let known = self.snapshots.entry(position).or_insert_with(|| bytes.clone());
            if *known != bytes {
                let equal_length =
                    known.iter().zip(&bytes).take_while(|(left, right)| left == right).count();
                lock(&self.oracle).fail(format!(
                    "I-15: the snapshot of member {member} at position {position} has {} bytes, \
                     and that of another member {} bytes. They differ from byte {equal_length} on",
                    bytes.len(),
                    known.len()
                ));
            }
        }
    }

    /// Called when the disk of a member may have become corrupt.
    pub(super) fn mark_corrupt(&mut self, member: usize, now: Nanos) {
        self.members[member].corrupt_since = Some(now);
        self.members[member].was_corrupt = true;
    }

    /// Whether the disk of a member was ever corrupt.
    pub(super) fn was_corrupt(&self, member: usize) -> bool {
        self.members[member].was_corrupt
    }

    /// Whether the disk of a member may be corrupt at present.
    pub(super) fn is_corrupt(&self, member: usize) -> bool {
        self.members[member].corrupt_since.is_some()
    }

    /// Called when a member has started. If its disk may be corrupt, its archive must read all
    /// files again before the disk counts as intact.
    pub(super) fn on_started(&mut self, member: usize, now: Nanos) {
        let since = &mut self.members[member].corrupt_since;
        *since = since.map(|_| now);
    }

    /// Clears `corrupt_since` of disks that are intact again. Returns the members whose disks may
    /// still be corrupt. A disk counts as intact again when it has the whole committed log, the
    /// member's election is complete, and its archive has had the time to read all files.
    pub(super) fn update_corrupt_members(&mut self, now: Nanos) -> Vec<usize> {
        let end = as_position(self.committed.len());
        let mut corrupt = Vec::new();
        for (member, record) in self.members.iter_mut().enumerate() {
            let Some(since) = record.corrupt_since else { continue };
            let is_intact = since + SCRUB_DURATION <= now
                && !record.last.has_lost_entries
                && record.last.is_election_closed()
                && find_difference(&mut record.disk, &self.committed, end).is_none();
            if is_intact {
                record.corrupt_since = None;
            } else {
                corrupt.push(member);
            }
        }
        corrupt
    }

    /// Called when the disk of a member was replaced while the member was down.
    pub(super) fn on_files_lost(&mut self, member: usize) {
        let record = &mut self.members[member];
        (record.commit_max, record.recorded_commit_max) = (0, 0);
        record.state_at_disk_loss = Some((record.term_at_exit, record.append_at_exit));
    }

    /// Sets the `Ports` (access to files) through which the test reads the disk of a member. Call
    /// this after a power cut. The old ports belong to a simulated process on the member's host,
    /// and the power cut has ended that process.
    pub(super) fn set_disk(&mut self, member: usize, ports: Ports) {
        let disk = &mut self.members[member].disk;
        disk.scars = std::mem::replace(disk, Disk::new(ports)).scars;
    }

    /// All damage that the test has done to the pieces of a member, also the repaired one.
    pub(super) fn scars(&self, member: usize) -> &[Scar] {
        &self.members[member].disk.scars
    }

    pub(super) fn add_scar(&mut self, member: usize, scar: Scar) {
        self.members[member].disk.scars.push(scar);
        self.members[member].was_corrupt = true;
    }

    /// The committed log from a position on.
    pub(super) fn committed_log(&self, position: i64) -> &[u8] {
        self.committed.get(as_index(position)..).unwrap_or_default()
    }

    /// The leader at the last check; `None` if there was none. If several members considered
    /// themselves leaders, the one with the newest term.
    pub(super) fn leader(&self) -> Option<usize> {
        let leading = self.members.iter().enumerate().filter(|(_, record)| record.last.is_leading);
        leading.max_by_key(|(_, record)| record.last.term).map(|(member, _)| member)
    }

    /// The state of each member at the last check.
    pub(super) fn views(&self) -> Vec<CoreView> {
        self.members.iter().map(|record| record.last).collect()
    }

    /// From here on all members are voters, whatever they were configured with.
    pub(super) fn end_resizes(&mut self) {
        let count = self.members.len();
        self.members.iter_mut().for_each(|record| record.configured_members = count);
        self.settled_voters = None;
    }

    /// Starts to measure times without a leader. `at` is the time at which the last fault ends.
    pub(super) fn measure_recovery(&mut self, at: Nanos) {
        self.recovery = Some(RecoveryTimes::new(at));
    }

    /// How many leadership terms had a leader so far.
    pub(super) fn terms(&self) -> usize {
        self.leaders.len()
    }

    /// Checks the present state of all members. Returns whether no invariant was violated so far.
    pub(super) fn check(&mut self, now: Nanos) -> bool {
        lock(&self.oracle).now = now;
        for member in 0..self.members.len() {
            let view = *lock(&self.members[member].view);
            if view != self.members[member].last {
                self.check_change(member, view);
                self.members[member].last = view;
            }
            let mut oracle = lock(&self.oracle);
            let progress = oracle.members[member];
            // A service in another process may outlive the module under which it has run.
            let commit =
                if view.starts > 1 { self.members[member].commit_max } else { view.commit };
            if progress.has_started && progress.position > commit {
                let at = progress.position;
                oracle.fail(format!(
                    "I-7: the service of member {member} is at {at}, beyond the commit position \
                     {commit}"
                ));
            }
        }
        if let Some(recovery) = &mut self.recovery {
            let committed = as_position(self.committed.len());
            let views = self.members.iter().map(|record| record.last);
            recovery.update(views, self.recovery_quorum, committed, now);
            if recovery.is_overdue(self.leaderless_max) {
                let millis = recovery.longest_leaderless.as_millis();
                lock(&self.oracle).note_lateness("I-20", &format!("no leader for {millis} ms"));
            }
        }
        let mut oracle = lock(&self.oracle);
        if let Some(at) = oracle.standby.map(|standby| oracle.members[standby].position)
            && at > oracle.committed
        {
            oracle
                .fail(format!("I-7: the service of the standby is at {at}, which is uncommitted"));
        }
        let mut votes = lock(&self.votes);
        oracle.violations.append(&mut votes.violations);
        oracle.first_violation().is_none()
    }

    /// Checks a member whose state has changed since the last check. `view` is the new state.
    fn check_change(&mut self, member: usize, view: CoreView) {
        // A module that starts again in its process knows as little as one in a new process.
        let last = Some(self.members[member].last).filter(|last| last.starts == view.starts);
        let last = last.unwrap_or_default();
        let record = &mut self.members[member];
        if !record.is_checked_since_start {
            record.is_checked_since_start = true;
            self.check_recordings(member);
            let record = &mut self.members[member];
            let (append, committed) = (view.append, record.recorded_commit_max);
            // A member may lose committed entries only if its disk was corrupt. It then recovers
            // them from other members.
            let is_explained = view.has_lost_entries || record.corrupt_since.is_some();
            if append < committed && !is_explained {
                let violation = format!(
                    "I-25: member {member} had committed {committed}, but its log ends at {append}"
                );
                lock(&self.oracle).fail(violation);
            }
        }
        if view.is_election_closed() && !last.is_election_closed() && !view.has_halted {
            self.check_terms_within(member, view.append);
        }
        if view.has_joined && !last.has_joined {
            self.check_installed_term(member, view.term);
        }
        let record = &mut self.members[member];
        record.commit_max = record.commit_max.max(view.commit);
        record.recorded_commit_max = record.recorded_commit_max.max(view.commit.min(view.append));
        self.recovery_quorum.observe(&view);
        let has_changed = self.settled_voters.as_mut().is_some_and(|it| it.observe(&last, &view));
        lock(&self.oracle).totals.member_changes += u64::from(has_changed);
        // The leader may still count the lost part of the log for the quorum.
        if view.has_lost_entries && view.append < last.append {
            record.append_at_exit = last.append;
        }
        if view.summary() != last.summary() {
            self.won_terms.insert(view.term);
            let ((election, term, role), CoreView { append, commit, .. }) = (view.summary(), view);
            lock(&self.oracle).log(format_args!(
                "member {member} {election:?} term {term} append {append} commit {commit}{role}"
            ));
        }
        if view.is_leading {
            let known = self.leaders.insert(view.term, member);
            if let Some(known) = known.filter(|known| *known != member) {
                let violation =
                    format!("I-1: members {known} and {member} both lead term {}", view.term);
                lock(&self.oracle).fail(violation);
            }
            if known.is_none() {
                lock(&self.oracle).totals.leaders += 1;
                self.check_new_leader(member, view.term);
            }
            if last.is_leading && last.term == view.term && view.append < last.append {
                let (from, to) = (last.append, view.append);
                let violation = format!("I-2: log of leader {member} shrank from {from} to {to}");
                lock(&self.oracle).fail(violation);
            }
        }
        // A position that overflowed is negative or above the end of any log (I-13).
        if view.commit < 0 || view.append < 0 || view.term < -1 || view.append > POSITION_MAX {
            lock(&self.oracle).fail(format!("I-13: member {member}: {view:?}"));
            return;
        }
        if view.commit > view.append && !view.has_lost_entries {
            self.check_unrecorded(member, &last, &view);
        }
        if view.commit < last.commit {
            let violation =
                format!("I-6: commit position of member {member} decreased: {last:?}, {view:?}");
            lock(&self.oracle).fail(violation);
        } else if view.commit > last.commit {
            self.check_commit(member, view.term, last.commit, view.commit);
        }
    }

    /// Checks that a member has no term beyond its log when its election closes (I-17).
    fn check_terms_within(&self, member: usize, append: i64) {
        let terms = records::check_terms_within(self.members[member].disk.ports(), append);
        if let Some(violation) = terms.err().filter(|_| !self.is_corrupt(member)) {
            lock(&self.oracle).fail(format!("I-17: member {member}: {violation}"));
        }
    }

    /// Checks that a member has stored the term of the snapshot that it has installed (I-12).
    fn check_installed_term(&self, member: usize, term: i64) {
        let stored = records::stored_term(self.members[member].disk.ports());
        if let Some(stored) = stored.filter(|&it| it < term && !self.is_corrupt(member)) {
            lock(&self.oracle).fail(format!(
                "I-12: member {member} has installed a snapshot of term {term}, but has stored \
                 only term {stored}"
            ));
        }
    }

    /// Checks that a new leader has all entries that were committed in earlier terms (I-4). The
    /// leader may lack entries of newer terms, because the last votes for a term can arrive after a
    /// newer term has begun.
    fn check_new_leader(&mut self, member: usize, term: i64) {
        let voters = self.settled_voters.as_ref();
        let violation = voters.and_then(|it| it.check(member, term, &lock(&self.votes)));
        lock(&self.oracle).violations.extend(violation);
        if self.is_corrupt(member) {
            return;
        }
        let end = self.commit_end_by_term.range(..term).map(|(_, &end)| end).max().unwrap_or(0);
        if let Some(details) = find_difference(&mut self.members[member].disk, &self.committed, end)
        {
            lock(&self.oracle).fail(format!("I-4: leader {member} of term {term}: {details}"));
        }
    }

    /// Describes how the log on a disk differs from the committed log; `None` if it has all of it.
    pub(super) fn compare_with_committed(&self, disk: &mut Disk) -> Option<String> {
        find_difference(disk, &self.committed, as_position(self.committed.len()))
    }

    /// False for a moment after a snapshot, until the archive has stopped its recordings.
    pub(super) fn are_catalogs_settled(&self) -> bool {
        self.members.iter().all(|record| record.disk.check_catalog().is_ok())
    }

    /// Called at the end of a run: checks that every disk has the committed log (I-8).
    pub(super) fn check_final_logs(&mut self) {
        for member in 0..self.members.len() {
            let (disk, end) = (&mut self.members[member].disk, as_position(self.committed.len()));
            if let Some(details) = find_difference(disk, &self.committed, end) {
                lock(&self.oracle).fail(format!("I-8: member {member}: {details}"));
            }
            self.check_records(member);
            self.check_recordings(member);
        }
    }
}
