//! The own codec of a service, for plain and numbered messages, also where it refuses or panics.

use cluster_service::testing::TestCluster;
use cluster_service::{CloseReason, ClusteredService as _, Payload};
use derive::State;
use wire::cluster::rules::{Choices, FORMAT, Signal};
use wire::numbered::connections::{Socket, SocketEvent};
use wire::numbered::envelope::{Envelope, OWN_CODEC};
use wire::numbered::{MARKED_HEADER_LENGTH, Marked, NOT_NUMBERED, OpenEpoch, RequestHeader};

use crate::{
    ConnectionId, Context, Disconnect, DisconnectCause, Disconnects, EventCodec, Events,
    OnDisconnect, PlainCodec, PlainEvents, PlainMessages, QueryContext, Refusal, Service,
    TestService, Typed,
};

/// Tells the earlier bidders of each bid, and refuses one below 10 afterwards.
#[derive(Default, State)]
struct Auction {
    /// Long, so that an undo repeats the handlers before it.
    padding: Vec<u8>,
    bids: Vec<(ConnectionId, String)>,
    ended: Vec<Disconnect>,
    disconnects: Disconnects,
}

impl Service for Auction {
    type Command = u8;
    type Query = ();
    type Answer = Result<usize, ()>;
    const PLAIN_MESSAGES: Option<PlainMessages<Self>> = Some(PlainMessages::new());

    fn execute(&mut self, context: &mut Context<'_, Self>, bid: u8) -> Self::Answer {
        self.padding.resize(4_096, 0);
        self.bids.iter().for_each(|it| context.send(it.0, &bid));
        self.bids.push((context.connection().unwrap(), context.principal().into()));
        if bid < 10 || context.emit(&bid).is_err() { Err(()) } else { Ok(self.bids.len()) }
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Self::Answer {
        Ok(self.bids.len())
    }
}

impl Events for Auction {
    type Event = u8;
    const CODEC: Option<EventCodec<u8>> = Some(EventCodec {
        encode: |bid, target| match bid {
            99 => target.extend(b"\x03\xc7readersalt\0"),
            _ => target.extend([b'e', *bid]),
        },
        decode: |bytes| (bytes[0] == b'e').then(|| bytes[1]),
    });
}

impl OnDisconnect for Auction {
    fn on_disconnect(&mut self, _: &mut Context<'_, Self>, disconnect: Disconnect) {
        self.ended.push(disconnect);
    }
}

impl PlainCodec for Auction {
    fn decode_command(message: &[u8]) -> Option<u8> {
        (message[0] == b'b').then(|| message[1])
    }

    fn encode_answer(answer: &Self::Answer, message: &[u8], target: &mut Vec<u8>) {
        assert!(message[1] != 13, "a bug in the encoder");
        let prefix = if message[1] == 14 { "error: " } else { "" };
        target.extend(format!("{prefix}{answer:?}").bytes());
    }

    fn encode_refusal(refusal: Refusal, message: &[u8], target: &mut Vec<u8>) {
        target.extend(format!("{refusal:?} {}", message[0]).bytes());
    }
}

impl PlainEvents for Auction {
    type PlainEvent = u8;

