//! Tests the cluster tools of each side with members of the other side.

use std::path::Path;

use cluster::recording_log::RecordingLog;
use consensus::{SnapshotEntry, TermRecord};
use os::files::OsFiles;

use crate::cluster::CONTENT;
use crate::cluster_session::Session;
use crate::coracle_side::Deadline;
use crate::members::{self, Member, Plan, Side, counter};
use crate::mixed_clusters::SESSION_TIMEOUT;
use crate::table::{AeronWithCoracle, CoracleWithAeron, Interface};
use crate::transport::run_coracle;
use crate::{Test, TestContext, echo, test};

pub(crate) const TESTS: &[Test] = &[
    test(
        "aeron_tool_reads_coracle_member",
        &[(Interface::ClusterTools, AeronWithCoracle)],
        aeron_tools_on_coracle_member,
    ),
    test(
        "aeron_tool_validates_recording_log_of_coracle_member",
        &[(Interface::ClusterTools, AeronWithCoracle)],
        aeron_tool_validates,
    )
    .with_later_aeron(),
    test(
        "aeron_tool_changes_files_of_coracle_member",
        &[(Interface::ClusterTools, AeronWithCoracle), (Interface::Snapshots, CoracleWithAeron)],
        aeron_tool_changes_files,
    ),
    test(
        "aeron_tool_controls_coracle_cluster",
        &[(Interface::ClusterTools, AeronWithCoracle)],
        |context| other_tool_controls_cluster(context, Side::Coracle),
    ),
    test(
        "coracle_tools_control_aeron_cluster",
        &[(Interface::ClusterTools, CoracleWithAeron)],
        |context| other_tool_controls_cluster(context, Side::Aeron),
    ),
];

/// Aeron's tool that reads the files of a member and sends it commands.
const TOOL: &str = "io.aeron.cluster.ClusterTool";

/// Runs a command of Aeron's tool on a member; returns the output.
pub(crate) fn aeron_tool(
    context: &TestContext,
    member: &Member,
    command: &str,
) -> Result<String, String> {
    aeron_tool_at(context, &member.cluster_directory(), command)
}

fn aeron_tool_at(context: &TestContext, cluster: &Path, command: &str) -> Result<String, String> {
    let directory = cluster.display().to_string();
    let words = std::iter::once(directory.as_str()).chain(command.split(' '));
    context.java.run(TOOL, &words.collect::<Vec<_>>())
}

/// Runs a command on a member of `side` with the tool of the other side; returns the output.
fn command(
    context: &TestContext,
    side: Side,
    member: &Member,
    command_name: &str,
) -> Result<String, String> {
    match side {
        Side::Coracle => aeron_tool(context, member, command_name),
        Side::Aeron => run_coracle(&[command_name, &member.home().display().to_string()]),
    }
}

/// Value of the counter [`counter::STATE`] while the cluster is suspended.
const SUSPENDED: i64 = 2;

