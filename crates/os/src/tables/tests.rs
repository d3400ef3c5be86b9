//! What Coracle relies on in the library, and what it has to make up for.

use std::collections::BTreeMap;

use runtime::random::Rng;

use super::*;

struct Host {
    engine: LsmEngine,
    version: Arc<dyn Version>,
    root: TempDir,
}

impl Host {
    fn new() -> Self {
        let root = TempDir::new().unwrap();
        let folders = Folders { shelf: root.path().into(), scratch: root.path().join("scratch") };
        let engine = LsmEngine::new(folders, 16 << 10);
        Self { version: engine.open(Manifest::default(), true).unwrap(), engine, root }
    }

    fn apply(&mut self, batch: &Batch) {
        self.version = self.version.apply(batch).unwrap();
    }

    fn restart(&mut self) {
        for (index, file) in self.version.manifest().files.iter().enumerate() {
            let path = self.root.path().join(file.name());
            if !path.exists() {
                self.version.link(index, &path).unwrap();
            }
            assert_eq!(runtime::tables::identify(&fs::read(path).unwrap()), *file);
        }
        self.version = self.engine.open(self.version.manifest().clone(), true).unwrap();
    }
}

fn key(number: u64) -> Bytes {
    copy(&number.to_be_bytes())
}

fn batch(rng: &mut Rng, keys: Range<u64>, count: usize) -> Batch {
    let mut batch = Batch::default();
    for _ in 0..count {
        let value = rng.chance(0.8).then(|| key(rng.below(1 << 60)));
        batch.insert(&key(keys.start + rng.below(keys.end - keys.start)), value.as_deref());
    }
    batch
}

fn rows(version: &dyn Version) -> io::Result<BTreeMap<Bytes, Bytes>> {
    version.range(&[0]..&[1]).collect()
}

#[test]
fn a_host_that_restarts_writes_the_same_files_and_reads_the_newest_values() {
    let (mut steady, mut restarted) = (Host::new(), Host::new());
    let (mut rng, mut model) = (Rng::new(1, "tables"), BTreeMap::new());
    for round in 0..100 {
        let start = rng.below(2_000);
        let batch = batch(&mut rng, start..start + 500, 200);
        [&mut steady, &mut restarted].into_iter().for_each(|it| it.apply(&batch));
        model.extend(batch.iter().map(|(key, value)| (copy(key), value.map(copy))));
        if round % 7 == 0 {
            restarted.restart();
        }
        assert_eq!(steady.version.manifest(), restarted.version.manifest(), "{round}");
        let all = rows(&*restarted.version).unwrap();
        assert_eq!(all.len(), model.values().flatten().count());
        for (key, value) in &model {
            assert_eq!(all.get(key), value.as_ref());
            assert_eq!(restarted.version.get(key).unwrap(), *value);
            assert_eq!(steady.version.get(key).unwrap(), *value);
        }
    }
    let trees: Vec<_> = fs::read_dir(&steady.engine.folders.scratch).unwrap().flatten().collect();
    let left = fs::read_dir(trees[0].path().join("tables")).unwrap().count();
    assert_eq!((trees.len(), left), (1, steady.version.manifest().files.len()));
    assert!(left < 20, "{left} files are not compacted");
}

#[test]
fn a_version_outlives_the_compaction_of_its_files_and_can_have_a_second_successor() {
    let (mut host, mut rng) = (Host::new(), Rng::new(2, "tables"));
    let batches: Vec<_> = (0..20).map(|_| batch(&mut rng, 0..300, 100)).collect();
    host.apply(&batches[0]);
    let (old, before) = (Arc::clone(&host.version), rows(&*host.version).unwrap());
    batches[1..].iter().for_each(|it| host.apply(it));
    assert_eq!(rows(&*old).unwrap(), before);
    let again = batches[1..].iter().fold(old, |version, it| version.apply(it).unwrap());
    assert_eq!(again.manifest(), host.version.manifest());
}

