//! Tests of [`Outbox`] together with the client's [`ReportReceiver`].

use cluster_client::reports::{ReportCursor, ReportError, ReportEvent, ReportReceiver};
use runtime::Nanos;

use super::*;
use crate::tools::test_handle::TestHandle;

const RECIPIENT: i64 = 7;

struct Fixture {
    outbox: Outbox,
    handle: TestHandle,
    now: Nanos,
}

struct Client {
    session: ClusterSessionId,
    receiver: ReportReceiver,
    /// The payloads of reports, and `lost N` for losses.
    events: Vec<String>,
    failure: Option<ReportError>,
}

impl Client {
    fn new(session: i64, after: i64) -> Self {
        let (session, receiver) =
            (ClusterSessionId(session), ReportReceiver::new(RECIPIENT, after));
        Self { session, receiver, events: Vec::new(), failure: None }
    }

    fn on_message(&mut self, message: &[u8]) {
        let (number, text) = match self.receiver.on_message(message) {
            Ok(ReportEvent::Report { number, payload }) => {
                (number, String::from_utf8_lossy(payload).into_owned())
            }
            Ok(ReportEvent::Lost { count, last }) => (last, format!("lost {count}")),
            Ok(_) => return,
            Err(error) => return self.failure = Some(error),
        };
        self.receiver.acknowledge(number);
        self.events.push(text);
    }
}

impl Fixture {
    fn new(limits: OutboxLimits) -> Self {
        let handle = TestHandle::with_sessions(&[1, 2, 3]);
        Self { outbox: Outbox::new(limits), handle, now: Nanos(0) }
    }

    fn send(&mut self, text: &str) -> Result<i64, OutboxError> {
        self.outbox.send(&mut self.handle.cluster_at(0), RECIPIENT, text.as_bytes())
    }

    /// One round trip of 20 ms. `arrives` decides for each message whether it arrives.
    fn step(&mut self, client: &mut Client, mut arrives: impl FnMut() -> bool) {
        self.now = self.now + Nanos::from_millis(20);
        let _ = client.receiver.poll_send(self.now, |message| {
            !arrives()
                || self.outbox.on_message(&mut self.handle.cluster_at(0), client.session, message)
        });
        for (session, message) in std::mem::take(&mut self.handle.clients.sent) {
            if session == client.session && arrives() {
                client.on_message(&message);
            }
        }
    }

    fn exchange_all_messages(&mut self, client: &mut Client) {
        (0..300).for_each(|_| self.step(client, || true));
    }

    /// Replaces the outbox by one that is restored from its snapshot. Each record is fetched with a
    /// separate call, as if the snapshot were interrupted after each record.
    fn restart(&mut self) {
        let (mut restored, mut last) = (Outbox::new(self.outbox.limits), Vec::new());
        while let Some(record) = self.outbox.records_after(&last).next() {
            restored.restore(&record).unwrap();
            last = record;
        }
        assert_eq!(restored.state_hash(), self.outbox.state_hash());
        self.outbox = restored;
    }
}

#[test]
fn reports_arrive_once_and_in_order_despite_losses_new_sessions_and_snapshots() {
    for seed in 0..40 {
        let mut hasher = StateHasher::new().word(seed);
        let mut random = |bound: u64| {
            hasher = hasher.word(1);
            hasher.finish() % bound
        };
        let mut fixture = Fixture::new(OutboxLimits { window_bytes: 900, ..Default::default() });
        let (mut client, mut expected) = (Client::new(1, 0), Vec::new());
        for _ in 0..400 {
            match random(20) {
                0 => fixture.restart(),
                1 => {
                    client.session.0 += 1;
                    fixture.handle.clients.open = vec![client.session];
                    client.receiver.on_new_leader();
                }
                2..10 => fixture.step(&mut client, || random(5) > 0),
                _ => {
                    expected.push(expected.len().to_string().repeat(usize::from(random(9) > 0)));
                    fixture.send(expected.last().unwrap()).unwrap();
                }
            }
        }
        fixture.exchange_all_messages(&mut client);
        assert_eq!((client.events, fixture.outbox.kept(RECIPIENT)), (expected, 0), "seed {seed}");
    }
}

#[test]
fn a_new_client_resumes_after_the_last_acknowledged_report_or_the_number_it_requests() {
    for (after, expected) in [(0, &["b", "c"][..]), (2, &["c"])] {
        let mut fixture = Fixture::new(OutboxLimits::default());
        fixture.send("a").unwrap();
        fixture.exchange_all_messages(&mut Client::new(1, 0));
        assert_eq!((fixture.send("b"), fixture.send("c")), (Ok(2), Ok(3)));
        let mut client = Client::new(2, after);
        fixture.exchange_all_messages(&mut client);
        assert_eq!(client.events, expected);
    }
}

