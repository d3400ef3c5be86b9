//! Tests of `coracle backup`, and of its commands.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use cluster_service::cluster::GaugeId;
use cluster_service::{Cluster, ClusterSessionId, ClusteredService, SnapshotWriter, Step};
use coracle::{Node, NodeOptions};
use node::echo::{GAUGE, GAUGE_TYPE};
use serde_json::Value;

use super::Machines;

/// The machine of the backup.
const BACKUP: u8 = 9;

/// Echoes each message, and emits 25 events for it: more than two files of the feed.
#[derive(Default)]
struct Emitter {
    gauge: Option<GaugeId>,
    count: i64,
}

impl ClusteredService for Emitter {
    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        self.gauge = Some(cluster.add_gauge(GAUGE_TYPE, GAUGE));
    }

    fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        (0..25).for_each(|_| cluster.emit(&vec![b'x'; 100_000]).unwrap());
        self.count += 1;
        cluster.set_gauge(self.gauge.unwrap(), self.count);
        let _ = cluster.send(session.unwrap(), message);
    }
}

fn damage(path: &Path, offset: u64) {
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(b"damage", offset).unwrap();
}

impl Machines {
    /// Runs a cluster of one with an [`Emitter`] in this process.
    fn start_emitter(&self, number: u8, properties: &[&str]) -> Node {
        let (node, driver) = (self.path("node", number), self.path("driver", number));
        let text = format!(
            "directory = '{}'\naeron_directory = '{}'\nmember_id = 0\n\
             hosts = ['127.0.0.{number}']\nbase_port = {}\nterm_length = '64k'",
            node.display(),
            driver.display(),
            self.base_port
        );
        let mut options = NodeOptions::parse(&text, &node).unwrap();
        properties.iter().for_each(|it| options.add_property(it).unwrap());
        Node::launch(options.config().unwrap().0, vec![Box::<Emitter>::default()]).unwrap()
    }

    /// Lets machine 1 emit events, and take a snapshot.
    fn emit_and_snapshot(&mut self) {
        (0..2).for_each(|_| self.echo(1));
        assert_eq!(self.run("snapshot node1").0, Some(0));
    }

    /// Adds 80 kB to the log of machine 1, and lets it take a snapshot.
    fn fill_segment_and_snapshot(&mut self) {
        (0..2).for_each(|_| self.echo_all(1, &[&[0; 8_000][..]; 5]));
        assert_eq!(self.run("snapshot node1").0, Some(0));
    }

    /// The files with events, oldest first.
    fn feed_files(&self, number: u8) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.path("node", number).join("cluster/feed-0")).unwrap();
        let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.retain(|path| path.extension().is_some_and(|it| it == "events"));
        paths.sort();
        paths
    }

    /// How many events a consumer gets from the first one on.
    #[track_caller]
    fn event_count(&self, number: u8) -> usize {
        let (code, text) =
            self.run(&format!("feed 127.0.0.{number}:{} --after 0", self.base_port + 2));
        assert_eq!(code, Some(0), "{text:.300}");
        text.lines().count()
    }

    #[track_caller]
    fn expect(&self, words: &str, code: i32, part: &str) {
        let (found, text) = self.run(words);
        assert!(found == Some(code) && text.contains(part), "{words}: {found:?}: {text}");
    }

    fn start_backup(&mut self, flags: &str) {
        let members = format!("127.0.0.1:{}", self.base_port + 3);
        self.spawn(BACKUP, &format!("backup --members {members} --host 127.0.0.9 {flags}"));
    }

    /// Runs `coracle backup --once`, and returns the point at which the copy ends.
    #[track_caller]
    fn back_up_once(&mut self) -> Value {
        self.start_backup("--once");
        assert_eq!(self.await_exit(BACKUP), Some(0), "{}", self.output(BACKUP));
        assert!(!self.output(BACKUP).contains("no member sends"), "{}", self.output(BACKUP));
        self.verify().1["end"].clone()
    }

    fn verify(&self) -> (Option<i32>, Value) {
        let (code, text) = self.run("backup verify node9 --json");
        (code, serde_json::from_str(&text).unwrap())
    }

    /// Starts a cluster of one on the directory of a machine. Returns how many messages its service
    /// had executed before the one that this function sends.
    #[track_caller]
    fn restored_echoes(&mut self, number: u8) -> i64 {
        self.start(number, &[number], "");
        self.echo(number);
        // The gauge may follow the answer by a pass. The service has made one after a snapshot.
        assert_eq!(self.run(&format!("snapshot node{number}")).0, Some(0));
        let count = self.echoes(number).unwrap() - 1;
        self.kill(number);
        count
    }
}

