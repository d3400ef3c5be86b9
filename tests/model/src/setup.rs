//! Settings of a search: bounds, faults, and the rules that are switched on.
//!
//! Ids such as P1 or H4 are rules of docs/internals/election.md. For the other rule names, and for
//! invariants such as I-17, see docs/internals/model-check.md.

use consensus::repair::RepairRule;
use consensus::storage::{StorageRule, StorageRules};
use consensus::{ProgressRule, Rules};

use crate::lists::Lists;
use crate::storage::SNAPSHOT_ENTRIES_MAX;
use crate::world::{MEMBERS_MAX, SLOT_COUNT};

/// A check of rule R5 that the agent has to make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PieceCheck {
    /// The source takes its claim again after it has read.
    AfterRead,
    /// The asker cuts a piece where the term ends in its own log.
    OwnEnd,
}

/// Bounds, faults and rules of a search.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// Number of members, at most 5.
    pub members: usize,
    /// Number of leadership terms. Their ids begin at 0.
    pub terms: i64,
    /// Maximum number of log entries.
    pub entries: usize,
    /// A whole ballot is one step, and so is a whole exchange of messages between a member and a
    /// leader. docs/internals/model-check.md explains these coarse steps.
    pub is_coarse: bool,
    /// Number of delayed messages that may still arrive after their sender changed state.
    pub late_messages: usize,
    /// Members may crash, and restart, between any two durable operations.
    pub has_crashes: bool,
    /// A follower's image of the leader's log may close. If this is false, a follower that loses
    /// its leader receives no more data, but its image stays open.
    pub has_image_closures: bool,
    /// Members take snapshots at their commit position, and restart from them.
    pub has_snapshots: bool,
    /// Members purge their logs, and use copies of snapshots. Needs `has_snapshots`.
    pub has_purges: bool,
    /// Members restart, and install a snapshot of any committed position.
    pub has_installs: bool,
    /// An operator runs `keep-log` on one member at any time: see [`crate::fork`].
    pub has_fork: bool,
    /// Members drop the messages of those with another history.
    pub compares_identities: bool,
    /// Maximum number of lost disks: the member gets an empty disk, and does not notice the change.
    pub lost_disks: u32,
    /// Maximum number of replaced disks: the member gets an empty disk, and all members notice that
    /// it is not the old one (docs/internals/safety.md).
    pub replaced_disks: u32,
    /// At first, the member list of member 0 contains only member 0. Later that member restarts
    /// with the list of all members.
    pub has_growth: bool,
    /// The members change while the cluster runs: see [`crate::lists`].
    pub lists: Lists,
    /// Maximum number of times that a part of a recording becomes corrupt, and is truncated.
    pub corruptions: u32,
    /// Maximum number of starts from an older copy. They count as corruptions too.
    pub older_copies: u32,
    /// A member that starts compares its log with the reports of the others. The search has no such
    /// reports, so this is set only for a start from an older copy.
    pub awaits_reminders: bool,
    /// Maximum number of times that an entry is damaged: see [`crate::repair`].
    pub damages: u32,
    /// The read of a piece, and its way to the asker, may take any time.
    pub has_slow_pieces: bool,
    /// Members may give up a hole, as under a leader that answers no requests for pieces.
    pub has_give_ups: bool,
    /// Leaders that wait for a quorum may announce a lower commit position than the real one, as
    /// Aeron's leaders do.
    pub has_lower_commits: bool,
    /// The term records of each member must match its recording in every state (I-17).
    pub checks_term_records: bool,
    /// States that differ only in the ids of members count as one.
    pub is_symmetric: bool,
    /// If this is not 0, the search checks that member states with equal digests react alike
    /// to each event. For this check it keeps up to this number of additional member states for
    /// each digest.
    pub kept_per_digest: usize,
    /// Time passes evenly for all members, which the liveness check requires. Otherwise any timeout
    /// may expire at any time.
    pub has_even_time: bool,
    /// The rules of consensus that all members follow.
    pub rules: Rules,
    /// The rules for purges and for snapshots of other members.
    pub storage_rules: StorageRules,
    /// A rule of docs/internals/progress.md that no member follows.
    pub switched_off: Option<ProgressRule>,
    /// A rule for holes that no member follows.
    pub skipped_repair_rule: Option<RepairRule>,
    /// A check of pieces that no member makes.
    pub skipped_check: Option<PieceCheck>,
}

