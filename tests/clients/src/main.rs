//! Layer 8 of ARCHITECTURE.md: the agent in Rust. `agents.py` describes the lines that it takes.
//!
//! It has only the types of the messages, and does not link the service.

#![allow(clippy::print_stdout, clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::VecDeque;
use std::thread;
use std::time::{Duration, Instant};

use connection::foreign::{connect_options, error_name, subscribe_options};
use coracle::connection::Received;
use coracle::typed::{
    Client, ClientError, Codec, Data, Events, Messages, Pending, Reports, Subscription,
};
use coracle::{ConnectionError, FeedEvent, SubscribeOptions, TableCopy};
use serde::{Deserialize, Serialize};

const PATIENCE: Duration = Duration::from_secs(60);
const IN_FLIGHT: u32 = 2_000;

type Result<T> = std::result::Result<T, ClientError>;

#[derive(Serialize, Deserialize, Data)]
struct Add {
    amount: u32,
    recipient: Option<i64>,
}

#[derive(Serialize, Deserialize, Data)]
struct Total {
    count: i64,
    sum: i64,
}

#[derive(Serialize, Deserialize, Data)]
struct Amount {
    amount: u32,
}

struct Tally;

impl Messages for Tally {
    type Command = Add;
    type Answer = Total;
    type Query = ();
    type QueryAnswer = Total;
}

impl Events for Tally {
    type Event = Amount;
}

impl Reports for Tally {
    type Report = Amount;
}

#[derive(Default)]
struct Agent {
    client: Option<Client<Tally>>,
    pending: Option<Pending<Tally>>,
    subscription: Option<Subscription<Tally>>,
    events: VecDeque<FeedEvent<Amount>>,
}

impl Agent {
    fn run(&mut self, words: &[&str]) -> Result<String> {
        if let ["connect", members, options @ ..] = words {
            let client = Client::connect_with(members, connect_options(options)?)?;
            *self = Self { client: Some(client.with_codec(Codec::Json)), ..Self::default() };
            return Ok("ok".into());
        }
        let client = self.client.as_ref().ok_or(ConnectionError::Closed)?;
        let number = |text: &str| text.parse::<u32>().expect("the suite sends numbers");
        Ok(match *words {
            ["add", key, amount] => {
                let command = Add { amount: number(amount), recipient: Some(1) };
                let answer = match key {
                    "-" => client.execute(&command),
                    key => client.execute_once(key, &command),
                };
                answer.inspect_err(|it| self.pending = client.take_pending(it))?.count.to_string()
            }
            ["wait"] => {
                let pending = self.pending.as_mut().ok_or(ConnectionError::Closed)?;
                pending.wait_for(PATIENCE)?.count.to_string()
            }
            ["count"] => client.query(&())?.count.to_string(),
            ["key-wait"] => client.key_wait()?.as_millis().to_string(),
            ["report"] => {
                let (_, report) = client.next_report(PATIENCE)?.expect("a report comes");
                format!("{} {}", report.amount, client.connection().report_cursor())
            }
            ["subscribe", after] => {
                let options = subscribe_options(Some(&["added"]), after, None)?;
                (self.subscription, self.events) = (Some(client.subscribe(options)?), [].into());
                "ok".into()
            }
            ["event"] => {
                if self.events.is_empty() {
                    let subscription = self.subscription.as_mut().ok_or(ConnectionError::Closed)?;
                    self.events = subscription.next(PATIENCE)?.into();
                }
                let event = self.events.pop_front().expect("an event comes");
                format!("{} {} {}", event.payload.amount, event.topic, event.place)
            }
            ["copy", table] => {
                let (mut copy, mut count) = (TableCopy::new([table]), 0);
                while let Some(rows) = client.read_copy::<i64, u32>(&mut copy)? {
                    count += rows.len();
                }
                format!("{count} {}", copy.place().expect("all rows are read"))
            }
            ["flood", count] => flood(client, number(count))?,
            ["abort-calls"] => abort_calls(client, self.subscription.take()),
            ["pipeline", count] => pipeline(client, number(count))?,
            ["round-trips", count] => round_trips(client, number(count))?,
            ["close"] => client.connection().close().map(|()| "ok".into())?,
            _ => panic!("unknown line {words:?}"),
        })
    }
}

fn flood(client: &Client<Tally>, count: u32) -> Result<String> {
    let mut subscription = client.subscribe(SubscribeOptions::topics(["added"]))?;
    let (mut pending, mut reports, mut events) = (VecDeque::new(), 0, 0);
    for answered in 1..=count {
        for amount in answered + pending.len() as u32..=count.min(answered + IN_FLIGHT) {
            let command = Add { amount, recipient: Some(1) };
            pending.push_back(client.start_once(amount.to_string(), &command)?);
        }
        assert_eq!(pending.pop_front().expect("it was sent").wait()?.count, i64::from(answered));
        while reports < answered {
            reports += 1;
            assert_eq!(client.next_report(PATIENCE)?.map(|it| it.1.amount), Some(reports));
        }
        while events < answered {
            for event in subscription.next(PATIENCE)? {
                events += 1;
                assert_eq!(event.payload.amount, events);
            }
        }
    }
    Ok(format!("{count} {reports} {events}"))
}

fn abort_calls(client: &Client<Tally>, subscription: Option<Subscription<Tally>>) -> String {
    let mut subscription = subscription.expect("the suite has subscribed");
    thread::scope(|scope| {
        let calls = [
            scope.spawn(|| client.execute(&Add { amount: 1, recipient: None }).map(drop)),
            scope.spawn(|| client.query(&()).map(drop)),
            scope.spawn(|| client.next_report(PATIENCE).map(drop)),
            scope.spawn(|| subscription.next(PATIENCE).map(drop)),
        ];
        thread::sleep(Duration::from_millis(500));
        client.connection().abort();
        calls.map(|it| text(it.join().expect("no call panics").map(|()| "ok".into()))).join(" ")
    })
}

/// On bytes, as the other agents.
fn pipeline(client: &Client<Tally>, count: u32) -> Result<String> {
    let (connection, mut sent, mut answered) = (client.connection(), 0, 0);
    while answered < count {
        while sent < count && connection.try_send(br#"{"amount":1}"#)?.is_some() {
            sent += 1;
        }
        let mut timeout = PATIENCE;
        let is_answer = |it: Received<&[u8]>| matches!(it, Received::Answer { .. });
        while let Some(is_answer) = connection.receive_with(timeout, is_answer)? {
            (answered, timeout) = (answered + u32::from(is_answer), Duration::ZERO);
        }
    }
    Ok("ok".into())
}

fn round_trips(client: &Client<Tally>, count: u32) -> Result<String> {
    let mut times = Vec::new();
    for _ in 0..count {
        let began = Instant::now();
        client.connection().request(br#"{"amount":1}"#)?;
        times.push(began.elapsed());
    }
    times.sort();
    Ok(times[times.len() / 2].as_nanos().to_string())
}

fn text(result: Result<String>) -> String {
    result.unwrap_or_else(|error| match error {
        ClientError::Connection(it) => error_name(&it).map_or_else(|| it.to_string(), String::from),
        ClientError::Encode(_) => "InvalidArgument".into(),
        ClientError::Refused(_) => "Refused".into(),
        other => other.to_string(),
    })
}

fn main() {
    let mut agent = Agent::default();
    for line in std::io::stdin().lines().map_while(std::result::Result::ok) {
        println!("{}", text(agent.run(&line.split(' ').collect::<Vec<_>>())));
    }
}
