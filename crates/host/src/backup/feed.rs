//! Checks the files of the feeds that the snapshots of a copy name.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use archive::catalog::Recording;
use archive::tools::FrameReader;
use archive::writer::Store;
use os::files::OsFiles;
use runtime::files::Files;
use runtime::snapshot_files::{self, Lack, Verified};
use wire::cluster::files::{FileList, Span, feed_folder};
use wire::frame::{DATA_HEADER_LENGTH, DataHeader, FrameType, flags};

use super::{CopyError, Directories, Holdings, io_error};

/// The files with events that a copy has for its snapshots. The log has the later events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedFiles {
    /// Number of files.
    pub count: usize,
    /// Their length.
    pub bytes: u64,
    /// A text for each run of events that is missing or damaged, and for each foreign file.
    pub damage: Vec<String>,
    /// A text for each run of events that the members no longer had when the copy was made.
    pub lost: Vec<String>,
    /// The files of this history, by the ids of their services.
    pub spans: BTreeMap<i32, BTreeSet<Span>>,
}

/// Reads the files that the snapshots of `own` name.
pub fn check(own: &Holdings, place: &Directories) -> Result<FeedFiles, CopyError> {
    let mut found = FeedFiles::default();
    for service_id in service_ids(own) {
        let (files, folder) = (&*own.store.files, place.feed_of(service_id));
        let lists = lists(own, service_id);
        let mut check = Check { files, folder: &folder, service_id, found: &mut found };
        check.run(lists).map_err(io_error(&folder))?;
    }
    Ok(found)
}

/// The check of one service's folder.
struct Check<'a> {
    files: &'a dyn Files,
    folder: &'a Path,
    service_id: i32,
    found: &'a mut FeedFiles,
}

impl Check<'_> {
    /// `lists` begins with the newest snapshot. An older one is examined only for the files that do
    /// not lead to a newer one.
    fn run(&mut self, lists: impl Iterator<Item = FileList>) -> io::Result<()> {
        let mut lists = lists.filter(|list| list.end.number > 0).peekable();
        let Some(end) = lists.peek().map(|list| list.end) else { return Ok(()) };
        if self.files.entry(self.folder)?.is_none() {
            if lists.any(|list| list.start().number < list.end.number) {
                self.found.damage.push(format!(
                    "the copy has no feed of service {}, so the events up to {} are missing: there \
                     is no {}. Backups by earlier versions have none, and a new run adds it",
                    self.service_id,
                    end.number,
                    self.folder.display()
                ));
            }
            return Ok(());
        }
        let entries = self.files.list(self.folder)?.into_iter();
        let present: BTreeMap<Span, u64> =
            entries.filter_map(|it| Some((Span::parse(it.name.as_bytes())?, it.length))).collect();
        // Files after the newest snapshot can only be compared with its end.
        let crosses_end = |it: &Span| (it.before.number..it.last.number).contains(&end.number);
        let mut foreign: BTreeSet<Span> =
            present.keys().copied().filter(|it| crosses_end(it) && it.before != end).collect();
        let (mut known, mut examined) = (BTreeSet::new(), BTreeSet::new());
        for list in lists {
            let ends = || list.events.iter().map(|it| it.span.last).chain([list.end]);
            if ends().all(|last| examined.contains(&last)) {
                continue;
            }
            let verified = snapshot_files::verify(self.files, self.folder, &list)?;
            let spans: Vec<Span> = parsed(&verified.files).collect();
            let start = spans.iter().map(|it| it.before.number).fold(list.start().number, i64::min);
            foreign.extend(parsed(&verified.foreign).filter(|it| it.last.number > start));
            self.judge(&verified, &spans, (list.end != end).then(|| list.start().number + 1));
            examined.extend(ends().chain(spans.iter().map(|it| it.last)));
            known.extend(spans);
        }
        for span in foreign.difference(&known) {
            let path = self.folder.join(span.name());
            self.found.damage.push(format!("{} is of another history: remove it", path.display()));
        }
        self.found.count += known.len();
        self.found.bytes += known.iter().filter_map(|it| present.get(it)).sum::<u64>();
        self.found.spans.insert(self.service_id, known);
        Ok(())
    }

    /// Tells missing and damaged events from those that the members had not either.
    /// `first_of_older` is the first event of a snapshot other than the newest, for which expiries
    /// are not noted.
    fn judge(&mut self, verified: &Verified, spans: &[Span], first_of_older: Option<i64>) {
        for &Lack { first, last, is_lost } in &verified.lacking {
            let events = format!("feed of service {}: events {first} to {last}", self.service_id);
            let FeedFiles { damage, lost, .. } = self.found;
            let (texts, text) = match spans.iter().find(|it| overlaps(it, (first, last))) {
                Some(span) => (damage, format!("{events} are damaged, in {}", span.name())),
                None if is_lost => (lost, format!("{events} were on no member")),
                None if first_of_older == Some(first) => {
                    (lost, format!("{events} of an older snapshot are not in the copy"))
                }
                None => (damage, format!("{events} are missing")),
            };
            if !texts.contains(&text) {
                texts.push(text);
            }
        }
    }
}

