//! The disk images that a power cut could leave, built from a [`Journal`](crate::journal::Journal).
//!
//! Everything that was synced is kept. Later changes are kept or lost, in any combination:
//!
//! - Each sector of 512 bytes has the content that it had at the last sync, or after any later
//!   write.
//! - Each file has the length that it had at the last sync, or at any later time.
//! - Each creation, renaming and removal of a path since the last sync of its directory is kept or
//!   lost.
//!
//! Writes of one sector and renames are atomic. Real file systems lose no more than this model
//! allows. Journaling file systems, such as ext4, lose less.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::EpochNanos;
use runtime::random::Rng;

use crate::journal::{Event, FileId};

/// Bytes that a disk writes atomically.
pub const SECTOR: usize = 512;

/// If at most this many images are possible after an event, all of them are built. Otherwise a
/// random sample is built.
const ENUMERATED_MAX: usize = 64;

/// The directories and files of a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Image {
    /// Directories.
    pub directories: BTreeSet<PathBuf>,
    /// Files and their bytes.
    pub files: BTreeMap<PathBuf, Arc<Vec<u8>>>,
    /// When each file was last written. Files without an entry have time 0.
    pub modified: BTreeMap<PathBuf, EpochNanos>,
}

/// The index of an event, and the content of a sector after it.
type SectorVersion = (usize, Box<[u8]>);

/// The content of one file, and its changes since the last sync.
#[derive(Clone, Default)]
struct Content {
    /// The content as processes see it.
    current: Vec<u8>,
    /// The content at the last sync.
    durable: Arc<Vec<u8>>,
    /// Index of the sync event that produced `durable`.
    synced: usize,
    /// By sector: every content since the last sync, each with the index of the event that wrote
    /// it.
    sectors: BTreeMap<usize, Vec<SectorVersion>>,
    /// The changes of the length since the last sync, as pairs: index of the event, new length.
    lengths: Vec<(usize, usize)>,
}

/// What a path refers to.
#[derive(Clone)]
enum Target {
    Directory,
    File(FileId),
}

/// A change of the paths on a disk.
enum Change {
    /// A file or directory was created.
    Create(PathBuf, Target),
    /// A file was renamed: the old path, the new path, the file.
    Rename(PathBuf, PathBuf, Target),
    /// A path and all paths below it were removed.
    Remove(PathBuf),
}

/// The state of a disk after the events applied so far.
#[derive(Default)]
pub struct Disk {
    /// Number of events applied so far.
    applied: usize,
    files: BTreeMap<FileId, Content>,
    /// The paths as processes see them.
    current: BTreeMap<PathBuf, Target>,
    /// The durable paths: what each directory contained at its last sync.
    durable: BTreeMap<PathBuf, Target>,
    /// Changes of paths that are not durable, each with the index of its event.
    changes: Vec<(usize, Change)>,
}

/// Something that a power cut keeps or loses as a whole: one change of a path, the length of one
/// file, or one sector. There are units only for what has changed since the last sync. Each has the
/// indices of the events that changed it, oldest first. A power cut leaves a unit in its durable
/// state, or in the state after any of these events.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AtomicUnit(Vec<usize>);

/// One possible result of a power cut. It has one number for each change of a path, and for each
/// file length and sector that changed since the last sync. The number 0 selects the durable state,
/// 1 selects the state after the first change, and so on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cut(Vec<usize>);

impl Disk {
    /// How many events have been applied.
    #[must_use]
    pub const fn applied(&self) -> usize {
        self.applied
    }

