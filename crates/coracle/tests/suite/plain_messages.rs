//! A client without numbers beside a typed one, on a real node.

#![allow(clippy::unwrap_used, clippy::disallowed_methods, clippy::disallowed_types)]

use std::time::Duration;

use coracle::connection::{DriverChoice, Received};
use coracle::typed::{
    Client, Context, Disconnect, Disconnects, OnDisconnect, PlainCodec, PlainMessages,
    QueryContext, Refusal, Service, State, Typed,
};
use coracle::{ClusterConnection, ConnectOptions, Node};
use node::{Members, Settings};

use crate::releases::until;

const BASE_PORT: u16 = 25_440;
/// No channel carries the answer with this sum.
const TOO_LONG: i64 = 100;

/// A disconnect changes the sign of the sum.
#[derive(Default, State)]
struct Counter {
    sum: i64,
    disconnects: Disconnects,
}

impl Service for Counter {
    type Command = i64;
    type Query = ();
    type Answer = i64;
    const PLAIN_MESSAGES: Option<PlainMessages<Self>> = Some(PlainMessages::new());

    fn execute(&mut self, _: &mut Context<'_, Self>, amount: i64) -> i64 {
        self.sum += amount;
        self.sum
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> i64 {
        self.sum
    }
}

impl OnDisconnect for Counter {
    fn on_disconnect(&mut self, _: &mut Context<'_, Self>, _: Disconnect) {
        self.sum = -self.sum;
    }
}

impl PlainCodec for Counter {
    fn decode_command(message: &[u8]) -> Option<i64> {
        message.try_into().ok().map(i64::from_le_bytes)
    }

    fn encode_answer(sum: &i64, _: &[u8], target: &mut Vec<u8>) {
        target.extend(sum.to_le_bytes());
        if *sum == TOO_LONG {
            target.resize(17 << 20, 0);
        }
    }

    fn encode_refusal(refusal: Refusal, _: &[u8], target: &mut Vec<u8>) {
        target.extend(format!("{refusal:?}").bytes());
    }
}

#[test]
fn a_plain_client_shares_the_state_of_a_typed_one_and_ends_with_its_session() {
    let directory = std::env::temp_dir().join(format!("coracle-plain-{}", std::process::id()));
    let members = Members::Hosts { hosts: vec!["127.0.0.1".into()], base_port: BASE_PORT };
    let mut settings = Settings::new(&directory, 0, members);
    settings.aeron_directory = Some(directory.join("aeron"));
    let services = vec![Box::<Typed<Counter>>::default() as _];
    let node = Node::launch(settings.config().unwrap(), services).unwrap();
    let driver = DriverChoice::EmbeddedIn(directory.clone());
    let options = ConnectOptions::new().base_port(BASE_PORT).driver(driver);
    let typed = Client::<Counter>::connect_with("127.0.0.1", options.clone()).unwrap();
    assert_eq!(typed.execute(&2).unwrap(), 2);

    let connect = || ClusterConnection::connect_with("127.0.0.1", options.clone().numbered(false));
    let plain = connect().unwrap();
    for (message, answer) in
        [(&5_i64.to_le_bytes()[..], &7_i64.to_le_bytes()[..]), (b"5", b"Invalid")]
    {
        plain.send(message).unwrap();
        let received = plain.receive(Duration::from_secs(20)).unwrap();
        assert!(matches!(&received, Some(Received::Message { payload, .. }) if payload == answer));
    }
    drop(plain);
    until(|| typed.query(&()).unwrap() == -7);

    let plain = connect().unwrap();
    plain.send(&(TOO_LONG + 7).to_le_bytes()).unwrap();
    until(|| typed.query(&()).unwrap() == -TOO_LONG);
    drop((plain, typed, node));
    std::fs::remove_dir_all(directory).unwrap();
}
