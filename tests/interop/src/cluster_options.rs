//! Tests of clusters that have a secret, and of clusters whose time is in nanoseconds.

use runtime::Nanos;

use crate::archive::path_text;
use crate::cluster::CONTENT;
use crate::cluster_session::Session;
use crate::members::{self, ALL_PARTS, Member, Plan, Side, counter};
use crate::table::{AeronWithCoracle, CoracleWithAeron, Interface};
use crate::transport::{port, run_coracle};
use crate::{Test, TestContext, echo, test};

use Side::{Aeron, Coracle};

pub(crate) const TESTS: &[Test] = &[
    test(
        "aeron_client_authenticates_to_coracle_cluster",
        &[(Interface::ClusterCredentials, AeronWithCoracle)],
        aeron_client_authenticates,
    ),
    test(
        "coracle_client_authenticates_to_aeron_cluster",
        &[(Interface::ClusterCredentials, CoracleWithAeron)],
        coracle_client_authenticates,
    ),
    test(
        "heartbeats_of_standbys_get_the_same_replies_from_both_sides",
        &[(Interface::Backups, AeronWithCoracle)],
        heartbeats,
    ),
    test(
        "aeron_member_joins_a_cluster_with_a_secret_only_if_it_is_exempt",
        &[(Interface::Members, AeronWithCoracle)],
        exempt_member,
    ),
    test(
        "coracle_continues_an_aeron_cluster_that_counts_in_nanoseconds",
        &[(Interface::Nanoseconds, CoracleWithAeron)],
        |context| nanoseconds(context, [Aeron, Coracle]),
    ),
    test(
        "aeron_continues_a_coracle_cluster_that_counts_in_nanoseconds",
        &[(Interface::Nanoseconds, AeronWithCoracle)],
        |context| nanoseconds(context, [Coracle, Aeron]),
    ),
    test(
        "coracle_tool_sees_that_an_aeron_leader_was_killed",
        &[(Interface::ClusterTools, CoracleWithAeron)],
        killed_leader,
    ),
];

const SECRET: &str = "open sesame";
/// Number of messages that a client sends in each step.
const COUNT: u64 = 100;

/// Starts the only member of a cluster, and waits until it leads.
fn start_single(context: &TestContext, plan: &Plan, side: Side) -> Result<Member, String> {
    let node = plan.start(context, side, 0, ALL_PARTS)?;
    members::wait_for_leader(std::slice::from_ref(&node))?;
    Ok(node)
}

/// Runs a role of `java/ClusterRequests.java` on the driver of `node`. Checks that the role prints
/// the line `expected`.
fn request(
    context: &TestContext,
    node: &Member,
    (role, options): (&str, &[(&str, String)]),
    expected: &str,
) -> Result<(), String> {
    let common = [("dir", path_text(node.driver_directory())), ("secret", SECRET.to_string())];
    let lines = context.java.start(role, &[&common, options].concat())?.finish()?;
    let is_printed = lines.iter().any(|line| line == expected);
    is_printed.then_some(()).ok_or_else(|| format!("expected {expected}: {lines:?}"))
}

fn aeron_client_authenticates(context: &TestContext) -> Result<String, String> {
    let plan = Plan::new(&context.work, 1).with("secret", SECRET);
    let node = start_single(context, &plan, Coracle)?;
    let options = [("ingress", plan.endpoints([0]))];
    request(context, &node, ("credentials", &options), "SESSIONS opened opened refused")?;
    let is_counted = || node.counter(counter::ERRORS) == Some(1);
    members::wait_for([&node], "the count of the refusal", is_counted)?;
    node.finish()?;
    Ok("secret accepted, also after a challenge; a wrong one refused and counted".to_string())
}

fn coracle_client_authenticates(context: &TestContext) -> Result<String, String> {
    let plan = Plan::new(&context.work, 1).with("secret", SECRET);
    let node = start_single(context, &plan, Aeron)?;
    let open =
        |secret| Session::open_as(node.driver_directory(), plan.endpoints([0]), CONTENT, secret);
    let refusal = open("wrong").err().ok_or("a wrong secret was accepted")?;
    if !refusal.starts_with("cluster refused the credentials") {
        return Err(refusal);
    }
    let mut session = open(SECRET)?;
    session.echo(COUNT, || Ok(()))?;
    session.close();
    node.finish()?;
    Ok(format!("{COUNT} echoes with the secret; without it: {refusal}"))
}