/// Moves the files that a restore or a backup has left in the cluster directory to
/// `coracle.feed.dir`, if that is set and exists. Call this before the service starts. Blocks.
pub(crate) fn move_to_feed_directory(service: &cluster_service::Config) -> io::Result<()> {
    let Some(parent) = service.feed_directory.as_ref().filter(|it| it.is_dir()) else {
        return Ok(());
    };
    let [from, to] =
        [&service.directory, parent].map(|it| it.join(feed_folder(service.service_id)));
    let id = |path: &Path| fs::metadata(path).map(|it| (it.dev(), it.ino())).ok();
    if id(&from).is_none() || id(&from) == id(&to) {
        return Ok(());
    }
    let with_paths = |error: io::Error| {
        io::Error::other(format!("cannot move {} to {}: {error}", from.display(), to.display()))
    };
    snapshot_files::put_back(&OsFiles, &from, &to).map_err(with_paths)?;
    // An earlier run may have ended before its sync.
    if to.is_dir() {
        OsFiles.sync_directory(&to).map_err(with_paths)?;
    }
    for entry in OsFiles.list(&from)?.iter().filter(|it| to.join(&it.name).is_file()) {
        OsFiles.remove(&from.join(&entry.name)).map_err(with_paths)?;
    }
    // The folder stays if it has anything else.
    let _ = fs::remove_dir(&from);
    Ok(())
}

/// Whether a file has any event of a run.
pub const fn overlaps(span: &Span, (first, last): (i64, i64)) -> bool {
    span.before.number < last && first <= span.last.number
}

/// The events of the files with these names.
pub fn parsed(names: &[String]) -> impl Iterator<Item = Span> {
    names.iter().filter_map(|name| Span::parse(name.as_bytes()))
}

/// The services that have snapshots.
pub fn service_ids(own: &Holdings) -> BTreeSet<i32> {
    own.snapshots.iter().map(|entry| entry.service_id).filter(|&id| id >= 0).collect()
}

/// The lists of a service's snapshots, the newest first, without those that cannot be read.
pub fn lists(own: &Holdings, service_id: i32) -> impl Iterator<Item = FileList> {
    let mut entries = own.snapshots.clone();
    entries.retain(|it| it.service_id == service_id);
    entries.sort_by_key(|entry| entry.position);
    entries
        .into_iter()
        .rev()
        .filter_map(|entry| read_list(&own.store, own.recording(entry.recording_id)?))
}

pub(super) fn read_list(store: &Store, recording: &Recording) -> Option<FileList> {
    let range = recording.start_position..archive::tools::end(store, recording).ok()?;
    let mut frames = FrameReader::new(store, recording, range, true);
    let (mut list, mut message) = (FileList::default(), Vec::new());
    loop {
        let (_, frame) = frames.next_frame().ok()??;
        let header = DataHeader::read(frame)?;
        if header.frame_type == FrameType::PADDING {
            continue;
        }
        let length = usize::try_from(header.frame_length).ok()?;
        message.extend_from_slice(frame.get(DATA_HEADER_LENGTH..length)?);
        if header.flags & flags::END != 0 && !list.read(&std::mem::take(&mut message)) {
            return Some(list);
        }
    }
}