/// A history whose reports from number 2 on are new, and a client that has had the old 2 and 3.
fn restored() -> (Fixture, Client) {
    let (mut fixture, mut client) = (Fixture::new(OutboxLimits::default()), Client::new(1, 0));
    fixture.send("a").unwrap();
    let backup = fixture.outbox.clone();
    ["b", "c"].into_iter().for_each(|it| assert!(fixture.send(it).is_ok()));
    fixture.exchange_all_messages(&mut client);
    fixture.outbox = backup;
    ["x", "y", "z"].into_iter().for_each(|it| assert!(fixture.send(it).is_ok()));
    client.session.0 = 3;
    client.receiver.on_new_leader();
    (fixture, client)
}

fn is_refused_without_a_trace(fixture: &mut Fixture, mut client: Client) -> bool {
    let hash = fixture.outbox.state_hash();
    fixture.exchange_all_messages(&mut client);
    client.failure == Some(ReportError::UnknownNumber { recipient: RECIPIENT, number: 3 })
        && fixture.outbox.state_hash() == hash
}

#[test]
fn a_restored_outbox_refuses_a_number_of_the_lost_history_and_deletes_nothing() {
    let (mut fixture, running) = restored();
    assert!(is_refused_without_a_trace(&mut fixture, running));
    assert!(is_refused_without_a_trace(&mut fixture, Client::new(3, 3)));
    let mut client = Client::new(3, 0);
    fixture.exchange_all_messages(&mut client);
    assert_eq!(client.events, ["a", "x", "y", "z"]);
}

#[test]
fn a_cursor_of_the_lost_history_is_refused_also_after_its_number_was_sent_again() {
    let (mut fixture, running) = restored();
    let look =
        Acknowledgement { recipient: RECIPIENT, processed: 0, received: 0, wants_resend: true };
    fixture.outbox.on_message(
        &mut fixture.handle.cluster_at(0),
        ClusterSessionId(2),
        &look.encode(),
    );
    let after = |payload| {
        let receiver = ReportReceiver::at(RECIPIENT, ReportCursor::after(3, payload));
        Client { receiver, ..Client::new(3, 0) }
    };
    assert!(is_refused_without_a_trace(&mut fixture, running));
    assert!(is_refused_without_a_trace(&mut fixture, after(b"c")));
    let mut client = after(b"y");
    fixture.exchange_all_messages(&mut client);
    assert_eq!(client.events, ["z"]);
}

#[test]
fn a_full_outbox_refuses_reports_and_the_client_learns_of_discarded_ones() {
    let mut fixture = Fixture::new(OutboxLimits { kept_bytes: 200, ..Default::default() });
    assert_eq!((fixture.send("a"), fixture.send("b")), (Ok(1), Ok(2)));
    assert_eq!(fixture.send("c"), Err(OutboxError::Full { recipient: RECIPIENT, limit: 200 }));
    fixture.outbox.discard(&mut fixture.handle.cluster_at(0), RECIPIENT);
    assert_eq!(fixture.send("d"), Ok(3));
    fixture.restart();
    let mut client = Client::new(1, 0);
    fixture.exchange_all_messages(&mut client);
    assert_eq!(client.events, ["lost 2", "d"]);
    fixture.handle.requests.set_longest_message(33);
    assert_eq!(fixture.send("ee"), Err(OutboxError::TooLong { length: 2, longest: 1 }));
}

#[test]
fn a_client_that_acknowledges_nothing_gets_only_one_window_of_reports() {
    let mut fixture = Fixture::new(OutboxLimits { window_bytes: 200, ..Default::default() });
    fixture.exchange_all_messages(&mut Client::new(1, 0));
    (0..10).for_each(|_| assert!(fixture.send("1234").is_ok()));
    assert_eq!(fixture.handle.clients.sent.len(), 2);
}

#[test]
fn the_newer_of_two_sessions_gets_the_reports() {
    let mut fixture = Fixture::new(OutboxLimits::default());
    let (mut older, mut newer) = (Client::new(1, 0), Client::new(2, 0));
    fixture.exchange_all_messages(&mut older);
    fixture.exchange_all_messages(&mut newer);
    fixture.exchange_all_messages(&mut older);
    fixture.send("a").unwrap();
    fixture.exchange_all_messages(&mut newer);
    assert_eq!(older.failure, Some(ReportError::Superseded { recipient: RECIPIENT }));
    assert_eq!(newer.events, ["a"]);
}

