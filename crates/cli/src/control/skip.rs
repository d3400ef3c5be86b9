//! `coracle skip`: lets a typed service pass an event that stops it (docs/operating/skip.md),
//! or stored values that its earlier rules lack (docs/services/service-versions.md).

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use cluster_service::managed::{
    SKIP_FILE_NAME, read_skips, skip_command, skipped_value, unfinished_handlers,
};
use os::files::OsFiles;

use crate::Failure;
use crate::inspect::describe;
use crate::inspect::member::MemberSelector;
use crate::terminal::output;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    member: MemberSelector,
    /// The position that the member's last line names. Without it, print the command for the
    /// handler that has not returned.
    #[arg(value_parser = clap::value_parser!(i64).range(1..))]
    position: Option<i64>,
    /// Give up these values of the snapshot at the position, to go back to rules that lack them.
    #[arg(long, value_name = "PATHS", value_delimiter = ',', requires = "position")]
    values: Vec<String>,
    /// Skip it although this member has not stopped there, because the others have skipped it.
    #[arg(long, requires = "position")]
    force: bool,
    /// Execute it after all, because the others have.
    #[arg(long, conflicts_with = "force", requires = "position")]
    undo: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { member, position, values, force, undo } = arguments;
    let member = member.find()?;
    let directory = member.cluster_directory.as_ref().ok_or("PLACE must be a node's directory")?;
    let unfinished = unfinished_in(directory)?;
    let Some(position) = position else {
        let position = unfinished.first().ok_or("each handler of this member has returned")?;
        return output::print(format_args!(
            "the handler at {position} has not returned; if that is so on all members, pass it on \
             each with {}\n",
            skip_command(directory, *position)
        ));
    };
    let mut skipped = read_skips(&OsFiles, directory)?;
    let mut named: BTreeSet<_> = values.iter().map(|it| skipped_value(*position, it)).collect();
    named.extend(values.is_empty().then_some(*position));
    let is_unfinished = values.is_empty() && unfinished.contains(position);
    if !undo && !force && !is_unfinished && !named.is_subset(&skipped) {
        check_printed(&describe::errors_since(&member, i64::MIN)?, *position, values)?;
    }
    skipped = if *undo { &skipped - &named } else { &skipped | &named };
    let text: String = skipped.iter().map(|it| format!("{it}\n")).collect();
    let path = directory.display();
    store(directory, &text).map_err(|error| format!("{path}: {error}"))?;
    File::open(directory).and_then(|it| it.sync_all()).map_err(|error| {
        format!("the outcome is unknown: {path} is changed, but may not be durable: {error}")
    })?;
    let action = match (values.join(", "), undo) {
        (paths, true) if paths.is_empty() => "executes the event".to_string(),
        (paths, false) if paths.is_empty() => "skips the event".to_string(),
        (paths, true) => format!("keeps {paths} of the snapshot"),
        (paths, false) => format!("may give up {paths} of the snapshot"),
    };
    let text = format!("from its next start, this member {action} at {position}");
    super::after_change(output::print(format_args!("{text}\n")))
}

/// The positions of handlers that have not returned. A busy member always runs one, so only those
/// count that are still there after a moment.
fn unfinished_in(directory: &Path) -> Result<Vec<i64>, String> {
    let read = || {
        unfinished_handlers(&OsFiles, directory)
            .map_err(|it| format!("{}: {it}", directory.display()))
    };
    let before = read()?;
    if before[0].is_some() {
        os::thread::sleep(runtime::Nanos::from_millis(300));
    }
    Ok(read()?.into_iter().filter(|it| before.contains(it)).flatten().collect())
}

/// Checks that one of the member's errors has asked for this command.
fn check_printed(errors: &[String], position: i64, values: &[String]) -> Result<(), String> {
    let advice = "`coracle errors` prints the right command";
    let (ending, paths) = (format!(" {position}`"), values.join(","));
    if values.is_empty() && !errors.iter().any(|text| text.ends_with(&ending)) {
        let rule = "a wrong position would undo what clients have seen";
        return Err(format!(
            "this member has not panicked at {position}, nor stopped there, and {rule}; without a \
             position, this prints the right command"
        ));
    }
    let ending = format!(" {position} --values {paths}`");
    if !values.is_empty() && !errors.iter().any(|text| text.contains(&ending)) {
        return Err(format!(
            "this member has not refused to give up {paths} at {position}: start it first; {advice}"
        ));
    }
    Ok(())
}

fn store(directory: &Path, text: &str) -> io::Result<()> {
    let path = directory.join(SKIP_FILE_NAME);
    let temporary = path.with_extension("new");
    let _ = fs::remove_file(&temporary);
    let mut file = File::create_new(&temporary)?;
    // The member may run as another user.
    file.set_permissions(Permissions::from_mode(0o644))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(temporary, path)
}
