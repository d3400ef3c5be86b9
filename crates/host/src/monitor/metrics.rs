//! Writes a [`Sample`] in the text format of Prometheus.
//!
//! Dashboards and alert rules depend on the names and labels, so these must not change. No label
//! has a session id, a registration id or a channel, because each new value adds a time series.

mod tables;

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write as _};

use memory::loss_report::LossRecord;
use wire::counters::CounterTypeId;
use wire::counters::table::{self, CounterRow};

use super::counters::Counters;
use super::observer::Sample;
use super::status::{
    ArchiveStatus, BackupStatus, Condition, ConsensusStatus, MemberStatus, Progress, Stall, Status,
};
use super::streams::streams_of;
use tables::Row;

pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// At most this many stream ids get series of their own. The others share the id `other`.
const STREAM_ID_COUNT_MAX: usize = 100;
/// At most this many counters of applications are exported.
const APPLICATION_COUNTER_COUNT_MAX: usize = 200;
/// Applications use counter types from this one on.
const APPLICATION_TYPE_MIN: i32 = 1000;
/// Coracle itself uses these counter types, although they are in the range for applications.
const CORACLE_TYPES: [CounterTypeId; 2] =
    [table::archive::CORRUPT_RECORDING.type_id, table::member::SNAPSHOT_RESULT.type_id];

/// The names and values of the labels of a series.
type Labels<'a> = &'a [(&'a str, &'a dyn Display)];

/// The metrics of a driver, an archive and a cluster member (the "parts"). A driver or member that
/// does not run has only its `_up` metric. An archive that does not run has its `_up` metric and
/// the metric for its free space.
pub(super) fn render(sample: &Sample, losses: &[LossRecord]) -> String {
    let (Sample { status, counters }, mut metrics) = (sample, Metrics::default());
    let help = "1 if all parts run, and the member, if there is one, needs no restart.";
    metrics.add("healthy", help, &[], u8::from(status.is_healthy));
    let help =
        "1 if all parts run, and the member, if there is one, is in service and not stalled.";
    metrics.add("ready", help, &[], u8::from(status.is_ready));
    metrics.add("driver_up", "1 if the driver runs.", &[], u8::from(status.driver.is_running));
    if status.driver.is_running {
        add_driver(&mut metrics, status, counters, losses);
        add_streams(&mut metrics, counters);
        add_application_counters(&mut metrics, counters);
        metrics.add_section(table::encryption::COUNTERS, &[], counters, &[]);
        metrics.add_section(table::backup::COUNTERS, &[], counters, &[]);
    }
    if let Some(archive) = &status.archive {
        add_archive(&mut metrics, archive, counters);
    }
    if let Some(member) = &status.member {
        add_member(&mut metrics, member, &status.stalls, counters);
    }
    if let Some(backup) = &status.backup {
        add_backup(&mut metrics, backup);
        // The services of a standby.
        for ids in super::feed::containers(counters, None) {
            let labels: Labels<'_> = &[("cluster_id", &ids[0]), ("service_id", &ids[1])];
            let key = ids.map(i32::to_le_bytes).concat();
            metrics.add_section(table::service::COUNTERS, labels, counters, &key);
        }
    }
    add_sizes(&mut metrics, status);
    metrics.families.into_values().collect()
}

fn add_sizes(metrics: &mut Metrics, status: &Status) {
    // A standby has neither id.
    let member = status.member.as_ref();
    let ids = [member.map(|it| it.cluster_id), member.and_then(|it| it.member_id)];
    let ids = ids.map(|id| id.map(|it| it.to_string()).unwrap_or_default());
    let labels: Labels<'_> = &[("cluster_id", &ids[0]), ("member_id", &ids[1])];
    for table in &status.tables {
        let labels =
            &[labels, &[("service_id", &table.service_id), ("table", &table.name)]].concat();
        let help = "Rows of a table or a set of timers.";
        metrics.add("service_table_rows", help, labels, table.row_count);
        let help = "Numbers and texts in the rows of a table. In memory they take more.";
        metrics.add("service_table_bytes", help, labels, table.bytes);
    }
    if let Some(memory) = &status.memory {
        let help = "The limit on memory that leaves the least room: of host, cgroup or `ulimit`.";
        metrics.add("memory_limit_bytes", help, labels, memory.limit_bytes);
        let help = "What counts against that limit, without cached files.";
        metrics.add("memory_used_bytes", help, labels, memory.used_bytes);
    }
}

