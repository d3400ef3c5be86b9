//! The state of a member with its digests, and the invariants of the cluster.
//!
//! Ids such as I-12 and S-118 are invariants of docs/internals/model-check.md. Ids such as V2 are
//! rules of docs/internals/election.md. A coarse step combines several events, such as a whole
//! ballot: see docs/internals/model-check.md, "Coarse steps".

use consensus::{LeadershipTermId, Loss, MemberId};
use wire::position::Position;

use crate::fork::History;
use crate::hash::{Renaming, hash_words};
use crate::node::{ENTRY, Entry, Node, index_of, position_of};
use crate::setup::Setup;

/// The complete state of a member, with values that are derived from it once.
#[derive(Clone, Debug)]
pub struct MemberState {
    /// The member.
    pub node: Node,
    /// Numbers of the messages from this member that may arrive while the member is in this state.
    pub deliverable: Vec<u32>,
    /// The digest under each renaming (permutation) of the member ids. Empty in clusters of
    /// more than three members, which have too many renamings.
    pub hashes: Vec<u128>,
    /// Hash of the properties that do not depend on the ids of members. Members are sorted by their
    /// rank. Different members may have the same rank.
    pub rank: u64,
    /// Number of committed entries.
    pub commit_position: usize,
    /// Whether the member won the election of its term.
    pub leads: bool,
    /// The log as the member reads it: see [`Node::readable_log`].
    pub log: Vec<Entry>,
}

impl MemberState {
    /// Creates the state of `node`. `deliverable` and `hashes` are stored in the fields of the same
    /// names.
    #[must_use]
    pub fn new(node: Node, deliverable: Vec<u32>, hashes: Vec<u128>) -> Self {
        let rank = hash_words(|word| {
            word(node.core.status().election_state as i64);
            word(node.core.status().candidate_term.0);
            word(node.core.status().commit_position.0);
            word(node.disk.candidate_term);
            // Packs term and base position into one word. Two different records may give the same
            // word. That is harmless, because different members may have the same rank.
            node.disk.terms.iter().for_each(|record| word(record.term.0 * 1_000 + record.base.0));
            node.disk.log.iter().for_each(|entry| word(i64::from(entry.term)));
        });
        let (commit_position, leads, log) =
            (node.commit_position(), node.leads(), node.readable_log());
        Self { node, deliverable, hashes, rank: rank as u64, commit_position, leads, log }
    }

