//! Changes bits in the log, the snapshots and the feed of all three members at once, and checks
//! that they repair each other (docs/internals/chaos.md).

mod damage;
mod members;
mod pieces;
mod service;

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use coracle::{FeedPlace, typed};
use os::clock;
use runtime::Nanos;
use runtime::random::Rng;

use crate::lasting::seconds;
use damage::Flip;
use members::{MEMBER_VARIABLE, Members};
use pieces::{Key, Piece};
use service::{Journal, command, digest, event};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
type Client = typed::Client<Journal>;

/// The number of commands before the first snapshot, before the second one, and after it. The first
/// ones fill a segment of the log, which can then be purged.
const STAGES: [u64; 3] = [1_100, 300, 300];
/// So many commands are on their way at a time, also when the members end.
const WINDOW: u64 = 50;
const BITS_OF_EACH_MEMBER: usize = 10;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of runs. Their seeds follow each other.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    runs: u64,
    /// Number of runs at a time.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=16))]
    jobs: u16,
}

fn ensure(holds: bool, failure: impl std::fmt::Display) -> Outcome {
    if holds { Ok(()) } else { Err(failure.to_string().into()) }
}

/// Runs a member, if a run has started this process as one.
pub(crate) fn run_member() -> Option<ExitCode> {
    std::env::var_os(MEMBER_VARIABLE).map(|_| typed::run::<Journal>())
}

/// Returns the summary.
pub(crate) fn run(options: &Options, first_seed: u64, keep: bool) -> Result<String, String> {
    let next = AtomicU64::new(0);
    let work = |job| {
        // Relaxed: the number publishes no other data.
        let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let seeds =
            indexes.take_while(|it| *it < options.runs).map(|it| first_seed.wrapping_add(it));
        seeds.map(|seed| run_and_report(seed, job, keep)).collect::<Vec<_>>()
    };
    let results = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..options.jobs).map(|job| scope.spawn(move || work(job))).collect();
        threads.into_iter().flat_map(|it| it.join().unwrap_or_default()).collect::<Vec<_>>()
    });
    let mut times: Vec<_> = results.into_iter().flatten().collect();
    times.sort_unstable();
    match (times.last(), options.runs - times.len() as u64) {
        (Some(&longest), 0) => Ok(format!(
            "{} runs, all commands and events are there; the first answer took {} (median), and {} \
             at most",
            options.runs,
            seconds(Nanos((times[(times.len() - 1) / 2] + times[times.len() / 2]).0 / 2)),
            seconds(longest)
        )),
        (_, failures) => Err(format!("{failures} of {} runs have failed", options.runs)),
    }
}

/// Returns the time until the first answer; `None` after a failure.
fn run_and_report(seed: u64, job: u16, keep: bool) -> Option<Nanos> {
    // Any four seeds in a row have all four kinds of run.
    let (is_purged, is_killed) = (seed & 1 == 1, seed & 2 == 2);
    let title = format!(
        "seed {seed}, {}, {}",
        if is_purged { "purged log" } else { "whole log" },
        if is_killed { "killed" } else { "stopped" }
    );
    let members = Members::new(seed, 9_000 + 1_000 * job, is_purged, keep);
    let mut members = members.inspect_err(|error| println!("{title}: {error}")).ok()?;
    let mut flips = Vec::new();
    match run_once(&mut members, seed, is_killed, &mut flips) {
        Ok([answer, whole]) => {
            println!("{title}: answer after {}, whole after {}", seconds(answer), seconds(whole));
            Some(answer)
        }
        Err(error) => {
            let flips: String = flips.iter().map(|it| format!("  {it}\n")).collect();
            let repeat = format!("cargo xtask check chaos rot --runs 1 --seed {seed}");
            println!("{title}: {error}\n{flips}{}  repeat: {repeat}", members.output());
            None
        }
    }
}