fn add_backup(metrics: &mut Metrics, backup: &BackupStatus) {
    metrics.add("backup_up", "1 if the backup runs.", &[], u8::from(backup.is_running));
    if let Some(is_complete) = backup.is_complete {
        let help = "1 if the copy has been complete since the backup started.";
        metrics.add("backup_complete", help, &[], u8::from(is_complete));
    }
    if let Some(age_ms) = backup.age_ms {
        let help = "Time since the copy last had all of the log, or else since the backup started.";
        metrics.add("backup_age_seconds", help, &[], age_ms as f64 / 1e3);
    }
    if let Some(lag) = backup.lag_bytes {
        metrics.add("backup_lag_bytes", "Log that the source has, and the copy lacks.", &[], lag);
    }
    if let Some(upload) = &backup.upload {
        let help =
            "Time since the store last had all of the log, or else since the backup started.";
        metrics.add("backup_upload_age_seconds", help, &[], upload.age_ms as f64 / 1e3);
        let help = "Bytes that the backup has put into the store since its start.";
        metrics.add("backup_upload_bytes_total", help, &[], upload.sent_bytes);
        let help = "Failures of uploads and of the retention.";
        metrics.add("backup_upload_errors_total", help, &[], upload.error_count);
        let help = "1 if the store has the whole log, or had it a short time ago.";
        metrics.add("backup_upload_ready", help, &[], u8::from(upload.why_not_ready().is_none()));
    }
}

fn add_driver(metrics: &mut Metrics, status: &Status, counters: &Counters, losses: &[LossRecord]) {
    let driver = &status.driver;
    metrics.add_rows(tables::DRIVER, &[], |counter| counters.system(counter));
    for (agent, rows) in tables::DRIVER_AGENTS {
        metrics.add_rows(&rows, &[("agent", &agent)], |counter| counters.system(counter));
    }
    metrics.add("driver_clients", "Clients of the driver.", &[], driver.client_count);
    let lost = losses.iter().map(|loss| loss.bytes_lost).fold(0, i64::saturating_add);
    let help = "Bytes that were missing in received streams, including those received later.";
    metrics.add("driver_lost_bytes_total", help, &[], lost);
    if let Some(start_ms) = driver.start_time_ms {
        let help = "Start of the driver, in seconds since 1970.";
        metrics.add("driver_start_time_seconds", help, &[], start_ms as f64 / 1e3);
    }
    if let Some(bytes) = driver.free_bytes {
        metrics.add("driver_free_bytes", "Free space for the driver's files.", &[], bytes);
    }
}

fn add_streams(metrics: &mut Metrics, counters: &Counters) {
    // For each stream id and kind: the number of streams and subscribers, and the longest backlog.
    let mut groups: BTreeMap<(Option<i32>, &str), (usize, usize, i64)> = BTreeMap::new();
    let (mut id_count, mut last_id) = (0, None);
    for stream in streams_of(counters) {
        // The streams are ordered by their id.
        id_count += usize::from(last_id.replace(stream.stream_id) != Some(stream.stream_id));
        let id = (id_count <= STREAM_ID_COUNT_MAX).then_some(stream.stream_id);
        let (count, subscribers, backlog) = groups.entry((id, stream.kind.name())).or_default();
        *count += 1;
        *subscribers += stream.subscribers.len();
        *backlog = stream.backlog_bytes.max(*backlog);
    }
    for ((id, kind), (count, subscribers, backlog)) in groups {
        let id = id.map_or_else(|| "other".to_string(), |id| id.to_string());
        let labels: Labels<'_> = &[("stream_id", &id), ("kind", &kind)];
        metrics.add("stream_sessions", "Publications or images.", labels, count);
        metrics.add(
            "stream_subscribers",
            "Subscribers, summed over sessions.",
            labels,
            subscribers,
        );
        let help = "How far the slowest sender or subscriber is behind.";
        metrics.add("stream_backlog_bytes", help, labels, backlog);
    }
}

