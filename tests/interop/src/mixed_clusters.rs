//! Tests of clusters with members of Coracle and of Aeron, and of members that are replaced by
//! members of the other side in the same directory.

use crate::cluster::CONTENT;
use crate::cluster_session::Session;
use crate::cluster_tools::aeron_tool;
use crate::coracle_side;
use crate::log;
use crate::members::{self, ALL_PARTS, Member, Plan, Side, counter};
use crate::table::{AeronWithCoracle, Cell, CoracleWithAeron, Interface};
use crate::{Test, TestContext, long, test};

use Side::{Aeron, Coracle};

pub(crate) const TESTS: &[Test] = &[
    test("three_coracle_members_form_a_cluster", &[], |context| mixed(context, [Coracle; 3], 1)),
    test("two_coracle_and_one_aeron_member_form_a_cluster", BOTH, |context| {
        // If all logs are equal, Coracle's members wait before they become candidates, so that the
        // member with the lowest id is elected. Aeron's member has id 0, so that it leads first.
        mixed(context, [Aeron, Coracle, Coracle], 1)
    }),
    test("one_coracle_and_two_aeron_members_form_a_cluster", BOTH, |context| {
        mixed(context, [Aeron, Coracle, Aeron], 1)
    }),
    test("three_aeron_members_form_a_cluster", &[], |context| mixed(context, [Aeron; 3], 1)),
    test("members_are_replaced_by_members_of_the_other_side", EXCHANGE, exchange),
    test("coracle_member_with_a_damaged_log_copies_it_from_an_aeron_leader", &[], damaged_log),
    long("three_coracle_members_survive_5_kills", &[], |context| mixed(context, [Coracle; 3], 5)),
    long("two_coracle_and_one_aeron_member_survive_5_kills", BOTH, |context| {
        mixed(context, [Coracle, Aeron, Coracle], 5)
    }),
    long("one_coracle_and_two_aeron_members_survive_5_kills", BOTH, |context| {
        // If all logs are equal, Coracle's member waits before it becomes candidate, unless it has
        // the lowest id of the running members. Aeron's members wait less, so Coracle's member
        // might never lead if it had the highest id.
        mixed(context, [Coracle, Aeron, Aeron], 5)
    }),
    long("three_aeron_members_survive_5_kills", &[], |context| mixed(context, [Aeron; 3], 5)),
];

/// Cells of the table in tests/interop/README.md that each test of a mixed cluster covers: in each
/// of these tests, both sides lead at least once.
const BOTH: &[Cell] =
    &[(Interface::Members, CoracleWithAeron), (Interface::Members, AeronWithCoracle)];
/// Cells that the test [`exchange`] covers: each side takes over the directories of the other.
const EXCHANGE: &[Cell] = &[
    (Interface::Exchange, CoracleWithAeron),
    (Interface::Exchange, AeronWithCoracle),
    (Interface::Snapshots, CoracleWithAeron),
    (Interface::Snapshots, AeronWithCoracle),
];

/// Session timeout of the clusters. The client sends nothing, not even keep-alives, while a process
/// starts. On a busy machine that can take longer than the default timeout of 10 s.
pub(crate) const SESSION_TIMEOUT: &str = "60s";

/// A cluster of three members, and a client with its own driver.
struct Fixture<'a> {
    context: &'a TestContext,
    plan: Plan,
    /// The side of each member.
    sides: [Side; 3],
    nodes: Vec<Member>,
    session: Session,
    /// Number of messages that the client has sent, without repetitions.
    sent: u64,
    driver: coracle::Driver,
}

impl<'a> Fixture<'a> {
    fn start(context: &'a TestContext, sides: [Side; 3]) -> Result<Self, String> {
        Self::with_plan(context, sides, Plan::new(&context.work, 3))
    }