/// Starts a cluster of `side`. With the tool of the other side, asks it to take a snapshot, to
/// suspend, to resume and to shut down. A follower must refuse the request for a snapshot.
fn other_tool_controls_cluster(context: &TestContext, side: Side) -> Result<String, String> {
    const COUNT: u64 = 200;
    let plan = Plan::new(&context.work, 3).with("aeron.cluster.session.timeout", SESSION_TIMEOUT);
    let nodes = plan.start_all(context, &[side; 3])?;
    let leader = members::wait_for_leader(&nodes)?;
    let driver_directory = context.work.join("client");
    let packet_loss = 0.0;
    let driver = crate::coracle_side::start_driver(&driver_directory, packet_loss)?;
    let mut session = Session::open_on_driver(&driver_directory, plan.endpoints(0..3), CONTENT)?;
    session.echo(COUNT, || Ok(()))?;
    let leader_node = nodes.get(leader).ok_or("no such member")?;
    for member in &nodes {
        let output = command(context, side, member, "describe")?;
        let facts = [format!("{}", member.pid()), member.driver_directory().display().to_string()];
        if let Some(lacking) = facts.iter().find(|fact| !output.contains(fact.as_str())) {
            return Err(format!("describe: expected {lacking:?} in {output}"));
        }
    }
    let follower = nodes.get((leader + 1) % 3).ok_or("no such member")?;
    // The tool of Aeron 1.47 ends with exit code 0 even then.
    if let Ok(output) = command(context, side, follower, "snapshot")
        && !output.contains("Current node is not the leader")
    {
        return Err(format!("a follower accepted the snapshot request: {output}"));
    }
    command(context, side, leader_node, "snapshot")?;
    let has_snapshot = || nodes.iter().all(|it| it.counter(counter::SNAPSHOTS) == Some(1));
    members::wait_for(&nodes, "a snapshot", has_snapshot)?;
    command(context, side, leader_node, "suspend")?;
    let is_suspended = || leader_node.counter(counter::STATE) == Some(SUSPENDED);
    members::wait_for(&nodes, "the cluster to be suspended", is_suspended)?;
    command(context, side, leader_node, "resume")?;
    members::wait_for(&nodes, "the cluster to resume", || nodes.iter().all(Member::is_in_service))?;
    session.echo(COUNT, || Ok(()))?;
    members::wait_for_equal_states(&nodes, 2 * COUNT)?;
    // The command may return before the members have ended, so the test waits for each of them.
    command(context, side, leader_node, "shutdown")?;
    drop(session);
    nodes.into_iter().try_for_each(Member::wait_for_termination)?;
    let nodes = plan.start_all(context, &[side; 3])?;
    members::wait_for_leader(&nodes)?;
    let mut session = Session::open_on_driver(&driver_directory, plan.endpoints(0..3), CONTENT)?;
    session.echo(COUNT, || Ok(()))?;
    let (executed, position) = members::wait_for_equal_states(&nodes, 3 * COUNT)?;
    session.close();
    nodes.into_iter().try_for_each(Member::finish)?;
    driver.close().map_err(|error| error.to_string())?;
    Ok(format!("describe, snapshot, suspend, resume, shutdown; {executed} to {position}"))
}

/// Lets Aeron's tool request a snapshot from a running Coracle member, and read the member's files.
fn aeron_tools_on_coracle_member(context: &TestContext) -> Result<String, String> {
    const COUNT: u64 = 50;
    let plan = Plan::new(&context.work, 1);
    let nodes = plan.start_all(context, &[Side::Coracle])?;
    members::wait_for_leader(&nodes)?;
    let node = nodes.first().ok_or("no member")?;
    let mut session = Session::open(node, plan.endpoints([0]), CONTENT)?;
    session.echo(COUNT, || Ok(()))?;
    aeron_tool(context, node, "snapshot")?;
    let has_snapshot = || node.counter(counter::SNAPSHOTS) == Some(1) && node.is_in_service();
    members::wait_for(&nodes, "a snapshot", has_snapshot)?;
    let entries = recording_log(node)?;
    let pid = format!("pid={}", node.pid());
    let authenticator = "authenticator='coracle_cluster::authentication::AcceptAll'";
    let parts = ["Type: CONSENSUS_MODULE", "Type: CONTAINER", "memberId=0", &pid, authenticator];
    let entry_texts: Vec<&str> = entries.iter().map(String::as_str).collect();
    let endpoint = format!("ingressEndpoint='{}'", plan.endpoints([0]).replace("0=", ""));
    let leader_facts = ["leaderMemberId=0", "isLeader=true", &endpoint];
    let snapshot =
        ["Cluster Session: clusterSessionId=1 ", "Snapshot End: memberId=0 recordingId=2"];
    // If there are no errors, Aeron prints the letter O instead of the number 0.
    let expected: [(&str, &[&str]); 6] = [
        ("describe", &parts),
        ("recording-log", &entry_texts),
        ("list-members", &leader_facts),
        ("is-leader", &[]),
        ("errors", &["O distinct errors observed"]),
        ("describe-latest-cm-snapshot", &snapshot),
    ];
    for (command, facts) in expected {
        let output = aeron_tool(context, node, command)?;
        let lacking = facts.iter().find(|fact| !output.contains(**fact));
        let has_errors = command == "errors" && output.contains("observations from");
        if lacking.is_some() || has_errors {
            return Err(format!("{command}: expected {lacking:?} in {output}"));
        }
    }
    let recovery = recovery_plan(context, node)?;
    if !recovery.contains("snapshots=[") || !recovery.contains("serviceId=-1") {
        return Err(format!("recovery-plan: {recovery}"));
    }
    let entry_count = aeron_tool(context, node, "recording-log")?.matches("Entry{").count();
    if entry_count != entries.len() {
        return Err(format!(
            "Aeron reads {entry_count} entries of recording.log, expected {entries:?}"
        ));
    }
    session.close();
    nodes.into_iter().try_for_each(Member::finish)?;
    // The commands in `expected`, and `recovery-plan`.
    let commands = expected.len() + 1;
    Ok(format!("{commands} commands after the snapshot, {entry_count} entries of recording.log"))
}