fn add_application_counters(metrics: &mut Metrics, counters: &Counters) {
    let mut records = counters.0.iter().filter(|record| {
        record.type_id.0 >= APPLICATION_TYPE_MIN && !CORACLE_TYPES.contains(&record.type_id)
    });
    // Prometheus refuses two series with the same labels, so the label `index` distinguishes
    // counters with the same type and label.
    let mut next_indexes = BTreeMap::new();
    for record in records.by_ref().take(APPLICATION_COUNTER_COUNT_MAX) {
        let index = next_indexes.entry((record.type_id, &record.label)).or_insert(0);
        let labels: Labels<'_> =
            &[("type_id", &record.type_id.0), ("label", &record.label), ("index", index)];
        metrics.add("application_value", "Counter of an application.", labels, record.value);
        *index += 1;
    }
    let help = "Counters of applications that are not exported, because there are too many.";
    metrics.add("application_omitted_values", help, &[], records.count());
}

fn add_archive(metrics: &mut Metrics, archive: &ArchiveStatus, counters: &Counters) {
    metrics.add("archive_up", "1 if the archive runs.", &[], u8::from(archive.is_running));
    if let Some(bytes) = archive.free_bytes {
        metrics.add("archive_free_bytes", "Free space for recordings.", &[], bytes);
    }
    let Some(archive_id) = archive.archive_id.filter(|_| archive.is_running) else { return };
    let key = archive_id.to_le_bytes();
    metrics.add_section(table::archive::COUNTERS, &[], counters, &key);
    let help = "Recordings in which the archive has found corrupt frames.";
    metrics.add("archive_corrupt_recordings", help, &[], archive.corrupt_recording_count);
}

fn add_member(metrics: &mut Metrics, member: &MemberStatus, stalls: &[Stall], counters: &Counters) {
    // For Prometheus, an empty label is the same as none.
    let member_id = member.member_id.map(|id| id.to_string()).unwrap_or_default();
    let labels: Labels<'_> = &[("cluster_id", &member.cluster_id), ("member_id", &member_id)];
    metrics.add(
        "member_up",
        "1 if the consensus module runs.",
        labels,
        u8::from(member.is_running),
    );
    let Some(consensus) = &member.consensus else { return };
    let key = member.cluster_id.to_le_bytes();
    metrics.add_section(table::member::COUNTERS, labels, counters, &key);
    for (_, rows) in cluster::FEATURE_COUNTERS {
        metrics.add_section(rows, labels, counters, &key);
    }
    add_consensus(metrics, consensus, labels);
    if let Some(progress) = &consensus.progress {
        add_progress(metrics, progress, stalls, labels);
    }
    for service in &consensus.services {
        let labels = &[labels, &[("service_id", &service.service_id)]].concat();
        let key = [member.cluster_id, service.service_id].map(i32::to_le_bytes).concat();
        metrics.add_section(table::service::COUNTERS, labels, counters, &key);
        if let Some(lag) = service.lag_bytes {
            let help = "Committed log that the service has not executed yet.";
            metrics.add("service_lag_bytes", help, labels, lag);
        }
        if let Some(wait_ms) = service.wait_ms {
            let help = "Time for which the service has not advanced although it has work.";
            metrics.add("service_wait_seconds", help, labels, wait_ms as f64 / 1e3);
        }
    }
}

