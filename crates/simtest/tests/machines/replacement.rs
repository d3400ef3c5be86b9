//! Machine 9 replaces machine 3 as member 2: docs/membership.md, "Replace a machine".

use std::net::IpAddr;

use crate::fixture::Fixture;

const OLD: &[u8] = &[1, 2, 3];
const NEW: &[u8] = &[1, 2, 9];

fn replaced(mut fixture: Fixture) -> Fixture {
    fixture.cut_power(3);
    fixture.echo(OLD);
    fixture.replace(9, NEW);
    fixture.await_equal_services(NEW);
    fixture
}

/// Checks that machine 9 counts for the quorum, with a client that has the old endpoints.
fn assert_serves_without(fixture: &mut Fixture, lost: u8) {
    fixture.cut_power(lost);
    fixture.echo(OLD);
    fixture.await_equal_services(&[3 - lost, 9]);
}

#[test]
fn the_others_use_the_new_machine_also_after_restarts_with_old_or_updated_options() {
    let mut fixture = replaced(Fixture::new(1).with_cluster(OLD));
    assert!(fixture.errors(1).contains("member 2 has a new machine"));
    // Machine 1 restarts while all other machines are down, so it can know the new endpoints only
    // from its own disk.
    NEW.iter().for_each(|&number| fixture.cut_power(number));
    fixture.start(1, OLD);
    fixture.until("a report", |it| it.errors(1).contains("the machine of member 2 was replaced"));
    fixture.start(2, NEW);
    fixture.replace(9, NEW);
    fixture.await_equal_services(NEW);
    assert!(!fixture.errors(2).contains("replaced"));
    assert_serves_without(&mut fixture, 2);
}

#[test]
fn clients_with_the_old_endpoints_find_a_leader_on_the_new_machine() {
    let mut fixture = replaced(Fixture::new(2).with_cluster(OLD));
    // Only machine 9 has the newest message, so it wins the next election.
    fixture.cut_power(1);
    fixture.echo(OLD);
    fixture.await_equal_services(&[2, 9]);
    fixture.cut_power(2);
    fixture.start(1, OLD);
    assert_eq!(fixture.leader(&[1, 9]), 9);
    fixture.echo(OLD);
}

#[test]
fn the_old_machine_ends_each_time_it_returns() {
    let mut fixture = replaced(Fixture::new(3).with_cluster(OLD));
    for is_new_machine_down in [false, true] {
        if is_new_machine_down {
            fixture.cut_power(9);
        }
        fixture.start(3, OLD);
        fixture.until("the end of machine 3", |it| it.failure(3).is_some());
        let cause = fixture.failure(3).unwrap();
        assert!(cause.contains("no longer member 2: the machine at 10.0.0.9:20203"), "{cause}");
        fixture.echo(OLD);
    }
    assert!(fixture.errors(1).contains("refused the machine at 10.0.0.3:20203"));
}

#[test]
fn a_leader_that_was_only_cut_off_ends_when_the_network_is_back() {
    let mut fixture = Fixture::new(4).with_cluster(OLD);
    let leader = fixture.leader(OLD);
    let new: Vec<u8> = OLD.iter().map(|&it| if it == leader { 9 } else { it }).collect();
    fixture.world.partition(&[fixture.machines[&leader].host]);
    fixture.replace(9, &new);
    fixture.world.partition(&[fixture.machines[&leader].host]);
    fixture.await_equal_services(&new);
    fixture.world.heal();
    fixture.until("the end of the old leader", |it| it.failure(leader).is_some());
    fixture.echo(&new);
    fixture.await_equal_services(&new);
}

#[test]
fn a_running_member_is_neither_replaced_nor_disturbed() {
    let mut fixture = Fixture::new(5).with_cluster(OLD);
    let term = |it: &Fixture| it.counter(1, cluster::counters::Gauge::LeadershipTermId.type_id());
    let before = term(&fixture);
    fixture.replace(9, NEW);
    fixture.until("the end of machine 9", |it| it.failure(9).is_some());
    let cause = fixture.failure(9).unwrap();
    assert!(cause.contains("member 2 was not replaced: its machine still answers"), "{cause}");
    // The same mistake without the option.
    fixture.start(9, NEW);
    fixture.run(3_000);
    fixture.echo(OLD);
    fixture.await_equal_services(OLD);
    assert_eq!(term(&fixture), before);
}