#[test]
fn a_restore_stops_at_a_position_or_a_time_and_leaves_the_copy_as_it_is() {
    let mut machines = Machines::new(24_700);
    machines.start(1, &[1], "");
    machines.echo(1);
    assert_eq!(machines.run("snapshot node1").0, Some(0));
    machines.echo(1);
    let (point, count) = (machines.back_up_once(), machines.echoes(1).unwrap());
    // A later term and a later snapshot, which the restore has to drop.
    machines.start(1, &[1], "");
    machines.echo(1);
    assert_eq!(machines.run("snapshot node1").0, Some(0));
    let (end, total) = (machines.back_up_once(), machines.echoes(1).unwrap());
    machines.kill(1);
    let (position, time) = (&point["position"], point["time"].as_str().unwrap());
    let limits = [format!("--position {position}"), format!("--time {time}"), String::new()];
    for ((number, limit), expected) in (2..).zip(limits).zip([count, count, total]) {
        let (code, text) = machines.run(&format!("backup restore node9 node{number} {limit}"));
        assert_eq!(code, Some(0), "{text}");
        assert_eq!(machines.restored_echoes(number), expected, "{limit}");
    }
    assert_eq!(machines.verify().1["end"], end);
    for limit in ["--position 99999999", "--time 2200-01-01T00:00:00Z", "--time 0"] {
        let (code, text) = machines.run(&format!("backup restore node9 node5 {limit}"));
        assert!(code == Some(1) && !machines.path("node", 5).exists(), "{limit}: {text}");
    }
}

#[test]
fn an_interrupted_restore_starts_no_node_and_is_completed_by_the_same_command() {
    let mut machines = Machines::new(24_720);
    machines.start(1, &[1], "");
    machines.echo(1);
    machines.back_up_once();
    let restore = |machines: &Machines| machines.run("backup restore node9 node2");
    assert_eq!(restore(&machines).0, Some(0));
    // What a kill leaves while the files are copied.
    let cluster = machines.path("node", 2).join("cluster");
    std::fs::rename(cluster.join("restored.txt"), cluster.join("restore.incomplete")).unwrap();
    std::fs::write(cluster.join("recording.log"), "").unwrap();
    machines.start(2, &[2], "");
    machines.await_failure(2, "is not complete: repeat `coracle backup restore`");
    assert_eq!(restore(&machines).0, Some(0));
    assert!(restore(&machines).1.contains("already restored"));
    assert_eq!(Some(machines.restored_echoes(2)), machines.echoes(1));
    let (code, text) = restore(&machines);
    assert!(code == Some(1) && text.contains("a restore overwrites nothing"), "{text}");
}

#[test]
fn a_damaged_copy_is_reported_and_neither_restored_nor_promoted_beyond_the_damage() {
    let mut machines = Machines::new(24_740);
    machines.start(1, &[1], "");
    machines.echo(1);
    let intact = machines.back_up_once()["position"].as_u64().unwrap();
    machines.echo(1);
    machines.back_up_once();
    machines.kill(1);
    damage(&machines.path("node", BACKUP).join("archive/0-0.rec"), intact + 40);
    let (code, report) = machines.verify();
    assert_eq!((code, report["end"]["position"].as_u64()), (Some(1), Some(intact)), "{report}");
    assert_eq!(machines.run("backup restore node9 node2").0, Some(1));
    machines.start(BACKUP, &[BACKUP], "--promote --force");
    machines.await_failure(BACKUP, "cannot promote");
    let (code, text) = machines.run(&format!("backup restore node9 node2 --position {intact}"));
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(machines.restored_echoes(2), 1);
}

