//! Scenarios of a cluster of one node. It recovers its state from snapshot and log, answers
//! backups, and releases everything if it cannot start.

use std::path::Path;

use cluster::authentication::AcceptAll;
use cluster::counters::Gauge;
use consensus::Toggle;
use node::{EchoService, LaunchError, Members, NodeAgents, Settings};
use runtime::files::read_exact_at;
use runtime::random::Rng;
use runtime::{Halt, Now, Ports};
use wire::archive::mark::{ACTIVITY_TIMESTAMP_OFFSET, MARK_FILE_NAME};
use wire::cluster::CLIENT_PROTOCOL_VERSION;
use wire::cluster::backup::{BackupQuery, BackupReply, HeartbeatRequest, HeartbeatResponse};
use wire::counters::CounterTypeId;
use wire::message::Message;
use wire::position::StreamId;

use super::script::Script;

fn await_echoes(script: &mut Script, count: u64) {
    script.until(&format!("{count} echoes"), |it| it.echoes(0) == Some(count));
}

#[test]
fn a_node_that_was_shut_down_starts_from_its_snapshot() {
    let mut script = Script::new(1, 1, "");
    (0..3).for_each(|_| script.echo(b"hello"));
    assert_eq!(script.echoes(0), Some(3));
    script.snapshot();
    script.echo(b"after the snapshot");
    script.expect_exit(0);
    script.request(Toggle::Shutdown);
    assert_eq!(script.await_exit(0), Halt::Terminated);
    script.start(0);
    await_echoes(&mut script, 4);
    script.echo(b"again");
    assert_eq!(script.echoes(0), Some(5));
    script.finish();
}

#[test]
fn a_node_that_was_killed_starts_from_its_log() {
    let mut script = Script::new(2, 1, "");
    (0..3).for_each(|_| script.echo(b"hello"));
    script.restart(0);
    await_echoes(&mut script, 3);
    script.echo(b"again");
    assert_eq!(script.echoes(0), Some(4));
    script.finish();
}

