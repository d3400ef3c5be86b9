//! Tests a member of Coracle that joins a cluster whose leader, a member of Aeron, has purged the
//! beginning of its log.

use coracle::ArchiveSession;
use wire::cluster::snapshot_join::{JoinPhase, PHASE_TYPE};
use wire::position::Position;

use crate::archive::{TOOL, path_text};
use crate::cluster::CONTENT;
use crate::cluster_session::Session;
use crate::cluster_tools::aeron_tool;
use crate::members::{self, ALL_PARTS, Member, Plan, Side, counter};
use crate::mixed_clusters::SESSION_TIMEOUT;
use crate::table::{AeronWithCoracle, CoracleWithAeron, Interface};
use crate::{Test, TestContext, echo, test};

use Side::{Aeron, Coracle};

pub(crate) const TESTS: &[Test] = &[test(
    "coracle_member_joins_from_a_snapshot_of_an_aeron_leader",
    &[(Interface::SnapshotJoins, CoracleWithAeron), (Interface::SnapshotJoins, AeronWithCoracle)],
    join,
)];

/// Number of messages that the client sends in each step. They fill more than a segment of the log.
const COUNT: u64 = 1_000;
/// Length of a segment of the log, in bytes.
const SEGMENT_LENGTH: i64 = 1 << 20;
/// The member of Aeron, which is the appointed leader.
const LEADER: usize = 0;
/// The member that loses its directory.
const JOINER: usize = 2;

/// A member of Coracle joins with an empty directory. Aeron's tools read its files, and then a
/// member of Aeron starts from these files.
fn join(context: &TestContext) -> Result<String, String> {
    let plan = Plan::new(&context.work, 3)
        .with("aeron.cluster.session.timeout", SESSION_TIMEOUT)
        .with("aeron.cluster.appointed.leader.id", &LEADER.to_string());
    let mut nodes = plan.start_all(context, &[Aeron, Coracle, Coracle])?;
    members::wait_for_leader(&nodes)?;
    let mut session = Session::open(&nodes[1], plan.endpoints([LEADER]), CONTENT)?;
    session.echo(COUNT, || Ok(()))?;
    aeron_tool(context, &nodes[LEADER], "snapshot")?;
    let has_snapshot = |node: &Member| node.counter(counter::SNAPSHOTS) == Some(1);
    members::wait_for(&nodes, "a snapshot", || nodes.iter().all(has_snapshot))?;
    purge_first_segment(&nodes[LEADER])?;

    session.echo(COUNT, || nodes.remove(JOINER).finish())?;
    std::fs::remove_dir_all(plan.home(JOINER)).map_err(|error| error.to_string())?;
    nodes.push(plan.start(context, Coracle, JOINER, ALL_PARTS)?);
    session.echo(COUNT, || Ok(()))?;
    check_state(&nodes, 3 * COUNT)?;
    let phase = nodes[JOINER].counter(PHASE_TYPE.0).and_then(JoinPhase::from_value);
    if phase != Some(JoinPhase::Installed) {
        return Err(format!("the join is in phase {phase:?}"));
    }

    let entries = aeron_tool(context, &nodes[JOINER], "recording-log")?;
    if entries.matches("type=SNAPSHOT").count() != 2 || !entries.contains("type=TERM") {
        return Err(format!("expected a term and two parts of a snapshot in {entries}"));
    }
    nodes.remove(JOINER).finish()?;
    let archive = path_text(&plan.home(JOINER).join("archive"));
    let verified = context.java.run(TOOL, &[&archive, "verify", "-a"])?;
    if verified.matches(") OK").count() != 3 {
        return Err(format!("expected three valid recordings in {verified}"));
    }
    nodes.push(plan.start(context, Aeron, JOINER, ALL_PARTS)?);
    session.echo(COUNT, || Ok(()))?;
    check_state(&nodes, 4 * COUNT)?;
    session.close();
    nodes.into_iter().try_for_each(Member::finish)?;
    Ok(format!("{} messages executed once, {COUNT} of them restored from the snapshot", 4 * COUNT))
}

/// Deletes the first segment of a member's log, which is recording 0.
fn purge_first_segment(member: &Member) -> Result<(), String> {
    let directory = member.driver_directory().to_path_buf();
    let aeron = client::Config { directory, ..client::Config::default() };
    let archive = ArchiveSession::connect(archive_client::Config::default(), aeron);
    let archive = archive.map_err(|error| error.to_string())?;
    let purged = archive.request(|client| client.purge_segments(0, Position(SEGMENT_LENGTH)));
    archive.close();
    purged.map(drop).map_err(|error| error.to_string())
}

/// Checks that all members have executed `count` messages once, and that the member [`JOINER`] has
/// started from the snapshot.
fn check_state(nodes: &[Member], count: u64) -> Result<(), String> {
    let (executed, _) = members::wait_for_equal_states(nodes, count)?;
    let restored = nodes[JOINER].counter(echo::RESTORED).unwrap_or(0);
    if (executed.cast_unsigned(), restored.cast_unsigned()) != (count, COUNT) {
        return Err(format!("{executed} messages were executed and {restored} restored"));
    }
    Ok(())
}
