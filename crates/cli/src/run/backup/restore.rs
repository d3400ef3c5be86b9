//! `coracle backup restore`: makes the directory of a member from a copy.

use std::path::PathBuf;
use std::sync::Arc;

use runtime::EpochNanos;
use runtime::files::Files;

use super::store_flags::DownloadFlags;
use super::{CopySelector, directories_of_node, s3, time};
use crate::Failure;
use crate::copy::{self, Limit};
use crate::repair::recordings::ReadOnlyFiles;
use crate::terminal::output;

/// The copy is not changed, and nothing is overwritten. Restore every member to the same point. If
/// the command is interrupted, repeat it: no node starts in the directory before that.
#[derive(clap::Args)]
#[group(id = "restore")]
pub(super) struct Arguments {
    #[command(flatten)]
    copy: CopySelector,
    /// The member's directory, which must be new or empty, or its configuration file (.toml).
    #[arg(value_name = "MEMBER")]
    target: PathBuf,
    /// Keep only the entries that end at or before this log position.
    #[arg(long, value_parser = clap::value_parser!(i64).range(0..))]
    position: Option<i64>,
    /// Keep only the entries with this time stamp or an earlier one: 2026-04-29T07:05:09.123Z,
    /// 2026-04-29T09:05:09+02:00, or milliseconds since 1970.
    #[arg(long, value_parser = time::parse, conflicts_with = "position")]
    time: Option<EpochNanos>,
    #[command(flatten)]
    download: DownloadFlags,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let target = directories_of_node(&arguments.target)?;
    let time = arguments.time.map(Limit::Time);
    let limit = arguments.position.map(Limit::Position).or(time).unwrap_or(Limit::End);
    let files: Arc<dyn Files> = Arc::new(ReadOnlyFiles);
    let restored = match arguments.download.address(&arguments.copy.path)? {
        Some(address) => s3::restore(address, &arguments.download, &target, limit)?,
        None => copy::restore(&files, &arguments.copy.find()?, &target, limit)?,
    };
    for damage in &restored.contents.snapshot_damage {
        output::report(format_args!("left out the {}", output::printable(damage)));
    }
    for damage in restored.contents.covered_damage.iter().chain(&restored.contents.feed.damage) {
        output::report(format_args!("warning: {}", output::printable(damage)));
    }
    let (target, end) = (arguments.target.display(), restored.contents.end);
    let already = if restored.is_changed { "" } else { "already " };
    output::report(format_args!("{target} is {already}restored to {end}"));
    Ok(())
}
