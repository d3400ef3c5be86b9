//! `coracle backup verify`: reads a whole copy, and prints what it would restore.

use std::sync::Arc;

use cluster::directory::LOCK_FILE_NAME;
use os::files::OsFiles;
use os::read_only;
use runtime::files::{Files, SyncKind};
use runtime::utc::utc;
use serde_json::{Value, json};

use super::store_flags::DownloadFlags;
use super::{CopySelector, s3};
use crate::Failure;
use crate::copy::{self, Contents, CopyError, Directories, FeedFiles, Point};
use crate::repair::recordings::ReadOnlyFiles;
use crate::terminal::output::{self, NegativeResult, Report, printable};

/// How often the copy of a running backup is read before damage is reported. The backup may delete
/// old files meanwhile.
const ATTEMPTS_MAX: usize = 3;

/// Exit code 0 means that the copy is intact, 1 that it is damaged or unusable, and 2 that it could
/// not be checked.
#[derive(clap::Args)]
#[group(id = "verify")]
pub(super) struct Arguments {
    #[command(flatten)]
    copy: CopySelector,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    download: DownloadFlags,
}

pub(super) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let result = match arguments.download.address(&arguments.copy.path)? {
        Some(address) => s3::verify(address, &arguments.download)?,
        None => read(&arguments.copy.find()?),
    };
    let (json, text, is_ok) = match result {
        Ok(contents) => (to_json(&contents), to_text(&contents), is_intact(&contents)),
        Err(CopyError::Unusable(cause)) => {
            let text = format!("the copy would not restore: {}", printable(&cause));
            (json!({"is_ok": false, "errors": [cause]}), text, false)
        }
        Err(error) => return Err(error.into()),
    };
    let printed = Report::print(arguments.json, |report| report.write(&json, &text));
    // A damaged copy takes precedence over a failure to print.
    if is_ok { printed } else { Err(NegativeResult.into()) }
}

/// Makes the copy of `--once` durable, even if options have switched syncs off, and verifies it.
/// If it is damaged, calls `repair` with the places, and verifies it again.
pub(super) fn after_single_copy(
    copy: &Directories,
    repair: impl FnOnce(&[(i64, i64)]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut contents = sync_and_read(copy)?;
    if !is_intact(&contents) {
        damage(&contents)
            .for_each(|text| output::report(format_args!("repairing: {}", printable(text))));
        repair(&contents.damaged_places)?;
        contents = sync_and_read(copy)?;
    }
    output::report(format_args!("{}", to_text(&contents)));
    if is_intact(&contents) { Ok(()) } else { Err("the copy is damaged".into()) }
}

/// The files of the feed are synced as they are written.
fn sync_and_read(copy: &Directories) -> Result<Contents, Failure> {
    for directory in [&copy.archive, &copy.cluster] {
        for entry in OsFiles.list(directory)? {
            let path = directory.join(&entry.name);
            if path.is_file() {
                let synced = OsFiles.open(&path).and_then(|file| file.sync(SyncKind::All));
                synced.map_err(|error| format!("cannot sync {}: {error}", path.display()))?;
            }
        }
        OsFiles.sync_directory(directory)?;
    }
    Ok(read(copy).map_err(|error| format!("the copy would not restore: {error}"))?)
}

fn read(copy: &Directories) -> Result<Contents, CopyError> {
    let files: Arc<dyn Files> = Arc::new(ReadOnlyFiles);
    let lock = copy.cluster.join(LOCK_FILE_NAME);
    let mut result = copy::verify(&files, copy);
    for _ in 1..ATTEMPTS_MAX {
        if result.as_ref().is_ok_and(is_intact) || !lock.exists() || read_only::is_unlocked(&lock) {
            break;
        }
        result = copy::verify(&files, copy);
    }
    result
}

fn damage(contents: &Contents) -> impl Iterator<Item = &String> {
    let log = contents.covered_damage.iter().chain(&contents.log_damage);
    log.chain(&contents.snapshot_damage).chain(&contents.feed.damage)
}

pub(super) fn is_intact(contents: &Contents) -> bool {
    damage(contents).next().is_none()
}

fn to_text(contents: &Contents) -> String {
    let identity = contents.identity.map_or_else(|| "none".to_string(), |it| it.to_string());
    let mut lines =
        vec![format!("identity   {identity}"), format!("earliest   {}", contents.start)];
    lines.extend(contents.snapshots.iter().map(|point| format!("snapshot   {point}")));
    let FeedFiles { count, bytes, lost, .. } = &contents.feed;
    lines.extend((*count > 0).then(|| format!("feed       {count} files, {bytes} bytes")));
    lines.extend(lost.iter().map(|text| format!("lost       {text}")));
    lines.extend(damage(contents).map(|text| format!("damage     {}", printable(text))));
    let verdict = if is_intact(contents) { "is intact, and" } else { "is damaged, but" };
    lines.push(format!("the copy {verdict} restores up to {}", contents.end));
    lines.join("\n")
}

fn to_json(contents: &Contents) -> Value {
    let point = |point: &Point| {
        let time = point.time.map(|time| utc(time.as_millis()));
        json!({"position": point.position, "time": time})
    };
    json!({
        "is_ok": is_intact(contents),
        "log_id": contents.identity.map(|identity| identity.id.to_string()),
        "start": point(&contents.start),
        "end": point(&contents.end),
        "snapshots": contents.snapshots.iter().map(point).collect::<Vec<_>>(),
        "feed": {
            "files": contents.feed.count,
            "bytes": contents.feed.bytes,
            "lost": contents.feed.lost,
        },
        "errors": damage(contents).collect::<Vec<_>>(),
    })
}
