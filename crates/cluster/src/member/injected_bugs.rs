//! Bugs that simulation tests inject into the core: see [`runtime::point::is_bug_injected`].

use consensus::fingerprints::FingerprintRule;
use consensus::repair::RepairRule;
use consensus::storage::{StorageRule, StorageRules};
use consensus::{Consensus, ProgressRule, Rules};

/// The name of each bug, and the rule that it switches off.
const BUGS: [(&str, ProgressRule); 6] = [
    ("never-gives-way", ProgressRule::GiveWay),
    ("leads-with-other-state", ProgressRule::GiveWayForState),
    ("stalled-member-stands", ProgressRule::StandAside),
    ("veto-without-limit", ProgressRule::LimitVeto),
    ("gives-way-to-equals", ProgressRule::StayAmongEquals),
    ("waits-for-lost-leader", ProgressRule::EndBackoff),
];

const STORAGE_BUGS: [(&str, StorageRule); 4] = [
    ("copies-over-a-gap", StorageRule::NoGap),
    ("installs-before-the-term", StorageRule::TermBeforeInstall),
    ("copy-outside-the-log", StorageRule::CopyWithinLog),
    ("purges-beyond-own-snapshot", StorageRule::PurgeWithinOwnSnapshot),
];

const FINGERPRINT_BUGS: [(&str, FingerprintRule); 2] = [
    ("fingerprint-of-leader", FingerprintRule::Quorum),
    ("tail-unwitnessed", FingerprintRule::Witness),
];

const REPAIR_BUGS: [(&str, RepairRule); 3] = [
    ("hole-truncates", RepairRule::KeepLog),
    ("hole-votes-short", RepairRule::VoteWithWholeEnd),
    ("piece-of-other-term", RepairRule::SameTerm),
];

/// All rules, unless a simulation test has injected a bug.
pub(crate) fn storage_rules() -> StorageRules {
    let bug = STORAGE_BUGS.into_iter().find(|(name, _)| runtime::point::is_bug_injected(name));
    bug.map_or_else(StorageRules::default, |(_, rule)| StorageRules::without(rule))
}

/// All rules, unless a simulation test has injected a bug.
pub(crate) fn core_rules() -> Rules {
    let (mut rules, holds) = (Rules::default(), |bug| !runtime::point::is_bug_injected(bug));
    rules.vote_saved = holds("vote-not-saved");
    rules.commit_within_recorded = holds("commit-beyond-recorded");
    rules.purge_within_quorum = holds("purge-without-quorum");
    rules.copy_has_own_recording_ids = holds("copy-with-foreign-ids");
    rules.drain_before_hand_over = holds("hand-over-undrained");
    rules.confirm_leadership_for_reads = holds("read-unconfirmed");
    rules.l4_step_down = holds("leads-without-quorum");
    rules.majority_of_known_memberships = holds("ballot-without-old-majority");
    rules.in_force()
}

/// Does nothing without the feature `points` of `runtime`.
pub(crate) fn apply(core: &mut Consensus) {
    for (name, rule) in BUGS {
        if runtime::point::is_bug_injected(name) {
            core.switch_off(rule);
        }
    }
    for (name, rule) in REPAIR_BUGS {
        if runtime::point::is_bug_injected(name) {
            core.switch_off_for_repair(rule);
        }
    }
    for (name, rule) in FINGERPRINT_BUGS {
        if runtime::point::is_bug_injected(name) {
            core.switch_off_for_fingerprints(rule);
        }
    }
}
