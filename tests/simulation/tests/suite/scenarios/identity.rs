//! Scenarios with directories of other histories: docs/operating/log-identity.md.

use std::path::Path;

use cluster::identity;
use consensus::{ForkCause, LogIdentity};
use sim::HostId;
use wire::position::Position;

use super::script::Script;

const DIRECTORY: &str = "/cluster";

fn stored(script: &mut Script, host: HostId) -> Option<LogIdentity> {
    identity::read(&script.files(host), Path::new(DIRECTORY)).unwrap()
}

/// Waits until these members have the identity that clients get, and returns it.
fn common_identity(script: &mut Script, members: &[usize]) -> LogIdentity {
    let announced = script.connect().log_identity();
    script.until("one identity", |it| {
        members.iter().all(|&member| stored(it, it.host(member)) == announced)
    });
    announced.unwrap()
}

#[test]
fn the_first_client_learns_the_identity_and_a_new_disk_gets_it() {
    let mut script = Script::new(70, 3, "secret yes");
    let first = common_identity(&mut script, &[0, 1, 2]);
    assert_eq!(first.fork, None);
    script.cut_power(2);
    script.wipe(2);
    script.start(2);
    script.echo(b"hello");
    script.await_equal_services(&[0, 1, 2]);
    assert_eq!(common_identity(&mut script, &[0, 1, 2]), first);
    script.finish();
}

#[test]
fn power_cuts_while_the_identity_is_made_lock_no_member_out() {
    for seed in 0..12 {
        let mut script = Script::new(seed, 3, "");
        while script.current_leader().is_none() {
            script.step();
        }
        let leader = script.leader();
        script.run(seed.cast_signed() * 2);
        script.cut_power(leader);
        script.echo(b"hello");
        script.start(leader);
        script.await_equal_services(&[0, 1, 2]);
        common_identity(&mut script, &[0, 1, 2]);
        assert!(!script.errors(leader).contains("another history"), "seed {seed}");
    }
}

#[test]
fn a_member_of_another_cluster_with_a_higher_term_does_not_disturb_the_majority() {
    for has_identity in [true, false] {
        // Worlds with neighbouring seeds would share the random numbers of some processes.
        let mut other = Script::serving(71_000, 3, "");
        for _ in 0..3 {
            let leader = other.leader();
            other.restart(leader);
            other.echo(b"hello");
        }
        other.await_equal_services(&[0, 1, 2]);
        let foreign = common_identity(&mut other, &[0, 1, 2]);
        other.kill(2);
        if !has_identity {
            assert!(other.remove_file(2, "/cluster/log-identity.dat"));
        }
        let mut script = Script::serving(72, 3, "");
        let own = common_identity(&mut script, &[0, 1, 2]);
        script.cut_power(2);
        script.echo(b"hello");
        script.restore(2, &other.copy(2));
        let terms = script.terms();
        script.start_outsider(2, "").unwrap();
        script.run(8_000);
        script.echo(b"hello");
        assert_eq!(script.terms(), terms);
        for errors in [script.errors(0), script.errors_on(HostId(2))] {
            assert!(errors.contains("has another history") && errors.contains(&own.to_string()));
            assert_eq!(errors.contains(&foreign.to_string()), has_identity, "{errors}");
        }
        assert_eq!(stored(&mut script, HostId(2)), has_identity.then_some(foreign));
        let leader = script.leader();
        script.restart(leader);
        script.echo(b"hello");
        script.await_equal_services(&[0, 1]);
    }
}

#[test]
fn keep_log_forks_and_an_old_directory_stays_out() {
    let mut script = Script::serving(73, 3, "");
    script.await_equal_services(&[0, 1, 2]);
    let old = common_identity(&mut script, &[0, 1, 2]);
    (0..3).for_each(|member| script.kill(member));
    let (files, end) = (script.files(HostId(0)), Position(script.committed()));
    let fork = identity::keep_log(&files, Path::new(DIRECTORY), consensus::MemberId(0), end, 5);
    let fork = fork.unwrap().unwrap();
    script.wipe(1);
    script.start(1);
    script.start_outsider(2, "").unwrap();
    script.run(3_000);
    script.start(0);
    script.echo(b"hello");
    assert_eq!(common_identity(&mut script, &[0, 1]), fork);
    assert!(fork.is_child_of(old.id) && script.errors_on(HostId(2)).contains("by keep-log"));
    assert_eq!(stored(&mut script, HostId(2)), Some(old));
}

#[test]
fn members_that_are_restored_from_one_copy_fork_once() {
    let mut script = Script::serving(74, 3, "copy backup");
    let old = common_identity(&mut script, &[0, 1, 2]);
    script.start_backup();
    script.run(3_000);
    script.until("the copy", |it| it.is_backup_complete());
    script.stop_backup(false);
    let host = script.backup_host().unwrap();
    assert_eq!(stored(&mut script, host), Some(old));
    (0..3).for_each(|member| script.cut_power(member));
    let copy = script.world().image(host);
    for member in 0..3 {
        script.restore(member, &copy);
        script.start(member);
    }
    let fork = common_identity(&mut script, &[0, 1, 2]);
    assert!(fork.is_child_of(old.id), "{fork}");
    assert_eq!(fork.fork.map(|it| it.cause), Some(ForkCause::Restore));
}

#[test]
fn a_backup_copies_nothing_from_a_member_that_gets_another_directory_after_its_reply() {
    let mut other = Script::serving(71_000, 3, "");
    other.echo(b"hello");
    (0..3).for_each(|member| other.kill(member));
    let mut script = Script::serving(72, 3, "copy backup");
    let (leader, backup) = (script.leader(), script.backup_host().unwrap());
    script.stop_backup(false);
    let copies = |it: &Script| it.history().matches(&format!("from member {leader}")).count();
    let before = copies(&script);
    script.world().set_filter(move |it| {
        let is_for_archive = it.from == backup && it.destination.port() % 100 == 1;
        if is_for_archive { sim::Verdict::Drop } else { sim::Verdict::Pass }
    });
    script.start_backup();
    script.run(300);
    script.kill(leader);
    script.restore(leader, &other.copy(leader));
    script.start_outsider(leader, "").unwrap();
    script.world().set_filter(|_| sim::Verdict::Pass);
    script.echo(b"hello");
    script.until("a complete copy", |it| it.is_backup_complete());
    assert_eq!(copies(&script), before, "{}", script.history());
}
