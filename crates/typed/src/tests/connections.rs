//! Connections, topics, fine time and offers, also where handlers are undone or fail.

use cluster_service::testing::TestCluster;
use cluster_service::{ClusteredService as _, Query, TimeUnit};
use derive::{Data, State};
use serde::{Deserialize, Serialize};
use wire::cluster::rules::{FAILED_TIMERS, FORMAT, Signal};
use wire::cluster::topics::TopicEvent;
use wire::numbered::connections::{Socket, SocketEvent};
use wire::numbered::envelope::Envelope;
use wire::numbered::{AnswerHeader, Marked, OpenEpoch, RequestHeader};

use crate::{
    ConnectionId, Context, Disconnect, Disconnects, Events, OnDisconnect, QueryContext, Service,
    TestService, Timestamp, Typed,
};

#[derive(Default, State)]
struct Desk {
    /// Long, so that an undo repeats the handlers before it.
    padding: Vec<u8>,
    calls: Vec<(String, Option<ConnectionId>, Timestamp)>,
    ended: Vec<String>,
    disconnects: Disconnects,
}

#[derive(Serialize, Deserialize, Data)]
enum Command {
    Keep,
    Undo,
}

impl Service for Desk {
    type Command = Command;
    type Query = ();
    type Answer = ();
    const ADMITS_SERVICES: bool = true;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) {
        self.padding.resize(4_096, 0);
        self.calls.push((context.principal().into(), context.connection(), context.timestamp()));
        context.topic("public").emit(&()).unwrap();
        assert!(context.topic("public").emit_to(["ann"], &()).is_err());
        assert!(context.topic("a b").emit(&()).is_err());
        if matches!(command, Command::Undo) {
            context.undo();
        }
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) {}

    fn is_public_topic(topic: &str) -> bool {
        topic == "public"
    }
}

impl Events for Desk {
    type Event = ();
}

impl OnDisconnect for Desk {
    fn on_disconnect(&mut self, context: &mut Context<'_, Self>, disconnect: Disconnect) {
        self.ended.push(disconnect.principal.clone());
        assert!(disconnect.principal != "fragile" || context.time() > 0, "a bug of the first hour");
    }
}

/// A gateway, and its member.
struct Gateway(TestCluster<Typed<Desk>>, i64);

impl Gateway {
    fn new() -> Self {
        let mut cluster = TestCluster::new(Typed::default());
        cluster.time_unit = TimeUnit::Nanos;
        let choices = crate::service::declared::Declared::of::<Desk>().choices();
        for signal in [Signal::Format(FORMAT), Signal::BeginWith(1, choices)] {
            cluster.timers.insert(signal.id(), 0);
            cluster.fire_timers();
        }
        cluster.open(1);
        cluster.message(1, &OpenEpoch { client: 1, current: 0 }.encode());
        Self(cluster, 0)
    }

    fn send(&mut self, caller: &str, socket: Option<Socket>, payload: &[u8]) -> String {
        self.1 += 1;
        let header = RequestHeader { client: 1, number: self.1, acknowledged: self.1 - 1 };
        let mut message = Marked { epoch: 1, header }.encode().to_vec();
        message.extend(socket.iter().flat_map(Socket::encode));
        message.extend(Envelope { caller: caller.as_bytes(), key: &[], payload }.encode().unwrap());
        self.0.message(1, &message);
        let answer = self.0.sent.pop().unwrap().1;
        Marked::<AnswerHeader>::decode(&answer).unwrap().1.escape_ascii().to_string()
    }

    fn on_socket(&mut self, caller: &str, number: u64, event: SocketEvent) -> String {
        let payload = if event == SocketEvent::Command { &b"\"Keep\""[..] } else { b"" };
        self.send(caller, Some(Socket { number, event }), payload)
    }

    fn state(&self) -> &Desk {
        self.0.service.state().unwrap()
    }
}

#[test]
fn an_undo_keeps_the_connections_times_and_topic_numbers_of_the_commands_before_it() {
    let mut gateway = Gateway::new();
    for (time, socket) in [(5, 0), (6, 1), (7, 2)] {
        gateway.0.time = time;
        gateway.on_socket("ann", socket, SocketEvent::Command);
    }
    gateway.send("ann", None, b"\"Undo\"");
    gateway.send("ann", None, b"\"Keep\"");
    let calls = gateway.state().calls.iter().map(|it| (it.1.map(|id| id.1), it.2.as_nanos()));
    assert_eq!(Vec::from_iter(calls), [(None, 5), (Some(1), 6), (Some(2), 7), (None, 7)]);
    let numbers = gateway.0.events.iter().map(|it| TopicEvent::decode(it).unwrap().number);
    assert!(numbers.eq(1..=4));
}

#[test]
fn a_silent_socket_ends_alone_and_its_later_commands_are_refused() {
    let mut gateway = Gateway::new();
    gateway.on_socket("ann", 1, SocketEvent::Heartbeat(1_000));
    let _ =
        [("ann", 1), ("bo", 2)].map(|(name, it)| gateway.on_socket(name, it, SocketEvent::Command));
    while let Some(&due) = gateway.0.timers.values().min() {
        gateway.0.time = due;
        gateway.0.fire_timers();
    }
    assert_eq!((&gateway.state().ended[..], gateway.0.time), (&["ann".into()][..], 1_250_000_000));
    assert_eq!(gateway.on_socket("ann", 1, SocketEvent::Command), "error: disconnected");
    let _ =
        [("ann", 1), ("bo", 2)].map(|(name, it)| gateway.on_socket(name, it, SocketEvent::Closed));
    assert_eq!(gateway.state().ended, ["ann", "bo"]);
}

#[test]
fn a_disconnect_whose_handler_panics_is_kept_for_a_retry() {
    let mut gateway = Gateway::new();
    let _ =
        [SocketEvent::Command, SocketEvent::Closed].map(|it| gateway.on_socket("fragile", 1, it));
    let mut list = Vec::new();
    gateway.0.service.query(&Query::new(FAILED_TIMERS), &mut list).unwrap();
    assert!(
        list.starts_with(b"failed timers: 1\ndisconnects[") && gateway.state().ended.is_empty()
    );
    gateway.0.time = 1_000_000;
    gateway.send("", None, FAILED_TIMERS);
    gateway.0.fire_timers();
    assert_eq!(gateway.state().ended, ["fragile"]);
}

#[test]
fn an_offer_has_a_principal_that_no_caller_can_take() {
    let mut desk = TestService::<Desk>::default();
    desk.offer(1, &Command::Keep);
    desk.offer(2, &Command::Keep);
    desk.execute(&Command::Undo);
    let calls = desk.state().calls.iter().map(|it| (&it.0[..], it.1));
    assert_eq!(Vec::from_iter(calls), [("service:1", None), ("service:2", None)]);
    assert_eq!(Gateway::new().send("service:1", None, b"\"Keep\""), "error: forbidden");
}