fn add_progress(metrics: &mut Metrics, progress: &Progress, stalls: &[Stall], labels: Labels<'_>) {
    let own = stalls.iter().find(|stall| stall.is_own);
    metrics.add("member_stalled", "1 if this member is stalled.", labels, u8::from(own.is_some()));
    if let Some(Stall { cause, duration_ms: Some(duration_ms), .. }) = own {
        let labels = &[labels, &[("cause", cause)]].concat();
        let help = "Time for which this member has been stalled; absent while it is not.";
        metrics.add("member_stall_seconds", help, labels, *duration_ms as f64 / 1e3);
    }
    let help = "Time for which the commit position has stood still while messages wait.";
    metrics.add("member_commit_wait_seconds", help, labels, progress.commit_wait_ms as f64 / 1e3);
    let help = "Times that this member gave up its leadership because it was stalled.";
    metrics.add("member_give_ways_total", help, labels, progress.give_way_count);
    let help = "Present members, including one that joins or leaves.";
    metrics.add("cluster_members", help, labels, progress.members.len());
    if let Some(count) = progress.sound_member_count {
        let help = "Members that lead or follow and are not stalled, as far as this member knows.";
        metrics.add("cluster_sound_members", help, labels, count);
    }
}

fn add_consensus(metrics: &mut Metrics, consensus: &ConsensusStatus, labels: Labels<'_>) {
    let has_leader = consensus.phase == super::Phase::InService;
    let values = [
        ("member_is_leader", "1 if this member leads.", Some(consensus.is_leader.into())),
        ("member_has_leader", "1 if this member leads or follows.", Some(has_leader.into())),
        ("member_leader_id", "Id of the leader.", consensus.leader_member_id.map(i64::from)),
        ("member_sessions", "Open client sessions.", consensus.session_count.try_into().ok()),
        ("member_recorded_position_bytes", "End of the recorded log.", consensus.recorded_position),
        (
            "member_snapshot_position_bytes",
            "Log position of the newest snapshot; 0 if none is known.",
            consensus.snapshot_position.or(Some(0)),
        ),
        (
            "member_snapshot_failed",
            "1 if no quorum has recorded the last snapshot of this leader.",
            Some(consensus.failed_snapshot_position.is_some().into()),
        ),
    ];
    for (name, help, value) in values {
        value.into_iter().for_each(|value| metrics.add(name, help, labels, value));
    }
    let silence = "Time since the leader has received a message of the follower.";
    for follower in &consensus.followers {
        let labels = &[labels, &[("follower_id", &follower.member_id)]].concat();
        let help = "How far the follower's reported position is behind the leader's recorded log.";
        metrics.add("follower_lag_bytes", help, labels, follower.lag_bytes);
        metrics.add("follower_silence_seconds", silence, labels, follower.silence_ms as f64 / 1e3);
    }
    // Without a series, no alert would name a member that has been down all the time.
    let members = consensus.progress.iter().flat_map(|it| &it.members);
    for peer in members.filter(|it| consensus.is_leader && it.condition == Condition::Unheard) {
        if consensus.followers.iter().all(|it| it.member_id != peer.member_id) {
            let labels = &[labels, &[("follower_id", &peer.member_id)]].concat();
            metrics.add("follower_silence_seconds", silence, labels, "+Inf");
        }
    }
}

/// Collects series by name, because the format requires those of one name to be adjacent.
#[derive(Default)]
struct Metrics {
    families: BTreeMap<&'static str, String>,
}

impl Metrics {
    /// Adds a series of the metric `coracle_{name}`. That is a counter if its name ends in
    /// `_total`, and otherwise a gauge.
    fn add(&mut self, name: &'static str, help: &str, labels: Labels<'_>, value: impl Display) {
        let family = self.families.entry(name).or_insert_with(|| {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            format!("# HELP coracle_{name} {help}\n# TYPE coracle_{name} {kind}\n")
        });
        // Writing to a string cannot fail.
        let _ = writeln!(family, "coracle_{name}{} {value}", LabelSet(labels));
    }

