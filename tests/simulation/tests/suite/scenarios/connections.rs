//! Scenarios in which a connection loses its way to the cluster: docs/clients/clients.md,
//! "Failures".

use coracle_simulation::cluster::fixture::Fixture;
use coracle_simulation::cluster::{Failure, FaultKind};

use super::TestResult;

fn serving(seed: u64, settings: &str) -> Result<Fixture, Failure> {
    let settings = format!("connections yes\nrate 30\nsnapshots 0\n{settings}");
    let mut fixture = Fixture::with_settings(seed, 3, &settings)?;
    fixture.await_answers(30)?;
    Ok(fixture)
}

/// Whether commands are answered and events arrive in this time, apart from those under way.
fn goes_on_within(fixture: &mut Fixture, millis: i64) -> Result<bool, Failure> {
    fixture.run(100)?;
    let (answered, consumed) = (fixture.answered(), fixture.consumed());
    fixture.wait(millis, |it| it.answered() > answered && it.consumed() > consumed)
}

/// Replaces the leader last, so that the client has met no other one by then.
fn replace_all_machines(fixture: &mut Fixture) -> TestResult {
    let leader = fixture.leader()?;
    for member in fixture.others(&[leader]).into_iter().chain([leader]) {
        fixture.cut_power(member);
        let host = fixture.add_machine();
        fixture.move_member(member, host);
        fixture.start(member);
        fixture.run(8_000)?;
    }
    Ok(())
}

#[test]
fn commands_queries_and_the_feed_go_on_at_a_new_address_of_the_client() -> TestResult {
    for (seed, settings) in [(1, "clients 2"), (2, "nat yes\nwire keys")] {
        let mut fixture = serving(seed, &format!("feed yes\nqueries yes\n{settings}"))?;
        for _ in 0..2 {
            fixture.change_client_address();
            assert!(goes_on_within(&mut fixture, 3_000)?, "{settings}");
            fixture.run(1_000)?;
        }
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn commands_queries_and_the_feed_go_on_after_all_machines_were_replaced() -> TestResult {
    for (seed, names) in [(3, "no"), (4, "yes")] {
        let mut fixture = serving(seed, &format!("feed yes\nqueries yes\nnames {names}"))?;
        replace_all_machines(&mut fixture)?;
        assert!(goes_on_within(&mut fixture, 1_000)?);
        // New sessions need the new endpoints too.
        fixture.change_client_address();
        assert!(goes_on_within(&mut fixture, 3_000)?);
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn a_client_behind_nat_that_never_queries_finds_the_new_machines() -> TestResult {
    for connections in ["yes", "no"] {
        let mut fixture = serving(5, &format!("nat yes\nconnections {connections}"))?;
        replace_all_machines(&mut fixture)?;
        fixture.await_answers(30)?;
        fixture.finish()?;
    }
    Ok(())
}

/// The seeds choose between the loss of all datagrams and that of long ones.
#[test]
fn a_leader_that_a_session_cannot_reach_gives_way_although_short_queries_arrive() -> TestResult {
    for seed in 1..=4 {
        let mut fixture = serving(seed, "queries yes\nshop yes")?;
        let leader = fixture.leader()?;
        fixture.set_message_length(3_000);
        fixture.begin_lasting_fault(leader, FaultKind::DropIngress)?;
        assert!(fixture.wait(3_000, |it| it.current_leader() != Some(leader))?, "seed {seed}");
    }
    Ok(())
}
