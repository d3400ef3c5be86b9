//! Reads the state of a backup or a standby from its counters and its mark file.

use cluster::cluster_backup::{
    COMPLETE_TIME_TYPE, ERRORS_TYPE, SOURCE_MEMBER_TYPE, SOURCE_POSITION_TYPE,
};
use runtime::Now;
use wire::counters::table::backup as rows;

use super::counters::Counters;
use super::marks::{MarkFile, last_error};
use super::status::BackupStatus;
use super::upload::UploadStatus;

/// A backup is not ready if its copy is older than this. An election takes less time.
const AGE_MAX_MS: i64 = 10_000;

/// `mark` is the mark file of a backup, if the place has one. `None` if there is no backup.
pub(super) fn read(counters: &Counters, mark: Option<&MarkFile>, now: Now) -> Option<BackupStatus> {
    let state =
        counters.value(rows::STATE.type_id, &[]).filter(|_| mark.is_none_or(|it| it.is_alive(now)));
    if state.is_none() && mark.is_none() {
        return None;
    }
    let value = |type_id| counters.value(type_id, &[]).filter(|_| state.is_some());
    let (position, complete_time) = (value(rows::LOG_POSITION.type_id), value(COMPLETE_TIME_TYPE));
    let complete_time_ms = complete_time.filter(|&time| time > 0);
    let start_ms = complete_time.and(mark).map(|mark| mark.start_ms);
    let since_ms = complete_time_ms.or(start_ms);
    let lag = value(SOURCE_POSITION_TYPE).zip(position).map(|(source, own)| source - own);
    let error_count = value(ERRORS_TYPE).unwrap_or(0);
    let has_errors = error_count > 0 || state.is_none();
    Some(BackupStatus {
        is_running: state.is_some(),
        state: state_name(state).to_string(),
        source_member_id: value(SOURCE_MEMBER_TYPE).filter(|&id| id >= 0),
        position,
        lag_bytes: lag.map(|bytes| bytes.max(0)),
        is_complete: complete_time.map(|time| time > 0),
        complete_time_ms,
        age_ms: since_ms.map(|since| now.epoch_millis().saturating_sub(since).max(0)),
        error_count,
        last_error: mark.filter(|_| has_errors).and_then(last_error),
        feed_bytes: value(rows::FEED_BYTES.type_id),
        feed_missing_events: value(rows::FEED_MISSING.type_id),
        feed_lost_events: value(rows::FEED_LOST.type_id),
        damaged_recordings: value(rows::DAMAGED_RECORDINGS.type_id),
        upload: mark.filter(|_| state.is_some()).and_then(|mark| UploadStatus::read(mark, now)),
    })
}

const fn state_name(state: Option<i64>) -> &'static str {
    match state {
        None => "stopped",
        Some(0) => "searching",
        Some(5) => "following",
        Some(6) => "waiting",
        Some(_) => "copying",
    }
}

/// Why a running backup is not ready.
pub(super) fn why_not_ready(backup: &BackupStatus) -> Option<String> {
    let problem = match (backup.is_complete?, backup.age_ms) {
        _ if backup.damaged_recordings > Some(0) => "the copy is damaged".to_string(),
        (false, _) => "the backup has not completed a copy since its start".to_string(),
        (true, Some(age @ AGE_MAX_MS..)) => {
            format!("the copy was last complete {} s ago", age / 1000)
        }
        (true, _) => return backup.upload.as_ref()?.why_not_ready(),
    };
    let missing = backup.feed_missing_events.filter(|&count| count > 0);
    let problem =
        problem + &missing.map(|it| format!(", and lacks {it} events")).unwrap_or_default();
    let cause = backup.last_error.as_ref().map(|text| format!("; its last error: {text}"));
    Some(problem + &cause.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use runtime::EpochNanos;

    use super::super::counters::test_record;
    use super::*;

    fn problem(records: &[(i32, i64)]) -> Option<String> {
        let records = records.iter().map(|&(type_id, value)| test_record(type_id, &[], "", value));
        let now = Now { epoch: EpochNanos(100_000_000_000), ..Now::default() };
        why_not_ready(&read(&Counters(records.collect()), None, now).unwrap())
    }

    #[test]
    fn a_backup_is_ready_only_while_its_copy_was_recently_complete() {
        let complete_at = |time_ms| problem(&[(208, 5), (COMPLETE_TIME_TYPE.0, time_ms)]);
        assert!(complete_at(0).unwrap().contains("has not completed a copy"));
        assert_eq!(complete_at(91_000), None);
        assert_eq!(complete_at(70_000).unwrap(), "the copy was last complete 30 s ago");
        let damaged =
            [(208, 5), (COMPLETE_TIME_TYPE.0, 99_000), (rows::DAMAGED_RECORDINGS.type_id.0, 1)];
        assert_eq!(problem(&damaged).unwrap(), "the copy is damaged");
        assert_eq!(problem(&[(208, 5)]), None, "a backup of Aeron does not report its age");
    }
}