impl Setup {
    /// Three members within these bounds, with the defaults of a full search.
    #[must_use]
    pub fn new(terms: i64, entries: usize) -> Self {
        Self {
            members: 3,
            terms,
            entries,
            is_coarse: true,
            late_messages: 0,
            has_crashes: true,
            has_image_closures: false,
            has_snapshots: false,
            has_purges: false,
            has_installs: false,
            has_fork: false,
            compares_identities: true,
            lost_disks: 0,
            replaced_disks: 0,
            has_growth: false,
            lists: Lists::default(),
            corruptions: 0,
            older_copies: 0,
            awaits_reminders: false,
            damages: 0,
            has_slow_pieces: false,
            has_give_ups: false,
            has_lower_commits: false,
            checks_term_records: true,
            is_symmetric: true,
            kept_per_digest: 0,
            has_even_time: false,
            rules: Rules::default(),
            storage_rules: StorageRules::default(),
            switched_off: None,
            skipped_repair_rule: None,
            skipped_check: None,
        }
    }

    /// The same settings with one more rule switched off. `None` if no rule has this name.
    #[must_use]
    pub fn without(mut self, rule: &str) -> Option<Self> {
        match (progress_rule_named(rule), storage_rule_named(rule), repair_rule_named(rule)) {
            (Some(rule), ..) => self.switched_off = Some(rule),
            (_, Some(rule), _) => self.storage_rules = StorageRules::without(rule),
            (.., Some(rule)) => self.skipped_repair_rule = Some(rule),
            _ if rule.eq_ignore_ascii_case("reread") => {
                self.skipped_check = Some(PieceCheck::AfterRead)
            }
            _ if rule.eq_ignore_ascii_case("end") => self.skipped_check = Some(PieceCheck::OwnEnd),
            _ if rule.eq_ignore_ascii_case("identity") => self.compares_identities = false,
            _ => *rule_named(&mut self.rules, rule)? = false,
        }
        Some(self)
    }

    /// The same settings with purges, and with the snapshots and installations that these need.
    #[must_use]
    pub const fn with_purges(self) -> Self {
        Self { has_snapshots: true, has_purges: true, has_installs: true, ..self }
    }

    /// Checks that a cluster state has room for the members and late messages.
    ///
    /// # Errors
    /// There are too many members or late messages, or no member.
    pub fn check(&self) -> Result<(), String> {
        let Self { members, late_messages, .. } = *self;
        if !(1..=MEMBERS_MAX).contains(&members) {
            return Err(format!("--members {members}: expected 1 to {MEMBERS_MAX}"));
        }
        if let Some(id) = self.lists.all().flatten().find(|id| id.0 as usize >= members) {
            return Err(format!("--lists: member {} is not among {members} members", id.0));
        }
        if self.replaced_disks > 0 && self.lists.all().any(|list| list.len() == 1) {
            return Err("--lists: a single member does not survive a replaced disk".into());
        }
        if self.has_installs && self.entries > SNAPSHOT_ENTRIES_MAX {
            let entries = self.entries;
            return Err(format!(
                "--entries {entries}: expected at most {SNAPSHOT_ENTRIES_MAX} with installs"
            ));
        }
        // A cluster state has one slot for each member, one for the history of the cluster, and one
        // for each late message.
        let late_max = SLOT_COUNT - 1 - members;
        if late_messages > late_max {
            return Err(format!(
                "--late {late_messages}: expected at most {late_max} with {members} members"
            ));
        }
        Ok(())
    }

    /// Whether a leader's `StopCatchup` for one replay can arrive so late that the follower is
    /// already receiving the next replay.
    ///
    /// A leader sends `StopCatchup` to the followers in
    /// [`Agent::replays`](crate::node::Agent::replays), and to every follower that reports that it
    /// is catching up. A follower that is not catching up ignores the message. So `replays` affects
    /// the outcome only if the message can arrive late. Otherwise the search leaves `replays`
    /// empty, which reduces the number of states.
    #[must_use]
    pub fn has_late_stop_catchup(&self) -> bool {
        !self.is_coarse || self.late_messages > 0
    }

    /// Whether members send introductions (docs/internals/safety.md). An introduction
    /// identifies the disk of the sender, and lists the memberships that the sender knows. Without
    /// replaced disks and new members, introductions never change, so the search leaves them out.
    #[must_use]
    pub fn has_introductions(&self) -> bool {
        self.replaced_disks > 0 || self.has_growth || self.has_fork || self.has_lists()
    }

