//! What the commands of an operator say if the leader is cut off, and while a member is away.

use crate::members::{Members, until};
use crate::service::Sum;

/// A leader stays for longer than a command's `--timeout 1` when it is cut off.
const PATIENT: &str = "[properties]\n'aeron.cluster.leader.heartbeat.timeout' = '3s'\n\
                       'aeron.cluster.startup.canvass.timeout' = '6s'\n\
                       'aeron.cluster.termination.timeout' = '1s'";

fn start(options: &str) -> Members {
    let mut members = Members::with_options(options);
    (0..3).for_each(|id| members.start(id, "old"));
    members.remotely("describe --wait 60").unwrap();
    members
}

/// Runs a command while the followers stand still, and checks that it does not claim to know.
#[track_caller]
fn cut_off(members: &Members, line: &str, is_remote: bool) -> String {
    let leader = members.leader();
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    followers.iter().for_each(|id| members.signal(*id, "STOP"));
    let local = format!("{line} node{leader}");
    let result = if is_remote { members.remotely(line) } else { members.tool(&local) };
    followers.iter().for_each(|id| members.signal(*id, "CONT"));
    let text = result.expect_err(line);
    assert!(text.contains("the outcome is unknown"), "{line}: {text}");
    text
}

pub(crate) fn no_command_succeeds_on_a_leader_that_is_cut_off() {
    let members = start(PATIENT);
    for is_remote in [false, true] {
        // The limit is that in force. The leader executes each request when the followers are back.
        for line in ["suspend", "cluster resume", "limits --set key_time=1h", "snapshot"] {
            let text = cut_off(&members, &format!("{line} --timeout 1"), is_remote);
            assert!(text.contains("may still execute it"), "{text}");
            until(|| members.counter(members.leader(), 869) % 2 == i64::from(line == "suspend"));
        }
        until(|| members.remotely("snapshot").is_ok());
    }
    let text = cut_off(&members, "limits --set key_time=2h", false);
    assert!(text.contains("an election has begun"), "{text}");
    members.remotely("describe --wait 60").unwrap();
    assert!(cut_off(&members, "suspend", true).contains("an election has begun"));
    until(|| members.remotely("resume").is_ok() || members.remotely("describe --check").is_ok());
    members.remotely("describe --wait 60").unwrap();
    cut_off(&members, "abort", false);
    println!("no command has succeeded on a leader that was cut off");
}

pub(crate) fn a_suspended_cluster_takes_in_a_new_disk() {
    let mut members = start("");
    assert_eq!(members.connect::<Sum<1>>().execute(&5), Ok((5, 1)));
    let emptied = (members.leader() + 1) % 3;
    members.remotely("suspend").unwrap();
    members.wipe(emptied);
    members.start(emptied, "old");
    until(|| members.tool(&format!("describe node{emptied}")).is_ok());
    members.tool(&format!("resume node{}", members.leader())).unwrap();
    members.remotely("describe --wait 60").unwrap();
    assert!(!members.log(emptied).contains("keep-log"));
    members.stop((emptied + 1) % 3);
    assert_eq!(members.connect::<Sum<1>>().execute(&2), Ok((7, 1)));
    assert_eq!(members.remotely("abort").unwrap(), "the cluster has ended\n");
    println!("a suspended cluster has taken in a new disk");
}

pub(crate) fn a_remote_check_covers_each_member_that_it_names() {
    let mut members = start("");
    let follower = (members.leader() + 1) % 3;
    let endpoint = Members::consensus_endpoint(follower);
    let alone = format!("describe --key-file keys/op.key {endpoint} --check");
    members.tool(&alone).unwrap();
    members.stop(follower);
    assert!(members.remotely("describe --check").unwrap_err().contains(&format!("{endpoint}: no")));
    members.remotely("describe").unwrap();
    members.tool(&alone).unwrap_err();
    members.start(follower, "old");
    members.remotely("describe --wait 60").unwrap();
    members.tool(&format!("describe node{follower} --check")).unwrap();
    println!("a remote check has followed the restart of a follower");
}