    fn with_plan(context: &'a TestContext, sides: [Side; 3], plan: Plan) -> Result<Self, String> {
        let plan = plan.with("aeron.cluster.session.timeout", SESSION_TIMEOUT);
        let nodes = plan.start_all(context, &sides)?;
        let leader = members::wait_for_leader(&nodes)?;
        let driver_directory = context.work.join("client");
        let loss = 0.0;
        let driver = coracle_side::start_driver(&driver_directory, loss)?;
        // The client knows only the address of a follower, which redirects it to the leader.
        let session = Session::open_on_driver(
            &driver_directory,
            plan.endpoints([(leader + 1) % 3]),
            CONTENT,
        )?;
        Ok(Self { context, plan, sides, nodes, session, sent: 0, driver })
    }

    /// Sends `count` messages and waits for all echoes. Calls `change` after half of the messages
    /// have been sent.
    fn under_load(
        &mut self,
        count: u64,
        change: impl FnOnce(&mut Vec<Member>) -> Result<(), String>,
    ) -> Result<(), String> {
        let Self { session, nodes, .. } = self;
        let echoed = session.echo(count, || change(nodes));
        self.sent += count;
        echoed.map_err(|cause| format!("{cause}{}", members::describe(&self.nodes)))
    }

    /// Shuts a member down while the client sends messages. Then starts a member of `side` in the
    /// same directory.
    fn restart(&mut self, id: usize, side: Side) -> Result<(), String> {
        self.under_load(200, |nodes| nodes.remove(id).finish())?;
        self.sides[id] = side;
        let node = self.plan.start(self.context, side, id, ALL_PARTS)?;
        self.nodes.insert(id, node);
        self.under_load(200, |_| Ok(()))?;
        members::wait_for_leader(&self.nodes)?;
        self.check_executed()
    }

    /// Kills the leader while the client sends messages, and restarts it. Returns its side.
    fn kill_leader(&mut self, count: u64) -> Result<Side, String> {
        let leader = members::wait_for_leader(&self.nodes)?;
        let changes = self.session.leader_changes();
        self.under_load(count, |nodes| nodes.remove(leader).kill())?;
        if self.session.leader_changes() == changes {
            return Err(format!(
                "member {leader}, the leader, was killed, but the client has no new leader"
            ));
        }
        let side = self.sides[leader];
        if side == Aeron {
            // After a kill, Aeron does not start in the same directory until the last heartbeat in
            // the mark file is 10 s old. The additional second is a margin.
            self.session.keep_open(runtime::Nanos::from_secs(11))?;
        }
        let node = self.plan.start(self.context, side, leader, ALL_PARTS)?;
        self.nodes.insert(leader, node);
        self.under_load(count, |_| Ok(()))?;
        members::wait_for_leader(&self.nodes)?;
        Ok(side)
    }

    /// Checks that all members have executed each message exactly once.
    fn check_executed(&self) -> Result<(), String> {
        let (executed, _) = members::wait_for_equal_states(&self.nodes, self.sent)?;
        if u64::try_from(executed) != Ok(self.sent) {
            return Err(format!("{executed} messages were executed, expected {}", self.sent));
        }
        Ok(())
    }

    /// Stops all members and checks that their logs are equal. Returns a summary.
    fn close(self) -> Result<String, String> {
        let Self { plan, nodes, session, sent, driver, .. } = self;
        members::wait_for_leader(&nodes)?;
        let sent_again = session.sent_again();
        let (_, position) = members::wait_for_equal_states(&nodes, sent)?;
        session.close();
        nodes.into_iter().try_for_each(Member::finish)?;
        driver.close().map_err(|error| error.to_string())?;
        let logs = (0..plan.count()).map(|id| log::read(&plan.home(id), position));
        let logs = logs.collect::<Result<Vec<_>, _>>()?;
        for id in 1..plan.count() {
            log::compare(&logs[0], &logs[id]).map_err(|at| format!("logs of 0 and {id}: {at}"))?;
        }
        Ok(format!(
            "{sent} messages executed once, {sent_again} sent again, logs equal up to {position}"
        ))
    }
}

/// Maximum number of leaders that [`mixed`] restarts until each side has led.
const CHANGES_MAX: usize = 8;