    /// Adds the metrics of a section of the table of counters, for the counters with this key.
    fn add_section(
        &mut self,
        rows: &[&CounterRow],
        labels: Labels<'_>,
        from: &Counters,
        key: &[u8],
    ) {
        for row in rows.iter().filter(|row| !row.metric.is_empty()) {
            self.add_rows(&[(row.type_id, row.metric, row.meaning)], labels, |it| {
                from.value(it, key)
            });
        }
    }

    /// Adds a series for each row whose counter exists. Converts nanoseconds to seconds.
    fn add_rows<C: Copy>(
        &mut self,
        rows: &[Row<C>],
        labels: Labels<'_>,
        read: impl Fn(C) -> Option<i64>,
    ) {
        for &(counter, name, help) in rows {
            match read(counter) {
                Some(ns) if name.contains("_seconds") => {
                    self.add(name, help, labels, ns as f64 / 1e9)
                }
                Some(value) => self.add(name, help, labels, value),
                None => {}
            }
        }
    }
}

/// Displays labels as `{name="value",...}`, with the escapes that the format requires.
struct LabelSet<'a>(Labels<'a>);

impl Display for LabelSet<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (name, value)) in self.0.iter().enumerate() {
            let value = value.to_string().replace('\\', r"\\").replace('"', r#"\""#);
            let separator = if index == 0 { '{' } else { ',' };
            write!(f, "{separator}{name}=\"{}\"", value.replace('\n', r"\n"))?;
        }
        if self.0.is_empty() { Ok(()) } else { f.write_char('}') }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use memory::counters::CounterRecord;
    use wire::counters::{CounterId, CounterTypeId};

    use super::super::counters::test_record;
    use super::super::status::{Follower, ServiceStatus};
    use super::super::streams::tests::record;
    use super::*;

    fn metrics_of(records: Vec<CounterRecord>) -> String {
        let mut status = Status::default();
        status.driver.is_running = true;
        render(&Sample { status, counters: Counters(records) }, &[])
    }

    /// All metrics that `render` can write.
    fn all_metrics() -> String {
        let consensus = ConsensusStatus {
            leader_member_id: Some(0),
            recorded_position: Some(0),
            services: vec![ServiceStatus {
                lag_bytes: Some(0),
                wait_ms: Some(0),
                ..Default::default()
            }],
            progress: Some(Progress { sound_member_count: Some(0), ..Progress::default() }),
            followers: vec![Follower::default()],
            ..ConsensusStatus::default()
        };
        let (archive_id, free_bytes) = (Some(0), Some(0));
        let mut status = Status {
            archive: Some(ArchiveStatus {
                is_running: true,
                archive_id,
                free_bytes,
                ..Default::default()
            }),
            member: Some(MemberStatus { consensus: Some(consensus), ..MemberStatus::default() }),
            backup: Some(BackupStatus {
                is_complete: Some(true),
                age_ms: Some(0),
                lag_bytes: Some(0),
                upload: Some(Default::default()),
                ..BackupStatus::default()
            }),
            stalls: vec![Stall { is_own: true, duration_ms: Some(0), ..Stall::default() }],
            tables: vec![Default::default()],
            memory: Some(Default::default()),
            ..Status::default()
        };
        (status.driver.is_running, status.driver.free_bytes) = (true, free_bytes);
        status.driver.start_time_ms = Some(0);
        let system =
            (0..100).map(|id| CounterRecord { id: CounterId(id), ..test_record(0, &[], "", 0) });
        let records = system.chain((1..=1000).map(|type_id| test_record(type_id, &[], "", 0)));
        render(&Sample { status, counters: Counters(records.collect()) }, &[])
    }

    fn names_in(text: &str) -> BTreeSet<String> {
        let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
        words.filter(|word| word.starts_with("coracle_")).map(str::to_string).collect()
    }

