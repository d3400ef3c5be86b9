//! Tests queries with whole clusters in a simulated world (docs/queries.md).

#![allow(clippy::unwrap_used)]

mod fixture;
mod service;
mod workload;

use cluster_client::QueryFailure;
use runtime::Nanos;
use runtime::random::Rng;
use wire::cluster::query::PAYLOAD_LENGTH_MAX;
use wire::counters::CounterTypeId;

use fixture::{Fixture, Setup};
use workload::{FAULTS, Fault, Workload};

const ALL: &[usize] = &[0, 1, 2];

fn members(size: usize) -> Setup {
    Setup { size, ..Setup::default() }
}

/// `QUERY_SEEDS=100` runs more seeds. Even seeds have five members.
#[test]
fn reads_are_linearizable_under_faults() {
    let seeds = std::env::var("QUERY_SEEDS").map_or(2, |text| text.parse().unwrap());
    for seed in 1..=seeds {
        let mut workload = Workload::new(seed, members(if seed % 2 == 0 { 5 } else { 3 }));
        let mut faults = FAULTS;
        Rng::new(seed, "faults").shuffle(&mut faults);
        for fault in faults {
            workload.inject(fault);
            assert_eq!(workload.violations, [""; 0], "seed {seed}, {fault:?}");
        }
        let reads: usize = workload.readers.iter().flat_map(|it| it.answers.values()).sum();
        println!("seed {seed}: {reads} reads, {} writes", workload.highest);
        assert_eq!(workload.readers.last().unwrap().failures, 0, "seed {seed}");
    }
}

#[test]
fn the_check_finds_a_leader_that_skips_the_confirmation() {
    for skips_confirmation in [false, true] {
        let mut workload = Workload::new(1, Setup { skips_confirmation, ..members(3) });
        (0..3).for_each(|_| workload.inject(Fault::DeposeLeader));
        println!(
            "{} violations, first: {:?}",
            workload.violations.len(),
            workload.violations.first()
        );
        assert_eq!(workload.violations.is_empty(), !skips_confirmation);
    }
}

#[test]
fn a_client_spreads_its_queries_over_the_followers() {
    let mut workload = Workload::new(2, members(3));
    workload.run(1_500);
    workload.readers[3].answers.clear();
    workload.run(500);
    let followers: Vec<i32> = (0..3).filter(|&id| id as usize != workload.leader()).collect();
    assert_eq!(workload.readers[3].answers.keys().copied().collect::<Vec<_>>(), followers);
}

#[test]
fn queries_add_nothing_to_the_log_and_are_counted() {
    let mut fixture = Fixture::new(3, members(1));
    let mut reader = fixture.reader(&[0], "");
    fixture.ask(&mut reader, b"").unwrap();
    let observer = fixture.observer(0);
    let value = |type_id| {
        let is_wanted = |id| id == CounterTypeId(type_id);
        observer.counters().records().find(|it| is_wanted(it.type_id)).unwrap().value
    };
    // Type 203 is the commit position.
    let commit_position = value(203);
    (0..9).for_each(|_| assert_eq!(fixture.ask(&mut reader, b"").unwrap(), [0; 8]));
    fixture.ask(&mut reader, b"refuse").unwrap_err();
    fixture.world.run_for(Nanos::from_millis(100));
    assert_eq!([203, 950, 951, 952].map(value), [commit_position, 10, 1, 0]);
}

#[test]
fn a_query_that_fails_in_the_service_is_refused_and_the_service_continues() {
    let mut fixture = Fixture::new(4, members(1));
    let mut reader = fixture.reader(&[0], "");
    let cases =
        [("refuse", "no such account"), ("panic", "panicked"), ("too much", "1048576 bytes")];
    for (query, reason) in cases {
        let failure = fixture.ask(&mut reader, query.as_bytes()).unwrap_err();
        assert!(matches!(failure, QueryFailure::Refused { .. }), "{failure}");
        assert!(failure.to_string().contains(reason), "{failure}");
    }
    assert_eq!(fixture.ask(&mut reader, b"echo").unwrap(), b"echo");
    let mut misdirected = fixture.reader_with(&[0], "", |options| options.service_id = 1);
    assert!(fixture.ask(&mut misdirected, b"").unwrap_err().to_string().contains("no service"));
}

#[test]
fn a_burst_of_the_longest_queries_is_answered() {
    let mut fixture = Fixture::new(5, members(3));
    let (mut reader, query) = (fixture.reader(ALL, ""), vec![7; PAYLOAD_LENGTH_MAX + 1]);
    assert!(matches!(fixture.ask(&mut reader, &query), Err(QueryFailure::TooLong { .. })));
    for _ in 0..50 {
        reader.submit(&query[1..], fixture.now()).unwrap();
    }
    while reader.waiting() > 0 {
        let polled =
            reader.poll(fixture.step(), |_, it| assert!(it.unwrap().payload == &query[1..]));
        let _ = polled.unwrap();
    }
}

#[test]
fn a_client_passes_over_members_whose_service_answers_no_queries() {
    let mut fixture = Fixture::new(6, Setup { without_queries: vec![1, 2], ..members(3) });
    let mut readers = [fixture.reader(&[0], ""), fixture.reader(ALL, "")];
    for reader in &mut readers {
        (0..5).for_each(|_| assert_eq!(fixture.ask(reader, b"echo").unwrap(), b"echo"));
    }
    let mut reader = fixture.reader(&[1, 2], "");
    assert_eq!(fixture.ask(&mut reader, b""), Err(QueryFailure::Unsupported));
}

#[test]
fn with_a_secret_only_clients_that_know_it_can_read() {
    let mut fixture = Fixture::new(7, Setup { secret: "open sesame", ..members(3) });
    for wrong in ["", "open"] {
        let mut reader = fixture.reader(ALL, wrong);
        assert_eq!(fixture.ask(&mut reader, b""), Err(QueryFailure::AuthenticationRejected));
    }
    for member in ALL.chunks(1) {
        let mut reader = fixture.reader(member, "open sesame");
        let principal = fixture.ask(&mut reader, b"principal").unwrap();
        assert_eq!(principal, archive_client::secret::TRUSTED_PRINCIPAL);
    }
}

#[test]
fn without_a_majority_a_query_fails_with_the_state_of_each_member() {
    let mut fixture = Fixture::new(8, members(3));
    let mut reader = fixture.reader(ALL, "");
    fixture.ask(&mut reader, b"").unwrap();
    (1..3).for_each(|id| fixture.world.kill(fixture.members[id].process));
    let failure = fixture.ask(&mut reader, b"").unwrap_err().to_string();
    assert!(failure.starts_with("no member answered the query within 10000 ms: 0="), "{failure}");
}

#[test]
fn a_client_beyond_the_limit_waits_until_another_one_has_left() {
    let mut fixture = Fixture::new(9, members(1));
    let mut readers: Vec<_> = (0..10).map(|_| fixture.reader(&[0], "")).collect();
    readers.iter_mut().for_each(|reader| drop(fixture.ask(reader, b"").unwrap()));
    let mut late = fixture.reader_with(&[0], "", |it| it.timeout = Nanos::from_millis(500));
    let failure = fixture.ask(&mut late, b"").unwrap_err().to_string();
    assert!(failure.contains("too many clients"), "{failure}");
    readers[0].close();
    assert!((0..16).any(|_| fixture.ask(&mut late, b"").is_ok()));
}
