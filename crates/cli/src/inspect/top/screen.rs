//! The text of one screen of `coracle top`.

use std::collections::BTreeMap;

use host::monitor::{ConsensusStatus, Follower, Phase, Status};
use runtime::utc::utc;

use crate::inspect::stat::group_digits;
use crate::terminal::output::printable;
use crate::terminal::table::Align::{Left, Right};
use crate::terminal::table::{UNKNOWN, bytes, table};

/// A follower that has sent the leader nothing for this many milliseconds is shown as silent.
const SILENCE_MS: i64 = 3_000;
/// The screen has room for this many tables. `coracle describe` lists all.
const TABLE_COUNT_MAX: usize = 5;

/// The last two statuses of a place, from which rates are computed. A place is a directory, a
/// configuration file or a monitor's address that the user has given.
pub(super) struct Reading {
    pub(super) place: String,
    /// The latest status. If the place cannot be reached, the status contains only the problem, and
    /// the last known cluster id and member id.
    current: Status,
    previous: Status,
    is_reachable: bool,
}

impl Reading {
    pub(super) fn new(place: &str) -> Self {
        let place = place.trim_start_matches("http://").to_string();
        Self { place, current: Status::default(), previous: Status::default(), is_reachable: false }
    }

    pub(super) fn update(&mut self, result: Result<Status, String>) {
        self.is_reachable = result.is_ok();
        let status = result.unwrap_or_else(|problem| {
            let mut status = Status::default();
            status.problem = Some(problem);
            status.member = self.current.member.clone();
            status.member.iter_mut().for_each(|member| member.consensus = None);
            status
        });
        self.previous = std::mem::replace(&mut self.current, status);
    }

    /// The increase of a count per second; `None` after a restart, which resets counts.
    fn rate(&self, count: impl Fn(&Status) -> Option<i64>) -> Option<f64> {
        let (current, previous) = (&self.current, &self.previous);
        let is_same_run = current.driver.is_running
            && current.driver.start_time_ms == previous.driver.start_time_ms;
        let increase = count(current)?.checked_sub(count(previous)?)?;
        let elapsed_ms = current.time_ms.checked_sub(previous.time_ms)?;
        (is_same_run && increase >= 0 && elapsed_ms > 0)
            .then(|| increase as f64 * 1000.0 / elapsed_ms as f64)
    }

    /// The mean commit latency since the previous status; `None` if the member has measured none.
    fn commit_latency_ns(&self) -> Option<f64> {
        let sum = self.rate(|status| Some(status.consensus()?.commit_latency?.sum_ns))?;
        let count = self.rate(|status| Some(status.consensus()?.commit_latency?.sample_count))?;
        (count > 0.0).then(|| sum / count)
    }
}

pub(super) fn render(readings: &[Reading], now_ms: i64) -> String {
    let ready_count = readings.iter().filter(|reading| reading.current.is_ready).count();
    let title = format!("{}  {ready_count} of {} ready\n", utc(now_ms), readings.len());
    let problems = readings.iter().filter_map(|reading| {
        let problem = reading.current.problem.as_ref()?;
        Some(printable(&format!("{}: {problem}", reading.place)) + "\n")
    });
    let title = title + &cluster_lines(readings);
    let (members, places) = (members_table(readings), places_table(readings));
    let parts = [title, members, places, sizes(readings), problems.collect()];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}

/// For each cluster its state, and the stalls of members that are not among the places. The leader
/// knows these best.
fn cluster_lines(readings: &[Reading]) -> String {
    let mut statuses: Vec<&Status> = readings.iter().map(|reading| &reading.current).collect();
    statuses
        .sort_by_key(|it| it.consensus().map(|it| (it.is_leader, it.phase == Phase::InService)));
    let ids = |status: &Status| status.member.as_ref().map(|it| (it.cluster_id, it.member_id));
    let mut clusters = BTreeMap::new();
    for status in &statuses {
        let (Some(summary), Some((cluster_id, _))) = (&status.summary, ids(status)) else {
            continue;
        };
        let is_among_places = |id| {
            statuses.iter().any(|it| it.consensus().is_some() && ids(it) == Some((cluster_id, id)))
        };
        let stalls = status.stalls.iter().filter(|stall| {
            !is_among_places(stall.member_id) && !summary.text.contains(&stall.text)
        });
        let lines = [&summary.text].into_iter().chain(stalls.map(|stall| &stall.text));
        let text = lines.map(|line| printable(&format!("cluster {cluster_id}: {line}")) + "\n");
        clusters.insert(cluster_id, text.collect::<String>());
    }
    clusters.into_values().collect()
}

/// The largest tables, and the memory of the place that has the least room.
fn sizes(readings: &[Reading]) -> String {
    let mut tables = BTreeMap::new();
    for Reading { current, .. } in readings {
        let Some(member) = &current.member else { continue };
        let is_leader = current.consensus().is_some_and(|it| it.is_leader);
        if is_leader || tables.get(&member.cluster_id).is_none_or(|it: &&Vec<_>| it.is_empty()) {
            tables.insert(member.cluster_id, &current.tables);
        }
    }
    let mut tables: Vec<_> =
        tables.iter().flat_map(|(id, all)| all.iter().map(move |it| (id, it))).collect();
    tables.sort_by_key(|(_, it)| std::cmp::Reverse(it.bytes));
    let rows = tables.iter().take(TABLE_COUNT_MAX).map(|(id, it)| {
        let count = group_digits(it.row_count.cast_signed());
        [id.to_string(), printable(&it.name), count, bytes(it.bytes as f64)]
    });
    let columns = [("CLUSTER", Right), ("TABLE", Left), ("ROWS", Right), ("DATA", Right)];
    let mut text = if tables.is_empty() { String::new() } else { table(columns, rows) };
    let memories = readings.iter().filter_map(|it| Some((&it.place, it.current.memory.as_ref()?)));
    let fullest = memories.min_by_key(|(_, it)| it.limit_bytes.saturating_sub(it.used_bytes));
    text.extend(fullest.map(|(place, it)| printable(&format!("memory of {place}: {it}")) + "\n"));
    text
}