    /// Applies the next event.
    pub fn apply(&mut self, event: &Event) {
        let event_index = self.applied;
        self.applied += 1;
        match event {
            Event::Created { path, file } => {
                self.files.insert(*file, Content::default());
                self.add_path(event_index, path, Target::File(*file));
            }
            Event::CreatedDirectory { path } => self.add_path(event_index, path, Target::Directory),
            Event::Wrote { file, offset, bytes } => {
                if let Some(content) = self.files.get_mut(file) {
                    content.write(
                        event_index,
                        usize::try_from(*offset).unwrap_or(usize::MAX),
                        bytes,
                    );
                }
            }
            Event::Resized { file, length } => {
                if let Some(content) = self.files.get_mut(file) {
                    content.resize(event_index, usize::try_from(*length).unwrap_or(usize::MAX));
                }
            }
            Event::Synced { file } => {
                if let Some(content) = self.files.get_mut(file) {
                    content.sync(event_index);
                }
            }
            Event::Renamed { from, to } => {
                if let Some(target) = self.current.remove(from) {
                    self.current.insert(to.clone(), target.clone());
                    let change = Change::Rename(from.clone(), to.clone(), target);
                    self.changes.push((event_index, change));
                }
            }
            Event::Removed { path } => {
                self.current.retain(|other, _| !other.starts_with(path));
                self.changes.push((event_index, Change::Remove(path.clone())));
            }
            Event::SyncedDirectory { path } => self.sync_directory(path),
            Event::Marked { .. } => {}
        }
    }

    fn add_path(&mut self, event_index: usize, path: &Path, target: Target) {
        self.current.insert(path.to_path_buf(), target.clone());
        self.changes.push((event_index, Change::Create(path.to_path_buf(), target)));
    }

    fn sync_directory(&mut self, directory: &Path) {
        let is_inside = |path: &Path| path.parent() == Some(directory);
        let mut remaining = Vec::new();
        for (event_index, change) in std::mem::take(&mut self.changes) {
            let is_durable = match &change {
                Change::Create(path, _) | Change::Remove(path) => is_inside(path),
                // Production code renames files only within a directory.
                Change::Rename(from, to, _) => is_inside(from) && is_inside(to),
            };
            if is_durable {
                change.apply(&mut self.durable);
            } else {
                remaining.push((event_index, change));
            }
        }
        self.changes = remaining;
    }

    /// Everything that has changed since the last sync, in the order that a [`Cut`] uses.
    fn units(&self) -> Vec<AtomicUnit> {
        let mut units: Vec<AtomicUnit> = Vec::new();
        units.extend(self.changes.iter().map(|(event_index, _)| AtomicUnit(vec![*event_index])));
        for content in self.files.values() {
            units.extend(content.units().map(AtomicUnit));
        }
        units
    }

    /// The result of killing all processes without a power cut: every change is kept.
    #[must_use]
    pub fn killed(&self) -> Cut {
        Cut(self.units().iter().map(|unit| unit.0.len()).collect())
    }

    /// Possible results of a power cut after the applied events. If there are at most 64, all of
    /// them are returned, whatever `count` is.
    ///
    /// Otherwise `count` results are returned. The first one loses all changes since the last sync,
    /// the second one loses nothing, and all further ones are random. With equal random numbers, a
    /// greater `count` only appends results.
    #[must_use]
    pub fn cuts(&self, count: usize, rng: &mut Rng) -> Vec<Cut> {
        let units = self.units();
        let total = units.iter().try_fold(1_usize, |total, unit| {
            total.checked_mul(unit.0.len() + 1).filter(|total| *total <= ENUMERATED_MAX)
        });
        let Some(total) = total else {
            return (0..count).map(|index| sample_cut(&units, index, rng)).collect();
        };
        // Each index below `total` stands for a different combination. The index is divided by the
        // number of states of the first unit. The remainder selects the state of that unit, and the
        // quotient selects the states of the other units in the same way.
        let nth = |mut index: usize| {
            let choice = units.iter().map(|unit| {
                let options = unit.0.len() + 1;
                let chosen = index % options;
                index /= options;
                chosen
            });
            Cut(choice.collect())
        };
        (0..total).map(nth).collect()
    }

    /// A hash that identifies the disk image that `cut` produces. Cuts with equal hashes have equal
    /// images, even if the power was cut after different events of a run. So only one of them needs
    /// a check.
    #[must_use]
    pub fn key(&self, cut: &Cut) -> u64 {
        let mut hasher = DefaultHasher::new();
        let mut choice = cut.0.iter().copied();
        for (path, target) in self.paths(&mut choice) {
            path.hash(&mut hasher);
            if let Target::File(file) = target {
                file.hash(&mut hasher);
            }
        }
        // Hashes the indices of events instead of the content. `synced` identifies the durable
        // content. The chosen events identify the length and the sectors that differ from the
        // durable ones.
        for content in self.files.values() {
            content.synced.hash(&mut hasher);
            let chosen_events = content.units().map(|events| {
                let chosen = choice.next().filter(|chosen| *chosen > 0)?;
                events.get(chosen - 1).copied()
            });
            chosen_events.for_each(|state| state.hash(&mut hasher));
        }
        hasher.finish()
    }

