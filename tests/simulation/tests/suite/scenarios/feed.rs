//! The feed under faults. Each run ends only when all members have all events again (I-48).

use std::path::{Path, PathBuf};

use coracle_simulation::cluster::Failure;
use coracle_simulation::cluster::fixture::Fixture;
use runtime::files::{Files, write_all_at};
use runtime::snapshot_files::{Chunk, put_back};
use wire::cluster::feed::Mark;
use wire::cluster::files::Span;
use wire::cluster::progress::SOUND_MEMBERS_TYPE;
use wire::counters::table::CounterRow;
use wire::counters::table::service::{FEED_FOREIGN, FEED_GAPS, FEED_LOST, FEED_MISSING};

use super::TestResult;

const SETTINGS: &str = "feed yes\nsync data\nchecksums yes\ntears yes\njoins yes\nrate 100
    wire keys\nsnapshots 0\nsnapshot-option coracle.cluster.snapshot.log.length 64k
    snapshot-option coracle.cluster.snapshot.by follower
    snapshot-option coracle.cluster.keep.snapshots 1";

const FOLDER: &str = "/cluster/feed-0";

fn cluster(seed: u64) -> Result<Fixture, Failure> {
    let mut fixture = Fixture::with_settings(seed, 3, SETTINGS)?;
    fixture.await_answers(1_000)?;
    Ok(fixture)
}

fn file_count(files: &dyn Files) -> usize {
    files.list(Path::new(FOLDER)).map_or(0, |it| it.len())
}

/// A file that all members have, and that no replay writes again.
struct OldFile {
    path: PathBuf,
    span: Span,
    bytes: Vec<u8>,
}

impl OldFile {
    fn find(fixture: &mut Fixture, index: usize) -> Self {
        let names = fixture.files(fixture.host(0)).list(Path::new(FOLDER)).unwrap_or_default();
        let span = Span::parse(names[index].name.as_bytes()).expect("a file of events");
        let path = Path::new(FOLDER).join(span.name());
        let bytes = read(fixture, 0, &path).expect("the file was listed");
        Self { path, span, bytes }
    }

    /// Changes a byte of the payload of the event with this index.
    fn damage(&self, fixture: &mut Fixture, member: usize, index: i64) {
        let mut chunk = Chunk::after(self.span.before);
        chunk.extend(&self.bytes);
        let first = self.span.before.number;
        let offset = chunk.page((first, first + index + 1), usize::MAX / 2).1.len() - 1;
        let host = fixture.host(member);
        fixture.world().damage_file(host, &self.path, offset, &[!self.bytes[offset]]);
    }

    fn is_whole_on(&self, fixture: &mut Fixture, member: usize) -> bool {
        read(fixture, member, &self.path).as_ref() == Some(&self.bytes)
    }

    fn remove(&self, fixture: &mut Fixture, member: usize) {
        assert!(fixture.files(fixture.host(member)).remove(&self.path).is_ok());
    }
}

fn read(fixture: &mut Fixture, member: usize, path: &Path) -> Option<Vec<u8>> {
    fixture.files(fixture.host(member)).read_start(path, u64::MAX).ok()
}

fn write(files: &dyn Files, folder: &str, span: Span, bytes: &[u8]) {
    let path = Path::new(folder).join(span.name());
    let file = files.create_directory(Path::new(folder)).and_then(|()| files.create(&path));
    assert!(file.and_then(|it| write_all_at(&*it, bytes, 0)).is_ok());
}

/// Whether the error log of the service of member 0 has this text.
fn has_error(fixture: &mut Fixture, text: &str) -> bool {
    let bytes = read(fixture, 0, Path::new("/cluster/cluster-mark-service-0.dat"));
    String::from_utf8_lossy(&bytes.unwrap_or_default()).contains(text)
}

fn all_show(fixture: &Fixture, row: &CounterRow, value: i64) -> bool {
    (0..3).all(|member| fixture.counter(member, row.type_id) == Some(value))
}

