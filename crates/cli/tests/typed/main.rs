//! Takes real members of a typed service through an upgrade and past poison, under load. This test
//! has no harness, because it is also the program of its members.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::print_stdout)]

mod control;
mod deletions;
mod disk;
mod isolation;
mod members;
mod releases;
mod service;

use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use connection::block_on;
use coracle::typed::{Client, Codec, Refusal};
use members::{Members, until};
use service::{POISON, POISONED_TIMERS, Sum};

/// The tests mostly wait for elections and timeouts.
const TESTS_AT_A_TIME: usize = 3;

/// Types of the counters of state hashes.
const MISMATCHES: i32 = 940;
const COMPARISONS: i32 = 941;

static IS_OVER: AtomicBool = AtomicBool::new(false);
static GAP_MS: AtomicU64 = AtomicU64::new(0);
static ANSWERED: AtomicU64 = AtomicU64::new(0);

macro_rules! tests {
    ($($test:path),+) => { &[$((stringify!($test), $test)),+] };
}

const TESTS: &[(&str, fn())] = tests![
    upgrade_under_load,
    releases::run,
    disk::rows_and_keys_outlive_damage_on_all_members_and_the_loss_of_all,
    isolation::a_panic_fails_alone_and_a_repaired_build_agrees,
    isolation::a_fatal_query_ends_one_member,
    isolation::a_revocation_reaches_all_members_and_outlasts_older_files,
    deletions::a_driver_does_not_clear_the_directory_of_a_member,
    deletions::a_purge_waits_for_a_snapshot_that_can_be_read,
    control::no_command_succeeds_on_a_leader_that_is_cut_off,
    control::a_suspended_cluster_takes_in_a_new_disk,
    control::a_remote_check_covers_each_member_that_it_names
];

fn main() -> ExitCode {
    if let Ok(program) = std::env::var(service::PROGRAM) {
        return service::run(&program);
    }
    if std::env::args().any(|it| it == "--list") {
        return ExitCode::SUCCESS;
    }
    let filter = std::env::args().skip(1).find(|it| !it.starts_with('-')).unwrap_or_default();
    let ports = (21_640..).step_by(5);
    let queue = Mutex::new(TESTS.iter().zip(ports).filter(|(test, _)| test.0.contains(&filter)));
    let next = || queue.lock().unwrap().next();
    let run = || {
        while let Some(((name, test), port)) = next() {
            let start = Instant::now();
            members::BASE_PORT.set(port);
            test();
            println!("test {name} ... ok ({:.0?})", start.elapsed());
        }
    };
    std::thread::scope(|scope| (0..TESTS_AT_A_TIME).for_each(|_| drop(scope.spawn(run))));
    ExitCode::SUCCESS
}

fn upgrade_under_load() {
    let mut members = Members::new();
    (0..3).for_each(|id| members.start(id, "old"));
    let (client, other) = (members.connect::<Sum>(), members.connect().with_codec(Codec::Compact));
    let first = client.execute_once("key", &1000).unwrap();
    let load = std::thread::spawn(move || send(&other));
    upgrade(&mut members, &client);
    pass_poison(&mut members, &client);
    refuse_lone_skip(&mut members, &client);
    members.remotely("snapshot").unwrap();
    until(|| (0..3).any(|id| members.log(id).contains("FOLLOWER_SNAPSHOT")));
    for id in 0..3 {
        let before = members.counter(id, COMPARISONS);
        until(|| members.counter(id, COMPARISONS) >= before + 2);
        assert_eq!(members.counter(id, MISMATCHES), 0);
    }
    IS_OVER.store(true, Relaxed);
    load.join().unwrap();
    let again = members.connect::<Sum>();
    let answer = block_on(std::pin::pin!(again.execute_once_async("key", &1000)), Duration::MAX);
    assert_eq!(answer, Some(Ok(first)));
    assert_eq!(again.execute_once("key", &1), Err(Refusal::KeyReused.into()));
    let sum = 1000 + 12 + 14 + POISON + ANSWERED.load(Relaxed);
    assert_eq!(client.with_codec(Codec::Json).query(&()), Ok((sum, 2)));
    let program = std::env::current_exe().unwrap().display().to_string();
    let replay = members.tool(&format!("replay node2 --from 0 --program {program}")).unwrap();
    assert!(replay.contains(&format!("sum = {sum}\n")), "{replay}");
    println!("each of {} commands was executed once", ANSWERED.load(Relaxed));
}

