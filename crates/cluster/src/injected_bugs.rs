//! Bugs that simulation tests inject into the core: see [`runtime::point::is_bug_injected`].

use consensus::{Consensus, ProgressRule};

/// The name of each bug, and the rule that it switches off.
const BUGS: [(&str, ProgressRule); 10] = [
    ("leads-without-recording", ProgressRule::GiveWayForRecording),
    ("leads-without-replication", ProgressRule::GiveWayForReplication),
    ("leads-without-service", ProgressRule::GiveWayForService),
    ("leads-without-memory", ProgressRule::GiveWayForSharedMemory),
    ("leads-without-ingress", ProgressRule::GiveWayForIngress),
    ("leads-with-other-state", ProgressRule::GiveWayForState),
    ("stalled-member-stands", ProgressRule::StandAside),
    ("veto-without-limit", ProgressRule::LimitVeto),
    ("gives-way-to-equals", ProgressRule::CompareWithOthers),
    ("waits-for-lost-leader", ProgressRule::EndBackoff),
];

/// Does nothing without the feature `points` of `runtime`.
pub(crate) fn apply(core: &mut Consensus) {
    for (name, rule) in BUGS {
        if runtime::point::is_bug_injected(name) {
            core.switch_off(rule);
        }
    }
}
