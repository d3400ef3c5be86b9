//! Repeats the tests of clients with the jar of an older release of Aeron.

use crate::table::{AeronWithCoracle, Cell, CoracleWithAeron, Interface};
use crate::transport::Channel;
use crate::{Test, TestContext, archive, cluster, java, test, transport};

/// It has neither publication errors nor a header in its mark files.
const VERSION: &str = "1.44.1";

const OLDER_CLIENT: &[Cell] = &[(Interface::OlderRelease, AeronWithCoracle)];

pub(crate) const TESTS: &[Test] = &[
    test("older_clients_on_coracle_driver_ipc", OLDER_CLIENT, |context| {
        transport::aeron_clients(&older(context)?, &Channel::Ipc)
    })
    .needs(has_jar),
    test("older_clients_on_coracle_driver_udp", OLDER_CLIENT, |context| {
        transport::aeron_clients(&older(context)?, &Channel::udp())
    })
    .needs(has_jar),
    test("older_client_records_lists_and_replays_on_coracle_archive", OLDER_CLIENT, |context| {
        archive::aeron_client_on_coracle_archive(&older(context)?)
    })
    .needs(has_jar),
    test("older_client_keeps_its_session_when_coracle_leader_is_killed", OLDER_CLIENT, |context| {
        cluster::aeron_client_on_coracle_cluster(&older(context)?, (cluster::CONTENT, 10_000), 1)
    })
    .needs(has_jar),
    test(
        "coracle_clients_on_older_driver",
        &[(Interface::OlderRelease, CoracleWithAeron)],
        |context| transport::coracle_clients(&older(context)?, &Channel::udp()),
    )
    .needs(has_jar),
];

fn has_jar() -> Result<(), String> {
    java::find_jar(VERSION).map(drop)
}

fn older(context: &TestContext) -> Result<TestContext, String> {
    let java = context.java.with_jar(&java::find_jar(VERSION)?);
    Ok(TestContext { java, work: context.work.clone() })
}