fn send(client: &Client<Sum>) {
    while !IS_OVER.load(Relaxed) {
        let start = Instant::now();
        let pending: Vec<_> = (0..50).map(|_| client.start(&1).unwrap()).collect();
        pending.into_iter().for_each(|mut it| _ = it.wait().unwrap());
        GAP_MS.fetch_max(start.elapsed().as_millis() as u64, Relaxed);
        ANSWERED.fetch_add(50, Relaxed);
        std::thread::sleep(Duration::from_millis(5).saturating_sub(start.elapsed()));
    }
}

fn report(stage: &str) {
    let before = ANSWERED.load(Relaxed);
    until(|| ANSWERED.load(Relaxed) > before);
    println!("{stage}: longest gap {} ms", GAP_MS.swap(0, Relaxed));
}

fn upgrade(members: &mut Members, client: &Client<Sum>) {
    (0..2).for_each(|id| members.restart(id, "new"));
    until(|| members.remotely("rules --switch 2").unwrap_err().contains("member 2 lacks"));
    members.stop(2);
    until(|| members.remotely("rules --switch 2").unwrap_err().contains("2 does not report"));
    members.restart(2, "new");
    assert_eq!(client.query(&()).unwrap().1, 1);
    report("new programs, and refused switches");
    until(|| (0..3).any(|id| members.tool(&format!("rules node{id} --switch 2")).is_ok()));
    assert_eq!(client.query(&()).unwrap().1, 2);
    report("the switch");
    assert!(members.remotely("rules --switch 1").unwrap_err().contains("no way back"));
    members.start(2, "old");
    assert!(members.await_failure(2).contains("this program has only rules 1"));
    members.restart(2, "new");
    report("an old program");
}

/// The command in the message of a panic.
fn command_in(line: &str) -> &str {
    line.rsplit_once("`coracle ").unwrap_or_else(|| panic!("{line}")).1.trim_end_matches('`')
}

/// A member that has not heard of the commit ends only when the others are back, or not at all.
fn skip_until(members: &mut Members, mut is_passed: impl FnMut() -> bool) {
    until(|| {
        for id in 0..3 {
            let Some(line) = members.failure(id) else { continue };
            assert!(members.tool(&format!("skip node{id} 4096")).is_err());
            members.tool(command_in(&line)).unwrap();
            members.start(id, "new");
        }
        is_passed() && (0..3).all(|id| members.tool(&format!("describe node{id} --check")).is_ok())
    });
}

fn pass_poison(members: &mut Members, client: &Client<Sum>) {
    let hasty = Client::<Sum>::from(client.connection().with_timeout(Duration::from_millis(100)));
    skip_until(members, || hasty.execute_once("bad", &POISON) == Err(Refusal::Skipped.into()));
    report("a poison message");
    client.execute(&POISONED_TIMERS).unwrap();
    until(|| (0..3).any(|id| members.log(id).contains("has ended its process")));
    skip_until(members, || hasty.query(&()).is_ok());
    report("a poison timer");
    for program in ["new", "fixed"] {
        members.wipe(2);
        members.restart(2, program);
    }
    report("an empty disk");
}

fn refuse_lone_skip(members: &mut Members, client: &Client<Sum>) {
    members.restart(1, "fixed");
    client.execute(&POISON).unwrap();
    let line = members.await_failure(0);
    members.tool(command_in(&line)).unwrap();
    members.start(0, "new");
    // The report of another member races with the next fingerprint.
    let causes = ["has executed what this one was told", "not what the cluster has acknowledged"];
    let failure = members.await_failure(0);
    assert!(causes.iter().any(|it| failure.contains(it)), "{failure}");
    members.tool(&format!("{} --undo", command_in(&line))).unwrap();
    (0..3).for_each(|id| members.restart(id, "fixed"));
    report("a skip on one member alone");
}
