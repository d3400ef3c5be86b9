//! Prints the options of a long-running command, and warnings about them.

pub(crate) use host::flags::PropertyFlags;
use host::properties::GivenOptions;
use runtime::config::OptionRow;

use crate::Failure;
use crate::terminal::output;

/// Prints the warnings, and the configuration if the user wants to see it.
pub(crate) fn report(
    flags: &PropertyFlags,
    configuration: &str,
    given: &mut GivenOptions,
) -> Result<(), Failure> {
    for warning in given.take_warnings() {
        output::report(format_args!("{warning}"));
    }
    if flags.print_configuration || given.is_printed_at_start() {
        output::print(format_args!("{configuration}"))?;
    }
    Ok(())
}

/// Prints each option with its default and its documentation.
pub(crate) fn list(rows: &[OptionRow]) -> Result<(), Failure> {
    output::print(format_args!("{}", PropertyFlags::list(rows)))
}