/// Random settings, and whether the archive syncs with them. An operator may change all of them
/// between two starts of a node.
fn random_settings(rng: &mut Rng) -> (String, bool) {
    let is_safe = rng.chance(0.5);
    let mut pick = |values: &[&'static str]| values[rng.below(values.len() as u64) as usize];
    let mut options = vec![
        ("aeron.archive.segment.file.length", pick(&["1m", "2m", "4m"])),
        ("aeron.archive.replay.checksum", pick(&["CRC-32", "CRC-32C"])),
        ("aeron.archive.record.checksum", pick(&["CRC-32", "CRC-32C"])),
        ("aeron.archive.catalog.file.sync.level", "2"),
        ("aeron.archive.file.sync.level", pick(&["0", "1", "2"])),
        ("coracle.archive.wal", pick(&["true", "false"])),
        ("coracle.cluster.wal", pick(&["true", "false"])),
    ];
    options.retain(|_| rng.chance(0.3));
    let level = options.iter().find(|it| it.0 == "aeron.archive.file.sync.level").map(|it| it.1);
    // The catalog must be synced if it has a write-ahead log (`wal`), and at least at the sync
    // level of the recordings.
    if level.is_some() || options.iter().any(|(name, _)| name.starts_with("coracle.archive")) {
        options.push(("aeron.archive.catalog.file.sync.level", "2"));
    }
    let term_length = (64 << 10) << rng.below(5);
    let mut settings = format!("term-lengths {term_length} {term_length}");
    // The files of Aeron's defaults.
    settings += if is_safe { "" } else { "\nsync none\nchecksums no" };
    settings.extend(options.iter().map(|(name, value)| format!("\noption {name} {value}")));
    (settings, level.map_or(is_safe, |level| level != "0"))
}

/// The node must not consider data corrupt only because it was written with other settings. No
/// other member has a copy of the log, so messages would be lost.
#[test]
fn a_cluster_of_one_keeps_all_messages_if_its_settings_change_at_each_start() {
    for seed in 0..12 {
        let (mut script, mut rng) = (Script::new(seed, 1, ""), Rng::new(seed, "options"));
        for _ in 0..8 {
            let (settings, is_durable) = random_settings(&mut rng);
            script.change_settings(0, &settings);
            script.start(0);
            let what = format!("all messages of seed {seed} with {settings}");
            script.until(&what, |it| it.echoes(0) == Some(it.answered) && it.is_in_service(0));
            for _ in 0..rng.below(4) {
                let mut message = vec![0; rng.below(6_000) as usize];
                // All bytes but perhaps the last one are 0, as where a segment has no data yet.
                message.push(rng.below(2) as u8);
                script.echo(&message);
            }
            if rng.chance(0.3) {
                script.snapshot();
            }
            match rng.below(3) {
                0 => script.stop(0),
                1 if is_durable => script.cut_power(0),
                _ => script.kill(0),
            }
        }
    }
}

/// Launches a node in `/other`, with so many services, for settings that configure one.
fn launch_other(
    properties: &[(&str, &str)],
    services: usize,
    (ports, now): &(Ports, Now),
) -> Result<NodeAgents, LaunchError> {
    let members = Members::Hosts { hosts: vec!["10.0.0.1".to_string()], base_port: 20_000 };
    let mut settings = Settings::new("/other", 0, members);
    settings.term_length = Some(64 << 10);
    settings.properties =
        properties.iter().map(|&(name, text)| (name.into(), text.into())).collect();
    settings.properties.push(("coracle.encryption.mode".into(), "off".into()));
    let services = (0..services).map(|_| Box::new(EchoService::default()) as _).collect();
    node::launch(settings.config().unwrap(), services, Box::new(AcceptAll), ports, *now)
}

/// A new process on the node's host, and the time there.
fn other_process(script: &mut Script) -> (Ports, Now) {
    let host = script.host(0);
    let world = script.world();
    let process = world.spawn(host, |_| Vec::new());
    (world.ports(process), world.now(host))
}

#[test]
fn a_node_that_cannot_start_in_the_directory_of_another_one_releases_everything() {
    let mut script = Script::serving(3, 1, "");
    let process = other_process(&mut script);
    let refused = launch_other(&[("aeron.cluster.dir", "/cluster")], 1, &process).err().unwrap();
    assert!(matches!(refused, LaunchError::Module(_)), "{refused}");
    let mark = Path::new("/other/archive").join(MARK_FILE_NAME);
    // An archive that closes in order sets the time of its last activity to -1.
    let mut activity = [0; 8];
    let at = ACTIVITY_TIMESTAMP_OFFSET as u64;
    read_exact_at(&*process.0.files.open(&mark).unwrap(), &mut activity, at).unwrap();
    assert_eq!(i64::from_le_bytes(activity), -1, "the archive was not closed in order");
    assert!(launch_other(&[], 1, &process).is_ok());
    script.echo(b"still there");
}

#[test]
fn the_number_of_services_must_be_as_configured() {
    let process = other_process(&mut Script::new(4, 1, ""));
    let error = launch_other(&[], 0, &process).err().unwrap().to_string();
    assert_eq!(error, "0 services are given, 1 are configured");
}

#[test]
fn a_service_in_a_process_of_its_own_restarts_while_the_node_runs() {
    let mut script = Script::new(7, 1, "service-process yes");
    script.step();
    let mut service = script.start_service(0).unwrap();
    for round in 1..4 {
        script.echo(b"hello");
        assert_eq!(script.echoes(0), Some(round));
        // A killed service ends the consensus module only once its driver client has timed out.
        if round == 1 {
            script.world().kill(service);
        } else {
            script.world().stop(service);
        }
        script.until("the end of the module", |it| !it.is_in_service(0));
        service = script.start_service(0).unwrap();
        await_echoes(&mut script, round);
    }
    assert_eq!(script.start_count(0), 1, "the node has ended");
}

/// Stream of requests of backups.
const BACKUP_STREAM: StreamId = StreamId(108);
/// Channel on which [`ask_as_backup`] receives the reply.
const BACKUP_CHANNEL: &str = "aeron:udp?endpoint=10.0.0.1:7000";

/// Sends a request to the node as a backup does. Returns the reply, which comes on stream
/// `replies_on`. Each request needs another such stream: a new subscription can receive the last
/// message of a stream that was used shortly before.
fn ask_as_backup(
    fixture: &mut Script,
    request: &impl Message<'static>,
    replies_on: StreamId,
) -> Vec<u8> {
    let mut message = vec![0; request.encoded_length()];
    request.encode(&mut message).unwrap();
    let host = fixture.host(0);
    let mut client = fixture.connect_to_driver(host).unwrap().1;
    let handle = client.handle();
    let mut subscribing = handle.add_subscription(BACKUP_CHANNEL, replies_on);
    let member = "aeron:udp?endpoint=10.0.0.1:20003";
    let mut publishing = handle.add_exclusive_publication(member, BACKUP_STREAM);
    let (mut replies, mut requests, mut is_sent, mut reply) = (None, None, false, None);
    fixture.until("the reply", |fixture| {
        let now = fixture.world().now(host);
        let _ = client.do_work(now).unwrap();
        if replies.is_none() {
            replies = subscribing.poll().unwrap();
        }
        if requests.is_none() {
            requests = publishing.poll().unwrap();
        }
        if let (Some(requests), Some(replies)) = (&mut requests, &mut replies) {
            is_sent = is_sent || requests.offer(&message).is_ok();
            replies.poll(1, |fragment| reply = Some(fragment.payload().to_vec()));
        }
        reply.is_some()
    });
    reply.unwrap()
}

#[test]
fn a_backup_learns_the_recordings_of_log_and_snapshot_and_the_commit_position() {
    let mut fixture = Script::serving(5, 1, "");
    let expected: [(StreamId, &[i32]); 2] = [(StreamId(201), &[]), (StreamId(202), &[0, -1])];
    for (replies_on, services) in expected {
        let query = BackupQuery {
            correlation_id: 7,
            response_stream_id: replies_on.0,
            version: CLIENT_PROTOCOL_VERSION,
            log_position: Some(i64::MAX),
            response_channel: BACKUP_CHANNEL.as_bytes(),
            encoded_credentials: b"",
        };
        let bytes = ask_as_backup(&mut fixture, &query, replies_on);
        let Ok(Some(BackupReply::BackupResponse(response))) = BackupReply::decode(&bytes) else {
            panic!("not a response: {bytes:?}");
        };
        assert_eq!((response.correlation_id, response.log_recording_id), (7, 0));
        assert_eq!((response.leader_member_id, response.member_id), (0, Some(0)));
        let found: Vec<i32> = response.snapshots.iter().map(|it| it.service_id).collect();
        assert_eq!(found, services);
        let host = fixture.host(0);
        let observer = fixture.connect_to_driver(host).unwrap().1;
        let counters = observer.counters();
        let id = response.commit_position_counter_id;
        let counter = counters.records().find(|record| record.id.0 == id).unwrap();
        assert_eq!(counter.type_id, Gauge::CommitPosition.type_id());
        if services.is_empty() {
            fixture.snapshot();
        }
    }
    let request = HeartbeatRequest {
        correlation_id: 8,
        response_stream_id: 203,
        response_channel: BACKUP_CHANNEL.as_bytes(),
        encoded_credentials: b"",
    };
    let bytes = ask_as_backup(&mut fixture, &request, StreamId(203));
    let response = HeartbeatResponse { correlation_id: 8 };
    assert_eq!(BackupReply::decode(&bytes), Ok(Some(response.into())));
}

/// Type of the backup's counter for the end of its copy of the log.
const COPIED_POSITION: CounterTypeId = CounterTypeId(209);
/// Type of the backup's counter for the number of copied snapshots.
const COPIED_SNAPSHOTS: CounterTypeId = CounterTypeId(240);

#[test]
fn a_node_starts_from_a_backup_of_another_cluster() {
    let mut script = Script::new(6, 1, "copy backup");
    (0..3).for_each(|_| script.echo(b"hello"));
    script.snapshot();
    script.start_backup();
    script.echo(b"after the snapshot");
    let host = script.backup_host().unwrap();
    script.until("the copy", |it| {
        let committed = it.committed();
        let mut value = |type_id| it.counter_on(host, type_id).map(|counter| counter.get());
        value(COPIED_SNAPSHOTS) == Some(1) && value(COPIED_POSITION) >= Some(committed)
    });
    script.kill(0);
    script.promote_backup(0);
    script.change_settings(0, "option coracle.cluster.replace false");
    script.start(0);
    await_echoes(&mut script, 4);
    script.finish();
}