    /// The digest of a member under a renaming (a permutation of the member ids). If
    /// `with_fine_steps` is false, the digest does not show which timeouts of a canvass have
    /// expired, except for the wait between forced elections (V2).
    ///
    /// Negative constants separate the parts, so that a value cannot count as part of another list.
    #[must_use]
    pub fn hash(node: &Node, with_fine_steps: bool, renaming: &Renaming) -> u128 {
        let rename = |member: MemberId| renaming.of(member);
        let new_id = |member: usize| i64::from(renaming.of(MemberId(member as i32)).0);
        hash_words(|word| {
            word(new_id(node.id));
            node.core.digest(with_fine_steps, &rename, word);
            let disk = &node.disk;
            word(disk.candidate_term);
            // In coarse steps the core's digest shows where each term begins, but not which
            // terms have a record. The records matter, because a term without a record takes its
            // base from the next record, and loses this base when the next record is dropped.
            node.core.status().terms.records().iter().for_each(|record| word(record.term.0));
            word(-7);
            for record in &disk.terms {
                word(record.term.0);
                word(record.base.0);
            }
            word(-3);
            // Member ids are below 16.
            let entry = |entry: &Entry| i64::from(entry.term) * 16 + new_id(entry.leader as usize);
            disk.log.iter().for_each(|known| word(entry(known)));
            let (term, position) = disk.snapshot.unwrap_or((-1, -1));
            [-4, term, position, disk.log_start as i64].into_iter().for_each(&mut *word);
            if let Some(Loss { cut, term, acknowledged }) = disk.loss {
                let cut = cut.map_or(-1, |position| position.0);
                [-6, cut, term.0, acknowledged.0].into_iter().for_each(&mut *word);
            }
            word(-9 - i64::from(node.is_alone));
            word(i64::from(disk.replacements));
            if let Some(known) = &disk.memberships {
                known.digest(&rename, word);
            }
            for list in disk.lists.all() {
                word(list.iter().map(|&member| 1 << rename(member).0).sum());
            }
            node.digest_damage(word);
            let agent = &node.agent;
            if let Some(publication) = &agent.publication {
                word(i64::from(publication.session));
                word(publication.base as i64);
                publication.entries.iter().for_each(|known| word(entry(known)));
            }
            word(-5 - i64::from(agent.is_publication_recorded));
            word(agent.written as i64);
            // Hashes the members as a set of bits, because a renaming changes the order of the
            // members.
            word(agent.replays.iter().map(|&member| 1 << new_id(member)).sum());
            if let Some(image) = &agent.image {
                word(new_id(image.leader));
                word(i64::from(image.session));
                let flags = [image.is_replayed, image.is_live, image.is_joined, image.is_recorded];
                flags.into_iter().for_each(|flag| word(i64::from(flag)));
            }
            word(-7);
            if let Some(replication) = &agent.replication {
                word(new_id(replication.from));
                word(replication.stop as i64);
                word(replication.term);
            }
            word(-8);
            let mut message_hashes: Vec<u128> = agent
                .phase_messages
                .iter()
                .map(|message| hash_words(|w| message.digest(&rename, w)))
                .collect();
            message_hashes.sort_unstable();
            message_hashes.into_iter().for_each(|hash| word(hash as i64));
        })
    }

    /// Whether the member behaves differently after all its timeouts have expired. `before` and
    /// `after` are its states before and after the expiry. A member that stays in the canvass
    /// behaves differently only if it can now force another election (V2), which it could not
    /// before.
    #[must_use]
    pub fn has_expiry_effect(before: &Node, after: &Node) -> bool {
        let canvass = consensus::ElectionState::Canvass;
        let stays = before.core.status().election_state == canvass
            && after.core.status().election_state == canvass;
        !stays || !before.core.status().is_forced_election_due()
    }

    /// Whether this member counts as a copy of a committed entry: the entry is on its disk, or was
    /// lost from it. A lost entry counts, because the member does not vote until it has recovered
    /// (H1). So it cannot help to elect a leader that lacks the entry.
    fn counts_as_copy(&self, index: usize, entry: Entry) -> bool {
        let disk = &self.node.disk;
        let is_lost = |loss: Loss| {
            i64::from(entry.term) <= loss.term.0 && position_of(index + 1) <= loss.acknowledged
        };
        disk.log.get(index) == Some(&entry) || disk.loss.is_some_and(is_lost)
    }

    /// Checks a step of one member. Returns the violation, if there is one. `is_restarted`: the
    /// member restarted in this step; `is_disk_lost`: it got an empty disk.
    #[must_use]
    pub fn violation(
        setup: &Setup,
        before: &Node,
        after: &Node,
        is_restarted: bool,
        is_disk_lost: bool,
    ) -> Option<String> {
        if let Some(halt) = after.core.status().halted {
            // A halt is not a violation if the setup allows lost disks. After such a loss, a member
            // may have to halt so that it does not truncate committed entries (F5).
            return (setup.lost_disks == 0).then(|| format!("stopped with an error: {halt:?}"));
        }
        if !is_disk_lost && after.disk.candidate_term < before.disk.candidate_term {
            let (old, new) = (before.disk.candidate_term, after.disk.candidate_term);
            return Some(format!("I-12: the candidate term on disk fell from {old} to {new}"));
        }
        if !is_restarted && after.commit_position() < before.commit_position() {
            return Some(format!(
                "the commit position fell from {} to {}",
                before.commit_position(),
                after.commit_position()
            ));
        }
        let still_leads = before.leads()
            && after.leads()
            && before.core.status().leadership_term_id == after.core.status().leadership_term_id;
        if still_leads && !after.readable_log().starts_with(&before.readable_log()) {
            return Some(format!("I-2: leader {} changed its log", after.id));
        }
        let written = after.disk.log.len().max(after.agent.written);
        if after.commit_position() > written && after.core.status().loss.is_none() {
            return Some(format!(
                "commits {} entries, but the disk has {:?}",
                after.commit_position(),
                after.disk
            ));
        }
        after
            .disk
            .gap()
            .or_else(|| after.snapshot_mismatch())
            .or_else(|| after.wrong_read(setup))
            .or_else(|| after.wrong_leadership())
            .or_else(|| if setup.checks_term_records { after.term_mismatch() } else { None })
    }
}