/// Returns the times from the second start until the first answer, and until the files are whole.
fn run_once(
    members: &mut Members,
    seed: u64,
    is_killed: bool,
    flips: &mut Vec<Flip>,
) -> Outcome<[Nanos; 2]> {
    let (acknowledged, sent) = fill(members, seed, is_killed)?;
    let before = members.pieces()?;
    *flips = damage::choose(&before, BITS_OF_EACH_MEMBER, &mut Rng::new(seed, "bits"))?;
    flips.iter_mut().try_for_each(Flip::apply)?;

    let start = clock::now_mono();
    members.start()?;
    let client = members.connect()?;
    let (count, _) = client.execute(&command(seed, u64::MAX))?;
    let answer = clock::now_mono() - start;
    ensure(
        (acknowledged..=sent).contains(&(count - 1)),
        format_args!("{} commands are left, and {acknowledged} were acknowledged", count - 1),
    )?;
    let commands = (1..count).chain([u64::MAX]).map(|number| command(seed, number));
    check_contents(&client, &commands.collect::<Vec<_>>())?;
    members.await_ready()?;
    members.until("the repair of the files", || flips.iter().all(Flip::is_undone))?;
    let whole = clock::now_mono() - start;
    members.await_ready()?;
    drop(client);
    members.end(false)?;
    check_files(&before, &members.pieces()?)?;
    Ok([answer, whole])
}

/// Starts the members, and ends them under load. Returns how many commands were acknowledged, and
/// how many were sent.
fn fill(members: &mut Members, seed: u64, is_killed: bool) -> Outcome<(u64, u64)> {
    members.start()?;
    members.await_ready()?;
    let (client, mut sent) = (members.connect()?, 0);
    let mut send_window = || {
        sent += WINDOW;
        let numbers = sent - WINDOW + 1..=sent;
        numbers.map(|number| client.start(&command(seed, number))).collect::<Result<Vec<_>, _>>()
    };
    for (stage, count) in STAGES.into_iter().enumerate() {
        if stage > 0 {
            members.take_snapshot()?;
        }
        for _ in 0..count / WINDOW {
            send_window()?.iter_mut().try_for_each(|it| it.wait().map(drop))?;
        }
    }
    members.await_purge()?;
    let mut last = send_window()?;
    let (acknowledged, _) = last.first_mut().ok_or("the window is empty")?.wait()?;
    members.end(is_killed)?;
    // The answers that have arrived meanwhile count too.
    let answers = last.iter_mut().skip(1).map_while(|pending| {
        connection::block_on(std::pin::pin!(pending), std::time::Duration::ZERO)?.ok()
    });
    Ok((answers.last().map_or(acknowledged, |it| it.0), sent))
}

/// Checks that the state and the feed are those of these commands.
fn check_contents(client: &Client, commands: &[String]) -> Outcome {
    let expected = (commands.len() as u64, digest(commands));
    ensure(client.query(&())? == expected, "the state is not that of the commands")?;
    let (mut place, mut expected) = (FeedPlace::after(0), commands.iter());
    while expected.len() > 0 {
        let events = client.read_feed(&mut place)?;
        let is_right = |it: &String| expected.next().is_some_and(|command| *it == event(command));
        ensure(
            !events.is_empty() && events.iter().map(|it| &it.payload).all(is_right),
            format_args!("the events before {place} are not those of the commands"),
        )?;
    }
    Ok(())
}

/// All pieces were read with their checksums. Checks that no member has given up any of them.
fn check_files(before: &[Vec<Piece>], after: &[Vec<Piece>]) -> Outcome {
    for (id, (before, after)) in before.iter().zip(after).enumerate() {
        let kept: std::collections::BTreeSet<_> = after.iter().map(|it| it.key).collect();
        let is_lost = |it: &&Piece| matches!(it.key, Key::Event(_)) && !kept.contains(&it.key);
        if let Some(lost) = before.iter().find(is_lost) {
            return Err(format!("the files of member {id} lack {}", lost.key).into());
        }
        let newest_snapshot = |pieces: &[Piece]| pieces.iter().map(|it| it.key.snapshot()).max();
        ensure(
            newest_snapshot(after) >= newest_snapshot(before),
            format_args!("member {id} has lost its newest snapshot"),
        )?;
        let log_start = |pieces: &[Piece]| pieces.iter().filter_map(|it| it.key.in_log()).min();
        ensure(
            log_start(after) == log_start(before),
            format_args!("member {id} has lost the beginning of its log"),
        )?;
    }
    Ok(())
}
