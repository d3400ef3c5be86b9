//! A simulated file that a process has opened or mapped.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use runtime::EpochNanos;
use runtime::files::{Backing, File, SyncKind};

use super::check_alive;
use crate::inode::Inode;

pub(super) struct SimFile {
    pub(super) inode: Arc<Inode>,
    pub(super) alive: Arc<AtomicBool>,
    pub(super) is_observer: bool,
}

impl File for SimFile {
    fn read_at(&self, target: &mut [u8], offset: u64) -> io::Result<usize> {
        if self.is_observer {
            return Ok(self.inode.read_without_faults(target, offset));
        }
        self.inode.read_at(target, offset)
    }

    fn write_at(&self, source: &[u8], offset: u64) -> io::Result<usize> {
        check_alive(&self.alive)?;
        self.inode.write_at(source, offset)
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        check_alive(&self.alive)?;
        self.inode.set_length(length)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.inode.length())
    }

    fn modified(&self) -> io::Result<EpochNanos> {
        Ok(self.inode.modified())
    }

    fn uncache(&self, range: Range<u64>) {
        if check_alive(&self.alive).is_ok() {
            self.inode.drop_pages(range);
        }
    }

    fn sync(&self, _sync: SyncKind) -> io::Result<()> {
        check_alive(&self.alive)?;
        self.inode.sync()
    }
}

pub(super) struct SimBacking(pub(super) Arc<Inode>);

impl Backing for SimBacking {
    fn sync(&self, range: Range<usize>) -> io::Result<()> {
        self.0.sync_range(range)
    }

    fn reserve(&self, range: Range<u64>) -> io::Result<()> {
        self.0.reserve_pages(range)
    }

    fn release(&self, range: Range<u64>) -> io::Result<()> {
        self.0.release_pages(range)
    }
}