    fn read_document(name: &str) -> String {
        let path = format!("{}/../../docs/{name}", env!("CARGO_MANIFEST_DIR"));
        std::fs::read_to_string(path).unwrap()
    }

    #[cfg(feature = "gateway")]
    #[test]
    fn the_dashboard_and_the_alert_rules_use_only_metrics_that_exist() {
        let dashboard = read_document("monitoring/grafana-dashboard.json");
        serde_json::from_str::<serde_json::Value>(&dashboard).unwrap();
        for text in [dashboard, read_document("monitoring/alerts.yml")] {
            let (used, mut existing) = (names_in(&text), names_in(&all_metrics()));
            existing.extend(crate::gateway::metrics::reference().map(|it| it.0));
            assert!(used.len() > 10);
            assert_eq!(used.difference(&existing).collect::<Vec<_>>(), [""; 0]);
        }
    }

    #[cfg(feature = "gateway")]
    #[test]
    fn the_reference_has_every_counter_and_metric() {
        use crate::reference::{assert_counters_and_metrics, code};

        let text = all_metrics();
        let rows = text.split("# HELP ").skip(1).map(|family| {
            let lines: Vec<_> = family.lines().collect();
            let (name, help) = lines[0].split_once(' ').unwrap();
            let labels = lines[2].split(['{', ',']).filter_map(|it| Some(it.split_once('=')?.0));
            let labels = labels.filter(|it| !["cluster_id", "member_id"].contains(it));
            [code([name]), code(labels), help.to_string()]
        });
        let of_gateway = crate::gateway::metrics::reference();
        let of_gateway =
            of_gateway.map(|(name, label, help)| [code([&*name]), code([label]), help.into()]);
        let mut rows: Vec<_> = rows.chain(of_gateway).collect();
        rows.sort_by_key(|row| row[0].trim_matches('`').to_string());
        assert_counters_and_metrics(rows);
    }

    #[test]
    fn the_manual_lists_every_alert() {
        let manual = read_document("operating/alerts.md");
        let rules = read_document("monitoring/alerts.yml");
        for (_, alert) in rules.lines().filter_map(|line| line.split_once("- alert: ")) {
            assert!(manual.contains(&format!("| `{alert}` |")), "{alert}");
        }
    }

    #[test]
    fn labels_of_applications_are_escaped_and_unique() {
        let text = metrics_of(vec![test_record(1000, &[], "a\"} 1\n\\", 7); 2]);
        for index in 0..2 {
            let labels = format!(r#"type_id="1000",label="a\"}} 1\n\\",index="{index}""#);
            assert!(
                text.contains(&format!("\ncoracle_application_value{{{labels}}} 7\n")),
                "{text}"
            );
        }
    }

    #[test]
    fn the_number_of_series_is_limited() {
        let streams = (0..1000).map(|id| record(CounterTypeId::PUBLISHER_POSITION, id, 0));
        let applications = (0..1000).map(|id| test_record(2000 + id, &[], "", 0));
        let text = metrics_of(streams.chain(applications).collect());
        assert_eq!(text.matches("\ncoracle_stream_sessions{").count(), 101);
        assert!(text.contains("coracle_stream_sessions{stream_id=\"other\",kind=\"ipc\"} 900\n"));
        assert_eq!(text.matches("\ncoracle_application_value{").count(), 200);
        assert!(text.contains("\ncoracle_application_omitted_values 800\n"));
    }

    #[test]
    fn nanoseconds_are_exported_as_seconds() {
        let mut metrics = Metrics::default();
        let counters = Counters(vec![test_record(216, &[], "", 1_500_000)]);
        metrics.add_section(table::member::COUNTERS, &[], &counters, &[]);
        let text: String = metrics.families.into_values().collect();
        assert!(text.ends_with(" gauge\ncoracle_member_max_cycle_seconds 0.0015\n"), "{text}");
    }
}
