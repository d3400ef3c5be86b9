//! `coracle skip`: lets a typed service pass an event at which it panics (docs/operating/skip.md),
//! or stored values that its earlier rules lack (docs/services/service-versions.md).

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use coracle::cluster_service::managed::{SKIP_FILE_NAME, read_skips, skipped_value};
use coracle::os::files::OsFiles;

use crate::Failure;
use crate::inspect::describe;
use crate::inspect::member::MemberSelector;
use crate::terminal::output;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    member: MemberSelector,
    /// The position that the message of the panic or the refusal names.
    #[arg(value_parser = clap::value_parser!(i64).range(1..))]
    position: i64,
    /// Give up these values of the snapshot at the position, to go back to rules that lack them.
    #[arg(long, value_name = "PATHS", value_delimiter = ',')]
    values: Vec<String>,
    /// Skip it although this member has not panicked there, because the others have skipped it.
    #[arg(long)]
    force: bool,
    /// Execute it after all, because the others have.
    #[arg(long, conflicts_with = "force")]
    undo: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let Arguments { member, position, values, force, undo } = arguments;
    let member = member.find()?;
    let directory = member.cluster_directory.as_ref().ok_or("PLACE must be a node's directory")?;
    let mut skipped = read_skips(&OsFiles, directory)?;
    let mut named: BTreeSet<_> = values.iter().map(|it| skipped_value(*position, it)).collect();
    named.extend(values.is_empty().then_some(*position));
    if !undo && !force && !named.is_subset(&skipped) {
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

/// Checks that one of the member's errors has asked for this command.
fn check_printed(errors: &[String], position: i64, values: &[String]) -> Result<(), String> {
    let advice = "`coracle errors` prints the right command";
    let (ending, paths) = (format!(" {position}`"), values.join(","));
    if values.is_empty() && !errors.iter().any(|text| text.ends_with(&ending)) {
        let rule = "a wrong position would undo what clients have seen";
        return Err(format!("this member has not panicked at {position}, and {rule}; {advice}"));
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
