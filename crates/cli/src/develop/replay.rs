//! `coracle replay`: runs a service, or two builds of it, over the log of a member or a backup.
//! Changes no files. docs/services/replay.md is the manual.

mod compare;
mod pass;
mod release;
mod source;
mod worker;

use std::path::PathBuf;

use host::replay::EventText;

use crate::Failure;
use crate::terminal::output::{self, NegativeResult, printable};
use pass::{Build, Pass};
use source::{Origin, Source};

/// Without `--state`, at most this many records of the state are printed.
const RECORDS_SHOWN: usize = 10;

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("build").required(true).args(["program", "service"]))]
#[command(group = clap::ArgGroup::new("listing").args(["events", "watch"]))]
pub(crate) struct Arguments {
    /// The directory of a node or a backup, its cluster directory, or its configuration file
    /// (.toml). The node may be running.
    #[arg(value_name = "PLACE")]
    place: PathBuf,
    /// Run the service of this program, whose main function calls coracle::run_service.
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Run a service of `coracle node` instead: echo, order-book or exchange.
    #[arg(long, value_name = "NAME", value_parser = ["echo", "order-book", "exchange"])]
    service: Option<String>,
    /// Also run the service of this program, and stop at the first event at which the two differ.
    #[arg(long, value_name = "FILE")]
    compare: Option<PathBuf>,
    /// Compare only what the services send and request, not their states. Use this if the builds
    /// have different snapshot formats. Implies --ignore-fingerprints.
    #[arg(long, requires = "compare")]
    outputs_only: bool,
    /// Go on although the state is not what the cluster has acknowledged.
    #[arg(long)]
    ignore_fingerprints: bool,
    /// Check that this program of a typed service can be released: replay from the newest snapshot,
    /// and rehearse the switch. A snapshot with rules that it lacks is converted as after a pause.
    #[arg(long, conflicts_with_all = ["compare", "events", "state", "ignore_fingerprints"])]
    switch: bool,
    /// Where to begin: oldest (the start of the log, or its oldest snapshot if the start is
    /// purged), newest (the newest snapshot), or a log position (the last snapshot at or before
    /// it).
    #[arg(long, value_name = "START", default_value = "oldest", value_parser = Origin::parse)]
    #[arg(default_value_if("switch", "true", "newest"))]
    from: Origin,
    /// Stop at this log position [default: the end of the log].
    #[arg(long, value_name = "POSITION", value_parser = clap::value_parser!(i64).range(0..))]
    to: Option<i64>,
    /// Print every event from this log position on, and what the service does [default: print only
    /// the last event].
    #[arg(long, value_name = "POSITION", num_args = 0..=1, default_missing_value = "0")]
    #[arg(conflicts_with = "compare")]
    events: Option<i64>,
    /// With --events or --watch: print only the messages of this principal.
    #[arg(long, value_name = "PRINCIPAL", requires = "listing")]
    caller: Option<String>,
    /// With --events or --watch: print only the events whose lines contain this text.
    #[arg(long, value_name = "TEXT", requires = "listing", allow_hyphen_values = true)]
    containing: Option<String>,
    /// Print each change of one row of a typed service, with its caller and its command. KEY is
    /// JSON, or a text without quotes.
    #[arg(long, num_args = 2, value_names = ["TABLE", "KEY"], allow_negative_numbers = true)]
    #[arg(action = clap::ArgAction::Set, conflicts_with_all = ["compare", "switch", "state"])]
    watch: Vec<String>,
    /// Print all records of the state, not only the first ten.
    #[arg(long, conflicts_with = "compare")]
    state: bool,
    /// Id of the service, if a node has several.
    #[arg(long, value_name = "ID", default_value_t = 0)]
    service_id: u8,
    /// Directory of the archive [default: `archive` beside the cluster directory].
    #[arg(long, value_name = "DIRECTORY")]
    archive: Option<PathBuf>,
}

/// # Errors
/// [`NegativeResult`] if the service fails, the two builds differ, or a switch is refused.
pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let source = Source::open(arguments)?;
    let build = match (&arguments.program, &arguments.service) {
        (Some(program), _) => Build::Program(program.clone()),
        (None, name) => Build::BuiltIn(name.clone().unwrap_or_default()),
    };
    output::print(format_args!("{source}\n"))?;
    match &arguments.compare {
        Some(other) => {
            compare::run(&source, &[build, Build::Program(other.clone())], !arguments.outputs_only)
        }
        None if arguments.switch => release::run(&source, build),
        None if !arguments.watch.is_empty() => watch(&source, build, arguments),
        None => show(&source, build, arguments),
    }
}

