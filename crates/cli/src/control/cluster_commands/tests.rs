use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use archive::catalog::{Catalog, Recording};
use clap::Parser as _;
use cluster::mark_file::{HeaderContext, MarkFile, header};
use cluster::recording_log::{FILE_NAME, RecordingLog};
use consensus::{LeadershipTermId, RecordingId, SnapshotEntry};
use runtime::files::Files;
use serde_json::{Value, json};
use wire::position::Position;

use super::*;
use crate::terminal::output::NegativeResult;

#[derive(clap::Parser)]
struct CommandLine {
    #[command(flatten)]
    arguments: Arguments,
}

/// The directory of a node that has ended. The recording of its log has id 0. There are snapshots
/// of the module and of one service at positions 64 and 128.
struct Fixture(PathBuf);

impl Fixture {
    /// `name` distinguishes the directories of the tests. `log_start` is the position from which
    /// the log still exists.
    fn new(name: &str, log_start: i64) -> Self {
        let name = format!("coracle-cluster-{name}-{}", std::process::id());
        let base = std::env::temp_dir().join(name);
        let (cluster, archive) = (base.join("cluster"), base.join("archive"));
        fs::create_dir_all(&cluster).unwrap();
        fs::create_dir_all(&archive).unwrap();
        let files: Arc<dyn Files> = Arc::new(OsFiles);
        let mut catalog = Catalog::open(&files, &archive, 4096, None).unwrap();
        let recording = Recording {
            start_position: log_start,
            stop_position: 192,
            segment_file_length: 65_536,
            term_buffer_length: 65_536,
            mtu_length: 1_408,
            ..Recording::default()
        };
        catalog.add(recording).unwrap();
        let mut log = RecordingLog::open(&files, &cluster, false).unwrap().0;
        let term = LeadershipTermId(0);
        log.append_term(RecordingId(0), term, Position(0), term, 7).unwrap();
        // Recordings 1 (module) and 2 (service) are the snapshot at position 64. Recordings 3 and 4
        // are the snapshot at position 128.
        for position in [64, 128] {
            let part = |service_id| SnapshotEntry {
                recording_id: RecordingId(position / 32 + i64::from(service_id)),
                term,
                position: Position(position),
                timestamp: 9,
                service_id,
            };
            log.append_snapshot(Position(0), &[part(-1), part(0)]).unwrap();
        }
        log.settle().unwrap();
        let config = cluster::config::Config::default();
        let context = HeaderContext {
            aeron_directory: "/no/driver",
            archive_stream_id: 10,
            authenticator: "",
            services_directory: "",
            process_id: 4_711,
        };
        let now = os::clock::now();
        let header = header(&config, context, now);
        // -1: no earlier mark file has a candidate term.
        MarkFile::create(&OsFiles, &cluster, &header, -1, now).unwrap().terminate();
        Self(base)
    }

