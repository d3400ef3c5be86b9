//! [`RunWriter`]: writes entries in the order of their keys into files of a given length.

use std::io;
use std::sync::Arc;

use lsm_tree::table::Writer;
use lsm_tree::table::filter::BloomConstructionPolicy;
use lsm_tree::{CompressionType, InternalValue};
use runtime::files::Files as _;

use super::file::{Census, File, Home, Place, to_io};
use crate::files::OsFiles;

/// A look-up asks many filters, and each mistake costs a read of the disk.
const FILTER_BITS_PER_KEY: f32 = 16.0;
/// No file takes these last free bytes: a flush can be repeated, but a member needs its log.
const LOG_BYTES: u64 = 40 << 20;
const BLOCK_LENGTH_MIN: u32 = 4096;
/// The index repeats one key of each block, and memory holds one key of each block of the index.
/// So blocks grow with the keys.
const KEYS_PER_BLOCK: u32 = 8;
const KEYS_PER_INDEX_BLOCK: u32 = 64;

pub(super) struct RunWriter {
    home: Arc<Home>,
    next_id: u64,
    file_bytes: u64,
    longest_key: u32,
    open: Option<(Writer, Place, Census)>,
    files: Vec<File>,
}

impl RunWriter {
    pub(super) fn new(home: &Arc<Home>, next_id: u64, file_bytes: u64, longest_key: u64) -> Self {
        let (home, longest_key) = (Arc::clone(home), longest_key as u32);
        Self { home, next_id, file_bytes, longest_key, open: None, files: Vec::new() }
    }

    pub(super) fn add(&mut self, entry: InternalValue) -> io::Result<()> {
        let (writer, _, census) = match &mut self.open {
            Some(open) => open,
            None => self.open.insert(self.begin_file()?),
        };
        census.count(&entry);
        writer.write(entry).map_err(to_io)?;
        if census.bytes >= self.file_bytes { self.end_file() } else { Ok(()) }
    }

    fn begin_file(&self) -> io::Result<(Writer, Place, Census)> {
        if OsFiles.usable_space(self.home.directory.path())? < self.file_bytes + LOG_BYTES {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let (place, id) = (Place::new(&self.home)?, self.next_id + self.files.len() as u64);
        let writer = Writer::new(place.path.to_path_buf(), id, 0).map_err(to_io)?;
        let (writer, bits) = if self.home.has_filters {
            (writer.use_partitioned_filter(), FILTER_BITS_PER_KEY)
        } else {
            (writer, 0.0)
        };
        let length = |keys| BLOCK_LENGTH_MIN.max(keys * self.longest_key);
        let writer = writer
            .use_partitioned_index()
            .use_bloom_policy(BloomConstructionPolicy::BitsPerKey(bits))
            .use_data_block_compression(CompressionType::Lz4)
            .use_data_block_size(length(KEYS_PER_BLOCK))
            .use_meta_partition_size(length(KEYS_PER_INDEX_BLOCK));
        Ok((writer, place, Census::default()))
    }

    /// The next entry begins another file.
    pub(super) fn end_file(&mut self) -> io::Result<()> {
        if let Some((writer, place, census)) = self.open.take()
            && let Some((_, checksum)) = writer.finish().map_err(to_io)?
        {
            let mut file = place.complete(checksum)?;
            file.census = Some(census);
            self.files.push(file);
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<Vec<File>> {
        self.end_file()?;
        Ok(self.files)
    }
}
