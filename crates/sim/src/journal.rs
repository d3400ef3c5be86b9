//! A journal of the changes to the files below one directory, in order. From it,
//! [`crash`](crate::crash) builds the images that a power cut could leave.
//!
//! The journal has only files that are created after [`World::watch`](crate::World::watch). Stores
//! to mapped files cannot be observed, so the journal compares the content of these files with what
//! it has recorded. It compares all mapped files whenever a test calls `Journal::mark`. It compares
//! a single file when that file is synced, written or resized.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use crate::inode::Inode;
use crate::lock;

/// Identifies a file, whatever its path is. Ids are counted from 0 in the order of creation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub usize);

/// A change to files, or a mark between changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A file was created.
    Created {
        /// Its path.
        path: PathBuf,
        /// The file.
        file: FileId,
    },
    /// A directory was created.
    CreatedDirectory {
        /// Its path.
        path: PathBuf,
    },
    /// Bytes were written.
    Wrote {
        /// The file.
        file: FileId,
        /// Offset in the file, in bytes.
        offset: u64,
        /// The bytes.
        bytes: Box<[u8]>,
    },
    /// A file was truncated, or extended with zeros.
    Resized {
        /// The file.
        file: FileId,
        /// Its new length in bytes.
        length: u64,
    },
    /// The whole content of a file was made durable.
    Synced {
        /// The file.
        file: FileId,
    },
    /// A file was renamed. It replaced the file at the new path, if there was one.
    Renamed {
        /// The old path.
        from: PathBuf,
        /// The new path.
        to: PathBuf,
    },
    /// A path and all paths below it were removed.
    Removed {
        /// The path.
        path: PathBuf,
    },
    /// The entries of a directory were made durable.
    SyncedDirectory {
        /// The directory.
        path: PathBuf,
    },
    /// The test called [`Journal::mark`].
    Marked {
        /// The number given to [`Journal::mark`].
        mark: usize,
    },
}

/// The events below one directory. Clones share the events.
#[derive(Clone, Debug)]
pub struct Journal {
    root: PathBuf,
    shared: Arc<Mutex<Shared>>,
}

#[derive(Debug, Default)]
struct Shared {
    events: Vec<Event>,
    files: Vec<Weak<Inode>>,
}

impl Journal {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: root.to_path_buf(), shared: Arc::default() }
    }

    /// The events so far.
    #[must_use]
    pub fn events(&self) -> Vec<Event> {
        lock(&self.shared).events.clone()
    }

    /// How many events there are.
    #[must_use]
    pub fn len(&self) -> usize {
        lock(&self.shared).events.len()
    }

    /// Whether there are no events.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a mark, for example when a write has been acknowledged. The caller chooses the number,
    /// and finds it in [`Event::Marked`].
    pub fn mark(&self, mark: usize) {
        self.capture();
        self.push(Event::Marked { mark });
    }

    /// Records the changes that processes have made to mapped files since the last call.
    pub fn capture(&self) {
        let files: Vec<Arc<Inode>> =
            lock(&self.shared).files.iter().filter_map(Weak::upgrade).collect();
        for file in files {
            file.capture();
        }
    }

    /// Whether `path` is the root of the journal or below the root.
    pub(crate) fn covers(&self, path: &Path) -> bool {
        path.starts_with(&self.root)
    }

    /// Whether `directory` is the root of the journal, below the root, or above it.
    pub(crate) fn is_affected_by_sync_of(&self, directory: &Path) -> bool {
        self.covers(directory) || self.root.starts_with(directory)
    }

    pub(crate) fn push(&self, event: Event) {
        lock(&self.shared).events.push(event);
    }

    /// Records a new file and returns its id.
    pub(crate) fn register(&self, path: &Path, inode: &Arc<Inode>) -> FileId {
        let mut shared = lock(&self.shared);
        let file = FileId(shared.files.len());
        shared.files.push(Arc::downgrade(inode));
        shared.events.push(Event::Created { path: path.to_path_buf(), file });
        file
    }
}
