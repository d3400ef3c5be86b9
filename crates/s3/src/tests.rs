use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::store::checksum;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// Runs before each request. An error becomes the result of the request.
type Hook = Box<dyn FnMut(&str, &str) -> Result<(), Error> + Send>;

/// The content of each object, and the time of its last write.
type Objects = BTreeMap<String, (Vec<u8>, i64)>;

/// A store without conditional writes, whose listings are in no useful order.
#[derive(Default)]
struct Memory {
    objects: Mutex<Objects>,
    now_ms: AtomicI64,
    /// The objects that cannot be read until they are written again.
    archived: Mutex<BTreeSet<String>>,
    /// How long after its last write an object cannot be deleted.
    lock_ms: AtomicI64,
}

/// One client's view of a [`Memory`].
struct View(Arc<Memory>, Mutex<Hook>);

impl Memory {
    fn view(
        self: &Arc<Self>,
        hook: impl FnMut(&str, &str) -> Result<(), Error> + Send + 'static,
    ) -> View {
        View(Arc::clone(self), Mutex::new(Box::new(hook)))
    }

    fn plain(self: &Arc<Self>) -> View {
        self.view(|_, _| Ok(()))
    }

    fn pass(&self, millis: i64) {
        self.now_ms.fetch_add(millis, SeqCst);
    }

    fn names(&self, part: &str) -> Vec<String> {
        self.objects.lock().unwrap().keys().filter(|it| it.contains(part)).cloned().collect()
    }

    fn history(self: &Arc<Self>, name: &str) -> History {
        History::select(&History::list(&self.plain()).unwrap(), Some(name)).unwrap().clone()
    }

    /// The log that a restore to `target` gets, from the start of its backup.
    fn restore(self: &Arc<Self>, name: &str, target: Target) -> Result<Vec<u8>, Error> {
        download(&self.plain(), &self.history(name), target)
    }
}

fn download(store: &dyn Store, history: &History, target: Target) -> Result<Vec<u8>, Error> {
    let backup = history.find(target).ok_or_else(|| Error::NoBackup(format!("{target:?}")))?;
    let directory = TempDir::new().unwrap();
    let start = history.download(store, backup, directory.path())?;
    let snapshot = fs::read_to_string(directory.path().join("snapshots/state")).unwrap();
    assert!(snapshot.ends_with(&format!(" at {start}")));
    Ok(fs::read(directory.path().join(format!("log-{start}"))).unwrap())
}

impl View {
    fn objects(&self, verb: &str, name: &str) -> Result<MutexGuard<'_, Objects>, Error> {
        self.1.lock().unwrap()(verb, name)?;
        Ok(self.0.objects.lock().unwrap())
    }
}

impl Store for View {
    fn put(&self, name: &str, content: Vec<u8>) -> Result<(), Error> {
        let mut objects = self.objects("put", name)?;
        assert!(objects.get(name).is_none_or(|(old, _)| *old == content), "{name} is overwritten");
        self.0.archived.lock().unwrap().remove(name);
        objects.insert(name.to_string(), (content, self.0.now_ms.load(SeqCst)));
        Ok(())
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>, Error> {
        if self.is_archived(name)? {
            return Err(Error::Damaged(format!("{name} is archived")));
        }
        Ok(self.objects("get", name)?.get(name).map(|(content, _)| content.clone()))
    }

    fn is_archived(&self, name: &str) -> Result<bool, Error> {
        Ok(self.0.archived.lock().unwrap().contains(name))
    }

    fn head(&self, name: &str) -> Result<Option<Entry>, Error> {
        Ok(self
            .objects("head", name)?
            .get(name)
            .map(|it| Entry::new(name.into(), it.0.len() as u64, it.1)))
    }

    fn list(&self, folder: &str) -> Result<Vec<Entry>, Error> {
        let (objects, prefix) = (self.objects("list", folder)?, format!("{folder}/"));
        let entries = objects.iter().filter_map(|(name, (content, time))| {
            Some(Entry::new(name.strip_prefix(&prefix)?.into(), content.len() as u64, *time))
        });
        let mut entries: Vec<Entry> = entries.collect();
        entries.sort_by_cached_key(|it| checksum(it.name.as_bytes()));
        Ok(entries)
    }

    fn folders(&self) -> Result<Vec<String>, Error> {
        let objects = self.objects("list", "")?;
        let mut names: Vec<_> =
            objects.keys().rev().map(|it| it.split('/').next().unwrap().into()).collect();
        names.dedup();
        Ok(names)
    }

    fn delete(&self, name: &str) -> Result<bool, Error> {
        let mut objects = self.objects("delete", name)?;
        let free_ms = self.0.now_ms.load(SeqCst) - self.0.lock_ms.load(SeqCst);
        let is_free = objects.get(name).is_none_or(|(_, written_ms)| *written_ms <= free_ms);
        is_free.then(|| objects.remove(name));
        Ok(is_free)
    }
}

/// A local copy with one snapshot, and the log since then. The time of a point is its position.
struct Local {
    directory: TempDir,
    history: &'static str,
    /// Makes the content differ from that of other copies.
    seed: u8,
    start: i64,
    end: i64,
}

impl Local {
    fn new(history: &'static str, seed: u8) -> Self {
        Self { directory: TempDir::new().unwrap(), history, seed, start: 0, end: 0 }
    }

