//! Checks that members continue in the directories that earlier versions have left.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

mod format_9;
mod node;
mod tables;
mod typed;

use std::path::Path;

use consensus::{ForkCause, LogIdentity};
use node::Node;

/// The member was killed after 7 messages: 4 are in its snapshot, 3 in the log after the snapshot.
#[test]
fn a_member_continues_in_a_directory_of_the_first_version() {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/node");
    let node = Node::start(env!("CARGO_BIN_EXE_earlier-counter"), 30_500, Some(&stored));
    let answers = node.answers(&["next"]);
    assert!(answers[0].starts_with("8 messages at "), "{answers:?}");
}

/// Starts three members in copies of these parts of `data/cluster`, which have 84 messages. Returns
/// the identity that all of them get.
fn continue_cluster(start: u16, stored: [Option<&str>; 3]) -> LogIdentity {
    let (data, port) =
        (Path::new(env!("CARGO_MANIFEST_DIR")).join("data/cluster"), node::free_ports(start));
    let start_member = |(member, name): (u16, Option<&str>)| {
        let (program, stored) =
            (env!("CARGO_BIN_EXE_earlier-counter"), name.map(|it| data.join(it)));
        Node::start_member(program, port, (member, 3), stored.as_deref())
    };
    let nodes: Vec<Node> = (0..).zip(stored).map(start_member).collect();
    let answers = nodes[0].answers(&["next"]);
    assert!(answers.iter().any(|it| it.starts_with("85 messages at ")), "{answers:?}");
    let files = os::ports(None).unwrap().files;
    let read = |node: &Node| cluster::identity::read(&files, &node.cluster_directory());
    for _ in 0..300 {
        let identities: Vec<_> = nodes.iter().map(|node| read(node).unwrap()).collect();
        if let Some(first) = identities[0].filter(|&it| identities == [Some(it); 3]) {
            return first;
        }
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    panic!("the members have no common identity");
}

#[test]
fn members_with_purged_logs_and_without_an_identity_continue_and_take_in_a_new_disk() {
    assert_eq!(continue_cluster(31_000, [Some("0"), Some("1"), None]).fork, None);
}

#[test]
fn a_backup_without_an_identity_is_restored_as_a_fork() {
    let fork = continue_cluster(31_500, [Some("backup"); 3]).fork.unwrap();
    assert_eq!((fork.parent, fork.cause), (None, ForkCause::Restore));
}