impl Node {
    /// The position at which a term begins, according to the term records on disk. A term without a
    /// record begins where the next term with a record does.
    fn base_of(&self, term: LeadershipTermId) -> Option<Position> {
        let record = self.disk.terms.iter().filter(|record| record.term >= term);
        record.min_by_key(|record| record.term).map(|record| record.base)
    }

    /// Describes a snapshot from which the log does not continue, or whose term is not stored.
    /// After a loss, the log may end before the snapshot.
    fn snapshot_mismatch(&self) -> Option<String> {
        let (disk, (term, position)) = (&self.disk, self.disk.snapshot?);
        let last = disk.log.get(index_of(Position(position)).checked_sub(1)?);
        if !last.map_or_else(|| disk.loss.is_some(), |entry| i64::from(entry.term) == term) {
            return Some(format!("the snapshot at {position} is not of the log {:?}", disk.log));
        }
        (disk.candidate_term < term)
            .then(|| format!("P1: has a snapshot of term {term}, but has not stored that term"))
    }

    /// Describes how the term records contradict the recording, if they do.
    fn term_mismatch(&self) -> Option<String> {
        let (terms, log) = (&self.disk.terms, &self.disk.log);
        let is_rising = |pair: &[consensus::TermRecord]| {
            pair[0].term < pair[1].term && pair[0].base <= pair[1].base
        };
        let end = log.len() as i64 * ENTRY;
        // A member records all terms of a copy before it begins that copy.
        let is_copying =
            self.core.status().election_state == consensus::ElectionState::FollowerLogReplication;
        let is_beyond_end = !is_copying && terms.iter().any(|record| record.base.0 > end);
        if !terms.windows(2).all(is_rising) || is_beyond_end {
            return Some(format!(
                "the term records {terms:?} do not fit a log of {} entries",
                log.len()
            ));
        }
        let has_matching_record = |(index, entry): (usize, &Entry)| {
            let at = index as i64 * ENTRY;
            let record = terms.iter().rev().find(|record| record.base.0 <= at);
            record.is_some_and(|record| record.term.0 == i64::from(entry.term))
        };
        if !log.iter().enumerate().all(has_matching_record) {
            return Some(format!("the term records {terms:?} do not match the log {log:?}"));
        }
        None
    }
}

/// History of the whole cluster, which no member knows: all entries that were ever committed, and
/// the leader of each term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ghost {
    /// The longest prefix of the log that any member has committed.
    pub committed: Vec<Entry>,
    /// The term in which each of these entries was first committed.
    pub committed_in: Vec<i64>,
    /// The leader of each term.
    pub leaders: Vec<Option<usize>>,
    /// Disks that were emptied so far without the member noticing it.
    pub lost_disks: u32,
    /// Disks that were replaced so far by empty ones, which the cluster recognises as new.
    pub replaced_disks: u32,
    /// How often a part of a recording became corrupt so far.
    pub corruptions: u32,
    /// How often an entry was damaged so far.
    pub damages: u32,
    /// The history of each member after a fork; empty before it.
    pub histories: Vec<History>,
}

impl Ghost {
    /// The ghost of the first state.
    #[must_use]
    pub fn new(setup: &Setup) -> Self {
        let terms = usize::try_from(setup.terms).unwrap_or(0);
        Self {
            committed: Vec::new(),
            committed_in: Vec::new(),
            leaders: vec![None; terms],
            lost_disks: 0,
            replaced_disks: 0,
            corruptions: 0,
            damages: 0,
            histories: Vec::new(),
        }
    }

