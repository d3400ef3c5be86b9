//! Checks that archives, clusters and nodes recover their files after a kill or a power cut. `cargo
//! xtask check crash` starts this program. A *protocol* is one way in which an archive or a member
//! changes its files, such as the truncation of a recording. An *event* is one operation on a file,
//! such as a write or a sync. An *image* is one state in which a kill or a power cut can leave the
//! disk. [`crash_images`] has the details.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // A program for a terminal.

use std::process::ExitCode;

use clap::Parser;
use coracle_simulation::crash_images::{
    self, ImageSelection, Outcome, PROTOCOLS, ProcessEnd, Protocol, Totals,
};

/// Checks that files are recovered after a kill or a power cut.
#[derive(Parser)]
#[command(name = "crash", bin_name = "cargo xtask check crash")]
struct Arguments {
    /// Number of disk images to check.
    #[arg(long, default_value_t = 100_000)]
    count: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Check only protocols whose names contain this.
    #[arg(long, default_value = "")]
    protocol: String,
    /// Check only the images of a kill or a power cut just after the event with this number.
    #[arg(long)]
    event: Option<usize>,
    /// Check only the image with this number. Number 0 is what a kill leaves.
    #[arg(long)]
    image: Option<usize>,
}

fn main() -> ExitCode {
    let Arguments { count, seed, protocol, event, image } = Arguments::parse();
    let selection = ImageSelection { protocol, first: seed, count, event, image };
    let totals = crash_images::run(&selection);
    print_totals(&totals);
    let is_selected = |name: &str| name.contains(&selection.protocol);
    let mut selected = PROTOCOLS.iter().map(|it| it.name).filter(|name| is_selected(name));
    let missing = selected.find(|name| totals.images_of(name) == 0);
    let missing = missing.map(|name| format!(", no image of {name} was checked"));
    let (images, failures) = (totals.images(), totals.failures.len());
    println!("result: {images} images, {failures} failures{}", missing.as_deref().unwrap_or(""));
    let has_passed = totals.failures.is_empty() && missing.is_none();
    if has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn print_totals(totals: &Totals) {
    println!("{:<15} {:>7} {:<10} {:>8}  outcomes", "protocol", "events", "end", "images");
    for ((protocol, end), counts) in &totals.rows {
        let events = totals.events_checked.get(protocol).copied().unwrap_or_default();
        let end = match end {
            ProcessEnd::Kill => "kill",
            ProcessEnd::PowerCut => "power cut",
        };
        let outcomes: Vec<String> = counts.outcomes.iter().map(describe).collect();
        let images = counts.images;
        println!("{protocol:<15} {events:>7} {end:<10} {images:>8}  {}", outcomes.join(", "));
    }
    for failure in &totals.failures {
        println!("FAULT {}", with_seed(&failure.to_string()));
    }
}

fn describe((outcome, count): (&Outcome, &u64)) -> String {
    match outcome {
        Outcome::Recovered => format!("{count} recovered"),
        Outcome::Refused(reason) => format!("{count} refused: {reason}"),
    }
}

/// If the run of a protocol itself fails, the message has the form `PROTOCOL SEED: CAUSE`. This
/// function inserts the word `seed`, and appends the command that repeats the run. The message for
/// an image that fails its check already has the word and the command, so it is returned unchanged.
fn with_seed(failure: &str) -> String {
    let rewritten = PROTOCOLS.iter().find_map(|Protocol { name, .. }| {
        let (seed, cause) = failure.strip_prefix(name)?.split_once(": ")?;
        let seed: u64 = seed.strip_prefix(' ')?.parse().ok()?;
        let command =
            format!("cargo xtask check crash --protocol '{name}' --seed {seed} --count 1");
        Some(format!("{name} (seed {seed}), {cause}\n    repeat: {command}"))
    });
    rewritten.unwrap_or_else(|| failure.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_of_a_failed_run_has_its_seed_and_the_command_to_repeat_it() {
        let text = with_seed("live write 5: the run itself: no space");
        assert!(text.starts_with("live write (seed 5), the run itself: no space\n"), "{text}");
        assert!(text.ends_with("check crash --protocol 'live write' --seed 5 --count 1"), "{text}");
        let image = "create (seed 3), killed after event 2 of 9: a write: lost";
        assert_eq!(with_seed(image), image);
    }
}
