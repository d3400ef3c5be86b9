//! `coracle replay --switch`: tries the release of a typed service on real data.

use super::event_lines;
use super::pass::{Build, Pass};
use super::source::Source;
use crate::Failure;
use crate::terminal::output::{self, NegativeResult, printable};

/// # Errors
/// [`NegativeResult`] if the program cannot replay the log, or its migration is refused.
pub(super) fn run(source: &Source, build: Build) -> Result<(), Failure> {
    let builds = [build];
    let mut pass = Pass::begin(source, &builds)?;
    let start = pass.rules()?;
    if start.is_converted && start.in_force == 0 {
        return output::print(format_args!("it imports the snapshot at {}\n", pass.position()));
    } else if start.is_converted {
        let (position, rules) = (pass.position(), start.in_force);
        let text = format!("converts the snapshot at {position} to rules {rules}");
        output::print(format_args!("a release with a pause {text}\n"))?;
    }
    // The log after a converted snapshot needs the rules that the program lacks.
    while !start.is_converted
        && let Some(batches) = pass.next_batch(u64::MAX)?
    {
        if batches[0].has_failed {
            let lines = pass.explain(0)?.last().map(event_lines).unwrap_or_default();
            output::print(format_args!("the program cannot replay the log:\n{lines}"))?;
            return Err(NegativeResult.into());
        }
    }
    let (rules, position) = (pass.rules()?, pass.position());
    let (old, new) = (rules.in_force, rules.newest);
    if old == new {
        return output::print(format_args!("rules {new} are in force, and no switch is needed\n"));
    }
    let switch = format!("at position {position}, the switch from rules {old} to rules {new}");
    let Some(cause) = pass.rehearse()? else {
        return output::print(format_args!("{switch} succeeds\n"));
    };
    output::print(format_args!("{switch} is refused: {}\n", printable(&cause)))?;
    Err(NegativeResult.into())
}
