//! A typed service that stores one of each thing that format 9 adds, and its client.
//!
//! ```text
//! desk FILE                    runs a member
//! desk client MEMBERS WORD...  books each word that is a number; `state` and `events` print those
//! ```

#![allow(clippy::print_stdout)]

use std::error::Error;
use std::process::ExitCode;

use coracle::typed::{
    Client, ConnectionId, Context, Data, Disconnect, Disconnects, DiskTable, Events, OnDisconnect,
    Options, PlainCodec, PlainMessages, QueryContext, Refusal, Service, State, Table, Timestamp,
};
use coracle::{ClusterConnection, ConnectOptions, FeedPlace};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, Data)]
struct Booking {
    code: u64,
    time: Timestamp,
    connection: Option<ConnectionId>,
}

#[derive(Default, State)]
struct Desk {
    /// The text fills the buffer, so that the table has files.
    bookings: DiskTable<u8, (Booking, String)>,
    gone: Table<ConnectionId, ()>,
    disconnects: Disconnects,
}

impl Service for Desk {
    type Command = u8;
    type Query = ();
    type Answer = Result<String, ()>;
    const PLAIN_MESSAGES: Option<PlainMessages<Self>> = Some(PlainMessages::new());

    /// Seat 13 is undone.
    fn execute(&mut self, context: &mut Context<'_, Self>, seat: u8) -> Self::Answer {
        let (code, time, connection) =
            (context.random(), context.timestamp(), context.connection());
        self.bookings.insert(seat, (Booking { code, time, connection }, "-".repeat(20_000)));
        context.topic("seats").emit(&seat.into()).map_err(drop)?;
        context.topic("codes").emit_to(["ann"], &code).map_err(drop)?;
        if seat == 13 { Err(()) } else { Ok(code.to_string()) }
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Self::Answer {
        let lines =
            self.bookings.iter().map(|(seat, it)| format!("{:?}\n", (seat, &it.0, it.1.len())));
        Ok(lines.chain(self.gone.iter().take(2).map(|it| format!("gone {}\n", it.0))).collect())
    }

    fn configure(options: &mut Options) {
        options.disk_buffer_bytes = 40_000;
    }

    fn is_public_topic(topic: &str) -> bool {
        topic == "seats"
    }
}

impl Events for Desk {
    type Event = u64;
}

impl OnDisconnect for Desk {
    fn on_disconnect(&mut self, _: &mut Context<'_, Self>, disconnect: Disconnect) {
        self.gone.insert(disconnect.connection, ());
    }
}

impl PlainCodec for Desk {
    fn decode_command(message: &[u8]) -> Option<u8> {
        message.first().copied()
    }

    fn encode_answer(answer: &Self::Answer, _: &[u8], target: &mut Vec<u8>) {
        target.extend(format!("{answer:?}").bytes());
    }

    fn encode_refusal(_: Refusal, _: &[u8], _: &mut Vec<u8>) {}
}

fn client(members: &str, words: &[String]) -> Result<(), Box<dyn Error>> {
    let options = ConnectOptions::new().connect_timeout(std::time::Duration::from_secs(60));
    let desk = Client::<Desk>::connect_with(members, options.clone())?;
    let own = ClusterConnection::connect_with(members, options.own_codec(true))?;
    for word in words {
        match word.parse::<u8>() {
            Ok(seat) if seat % 2 == 1 => println!("{:?}", desk.execute_once(word, &seat)?),
            Ok(seat) => println!("{}", own.request_once(word.as_bytes(), &[seat])?.escape_ascii()),
            Err(_) if word == "state" => print!("{}", desk.query(&())?.unwrap_or_default()),
            Err(_) => {
                for event in desk.read_feed(&mut "oldest".parse::<FeedPlace>()?)? {
                    println!("{} {}", event.place, event.payload);
                }
            }
        }
    }
    own.close()?;
    Ok(desk.connection().close()?)
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    match &std::env::args().collect::<Vec<_>>()[1..] {
        [task, members, words @ ..] if task == "client" => client(members, words)?,
        _ => return Ok(coracle::typed::run::<Desk>()),
    }
    Ok(ExitCode::SUCCESS)
}
