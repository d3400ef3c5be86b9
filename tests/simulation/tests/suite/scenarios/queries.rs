//! Scenarios of queries (docs/services/queries.md).

use std::collections::BTreeSet;

use cluster::control::{self, REQUEST};
use cluster_client::{FixedCredentials, QueryAnswer, QueryClient, QueryFailure, QueryOptions};
use coracle_simulation::cluster::FaultKind;
use coracle_simulation::cluster::fixture::Fixture;
use runtime::Nanos;
use runtime::random::Rng;
use wire::cluster::query::PAYLOAD_LENGTH_MAX;
use wire::counters::CounterTypeId;

use super::TestResult;
use super::script::Script;

const ALL: &[usize] = &[0, 1, 2];

impl Script {
    /// A client that asks only these members.
    pub(crate) fn reader(&mut self, members: &[usize], secret: &str) -> QueryClient {
        self.reader_with(members, secret, |_| ())
    }

    fn reader_with(
        &mut self,
        members: &[usize],
        secret: &str,
        adjust: impl FnOnce(&mut QueryOptions),
    ) -> QueryClient {
        let (transport, mut config) = (self.transport(), self.client_config());
        let endpoints: Vec<_> = config.ingress_endpoints.split(',').collect();
        config.ingress_endpoints =
            members.iter().map(|&it| endpoints[it]).collect::<Vec<_>>().join(",");
        // The time is the client's id, so it must have advanced since the last client.
        self.step();
        let mut options = QueryOptions::new(self.elapsed().0);
        adjust(&mut options);
        let credentials = Box::new(FixedCredentials(secret.into()));
        QueryClient::connect(&config, options, credentials, transport, self.now()).unwrap()
    }

    /// Runs until the query has a result. Returns the member that answered, and the answer.
    fn query_from(
        &mut self,
        reader: &mut QueryClient,
        query: &[u8],
    ) -> Result<(i32, Vec<u8>), QueryFailure> {
        reader.submit(query, self.now())?;
        let mut result = None;
        while result.is_none() {
            let keep = |_, it: Result<QueryAnswer<'_>, _>| {
                result = Some(it.map(|answer| (answer.member_id, answer.payload.to_vec())));
            };
            let _ = reader.poll(self.step(), keep).unwrap();
        }
        result.unwrap()
    }

    pub(crate) fn query(
        &mut self,
        reader: &mut QueryClient,
        query: &[u8],
    ) -> Result<Vec<u8>, QueryFailure> {
        self.query_from(reader, query).map(|(_, answer)| answer)
    }
}

/// Injects fault number `fault` of 8, and ends it after a while.
fn inject(fixture: &mut Fixture, fault: usize, rng: &mut Rng) -> TestResult {
    let leader = fixture.leader()?;
    let (others, millis) = (fixture.others(&[leader]), 300 + rng.below(900).cast_signed());
    let follower = others[rng.below(others.len() as u64) as usize];
    match fault {
        // The followers elect another leader. The old one's clock is slow, so it goes on leading.
        0 => others.iter().for_each(|&other| {
            fixture.refuse(other, leader);
            fixture.refuse(leader, other);
            fixture.drift(leader, -750_000);
        }),
        1 => fixture.freeze(leader, millis),
        2 => fixture.kill(leader),
        3 => {
            let control = fixture.counter_on(fixture.host(leader), REQUEST.type_id);
            control.unwrap().set_release(control::Request::Transfer(None).word());
        }
        4 => fixture.others(&[follower]).into_iter().for_each(|other| {
            fixture.cut(other, follower);
            fixture.cut(follower, other);
        }),
        5 => fixture.kill(follower),
        6 => fixture.inject_fault(follower, FaultKind::SlowDisk),
        _ => {
            fixture.kill(follower);
            fixture.wipe(follower);
        }
    }
    fixture.run(millis)?;
    fixture.heal_links();
    fixture.drift(leader, 0);
    fixture.others(&[]).into_iter().for_each(|member| fixture.start(member));
    Ok(())
}

#[test]
fn reads_are_linearizable_under_faults_and_none_waits_for_10_s() -> TestResult {
    for (seed, members) in [(1, 3), (2, 5)] {
        let mut fixture = Fixture::with_settings(seed, members, "queries yes\nrate 100")?;
        let (mut faults, mut rng) = ([0, 1, 2, 3, 4, 5, 6, 7], Rng::new(seed, "faults"));
        rng.shuffle(&mut faults);
        fixture.await_queries()?;
        for fault in faults {
            inject(&mut fixture, fault, &mut rng)?;
            assert!(fixture.await_queries()? < Nanos::from_secs(10), "seed {seed}, fault {fault}");
            fixture.await_answers(20)?;
        }
        fixture.finish()?;
    }
    Ok(())
}

#[test]
fn a_client_spreads_its_queries_over_the_followers() {
    let mut fixture = Script::serving(2, 3, "");
    let (mut reader, leader) = (fixture.reader(ALL, ""), fixture.leader());
    let mut ask = |_| fixture.query_from(&mut reader, b"").unwrap().0 as usize;
    // The client learns from the first answers which member leads.
    (0..300).for_each(|it| _ = ask(it));
    let members: BTreeSet<_> = (0..100).map(ask).collect();
    assert!(members.into_iter().eq(fixture.others(&[leader])));
}

