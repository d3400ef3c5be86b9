//! Deletions that must not take place (docs/internals/deletion.md).

use crate::members::{Members, until};
use crate::service::Sum;

/// Without a scrub, only a replay finds damage.
const OPTIONS: &str = "keep_snapshots = 2\n[properties]\n'coracle.archive.wal' = 'false'";

/// Returns the position, once all members have the snapshot.
fn take_snapshot(members: &Members) -> i64 {
    let text = members.remotely("snapshot").unwrap();
    let position = text.split(' ').nth(2).unwrap().parse().unwrap();
    until(|| (0..3).all(|id| members.snapshot_file(id, position).is_some()));
    position
}

pub(crate) fn a_purge_waits_for_a_snapshot_that_can_be_read() {
    let mut members = Members::with_options(OPTIONS);
    (0..3).for_each(|id| members.start(id, "old"));
    members.connect::<Sum<1>>().execute(&5).unwrap();
    let (first, second) = (take_snapshot(&members), take_snapshot(&members));
    for id in 0..3 {
        let file = members.snapshot_file(id, second).unwrap();
        let file = std::fs::File::options().write(true).open(file).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, b"damage", 40).unwrap();
    }
    take_snapshot(&members);
    until(|| (0..3).all(|id| members.log(id).contains("corrupt")));
    assert!((0..3).all(|id| members.snapshot_file(id, first).is_some_and(|it| it.exists())));
    take_snapshot(&members);
    until(|| (0..3).all(|id| members.snapshot_file(id, first).is_none()));
    println!("an old snapshot has stayed until a newer one could be read");
}

pub(crate) fn a_driver_does_not_clear_the_directory_of_a_member() {
    let mut members = Members::with_options("[properties]");
    (0..3).for_each(|id| members.start(id, "old"));
    members.connect::<Sum<1>>().execute(&5).unwrap();
    let position = take_snapshot(&members);
    members.add_option(0, "'aeron.dir' = 'node0'");
    members.start(0, "old");
    assert!(members.await_failure(0).contains("give the driver a directory of its own"));
    assert!(members.snapshot_file(0, position).is_some_and(|it| it.exists()));
    println!("a driver has refused the directory of a member");
}
