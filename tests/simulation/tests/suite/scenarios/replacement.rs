//! Scenarios in which a new machine replaces that of a member:
//! docs/operating/membership.md, "Replace a machine". In a cluster of three, the first new machine
//! is host 4, with the address 10.0.0.5.

use cluster::counters::Gauge;
use sim::{HostId, ProcessId};

use super::script::Script;

const ALL: &[usize] = &[0, 1, 2];
/// The list of members from before the replacement of member 2.
const OLD_LIST: &str = "machine-of 2 2";

/// Starts a member that is down on a new machine.
pub(crate) fn replace(script: &mut Script, member: usize) {
    let host = script.add_machine();
    script.move_member(member, host);
    script.start(member);
}

fn replaced(seed: u64) -> Script {
    let mut script = Script::serving(seed, 3, "");
    script.cut_power(2);
    script.echo(b"hello");
    replace(&mut script, 2);
    script.await_equal_services(ALL);
    script
}

fn start_with(script: &mut Script, member: usize, settings: &str) {
    script.change_settings(member, settings);
    script.start(member);
}

/// Waits until a process ends, and returns why.
fn await_end(script: &mut Script, process: ProcessId) -> String {
    script.until("the end of a process", |it| !it.world().halts(process).is_empty());
    let cause = script.world().halts(process)[0].1.to_string();
    script.world().kill(process);
    cause
}

/// Checks that the new machine counts for the quorum, with a client that has the old endpoints.
fn assert_serves_without(script: &mut Script, lost: usize) {
    script.cut_power(lost);
    script.echo(b"hello");
    script.await_equal_services(&[1 - lost, 2]);
}

#[test]
fn the_others_use_the_new_machine_also_after_restarts_with_old_or_updated_options() {
    let mut script = replaced(1);
    assert!(script.errors(0).contains("member 2 has a new machine"));
    // Member 0 restarts while all other machines are down, so it can know the new endpoints only
    // from its own disk.
    ALL.iter().for_each(|&member| script.cut_power(member));
    start_with(&mut script, 0, OLD_LIST);
    script.until("a report", |it| it.errors(0).contains("the machine of member 2 was replaced"));
    (1..3).for_each(|member| script.start(member));
    script.await_equal_services(ALL);
    assert!(!script.errors(1).contains("replaced"));
    assert_serves_without(&mut script, 1);
    script.finish();
}

#[test]
fn clients_with_the_old_endpoints_find_a_leader_on_the_new_machine() {
    let mut script = replaced(2);
    // Only the new machine has the newest message, so it wins the next election.
    script.cut_power(0);
    script.echo(b"hello");
    script.await_equal_services(&[1, 2]);
    script.cut_power(1);
    start_with(&mut script, 0, OLD_LIST);
    script.until("the return of member 0", |it| it.is_in_service(0));
    assert_eq!(script.leader(), 2);
    script.echo(b"hello");
    script.finish();
}

#[test]
fn the_old_machine_ends_each_time_it_returns() {
    let mut script = replaced(3);
    for is_new_machine_down in [false, true] {
        if is_new_machine_down {
            script.cut_power(2);
        }
        let old = script.start_outsider(2, OLD_LIST).unwrap();
        let cause = await_end(&mut script, old);
        assert!(cause.contains("no longer member 2: the machine at 10.0.0.5:20203"), "{cause}");
        script.echo(b"hello");
    }
    assert!(script.errors(0).contains("refused the machine at 10.0.0.3:20203"));
    script.finish();
}

#[test]
fn a_leader_that_was_only_cut_off_ends_when_the_network_is_back() {
    let mut script = Script::serving(4, 3, "");
    let (leader, host) = (script.leader(), script.add_machine());
    script.partition(&[leader]);
    let old = script.move_member(leader, host).unwrap();
    script.start(leader);
    script.await_equal_services(ALL);
    script.heal_links();
    await_end(&mut script, old);
    script.config = script.client_config();
    script.echo(b"hello");
    script.await_equal_services(ALL);
    script.finish();
}