#[test]
fn two_damaged_copies_mend_each_other_while_there_is_no_leader() -> TestResult {
    let mut fixture = Fixture::with_settings(6, 5, SETTINGS)?;
    fixture.await_answers(1_000)?;
    let file = OldFile::find(&mut fixture, 1);
    (0..5).for_each(|member| fixture.kill(member));
    (0..5).for_each(|member| file.damage(&mut fixture, member, member as i64));
    (0..2).for_each(|member| fixture.start(member));
    fixture.run(15_000)?;
    assert_eq!(fixture.current_leader(), None);
    assert!((0..2).all(|member| file.is_whole_on(&mut fixture, member)));
    (2..5).for_each(|member| fixture.start(member));
    fixture.run(8_000)?;
    assert!((0..5).all(|member| file.is_whole_on(&mut fixture, member)));
    fixture.finish().map(drop)
}

#[test]
fn the_scrub_finds_damage_and_removed_files_while_the_members_run() -> TestResult {
    let mut fixture = cluster(7)?;
    let (damaged, removed) = (OldFile::find(&mut fixture, 0), OldFile::find(&mut fixture, 2));
    (0..3).for_each(|member| damaged.damage(&mut fixture, member, 3 * member as i64));
    (0..2).for_each(|member| removed.remove(&mut fixture, member));
    fixture.partition(&[0, 1, 2]);
    fixture.run(10_000)?;
    for file in [damaged, removed] {
        assert!((0..3).all(|member| file.is_whole_on(&mut fixture, member)));
    }
    fixture.finish().map(drop)
}

#[test]
fn members_that_lack_what_a_stopped_one_has_serve_commands_and_are_not_sound() -> TestResult {
    let mut fixture = cluster(8)?;
    let file = OldFile::find(&mut fixture, 1);
    fixture.stop(2);
    (0..2).for_each(|member| file.remove(&mut fixture, member));
    fixture.run(12_000)?;
    fixture.await_answers(100)?;
    let count = file.span.last.number - file.span.before.number;
    let shown = [FEED_GAPS.type_id, FEED_MISSING.type_id, FEED_LOST.type_id, SOUND_MEMBERS_TYPE];
    for member in 0..2 {
        assert_eq!(shown.map(|it| fixture.counter(member, it)), [1, count, 0, 0].map(Some));
    }
    fixture.start(2);
    assert!(fixture.wait(15_000, |it| it.counter(0, SOUND_MEMBERS_TYPE) == Some(3))?);
    assert!((0..3).all(|member| file.is_whole_on(&mut fixture, member)));
    fixture.finish().map(drop)
}

#[test]
fn a_loss_is_named_stays_visible_and_ends_when_the_files_are_put_back() -> TestResult {
    let mut fixture = cluster(9)?;
    let (damaged, removed) = (OldFile::find(&mut fixture, 1), OldFile::find(&mut fixture, 3));
    // No consumer may ask for the lost events.
    fixture.partition(&[0, 1, 2]);
    for member in 0..3 {
        damaged.damage(&mut fixture, member, 2);
        removed.remove(&mut fixture, member);
    }
    let count = 1 + removed.span.last.number - removed.span.before.number;
    let is_settled = |it: &Fixture| all_show(it, FEED_LOST, count) && all_show(it, FEED_GAPS, 0);
    assert!(fixture.wait(15_000, is_settled)?);
    // After a restart, a member knows that without the others, once it has written its note.
    fixture.run(200)?;
    (0..2).for_each(|member| fixture.stop(member));
    fixture.start(0);
    fixture.run(3_000)?;
    assert_eq!(fixture.counter(0, FEED_LOST.type_id), Some(count));
    let number = damaged.span.before.number + 3;
    assert!(has_error(&mut fixture, &format!("no member has events {number} to {number} ")));
    fixture.start(1);
    let files = fixture.files(fixture.host(2));
    [&damaged, &removed].into_iter().for_each(|it| write(&*files, "/saved", it.span, &it.bytes));
    assert_eq!(put_back(&*files, Path::new("/saved"), Path::new(FOLDER)).ok(), Some(2));
    assert!(fixture.wait(20_000, |it| all_show(it, FEED_LOST, 0) && all_show(it, FEED_GAPS, 0))?);
    fixture.finish().map(drop)
}

