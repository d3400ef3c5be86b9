//! Checks what members commit: I-3, I-5 and I-6.

use super::{CoreView, MemberChecker, MemberRecord};
use crate::cluster::log_comparison::{as_index, as_position, describe_difference};
use crate::lock;

impl MemberChecker {
    /// Checks a member that has committed more than it has recorded (I-6). Only a leader may get
    /// there, through a quorum of the others. Its archive must catch up before it follows.
    pub(super) fn check_unrecorded(&self, member: usize, last: &CoreView, view: &CoreView) {
        let CoreView { commit, append, .. } = *view;
        let others = self.members.iter().enumerate().filter(|(other, _)| *other != member);
        let copies = others.filter(|(_, it)| it.acknowledged_position() >= commit).count();
        let is_allowed = if commit > last.commit {
            // The voters may have changed before or after the commit.
            let voters = last.voters.count_ones().min(view.voters.count_ones());
            (last.is_leading || view.is_leading) && copies > voters as usize / 2
        } else {
            last.append <= append && (view.is_leading || !view.is_election_closed())
        };
        if !is_allowed && !view.has_halted {
            lock(&self.oracle).fail(format!(
                "I-6: member {member} commits {commit}, but recorded only {append}; {copies} \
                 others have recorded that"
            ));
        }
    }

    /// Checks what a member commits between two positions. Its disk must have these entries, and
    /// other members must not have committed different ones there (I-3, I-6). If no member has
    /// committed them before, more than half of the members must have them (I-5).
    ///
    /// Disks that may be corrupt are not compared now, but at the end of the run. For I-5, such a
    /// disk counts as having the entries if its member may have acknowledged them.
    pub(super) fn check_commit(&mut self, member: usize, term: i64, from: i64, to: i64) {
        let committed_end = as_position(self.committed.len());
        if !self.is_corrupt(member) && !self.has_committed_log(member, from, to) {
            return;
        }
        if to <= committed_end {
            return;
        }
        let may_have_copy = |record: &&MemberRecord| {
            record.corrupt_since.is_some() && record.acknowledged_position() >= to
        };
        let copies_on_corrupt_disks = self.members.iter().filter(may_have_copy).count();
        let is_corrupt = self.is_corrupt(member);
        let (mut copies, mut copy_in_same_term, mut lost_copies) = (Vec::new(), None, 0);
        let voters = self.settled_voters.as_ref().map(|_| lock(&self.members[member].view).voters);
        let counts = |index: usize| voters.is_none_or(|voters| voters >> index & 1 == 1);
        let counted = self.members.iter_mut().enumerate().filter(|it| counts(it.0)).map(|it| it.1);
        for record in counted.filter(|record| record.corrupt_since.is_none()) {
            let copy = record.disk.log(committed_end, to);
            // Only a member that is in `term` is certain to have the bytes of that term's leader. A
            // member that has just started, or that follows another leader, may have other bytes.
            if lock(&record.view).term == term {
                copy_in_same_term = copy_in_same_term.or_else(|| copy.clone());
            }
            // The leader may count entries that this member acknowledged before its disk was
            // replaced.
            let had_entries = record
                .state_at_disk_loss
                .is_some_and(|(lost_in, end)| lost_in == term && end >= to);
            lost_copies += usize::from(copy.is_none() && had_entries);
            copies.extend(copy);
        }
        // The bytes that `member` commits. If the disk of `member` may be corrupt, they are read
        // from another member in the same term. If no such member has them, they are read from the
        // disk of `member` after all.
        let entries = copy_in_same_term
            .filter(|_| is_corrupt)
            .or_else(|| self.members[member].disk.log(committed_end, to));
        let entries = entries.unwrap_or_default();
        let copies = copies.iter().filter(|it| **it == entries).count()
            + copies_on_corrupt_disks
            + lost_copies;
        let mut oracle = lock(&self.oracle);
        // Otherwise the size of the quorum follows from the leader's configuration.
        let configured_members = self.members[self.leader().unwrap_or(member)].configured_members;
        if copies <= voters.map_or(configured_members, |it| it.count_ones() as usize) / 2 {
            oracle.fail(format!(
                "I-5: member {member} commits {committed_end}..{to}, but only {copies} disks \
                 have these entries"
            ));
        }
        oracle.committed = to;
        oracle.totals.committed += (to - committed_end).cast_unsigned();
        self.committed.extend_from_slice(&entries);
        self.commit_end_by_term.insert(term, to);
    }

    /// Whether the disk of a member has the entries that the member commits, and no other member
    /// has committed different ones there. If not, records the violation.
    fn has_committed_log(&mut self, member: usize, from: i64, to: i64) -> bool {
        let committed_end = as_position(self.committed.len());
        let (first, log) = self.members[member].disk.retained_log(from, to);
        let (begin, end) = (as_index(first), as_index(to.min(committed_end)));
        let violation = match log {
            None => format!("I-6: member {member} commits {from}..{to}, which its disk lacks"),
            Some(_) if first > committed_end => {
                format!(
                    "I-6: member {member} commits from {first}, but the committed log ends at \
                     {committed_end}"
                )
            }
            Some(log) if end > begin && log[..end - begin] != self.committed[begin..end] => {
                let details = describe_difference(Some(log), &self.committed[begin..end], first);
                format!("I-3: member {member} commits different entries: {details}")
            }
            Some(_) => return true,
        };
        lock(&self.oracle).fail(violation);
        false
    }
}