fn cell<T>(value: Option<T>, format: impl FnOnce(T) -> String) -> String {
    value.map_or_else(|| UNKNOWN.to_string(), format)
}

/// A row for each member that runs at one of the places. If such a member is a leader, also a row
/// for each follower that it reports and that has no row yet.
fn members_table(readings: &[Reading]) -> String {
    let members = || readings.iter().filter_map(|it| Some((it, it.current.member.as_ref()?)));
    // By cluster id and member id.
    let mut followers = BTreeMap::new();
    for (reading, member) in members() {
        for follower in reading.current.consensus().iter().flat_map(|it| &it.followers) {
            followers.insert((member.cluster_id, Some(follower.member_id)), follower);
        }
    }
    let mut rows = Vec::new();
    for (reading, member) in members() {
        let ids = (member.cluster_id, member.member_id);
        // If a member's monitor does not answer, the leader's report about it is shown instead.
        if reading.is_reachable || !followers.contains_key(&ids) {
            rows.push((ids, member_row(ids, Some(reading), followers.remove(&ids))));
        }
    }
    rows.extend(followers.into_iter().map(|(ids, it)| (ids, member_row(ids, None, Some(it)))));
    rows.sort_by_key(|(ids, _)| *ids);
    let columns = [
        ("CLUSTER", Right),
        ("MEMBER", Right),
        ("ROLE", Left),
        ("TERM", Right),
        ("LOG POSITION", Right),
        ("COMMIT/s", Right),
        ("LATENCY", Right),
        ("LAG", Right),
        ("SESSIONS", Right),
    ];
    if rows.is_empty() { String::new() } else { table(columns, rows.into_iter().map(|it| it.1)) }
}

/// `follower` is what the leader reports about the member.
fn member_row(
    (cluster_id, member_id): (i32, Option<i32>),
    reading: Option<&Reading>,
    follower: Option<&Follower>,
) -> [String; 9] {
    let consensus = reading.and_then(|reading| reading.current.consensus());
    let role = match (consensus, reading) {
        (Some(consensus), _) => role_or_phase(consensus),
        (None, Some(reading)) if reading.is_reachable => "stopped",
        (None, Some(_)) => "no answer",
        (None, None) if follower.is_some_and(|it| it.silence_ms >= SILENCE_MS) => "silent",
        (None, None) => "follower",
    };
    let position = consensus.map(|it| it.recorded_position.unwrap_or(it.commit_position));
    let commit_rate = |it: &Reading| it.rate(|status| Some(status.consensus()?.commit_position));
    [
        cluster_id.to_string(),
        cell(member_id, |id| id.to_string()),
        role.to_string(),
        cell(consensus, |it| it.leadership_term_id.to_string()),
        cell(position.or_else(|| follower.map(|it| it.log_position)), group_digits),
        cell(reading.and_then(commit_rate), bytes),
        cell(reading.and_then(Reading::commit_latency_ns), |ns| format!("{:.2} ms", ns / 1e6)),
        cell(follower, |it| bytes(it.lag_bytes as f64)),
        cell(consensus.filter(|it| it.is_leader), |it| it.session_count.to_string()),
    ]
}

fn role_or_phase(consensus: &ConsensusStatus) -> &str {
    match consensus.phase {
        Phase::InService => &consensus.role,
        Phase::Replay => "replay",
        Phase::CatchUp => "catch-up",
        _ => "election",
    }
}

fn places_table(readings: &[Reading]) -> String {
    let columns = [
        ("PLACE", Left),
        ("SENT/s", Right),
        ("RECEIVED/s", Right),
        ("NAKS/s", Right),
        ("DISK/s", Right),
        ("DISK FREE", Right),
        ("ERRORS", Right),
    ];
    let rows = readings.iter().map(|reading| {
        let status = &reading.current;
        [
            reading.place.clone(),
            cell(reading.rate(|it| Some(it.driver.sent_bytes)), bytes),
            cell(reading.rate(|it| Some(it.driver.received_bytes)), bytes),
            cell(reading.rate(|it| Some(it.driver.sent_nak_count)), |rate| format!("{rate:.0}")),
            cell(reading.rate(|it| Some(it.archive.as_ref()?.written_bytes)), bytes),
            cell(status.archive.as_ref().and_then(|it| it.free_bytes), |free| bytes(free as f64)),
            cell(status.driver.is_running.then(|| status.error_count()), group_digits),
        ]
    });
    table(columns, rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(time_ms: i64, start_time_ms: i64, sent_bytes: i64) -> Status {
        let mut status = Status::default();
        (status.time_ms, status.driver.is_running) = (time_ms, true);
        (status.driver.start_time_ms, status.driver.sent_bytes) = (Some(start_time_ms), sent_bytes);
        status
    }

    #[test]
    fn a_rate_needs_two_statuses_of_the_same_run() {
        let mut reading = Reading::new("a");
        let mut rate_after = |result| {
            reading.update(result);
            reading.rate(|it| Some(it.driver.sent_bytes))
        };
        assert_eq!(rate_after(Ok(status(1_000, 0, 500))), None);
        assert_eq!(rate_after(Ok(status(3_000, 0, 700))), Some(100.0));
        assert_eq!(rate_after(Ok(status(4_000, 3_500, 900))), None);
        assert_eq!(rate_after(Err("no answer".to_string())), None);
    }
}