    /// Whether the members change while the cluster runs.
    #[must_use]
    pub fn has_lists(&self) -> bool {
        self.lists != Lists::default()
    }

    /// The number of members that form a quorum.
    #[must_use]
    pub fn quorum(&self) -> usize {
        self.members / 2 + 1
    }
}

fn progress_rule_named(name: &str) -> Option<ProgressRule> {
    Some(match name.to_ascii_lowercase().as_str() {
        "stall" => ProgressRule::GiveWay,
        "state" => ProgressRule::GiveWayForState,
        "aside" => ProgressRule::StandAside,
        "veto" => ProgressRule::LimitVeto,
        _ => return None,
    })
}

fn storage_rule_named(name: &str) -> Option<StorageRule> {
    Some(match name.to_ascii_lowercase().as_str() {
        "gap" => StorageRule::NoGap,
        "loss" => StorageRule::LossBeforeInstall,
        "term" => StorageRule::TermBeforeInstall,
        "copy" => StorageRule::CopyWithinLog,
        "own" => StorageRule::PurgeWithinOwnSnapshot,
        "quorum" => StorageRule::PurgeWithinQuorum,
        _ => return None,
    })
}

fn repair_rule_named(name: &str) -> Option<RepairRule> {
    Some(match name.to_ascii_lowercase().as_str() {
        "r1" => RepairRule::KeepLog,
        "r2" => RepairRule::VoteWithWholeEnd,
        "r3" => RepairRule::StandBack,
        "r4" => RepairRule::NoAcknowledgement,
        "r5" => RepairRule::SameTerm,
        "r6" => RepairRule::GiveUpUnderLeader,
        _ => return None,
    })
}

/// The switch of the rule with this name, in upper or lower case. `None` if there is no such rule.
fn rule_named<'a>(rules: &'a mut Rules, name: &str) -> Option<&'a mut bool> {
    Some(match name.to_ascii_lowercase().as_str() {
        "p1" => &mut rules.p1_persist_before_vote,
        "p2" => &mut rules.p2_term_first,
        "p3" => &mut rules.p3_drop_terms_past_end_at_load,
        "l1" => &mut rules.l1_record_term_on_entry,
        "l2" => &mut rules.l2_count_own_term_only,
        "l3" => &mut rules.l3_readiness_of_recorded_term,
        "l4" => &mut rules.l4_step_down,
        "f1" => &mut rules.f1_compare_tables,
        "f2" => &mut rules.f2_term_before_data,
        "f3" => &mut rules.f3_term_before_append_position,
        "f4" => &mut rules.f4_commit_of_adopted_leader,
        "f5" => &mut rules.f5_never_cut_committed,
        "f6" => &mut rules.f6_refuse_incoherent_terms,
        "v1" => &mut rules.v1_promise,
        "v2" => &mut rules.v2_way_out,
        "v3" => &mut rules.v3_answer_older_leader,
        "h1" => &mut rules.h1_silent_after_loss,
        "h2" => &mut rules.h2_whole_before_regained,
        "h3" => &mut rules.h3_loss_before_cut,
        "h4" => &mut rules.h4_own_terms_bind,
        "known" => &mut rules.majority_of_known_memberships,
        "store" => &mut rules.store_proposed_membership,
        "settle" => &mut rules.settle_by_commit,
        "commit" => &mut rules.commit_within_recorded,
        "vote" => &mut rules.vote_saved,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_that_is_named_is_switched_off() {
        let setup = Setup::new(2, 1).without("p1").and_then(|setup| setup.without("F1")).unwrap();
        assert!(!setup.rules.p1_persist_before_vote && !setup.rules.f1_compare_tables);
        assert!(setup.rules.p2_term_first);
        assert!(setup.without("p9").is_none());
    }

    #[test]
    fn more_members_or_late_messages_than_a_state_has_room_for_are_refused() {
        let check =
            |members, late_messages| Setup { members, late_messages, ..Setup::new(2, 1) }.check();
        // A state has 10 slots. The history takes one of them.
        assert_eq!(check(5, 4), Ok(()));
        assert_eq!(check(6, 0), Err("--members 6: expected 1 to 5".to_string()));
        assert!(check(0, 0).is_err() && check(5, 5).is_err() && check(3, 7).is_err());
    }
}