    /// Runs `coracle cluster --json` with `command`, the node's directory and the argument `last`.
    /// Returns the printed object and the exit code.
    fn json(&self, command: &str, last: Option<&str>) -> Result<(Value, u8), Failure> {
        let words = ["cluster", "--json", command, self.0.to_str().unwrap()];
        let arguments = CommandLine::parse_from(words.into_iter().chain(last)).arguments;
        let mut output = Vec::new();
        let mut report = Report::new(&mut output, arguments.json);
        let code = match arguments.command.run(&mut report, os::clock::now()) {
            Ok(()) => 0,
            Err(failure) if failure.is::<NegativeResult>() => 1,
            Err(failure) => return Err(failure),
        };
        Ok((serde_json::from_slice(&output).unwrap(), code))
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn plan(snapshot: &Value) -> Value {
    json!({
        "can_start": true,
        "snapshot": snapshot,
        "log": {
            "recording_id": 0,
            "start_position": 0,
            "last_leadership_term_id": 0,
            "end_position": 192,
        },
    })
}

#[test]
fn the_newest_snapshot_can_be_invalidated_until_none_is_left() {
    let fixture = Fixture::new("invalidate", 0);
    let snapshot = |position: i64, module: i64| {
        json!({
            "leadership_term_id": 0,
            "log_position": position,
            "module_recording_id": module,
            "service_recording_ids": [module + 1],
        })
    };
    let recovery_plan = || fixture.json("recovery-plan", None).unwrap();
    assert_eq!(recovery_plan(), (plan(&snapshot(128, 3)), 0));
    let invalidate = || fixture.json("invalidate-latest-snapshot", None).unwrap();
    assert_eq!(invalidate(), (json!({"log_position": 128, "recording_ids": [4, 3]}), 0));
    assert_eq!(recovery_plan(), (plan(&snapshot(64, 1)), 0));
    assert_eq!(invalidate(), (json!({"log_position": 64, "recording_ids": [2, 1]}), 0));
    assert_eq!(recovery_plan(), (plan(&Value::Null), 0));
    assert_eq!(invalidate(), (json!({"log_position": null, "recording_ids": []}), 1));
}

#[test]
fn a_snapshot_that_the_member_needs_to_start_cannot_be_invalidated() {
    // Without the snapshot at 128, the member would have to start from the one at 64. But the log
    // before 96 is deleted.
    let fixture = Fixture::new("needed", 96);
    let error = fixture.json("invalidate-latest-snapshot", None).unwrap_err().to_string();
    assert!(error.starts_with("nothing was changed: the log begins at 96"), "{error}");
    assert_eq!(fixture.json("recovery-plan", None).unwrap().0["can_start"], true);
    // There is no snapshot of a second service.
    let (plan, code) = fixture.json("recovery-plan", Some("2")).unwrap();
    assert_eq!((&plan["can_start"], &plan["snapshot"], code), (&json!(false), &Value::Null, 1));
}

#[test]
fn entries_of_recording_log_are_listed_and_replaced_by_a_snapshot() {
    let fixture = Fixture::new("entries", 0);
    let entry = |name: &str, recording: i64, position: Option<i64>, service: i32, time: i64| {
        json!({
            "type": name,
            "is_valid": true,
            "recording_id": recording,
            "leadership_term_id": 0,
            "term_base_log_position": 0,
            "log_position": position,
            "timestamp": time,
            "service_id": service,
            "archive_endpoint": null,
        })
    };
    let snapshot =
        |recording, position, service| entry("snapshot", recording, Some(position), service, 9);
    let entries = || fixture.json("recording-log", None).unwrap().0["entries"].take();
    let expected = [
        entry("term", 0, None, -1, 7),
        snapshot(2, 64, 0),
        snapshot(1, 64, -1),
        snapshot(4, 128, 0),
        snapshot(3, 128, -1),
    ];
    assert_eq!(entries(), json!(expected));
    let unchanged = (json!({"is_changed": false}), 1);
    assert_eq!(fixture.json("sort-recording-log", None).unwrap(), unchanged);
    let before = fs::read(fixture.0.join("cluster").join(FILE_NAME)).unwrap();
    let changed = (json!({"is_changed": true}), 0);
    assert_eq!(fixture.json("seed-recording-log-from-snapshot", None).unwrap(), changed);
    // The log now begins with the newest snapshot, whose position is set to 0.
    assert_eq!(entries(), json!([snapshot(4, 0, 0), snapshot(3, 0, -1)]));
    assert_eq!(fs::read(fixture.0.join("cluster/recording.log.bak")).unwrap(), before);
}

#[test]
fn seeding_again_keeps_the_backup_and_the_seed_snapshot_cannot_be_invalidated() {
    let fixture = Fixture::new("seed", 0);
    let cluster = fixture.0.join("cluster");
    let before = fs::read(cluster.join(FILE_NAME)).unwrap();
    let seed = || fixture.json("seed-recording-log-from-snapshot", None).unwrap();
    assert_eq!(seed(), (json!({"is_changed": true}), 0));
    assert_eq!(seed(), (json!({"is_changed": false}), 1));
    assert_eq!(fs::read(cluster.join("recording.log.bak")).unwrap(), before);
    let error = fixture.json("invalidate-latest-snapshot", None).unwrap_err().to_string();
    assert_eq!(error, "nothing was changed: the log begins with this snapshot");
}

#[test]
fn commands_describe_a_stopped_member_from_its_files() {
    let fixture = Fixture::new("leader", 0);
    let expected = json!({"is_leader": false, "role": null});
    assert_eq!(fixture.json("is-leader", None).unwrap(), (expected, 1));
    assert_eq!(fixture.json("pid", None).unwrap(), (json!({"process_id": 4_711}), 0));
    assert_eq!(fixture.json("errors", None).unwrap(), (json!({"errors": []}), 0));
    assert_eq!(fixture.json("describe", None).unwrap().0["is_running"], false);
    // Only a running member can answer this.
    assert!(fixture.json("list-members", None).is_err());
}

#[test]
fn files_of_a_running_member_are_not_changed() {
    let fixture = Fixture::new("lock", 0);
    let lock = OsFiles.lock(&fixture.0.join("cluster").join(LOCK_FILE_NAME)).unwrap();
    assert!(lock.is_some());
    for command in ["sort-recording-log", "invalidate-latest-snapshot"] {
        let error = fixture.json(command, None).unwrap_err().to_string();
        assert!(error.ends_with("is running: stop it first"), "{error}");
    }
}
