//! Scenarios of the verdict on a shutdown: docs/operating/control.md.

use cluster::control::Request;
use runtime::Nanos;

use super::script::Script;

/// A cluster of three, of which one follower is down. Returns the leader and the other follower.
fn without_a_follower(seed: u64) -> (Script, usize, usize) {
    let mut script = Script::serving(seed, 3, "");
    let leader = script.leader();
    script.stop((leader + 1) % 3);
    script.echo(b"hello");
    (0..3).for_each(|member| script.expect_exit(member));
    (script, leader, (leader + 2) % 3)
}

#[track_caller]
fn assert_shuts_down(script: &mut Script, leader: usize) {
    let verdict = script.operate(leader, Request::Shutdown).unwrap();
    assert!(verdict.as_ref().is_ok_and(|it| it.number > 0), "{verdict:?}\n{}", script.history());
}

#[test]
fn a_shutdown_is_done_although_the_follower_ends_while_it_syncs_its_snapshot() {
    for (seed, millis) in [(1, 2), (2, 50), (3, 400)] {
        let (mut script, leader, follower) = without_a_follower(seed);
        let host = script.host(follower);
        script.world().slow_syncs(host, Nanos::from_millis(millis));
        assert_shuts_down(&mut script, leader);
    }
}

#[test]
fn a_shutdown_is_done_although_the_follower_ends_long_before_the_leader() {
    let (mut script, leader, _) = without_a_follower(4);
    let host = script.host(leader);
    script.world().slow_syncs(host, Nanos::from_millis(700));
    assert_shuts_down(&mut script, leader);
}
