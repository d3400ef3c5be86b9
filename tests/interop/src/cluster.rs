//! Tests of clusters: Aeron's clients, services and consensus modules with those of Coracle.

use runtime::Nanos;

use crate::cluster_session::Session;
use crate::cluster_tools::aeron_tool;
use crate::content::Content;
use crate::members::{
    self, ALL_PARTS, CONTAINER, Member, NODE, Plan, Side, WITHOUT_CONTAINER, counter,
};
use crate::peer::Peer;
use crate::table::{AeronWithCoracle, CoracleWithAeron, Interface};
use crate::{Test, TestContext, echo, test};

pub(crate) const TESTS: &[Test] = &[
    test(
        "aeron_client_keeps_its_session_when_coracle_leader_is_killed",
        &[(Interface::ClusterClient, AeronWithCoracle)],
        |context| aeron_client_on_coracle_cluster(context, (CONTENT, 10_000), 1),
    ),
    test(
        "aeron_client_sends_100_000_messages_across_three_leader_kills",
        &[(Interface::ClusterClient, AeronWithCoracle)],
        |context| aeron_client_on_coracle_cluster(context, (SHORT, 100_000), 3),
    ),
    test(
        "coracle_client_is_redirected_and_served_by_aeron_cluster",
        &[(Interface::ClusterClient, CoracleWithAeron)],
        coracle_client_on_aeron_cluster,
    ),
    test(
        "aeron_service_runs_on_coracle_module",
        &[(Interface::Services, AeronWithCoracle), (Interface::Snapshots, AeronWithCoracle)],
        |context| service_of_other_side(context, Side::Coracle),
    ),
    test(
        "coracle_service_runs_on_aeron_module",
        &[(Interface::Services, CoracleWithAeron), (Interface::Snapshots, CoracleWithAeron)],
        |context| service_of_other_side(context, Side::Aeron),
    ),
    test(
        "aeron_service_restarts_while_coracle_node_runs",
        &[(Interface::Services, AeronWithCoracle)],
        aeron_service_restarts,
    ),
    test(
        "aeron_services_are_slow_at_each_step_of_coracle_elections",
        &[(Interface::Services, AeronWithCoracle)],
        slow_aeron_services,
    ),
];

/// Messages of up to three frames.
pub(crate) const CONTENT: Content = Content { seed: 41, minimum: 0, maximum: 3_000 };
/// Messages of one frame.
const SHORT: Content = Content { seed: 42, minimum: 0, maximum: 500 };

/// Starts Aeron's cluster client, whose `driver` is `own` or `running`. It connects to `endpoints`.
/// The client sends `count` messages. Meanwhile it prints `marks` lines that begin with MARK. At
/// each of these lines the test kills the leader.
fn start_aeron_client(
    context: &TestContext,
    (driver, endpoints): (&str, String),
    (content, count): (Content, u64),
    marks: usize,
) -> Result<Peer, String> {
    let options = [
        ("dir", context.work.join("client").display().to_string()),
        ("driver", driver.to_string()),
        ("ingress", endpoints),
        ("count", count.to_string()),
        ("marks", marks.to_string()),
        ("seed", content.seed.to_string()),
        ("min", content.minimum.to_string()),
        ("max", content.maximum.to_string()),
        ("deadline", "240".to_string()),
    ];
    context.java.start("cluster-client", &options)
}

/// Aeron's client sends messages to a cluster of Coracle. Meanwhile the test kills the leader
/// `kills` times, and restarts the killed member each time.
pub(crate) fn aeron_client_on_coracle_cluster(
    context: &TestContext,
    (content, count): (Content, u64),
    kills: usize,
) -> Result<String, String> {
    aeron_client_on((context, &Plan::new(&context.work, 3), "own"), (content, count), kills)
}

