//! The counters from which health checks, metrics and events follow.

use consensus::Health;
use wire::cluster::progress::{self as types, MemberCondition};

use crate::member::Member;
use crate::options::members::ClusterMember;

wire::counters! {
    pub(super) const COUNTERS;
    /// Why this member is stalled: 0 not, 1 recording, 2 replication, 3 reception, 4 service, 5
    /// slow service, 6 state differs, 7 shared memory, 8 ingress.
    STALL_CAUSE = types::STALL_CAUSE_TYPE.0, "Cluster stall cause";
    /// For how long it has been stalled.
    STALL_DURATION = types::STALL_DURATION_TYPE.0, "Cluster stall duration in ns";
    /// How long the leader's commit position has stood still while entries wait.
    COMMIT_WAIT = types::COMMIT_WAIT_TYPE.0, "Cluster commit wait in ns";
    /// How long the slowest service has not advanced although it has work.
    SERVICE_WAIT = types::SERVICE_WAIT_TYPE.0, "Cluster service wait in ns";
    /// Sound members, as the leader reports them; -1 if not known.
    SOUND_MEMBERS = types::SOUND_MEMBERS_TYPE.0, "Cluster sound member count";
    /// The leader; -1 if not known.
    LEADER_ID = types::LEADER_ID_TYPE.0, "Cluster leader member id";
    /// One for each member, which the label names: 0 sound, -1 not heard, -2 in an election, -3 not
    /// known, -4 lacks events of the feed, else the cause of its stall.
    CONDITION = types::MEMBER_CONDITION_TYPE.0, "Cluster member condition";
    /// How often this member gave up its leadership because it was stalled.
    GIVE_WAY_COUNT = types::GIVE_WAY_COUNT_TYPE.0, "Cluster give way count";
    /// The cause for which it last did so.
    GIVE_WAY_CAUSE = types::GIVE_WAY_CAUSE_TYPE.0, "Cluster give way cause";
    /// The present stall timeout.
    STALL_TIMEOUT = types::STALL_TIMEOUT_TYPE.0, "Cluster stall timeout in ns";
    /// How long the services have lagged while those of another member kept up.
    BEHIND_OTHERS = types::SERVICE_BEHIND_OTHERS_TYPE.0, "Cluster service behind others in ns";
}

/// `shown` has the members whose endpoints are in the labels.
pub(super) fn publish(member: &mut Member, health: &Health, shown: &mut Vec<ClusterMember>) {
    let Member { core, counters, settings, .. } = member;
    counters.set(STALL_DURATION, health.stall_duration.0);
    counters.set(STALL_TIMEOUT, health.stall_timeout.0);
    counters.set(COMMIT_WAIT, health.commit_wait.0);
    counters.set(SERVICE_WAIT, health.service_wait.0);
    counters.set(BEHIND_OTHERS, health.service_behind_others.0);
    counters.set(SOUND_MEMBERS, health.sound_members.map_or(-1, |count| count as i64));
    counters.set(LEADER_ID, core.status().leader.map_or(-1, |leader| leader.0.into()));
    counters.set(GIVE_WAY_CAUSE, health.give_way_cause.code().into());
    counters.set(GIVE_WAY_COUNT, health.give_way_count.cast_signed());
    // The cause comes last, so that a reader that sees it also sees its duration.
    let version = || concat!(" version=", env!("CARGO_PKG_VERSION")).into();
    counters.set_detailed(STALL_CAUSE, None, version, health.stall.code().into());
    if *shown != settings.members {
        shown.retain(|it| settings.members.contains(it));
        counters.retain(CONDITION, |id| shown.iter().any(|it| it.id.0 == id));
        shown.clone_from(&settings.members);
    }
    for ClusterMember { id, consensus, .. } in &settings.members {
        let condition = match core.status().peers_progress().find(|it| it.member == *id) {
            Some(peer) => peer.condition,
            None if *id == settings.own.id => health.condition,
            None => MemberCondition::Unknown,
        };
        let label = || format!(" memberId={} endpoint={consensus}", id.0);
        counters.set_detailed(CONDITION, Some(id.0), label, condition.code());
    }
}
