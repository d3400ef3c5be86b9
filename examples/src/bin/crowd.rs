//! Many connections with default options to an echo service, to see what they cost its members.
//!
//! ```text
//! crowd MEMBERS busy CONNECTIONS MESSAGES   each sends this many messages of 100 bytes
//! crowd MEMBERS idle CONNECTIONS SECONDS    each sends one message, waits, and sends another
//! crowd MEMBERS short CONNECTIONS AT_A_TIME each sends one message and closes
//! ```

#![allow(clippy::print_stdout, clippy::disallowed_methods)] // The client measures and prints times.

use std::collections::VecDeque;
use std::error::Error;
use std::thread;
use std::time::{Duration, Instant};

use coracle::{ClusterConnection, ConnectionError};

/// Most messages of a connection without an answer.
const WINDOW: usize = 64;
const MESSAGE: [u8; 100] = [b'.'; 100];
const USAGE: &str = "usage: crowd MEMBERS busy|idle|short CONNECTIONS NUMBER";

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [members, mode, count, number] = &arguments[..] else { return Err(USAGE.into()) };
    let (Ok(count), Ok(number @ 1..)) = (count.parse::<usize>(), number.parse::<usize>()) else {
        return Err(USAGE.into());
    };
    let connect = || ClusterConnection::connect(members);
    let connect_all = || (0..count).map(|_| connect()).collect::<Result<Vec<_>, _>>();
    let start = Instant::now();
    let longest = match mode.as_str() {
        "busy" => {
            let connections = connect_all()?;
            on_threads(count, |index| send(&connections[index], number))?
        }
        "idle" => {
            let connections = connect_all()?;
            let send_all =
                || connections.iter().map(|it| send(it, 1)).try_fold(Duration::ZERO, longer);
            send_all()?;
            println!("{count} connections are idle");
            thread::sleep(Duration::from_secs(number as u64));
            send_all()?
        }
        "short" => on_threads(number, |index| {
            let turns = (index..count).step_by(number);
            turns.map(|_| send(&connect()?, 1)).try_fold(Duration::ZERO, longer)
        })?,
        _ => return Err(USAGE.into()),
    };
    println!(
        "done in {:.1} s; the longest wait for an answer was {longest:.1?}",
        start.elapsed().as_secs_f64()
    );
    Ok(())
}

/// The longest wait for an answer.
type Outcome = Result<Duration, ConnectionError>;

fn longer(longest: Duration, outcome: Outcome) -> Outcome {
    Ok(longest.max(outcome?))
}

fn on_threads(count: usize, work: impl Fn(usize) -> Outcome + Sync) -> Outcome {
    thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> = (0..count).map(|index| scope.spawn(move || work(index))).collect();
        let outcomes = threads.into_iter().map(|it| it.join().expect("a thread has panicked"));
        outcomes.collect::<Vec<_>>().into_iter().try_fold(Duration::ZERO, longer)
    })
}

fn send(connection: &ClusterConnection, count: usize) -> Outcome {
    let (mut requests, mut unsent, mut longest) = (VecDeque::new(), 0..count, Duration::ZERO);
    loop {
        for _ in unsent.by_ref().take(WINDOW - requests.len()) {
            requests.push_back((connection.start_request(&MESSAGE)?, Instant::now()));
        }
        let Some((mut oldest, sent_at)) = requests.pop_front() else { return Ok(longest) };
        assert_eq!(oldest.wait()?, MESSAGE, "the answer is not the echo");
        longest = longest.max(sent_at.elapsed());
    }
}