/// Aeron's jar has no standby, so the test sends the request itself, with Aeron's encoders.
fn heartbeats(context: &TestContext) -> Result<String, String> {
    const EXPECTED: &str = "REPLIES heartbeat 1 AUTHENTICATION_REJECTED 2";
    for side in [Aeron, Coracle] {
        let plan = Plan::new(&context.work.join(format!("{side:?}")), 1).with("secret", SECRET);
        let node = start_single(context, &plan, side)?;
        let own = plan.config(0)?.check().map_err(|error| error.to_string())?.own;
        let options = [("consensus", own.consensus), ("replies", format!("127.0.0.1:{}", port()))];
        request(context, &node, ("heartbeat", &options), EXPECTED)
            .map_err(|cause| format!("{side:?}: {cause}"))?;
        node.finish()?;
    }
    Ok(EXPECTED.to_lowercase())
}

/// Member 0 runs Aeron, member 1 Coracle. Both are needed for a quorum, so each must accept the
/// messages of the other, of which those of Coracle end with a proof.
fn exempt_member(context: &TestContext) -> Result<String, String> {
    let plan = Plan::new(&context.work, 2).with("secret", SECRET);
    let mut nodes = plan.start_all(context, &[Aeron, Coracle])?;
    let home = path_text(nodes[1].home());
    let is_refused = || {
        run_coracle(&["cluster", "errors", &home]).is_ok_and(|it| it.contains("refused member 0"))
    };
    members::wait_for(&nodes, "the refusal of member 0", is_refused)?;
    if nodes.iter().any(Member::is_leader) {
        return Err(format!("a leader without a quorum{}", members::describe(&nodes)));
    }
    nodes.remove(1).finish()?;
    let plan = plan.with("exempt", "0");
    nodes.push(plan.start(context, Coracle, 1, ALL_PARTS)?);
    let leader = members::wait_for_leader(&nodes)?;
    let endpoints = plan.endpoints([leader]);
    let mut session = Session::open_as(nodes[1].driver_directory(), endpoints, CONTENT, SECRET)?;
    session.echo(COUNT, || Ok(()))?;
    members::wait_for_equal_states(&nodes, COUNT)?;
    session.close();
    nodes.into_iter().try_for_each(Member::finish)?;
    Ok(format!("refused; once exempt, {COUNT} echoes with member {leader} as leader"))
}

/// A member of the first side writes a snapshot and more log. A member of the second side continues
/// in the same directory. Both would refuse a snapshot or a log with another unit of time.
fn nanoseconds(context: &TestContext, sides: [Side; 2]) -> Result<String, String> {
    let plan = Plan::new(&context.work, 1).with("time-unit", "nanoseconds");
    for (side, restored) in sides.into_iter().zip([0, COUNT]) {
        let node = start_single(context, &plan, side)?;
        let mut session = Session::open(&node, plan.endpoints([0]), CONTENT)?;
        session.echo(COUNT, || Ok(()))?;
        let age = Nanos(os::clock::now().epoch.0 - session.last_timestamp());
        if age.0.abs() > Nanos::from_secs(10).0 {
            return Err(format!("{side:?}: {} is not in nanoseconds", session.last_timestamp()));
        }
        if node.counter(echo::RESTORED) != i64::try_from(restored).ok() {
            return Err(format!("expected {restored} restored{}", members::describe([&node])));
        }
        run_coracle(&["snapshot", &path_text(node.home())])?;
        session.echo(COUNT, || Ok(()))?;
        session.close();
        node.finish()?;
    }
    Ok(format!("{} echoes with time stamps in nanoseconds", 4 * COUNT))
}

/// The files of a killed member of Aeron look like those of a running one for 10 s.
fn killed_leader(context: &TestContext) -> Result<String, String> {
    let plan = Plan::new(&context.work, 1);
    let node = start_single(context, &plan, Aeron)?;
    let home = path_text(node.home());
    run_coracle(&["cluster", "is-leader", &home])?;
    node.kill()?;
    match run_coracle(&["cluster", "is-leader", &home]) {
        Ok(answer) => Err(format!("after the kill: {answer}")),
        Err(_) => Ok("is-leader succeeds before the kill, and fails right after it".to_string()),
    }
}