#[test]
fn an_invalid_or_unauthorised_acknowledgement_deletes_no_reports() {
    let mut fixture = Fixture::new(OutboxLimits::default());
    fixture.send("a").unwrap();
    let mut ahead = Client::new(1, 5);
    fixture.exchange_all_messages(&mut ahead);
    assert_eq!(ahead.failure, Some(ReportError::UnknownNumber { recipient: RECIPIENT, number: 5 }));
    let (Fixture { outbox, handle, .. }, mut client) = (&mut fixture, Client::new(2, 1));
    let _ = client.receiver.poll_send(Nanos(0), |message| {
        outbox.on_message_if(&mut handle.cluster_at(0), ClusterSessionId(2), message, |_, _| false)
    });
    client.on_message(&handle.clients.sent[0].1);
    assert_eq!(client.failure, Some(ReportError::Refused { recipient: RECIPIENT }));
    assert_eq!(outbox.kept(RECIPIENT), 1);
}

#[test]
fn a_full_outbox_evicts_only_recipients_that_never_had_a_report_and_have_no_session() {
    let mut fixture = Fixture::new(OutboxLimits { recipients: 1, ..Default::default() });
    fixture.exchange_all_messages(&mut Client::new(1, 0));
    let no_room = |recipient| Err(OutboxError::TooManyRecipients { recipient, limit: 1 });
    assert_eq!(fixture.outbox.send(&mut fixture.handle.cluster_at(0), 8, b"a"), no_room(8));
    fixture.handle.clients.open.clear();
    assert_eq!(fixture.outbox.send(&mut fixture.handle.cluster_at(0), 8, b"a"), Ok(1));
    assert_eq!(fixture.send("b"), no_room(RECIPIENT));
    fixture.outbox.remove(8);
    fixture.restart();
    assert_eq!(fixture.send("b"), Ok(2), "numbers of removed recipients are not used again");
}

#[test]
fn truncated_and_misplaced_records_are_refused() {
    let mut fixture = Fixture::new(OutboxLimits::default());
    assert_eq!((fixture.send(""), fixture.send("")), (Ok(1), Ok(2)));
    let records: Vec<_> = fixture.outbox.records_after(&[]).collect();
    let mut restored = Outbox::default();
    assert!(restored.restore(&records[1]).is_err());
    assert!((0..records[0].len()).all(|length| restored.restore(&records[0][..length]).is_err()));
    restored.restore(&records[0]).unwrap();
    let error = restored.restore(&records[2]).unwrap_err();
    assert_eq!(error.to_string(), "invalid or misplaced outbox record of 17 bytes");
}

#[test]
fn the_gauge_shows_the_fullest_recipient_also_after_a_restore() {
    let limits = OutboxLimits { kept_bytes: 10_000, ..OutboxLimits::default() };
    let (mut outbox, mut handle) = (Outbox::new(limits), TestHandle::with_sessions(&[1]));
    let fill = |handle: &TestHandle| handle.gauges.iter().find(|it| it.0 == 945).map(|it| it.2);
    outbox.send(&mut handle.cluster_at(0), 3, b"").unwrap();
    assert_eq!(fill(&handle), None);
    for recipient in [1, 1, 1, 2, 2] {
        outbox.send(&mut handle.cluster_at(0), recipient, &[0; 904]).unwrap();
    }
    assert_eq!(fill(&handle), Some(30));

    let (mut restored, mut other) = (Outbox::new(limits), TestHandle::with_sessions(&[1]));
    outbox.records_after(&[]).for_each(|record| restored.restore(&record).unwrap());
    assert!(!restored.on_message(&mut other.cluster_at(0), ClusterSessionId(1), b"any"));
    assert_eq!(fill(&other), Some(30));

    let done = Acknowledgement { recipient: 1, received: 2, processed: 2, wants_resend: false };
    assert!(outbox.on_message(&mut handle.cluster_at(0), ClusterSessionId(1), &done.encode()));
    assert_eq!(fill(&handle), Some(20));
    outbox.discard(&mut handle.cluster_at(0), 2);
    assert_eq!(fill(&handle), Some(10));
    outbox.remove(1);
    outbox.send(&mut handle.cluster_at(0), 2, b"").unwrap();
    assert_eq!(fill(&handle), Some(0));
}
