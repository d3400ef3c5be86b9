//! The text of `coracle describe` for a backup or a standby.

use cluster::cluster_backup::read_members;
use host::monitor::{BackupStatus, Place, Status, UploadStatus};
use runtime::utc::utc;

use crate::Failure;
use crate::inspect::log_end;
use crate::repair::recordings::ReadOnlyFiles;
use crate::terminal::output;

pub(super) fn description(place: &Place, status: &Status) -> Result<String, Failure> {
    let backup = status.backup.clone().unwrap_or_default();
    let source = backup.source_member_id.map(|id| format!(", from member {id}"));
    let mut text = format!("backup     {}{}\n", backup.state, source.unwrap_or_default());
    if backup.is_running {
        text += &progress(&backup);
        text.extend(backup.upload.as_ref().map(upload));
    }
    text += &(super::feed::describe(status) + &super::sizes::describe(status));
    text += &super::archive_description(status);
    if let Some(cluster) = &place.cluster_directory {
        text += &format!("cluster    {}\n", cluster.display());
        if let Some(archive) = place.archive_directory.as_ref().filter(|_| !backup.is_running) {
            text += &match log_end::find(cluster, archive) {
                Ok(Some((term, end))) => format!("log        newest term {term}, ends at {end}\n"),
                Ok(None) => "log        empty\n".to_string(),
                Err(error) => format!("log        the end is unknown: {error}\n"),
            };
        }
        for member in read_members(&ReadOnlyFiles, cluster)? {
            text += &format!(
                "member     {} at {}\n",
                member.id.0,
                output::printable(&member.consensus)
            );
        }
        text += &super::identity(cluster);
        text += &super::recording_log(cluster)?;
    }
    for (part, error) in place.errors()? {
        let (last, line) = (utc(error.last_seen_ms), error.text.lines().next().unwrap_or_default());
        text +=
            &format!("{part}: {} times, last {last}: {}\n", error.count, output::printable(line));
    }
    Ok(text)
}

fn upload(status: &UploadStatus) -> String {
    let position = status.position.map(|it| format!(", up to position {it}")).unwrap_or_default();
    let complete = match status.complete_time_ms {
        Some(time) => format!("complete as of {}, {} ms ago", utc(time), status.age_ms),
        None => "not complete since the start".to_string(),
    };
    let mut text =
        format!("upload     {}{position}, {complete}\n", output::printable(&status.address));
    if let Some(error) = &status.last_error {
        let (count, error) = (status.error_count, output::printable(error));
        text += &format!("upload     {count} errors, the last one: {error}\n");
    }
    text
}

fn progress(backup: &BackupStatus) -> String {
    let lag = backup.lag_bytes.map(|bytes| format!(", {bytes} bytes behind")).unwrap_or_default();
    let complete = match (backup.complete_time_ms.zip(backup.age_ms), backup.is_complete) {
        (Some((time, age)), _) => format!("as of {}, {age} ms ago", utc(time)),
        (None, Some(_)) => "not since the start".to_string(),
        (None, None) => "not reported".to_string(),
    };
    let counted = |count: Option<i64>, text: &str| {
        count.filter(|&it| it > 0).map(|it| format!(", {it} {text}")).unwrap_or_default()
    };
    let damage = counted(backup.damaged_recordings, "recordings are damaged");
    let feed = backup.feed_bytes.map(|bytes| {
        let missing = counted(backup.feed_missing_events, "events to copy");
        let lost = counted(backup.feed_lost_events, "events on no member");
        format!("feed       {bytes} bytes in files{missing}{lost}\n")
    });
    let feed = feed.unwrap_or_default();
    format!(
        "log        copied to {}{lag}{damage}\n{feed}complete   {complete}\nerrors     {}\n",
        backup.position.unwrap_or(0),
        backup.error_count
    )
}
