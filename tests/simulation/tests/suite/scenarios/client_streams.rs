//! Scenarios about what clients cost a member, and about clients behind NAT
//! (docs/clients/client-streams.md).

use cluster_client::numbered::Numbered;
use cluster_client::{ClusterClient, EgressEvent, SessionError};
use runtime::Nanos;
use wire::numbered::answers;

use super::script::Script;

/// A cluster whose clients have elastic logs, like a `ClusterConnection`.
fn cluster(seed: u64, members: usize, settings: &str) -> Script {
    let mut fixture = Script::new(seed, members, settings);
    fixture.config.ingress_channel = "aeron:udp?elastic=true".to_string();
    fixture.config.egress_channel += "|elastic=true";
    fixture
}

impl Script {
    fn used_memory(&mut self, member: usize) -> u64 {
        let host = self.host(member);
        self.world().memory_faults(host).used()
    }

    fn run_clients(&mut self, clients: &mut [ClusterClient], millis: usize) {
        for _ in 0..millis {
            let now = self.step();
            for client in &mut *clients {
                let _ = client.do_work(now).unwrap();
                client.poll(10, now, |_| {});
            }
        }
    }
}

#[test]
fn a_client_behind_nat_keeps_its_session_through_silence_and_failovers() {
    let mut fixture = cluster(1, 3, "nat yes\nsecret yes");
    let mut client = fixture.connect();
    let session = client.session_id();
    for round in 1..=4 {
        let leader = fixture.leader();
        fixture.run_client(&mut client, 8_000);
        fixture.kill(leader);
        let before = fixture.elapsed();
        assert!(fixture.ask(&mut client, b"hello") >= round);
        let outage = fixture.elapsed() - before;
        assert!(outage < Nanos::from_secs(2), "{outage:?}");
        fixture.start(leader);
    }
    assert_eq!(client.session_id(), session);
}

#[test]
fn clients_may_send_batches_only_if_the_services_accept_them() {
    let switched_off = "batches yes\noption coracle.cluster.batches false";
    for (settings, expected) in
        [("batches yes", true), ("batches no", false), (switched_off, false)]
    {
        let mut fixture = cluster(9, 3, settings);
        fixture.echo(b"hello");
        assert_eq!(cluster_client::allows_batches(&fixture.connect()), expected, "{settings}");
    }
}

/// The service sends a report before each answer.
#[test]
fn answers_are_joined_only_for_a_client_that_reads_them_and_keep_their_order() {
    for parameter in ["", "|batches=true"] {
        let mut fixture = cluster(9, 3, "batches yes");
        fixture.config.egress_channel += parameter;
        fixture.echo(b"hello");
        let (mut client, mut kinds) = (fixture.connect(), String::new());
        let mut numbered = Numbered::new(77, 8, Nanos::from_secs(1));
        cluster_client::numbered::allow_batches(&mut numbered, true);
        (0..3).for_each(|_| assert!(numbered.submit(b"do").is_ok()));
        for _ in 0..500 {
            let now = fixture.step();
            let _ = client.do_work(now).unwrap();
            numbered.poll_send(now.mono, |message| client.offer(message).is_ok());
            client.poll(10, now, |event| {
                let EgressEvent::Message { payload, .. } = event else { return };
                let Some(joined) = answers::decode(payload) else {
                    numbered.on_message(payload);
                    return kinds.push(if payload == b"a report" { 'r' } else { 's' });
                };
                for (header, payload) in joined {
                    cluster_client::numbered::on_marked(&mut numbered, header, payload);
                    kinds.push('j');
                }
            });
        }
        let expected = if parameter.is_empty() { "srsrsrs" } else { "srjrjrj" };
        assert_eq!((kinds.as_str(), numbered.waiting()), (expected, 0));
    }
}

#[test]
fn each_member_answers_queries_from_behind_nat() {
    let mut fixture = cluster(2, 3, "nat yes");
    fixture.leader();
    for member in 0..3 {
        let mut reader = fixture.reader(&[member], "");
        assert_eq!(fixture.query(&mut reader, b"echo").unwrap(), b"echo");
    }
}

#[test]
fn a_client_behind_nat_that_does_not_greet_gets_no_session() {
    let mut fixture = cluster(3, 1, "nat yes");
    fixture.echo(b"hello");
    fixture.config.greets = false;
    assert!(fixture.try_connect().is_err());
}

#[test]
fn a_session_takes_no_more_memory_after_it_has_sent_more_than_its_terms_hold() {
    let mut fixture = cluster(4, 1, "term-lengths 65536 1048576");
    let mut client = fixture.connect();
    fixture.ask(&mut client, b"hello");
    let before = fixture.used_memory(0);
    for _ in 0..500 {
        fixture.ask(&mut client, &[7; 8_000]);
    }
    fixture.run_client(&mut client, 3_000);
    let after = fixture.used_memory(0);
    assert!(after < before + (256 << 10), "{before} bytes, then {after}");
}

#[test]
fn sessions_that_have_slept_are_answered_at_once() {
    let mut fixture = cluster(5, 3, "option aeron.cluster.max.sessions 40");
    let mut clients = Vec::new();
    for _ in 0..20 {
        clients.push(fixture.connect());
        fixture.run_clients(&mut clients, 1);
    }
    fixture.run_clients(&mut clients, 12_000);
    for (number, client) in (1..).zip(&mut clients) {
        assert_eq!(fixture.try_ask(client, b"hello", 30), Some(number));
    }
}

#[test]
fn a_session_without_room_is_refused_with_the_reason_while_the_others_are_served() {
    let mut fixture = cluster(6, 1, "");
    let mut first = fixture.connect();
    let (host, used) = (fixture.host(0), fixture.used_memory(0));
    fixture.world().memory_faults(host).set_space(used + (8 << 20));
    let Err(refusal @ SessionError::Refused { .. }) = fixture.try_connect() else {
        panic!("the session was not refused");
    };
    assert!(refusal.to_string().contains("no room for another session"), "{refusal}");
    assert_eq!(fixture.ask(&mut first, b"hello"), 1);
    fixture.world().memory_faults(host).repair();
    assert!(fixture.try_connect().is_ok());
}