    /// The paths that a power cut leaves. `choice` has the numbers of a [`Cut`]. This function
    /// takes the first ones, which belong to the changes of paths.
    fn paths(&self, choice: &mut impl Iterator<Item = usize>) -> BTreeMap<PathBuf, Target> {
        let mut paths = self.durable.clone();
        for (_, change) in &self.changes {
            if choice.next() == Some(1) {
                change.apply(&mut paths);
            }
        }
        paths
    }

    /// The directories and files that a power cut leaves.
    #[must_use]
    pub fn image(&self, cut: &Cut) -> Image {
        let mut choice = cut.0.iter().copied();
        let paths = self.paths(&mut choice);
        let mut contents: BTreeMap<FileId, Arc<Vec<u8>>> = BTreeMap::new();
        for (file, content) in &self.files {
            contents.insert(*file, content.after_power_cut(&mut choice));
        }
        let mut image = Image::default();
        for (path, target) in paths {
            // Without its directory a path is lost. The root directory is never lost.
            let parent = path.parent().filter(|parent| parent.parent().is_some());
            if parent.is_some_and(|parent| !image.directories.contains(parent)) {
                continue;
            }
            match target {
                Target::Directory => drop(image.directories.insert(path)),
                Target::File(file) => {
                    let bytes = contents.get(&file).cloned().unwrap_or_default();
                    image.files.insert(path, bytes);
                }
            }
        }
        image
    }
}

/// Returns one possible result of a power cut. Index 0 loses all changes since the last sync, index
/// 1 keeps all of them. Further results are random. Depending on the index, such a result keeps one
/// of the following:
///
/// - all changes before one event,
/// - all changes before one event, and some of the units that this event changed,
/// - the changes of all units except one,
/// - the changes of only one unit,
/// - any mixture.
fn sample_cut(units: &[AtomicUnit], index: usize, rng: &mut Rng) -> Cut {
    let newest = |unit: &AtomicUnit| unit.0.len();
    let pick = |rng: &mut Rng| rng.below(units.len().max(1) as u64) as usize;
    match index {
        0 => return Cut(vec![0; units.len()]),
        1 => return Cut(units.iter().map(newest).collect()),
        _ => {}
    }
    let pick_event = |rng: &mut Rng| {
        let unit = &units[pick(rng)].0;
        unit[rng.below(unit.len() as u64) as usize]
    };
    let events_before =
        |unit: &AtomicUnit, end: usize| unit.0.iter().filter(|event| **event < end).count();
    Cut(match index % 5 {
        0 => {
            let event = pick_event(rng);
            units.iter().map(|unit| events_before(unit, event)).collect()
        }
        1 => {
            let event = pick_event(rng);
            let torn = |unit: &AtomicUnit| {
                let before = events_before(unit, event);
                before + usize::from(unit.0.contains(&event) && rng.chance(0.5))
            };
            units.iter().map(torn).collect()
        }
        2 => {
            let missing = pick(rng);
            let choose = |(at, unit)| if at == missing { 0 } else { newest(unit) };
            units.iter().enumerate().map(choose).collect()
        }
        3 => {
            let only = pick(rng);
            let choose = |(at, unit)| if at == only { newest(unit) } else { 0 };
            units.iter().enumerate().map(choose).collect()
        }
        _ => {
            let keep_probability = [0.1, 0.5, 0.9][rng.below(3) as usize];
            let any = |unit: &AtomicUnit| match rng.chance(keep_probability) {
                true => 1 + rng.below(unit.0.len() as u64) as usize,
                false => 0,
            };
            units.iter().map(any).collect()
        }
    })
}