pub(crate) fn aeron_client_on(
    (context, plan, driver): (&TestContext, &Plan, &str),
    (content, count): (Content, u64),
    kills: usize,
) -> Result<String, String> {
    let mut nodes = plan.start_all(context, &[Side::Coracle; 3])?;
    let leader = members::wait_for_leader(&nodes)?;
    // After a redirect to a member that it was not given, a client of Aeron 1.47 waits for a
    // publication that it has closed.
    let endpoints = match context.java.is_later {
        true => plan.endpoints([(leader + 1) % plan.count()]),
        false => plan.endpoints(0..plan.count()),
    };
    let mut client = start_aeron_client(context, (driver, endpoints), (content, count), kills)?;
    let session = client.expect("SESSION")?;
    if !session.ends_with(&format!("leader {leader}")) {
        return Err(format!("member {leader} is the leader, but the client has session {session}"));
    }
    let mut changes = Vec::new();
    for mark in 1..=kills {
        client.expect(&format!("MARK {mark} "))?;
        let leader = members::wait_for_leader(&nodes)?;
        nodes.remove(leader).kill()?;
        let change = client.expect("NEW LEADER");
        changes.push(change.map_err(|cause| format!("{cause}{}", members::describe(&nodes)))?);
        nodes.insert(leader, plan.start(context, Side::Coracle, leader, ALL_PARTS)?);
        members::wait_for_leader(&nodes)?;
        // The client prints the next MARK only after it has received this line.
        client.send_line("go")?;
    }
    let echoed = client.expect("ECHOED")?;
    client.expect("OK")?;
    let (executed, position) = members::wait_for_equal_states(&nodes, count)?;
    if u64::try_from(executed) != Ok(count) {
        return Err(format!("{executed} messages were executed, expected {count}"));
    }
    nodes.into_iter().try_for_each(Member::finish)?;
    Ok(format!(
        "session {session}, {kills} leaders killed: {changes:?}; echoed {echoed}; all three \
         members executed {executed} to position {position}"
    ))
}

fn coracle_client_on_aeron_cluster(context: &TestContext) -> Result<String, String> {
    const COUNT: u64 = 1_000;
    let plan = Plan::new(&context.work, 3).with("aeron.cluster.session.timeout", "3s");
    let nodes = plan.start_all(context, &[Side::Aeron; 3])?;
    let leader = members::wait_for_leader(&nodes)?;
    let follower = (leader + 1) % plan.count();
    let node = nodes.get(follower).ok_or("no such member")?;
    let mut session = Session::open(node, plan.endpoints([follower]), CONTENT)?;
    if session.leader() != Some(leader) {
        return Err(format!(
            "member {leader} is the leader, but the client has {:?}",
            session.leader()
        ));
    }
    session.echo(COUNT, || Ok(()))?;
    // Longer than the session timeout of 3 s, so only keep-alives keep the session open.
    session.keep_open(Nanos::from_secs(5))?;
    session.echo(1, || Ok(()))?;
    let (executed, position) = members::wait_for_equal_states(&nodes, COUNT + 1)?;
    session.close();
    // The members remove the session when the client closes it.
    let is_closed = || nodes.iter().all(|node| node.sessions() == Some(0));
    members::wait_for(&nodes, "the end of the session", is_closed)?;
    // Without the client's request to close it, the session would have ended by its timeout. The
    // members count such sessions.
    let timed_out: Vec<_> =
        nodes.iter().map(|node| node.counter(counter::TIMED_OUT_CLIENTS)).collect();
    if timed_out.iter().any(|count| *count != Some(0)) {
        return Err(format!("the session was not closed: timed out sessions {timed_out:?}"));
    }
    nodes.into_iter().try_for_each(Member::finish)?;
    Ok(format!(
        "redirected to member {leader}, {executed} echoes to position {position}; session kept \
         open, then closed"
    ))
}

/// Shuts down a member with the command `abort` of Aeron's tool, which takes no snapshot. Waits
/// until the processes of all its parts have ended.
fn shut_down(context: &TestContext, parts: Vec<Member>) -> Result<(), String> {
    if let Some(node) = parts.first() {
        aeron_tool(context, node, "abort")?;
    }
    parts.into_iter().try_for_each(Member::finish)
}

/// Opens a session with a cluster of one member, and sends [`ROUND_LENGTH`] messages. Then the
/// service must have executed `counts[0]` messages in all. The snapshot that it loaded at its start
/// must contain the first `counts[1]` of them.
fn check_service(plan: &Plan, parts: &[Member], counts: [u64; 2]) -> Result<Session, String> {
    let node = parts.first().ok_or("no member")?;
    members::wait_for_leader(std::slice::from_ref(node))?;
    let mut session = Session::open(node, plan.endpoints([0]), CONTENT)?;
    let echoed = session.echo(ROUND_LENGTH, || Ok(()));
    echoed.map_err(|cause| format!("{cause}{}", members::describe(parts)))?;
    let counter = |type_id| node.counter(type_id).and_then(|it| u64::try_from(it).ok());
    let expected = counts.map(Some);
    let are_equal = || [counter(echo::EXECUTED), counter(echo::RESTORED)] == expected;
    members::wait_for(
        parts,
        &format!("counts of executed and restored messages {counts:?}"),
        are_equal,
    )?;
    Ok(session)
}

/// Number of messages that a client sends in each round of [`service_of_other_side`].
const ROUND_LENGTH: u64 = 300;