#[test]
fn the_work_after_one_flush_does_not_grow_with_the_tree() {
    let (host, mut rng) = (Host::new(), Rng::new(5, "tables"));
    let layout = Layout::decode(&Manifest::default()).unwrap();
    let (tree, _directory) = host.engine.open_tree(&layout, false, |_, _| Ok(())).unwrap();
    for number in 0..150 {
        let flushed = flush(&tree, &batch(&mut rng, 0..1 << 50, 2_000), number).unwrap();
        let first_new = tree.next_table_id();
        compact(&tree, flushed, 20_000..20_001).unwrap();
        let version = tree.current_version();
        let written = bytes_of(version.iter_tables().filter(|it| it.id() >= first_new));
        assert!(written < 2 * u64::from(FIRST_LEVEL_RUNS) * flushed, "{number}: {written}");
        assert!(version.l0().table_count() < FIRST_LEVEL_RUNS.into());
    }
}

#[test]
fn more_files_than_descriptors_are_read_with_a_tiny_cache() {
    let (mut host, count) = (Host::new(), DESCRIPTORS_MAX as u64 + 60);
    for number in 0..count {
        let mut batch = Batch::default();
        batch.insert(&key(3 * number), Some(&key(number)));
        batch.insert(&key(3 * number + 2), Some(&key(number)));
        host.apply(&batch);
    }
    assert_eq!(host.version.manifest().files.len() as u64, count);
    for number in 0..3 * count {
        let expected = (number % 3 != 1).then(|| key(number / 3));
        assert_eq!(host.version.get(&key(number)).unwrap(), expected);
    }
    let open = fs::read_dir("/proc/self/fd").unwrap().flat_map(|it| fs::read_link(it?.path()));
    let open = open.filter(|it| it.starts_with(&host.root)).count();
    assert!(open < DESCRIPTORS_MAX + 30, "{open}");
}

#[test]
fn a_changed_byte_gives_an_error_or_the_right_rows() {
    let (mut host, batch) = (Host::new(), batch(&mut Rng::new(3, "tables"), 0..900, 700));
    host.apply(&batch);
    host.restart();
    let (manifest, all) = (host.version.manifest().clone(), rows(&*host.version).unwrap());
    let path = host.root.path().join(manifest.files[0].name());
    let (intact, mut errors) = (fs::read(&path).unwrap(), 0);
    for at in (0..intact.len()).step_by(5) {
        let mut bytes = intact.clone();
        bytes[at] ^= 1 << (at % 8);
        fs::write(&path, bytes).unwrap();
        let Ok(version) = host.engine.open(manifest.clone(), true) else {
            errors += 1;
            continue;
        };
        let backwards: io::Result<BTreeMap<_, _>> = version.range(&[0]..&[1]).rev().collect();
        let scans = [rows(&*version), backwards].map(|it| it.map(|rows| rows == all));
        let gets = batch.iter().step_by(40).map(|(key, it)| Ok(version.get(key)?.as_deref() == it));
        let results: Vec<_> = gets.chain(scans).collect();
        assert!(results.iter().flatten().all(|is_right| *is_right), "byte {at}");
        errors += usize::from(results.iter().any(Result::is_err));
    }
    assert_eq!(errors, intact.len().div_ceil(5));
}

#[test]
fn a_compaction_does_not_copy_damage_into_new_files() {
    let (mut host, mut rng) = (Host::new(), Rng::new(4, "tables"));
    host.apply(&batch(&mut rng, 0..9_000, 3_000));
    host.restart();
    let path = host.root.path().join(host.version.manifest().files[0].name());
    let mut bytes = fs::read(&path).unwrap();
    bytes[10_000] ^= 1;
    fs::write(path, bytes).unwrap();
    let mut batches = (0..FIRST_LEVEL_RUNS).map(|_| batch(&mut rng, 0..9_000, 100));
    let result = batches.try_fold(Arc::clone(&host.version), |version, it| version.apply(&it));
    assert_eq!(result.err().map(|it| it.kind()), Some(io::ErrorKind::InvalidData));
}