#[test]
fn a_running_member_is_neither_replaced_nor_disturbed() {
    let mut script = Script::serving(5, 3, "");
    let term = script.gauge(0, Gauge::LeadershipTermId);
    let new_list = format!("machine-of 2 {}", script.add_machine().0);
    let new = script.start_outsider(2, &new_list).unwrap();
    let cause = await_end(&mut script, new);
    assert!(cause.contains("member 2 was not replaced: its machine still answers"), "{cause}");
    // The same mistake without the option.
    let settings = format!("{new_list}\noption coracle.cluster.replace false");
    script.start_outsider(2, &settings).unwrap();
    script.run(3_000);
    script.echo(b"hello");
    script.await_equal_services(ALL);
    assert_eq!(script.gauge(0, Gauge::LeadershipTermId), term);
}

#[test]
fn a_member_that_was_down_learns_of_the_new_machine_although_the_old_one_returns() {
    let mut script = Script::serving(6, 5, "");
    [2, 4].into_iter().for_each(|member| script.cut_power(member));
    replace(&mut script, 2);
    script.await_equal_services(&[0, 1, 2, 3]);
    let old = script.start_outsider(2, OLD_LIST).unwrap();
    start_with(&mut script, 4, OLD_LIST);
    script.until("the news", |it| it.errors(4).contains("member 2 has a new machine"));
    assert!(!script.world().halts(old).is_empty());
    script.await_equal_services(&[0, 1, 2, 3, 4]);
    (0..2).for_each(|member| script.cut_power(member));
    script.echo(b"hello");
    script.await_equal_services(&[2, 3, 4]);
    script.finish();
}

#[test]
fn power_cuts_in_the_middle_of_a_replacement_only_delay_it() {
    for seed in 10..16 {
        let mut script = Script::serving(seed, 3, "");
        let mut rng = script.world().rng("power cuts");
        script.cut_power(2);
        replace(&mut script, 2);
        (0..2).for_each(|member| script.change_settings(member, OLD_LIST));
        script.until("the news", |it| it.errors(0).contains("new machine"));
        for _ in 0..3 {
            script.run([1, 5, 50, 500][rng.below(4) as usize]);
            let member = rng.below(3) as usize;
            script.cut_power(member);
            script.start(member);
        }
        script.echo(b"hello");
        script.await_equal_services(ALL);
        assert_serves_without(&mut script, (seed % 2) as usize);
    }
}

/// No election is needed, so the leader changes the destination of its log while it leads.
#[test]
fn a_member_moves_with_its_directory() {
    let mut script = Script::serving(7, 3, "");
    let follower = if script.leader() == 2 { 1 } else { 2 };
    script.kill(follower);
    let files = script.copy(follower);
    replace(&mut script, follower);
    script.restore(follower, &files);
    script.await_equal_services(ALL);
    script.echo(b"hello");
    script.await_equal_services(ALL);
    script.finish();
}

#[test]
fn a_replacement_needs_the_secret() {
    let mut script = Script::serving(8, 3, "secret yes");
    script.cut_power(2);
    replace(&mut script, 2);
    script.change_settings(2, "secret no");
    script.run(8_000);
    assert!(script.errors(2).contains("member ids 0, 1 do not answer"));
    let errors = script.errors(0);
    assert!(
        errors.contains("refused member 2: it has no secret") && !errors.contains("new machine")
    );
    script.kill(2);
    start_with(&mut script, 2, "");
    script.await_equal_services(ALL);
    script.finish();
}

#[test]
fn a_member_whose_name_gets_a_new_address_is_reached_again() {
    let mut script = Script::serving(9, 3, "names yes");
    script.cut_power(2);
    // The name of a pod does not resolve until the pod runs again.
    script.world().set_name("host2", &[]);
    script.run(7_000);
    replace(&mut script, 2);
    ALL.iter().for_each(|&member| script.change_settings(member, OLD_LIST));
    let address = script.world().address(HostId(4));
    script.world().set_name("host2", &[address]);
    script.await_equal_services(ALL);
    assert_serves_without(&mut script, 0);
}

#[test]
fn a_client_behind_nat_keeps_its_session_when_a_new_machine_leads() {
    let mut script = Script::serving(2, 3, "nat yes");
    let leader = script.leader();
    let (new, other) = ((leader + 1) % 3, (leader + 2) % 3);
    script.cut_power(new);
    replace(&mut script, new);
    script.await_equal_services(ALL);
    let mut client = script.connect();
    script.cut_power(other);
    let count = script.ask(&mut client, b"only the new machine can win");
    script.cut_power(leader);
    script.start(other);
    assert!(script.ask(&mut client, b"hello") > count);
    assert_eq!(client.leader_member_id(), i32::try_from(new).ok());
}