#[test]
fn queries_add_nothing_to_the_log_and_are_counted() {
    let mut fixture = Script::new(3, 1, "");
    let mut reader = fixture.reader(&[0], "");
    fixture.query(&mut reader, b"").unwrap();
    let committed = fixture.committed();
    (0..9).for_each(|_| assert_eq!(fixture.query(&mut reader, b"").unwrap(), [0; 16]));
    fixture.query(&mut reader, b"refuse").unwrap_err();
    fixture.run(100);
    let counts = [950, 951, 952].map(|type_id| fixture.counter(0, CounterTypeId(type_id)).unwrap());
    assert_eq!((fixture.committed(), counts), (committed, [10, 1, 0]));
}

#[test]
fn a_query_that_fails_in_the_service_is_refused_and_the_service_continues() {
    let mut fixture = Script::new(4, 1, "");
    let mut reader = fixture.reader(&[0], "");
    let cases =
        [("refuse", "no such account"), ("panic", "panicked"), ("too much", "1048576 bytes")];
    for (query, reason) in cases {
        let failure = fixture.query(&mut reader, query.as_bytes()).unwrap_err();
        assert!(matches!(failure, QueryFailure::Refused { .. }), "{failure}");
        assert!(failure.to_string().contains(reason), "{failure}");
    }
    assert_eq!(fixture.query(&mut reader, b"echo").unwrap(), b"echo");
    let mut misdirected = fixture.reader_with(&[0], "", |options| options.service_id = 1);
    assert!(fixture.query(&mut misdirected, b"").unwrap_err().to_string().contains("no service"));
}

#[test]
fn a_burst_of_the_longest_queries_is_answered() {
    let mut fixture = Script::new(5, 3, "");
    let (mut reader, query) = (fixture.reader(ALL, ""), vec![7; PAYLOAD_LENGTH_MAX + 1]);
    assert!(matches!(fixture.query(&mut reader, &query), Err(QueryFailure::TooLong { .. })));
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
    let mut fixture = Script::new(6, 3, "");
    (1..3).for_each(|member| fixture.disable_queries(member));
    let mut readers = [fixture.reader(&[0], ""), fixture.reader(ALL, "")];
    for reader in &mut readers {
        // The client passes over members only for those with which it has a session.
        while reader.describe_members().contains("has not responded") {
            let _ = reader.poll(fixture.step(), |_, _| {}).unwrap();
        }
        (0..5).for_each(|_| assert_eq!(fixture.query(reader, b"echo").unwrap(), b"echo"));
    }
    let mut reader = fixture.reader(&[1, 2], "");
    assert_eq!(fixture.query(&mut reader, b""), Err(QueryFailure::Unsupported));
}

#[test]
fn with_a_secret_only_clients_that_know_it_can_read() {
    let mut fixture = Script::new(7, 3, "secret yes");
    for wrong in ["", "open"] {
        let mut reader = fixture.reader(ALL, wrong);
        assert_eq!(fixture.query(&mut reader, b""), Err(QueryFailure::AuthenticationRejected));
    }
    for member in ALL.chunks(1) {
        let mut reader = fixture.reader(member, "open sesame");
        let principal = fixture.query(&mut reader, b"principal").unwrap();
        assert_eq!(principal, archive_client::secret::TRUSTED_PRINCIPAL);
    }
}

#[test]
fn without_a_majority_a_query_fails_with_the_state_of_each_member() {
    let mut fixture = Script::new(8, 3, "");
    let mut reader = fixture.reader(ALL, "");
    fixture.query(&mut reader, b"").unwrap();
    (1..3).for_each(|id| fixture.kill(id));
    let failure = fixture.query(&mut reader, b"").unwrap_err().to_string();
    assert!(failure.starts_with("no member answered the query within 10000 ms: 0="), "{failure}");
}

#[test]
fn a_client_beyond_the_limit_waits_until_another_one_has_left() {
    let mut fixture = Script::serving(9, 1, "option aeron.cluster.max.sessions 10");
    let mut readers: Vec<_> = (0..10).map(|_| fixture.reader(&[0], "")).collect();
    for (index, reader) in readers.iter_mut().enumerate() {
        let result = fixture.query(reader, b"");
        assert!(result.is_ok(), "client {index}: {result:?}, {}", fixture.errors(0));
    }
    let mut late = fixture.reader_with(&[0], "", |it| it.timeout = Nanos::from_millis(500));
    let failure = fixture.query(&mut late, b"").unwrap_err().to_string();
    assert!(failure.contains("too many clients"), "{failure}");
    readers[0].close();
    assert!((0..16).any(|_| fixture.query(&mut late, b"").is_ok()));
}

#[test]
fn a_query_is_not_blamed_for_a_member_without_memory() {
    for (seed, length) in (1..).zip([0, 8, 100, 3_000]) {
        let mut script = Script::serving(seed, 3, "");
        let (mut reader, query) = (script.reader(ALL, ""), vec![b'q'; length]);
        let (member, _) = script.query_from(&mut reader, &query).unwrap();
        script.fill_memory(usize::try_from(member).unwrap());
        for _ in 0..600 {
            assert_eq!(script.query(&mut reader, &query).err(), None, "{length} bytes");
        }
    }
}
