//! The clients of tests/gateway/measure.py. Each prints its figures as one line of numbers.

#![allow(clippy::print_stdout)] // The program prints its result.

use std::collections::VecDeque;
use std::error::Error;
use std::net::TcpStream;

use coracle::os::clock::now_mono;
use coracle::runtime::Nanos;
use coracle::{ClusterConnection, ConnectOptions, FeedPlace};
use tokio_tungstenite::tungstenite;

type Outcome = Result<(), Box<dyn Error>>;

const IN_FLIGHT: u32 = 1000;

fn main() -> Outcome {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let usage = "usage: gateway_load socket|connection|payments|latency|feed ADDRESS COUNT";
    let [kind, address, count] = &arguments[..] else { return Err(usage.into()) };
    let (count, began): (u32, _) = (count.parse()?, now_mono());
    match kind.as_str() {
        "socket" => socket(address, count)?,
        "connection" => connection(address, (0..count).map(name))?,
        "payments" => connection(address, (0..count.into()).map(payment))?,
        "latency" => return latency(address, count),
        "feed" => feed(address, count)?,
        _ => return Err(usage.into()),
    }
    println!("{}", i64::from(count) * 1000 / (now_mono() - began).as_millis().max(1));
    Ok(())
}

/// A command of 100 bytes for the example `hello`.
fn name(number: u32) -> String {
    format!("\"{:<98}\"", number % 65_536)
}

fn payment(id: i64) -> String {
    format!(r#"{{"op":"transfer","id":{id},"payment":{{"from":0,"to":1,"amount":100}}}}"#)
}

fn socket(address: &str, count: u32) -> Outcome {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let (mut socket, _) = tungstenite::client(format!("ws://{address}/socket"), stream)?;
    for number in 0..count + IN_FLIGHT {
        if number >= IN_FLIGHT && !socket.read()?.to_text()?.contains(" 200\n") {
            return Err("a request has failed".into());
        }
        if number < count {
            socket.write(format!("{number} request\n{}", name(number)).into())?;
        }
        if number % 50 == 0 {
            socket.flush()?;
        }
    }
    Ok(())
}

fn connection(members: &str, commands: impl Iterator<Item = String>) -> Outcome {
    let (cluster, mut waiting) = (ClusterConnection::connect(members)?, VecDeque::new());
    for command in commands {
        waiting.push_back(cluster.start_request(command.as_bytes())?);
        if waiting.len() == IN_FLIGHT as usize {
            waiting.pop_front().map(|mut it| it.wait()).transpose()?;
        }
    }
    Ok(cluster.close()?)
}

/// p50 and p99 in microseconds, of payments with a pause of 1 ms between them.
fn latency(members: &str, seconds: u32) -> Outcome {
    let (cluster, mut times) = (ClusterConnection::connect(members)?, Vec::new());
    let end = now_mono() + Nanos::from_secs(seconds.max(1).into());
    while now_mono() < end {
        let began = now_mono();
        cluster.request(payment(began.0).as_bytes())?;
        times.push((now_mono() - began).0 / 1000);
        coracle::os::thread::sleep(Nanos::from_millis(1));
    }
    times.sort_unstable();
    println!("{} {}", times[times.len() / 2], times[times.len() * 99 / 100]);
    Ok(())
}

fn feed(members: &str, count: u32) -> Outcome {
    let cluster = ClusterConnection::connect_with(members, ConnectOptions::new().read_only(true))?;
    let mut place = FeedPlace::after(0);
    while place.number() < count.into() {
        cluster.read_feed(&mut place)?;
    }
    Ok(())
}
