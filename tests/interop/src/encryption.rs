//! Tests of Aeron's client and members with clusters that have keys.

use std::process::{Child, Command, Stdio};

use crate::archive::path_text;
use crate::cluster::{CONTENT, aeron_client_on};
use crate::cluster_session::Session;
use crate::members::{self, ALL_PARTS, Member, Plan, Side};
use crate::table::{AeronWithCoracle, Interface};
use crate::transport::{coracle_program, run_coracle};
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test(
        "aeron_client_uses_an_encrypted_cluster_through_coracle_driver",
        &[(Interface::ClusterClient, AeronWithCoracle)],
        aeron_client,
    ),
    test(
        "aeron_member_joins_an_encrypted_cluster_only_if_its_host_is_exempt",
        &[(Interface::Members, AeronWithCoracle)],
        exempt_member,
    ),
];

fn make_keys(context: &TestContext) -> Result<String, String> {
    let keys = path_text(&context.work.join("keys"));
    run_coracle(&["keys", "init", "--directory", &keys])?;
    run_coracle(&["keys", "issue", "java", "--role", "client", "--directory", &keys])?;
    Ok(keys)
}

fn aeron_client(context: &TestContext) -> Result<String, String> {
    let (keys, mut command) = (make_keys(context)?, Command::new(coracle_program()?));
    command.args(["driver", "--key-file", &format!("{keys}/java.key"), "--dir"]);
    os::process::bind_to_parent(command.arg(context.work.join("client")).stderr(Stdio::null()));
    let mut driver: Child = command.spawn().map_err(|error| error.to_string())?;
    let plan = Plan::new(&context.work, 3).with("keys", &keys);
    let result = aeron_client_on((context, &plan, "running"), (CONTENT, 10_000), 1);
    let _ = driver.kill().and_then(|()| driver.wait());
    result
}

fn exempt_member(context: &TestContext) -> Result<String, String> {
    const COUNT: u64 = 100;
    let plan = Plan::new(&context.work, 2).with("keys", &make_keys(context)?);
    let mut nodes = plan.start_all(context, &[Side::Aeron, Side::Coracle])?;
    let refusals = wire::counters::table::encryption::CLEAR_TEXT.type_id.0;
    members::wait_for(&nodes, "refusals", || nodes[1].counter(refusals) > Some(20))?;
    if nodes.iter().any(Member::is_leader) {
        return Err(format!("a leader without a quorum{}", members::describe(&nodes)));
    }
    nodes.remove(1).finish()?;
    let plan = plan.with("exempt-hosts", "127.0.0.1");
    nodes.push(plan.start(context, Side::Coracle, 1, ALL_PARTS)?);
    let leader = members::wait_for_leader(&nodes)?;
    let mut session = Session::open(&nodes[1], plan.endpoints([leader]), CONTENT)?;
    session.echo(COUNT, || Ok(()))?;
    members::wait_for_equal_states(&nodes, COUNT)?;
    session.close();
    nodes.into_iter().try_for_each(Member::finish)?;
    Ok(format!("refused; once exempt, {COUNT} echoes with member {leader} as leader"))
}