#[test]
fn a_backup_keeps_its_copy_if_the_cluster_comes_back_empty() {
    let mut machines = Machines::new(24_840);
    machines.start(1, &[1], "");
    machines.echo(1);
    machines.start_backup("--keep-snapshots 1");
    machines.await_output(BACKUP, "copied the log");
    machines.kill(1);
    std::fs::remove_dir_all(machines.path("node", 1)).unwrap();
    machines.start(1, &[1], "");
    (0..3).for_each(|_| machines.echo(1));
    let id = machines.verify().1["log_id"].as_str().unwrap().to_string();
    machines.await_output(BACKUP, &format!("but this copy has log {id}"));
    machines.start_backup("--once --keep-snapshots 1");
    machines.await_failure(BACKUP, "the copy is kept");
    assert_eq!(machines.run("backup restore node9 node2").0, Some(0));
    assert_eq!(machines.restored_echoes(2), 1);
    assert!(machines.run("describe node2").1.contains(&format!("branched from log {id}")));
}

#[test]
fn a_backup_that_is_refused_is_not_ready_and_shows_why() {
    let mut machines = Machines::new(24_760);
    machines.start(1, &[1], "");
    machines.start_backup("");
    let (code, text) = machines.run("backup describe node9 --wait 60");
    assert!(code == Some(0) && text.contains("following, from member 0"), "{text}");
    machines.start(1, &[1], "-D aeron.cluster.authorisation.service.supplier=DENY_ALL");
    machines.until("the failure of the check", |it| {
        let (code, text) = it.run("describe node9 --check");
        code == Some(1) && text.contains("s ago; its last error: the member at")
    });
    assert!(machines.run("errors node9").1.contains("backup: the member at"));
    machines.start_backup("--once");
    machines.await_failure(BACKUP, "refused the query");
    machines.kill(1);
    machines.start_backup("--once --timeout 1");
    machines.await_failure(BACKUP, "no complete copy after 1 s");
    machines.start_backup("--once");
    machines.await_output(BACKUP, "backup of");
    assert_eq!(machines.interrupt(BACKUP), Some(1));
}

#[test]
fn a_restore_has_the_events_up_to_its_point_also_in_a_directory_of_their_own() {
    let mut machines = Machines::new(24_860);
    let node = machines.start_emitter(1, &[]);
    machines.emit_and_snapshot();
    let (point, first) = (machines.back_up_once(), machines.event_count(1));
    let modified = |it: &Machines| it.feed_files(BACKUP)[0].metadata().unwrap().modified().unwrap();
    let copied_at = modified(&machines);
    machines.emit_and_snapshot();
    machines.back_up_once();
    assert_eq!(modified(&machines), copied_at, "a file was copied twice");
    let total = machines.event_count(1);
    drop(node);
    let volume = machines.path("volume", 3);
    std::fs::create_dir(&volume).unwrap();
    let (limit, own) = (
        format!("--position {}", point["position"]),
        format!("coracle.feed.dir={}", volume.display()),
    );
    for (number, limit, properties, count) in
        [(2, &*limit, &[][..], first), (3, "", &[&*own], total)]
    {
        machines.expect(&format!("backup restore node9 node{number} {limit}"), 0, "is restored");
        let _node = machines.start_emitter(number, properties);
        assert_eq!(machines.event_count(number), count);
    }
    assert!(
        volume.join("feed-0").exists() && !machines.path("node", 3).join("cluster/feed-0").exists()
    );
}