    fn uploader(&self, view: View, keep_hours: Option<u64>) -> Uploader {
        self.uploader_with(view, keep_hours.map_or(Keep::All, |it| Keep::For(hours(it))))
    }

    fn uploader_with(&self, view: View, keep: Keep) -> Uploader {
        let memory = Arc::clone(&view.0);
        let retention = Retention { keep, ..Retention::default() };
        // The host's clock is ten years ahead of the store's.
        let clock = move || memory.now_ms.load(SeqCst) + 87_600 * HOUR_MS;
        Uploader::new(Arc::new(view), retention, self.file("writer")).with_clock(Arc::new(clock))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn log(&self) -> Vec<u8> {
        (self.start..self.end).map(|it| ((it * it / 7 + it / 251) as u8) ^ self.seed).collect()
    }

    fn take_snapshot(&mut self) {
        self.start = self.end;
    }

    fn grow(&mut self, bytes: i64) -> Image {
        self.end += bytes;
        let (name, length) = (format!("log-{}", self.start), (self.end - self.start) as u64);
        fs::write(self.file(&name), self.log()).unwrap();
        let state = format!("state {} at {}", self.seed, self.start).into_bytes();
        let files = vec![
            SourceFile::growing(name.clone(), self.file(&name), length, 0..length, &name),
            SourceFile::of_bytes("snapshots/state".into(), state),
        ];
        let [start, end] = [self.start, self.end].map(|it| Point::new(it, it));
        let (history, description) = (self.history.into(), json!(self.start));
        Image { history, parent: None, start, end, description, files }
    }

    /// Adds `count` immutable files.
    fn with_files(&self, mut image: Image, count: usize) -> Image {
        for name in (0..count).map(|it| format!("table-{it:04}")) {
            fs::write(self.file(&name), &name).unwrap();
            image.files.push(SourceFile::immutable(name.clone(), self.file(&name), 10, 0..10));
        }
        image
    }
}

const fn hours(count: u64) -> Duration {
    Duration::from_secs(count * 3_600)
}

fn setup(keep_hours: Option<u64>) -> (Arc<Memory>, Local, Uploader) {
    let (memory, local) = (Arc::<Memory>::default(), Local::new("a", 1));
    let uploader = local.uploader(memory.plain(), keep_hours);
    (memory, local, uploader)
}

fn failing_after(mut count: usize) -> impl FnMut(&str, &str) -> Result<(), Error> {
    move |_, _| {
        count = count.checked_sub(1).ok_or_else(|| Error::Store("down".into()))?;
        Ok(())
    }
}

/// Each ten minutes: 100 bytes of log, an upload and the retention. Each hour a snapshot.
fn run_hours(memory: &Memory, local: &mut Local, uploader: &mut Uploader, hours: i64) {
    for _ in 0..6 * hours {
        memory.pass(10 * MINUTE_MS);
        uploader.upload(&local.grow(100)).unwrap();
        uploader.prune().unwrap();
        if local.end % 600 == 0 {
            local.take_snapshot();
        }
    }
}

#[test]
fn only_new_bytes_are_sent_also_after_a_restart_and_from_another_directory() {
    let (memory, mut local, mut uploader) = setup(None);
    uploader.upload(&local.grow(5 << 20)).unwrap();
    let mut other = Local { end: local.end, ..Local::new("a", 1) };
    for mut uploader in
        [uploader, local.uploader(memory.plain(), None), other.uploader(memory.plain(), None)]
    {
        let before = uploader.sent_bytes();
        assert!(uploader.upload(&other.grow(1_000)).unwrap());
        assert!(!uploader.upload(&other.grow(0)).unwrap());
        assert!(uploader.sent_bytes() - before < 3_000);
    }
    assert!(memory.restore("a", Target::End).unwrap() == other.log());
}

#[test]
fn an_upload_that_is_interrupted_at_any_request_is_whole_or_absent() {
    for count in 0..25 {
        let (memory, mut local, mut uploader) = setup(None);
        uploader.upload(&local.grow(100)).unwrap();
        let (old, image) = (local.log(), local.grow(100));
        let image = local.with_files(image, 8);
        let is_done =
            local.uploader(memory.view(failing_after(count)), None).upload(&image).is_ok();
        let found = memory.restore("a", Target::End).unwrap();
        assert!(found == local.log() || !is_done && found == old, "{count}");
        assert!(is_done || count < 24);
        local.uploader(memory.plain(), None).upload(&image).unwrap();
        assert_eq!(memory.restore("a", Target::End).unwrap(), local.log());
    }
}

#[test]
fn a_new_process_continues_an_interrupted_first_upload() {
    let (memory, mut local, _) = setup(None);
    let image = local.grow(100);
    let image = local.with_files(image, 100);
    local.uploader(memory.view(failing_after(80)), None).upload(&image).unwrap_err();
    assert!(History::list(&memory.plain()).unwrap().is_empty());
    local.uploader(memory.view(failing_after(40)), None).upload(&image).unwrap();
    assert_eq!(memory.names("/objects/").len(), 103);
}

#[test]
fn a_shuffled_listing_of_1001_manifests_gives_each_point() {
    let (memory, mut local, mut uploader) = setup(None);
    for _ in 0..1_001 {
        local.take_snapshot();
        uploader.upload(&local.grow(10)).unwrap();
    }
    let history = memory.history("a");
    assert_eq!(history.ranges(), [(Point::new(0, 0), Point::new(10_010, 10_010))]);
    assert_eq!(history.find(Target::Position(5_005)).unwrap().end.position, 5_010);
    assert_eq!(history.find(Target::TimeNs(5_010)).unwrap().end.position, 5_020);
    assert_eq!(history.find(Target::TimeNs(10_011)), None);
    assert_eq!(download(&memory.plain(), &history, Target::End).unwrap(), local.log());
}

#[test]
fn a_gap_between_backups_is_listed_and_cannot_be_restored() {
    let (memory, mut local, mut uploader) = setup(None);
    uploader.upload(&local.grow(10)).unwrap();
    (local.start, local.end) = (20, 20);
    uploader.upload(&local.grow(10)).unwrap();
    let history = memory.history("a");
    let ranges: Vec<_> = history.ranges().iter().map(|it| (it.0.position, it.1.position)).collect();
    assert_eq!((ranges, history.find(Target::Position(15))), (vec![(0, 10), (20, 30)], None));
}

#[test]
fn retention_keeps_each_point_of_its_period_and_frees_the_rest() {
    let (memory, mut local, mut uploader) = setup(Some(3));
    for _ in 0..12 {
        run_hours(&memory, &mut local, &mut uploader, 1);
        for position in ((local.end - 1_800).max(0)..=local.end).step_by(100) {
            memory.restore("a", Target::Position(position)).unwrap();
        }
    }
    assert!(memory.history("a").ranges()[0].0.position >= local.end - 3_000);
    assert!(memory.names("/").len() < 60, "{:?}", memory.names("/"));
}

#[test]
fn without_a_period_each_point_stays_with_one_manifest_for_each_snapshot() {
    let (memory, mut local, mut uploader) = setup(None);
    run_hours(&memory, &mut local, &mut uploader, 8);
    assert_eq!(memory.names("/manifests/").len(), 9);
    assert_eq!(memory.history("a").check(&memory.plain(), None).unwrap(), [""; 0]);
    memory.restore("a", Target::Position(1)).unwrap();
}

#[test]
fn the_newest_backup_stays_however_old_it_is() {
    let (memory, mut local, mut uploader) = setup(Some(1));
    run_hours(&memory, &mut local, &mut uploader, 2);
    let image = local.grow(10);
    for _ in 0..4 {
        let mut uploader = local.uploader(memory.plain(), Some(1));
        uploader.upload(&image).and_then(|_| uploader.prune()).unwrap();
        memory.pass(1_000 * HOUR_MS);
    }
    assert_eq!(memory.restore("a", Target::End).unwrap(), local.log());
    assert_eq!((memory.names("/manifests/").len(), memory.names("/objects/").len()), (1, 3));
}

#[test]
fn a_running_download_outlasts_the_deletion_of_its_manifest() {
    let (memory, mut local, mut uploader) = setup(Some(1));
    run_hours(&memory, &mut local, &mut uploader, 2);
    let (history, shared) = (memory.history("a"), Arc::clone(&memory));
    let (manifest, mut is_first) = (history.find(Target::Position(50)).unwrap().path("a"), true);
    let slow = memory.view(move |_, name| {
        if name.contains("/objects/") && std::mem::take(&mut is_first) {
            run_hours(&shared, &mut local, &mut uploader, 2);
        }
        Ok(())
    });
    assert_eq!(download(&slow, &history, Target::Position(50)).unwrap().len(), 600);
    assert_eq!(memory.names(&manifest), [""; 0]);
}

#[test]
fn retention_that_is_interrupted_at_any_request_leaves_all_listed_backups_whole() {
    for count in 8..50 {
        let (memory, mut local, mut uploader) = setup(None);
        run_hours(&memory, &mut local, &mut uploader, 3);
        for _ in 0..3 {
            memory.pass(2 * HOUR_MS);
            let mut uploader = local.uploader(memory.view(failing_after(count)), Some(1));
            let _ = uploader.upload(&local.grow(10)).and_then(|_| uploader.prune());
            assert_eq!(memory.history("a").check(&memory.plain(), None).unwrap(), [""; 0]);
        }
    }
}

#[test]
fn two_uploaders_keep_each_others_backups_in_a_store_without_conditions() {
    // The second case is a cloned cluster, which has the same identity and another log.
    for name in ["b", "a"] {
        let (memory, mut first, mut one) = setup(Some(2));
        let mut second = Local { start: 1 << 20, end: 1 << 20, ..Local::new(name, 2) };
        let mut two = second.uploader(memory.plain(), Some(2));
        for _ in 0..30 {
            memory.pass(10 * MINUTE_MS);
            std::thread::scope(|scope| {
                for (local, uploader) in [(&mut first, &mut one), (&mut second, &mut two)] {
                    let mut round =
                        || uploader.upload(&local.grow(100)).and_then(|_| uploader.prune());
                    scope.spawn(move || assert!(matches!(round(), Ok(_) | Err(Error::Changed(_)))));
                }
            });
            assert_eq!(memory.restore("a", Target::Position(first.end)).unwrap(), first.log());
            assert_eq!(memory.restore(name, Target::End).unwrap(), second.log());
        }
    }
}

#[test]
fn retention_spares_the_objects_of_another_uploaders_long_upload() {
    let (memory, mut local, mut uploader) = setup(Some(1));
    let (mut other, shared) =
        (Local { start: 9_000, end: 9_000, ..Local::new("a", 2) }, Arc::clone(&memory));
    let image = other.grow(10);
    let slow = memory.view(move |verb, name| {
        if verb == "put" && name.contains("/objects/") {
            shared.pass(3 * MINUTE_MS);
            uploader.upload(&local.grow(1)).and_then(|_| uploader.prune()).unwrap();
        }
        Ok(())
    });
    let (image, mut uploader) = (other.with_files(image, 60), other.uploader(slow, Some(1)));
    (0..20).find_map(|_| uploader.upload(&image).ok()).unwrap();
    assert!(memory.now_ms.load(SeqCst) > 3 * HOUR_MS);
    assert_eq!(memory.restore("a", Target::End).unwrap(), other.log());
}

#[test]
fn an_upload_that_pauses_beyond_the_grace_period_writes_no_manifest() {
    let (memory, mut local, _) = setup(None);
    let (shared, mut count) = (Arc::clone(&memory), 0);
    let pausing = memory.view(move |_, name| {
        count += i32::from(name.contains("/objects/"));
        shared.pass(if count == 3 && name.contains("/objects/") { 2 * HOUR_MS } else { 0 });
        Ok(())
    });
    let (image, mut uploader) = (local.grow(10), local.uploader(pausing, None));
    assert!(matches!(uploader.upload(&image), Err(Error::Changed(_))));
    assert_eq!(memory.names("/manifests/"), [""; 0]);
    assert!(uploader.upload(&image).unwrap());
}

#[test]
fn retention_never_touches_another_history_or_foreign_objects() {
    let (memory, mut local, mut uploader) = setup(Some(1));
    let mut old = Local::new("old", 2);
    old.uploader(memory.plain(), None).upload(&old.grow(10)).unwrap();
    memory.plain().put("a/objects/notes.txt", vec![1]).unwrap();
    let before = memory.names("old/");
    run_hours(&memory, &mut local, &mut uploader, 6);
    assert_eq!((memory.names("old/"), memory.names("notes").len()), (before, 1));
}

#[test]
fn a_restore_does_not_guess_between_a_history_and_its_branch() {
    let (memory, mut local, mut uploader) = setup(None);
    let selected = |name| {
        History::select(&History::list(&memory.plain()).unwrap(), name).map(|it| it.name.clone())
    };
    assert_eq!(selected(None), None);
    uploader.upload(&local.grow(10)).unwrap();
    assert_eq!([selected(None), selected(Some("b"))], [Some("a".into()), None]);
    uploader
        .upload(&Image { history: "b".into(), parent: Some("a".into()), ..local.grow(1) })
        .unwrap();
    assert_eq!([selected(None), selected(Some("b"))], [None, Some("b".into())]);
}

#[test]
fn only_a_new_history_gets_the_default_period_and_each_keeps_its_last_choice() {
    let default = Keep::RecordedOr(hours(2));
    for (first, kept) in [(default, Some(2)), (Keep::All, None), (Keep::For(hours(3)), Some(3))] {
        let (memory, mut local, _) = setup(None);
        for (keep, count) in [(first, 1), (default, 7)] {
            let mut uploader = local.uploader_with(memory.plain(), keep);
            run_hours(&memory, &mut local, &mut uploader, count);
        }
        let history = memory.history("a");
        assert_eq!(history.keep, kept.map(hours));
        assert_eq!(history.find(Target::Position(1)).is_some(), kept.is_none());
        memory.restore("a", Target::Position(local.end - 1_200)).unwrap();
    }
}

#[test]
fn what_the_store_refuses_to_delete_stays_whole_and_goes_once_its_lock_has_ended() {
    let (memory, mut local, mut uploader) = setup(Some(1));
    memory.lock_ms.store(5 * HOUR_MS, SeqCst);
    run_hours(&memory, &mut local, &mut uploader, 4);
    assert!(uploader.prune().unwrap().is_refused);
    for position in (50..local.end).step_by(100) {
        memory.restore("a", Target::Position(position)).unwrap();
    }
    let early = memory.names("/objects/").len();
    run_hours(&memory, &mut local, &mut uploader, 20);
    assert_eq!(memory.history("a").check(&memory.plain(), None).unwrap(), [""; 0]);
    assert!(memory.names("/manifests/").len() < 40 && memory.names("/objects/").len() < 2 * early);
}

#[test]
fn archived_objects_are_sent_again_by_a_running_and_by_a_new_uploader() {
    for (folder, is_running) in [("/objects/", true), ("/objects/", false), ("/", false)] {
        let (memory, mut local, mut uploader) = setup(None);
        uploader.upload(&local.grow(10)).unwrap();
        let image = local.grow(10);
        uploader.upload(&image).unwrap();
        memory.archived.lock().unwrap().extend(memory.names(folder));
        assert!(memory.restore("a", Target::End).is_err());
        if is_running {
            assert!(uploader.prune().unwrap_err().to_string().contains("has archived"));
        } else {
            // Another writer gives its objects other names.
            fs::remove_file(local.file("writer")).unwrap();
            uploader = local.uploader(memory.plain(), None);
        }
        uploader.upload(&image).unwrap();
        assert_eq!(memory.restore("a", Target::End).unwrap(), local.log());
    }
}

#[test]
fn each_damaged_or_missing_object_fails_the_download_and_the_check() {
    let (memory, mut local, mut uploader) = setup(None);
    uploader.upload(&local.grow(10)).unwrap();
    let intact = memory.objects.lock().unwrap().clone();
    for name in [memory.names("/objects/"), memory.names("/manifests/")].concat() {
        memory.objects.lock().unwrap().get_mut(&name).unwrap().0[0] ^= 1;
        assert!(matches!(memory.restore("a", Target::End), Err(Error::Damaged(_))), "{name}");
        assert!(memory.history("a").check(&memory.plain(), None).unwrap()[0].contains(&name));
        memory.plain().delete(&name).unwrap();
        assert!(name.contains("/manifests/") || memory.restore("a", Target::End).is_err());
        memory.objects.lock().unwrap().clone_from(&intact);
    }
}

#[test]
fn objects_that_a_rule_of_the_bucket_has_deleted_are_reported_and_sent_again() {
    let (memory, mut local, mut uploader) = setup(None);
    let image = local.grow(10);
    uploader.upload(&image).unwrap();
    // A backup that lacks its list of files gets a new manifest.
    for name in [memory.names("/manifests/"), memory.names("/objects/")].concat() {
        memory.plain().delete(&name).unwrap();
        assert!(uploader.prune().unwrap_err().to_string().contains("has lost 1 objects"));
        uploader.upload(&image).unwrap();
        assert_eq!(memory.restore("a", Target::End).unwrap(), local.log());
    }
}

#[test]
fn no_object_is_deleted_while_a_kept_manifest_cannot_be_read() {
    let (memory, mut local, mut uploader) = setup(None);
    run_hours(&memory, &mut local, &mut uploader, 2);
    let (oldest, objects) = (memory.names("/manifests/").remove(0), memory.names("/objects/"));
    memory.objects.lock().unwrap().get_mut(&oldest).unwrap().0[0] ^= 1;
    for _ in 0..3 {
        memory.pass(2 * HOUR_MS);
        let mut uploader = local.uploader(memory.plain(), None);
        uploader.upload(&local.grow(1)).unwrap();
        assert!(uploader.prune().unwrap_err().to_string().contains(&oldest));
    }
    assert!(objects.iter().all(|it| memory.names(it).len() == 1));
}

#[test]
fn a_path_that_leaves_the_directory_is_refused() {
    let (_, mut local, mut uploader) = setup(None);
    for path in ["../x", "/x", "a//b", ""] {
        let files = vec![SourceFile::of_bytes(path.into(), vec![1])];
        assert!(matches!(
            uploader.upload(&Image { files, ..local.grow(1) }),
            Err(Error::Options(_))
        ));
    }
}
