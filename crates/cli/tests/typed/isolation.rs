//! One command, query or caller does not stop the others.

use std::fs;

use coracle::typed::Refusal;

use crate::members::{Members, until};
use crate::service::{FATAL_SUM, PANIC, PANICKING_TIMER, Sum};

/// Types of counters.
const REVOKED_KEYS: i32 = 858;
const FAILED_TIMERS: i32 = 947;

fn start_all(members: &mut Members, program: &str) {
    (0..3).for_each(|id| members.start(id, program));
    until(|| (0..3).all(|id| members.tool(&format!("describe node{id} --check")).is_ok()));
}

pub(crate) fn a_panic_fails_alone_and_a_repaired_build_agrees() {
    let mut members = Members::new();
    start_all(&mut members, "new");
    members.restart(2, "fixed");
    let client = members.connect::<Sum>();
    assert_eq!(client.execute_once("bad", &PANIC), Err(Refusal::Failed.into()));
    assert_eq!(client.execute(&PANICKING_TIMER), Ok((PANICKING_TIMER, 2)));
    until(|| members.with_key("member-0", "timers").unwrap().contains("timers[700]"));
    assert!(members.remotely("timers").is_err());
    until(|| members.tool("stat node2").is_ok_and(|it| it.contains("Service failed timers")));
    assert_eq!((members.counter(2, FAILED_TIMERS), members.failure(2)), (1, None));
    until(|| members.log(0).contains("HANDLER_FAILED"));
    assert!(members.log(0).contains(r"unlucky\n"));
    (0..2).for_each(|id| members.restart(id, "fixed"));
    assert_eq!(client.execute_once("bad", &PANIC), Err(Refusal::Failed.into()));
    members.with_key("member-0", "timers --retry").unwrap();
    until(|| client.query(&()) == Ok((PANICKING_TIMER + PANIC, 2)));
    let program = std::env::current_exe().unwrap().display().to_string();
    let replay = format!("replay node0 --from 0 --program {program}");
    until(|| members.tool(&replay).unwrap().contains("sum = 770\n"));
}

pub(crate) fn a_fatal_query_ends_one_member() {
    let mut members = Members::new();
    start_all(&mut members, "new");
    let client = members.connect::<Sum>();
    (0..10).for_each(|_| assert!(client.query(&()).is_ok()));
    client.execute(&FATAL_SUM).unwrap();
    for _ in 0..3 {
        assert!(client.query(&()).unwrap_err().to_string().contains("no other one gets it"));
    }
    assert_eq!((0..3).filter_map(|id| members.failure(id)).count(), 1);
    client.execute(&1).unwrap();
}

pub(crate) fn a_revocation_reaches_all_members_and_outlasts_older_files() {
    let mut members = Members::new();
    let older = [0, 1, 2].map(|id| members.directory.join(format!("keys/member-{id}.key")));
    let older = older.map(|path| (fs::read(&path).unwrap(), path));
    members.tool("keys issue bob --role client").unwrap();
    members.tool("keys revoke bob").unwrap();
    for first in [1, 0] {
        older[first..].iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
        start_all(&mut members, "new");
        for id in 0..3 {
            until(|| members.directory.join(format!("node{id}/cluster/revoked-keys.txt")).exists());
            assert_eq!(members.counter(id, REVOKED_KEYS), 1);
        }
        (0..3).for_each(|id| members.stop(id));
    }
}