/// Members of the given sides serve a client. The test kills and restarts the leader `kills` times.
/// If the members are of both sides, it then restarts leaders until each side has led. At the end
/// all members must have the same log.
fn mixed(context: &TestContext, sides: [Side; 3], kills: usize) -> Result<String, String> {
    const COUNT: u64 = 1_000;
    let mut fixture = Fixture::start(context, sides)?;
    fixture.under_load(COUNT, |_| Ok(()))?;
    let mut leader_sides = Vec::new();
    for _ in 0..kills {
        leader_sides.push(fixture.kill_leader(COUNT)?);
    }
    let is_mixed = sides.contains(&Coracle) && sides.contains(&Aeron);
    for _ in 0..CHANGES_MAX {
        let leader = members::wait_for_leader(&fixture.nodes)?;
        leader_sides.push(sides[leader]);
        if !is_mixed || leader_sides.contains(&Coracle) && leader_sides.contains(&Aeron) {
            break;
        }
        fixture.restart(leader, sides[leader])?;
    }
    if is_mixed && !(leader_sides.contains(&Coracle) && leader_sides.contains(&Aeron)) {
        return Err(format!("only one side had leaders: {leader_sides:?}"));
    }
    fixture.under_load(COUNT, |_| Ok(()))?;
    fixture.check_executed()?;
    let summary = fixture.close()?;
    Ok(format!("leaders {leader_sides:?}; {summary}"))
}

/// Replaces the three members of Coracle with members of Aeron, one by one, while a client sends
/// messages. Then replaces the members of Aeron with members of Coracle. Each new member continues
/// with the files of the member that it replaces, including the snapshots.
fn exchange(context: &TestContext) -> Result<String, String> {
    let mut fixture = Fixture::start(context, [Coracle; 3])?;
    fixture.under_load(1_000, |_| Ok(()))?;
    for side in [Aeron, Coracle] {
        let leader = members::wait_for_leader(&fixture.nodes)?;
        aeron_tool(context, &fixture.nodes[leader], "snapshot")?;
        let nodes = &fixture.nodes;
        // All members were started after the previous snapshot, so each counts only the new one.
        let has_snapshot = || {
            let all = |node: &Member| node.counter(counter::SNAPSHOTS) == Some(1);
            nodes.iter().all(all) && nodes.iter().all(Member::is_in_service)
        };
        members::wait_for(nodes, "a snapshot", has_snapshot)?;
        fixture.under_load(300, |_| Ok(()))?;
        // The leader is replaced last.
        for id in [(leader + 1) % 3, (leader + 2) % 3, leader] {
            fixture.restart(id, side)?;
        }
    }
    let summary = fixture.close()?;
    Ok(format!("6 members replaced by the other side's; {summary}"))
}

/// Aeron gives no pieces. So the member truncates its log at the hole, and copies the rest.
fn damaged_log(context: &TestContext) -> Result<String, String> {
    let plan = Plan::new(&context.work, 3).with("aeron.cluster.appointed.leader.id", "0");
    let mut fixture = Fixture::with_plan(context, [Aeron, Aeron, Coracle], plan)?;
    fixture.under_load(400, |nodes| nodes.remove(2).finish())?;
    let archive = fixture.plan.home(2).join("archive");
    let text = |error: std::io::Error| error.to_string();
    let mut bytes = std::fs::read(archive.join("0-0.rec")).map_err(text)?;
    let length = bytes.first_chunk().map_or(0, |&length| u32::from_le_bytes(length));
    // The term offset in the header of the second frame, which is checked without checksums too.
    bytes[length.next_multiple_of(32) as usize + 9] ^= 1;
    std::fs::write(archive.join("0-0.rec"), &bytes).map_err(text)?;
    fixture.nodes.push(fixture.plan.start(context, Coracle, 2, ALL_PARTS)?);
    let mark_file = fixture.nodes[2].cluster_directory().join("cluster-mark.dat");
    let has_given_up = || {
        let errors = std::fs::read(&mark_file).unwrap_or_default();
        String::from_utf8_lossy(&errors).contains("the leader, gives no pieces")
    };
    members::wait_for(&fixture.nodes, "the member to give up the hole", has_given_up)?;
    fixture.under_load(400, |_| Ok(()))?;
    fixture.check_executed()?;
    fixture.close()
}
