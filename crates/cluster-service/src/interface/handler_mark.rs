//! [`HandlerMark`]: says in a mapped file which handler runs. After an abort or an endless loop,
//! nothing else knows the position to skip.

use std::io;
use std::path::Path;

use memory::buffer::AtomicBuffer;
use runtime::files::Files;
use wire::cluster::fingerprint::{
    INTERRUPTED_HANDLER_OFFSET, MIGRATING_OFFSET, RECEIPT_FILE_LENGTH, RUNNING_HANDLER_OFFSET,
};

/// Three words of `receipt-N.dat`. The default has no file.
#[derive(Default)]
pub struct HandlerMark(Option<AtomicBuffer>);

impl HandlerMark {
    /// Keeps what the last process has left, until [`Self::on_passed`].
    pub(crate) fn new(buffer: AtomicBuffer) -> Self {
        if let position @ 1.. = buffer.load_i64(RUNNING_HANDLER_OFFSET) {
            buffer.store_i64(INTERRUPTED_HANDLER_OFFSET, position);
            buffer.store_i64(RUNNING_HANDLER_OFFSET, 0);
        }
        buffer.store_i64(MIGRATING_OFFSET, 0);
        Self(Some(buffer))
    }

    /// The handler at this position begins. 0 says that it has returned.
    #[inline]
    pub fn set(&self, position: i64) {
        if let Some(buffer) = &self.0 {
            buffer.store_i64(RUNNING_HANDLER_OFFSET, position);
        }
    }

    /// Tells operators that the service may be silent for long, and that a restart does not help.
    pub fn set_migrating(&self, is_migrating: bool) {
        self.0.iter().for_each(|it| it.store_i64(MIGRATING_OFFSET, is_migrating.into()));
    }

    /// The service has executed the log up to `position`.
    pub(crate) fn on_passed(&self, position: i64) {
        if let Some(buffer) = &self.0
            && (1..=position).contains(&buffer.load_i64(INTERRUPTED_HANDLER_OFFSET))
        {
            buffer.store_i64(INTERRUPTED_HANDLER_OFFSET, 0);
        }
    }
}

/// The positions of the handler that runs in a cluster directory, and of one from which an earlier
/// process has not returned.
///
/// # Errors
/// The directory cannot be read.
pub fn unfinished_handlers(files: &dyn Files, directory: &Path) -> io::Result<[Option<i64>; 2]> {
    read(files, directory, [RUNNING_HANDLER_OFFSET, INTERRUPTED_HANDLER_OFFSET])
}

/// Whether a service with this cluster directory rehearses or executes a switch.
pub fn is_migrating(files: &dyn Files, directory: &Path) -> bool {
    matches!(read(files, directory, [MIGRATING_OFFSET]), Ok([Some(_)]))
}

/// For each offset, a word of any service that is above 0.
fn read<const N: usize>(
    files: &dyn Files,
    directory: &Path,
    offsets: [usize; N],
) -> io::Result<[Option<i64>; N]> {
    let mut positions = [None; N];
    for entry in files.list(directory)?.iter().filter(|it| it.name.starts_with("receipt-")) {
        let bytes = files.read_start(&directory.join(&entry.name), RECEIPT_FILE_LENGTH as u64)?;
        for (position, offset) in positions.iter_mut().zip(offsets) {
            let word = bytes.get(offset..).and_then(<[u8]>::first_chunk);
            *position = position.or(word.map(|it| i64::from_le_bytes(*it)).filter(|it| *it > 0));
        }
    }
    Ok(positions)
}