#[test]
fn a_member_that_was_down_learns_of_the_new_machine_although_the_old_one_returns() {
    let (old, new) = ([1, 2, 3, 4, 5], [1, 2, 9, 4, 5]);
    let mut fixture = Fixture::new(6).with_cluster(&old);
    [3, 5].into_iter().for_each(|number| fixture.cut_power(number));
    fixture.replace(9, &new);
    fixture.await_equal_services(&[1, 2, 9, 4]);
    [3, 5].into_iter().for_each(|number| fixture.start(number, &old));
    fixture.until("the news", |it| it.errors(5).contains("member 2 has a new machine"));
    assert!(fixture.failure(3).is_some());
    fixture.await_equal_services(&new);
    [1, 2].into_iter().for_each(|number| fixture.cut_power(number));
    fixture.echo(&old);
    fixture.await_equal_services(&[9, 4, 5]);
}

#[test]
fn power_cuts_in_the_middle_of_a_replacement_only_delay_it() {
    for seed in 10..16 {
        let mut fixture = Fixture::new(seed).with_cluster(OLD);
        let mut rng = fixture.world.rng("power cuts");
        fixture.cut_power(3);
        fixture.replace(9, NEW);
        fixture.until("the news", |it| it.errors(1).contains("new machine"));
        for _ in 0..3 {
            fixture.run([0, 5, 50, 500][rng.below(4) as usize]);
            let number = NEW[rng.below(3) as usize];
            fixture.cut_power(number);
            if number == 9 { fixture.replace(9, NEW) } else { fixture.start(number, OLD) }
        }
        fixture.echo(OLD);
        fixture.await_equal_services(NEW);
        assert_serves_without(&mut fixture, 1 + (seed % 2) as u8);
    }
}

#[test]
fn a_member_moves_with_its_directory() {
    let mut fixture = Fixture::new(7).with_cluster(OLD);
    let follower = if fixture.leader(OLD) == 3 { 2 } else { 3 };
    // The same machine gets other ports. No election is needed, so the leader changes the
    // destination of its log while it leads.
    let mut config = fixture.config(usize::from(follower) - 1, crate::fixture::hosts(OLD), true);
    let own = format!("10.0.0.{follower}:20");
    let members = &mut config.cluster.member.members;
    *members = members.replace(&own, &format!("10.0.0.{follower}:21"));
    config.archive.control.channel = config.archive.control.channel.replace(":20", ":21");
    fixture.start_node(follower, config);
    fixture.await_equal_services(OLD);
    fixture.echo(OLD);
    fixture.await_equal_services(OLD);
}

#[test]
fn a_replacement_needs_the_secret() {
    let mut fixture = Fixture::new(8);
    fixture.secret = "sesame";
    fixture = fixture.with_cluster(OLD);
    fixture.cut_power(3);
    fixture.secret = "";
    fixture.replace(9, NEW);
    fixture.run(8_000);
    assert!(fixture.errors(9).contains("member ids 0, 1 do not answer"));
    let errors = fixture.errors(1);
    assert!(
        errors.contains("refused member 2: it has no secret") && !errors.contains("new machine")
    );
    fixture.secret = "sesame";
    fixture.replace(9, NEW);
    fixture.await_equal_services(NEW);
}

#[test]
fn a_member_whose_name_gets_a_new_address_is_reached_again() {
    let mut fixture = Fixture::new(9);
    let start = |fixture: &mut Fixture, id: usize, number: u8| {
        fixture.world.set_name(&format!("pod-{id}"), &[IpAddr::from([10, 0, 0, number])]);
        let names = (0..3).map(|id| format!("pod-{id}")).collect();
        fixture.start_node(number, fixture.config(id, names, false));
    };
    (0..3).for_each(|id| start(&mut fixture, id, OLD[id]));
    fixture.echo(OLD);
    fixture.cut_power(3);
    // The name of a pod does not resolve until the pod runs again.
    fixture.world.set_name("pod-2", &[]);
    fixture.run(7_000);
    start(&mut fixture, 2, 9);
    fixture.await_equal_services(NEW);
    assert_serves_without(&mut fixture, 1);
}
