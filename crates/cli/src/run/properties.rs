//! Command-line arguments that set Aeron's options. Every long-running command has these arguments.
//! This module also prints the options, and warnings about them.

use std::path::PathBuf;

use coracle::properties::{GivenOptions, Sources};
use coracle::runtime::config::OptionRow;

use crate::Failure;
use crate::terminal::output;

/// Options come from the environment (`AERON_TERM_BUFFER_LENGTH=64k`), then from the files, then
/// from `--property`. A later value replaces an earlier one.
#[derive(clap::Args)]
pub(crate) struct Properties {
    /// Set an option, such as aeron.term.buffer.length=64k.
    #[arg(long = "property", short = 'D', value_name = "NAME=VALUE")]
    properties: Vec<String>,
    /// List every option with its default, and exit.
    #[arg(long)]
    pub(crate) options: bool,
    /// Print every option with its value and where it was set, and exit.
    #[arg(long)]
    pub(crate) print_configuration: bool,
    /// Refuse unknown names that begin with aeron. or coracle., instead of printing a warning.
    #[arg(long)]
    strict: bool,
    /// Property files, as for Aeron: NAME=VALUE on each line. The files may also contain options of
    /// other programs. See docs/reference/options.md.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
}

impl Properties {
    /// Collects the sources of options: these arguments and the environment.
    pub(crate) fn sources(&self) -> Sources {
        let mut sources = Sources::environment();
        sources.files.clone_from(&self.files);
        sources.properties.clone_from(&self.properties);
        sources.is_strict = self.strict;
        sources
    }

    /// Prints the warnings, and the configuration if the user wants to see it.
    pub(crate) fn report(
        &self,
        configuration: &str,
        given: &mut GivenOptions,
    ) -> Result<(), Failure> {
        for warning in given.take_warnings() {
            output::report(format_args!("{warning}"));
        }
        if self.print_configuration || given.is_printed_at_start() {
            output::print(format_args!("{configuration}"))?;
        }
        Ok(())
    }
}

/// Prints each option with its default and its documentation.
pub(crate) fn list(rows: &[OptionRow]) -> Result<(), Failure> {
    for row in rows {
        output::print(format_args!(
            "{}={}\n    {}\n",
            row.property,
            row.default,
            row.documentation.trim()
        ))?;
    }
    Ok(())
}