/// Runs a cluster of one member four times in the same directory:
///
/// 1. a node of `side` with the service of the other side, which takes a snapshot after one round
///    of messages and then executes a second round
/// 2. the same node and service, which start from the snapshot
/// 3. a node of `side` with its own service, which starts from the same snapshot
/// 4. a node and service of the other side, which start from the same snapshot
fn service_of_other_side(context: &TestContext, side: Side) -> Result<String, String> {
    let other = if side == Side::Coracle { Side::Aeron } else { Side::Coracle };
    let plan = Plan::new(&context.work, 1);
    let start = |service: Side| -> Result<Vec<Member>, String> {
        let node = plan.start(context, side, 0, WITHOUT_CONTAINER)?;
        Ok(vec![node, plan.start(context, service, 0, CONTAINER)?])
    };
    let parts = start(other)?;
    let mut session = check_service(&plan, &parts, [ROUND_LENGTH, 0])?;
    let node = parts.first().ok_or("no member")?;
    aeron_tool(context, node, "snapshot")?;
    let has_snapshot = || node.counter(counter::SNAPSHOTS) == Some(1) && node.is_in_service();
    members::wait_for(&parts, "a snapshot", has_snapshot)?;
    session.echo(ROUND_LENGTH, || Ok(()))?;
    session.close();
    shut_down(context, parts)?;
    let parts = start(other)?;
    check_service(&plan, &parts, [3 * ROUND_LENGTH, ROUND_LENGTH])?.close();
    shut_down(context, parts)?;
    let parts = start(side)?;
    check_service(&plan, &parts, [4 * ROUND_LENGTH, ROUND_LENGTH])?.close();
    shut_down(context, parts)?;
    let parts = vec![plan.start(context, other, 0, ALL_PARTS)?];
    check_service(&plan, &parts, [5 * ROUND_LENGTH, ROUND_LENGTH])?.close();
    shut_down(context, parts)?;
    Ok(format!(
        "{} echoes in 4 runs, {ROUND_LENGTH} of them restored from a snapshot",
        5 * ROUND_LENGTH
    ))
}

/// Runs a service of Aeron beside a node of Coracle, and restarts only the service. Each new
/// service must also execute the earlier messages, which it reads from the log.
fn aeron_service_restarts(context: &TestContext) -> Result<String, String> {
    const STARTS: u64 = 3;
    let plan = Plan::new(&context.work, 1);
    let mut parts = vec![plan.start(context, Side::Coracle, 0, NODE)?];
    for start in 1..=STARTS {
        parts.push(plan.start(context, Side::Aeron, 0, CONTAINER)?);
        check_service(&plan, &parts, [start * ROUND_LENGTH, 0])?.close();
        if start == STARTS {
            break;
        }
        parts.pop().ok_or("no service")?.finish()?;
        // Without its service, the consensus module ends too. The node then starts a new module.
        let node = &parts[0];
        members::wait_for(&parts, "the end of the consensus module", || !node.is_in_service())?;
    }
    shut_down(context, parts)?;
    Ok(format!("{} echoes with {STARTS} starts of the service", STARTS * ROUND_LENGTH))
}

/// Each member's service of Aeron pauses at its start, at each change of its role, and at each
/// leadership term, also in a replay. The leader is killed twice, and returns behind the others.
fn slow_aeron_services(context: &TestContext) -> Result<String, String> {
    const KILLS: u64 = 2;
    let plan = Plan::new(&context.work, 3).with("pause", "1200");
    let start_node = |id| plan.start(context, Side::Coracle, id, WITHOUT_CONTAINER);
    let start_service = |id| plan.start(context, Side::Aeron, id, CONTAINER);
    let mut nodes = (0..3).map(start_node).collect::<Result<Vec<_>, _>>()?;
    let mut services = (0..3).map(start_service).collect::<Result<Vec<_>, _>>()?;
    let send_round = |nodes: &[Member], round: u64| {
        let leader = members::wait_for_leader(nodes)?;
        let mut session = Session::open(&nodes[leader], plan.endpoints(0..3), CONTENT)?;
        session.echo(ROUND_LENGTH, || Ok(()))?;
        session.close();
        members::wait_for_equal_states(nodes, round * ROUND_LENGTH).map(|_| leader)
    };
    let mut leader = send_round(&nodes, 1)?;
    for kill in 1..=KILLS {
        nodes.remove(leader).kill()?;
        services.remove(leader).kill()?;
        // Aeron's container does not start while this file is younger than 10 s.
        let mark_file = plan.home(leader).join("cluster/cluster-mark-service-0.dat");
        std::fs::remove_file(mark_file).map_err(|error| error.to_string())?;
        send_round(&nodes, 2 * kill)?;
        nodes.insert(leader, start_node(leader)?);
        services.insert(leader, start_service(leader)?);
        leader = send_round(&nodes, 2 * kill + 1)?;
    }
    services.into_iter().chain(nodes).try_for_each(Member::kill)?;
    Ok(format!("{} echoes across {KILLS} kills", (2 * KILLS + 1) * ROUND_LENGTH))
}