    /// The digest under a renaming. `with_history` adds the leaders, and the terms in which
    /// entries were committed. Coarse steps do not need them: a ballot is one step, so the terms
    /// are won in ascending order.
    #[must_use]
    pub fn hash(&self, renaming: &Renaming, with_history: bool) -> u128 {
        let new_id = |member: usize| i64::from(renaming.of(MemberId(member as i32)).0);
        hash_words(|word| {
            for entry in &self.committed {
                word(i64::from(entry.term) * 16 + new_id(usize::from(entry.leader)));
            }
            word(-1);
            if with_history {
                self.committed_in.iter().for_each(|&term| word(term));
                self.leaders.iter().for_each(|leader| word(leader.map_or(-1, new_id)));
            }
            word(i64::from(self.lost_disks));
            word(i64::from(self.corruptions));
            word(i64::from(self.damages));
            word(i64::from(self.replaced_disks));
            let histories = self.histories.iter().enumerate();
            word(histories.map(|(member, &it)| (1 + it as i64) << (2 * new_id(member))).sum());
        })
    }

    /// Minimum number of disks that must have each committed entry: a quorum, less one if a disk
    /// was replaced. If the cluster grows or forks, one disk is enough, because at first there is
    /// only one member. If the members change, the smallest list counts.
    fn copies_min(&self, setup: &Setup) -> usize {
        let replaced = usize::from(self.replaced_disks > 0);
        let quorum = setup
            .lists
            .all()
            .map(|list| list.len() / 2 + 1)
            .min()
            .unwrap_or_else(|| setup.quorum());
        if setup.has_growth || !self.histories.is_empty() { 1 } else { quorum - replaced }
    }