impl Change {
    fn apply(&self, paths: &mut BTreeMap<PathBuf, Target>) {
        match self {
            Self::Create(path, target) => drop(paths.insert(path.clone(), target.clone())),
            Self::Rename(from, to, target) => {
                paths.remove(from);
                paths.insert(to.clone(), target.clone());
            }
            Self::Remove(path) => paths.retain(|other, _| !other.starts_with(path)),
        }
    }
}

impl Content {
    fn write(&mut self, event_index: usize, offset: usize, bytes: &[u8]) {
        let end = offset.saturating_add(bytes.len());
        if end > self.current.len() {
            self.current.resize(end, 0);
            self.lengths.push((event_index, end));
        }
        let before = self.current[offset..end].to_vec();
        self.current[offset..end].copy_from_slice(bytes);
        if before != bytes {
            self.record_sectors(event_index, offset, end);
        }
    }

    fn resize(&mut self, event_index: usize, length: usize) {
        let old = self.current.len();
        if length == old {
            return;
        }
        // The removed bytes become zeros first, as a change of their sectors. If the file grows
        // again before the zeros are on the disk, a power cut may bring the removed bytes back.
        if length < old {
            self.current[length..].fill(0);
            self.record_sectors(event_index, length, old);
        }
        self.current.resize(length, 0);
        self.lengths.push((event_index, length));
    }

    /// Records the sectors of a range that differ from their last recorded content.
    fn record_sectors(&mut self, event_index: usize, begin: usize, end: usize) {
        for sector in begin / SECTOR..end.div_ceil(SECTOR) {
            let range = sector * SECTOR..((sector + 1) * SECTOR).min(self.current.len());
            let new = &self.current[range.clone()];
            let states = self.sectors.get(&sector);
            let is_same = match states.and_then(|states| states.last()) {
                Some((_, last)) => equals_padded(last, new),
                None => equals_padded(self.durable.get(range.start..).unwrap_or(&[]), new),
            };
            if !is_same {
                self.sectors.entry(sector).or_default().push((event_index, new.into()));
            }
        }
    }

    fn sync(&mut self, event_index: usize) {
        if !self.sectors.is_empty() || !self.lengths.is_empty() {
            self.durable = Arc::new(self.current.clone());
            self.synced = event_index;
            self.sectors.clear();
            self.lengths.clear();
        }
    }

    /// The events that changed the length since the last sync, then those of each changed sector.
    fn units(&self) -> impl Iterator<Item = Vec<usize>> {
        let lengths = (!self.lengths.is_empty()).then_some(&self.lengths);
        let lengths =
            lengths.into_iter().map(|it| it.iter().map(|(event_index, _)| *event_index).collect());
        let sectors = self.sectors.values();
        lengths.chain(sectors.map(|it| it.iter().map(|(event_index, _)| *event_index).collect()))
    }

    /// The content that a power cut leaves. `choice` has the numbers of a [`Cut`]; this function
    /// takes those of the length and sectors of this file.
    fn after_power_cut(&self, choice: &mut impl Iterator<Item = usize>) -> Arc<Vec<u8>> {
        let mut length = self.durable.len();
        if !self.lengths.is_empty()
            && let Some(chosen) = choice.next().filter(|chosen| *chosen > 0)
        {
            length = self.lengths[chosen - 1].1;
        }
        let mut content = Arc::clone(&self.durable);
        if length != content.len() {
            Arc::make_mut(&mut content).resize(length, 0);
        }
        for (sector, states) in &self.sectors {
            let Some(chosen) = choice.next().filter(|chosen| *chosen > 0) else { continue };
            let state = &states[chosen - 1].1;
            let begin = (sector * SECTOR).min(length);
            let end = (begin + SECTOR).min(length);
            let target = &mut Arc::make_mut(&mut content)[begin..end];
            target.fill(0);
            let count = target.len().min(state.len());
            target[..count].copy_from_slice(&state[..count]);
        }
        content
    }
}