    fn encode_event(bid: &u8, target: &mut Vec<u8>) {
        target.extend(format!("bid {bid}").bytes());
    }
}

fn texts(messages: impl IntoIterator<Item = Vec<u8>>) -> Vec<String> {
    messages.into_iter().map(|it| String::from_utf8(it).unwrap()).collect()
}

/// Unlike the test kit, a member contains panics.
fn member(admits_plain: bool) -> TestCluster<Typed<Auction>> {
    let mut cluster = TestCluster::new(Typed::default());
    let choices = Choices { admits_plain, ..Choices::default() };
    for signal in [Signal::Format(FORMAT), Signal::BeginWith(1, choices)] {
        cluster.timers.insert(signal.id(), 0);
        cluster.fire_timers();
    }
    cluster.open(1);
    cluster
}

#[test]
fn a_plain_session_gets_the_events_of_what_takes_effect_once_and_ends_once() {
    let mut auction = TestService::<Auction>::default();
    let [first, second] = [(); 2].map(|()| auction.connect_plain());
    auction.set_principal("ann").send_plain(first, &[b'b', 10]);
    assert_eq!(auction.execute(&11), Ok(2));
    auction.send_plain(second, &[b'b', 1]);
    auction.restart();
    auction.send_plain(first, &[b'b', 12]);
    assert_eq!(texts(auction.received_plain(first)), ["Ok(1)", "bid 11", "bid 12", "Ok(3)"]);
    assert_eq!(texts(auction.received_plain(second)), ["Err(())"]);
    auction.disconnect(first);
    auction.disconnect(first);
    let (principal, cause) = ("ann".into(), DisconnectCause::Closed);
    assert_eq!(auction.state().ended, [Disconnect { connection: first, principal, cause }]);
}

#[test]
fn bytes_that_the_codec_refuses_or_panics_on_fail_alone() {
    let mut cluster = member(true);
    for message in [&b"b\x0a"[..], b"x", b"b", b"", b"b\x0d", b"b\x0b"] {
        cluster.message(1, message);
    }
    let sent = texts(cluster.sent.drain(..).map(|it| it.1));
    assert_eq!(sent, ["Ok(1)", "Invalid 120", "Failed 98", "Failed 98", "bid 11", "Ok(2)"]);
    let warning = cluster.service.as_managed().unwrap().take_warning().unwrap();
    assert!(warning.starts_with("encode_refusal panicked"), "{warning}");
    assert_eq!(cluster.service.describe(Payload::Request(b"b\x0a")).unwrap(), "10");
    cluster.close(1, CloseReason::Timeout);
    assert_eq!(cluster.service.state().unwrap().ended[0].cause, DisconnectCause::Silent);
}

#[test]
fn a_plain_message_has_not_the_caller_of_the_request_before_it() {
    let mut cluster = member(true);
    cluster.message(1, &OpenEpoch { client: 1, current: 0 }.encode());
    let header =
        Marked { epoch: 1, header: RequestHeader { client: 1, number: 1, acknowledged: 0 } };
    let socket = Socket { number: 1, event: SocketEvent::Command };
    let envelope = Envelope { caller: b"ann", key: &[], payload: b"10" }.encode().unwrap();
    cluster.message(1, &[&header.encode()[..], &socket.encode(), &envelope].concat());
    cluster.message(1, b"b\x0b");
    assert!(cluster.service.state().unwrap().bids.iter().map(|it| &it.1).eq(["ann", ""]));
}

#[test]
fn a_version_that_began_without_plain_messages_goes_on_refusing_them() {
    let mut cluster = member(false);
    cluster.message(1, b"b\x0a");
    assert_eq!(cluster.sent[0].1, NOT_NUMBERED);
}

/// The answers to these payloads of a numbered client.
fn numbered(cluster: &mut TestCluster<Typed<Auction>>, payloads: &[&[u8]]) -> Vec<String> {
    cluster.message(1, &OpenEpoch { client: 1, current: 0 }.encode());
    cluster.sent.clear();
    for (number, payload) in (1..).zip(payloads) {
        let header = RequestHeader { client: 1, number, acknowledged: 0 };
        cluster.message(1, &[&Marked { epoch: 1, header }.encode()[..], payload].concat());
    }
    texts(cluster.sent.drain(..).map(|it| it.1[MARKED_HEADER_LENGTH..].to_vec()))
}

#[test]
fn a_numbered_client_gets_the_own_codec_only_if_it_asks_and_the_log_allows() {
    let own = |bytes: &[u8]| [OWN_CODEC, bytes].concat();
    let keyed = Envelope { caller: &[], key: b"k", payload: &own(b"b\x0a") }.encode().unwrap();
    let payloads = [&keyed[..], &keyed, b"b\x0a", b"11", &own(b"11"), &own(b""), &own(b"b\x0e")];
    let mut cluster = member(true);
    let (invalid, json) = ("error: invalid", r#"{"Ok":2}"#);
    let expected =
        ["Ok(1)", "Ok(1)", invalid, json, invalid, "error: failed", "error: unencodable"];
    assert_eq!(numbered(&mut cluster, &payloads), expected);
    assert_eq!(cluster.service.describe(Payload::Request(&keyed)).unwrap(), "10 with the key k");
    assert_eq!(numbered(&mut member(false), &[&keyed]), [invalid]);
}

#[test]
fn the_feed_has_the_own_codec_unless_an_event_would_name_its_readers() {
    let mut cluster = member(true);
    assert_eq!(numbered(&mut cluster, &[b"10", b"99"]), [r#"{"Ok":1}"#, r#"{"Err":null}"#]);
    assert_eq!(cluster.events, [b"e\x0a"]);
    assert_eq!(cluster.service.describe(Payload::FeedEvent(b"e\x0a")).unwrap(), "10");
    assert_eq!(cluster.service.describe(Payload::FeedEvent(b"")), None);
    let mut auction = TestService::<Auction>::default();
    assert_eq!((auction.execute(&12), auction.events()), (Ok(1), vec![12]));
}
