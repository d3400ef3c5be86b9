use std::fs;

use archive::catalog::{Catalog, Recording};
use archive::tools::ReadError;
use archive::writer::Writer;
use clap::Parser as _;
use serde_json::{Value, json};
use wire::archive::catalog::{HEADER_LENGTH, RECORDING_ID_OFFSET, RecordingState, STATE_OFFSET};
use wire::frame::{DataHeader, FrameType, flags};
use wire::position::{SessionId, StreamId, TermId};

use super::*;
use crate::terminal::output::NegativeResult;

#[derive(clap::Parser)]
struct CommandLine {
    #[command(flatten)]
    arguments: Arguments,
}

/// The directory of an archive with two stopped recordings. Each has three frames.
struct Fixture(PathBuf);

impl Fixture {
    /// `name` distinguishes the directories of the tests.
    fn new(name: &str) -> Self {
        let name = format!("coracle-recordings-{name}-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        fs::create_dir_all(&directory).unwrap();
        let files: Arc<dyn Files> = Arc::new(OsFiles);
        let mut catalog = Catalog::open(&files, &directory, 4096, None).unwrap();
        let mut background = os::ports(None).unwrap().background();
        for channel in ["aeron:ipc?alias=\"a\"", "aeron:udp?endpoint=a:1\n"] {
            let mut recording = Recording {
                start_timestamp: 1_000,
                stop_timestamp: 2_500,
                stop_position: 192,
                segment_file_length: 65_536,
                term_buffer_length: 65_536,
                mtu_length: 1_408,
                session_id: 5,
                stream_id: 10,
                original_channel: channel.to_string(),
                stripped_channel: "aeron:ipc".to_string(),
                source_identity: "aeron:ipc".to_string(),
                ..Recording::default()
            };
            recording.id = catalog.add(recording.clone()).unwrap();
            let store = store(files.clone(), &directory);
            let mut writer = Writer::open(&store, &recording, 0).unwrap();
            for position in [0, 64, 128] {
                writer.write(&frame(position), 64, &mut *background).unwrap();
            }
        }
        Self(directory)
    }

    /// Runs `coracle recordings` with these words, of which `DIR` stands for the directory.
    fn run(&self, words: &str) -> (String, Result<(), Failure>) {
        let directory = self.0.to_str().unwrap();
        let words = words.split(' ').map(|word| if word == "DIR" { directory } else { word });
        let arguments = CommandLine::parse_from(["recordings"].into_iter().chain(words)).arguments;
        let mut output = Vec::new();
        let mut report = Report::new(&mut output, arguments.json);
        let result = arguments.command.run(&mut report, os::clock::now());
        (String::from_utf8(output).unwrap(), result)
    }

    /// Runs a command with `--json`. Returns the object and the exit code: 1 if the command fails
    /// with [`NegativeResult`], for example because a recording is corrupt.
    fn json(&self, words: &str) -> (Value, u8) {
        let (output, result) = self.run(&format!("--json {words}"));
        let code = match result {
            Ok(()) => 0,
            Err(failure) if failure.is::<NegativeResult>() => 1,
            Err(failure) => panic!("{words}: {failure}"),
        };
        (serde_json::from_str(&output).unwrap(), code)
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A data frame of 64 bytes with the payload `hello`.
fn frame(position: i32) -> Vec<u8> {
    let header = DataHeader {
        frame_length: 37,
        flags: flags::UNFRAGMENTED,
        frame_type: FrameType::DATA,
        term_offset: position,
        session_id: SessionId(5),
        stream_id: StreamId(10),
        term_id: TermId(0),
        ..DataHeader::default()
    };
    let mut frame = header.to_bytes().to_vec();
    frame.extend_from_slice(b"hello");
    frame.resize(64, 0);
    frame
}

#[test]
fn recordings_are_described() {
    let fixture = Fixture::new("describe");
    let expected = json!({
        "directory": fixture.0.to_str(),
        "archive_id": null,
        "process_id": null,
        "start_time": null,
        "last_heartbeat_time": null,
        "catalog_capacity": 4096,
        "next_recording_id": 2,
        "recordings": [{
            "recording_id": 1,
            "state": "valid",
            "start_position": 0,
            "stop_position": 192,
            "start_time": "1970-01-01T00:00:01.000Z",
            "stop_time": "1970-01-01T00:00:02.500Z",
            "stream_id": 10,
            "session_id": 5,
            "original_channel": "aeron:udp?endpoint=a:1\n",
            "stripped_channel": "aeron:ipc",
            "source_identity": "aeron:ipc",
            "initial_term_id": 0,
            "term_buffer_length": 65_536,
            "segment_file_length": 65_536,
            "mtu_length": 1_408,
            "control_session_id": 0,
            "correlation_id": 0,
        }],
    });
    assert_eq!(fixture.json("describe DIR 1"), (expected, 0));
    let (text, _) = fixture.run("describe DIR");
    assert!(text.contains("channel aeron:udp?endpoint=a:1\\n, source aeron:ipc\n"), "{text}");
    assert!(fixture.run("describe DIR 2").1.is_err());
    assert_eq!(fixture.json("count-entries DIR"), (json!({"count": 2}), 0));
    assert_eq!(fixture.json("max-entries DIR"), (json!({"max_entries": 4}), 0));
    assert_eq!(fixture.json("capacity DIR 8192"), (json!({"catalog_capacity": 8192}), 0));
    assert_eq!(fixture.json("capacity DIR"), (json!({"catalog_capacity": 8192}), 0));
}

#[test]
fn frames_are_dumped() {
    let fixture = Fixture::new("dump");
    let expected = json!({"frames": [{
        "recording_id": 0,
        "position": 0,
        "type": "data",
        "frame_length": 37,
        "flags": 0xc0,
        "session_id_or_checksum": 5,
        "reserved_value": 0,
        "payload": "68656c6c6f",
    }]});
    assert_eq!(fixture.json("dump DIR 1 --recording 0"), (expected, 0));
    let (text, result) = fixture.run("dump DIR");
    assert!(result.is_ok() && text.matches("  000000  68 65 6c 6c 6f").count() == 6, "{text}");
}

#[test]
fn a_corrupt_recording_is_found_and_can_be_marked_invalid() {
    let fixture = Fixture::new("verify");
    assert_eq!(fixture.json("verify DIR").1, 0);
    let path = fixture.0.join("1-0.rec");
    let mut bytes = fs::read(&path).unwrap();
    // A wrong stream id in the header of the second frame.
    bytes[64 + 16] = 11;
    fs::write(&path, bytes).unwrap();
    let (result, code) = fixture.json("verify DIR 1");
    let expected = json!({"recordings": [{
        "recording_id": 1,
        "state": "valid",
        "is_ok": false,
        "checked_from": null,
        "checked_to": null,
        "corrupt_at": 64,
        "holes": [{"from": 64, "to": 128}],
        "error": "invalid frame header at 64",
    }]});
    assert_eq!((result, code), (expected, 1));
    let marked = |state, is_changed| {
        (json!({"recording_id": 1, "state": state, "is_changed": is_changed}), 0)
    };
    assert_eq!(fixture.json("mark-invalid DIR 1"), marked("invalid", true));
    assert_eq!(fixture.json("mark-invalid DIR 1"), marked("invalid", false));
    assert_eq!(fixture.json("count-entries DIR"), (json!({"count": 1}), 0));
    assert_eq!(fixture.json("mark-valid DIR 1"), marked("valid", true));
    assert_eq!(fixture.json("count-entries DIR"), (json!({"count": 2}), 0));
}

#[test]
fn the_checksum_command_adds_checksums_to_frames_and_catalog_entries() {
    let fixture = Fixture::new("checksum");
    assert_eq!(fixture.json("verify DIR --checksum CRC-32").1, 1);
    let (result, code) = fixture.json("checksum DIR org.agrona.checksum.Crc32 0");
    let changed = json!([{"recording_id": 0, "changed_frames": 3, "error": null}]);
    assert_eq!((result, code), (json!({"checksum": "CRC-32", "recordings": changed}), 0));
    // `-a` reads all segment files, not only the last one of each recording.
    assert_eq!(fixture.json("verify DIR 0 -a --checksum CRC-32").1, 0);
    assert_eq!(fixture.json("verify DIR 1 -a --checksum CRC-32").1, 1);
}

#[test]
fn files_are_deleted_only_after_a_confirmation() {
    let fixture = Fixture::new("delete");
    fs::write(fixture.0.join("0-131072.rec"), [0; 8]).unwrap();
    let orphans = |is_deleted| {
        let segment = json!({"recording_id": 0, "file": "0-131072.rec", "length": 8});
        json!({"is_deleted": is_deleted, "segments": [segment]})
    };
    assert_eq!(fixture.json("delete-orphaned-segments DIR"), (orphans(false), 1));
    assert_eq!(fixture.json("delete-orphaned-segments DIR 0 --yes"), (orphans(true), 0));
    assert!(!fixture.0.join("0-131072.rec").exists() && fixture.0.join("0-0.rec").exists());
    fixture.json("mark-invalid DIR 0");
    let unused = |is_deleted| {
        let recording = json!({"recording_id": 0, "state": "invalid", "segment_files": 1});
        json!({"is_deleted": is_deleted, "recordings": [recording]})
    };
    assert_eq!(fixture.json("compact DIR"), (unused(false), 1));
    assert_eq!(fixture.json("compact DIR --yes"), (unused(true), 0));
    assert!(!fixture.0.join("0-0.rec").exists() && fixture.0.join("1-0.rec").exists());
    assert_eq!(fixture.json("verify DIR").1, 0);
}

#[test]
fn a_recording_that_changes_during_a_check_is_checked_again() {
    let fixture = Fixture::new("change");
    let entry = entries(&fixture.0, Some(1)).unwrap().next().unwrap().unwrap();
    let mut checked = Vec::new();
    let checks = frames::check_with_retries(&fixture.0, entry, |entry| {
        checked.push(entry.state);
        fixture.json("mark-invalid DIR 1");
        Err(ReadError { corrupt_at: None, cause: "a segment is missing".to_string() })
    });
    let (entry, result) = checks.unwrap();
    assert_eq!(checked, [RecordingState::Valid, RecordingState::Invalid]);
    assert!(entry.state == RecordingState::Invalid && result.is_err());
}

#[test]
fn a_corrupt_catalog_entry_is_neither_deleted_nor_marked_valid() {
    let fixture = Fixture::new("entry");
    let path = fixture.0.join(FILE_NAME);
    // Changes a byte of the first entry, which begins after the header of the file.
    let write = |offset: usize, value: u8| {
        let mut bytes = fs::read(&path).unwrap();
        bytes[HEADER_LENGTH + offset] = value;
        fs::write(&path, bytes).unwrap();
    };
    // There is no state 77.
    write(STATE_OFFSET, 77);
    assert!(fixture.run("compact DIR --yes").1.is_err());
    assert!(fixture.0.join("0-0.rec").exists());
    // State 0 is `Invalid`. The new id is above that of the next entry. The entry cannot become
    // valid, because the ids of valid entries must ascend.
    write(STATE_OFFSET, 0);
    write(RECORDING_ID_OFFSET, 5);
    assert!(fixture.run("mark-valid DIR 5").1.is_err());
    assert_eq!(fixture.json("count-entries DIR"), (json!({"count": 1}), 0));
}

#[test]
fn files_of_a_running_archive_are_not_changed() {
    let fixture = Fixture::new("lock");
    let lock = OsFiles.lock(&fixture.0.join(LOCK_FILE_NAME)).unwrap();
    assert!(lock.is_some());
    for words in ["mark-invalid DIR 0", "checksum DIR CRC-32", "compact DIR --yes"] {
        let error = fixture.run(words).1.unwrap_err().to_string();
        assert!(error.ends_with("is running: stop it first"), "{error}");
    }
    assert_eq!(fixture.json("verify DIR").1, 0);
}

#[test]
fn the_configuration_file_of_a_node_selects_its_archive() {
    let fixture = Fixture::new("configuration");
    let (file, directory) = (fixture.0.join("node.toml"), fixture.0.display());
    let text = format!(
        "directory = '{directory}/node'\nmember_id = 0\nhosts = ['127.0.0.1']\n\
         [properties]\n'aeron.archive.dir' = '{directory}'\n"
    );
    fs::write(&file, text).unwrap();
    assert_eq!(
        fixture.json(&format!("count-entries {}", file.display())),
        (json!({"count": 2}), 0)
    );
}
