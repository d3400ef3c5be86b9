//! `coracle skip`: lets a typed service pass an event at which it panics (docs/operating/skip.md).

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use coracle::cluster_service::managed::{SKIP_FILE_NAME, read_skips};
use coracle::os::files::OsFiles;

use crate::Failure;
use crate::inspect::describe;
use crate::inspect::member::MemberSelector;
use crate::terminal::output;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    member: MemberSelector,
    /// The position that the message of the panic names.
    #[arg(value_parser = clap::value_parser!(i64).range(1..))]
    position: i64,
    /// Skip it although this member has not panicked there, because the others have skipped it.
    #[arg(long)]
    force: bool,
    /// Execute it after all, because the others have.
    #[arg(long, conflicts_with = "force")]
    undo: bool,
}

pub(crate) fn run(Arguments { member, position, force, undo }: &Arguments) -> Result<(), Failure> {
    let member = member.find()?;
    let directory = member.cluster_directory.as_ref().ok_or("PLACE must be a node's directory")?;
    let mut positions = read_skips(&OsFiles, directory)?;
    if *undo {
        positions.remove(position);
    } else if positions.insert(*position) && !force {
        let errors = describe::errors_since(&member, i64::MIN)?;
        if !errors.iter().any(|text| text.ends_with(&format!(" {position}`"))) {
            let rule = "a wrong position would undo what clients have seen";
            let advice = "`coracle errors` prints the right command";
            return Err(format!(
                "this member has not panicked at {position}, and {rule}; {advice}"
            )
            .into());
        }
    }
    let text: String = positions.iter().map(|it| format!("{it}\n")).collect();
    store(directory, &text).map_err(|error| format!("{}: {error}", directory.display()))?;
    let verb = if *undo { "executes" } else { "skips" };
    output::print(format_args!("from its next start, this member {verb} the event at {position}\n"))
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
    fs::rename(temporary, path)?;
    File::open(directory)?.sync_all()
}
