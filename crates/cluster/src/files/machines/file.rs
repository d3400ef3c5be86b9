//! `machines.dat`: the endpoints of the members whose machines were replaced.
//!
//! The file exists only after a replacement. It is a [`SlotFile`] whose content is a text. A member
//! that loses the file learns its content again from the other members.

use std::io;
use std::path::Path;
use std::sync::Arc;

use runtime::Ports;
use runtime::files::Files;

use super::Machines;
use crate::files::slot_file::{Layout, SlotFile, SlotWriter};

/// Name of the file in the cluster directory.
pub(crate) const FILE_NAME: &str = "machines.dat";

/// Stores [`Machines`] without blocking on a sync.
pub(crate) struct MachinesFile(SlotWriter);

impl MachinesFile {
    pub(crate) fn slots(ports: &Ports, directory: &Path) -> SlotFile {
        SlotFile::new(&ports.files, directory, FILE_NAME, Layout::ChecksumFirst)
    }

    /// Reads the newest valid slot, if there is one. Blocks.
    pub(crate) fn read(files: &Arc<dyn Files>, directory: &Path) -> io::Result<Machines> {
        let file = SlotFile::new(files, directory, FILE_NAME, Layout::ChecksumFirst);
        Ok(file.read(|text| Machines::parse(std::str::from_utf8(text).ok()?))?.unwrap_or_default())
    }

    /// Like [`Self::read`], for the member that writes the file.
    pub(crate) fn open(ports: &Ports, directory: &Path) -> io::Result<(Self, Machines)> {
        let file = Self::slots(ports, directory);
        file.settle()?;
        Ok((Self(SlotWriter::new(file, ports)), Self::read(&ports.files, directory)?))
    }

    /// Later calls of [`Self::poll`] make `machines` durable.
    pub(crate) fn store(&mut self, machines: &Machines) {
        self.0.store(machines.to_text().into_bytes());
    }

    /// # Errors
    /// A write or a sync has failed. It is not repeated.
    pub(crate) fn poll(&mut self) -> io::Result<()> {
        self.0.poll().map(drop)
    }
}

#[cfg(test)]
mod tests {
    use runtime::Nanos;
    use runtime::files::write_all_at;

    use super::*;
    use crate::files::slot_file::BLOCK_LENGTH;
    use crate::testing;

    #[test]
    fn the_newest_complete_write_is_read() {
        let ((mut world, ports), directory) = (testing::ports(), Path::new("/cluster"));
        ports.files.create_directory(directory).unwrap();
        let machines = |generation| {
            let text = format!("{generation}|1,d:1,d:2,d:3,d:0,d:5|1,b:1,b:2,b:3,b:0,b:5\n");
            Machines::parse(&text).unwrap()
        };
        let read = || MachinesFile::open(&ports, directory).unwrap();
        let (mut file, stored) = read();
        assert!(stored.is_empty());
        for generation in 1..=2 {
            file.store(&machines(generation));
            while !file.0.poll().unwrap() {
                world.run_for(Nanos::from_secs(1));
            }
        }
        assert_eq!(read().1, machines(2));
        let raw = ports.files.open(&directory.join(FILE_NAME)).unwrap();
        write_all_at(&*raw, b"x", 20).unwrap();
        assert_eq!(read().1, machines(2));
        for slot in [0, BLOCK_LENGTH as u64] {
            write_all_at(&*raw, &[0xff], slot + 7).unwrap();
        }
        assert!(read().1.is_empty());
    }
}
