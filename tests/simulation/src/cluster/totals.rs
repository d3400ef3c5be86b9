//! Counts of one run of the simulation test of clusters.

use crate::totals::totals;

totals! {
    /// Messages that clients submitted.
    submitted: "messages submitted",
    /// Submitted messages that are longer than a datagram.
    fragmented: "fragmented messages submitted",
    /// Answers that clients received, one per message.
    acknowledged: "messages acknowledged",
    /// Queries that were answered.
    queries: "queries answered",
    /// Queries that take long.
    slow_queries: "slow queries sent",
    /// How often a member has run one of them.
    slow_query_runs: "slow queries run",
    /// Reports that clients received.
    reports: "reports received",
    /// Cursors of another history that recipients began with.
    refused_cursors: "cursors of reports refused",
    /// How often a member compared its state hash with that of another member.
    state_comparisons: "state hashes compared",
    /// Log events that the service of a standby applied.
    standby_events: "log events applied by a standby",
    /// Log events, each counted when the first member applied it.
    applied: "log events applied",
    /// Log events that were applied by further members, or again after a restart.
    applied_again: "log events applied again (other members, restarts)",
    /// Timers that fired.
    timers: "timers fired",
    /// Timers that fired although the service had cancelled or moved them.
    late_timers: "timers fired after being cancelled or moved",
    /// Messages that the service sent to itself.
    service_messages: "service messages",
    /// Committed bytes of the log. Each counts once, not once per member.
    committed: "bytes committed",
    /// Leadership terms whose leader completed its election.
    leaders: "leaders",
    /// Lasting faults that began on a leader.
    sick_leaders: "lasting faults on a leader",
    /// Elections that added or removed a member while the cluster ran.
    member_changes: "changes of members",
    /// Transfers of leadership that an operator requested.
    requested_transfers: "transfers of leadership on request",
    /// Transfers of leadership by a leader that was shutting down.
    shutdown_transfers: "transfers of leadership before a shutdown",
    /// Elections that members entered.
    elections: "elections entered",
    /// Votes of members, including those of candidates for themselves.
    votes: "votes",
    /// Logs that were truncated.
    truncations: "truncations",
    /// How often a member began to copy a part of the log from the archive of its leader.
    replications: "replications",
    /// How often a follower began to catch up by a replay from its leader.
    catchups: "catch-ups",
    /// How often a member lost a part of its log.
    losses: "partial log losses",
    /// How often a member recovered the whole lost part of its log.
    recovered_losses: "logs recovered after a loss",
    /// Snapshots that members recorded.
    snapshots: "snapshots",
    /// Snapshots that one follower took while the other members took none.
    follower_snapshots: "snapshots by a follower",
    /// Snapshots that members copied from another member outside of an election.
    copied_snapshots: "snapshots copied",
    /// Old snapshots that members removed.
    removed_snapshots: "snapshots removed",
    /// How often a member removed segments from the start of its log.
    purges: "purges",
    /// Starts of members from a snapshot.
    snapshot_restarts: "restarts from a snapshot",
    /// How often a member joined the cluster from a snapshot of another member.
    joins: "joins from a snapshot",
    /// How often a member that was already running joined from a snapshot. Such a join restarts the
    /// member's services.
    running_joins: "joins of running members",
    /// Starts of members that had a log on their disk.
    restarts: "restarts with a log",
    /// Members killed just after they voted.
    vote_kills: "members killed after a vote",
    /// Members that ended because of a full disk.
    full_disk_exits: "members ended by a full disk",
    /// Members that ended because of failed syncs.
    failed_sync_exits: "members ended by a failed sync",
    /// Members that ended because of any other fault.
    other_exits: "members ended by other faults",
    /// Sessions that clients lost and reopened.
    sessions_lost: "sessions lost",
    /// Datagrams that were sent.
    datagrams: "datagrams",
    /// Datagrams that were encrypted.
    sealed: "sealed",
    /// Runs in which all drivers required encryption.
    encrypted_runs: "runs that require encryption",
    /// Switches of the rules, each time that a member has applied one.
    switches: "switches of rules applied",
    /// Earlier members that got the present program.
    upgrades: "upgrades of earlier members",
    /// Events of the feed that consumers have received.
    consumed: "events consumed",
    /// Requests that got the answer which their idempotency key had got before.
    repeated_keys: "keys repeated",
    /// Requests that were refused because there was no room for their key.
    refused_keys: "keys without room",
    /// Commands that the shop has answered.
    shop_answers: "commands answered by the shop",
    /// Those of them at which it has panicked.
    failed_commands: "commands that failed alone",
    /// Queries that the shop has answered.
    shop_queries: "queries answered by the shop",
    /// Events of the shop that its customer has read.
    shop_events: "events of the shop consumed",
    /// Snapshots that the shop has loaded.
    shop_loads: "snapshots loaded by the shop",
    /// Members and standbys that ended because their state was not the acknowledged one.
    wrong_exits: "nodes ended by a wrong state",
    /// Releases after which all nodes got the earlier program back.
    withdrawn_releases: "releases withdrawn",
    /// Careless releases that all nodes got, because a majority with them had decided a command.
    careless_futures: "careless releases that decided the future",
    /// Switches of the shop to higher rules.
    migrations: "migrations completed",
    /// How often an operator ran `coracle confirm`.
    confirmations: "confirmations by an operator",
    /// Datagrams lost outside of bursts.
    lost: "lost",
    /// Datagrams lost in bursts.
    burst_lost: "lost in bursts",
    /// Datagrams duplicated.
    duplicated: "duplicated",
    /// Datagrams held back, so that they may arrive after later ones.
    reordered: "reordered",
    /// Copies of datagrams that arrived long after the first.
    late: "late copies",
    /// Datagrams that arrived without their last bytes.
    truncated: "truncated",
    /// Datagrams with flipped bits.
    corrupted: "corrupted",
    /// Datagrams dropped because of their length.
    oversized: "dropped as too long",
    /// Datagrams held back by clogged links.
    clogged: "clogged",
    /// Datagrams dropped by flapping links.
    flapped: "dropped by flapping links",
    /// Datagrams that drivers of clients counted as invalid.
    invalid: "counted as invalid",
    /// How often the test set faults for all links that included a delay other than `Delay::LOCAL`.
    delays: "phases with delayed links",
    /// Datagrams dropped by cut links.
    cut: "dropped by cut links",
    /// Leaders that were separated from all other members.
    leader_partitions: "leaders isolated",
}
