//! Compares queries with the same reads through the log, on three member processes of this host.
//! Then kills and freezes leaders. Writes go on all the time, and every answer is checked for
//! linearizability. docs/queries.md explains the output.
//!
//! ```text
//! cargo run --release -p coracle --example queries -- /tmp/queries 29000 5 10
//! ```

#![allow(clippy::print_stdout, clippy::disallowed_methods)]

mod load;
mod service;

use std::path::Path;
use std::process::ExitCode;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::{Duration, Instant};

use coracle::connection::{ConnectionStatus, DriverChoice};
use coracle::{ClusterConnection, ConnectOptions};

use load::{History, Load, Measurement, Operation};
use service::{MEMBERS, Nodes};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const USAGE: &str = "usage: queries NEW_DIRECTORY BASE_PORT SECONDS_PER_ROW FAULTS";
const WRITES: Load = Load { operation: Operation::Write, window: 64, rate: Some(1_000) };
/// How long a leader stays killed or frozen, and the pause after that.
const FAULT_SPAN: Duration = Duration::from_millis(1_500);

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = run(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
    result
        .inspect_err(|error| eprintln!("{error}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn run(arguments: &[&str]) -> Outcome {
    let number = |text: &str| text.parse::<u16>().map_err(|it| format!("{text}: {it}\n{USAGE}"));
    let (directory, base_port, seconds, faults) = match *arguments {
        ["member", directory, port, id] => {
            return service::run_member(Path::new(directory), number(port)?, number(id)?.into());
        }
        [directory, port, seconds, faults] => {
            (Path::new(directory), number(port)?, number(seconds)?, number(faults)?)
        }
        _ => return Err(USAGE.into()),
    };
    let mut nodes = Nodes::start(directory, base_port)?;
    let all: Vec<usize> = (0..MEMBERS).collect();
    let (writer, reader) = (connect(&all, base_port)?, connect(&all, base_port)?);
    if seconds > 0 {
        measure(&writer, &reader, Duration::from_secs(seconds.into()))?;
    }
    if faults > 0 {
        let mut readers = vec![reader];
        for member in all.chunks(1) {
            readers.push(connect(member, base_port)?);
        }
        check_faults(&mut nodes, &writer, &readers, faults)?;
    }
    println!("all answers were linearizable");
    Ok(())
}

/// A connection whose queries go only to these members.
fn connect(members: &[usize], base_port: u16) -> Outcome<ClusterConnection> {
    let list: Vec<String> = members.iter().map(|id| format!("{id}=127.0.0.1")).collect();
    let options = ConnectOptions::new().base_port(base_port).driver(DriverChoice::Embedded);
    Ok(ClusterConnection::connect_with(&list.join(","), options.window(256).term_length(1 << 20))?)
}

/// A history that begins with the present value of the counter.
fn begin_history(cluster: &ClusterConnection) -> Outcome<History> {
    let value = u64::from_le_bytes(cluster.request(b"?")?[..].try_into()?);
    Ok(History { writes_begun: value.into(), highest: value.into(), ..History::default() })
}

fn measure(writer: &ClusterConnection, reader: &ClusterConnection, span: Duration) -> Outcome {
    // The first query opens the sessions with the members.
    reader.query(b"?")?;
    thread::sleep(Duration::from_millis(500));
    println!("| reads | load | reads/s | median | 99 % | by followers | writes/s |");
    println!("|---|---|---:|---:|---:|---:|---:|");
    for (window, rate) in [(1, None), (256, Some(10_000)), (256, None)] {
        for (name, operation) in [("queries", Operation::Query), ("log", Operation::LogRead)] {
            let (history, end) = (begin_history(writer)?, Some(Instant::now() + span));
            let (reads, writes) = thread::scope(|scope| {
                let writes = scope.spawn(|| history.run(writer, WRITES, end));
                (history.run(reader, Load { operation, window, rate }, end), join(writes))
            });
            let (reads, writes) = (reads?, writes?);
            let per_second = |it: &Measurement| it.latencies.len() as u64 / span.as_secs();
            let count = reads.latencies.len().max(1);
            let micros =
                |percent| reads.latencies.get(count * percent / 100).map_or(0, Duration::as_micros);
            let load = rate.map_or_else(|| format!("{window} at a time"), |it| format!("{it}/s"));
            println!(
                "| {name} | {load} | {} | {} us | {} us | {} % | {} |",
                per_second(&reads),
                micros(50),
                micros(99),
                reads.from_followers * 100 / count,
                per_second(&writes),
            );
        }
    }
    Ok(())
}

/// The first reader asks all members. Each further one asks only one member, also while that member
/// is a leader that was frozen and has been replaced.
fn check_faults(
    nodes: &mut Nodes,
    writer: &ClusterConnection,
    readers: &[ClusterConnection],
    faults: u16,
) -> Outcome {
    let history = &begin_history(writer)?;
    thread::scope(|scope| {
        let writes = scope.spawn(|| history.run(writer, WRITES, None));
        let reads = readers.iter().enumerate().map(|(index, reader)| {
            let rate = Some(if index == 0 { 10_000 } else { 500 });
            let load = Load { operation: Operation::Query, window: 2_048, rate };
            scope.spawn(move || history.run(reader, load, None))
        });
        let reads: Vec<_> = reads.collect();
        let injected = (0..faults).try_for_each(|fault| inject(nodes, writer, fault % 2 == 0));
        history.is_over.store(true, SeqCst);
        let report = |name: &str, Measurement { latencies, .. }| {
            let (count, longest) =
                (latencies.len(), latencies.last().map_or(0, Duration::as_millis));
            println!("{name}: {count}, the slowest in {longest} ms");
        };
        report("writes", join(writes)?);
        for (index, reads) in reads.into_iter().enumerate() {
            let member = index
                .checked_sub(1)
                .map_or_else(|| "any member".into(), |id| format!("member {id}"));
            report(&format!("queries to {member}"), join(reads)?);
        }
        injected
    })
}

fn inject(nodes: &mut Nodes, writer: &ClusterConnection, is_kill: bool) -> Outcome {
    thread::sleep(FAULT_SPAN);
    let deadline = Instant::now() + writer.timeout();
    let leader = loop {
        match writer.status() {
            ConnectionStatus::Connected { leader_member_id, .. } => {
                break leader_member_id.try_into()?;
            }
            status if Instant::now() >= deadline => {
                return Err(format!("no leader: {status}").into());
            }
            _ => thread::sleep(Duration::from_millis(10)),
        }
    };
    if is_kill {
        println!("killing the leader, member {leader}");
        nodes.kill(leader)?;
        thread::sleep(FAULT_SPAN);
        nodes.restart(leader)?;
    } else {
        println!("freezing the leader, member {leader}");
        nodes.signal(leader, "STOP")?;
        thread::sleep(FAULT_SPAN);
        nodes.signal(leader, "CONT")?;
    }
    thread::sleep(FAULT_SPAN);
    Ok(())
}

fn join(thread: thread::ScopedJoinHandle<'_, Outcome<Measurement>>) -> Outcome<Measurement> {
    thread.join().map_err(|_| "a thread panicked")?
}