#[test]
fn a_missing_damaged_or_foreign_file_is_found_and_the_next_run_copies_what_lacks() {
    let mut machines = Machines::new(24_880);
    let _node = machines.start_emitter(1, &[]);
    machines.emit_and_snapshot();
    machines.back_up_once();
    let (files, verify) = (machines.feed_files(BACKUP), "backup verify node9");
    std::fs::remove_file(&files[0]).unwrap();
    machines.expect(verify, 1, "events 1 to 11 are missing");
    damage(&files[2], 200_000);
    machines.expect(verify, 1, "events 24 to 24 are damaged");
    machines.back_up_once();
    let foreign = files[0].with_file_name("000000000000-00000000-0_000000000005-00000001-1.events");
    std::fs::write(&foreign, "").unwrap();
    machines.expect(verify, 1, "is of another history");
    std::fs::remove_dir_all(foreign.parent().unwrap()).unwrap();
    machines.expect(verify, 1, "the copy has no feed");
    machines.expect("backup restore node9 node2", 0, "warning: the copy has no feed");
    machines.back_up_once();
    assert_eq!(machines.feed_files(BACKUP), files);
}

#[test]
fn a_backup_deletes_the_files_that_had_expired_before_its_oldest_snapshot() {
    let mut machines = Machines::new(24_900);
    let _node = machines.start_emitter(1, &["coracle.feed.size=3m"]);
    let mut oldest = Vec::new();
    for _ in 0..3 {
        machines.emit_and_snapshot();
        // The snapshot names files that expire before the backup asks for them.
        machines.echo(1);
        machines.until("an expiry", |it| it.feed_files(1).len() <= 3);
        machines.start_backup("--once --keep-snapshots 1");
        assert_eq!(machines.await_exit(BACKUP), Some(0), "{}", machines.output(BACKUP));
        oldest.push(machines.feed_files(BACKUP)[0].clone());
    }
    assert!(oldest[0] < oldest[1] && oldest[1] < oldest[2], "{oldest:?}");
}

#[test]
fn a_backup_deletes_by_its_recorded_period_and_one_without_a_record_deletes_nothing() {
    let mut machines = Machines::new(24_930);
    machines.start(1, &[1], "");
    let record = machines.path("node", BACKUP).join("cluster/backup-keep.dat");
    let mut snapshot_counts = Vec::new();
    for flags in ["", "", "--keep 1ms", "", "--keep-snapshots 0", "--keep 1ms", "forget"] {
        machines.fill_segment_and_snapshot();
        if flags == "forget" {
            std::fs::remove_file(&record).unwrap();
        }
        machines.start_backup(&format!("--once {}", flags.replace("forget", "")));
        assert_eq!(machines.await_exit(BACKUP), Some(0), "{}", machines.output(BACKUP));
        assert_eq!(record.exists(), flags != "forget");
        snapshot_counts.push(machines.verify().1["snapshots"].as_array().unwrap().len());
    }
    assert_eq!(snapshot_counts, [1, 2, 2, 2, 3, 2, 3]);
}

#[test]
fn a_copy_that_purges_have_overtaken_stays_restorable_for_its_period() {
    let mut machines = Machines::new(24_970);
    machines.start(1, &[1], "--keep-snapshots 1 -D aeron.archive.segment.file.length=64k");
    machines.echo(1);
    let (end, copy) = (machines.back_up_once(), machines.path("node", BACKUP));
    machines.until("a purge", |it| {
        it.fill_segment_and_snapshot();
        !it.path("node", 1).join("archive/0-0.rec").exists()
    });
    assert!(machines.back_up_once()["position"].as_i64() > end["position"].as_i64());
    let mut folders = std::fs::read_dir(copy).unwrap().map(|it| it.unwrap().path());
    let earlier = folders.find(|it| it.to_str().unwrap().contains("/until-")).unwrap();
    let restore = format!("backup restore {} node2", earlier.display());
    machines.expect(&restore, 0, &format!("restored to position {}", end["position"]));
    machines.echo(1);
    machines.start_backup("--once --keep 1ms");
    assert_eq!((machines.await_exit(BACKUP), earlier.exists()), (Some(0), false));
}