/// Whether a sector still has its old content. If `new` is longer, the rest of `new` must be zeros.
/// If `old` is longer, the rest of `old` is ignored: it lies outside of the sector or of the file.
fn equals_padded(old: &[u8], new: &[u8]) -> bool {
    let count = old.len().min(new.len());
    old[..count] == new[..count] && new[count..].iter().all(|&byte| byte == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(events: &[Event]) -> Disk {
        let mut disk = Disk::default();
        events.iter().for_each(|event| disk.apply(event));
        disk
    }

    fn images(events: &[Event], count: usize) -> Vec<Image> {
        let disk = disk(events);
        let cuts = disk.cuts(count, &mut Rng::new(1, "images"));
        cuts.iter().map(|cut| disk.image(cut)).collect()
    }

    /// Events that create the file `/a/f`. The last one makes its path durable.
    fn created() -> Vec<Event> {
        let (path, file) = (PathBuf::from("/a/f"), FileId(0));
        vec![
            Event::CreatedDirectory { path: PathBuf::from("/a") },
            Event::SyncedDirectory { path: PathBuf::from("/") },
            Event::Created { path, file },
            Event::SyncedDirectory { path: PathBuf::from("/a") },
        ]
    }

    fn wrote(offset: u64, bytes: &[u8]) -> Event {
        Event::Wrote { file: FileId(0), offset, bytes: bytes.into() }
    }

    fn contents(images: &[Image]) -> BTreeSet<Vec<u8>> {
        let files = images.iter().filter_map(|image| image.files.get(Path::new("/a/f")));
        files.map(|bytes| bytes.to_vec()).collect()
    }

    #[test]
    fn synced_content_is_in_every_image() {
        let mut events = created();
        events.extend([wrote(0, b"safe"), Event::Synced { file: FileId(0) }]);
        let images = images(&events, 100);
        assert_eq!(contents(&images), BTreeSet::from([b"safe".to_vec()]));
    }

    #[test]
    fn each_sector_of_a_write_is_kept_or_lost_independently() {
        let mut events = created();
        events.extend([
            Event::Resized { file: FileId(0), length: 1024 },
            Event::Synced { file: FileId(0) },
            wrote(510, b"xxyy"),
        ]);
        let possible = contents(&images(&events, 100));
        let halves: BTreeSet<&[u8]> = possible.iter().map(|bytes| &bytes[510..514]).collect();
        let all: [&[u8]; 4] = [b"\0\0\0\0", b"xx\0\0", b"\0\0yy", b"xxyy"];
        assert_eq!(halves, BTreeSet::from(all));
    }

    #[test]
    fn a_rename_is_atomic_and_paths_that_were_not_synced_may_be_lost() {
        let mut events = created();
        events.push(Event::Renamed { from: "/a/f".into(), to: "/a/g".into() });
        let paths: BTreeSet<Vec<PathBuf>> =
            images(&events, 100).iter().map(|it| it.files.keys().cloned().collect()).collect();
        assert_eq!(paths, BTreeSet::from([vec!["/a/f".into()], vec!["/a/g".into()]]));
        // Without the last event, the path of the new file is not durable.
        let lost = images(&created()[..3], 100);
        assert_eq!(lost.iter().filter(|image| image.files.is_empty()).count(), 1);
    }

    #[test]
    fn the_first_sampled_image_loses_all_changes_and_the_second_keeps_all() {
        let mut events = created();
        events.push(wrote(0, &vec![7; 40 * SECTOR]));
        let drawn = images(&events, 50);
        assert_eq!(drawn.len(), 50);
        assert!(drawn[0].files[Path::new("/a/f")].is_empty());
        assert_eq!(*drawn[1].files[Path::new("/a/f")], vec![7; 40 * SECTOR]);
        // The other images are random, and some of them are equal.
        assert!(contents(&drawn).len() > 15);
    }

    #[test]
    fn a_kill_leaves_everything_and_results_with_equal_keys_have_equal_images() {
        let mut events = created();
        events.extend([wrote(0, b"safe"), Event::Synced { file: FileId(0) }, wrote(0, b"more")]);
        let disk = disk(&events);
        assert_eq!(*disk.image(&disk.killed()).files[Path::new("/a/f")], b"more");
        let cuts = disk.cuts(10, &mut Rng::new(1, "images"));
        for cut in &cuts {
            for other in &cuts {
                let is_same = disk.image(cut) == disk.image(other);
                assert_eq!(disk.key(cut) == disk.key(other), is_same);
            }
        }
    }
}