/// Purges the recording of the consensus module's snapshot, which is the last entry of
/// recording.log. `validate-recording-log` asks the member to compare recording.log with its
/// archive. The member must then mark this entry as invalid.
fn aeron_tool_validates(context: &TestContext) -> Result<String, String> {
    let nodes = Plan::new(&context.work, 1).start_all(context, &[Side::Coracle])?;
    members::wait_for_leader(&nodes)?;
    let node = nodes.first().ok_or("no member")?;
    aeron_tool(context, node, "snapshot")?;
    let has_snapshot = || node.counter(counter::SNAPSHOTS) == Some(1) && node.is_in_service();
    members::wait_for(&nodes, "a snapshot", has_snapshot)?;
    let mut archive =
        crate::archive_session::Session::connect(node.driver_directory(), "aeron:ipc")?;
    let request = archive.archive.purge_recording(2);
    archive.wait(request)?;
    drop(archive);
    aeron_tool(context, node, "validate-recording-log")?;
    let invalid_entry = "serviceId=-1, type=SNAPSHOT, isValid=false";
    let deadline = Deadline::new();
    while !aeron_tool(context, node, "recording-log")?.contains(invalid_entry) {
        deadline.pause("the purged snapshot to be marked as invalid")?;
    }
    nodes.into_iter().try_for_each(Member::finish)?;
    Ok("the purged snapshot is invalid".to_string())
}

/// The recovery plan that Aeron's tool prints for a member with one service. For this command the
/// tool also queries the member's archive, so it needs the driver and the control channel.
fn recovery_plan(context: &TestContext, member: &Member) -> Result<String, String> {
    let driver = format!("-Daeron.dir={}", member.driver_directory().display());
    let properties = [
        &driver,
        "-Daeron.archive.control.channel=aeron:ipc",
        "-Daeron.archive.control.response.channel=aeron:ipc",
    ];
    let cluster = member.cluster_directory().display().to_string();
    context.java.run_with(&properties, TOOL, &[&cluster, "recovery-plan", "1"])
}