    /// The members for which the invariants hold.
    fn covered<'a>(&self, cluster: &[&'a MemberState]) -> Vec<&'a MemberState> {
        cluster.iter().copied().filter(|member| self.covers(member.node.id)).collect()
    }

    /// Adds a step of `member` to the history, and checks these invariants:
    /// - A term has only one leader (I-1), and this leader has all entries that were committed in
    ///   earlier terms (I-4).
    /// - All members commit the same entries (I-3), and only entries that they have (I-6).
    /// - Committed entries are on the disks of a quorum (I-5).
    ///
    /// `cluster`: all members after the step. `is_new_leader`: `member` did not lead before the
    /// step.
    ///
    /// # Errors
    ///
    /// Description of the violation.
    pub fn extended(
        mut self,
        setup: &Setup,
        cluster: &[&MemberState],
        member: usize,
        is_new_leader: bool,
    ) -> Result<Self, String> {
        if self.lost_disks > 0 {
            // A member that does not notice its empty disk may vote at once, so the invariants of
            // the cluster no longer hold. `MemberState::violation` still checks
            // that a member does not truncate what it committed itself.
            return Ok(self);
        }
        if !self.covers(member) {
            return Ok(self);
        }
        let (own, cluster) = (cluster[member], self.covered(cluster));
        let term = own.node.core.status().leadership_term_id;
        if own.leads && is_new_leader {
            let index = usize::try_from(term.0).unwrap_or(0);
            match self.leaders.get_mut(index) {
                Some(Some(other)) if *other != member => {
                    let other = *other;
                    return Err(format!("members {other} and {member} both led term {}", term.0));
                }
                Some(leader) => *leader = Some(member),
                None => {}
            }
            // In coarse steps the terms are won in ascending order, so all committed entries are
            // from terms before the new leader's.
            let is_older = |before: &&i64| setup.is_coarse || **before < term.0;
            let required = self.committed_in.iter().take_while(is_older).count();
            if !own.log.starts_with(&self.committed[..required]) {
                let committed = &self.committed;
                return Err(format!(
                    "leader {member} of term {} lacks some of {committed:?}",
                    term.0
                ));
            }
        }
        let common = own.commit_position.min(self.committed.len());
        // A member that lost a part of its log may lack entries that it has committed.
        let compared = if own.node.core.status().loss.is_some() { own.log.len() } else { common };
        let compared = compared.min(common);
        if own.log.get(..compared) != self.committed.get(..compared) {
            let (log, committed) = (&own.log, &self.committed);
            return Err(format!(
                "member {member} commits {} entries of {log:?}, expected {committed:?}",
                own.commit_position
            ));
        }
        // Entries that no member has committed before this step.
        for index in common..own.commit_position {
            let Some(&entry) = own.log.get(index) else {
                return Err(format!(
                    "member {member} commits entry {index}, which it does not have"
                ));
            };
            let copies = cluster.iter().filter(|other| other.counts_as_copy(index, entry)).count();
            // A fork begins with one copy, but its new entries need a quorum too.
            let required =
                if self.histories.is_empty() { self.copies_min(setup) } else { setup.quorum() };
            if copies < required {
                return Err(format!(
                    "member {member} commits entry {index}, which is on {copies} disks"
                ));
            }
            let lacks = |other: &&&MemberState| {
                other.leads
                    && other.node.core.status().leadership_term_id > term
                    && other.log.get(index) != Some(&entry)
            };
            if let Some(leader) = cluster.iter().find(lacks) {
                let later = leader.node.core.status().leadership_term_id.0;
                return Err(format!(
                    "member {member} commits entry {index}, which the leader of term {later} lacks"
                ));
            }
            self.committed.push(entry);
            self.committed_in.push(term.0);
        }
        Ok(self)
    }

    /// Checks these invariants in a state of the cluster:
    /// - Committed entries are on the disks of a quorum (I-5), and so is the term record of a
    ///   leader whose election is complete (S-118).
    /// - Two logs with an entry of the same term at the same position are equal up to this entry
    ///   (I-2).
    /// - A term has only one leader (I-1).
    ///
    /// # Errors
    ///
    /// Description of the violation.
    pub fn check(&self, setup: &Setup, cluster: &[&MemberState]) -> Result<(), String> {
        if self.lost_disks > 0 {
            return Ok(());
        }
        let cluster = self.covered(cluster);
        for (index, &entry) in self.committed.iter().enumerate() {
            let copies =
                cluster.iter().filter(|member| member.counts_as_copy(index, entry)).count();
            if copies < self.copies_min(setup) {
                return Err(format!("committed entry {index} is on {copies} disks"));
            }
        }
        for leader in cluster.iter().filter(|member| member.node.core.status().is_leading) {
            let (term, id) = (leader.node.core.status().leadership_term_id, leader.node.id);
            let base = leader.node.base_of(term);
            let has_record = |member: &&&MemberState| {
                let is_lost = member.node.disk.loss.is_some_and(|loss| loss.term >= term);
                member.node.base_of(term) == base || is_lost
            };
            let copies = cluster.iter().filter(has_record).count();
            if base.is_none() || copies < self.copies_min(setup) {
                return Err(format!(
                    "member {id} leads in term {}, whose record is on {copies} disks",
                    term.0
                ));
            }
        }
        for (number, left) in cluster.iter().enumerate() {
            for right in cluster.iter().skip(number + 1) {
                let (left_node, right_node) = (&left.node, &right.node);
                let same_term = left_node.core.status().leadership_term_id
                    == right_node.core.status().leadership_term_id;
                if left.leads && right.leads && same_term {
                    return Err(format!(
                        "members {} and {} both lead one term",
                        left_node.id, right_node.id
                    ));
                }
                let (left_log, right_log) = (&left.log, &right.log);
                let shared = (0..left_log.len().min(right_log.len())).rev();
                let last =
                    shared.into_iter().find(|&index| left_log[index].term == right_log[index].term);
                if last.is_some_and(|last| left_log[..=last] != right_log[..=last]) {
                    return Err(format!(
                        "logs differ up to an entry of the same term: {left_log:?} {right_log:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}
