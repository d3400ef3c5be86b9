//! Trees with short files, against a map in memory and against the library's own tree.

use std::collections::BTreeMap;

use lsm_tree::AbstractTree as _;
use runtime::random::Rng;

use super::compaction::YOUNG_RUNS_MAX;
use super::*;

struct Host {
    engine: LsmEngine,
    version: Arc<dyn Version>,
    root: TempDir,
}

impl Host {
    /// In memory, because the library syncs each file.
    fn new() -> Self {
        let root = TempDir::new_in("/dev/shm").unwrap();
        let folders = Folders { shelf: root.path().into(), scratch: root.path().join("scratch") };
        let engine = LsmEngine::new(folders, 16 << 10);
        Self { version: engine.open(Manifest::default(), true).unwrap(), engine, root }
    }

    fn apply(&mut self, batch: &Batch) {
        self.version = self.version.apply(batch).unwrap();
    }

    fn open_files(&self) -> usize {
        let open = fs::read_dir("/proc/self/fd").unwrap().flat_map(|it| fs::read_link(it?.path()));
        open.filter(|it| it.starts_with(&self.root)).count()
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

fn copy(bytes: &[u8]) -> Bytes {
    Bytes::from(bytes)
}

fn key(number: u64) -> Bytes {
    copy(&number.to_be_bytes())
}

fn batch(rng: &mut Rng, keys: Range<u64>, count: usize) -> Batch {
    let mut batch = Batch::new(true);
    for _ in 0..count {
        let value = rng.chance(0.8).then(|| key(rng.below(1 << 60)));
        batch.insert(&key(keys.start + rng.below(keys.end - keys.start)), value.as_deref());
    }
    batch
}

fn rows(version: &dyn Version) -> io::Result<BTreeMap<Bytes, Bytes>> {
    only_rows(version.range(&[0]..&[1]))
}

fn only_rows(
    entries: impl Iterator<Item = io::Result<(Bytes, Option<Bytes>)>>,
) -> io::Result<BTreeMap<Bytes, Bytes>> {
    entries.filter_map(|it| it.map(|(key, value)| Some((key, value?))).transpose()).collect()
}

#[test]
fn a_host_that_restarts_writes_the_same_files_and_reads_the_newest_values() {
    let (mut steady, mut restarted) = (Host::new(), Host::new());
    let (mut rng, mut model) = (Rng::new(1, "tables"), BTreeMap::new());
    for round in 0..40 {
        let start = rng.below(2_000);
        let batch = batch(&mut rng, start..start + 500, 200);
        [&mut steady, &mut restarted].into_iter().for_each(|it| it.apply(&batch));
        model.extend(batch.sorted().iter().map(|(key, value)| (copy(key), value.map(copy))));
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
    let left = fs::read_dir(trees[0].path()).unwrap().count();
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

/// Returns the length of the files that this has written and kept.
fn apply(tree: &mut Tree, batch: &Batch) -> u64 {
    let (first_new, flushed) = (tree.next_id, tree.flush(&batch.sorted()).unwrap());
    tree.compact(&flushed).unwrap();
    tree.files().filter(|(_, it)| it.table.id() >= first_new).map(|(_, it)| it.name.length).sum()
}

fn length_of(manifest: &Manifest) -> u64 {
    manifest.files.iter().map(|it| it.length).sum()
}

/// A row of 100 bytes that does not compress.
fn row(rng: &mut Rng) -> Vec<u8> {
    (0..23).flat_map(|_| (rng.below(1 << 32) as u32).to_le_bytes()).collect()
}

#[test]
fn the_work_after_one_flush_does_not_grow_with_the_tree() {
    let (host, mut rng) = (Host::new(), Rng::new(5, "tables"));
    let mut tree = host.engine.open_tree(&Manifest::default(), false).unwrap();
    let (mut flushed, mut total) = (0, 0);
    for number in 0..80 {
        let mut batch = Batch::new(true);
        (0..400).for_each(|_| _ = batch.insert(&key(rng.below(1 << 50)), Some(&row(&mut rng))));
        let written = apply(&mut tree, &batch);
        (flushed, total) = (if number == 0 { written } else { flushed }, total + written);
        assert!(written < 5 * YOUNG_RUNS_MAX as u64 * flushed, "{number}: {written}");
        assert!(tree.young < YOUNG_RUNS_MAX && tree.runs.len() - tree.young <= 3);
    }
    assert!(total < 7 * 80 * flushed, "each row was written {} times", total / 80 / flushed);
}

#[test]
fn a_table_that_keeps_its_size_keeps_its_space() {
    const ROWS: u64 = 4_000;
    for (kind, has_filters) in [
        ("queue", true),
        ("queue", false),
        ("removals", true),
        ("removals", false),
        ("updates", true),
    ] {
        let (host, mut rng) = (Host::new(), Rng::new(6, kind));
        let mut tree = host.engine.open_tree(&Manifest::default(), has_filters).unwrap();
        let (mut keys, mut batch, mut written) = (vec![None; ROWS as usize], Batch::new(true), 0);
        for number in 0..5 * ROWS {
            let slot =
                if kind == "queue" || number < ROWS { number % ROWS } else { rng.below(ROWS) };
            let new = match kind {
                "queue" => number,
                "removals" => rng.below(1 << 50),
                _ => slot,
            };
            keys[slot as usize].replace(new).inspect(|old| _ = batch.insert(&key(*old), None));
            batch.insert(&key(new), Some(&row(&mut rng)));
            if number % 500 == 499 {
                written += apply(&mut tree, &batch.take());
                let length = length_of(&tree.manifest().unwrap());
                assert!(length < 250 * ROWS, "{kind}, after {number} rows: {length} bytes");
            }
        }
        let times = written as f64 / (5 * 100 * ROWS) as f64;
        assert!(times < if kind == "queue" { 1.7 } else { 4.0 }, "{kind}: written {times} times");
        keys.sort_unstable();
        let found = only_rows(Arc::new(tree).entries(&[0]..&[1])).unwrap().into_keys();
        assert!(found.eq(keys.into_iter().flatten().map(key)), "{kind}");
    }
}

#[test]
fn removed_rows_leave_no_file_marker_or_descriptor() {
    let (mut host, mut rng) = (Host::new(), Rng::new(7, "tables"));
    let (mut all, mut none) = (Batch::new(true), Batch::new(true));
    (0..5_000).for_each(|it| _ = all.insert(&key(2 * it), Some(&row(&mut rng))));
    (0..12_000).for_each(|it| _ = none.insert(&key(it), None));
    host.apply(&all);
    assert_eq!(rows(&*host.version).unwrap().len(), 5_000);
    assert!(host.open_files() > 10);
    host.apply(&none);
    assert_eq!((&host.version.manifest().files[..], host.open_files()), (&[][..], 0));
    host.restart();
    host.apply(&all);
    assert_eq!(rows(&*host.version).unwrap().len(), 5_000);
    host.version = host.engine.open(Manifest::default(), true).unwrap();
    assert_eq!(host.open_files(), 0);
}

#[test]
fn long_keys_take_little_more_than_their_length_and_hardly_any_memory() {
    let (host, mut rng, mut batch) = (Host::new(), Rng::new(8, "tables"), Batch::new(true));
    let tree = host.engine.open_tree(&Manifest::default(), true).unwrap();
    for _ in 0..600 {
        batch.insert(&(0..40).flat_map(|_| row(&mut rng)).collect::<Vec<_>>(), Some(&[]));
    }
    let mut writer = writer::RunWriter::new(&tree.home, 0, 64 << 20, 3_680);
    for (key, _) in batch.sorted().iter() {
        let entry =
            lsm_tree::InternalValue::from_components(key, [], 0, lsm_tree::ValueType::Value);
        writer.add(entry).unwrap();
    }
    let file = writer.finish().unwrap().remove(0);
    let in_memory = [Some(file.table.regions.tli), file.table.regions.filter_tli];
    let in_memory: u32 = in_memory.iter().flatten().map(|it| it.size()).sum();
    assert!(file.name.length < file.bytes() * 5 / 4 && u64::from(in_memory) < file.bytes() / 100);
}

/// Members of format 8 let the library open and change their trees.
#[test]
fn the_library_continues_a_tree_and_the_space_of_its_removals_comes_back() {
    let (mut host, mut rng, mut model) = (Host::new(), Rng::new(9, "tables"), BTreeMap::new());
    for _ in 0..30 {
        let batch = batch(&mut rng, 0..20_000, 1_000);
        model.extend(batch.sorted().iter().map(|(key, value)| (copy(key), value.map(copy))));
        host.apply(&batch);
    }
    host.restart();
    let (own, directory) = (host.version.manifest().clone(), host.root.path().join("library"));
    let (words, library) = own.bytes.split_at(16 * (1 + own.files.len()));
    let mut words = words.as_chunks().0.iter().map(|it| u64::from_le_bytes(*it)).step_by(2);
    let batches = words.next().unwrap();
    fs::create_dir_all(directory.join("tables")).unwrap();
    for (index, id) in words.enumerate() {
        host.version.link(index, &directory.join(format!("tables/{id}"))).unwrap();
    }
    fs::write(directory.join("v0"), library).unwrap();
    fs::write(directory.join("current"), [0; 25]).unwrap();
    let config = lsm_tree::Config::new(&directory, Default::default(), Default::default());
    let lsm_tree::AnyTree::Standard(tree) = config.open().unwrap() else { unreachable!() };
    model.retain(|_, value| value.is_some());
    assert_eq!(tree.len(SeqNo::MAX, None).unwrap(), model.len());
    for removed in model.split_off(&key(2_000)).into_keys() {
        tree.remove(&removed[..], batches);
    }
    tree.flush_active_memtable(SeqNo::MAX).unwrap();
    tree.compact(Arc::new(lsm_tree::compaction::Leveled::default().with_l0_threshold(99)), 0)
        .unwrap();

    let (current, mut theirs) = (tree.current_version(), Manifest::default());
    let mut words = vec![batches + 1, tree.next_table_id()];
    for table in current.iter_tables() {
        let bytes = fs::read(&*table.path).unwrap();
        let [name, ending] =
            [0, bytes.len() - 1024].map(|it| runtime::tables::identify(&bytes[it..]));
        words.extend([table.id(), ending.checksum as u64]);
        fs::write(host.root.path().join(name.name()), bytes).unwrap();
        theirs.files.push(name);
    }
    theirs.bytes.extend(words.into_iter().flat_map(u64::to_le_bytes));
    theirs.bytes.extend(fs::read(directory.join(format!("v{}", current.id()))).unwrap());
    host.version = host.engine.open(theirs, true).unwrap();
    while host.version.is_due() {
        let found = rows(&*host.version).unwrap();
        assert!(
            found
                .iter()
                .map(|(key, it)| (key, Some(it)))
                .eq(model.iter().map(|(key, it)| (key, it.as_ref())))
        );
        host.apply(&Batch::new(true));
    }
    assert!(length_of(host.version.manifest()) < length_of(&own) / 4);
}

#[test]
fn short_files_are_put_together_and_files_that_were_closed_are_read_again() {
    let mut host = Host::new();
    for number in 0..50 {
        let mut batch = Batch::new(true);
        batch.insert(&key(number), Some(&key(number)));
        host.apply(&batch);
    }
    assert!(host.version.manifest().files.len() < 8 && !host.version.is_due());
    assert!(host.version.get(&key(0)).unwrap().is_some() && host.open_files() > 0);
    host.version.close_files();
    assert_eq!((host.open_files(), rows(&*host.version).unwrap().len()), (0, 50));
}

#[test]
fn a_changed_byte_gives_an_error_or_the_right_rows() {
    let (mut host, batch) = (Host::new(), batch(&mut Rng::new(3, "tables"), 0..900, 700));
    host.apply(&batch);
    host.restart();
    let (manifest, all) = (host.version.manifest().clone(), rows(&*host.version).unwrap());
    let path = host.root.path().join(manifest.files[0].name());
    let (intact, mut errors) = (fs::read(&path).unwrap(), 0);
    for at in (0..intact.len()).step_by(23) {
        let mut bytes = intact.clone();
        bytes[at] ^= 1 << (at % 8);
        fs::write(&path, bytes).unwrap();
        let Ok(version) = host.engine.open(manifest.clone(), true) else {
            errors += 1;
            continue;
        };
        let backwards = only_rows(version.range(&[0]..&[1]).rev());
        let scans = [rows(&*version), backwards].map(|it| it.map(|rows| rows == all));
        let gets =
            batch.arrivals().step_by(40).map(|(key, it)| Ok(version.get(key)?.as_deref() == it));
        let results: Vec<_> = gets.chain(scans).collect();
        assert!(results.iter().flatten().all(|is_right| *is_right), "byte {at}");
        errors += usize::from(results.iter().any(Result::is_err));
    }
    assert_eq!(errors, intact.len().div_ceil(23));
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
    let mut batches = (0..YOUNG_RUNS_MAX).map(|_| batch(&mut rng, 0..9_000, 100));
    let result = batches.try_fold(Arc::clone(&host.version), |version, it| version.apply(&it));
    assert_eq!(result.err().map(|it| it.kind()), Some(io::ErrorKind::InvalidData));
}
