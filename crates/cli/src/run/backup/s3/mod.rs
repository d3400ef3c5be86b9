//! Connects the commands of `coracle backup` to the crate `s3`: lists, verifies and restores the
//! backups in a store.

mod padding;
mod uploads;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cluster::cluster_backup::Keep;
use os::files::OsFiles;
use runtime::config::Setting as _;
use runtime::files::{FileLock, Files, lock_with_retries};
use runtime::utc::utc;
use runtime::{EpochNanos, Nanos};
use s3::{Backup, Client, ClientOptions, Error, History, Point, Target};
use serde_json::{Value, json};

use super::store_flags::{DownloadFlags, StoreFlags};
use crate::Failure;
use crate::copy::{self, Contents, CopyError, Directories, Limit, Restored, image};
use crate::repair::recordings::ReadOnlyFiles;
use crate::terminal::output::{self, Report};
pub(super) use uploads::Uploads;

/// How long a download waits for a store that has stopped answering.
const PATIENCE: Duration = Duration::from_secs(60);
/// Retention may delete a manifest between its listing and its download.
const ATTEMPTS_MAX: usize = 5;

fn connect(address: &str, flags: &StoreFlags, patience: Duration) -> Result<Client, Failure> {
    let mut options = ClientOptions::default();
    options.endpoint.clone_from(&flags.s3_endpoint);
    options.region.clone_from(&flags.s3_region);
    options.has_bucket_in_host = flags.s3_addressing.as_ref().map(|style| style == "virtual");
    (options.asks_metadata_service, options.patience) = (flags.s3_metadata_service, patience);
    let variables = std::env::vars_os();
    options.variables = variables
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| name.starts_with("AWS_") || name == "HOME")
        .collect();
    Ok(Client::new(&address.parse()?, &options)?)
}

fn time_text(point: Point) -> Option<String> {
    (point.time_ns != 0).then(|| utc(point.time_ns / 1_000_000))
}

fn range_text((start, end): &(Point, Point)) -> String {
    let [start, end] = [start, end].map(|point| {
        let time = time_text(*point).map(|time| format!(" ({time})"));
        format!("position {}{}", point.position, time.unwrap_or_default())
    });
    format!("{start} to {end}")
}

fn keep_text(history: &History) -> String {
    let nanos = history.keep.and_then(|period| i64::try_from(period.as_nanos()).ok());
    nanos.map_or(Keep::All, |it| Keep::For(Nanos(it))).show()
}

fn history_text(history: &History) -> String {
    let parent = history.parent.as_ref().map(|it| format!(" (branched from log {it})"));
    let parent = output::printable(&parent.unwrap_or_default()).to_string();
    let mut lines = vec![format!("log        {}{parent}", history.name)];
    lines.extend(history.ranges().iter().map(|range| format!("restores   {}", range_text(range))));
    lines.push(format!("uploaded   {}", utc(history.newest().written_ms)));
    lines.push(format!("keeps      {}", keep_text(history)));
    lines.join("\n")
}

pub(super) fn list(address: &str, flags: &StoreFlags, is_json: bool) -> Result<(), Failure> {
    let histories = History::list(&connect(address, flags, PATIENCE)?)?;
    let (mut lines, mut logs) = (Vec::new(), Vec::new());
    for history in &histories {
        let (ranges, uploaded) = (history.ranges(), utc(history.newest().written_ms));
        lines.push(history_text(history));
        let point = |it: &Point| json!({"position": it.position, "time": time_text(*it)});
        let ranges =
            ranges.iter().map(|(start, end)| json!({"start": point(start), "end": point(end)}));
        logs.push(json!({
            "log_id": history.name,
            "parent": history.parent,
            "ranges": ranges.collect::<Vec<_>>(),
            "uploaded": uploaded,
            "keep": keep_text(history),
        }));
    }
    if lines.is_empty() {
        lines.push(format!("{address} has no complete backup"));
    }
    Report::print(is_json, |report| report.write(&json!({"logs": logs}), &lines.join("\n")))
}

/// Downloads the newest backup and reads it as a copy. Of the older ones, compares the checksums.
/// The outer error means that the backups could not be checked.
pub(super) fn verify(
    address: &str,
    flags: &DownloadFlags,
) -> Result<Result<Contents, CopyError>, Failure> {
    let client = connect(address, &flags.store, PATIENCE)?;
    if History::list(&client)?.is_empty() {
        return Ok(Err(CopyError::Unusable(format!("{address} has no complete backup"))));
    }
    let parent = flags.scratch.clone().unwrap_or_else(std::env::temp_dir);
    let temporary = tempfile::Builder::new().prefix("coracle-verify-").tempdir_in(parent)?;
    let directory = temporary.path().join("copy");
    let (history, description) = match download(&client, flags, Limit::End, &directory) {
        Err(Error::Damaged(text)) => return Ok(Err(CopyError::Unusable(text))),
        result => result?,
    };
    let files: Arc<dyn Files> = Arc::new(ReadOnlyFiles);
    let copy = image::assemble(&directory, &description);
    let mut result = copy.and_then(|copy| copy::verify(&files, &copy));
    if let (Ok(contents), Some((start, _))) = (&mut result, history.ranges().last()) {
        // Like a hole that a snapshot covers, this damage affects only earlier points.
        contents.covered_damage.extend(history.check(&client, Some(history.newest()))?);
        contents.start.position = start.position;
        contents.start.time = Some(EpochNanos(start.time_ns)).filter(|it| it.0 != 0);
    }
    Ok(result)
}