#[test]
fn the_copy_of_a_single_member_starts_only_by_a_promotion() {
    let mut machines = Machines::new(24_990);
    machines.start(1, &[1], "");
    machines.echo(1);
    machines.back_up_once();
    machines.start(BACKUP, &[BACKUP], "");
    machines.await_failure(BACKUP, "is the copy of another cluster");
    machines.start(BACKUP, &[BACKUP], "--promote");
    machines.await_failure(BACKUP, "the old cluster still answers");
    machines.kill(1);
    machines.start(BACKUP, &[BACKUP], "--promote");
    machines.echo(BACKUP);
}

#[test]
fn a_single_copy_repairs_its_own_log_and_snapshot() {
    let mut machines = Machines::new(24_920);
    machines.start(1, &[1], "");
    machines.echo(1);
    let intact = machines.back_up_once()["position"].as_u64().unwrap();
    machines.echo(1);
    assert_eq!(machines.run("snapshot node1").0, Some(0));
    machines.back_up_once();
    let archive = machines.path("node", BACKUP).join("archive");
    damage(&archive.join("0-0.rec"), intact + 40);
    machines.expect("backup verify node9", 1, "covers that");
    machines.expect("backup restore node9 node2", 0, "warning: log");
    damage(&archive.join("1-0.rec"), 40);
    machines.expect("backup verify node9", 1, "recording 1");
    machines.back_up_once();
    machines.expect("backup verify node9", 0, "snapshot   position");
    machines.kill(1);
    assert_eq!(machines.restored_echoes(2), 2);
}

#[test]
fn a_member_takes_log_snapshot_and_events_from_a_backup_of_its_history() {
    let mut machines = Machines::new(24_940);
    let node = machines.start_emitter(1, &[]);
    machines.emit_and_snapshot();
    let end = machines.back_up_once()["position"].as_u64().unwrap();
    machines.echo(1);
    let total = machines.event_count(1);
    machines.expect("backup repair node9 node1", 1, "stop its process first");
    drop(node);
    let (archive, files) = (machines.path("node", 1).join("archive"), machines.feed_files(1));
    damage(&archive.join("0-0.rec"), 40);
    damage(&archive.join("1-0.rec"), 40);
    damage(&files[1], 40);
    std::fs::remove_file(&files[3]).unwrap();
    let (code, text) = machines.run("backup repair node9 node1");
    assert_eq!((code, text.matches("repaired").count()), (Some(0), 4), "{text}");
    let node = machines.start_emitter(1, &[]);
    let (code, text) = machines.run("describe node1 --wait 20");
    assert_eq!(code, Some(0), "{text}{}", machines.run("errors node1").1);
    assert_eq!(machines.event_count(1), total);
    drop(node);
    damage(&archive.join("0-0.rec"), end + 40);
    machines.expect("backup repair node9 node1", 1, &format!("missing    log: positions {end}"));
    machines.start(2, &[2], "");
    machines.echo(2);
    machines.kill(2);
    machines.expect("backup repair node9 node2", 1, "a copy of the same history");
}

#[test]
fn keep_log_cuts_only_at_a_hole_that_no_snapshot_covers() {
    let mut machines = Machines::new(24_960);
    machines.start(1, &[1], "");
    machines.echo(1);
    assert_eq!(machines.run("snapshot node1").0, Some(0));
    machines.echo(1);
    let (end, count) = (machines.back_up_once()["position"].as_u64().unwrap(), machines.echoes(1));
    machines.start(1, &[1], "");
    machines.echo(1);
    assert_eq!(machines.interrupt(1), Some(0));
    let log = machines.path("node", 1).join("archive/0-0.rec");
    damage(&log, 40);
    machines.expect("keep-log node1", 1, "nothing will be lost");
    damage(&log, end + 40);
    machines.expect("keep-log node1", 1, "`coracle backup repair");
    machines.expect("keep-log node1 --accept-loss", 0, &format!("the log now ends at {end}"));
    machines.expect("keep-log node1 --accept-loss", 0, "branched from log");
    assert_eq!(Some(machines.restored_echoes(1)), count);
}
