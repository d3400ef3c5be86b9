//! `coracle backup repair`: takes what a stopped member lacks from a copy.

use std::path::PathBuf;
use std::sync::Arc;

use runtime::files::Files;

use super::{CopySelector, directories_of_node};
use crate::Failure;
use crate::copy;
use crate::repair::recordings::ReadOnlyFiles;
use crate::terminal::output::{self, printable};

/// The member must be stopped, and the copy must be of the same history. Only what is damaged or
/// missing is written. Exit code 0 means that the member lacks nothing.
#[derive(clap::Args)]
#[group(id = "repair")]
pub(super) struct Arguments {
    #[command(flatten)]
    copy: CopySelector,
    /// The member's directory, or its configuration file (.toml). Give the file if it sets
    /// coracle.feed.dir or other directories.
    #[arg(value_name = "MEMBER")]
    member: PathBuf,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let (copy, member) = (arguments.copy.find()?, directories_of_node(&arguments.member)?);
    let files: Arc<dyn Files> = Arc::new(ReadOnlyFiles);
    let result = copy::repair(&files, &copy, &member)?;
    for (label, texts) in [("repaired", &result.repaired), ("missing", &result.missing)] {
        texts.iter().for_each(|text| output::report(format_args!("{label:11}{}", printable(text))));
    }
    let member = arguments.member.display();
    if !result.missing.is_empty() {
        return Err(format!("{member} still lacks parts that this copy cannot give").into());
    }
    output::report(format_args!("{member} lacks nothing"));
    Ok(())
}