#[test]
fn files_of_another_history_are_reported_kept_and_never_served() -> TestResult {
    let mut fixture = cluster(10)?;
    let mut foreign: Vec<Chunk> = Vec::new();
    for _ in 0..3 {
        let mut chunk = Chunk::after(foreign.last().map_or_else(Mark::default, |it| it.last));
        (0..70).for_each(|_| chunk.push(1, &[7; 16]));
        foreign.push(chunk);
    }
    fixture.stop(0);
    let files = fixture.files(fixture.host(0));
    assert!(files.remove_tree(Path::new(FOLDER)).is_ok());
    foreign.iter().for_each(|it| write(&*files, FOLDER, it.span(), &it.bytes));
    fixture.start(0);
    fixture.run(6_000)?;
    let shown = [FEED_GAPS, FEED_FOREIGN].map(|it| fixture.counter(0, it.type_id));
    assert_eq!(shown, [Some(0), Some(3)]);
    assert!(has_error(&mut fixture, "do not lead to the newest event"));
    for chunk in foreign {
        let path = Path::new(FOLDER).join(chunk.span().name());
        assert_eq!(read(&mut fixture, 0, &path), Some(chunk.bytes));
    }
    fixture.finish().map(drop)
}

#[test]
fn the_events_outlast_the_disks_of_all_members() -> TestResult {
    let mut fixture = cluster(1)?;
    for member in 0..3 {
        let count = file_count(&*fixture.files(fixture.host(member)));
        fixture.kill(member);
        fixture.wipe(member);
        fixture.start(member);
        fixture.run(6_000)?;
        assert!(count > 5 && file_count(&*fixture.files(fixture.host(member))) > count);
    }
    fixture.finish().map(drop)
}

#[test]
fn power_cuts_while_files_are_written_lose_no_event() -> TestResult {
    let mut fixture = cluster(2)?;
    for delay in 0..12 {
        let files = fixture.files(fixture.host(0));
        let count = file_count(&*files);
        for _ in 0..5_000 {
            if file_count(&*files) <= count {
                fixture.run(1)?;
            }
        }
        assert!(file_count(&*files) > count);
        fixture.run(delay)?;
        (0..3).for_each(|member| fixture.cut_power(member));
        (0..3).for_each(|member| fixture.start(member));
    }
    fixture.finish().map(drop)
}

#[test]
fn the_only_copy_is_not_given_up_while_reads_fail() -> TestResult {
    let mut fixture = Fixture::with_settings(3, 1, "feed yes\nrate 100\nsnapshots 0")?;
    fixture.await_answers(4_000)?;
    let host = fixture.host(0);
    fixture.world().disk_faults(host).fail_reads(6);
    fixture.run(12_000)?;
    assert_eq!(fixture.world().disk_faults(host).failed(), 6);
    fixture.finish().map(drop)
}

#[test]
fn a_repeated_key_emits_no_second_event_after_its_sender_and_the_leader_have_died() -> TestResult {
    for wire in ["wire keys", "wire secret"] {
        let settings = SETTINGS.replace("wire keys", wire) + "\nidempotency-keys yes";
        let mut fixture = Fixture::with_settings(4, 3, &settings)?;
        for _ in 0..3 {
            fixture.await_answers(500)?;
            let leader = fixture.leader()?;
            fixture.kill_client();
            fixture.cut_power(leader);
            fixture.start(leader);
        }
        let totals = fixture.finish()?.totals;
        assert!(totals.repeated_keys > 50 && totals.snapshot_restarts > 0, "{totals:?}");
    }
    Ok(())
}

#[test]
fn a_service_without_room_refuses_new_keys_and_forgets_no_old_one() -> TestResult {
    let settings = format!("{SETTINGS}\nidempotency-keys yes\nfew-keys yes");
    let mut fixture = Fixture::with_settings(5, 3, &settings)?;
    for _ in 0..3 {
        fixture.run(6_000)?;
        let leader = fixture.leader()?;
        fixture.cut_power(leader);
        fixture.start(leader);
    }
    let totals = fixture.finish()?.totals;
    assert!(totals.refused_keys > 50 && totals.repeated_keys > 20, "{totals:?}");
    assert!(totals.snapshot_restarts > 0, "{totals:?}");
    Ok(())
}