/// `coracle replay-worker NAME`, which `coracle replay --service NAME` starts.
pub(crate) fn serve(name: &str) -> Result<(), Failure> {
    host::replay::serve_only(crate::run::node::service(name)?)
}

/// Runs one build, and prints its events and its state.
fn show(source: &Source, build: Build, arguments: &Arguments) -> Result<(), Failure> {
    let builds = [build];
    let mut pass = Pass::begin(source, &builds)?;
    let first_printed = arguments.events.unwrap_or(i64::MAX);
    let mut has_failed = false;
    while !has_failed && let Some(batches) = pass.next_batch(u64::MAX)? {
        has_failed = batches[0].has_failed;
        if pass.position() >= first_printed {
            let events = pass.explain(0)?;
            let printed = events.iter().filter(|event| event.position >= first_printed);
            output::print(format_args!(
                "{}",
                selected(printed.flat_map(calls), arguments, event_lines)
            ))?;
        }
    }
    // Most logs end with a marker and a fingerprint.
    let events = pass.explain(0)?;
    let last = events.iter().rfind(|it| has_failed || it.event.is_some()).or_else(|| events.last());
    if let Some(last) = last.filter(|last| last.position < first_printed) {
        let lines: String = calls(last).iter().map(event_lines).collect();
        output::print(format_args!("last event:\n{lines}"))?;
    }
    if has_failed {
        output::print(format_args!("the service has failed at this event\n"))?;
        return Err(NegativeResult.into());
    }
    let shown = if arguments.state { usize::MAX } else { RECORDS_SHOWN };
    let state = pass.state(0, shown.saturating_add(1))?;
    let (count, position) = (pass.count(), pass.position());
    let mut text = format!("state at position {position}, after {count} events:\n");
    text.extend(state.gauges.iter().map(|(it, value)| format!("  {} = {value}\n", printable(it))));
    text.extend(state.records.iter().take(shown).map(|(_, it)| format!("  {}\n", printable(it))));
    if state.records.len() > shown {
        text += "  and more records: --state prints all\n";
    }
    output::print(format_args!("{text}"))
}

/// Runs one build, and prints the changes of one row.
fn watch(source: &Source, build: Build, arguments: &Arguments) -> Result<(), Failure> {
    let (builds, row) = ([build], printable(&arguments.watch.join(" ")));
    let mut pass = Pass::begin(source, &builds)?;
    let value = printable(&pass.watch(&arguments.watch)?);
    output::print(format_args!("{:>10}  {row}: {value}\n", pass.position()))?;
    let lines = |call: &EventText| match &call.change {
        Some([old, new]) => {
            format!(
                "{}{:12}{row}: {} -> {}\n",
                event_line(call),
                "",
                printable(old),
                printable(new)
            )
        }
        None => String::new(),
    };
    while let Some(batches) = pass.next_batch(u64::MAX)? {
        let events = pass.explain(0)?;
        output::print(format_args!(
            "{}",
            selected(events.iter().flat_map(calls), arguments, lines)
        ))?;
        if batches[0].has_failed {
            let position = events.last().map_or(0, |it| it.position);
            output::print(format_args!("the service has failed at position {position}\n"))?;
            return Err(NegativeResult.into());
        }
    }
    output::print(format_args!("{:>10}  the end of the replay\n", pass.position()))
}

/// Each command of a batch by itself, or else the event.
fn calls(event: &EventText) -> &[EventText] {
    if event.calls.is_empty() { std::slice::from_ref(event) } else { &event.calls }
}

/// The lines of the events that the filters let through.
fn selected<'a>(
    events: impl Iterator<Item = &'a EventText>,
    Arguments { caller, containing, .. }: &Arguments,
    lines: impl Fn(&EventText) -> String,
) -> String {
    let events = events.filter(|event| caller.as_ref().is_none_or(|it| *it == event.caller));
    events
        .map(lines)
        .filter(|text| containing.as_ref().is_none_or(|it| text.contains(it)))
        .collect()
}

/// A line with position, time and event, and a line for each output.
fn event_lines(text: &EventText) -> String {
    let mut lines = event_line(text);
    lines.extend(text.outputs.iter().map(|it| format!("{:12}the service {}\n", "", printable(it))));
    lines
}

fn event_line(text: &EventText) -> String {
    let event = text.event.as_deref().unwrap_or("an event that services do not receive");
    format!("{:>10}  at time {}, {}\n", text.position, text.time, printable(event))
}