pub(super) fn restore(
    address: &str,
    flags: &DownloadFlags,
    target: &Directories,
    limit: Limit,
) -> Result<Restored, Failure> {
    let client = connect(address, &flags.store, PATIENCE)?;
    // A wrong address or point leaves the target as it is.
    find(&client, flags, limit).map_err(|error| format!("{address}: {error}"))?;
    image::reserve(target)?;
    let beside_target = || target.cluster.with_file_name("");
    let scratch = Scratch::take(&flags.scratch.clone().unwrap_or_else(beside_target))?;
    let directory = scratch.folder.join("copy");
    let (_, description) = download(&client, flags, limit, &directory).map_err(|error| {
        let is_damage = matches!(error, Error::Damaged(_));
        let hint =
            if is_damage { ". An earlier --position or --time may still restore" } else { "" };
        format!("{address}: {error}{hint}")
    })?;
    let files: Arc<dyn Files> = Arc::new(ReadOnlyFiles);
    Ok(copy::restore(&files, &image::assemble(&directory, &description)?, target, limit)?)
}

fn find(client: &Client, flags: &DownloadFlags, limit: Limit) -> Result<(History, Backup), Error> {
    let histories = History::list(client)?;
    let history = History::select(&histories, flags.log.as_deref()).ok_or_else(|| {
        let choice: Vec<String> = histories.iter().map(history_text).collect();
        let choice = format!("{}\nChoose one of these with --log ID", choice.join("\n"));
        Error::NoBackup(match &flags.log {
            _ if histories.is_empty() => "there is no complete backup".to_string(),
            Some(name) => format!("there is no backup of log {name}, only of\n{choice}"),
            None => format!("there are backups of several logs\n{choice}"),
        })
    })?;
    let (target, text) = match limit {
        Limit::Position(position) => (Target::Position(position), format!("position {position}")),
        Limit::Time(time) => (Target::TimeNs(time.0), format!("time {}", utc(time.as_millis()))),
        Limit::End => (Target::End, "an end".to_string()),
    };
    let backup = history.find(target).ok_or_else(|| {
        let ranges: Vec<String> = history.ranges().iter().map(range_text).collect();
        let hint = if histories.len() > 1 { ". Choose another log with --log" } else { "" };
        let (name, ranges) = (&history.name, ranges.join(", and "));
        Error::NoBackup(format!("no backup has {text}: log {name} restores from {ranges}{hint}"))
    })?;
    Ok((history.clone(), backup.clone()))
}

/// Replaces `directory` by the files of the backup with `limit`. Returns its history and its
/// description.
fn download(
    client: &Client,
    flags: &DownloadFlags,
    limit: Limit,
    directory: &Path,
) -> Result<(History, Value), Error> {
    let attempt = || {
        let (history, backup) = find(client, flags, limit)?;
        if directory.exists() {
            fs::remove_dir_all(directory)
                .map_err(|source| Error::Io { path: directory.into(), source })?;
        }
        let description = history.download(client, &backup, directory)?;
        Ok((history, description))
    };
    let mut results = (1..ATTEMPTS_MAX).map(|_| attempt());
    results.find(|it| !matches!(it, Err(Error::Changed(_)))).unwrap_or_else(attempt)
}

/// The folder into which a restore downloads. It has the same name each time, so that a repeated
/// restore removes what a killed one has left, and recognises its own result.
struct Scratch {
    folder: PathBuf,
    _lock: Box<dyn FileLock>,
}

impl Scratch {
    fn take(parent: &Path) -> Result<Self, Failure> {
        let folder = parent.join("coracle-download");
        let failed = |error| format!("{}: {error}. Give another --scratch", folder.display());
        fs::create_dir_all(&folder).map_err(failed)?;
        let lock = lock_with_retries(&OsFiles, &folder.join("download.lock")).map_err(failed)?;
        let lock = lock.ok_or_else(|| format!("another restore uses {}", folder.display()))?;
        Ok(Self { folder, _lock: lock })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.folder) {
            output::report_error(format_args!("cannot remove {}: {error}", self.folder.display()));
        }
    }
}
