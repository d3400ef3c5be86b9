//! Compares two builds of a service over one log, and finds the first event at which they differ.
//!
//! Outputs are compared after every event. States are compared only after certain numbers of
//! events, called checkpoints, because a snapshot of a large state takes long. After a difference,
//! the log is replayed again, with checkpoints between the last equal state and the difference.
//! Such passes are repeated until only one event lies between those two points.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use host::replay::StateText;

use super::event_line;
use super::pass::{Build, Pass};
use super::source::Source;
use crate::Failure;
use crate::terminal::output::{self, NegativeResult, printable};

/// Number of checkpoints in each pass after the first.
const CHECKPOINTS: u64 = 64;
/// At most this many differing records of each state are printed.
const RECORDS_SHOWN: usize = 8;

/// Result of a pass. `count` and `equal_count` count events from the start of the replay.
enum Outcome {
    Equal {
        count: u64,
        position: i64,
    },
    /// The builds differ after `count` events, or both fail there. Their states were equal after
    /// `equal_count` events.
    Stopped {
        equal_count: u64,
        count: u64,
        text: String,
    },
}

/// # Errors
/// [`NegativeResult`] if the builds differ or fail.
pub(super) fn run(source: &Source, builds: &[Build; 2], with_states: bool) -> Result<(), Failure> {
    let doubling = (0..u64::BITS).map(|exponent| 1 << exponent);
    let checkpoints = [0].into_iter().chain(doubling);
    let (mut equal_count, mut count, mut text) =
        match compare(source, builds, checkpoints, with_states)? {
            Outcome::Stopped { equal_count, count, text } => (equal_count, count, text),
            Outcome::Equal { count, position } => {
                let compared = if with_states { "outputs and states" } else { "outputs" };
                let text = format!("no difference in {count} events up to position {position}");
                return output::print(format_args!("{text}: the {compared} are equal\n"));
            }
        };
    while with_states && count - equal_count > 1 {
        match compare(source, builds, checkpoints_between(equal_count, count), true)? {
            Outcome::Stopped { equal_count: new_equal_count, count: new_count, text: new_text } => {
                (equal_count, count, text) =
                    (new_equal_count.max(equal_count).min(new_count), new_count, new_text);
            }
            Outcome::Equal { .. } => {
                text += "A second pass did not differ here, so a build is not deterministic.\n";
                break;
            }
        }
    }
    output::print(format_args!("{text}"))?;
    Err(NegativeResult.into())
}

/// Ascending checkpoints after `equal_count`, of which the last two are `last - 1` and `last`.
fn checkpoints_between(equal_count: u64, last: u64) -> impl Iterator<Item = u64> {
    let step = (last - equal_count).div_ceil(CHECKPOINTS);
    let spread = (1..).map(move |index| equal_count + index * step);
    spread.take_while(move |count| *count < last - 1).chain([last - 1, last])
}

/// Runs both builds up to the last checkpoint, or to the end of the log.
fn compare(
    source: &Source,
    builds: &[Build; 2],
    checkpoints: impl Iterator<Item = u64>,
    with_states: bool,
) -> Result<Outcome, Failure> {
    let (mut pass, mut equal_count) = (Pass::begin(source, builds)?, 0);
    for checkpoint in checkpoints {
        let mut before = pass.count();
        while let Some(batches) = pass.next_batch(checkpoint)? {
            let (one, two) = (&batches[0], &batches[1]);
            let differing = one.hashes.iter().zip(&two.hashes).position(|(one, two)| one != two);
            if let Some(index) = differing.or_else(|| one.has_failed.then(|| one.hashes.len() - 1))
            {
                let count = before + index as u64 + 1;
                let headline = match differing {
                    Some(_) => format!("the outputs differ first at event {count}:\n"),
                    None => format!("both builds fail at event {count}:\n"),
                };
                let text = headline + &outputs_text(&mut pass, builds, index)?;
                return Ok(Outcome::Stopped { equal_count, count, text });
            }
            before = pass.count();
        }
        if with_states && !pass.has_equal_states()? {
            let text = states_text(&mut pass, builds)?;
            return Ok(Outcome::Stopped { equal_count, count: pass.count(), text });
        }
        equal_count = pass.count();
        if equal_count < checkpoint {
            break;
        }
    }
    Ok(Outcome::Equal { count: pass.count(), position: pass.position() })
}

/// The event with this index in the last batch, and what each build did for it.
fn outputs_text(pass: &mut Pass<'_>, builds: &[Build; 2], index: usize) -> Result<String, Failure> {
    let mut text = String::new();
    for (number, build) in builds.iter().enumerate() {
        let events = pass.explain(number)?;
        let event = events.get(index).ok_or_else(|| format!("{build}: an event is missing"))?;
        if number == 0 {
            text += &event_line(event);
        }
        writeln!(text, "  {build}")?;
        event.outputs.iter().try_for_each(|line| writeln!(text, "    {}", printable(line)))?;
        if event.outputs.is_empty() {
            text += "    does nothing\n";
        }
    }
    Ok(text)
}

/// Describes the last event, and the snapshot records in which the builds' states differ after that
/// event.
fn states_text(pass: &mut Pass<'_>, builds: &[Build; 2]) -> Result<String, Failure> {
    let mut text = match pass.explain(0)?.last() {
        Some(last) => {
            format!("the states differ first after event {}:\n", pass.count()) + &event_line(last)
        }
        None => "the states differ before the first event:\n".to_string(),
    };
    let states = [pass.state(0, usize::MAX)?, pass.state(1, usize::MAX)?];
    for (index, build) in builds.iter().enumerate() {
        let unmatched_records = records_not_in(&states[index], &states[1 - index]);
        writeln!(text, "  {build}")?;
        for record in unmatched_records.iter().take(RECORDS_SHOWN) {
            writeln!(text, "    has {}", printable(record))?;
        }
        match unmatched_records.len() {
            0 => text += "    has no record that the other build lacks\n",
            count if count > RECORDS_SHOWN => {
                writeln!(text, "    and {} more", count - RECORDS_SHOWN)?
            }
            _ => {}
        }
    }
    Ok(text + "If the format of snapshots has changed on purpose, use --outputs-only.\n")
}

fn records_not_in<'a>(state: &'a StateText, other: &StateText) -> Vec<&'a str> {
    let mut unmatched = BTreeMap::new();
    other.records.iter().for_each(|(hash, _)| *unmatched.entry(*hash).or_insert(0_i64) += 1);
    let is_unmatched = |(hash, _): &&(u64, String)| {
        let count = unmatched.entry(*hash).or_insert(0);
        *count -= 1;
        *count < 0
    };
    state.records.iter().filter(is_unmatched).map(|(_, text)| text.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoints_narrow_the_range_and_end_around_the_difference() {
        assert!(checkpoints_between(4, 6).eq([5, 6]));
        assert!(checkpoints_between(4, 9).eq([5, 6, 7, 8, 9]));
        let wide: Vec<_> = checkpoints_between(1_000, 1_000_000).collect();
        assert!(wide.is_sorted() && wide.len() <= 66 && wide.ends_with(&[999_999, 1_000_000]));
    }
}
