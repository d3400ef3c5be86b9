//! `machines.dat`: the endpoints of the members whose machines were replaced.
//!
//! The file exists only after a replacement. It has two slots. Each write replaces the older slot,
//! so that a torn write leaves the newer one intact.
//!
//! ```text
//! slot: CRC-32C u32 of the other fields, length u32 of the text, sequence u64, text
//! ```
//! A member that loses the file learns its content again from the other members.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::Ports;
use runtime::background::{Background, Job, Outcome};
use runtime::files::{File, Files, SyncKind, read_exact_at, write_all_at};

use super::Machines;

/// Name of the file in the cluster directory.
pub(crate) const FILE_NAME: &str = "machines.dat";
/// Length of a slot in bytes.
const SLOT_LENGTH: usize = 16 * 1024;

/// Stores [`Machines`] without blocking on a sync.
pub(crate) struct MachinesFile {
    files: Arc<dyn Files>,
    directory: PathBuf,
    ports: Ports,
    /// Runs the sync of the last write; `None` once that has ended.
    syncing: Option<Box<dyn Background>>,
    /// Sequence number of the newest slot that is durable.
    sequence: u64,
    /// The text to write once the running sync has ended.
    unwritten: Option<String>,
}

impl MachinesFile {
    /// Reads the newest valid slot, if there is one. Blocks.
    pub(crate) fn open(ports: &Ports, directory: &Path) -> io::Result<(Self, Machines)> {
        let (files, path) = (ports.files.clone(), directory.join(FILE_NAME));
        let mut newest = None;
        if files.entry(&path)?.is_some() {
            let file = files.open(&path)?;
            // An earlier process may have crashed before its sync. The next write replaces the
            // older slot, so the newer one must be durable first.
            file.sync(SyncKind::All)?;
            files.sync_directory(directory)?;
            let slots = [read_slot(&*file, 0)?, read_slot(&*file, 1)?];
            newest = slots.into_iter().flatten().max_by_key(|(sequence, _)| *sequence);
        }
        let (sequence, machines) = newest.unwrap_or_default();
        let (directory, ports) = (directory.to_path_buf(), ports.clone());
        Ok((Self { files, directory, ports, syncing: None, sequence, unwritten: None }, machines))
    }

    /// Later calls of [`Self::poll`] make `machines` durable.
    pub(crate) fn store(&mut self, machines: &Machines) {
        self.unwritten = Some(machines.to_text());
    }

    /// # Errors
    /// A write or a sync has failed. It is not repeated.
    pub(crate) fn poll(&mut self) -> io::Result<()> {
        if let Some(background) = &mut self.syncing {
            let mut ended = None;
            background.poll(&mut |_, outcome| ended = Some(outcome));
            let Some(outcome) = ended else { return Ok(()) };
            self.syncing = None;
            if let Outcome::Failed(error) = outcome {
                return Err(error);
            }
            self.sequence += 1;
        }
        self.unwritten.take().map_or(Ok(()), |text| self.write(&text))
    }

    fn write(&mut self, text: &str) -> io::Result<()> {
        let sequence = self.sequence + 1;
        let slot = encode(sequence, text)?;
        let path = self.directory.join(FILE_NAME);
        let file = match self.files.entry(&path)? {
            Some(_) => self.files.open(&path)?,
            None => self.files.create(&path)?,
        };
        if file.length()? < 2 * SLOT_LENGTH as u64 {
            file.set_length(2 * SLOT_LENGTH as u64)?;
        }
        write_all_at(&*file, &slot, (sequence % 2) * SLOT_LENGTH as u64)?;
        let directories = vec![self.directory.clone()];
        let job = Job::Sync { files: vec![file], sync: SyncKind::All, directories };
        self.syncing.insert(self.ports.background()).submit(job);
        Ok(())
    }
}

fn encode(sequence: u64, text: &str) -> io::Result<Vec<u8>> {
    let length = u32::try_from(text.len()).map_err(io::Error::other)?;
    let fields = [&length.to_le_bytes()[..], &sequence.to_le_bytes(), text.as_bytes()].concat();
    let slot = [&crc32c::crc32c(&fields).to_le_bytes()[..], &fields].concat();
    if slot.len() > SLOT_LENGTH {
        return Err(io::Error::other(format!("content too long: {length} bytes")));
    }
    Ok(slot)
}

fn read_slot(file: &dyn File, number: usize) -> io::Result<Option<(u64, Machines)>> {
    if file.length()? < ((number + 1) * SLOT_LENGTH) as u64 {
        return Ok(None);
    }
    let mut slot = vec![0; SLOT_LENGTH];
    read_exact_at(file, &mut slot, (number * SLOT_LENGTH) as u64)?;
    Ok(decode(&slot))
}

fn decode(slot: &[u8]) -> Option<(u64, Machines)> {
    let (checksum, fields) = slot.split_first_chunk()?;
    let (length, rest) = fields.split_first_chunk()?;
    let (sequence, rest) = rest.split_first_chunk()?;
    let (text, unused) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    if crc32c::crc32c(&fields[..fields.len() - unused.len()]) != u32::from_le_bytes(*checksum) {
        return None;
    }
    Some((u64::from_le_bytes(*sequence), Machines::parse(std::str::from_utf8(text).ok()?)?))
}

#[cfg(test)]
mod tests {
    use runtime::Nanos;

    use super::*;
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
            file.poll().unwrap();
            world.run_for(Nanos::from_secs(1));
        }
        assert_eq!(read().1, machines(2));
        let raw = ports.files.open(&directory.join(FILE_NAME)).unwrap();
        write_all_at(&*raw, b"x", 20).unwrap();
        assert_eq!(read().1, machines(1));
        write_all_at(&*raw, &[0xff], SLOT_LENGTH as u64 + 7).unwrap();
        assert!(read().1.is_empty());
    }
}