/// A Coracle member takes two snapshots and is shut down. Then Aeron's tool reads its files. The
/// tool invalidates the newer snapshot, and later writes a new recording.log from a single
/// snapshot. After each of these changes the member starts again.
fn aeron_tool_changes_files(context: &TestContext) -> Result<String, String> {
    const COUNT: u64 = 50;
    let plan = Plan::new(&context.work, 1);
    let mut nodes = plan.start_all(context, &[Side::Coracle])?;
    members::wait_for_leader(&nodes)?;
    let mut session = Session::open(&nodes[0], plan.endpoints([0]), CONTENT)?;
    for count in 1..=2 {
        session.echo(COUNT, || Ok(()))?;
        aeron_tool(context, &nodes[0], "snapshot")?;
        let node = &nodes[0];
        let has_snapshot =
            || node.counter(counter::SNAPSHOTS) == Some(count) && node.is_in_service();
        members::wait_for(&nodes, "a snapshot", has_snapshot)?;
    }
    session.echo(COUNT, || Ok(()))?;
    session.close();
    let pid = nodes[0].pid().to_string();
    let cluster = nodes[0].cluster_directory();
    nodes.remove(0).finish()?;
    let run = |command: &str, facts: &[&str]| -> Result<String, String> {
        let output = aeron_tool_at(context, &cluster, command)?;
        let lacking = facts.iter().find(|fact| !output.contains(**fact));
        match lacking {
            Some(lacking) => Err(format!("{command}: expected {lacking:?} in {output}")),
            None => Ok(output),
        }
    };
    run("pid", &[&pid])?;
    run("describe", &["CONSENSUS_MODULE", "CONTAINER"])?;
    run("errors", &[])?;
    run("recording-log", &["isValid=true"])?;
    // The command changes nothing if the entries are in order. Its exit code varies by release.
    let unsorted = std::fs::read(cluster.join("recording.log")).map_err(|it| it.to_string())?;
    let output = run("sort-recording-log", &[]);
    if std::fs::read(cluster.join("recording.log")).ok() != Some(unsorted) {
        return Err(format!("recording.log was not sorted: {output:?}"));
    }
    run("invalidate-latest-snapshot", &[])?;
    run("recording-log", &["isValid=false"])?;
    // First the member starts from the older snapshot. When it replays the log, it takes the second
    // snapshot again. Then it starts from a recording.log that has only the second snapshot.
    let restored = |member: &Member| member.counter(echo::RESTORED);
    for (source, count) in [("the older snapshot", COUNT), ("a new recording.log", 2 * COUNT)] {
        let nodes = plan.start_all(context, &[Side::Coracle])?;
        members::wait_for_leader(&nodes)?;
        let expected = i64::try_from(count).ok();
        members::wait_for(&nodes, source, || restored(&nodes[0]) == expected)?;
        let mut session = Session::open(&nodes[0], plan.endpoints([0]), CONTENT)?;
        session.echo(COUNT, || Ok(()))?;
        session.close();
        nodes.into_iter().try_for_each(Member::finish)?;
        if source == "the older snapshot" {
            let log = run("recording-log", &["type=SNAPSHOT"])?;
            if log.contains("isValid=false") {
                return Err(format!("the invalid snapshot was not replaced: {log}"));
            }
            run("seed-recording-log-from-snapshot", &[])?;
            run("recording-log", &["logPosition=0", "type=SNAPSHOT"])?;
        }
    }
    Ok("7 commands on files; Coracle's member started with the changed files".to_string())
}

/// The entries of a member's recording.log as Coracle reads them, in the format that Aeron prints.
fn recording_log(member: &Member) -> Result<Vec<String>, String> {
    let files = std::sync::Arc::new(OsFiles) as _;
    let log = RecordingLog::read(&files, &member.cluster_directory())
        .map_err(|error| error.to_string())?;
    let recording_id = log.recording_id().ok_or("the log has no recording")?.0;
    let term = |it: &TermRecord| {
        let (term, base) = (it.term.0, it.base.0);
        format!("recordingId={recording_id}, leadershipTermId={term}, termBaseLogPosition={base}, ")
    };
    let snapshot = |it: &SnapshotEntry| {
        let (term, position) = (it.term.0, it.position.0);
        let SnapshotEntry { recording_id, timestamp, service_id, .. } = it;
        format!(
            "recordingId={}, leadershipTermId={term}, termBaseLogPosition=0, \
             logPosition={position}, timestamp={timestamp}, serviceId={service_id}, type=SNAPSHOT, \
             isValid=true",
            recording_id.0
        )
    };
    let terms = log.terms();
    let snapshots = log.snapshots();
    Ok(terms.iter().map(term).chain(snapshots.iter().map(snapshot)).collect())
}
