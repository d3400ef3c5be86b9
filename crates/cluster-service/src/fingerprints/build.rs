//! Tells programs apart that may compute different states.

use std::io;
use std::path::Path;

use runtime::files::Files;

use crate::hash::StateHasher;
use crate::interface::service::ClusteredService;

const EXECUTABLE: &str = "/proc/self/exe";
const BLOCK_LENGTH: usize = 64 << 10;
/// An ELF note with a build id has these bytes between the length of the id and the id.
const BUILD_ID_NOTE: &[u8] = b"\x03\0\0\0GNU\0";

/// The build of a service. It is never 0, which the log has for none.
pub(crate) fn build_of(service: &mut dyn ClusteredService, files: &dyn Files) -> i64 {
    let type_name = service.as_managed().map_or("", |it| it.type_name());
    let hasher = StateHasher::new().bytes(type_name.as_bytes());
    let hasher = match service.build_name() {
        Some(name) => hasher.bytes(name.as_bytes()),
        // A simulated host has no executable.
        None => hasher.hash(executable_id(files).unwrap_or_default()),
    };
    hasher.finish().cast_signed() | 1
}

/// The linker's build id, which `strip` keeps. Without one, a hash of the whole file.
fn executable_id(files: &dyn Files) -> io::Result<u64> {
    let file = files.open_for_reading(Path::new(EXECUTABLE))?;
    let (mut hasher, mut block, mut offset) = (StateHasher::new(), vec![0; BLOCK_LENGTH], 0);
    let length = file.length()?;
    while offset < length {
        let block = &mut block[..BLOCK_LENGTH.min((length - offset) as usize)];
        runtime::files::read_exact_at(&*file, block, offset)?;
        if let Some(id) = build_id(block).filter(|_| offset == 0) {
            return Ok(hasher.bytes(id).finish());
        }
        (hasher, offset) = (hasher.bytes(block), offset + block.len() as u64);
    }
    Ok(hasher.finish())
}

/// Linkers put the note into the first page, where a core dump has it too.
fn build_id(start: &[u8]) -> Option<&[u8]> {
    let page = &start[..start.len().min(4096)];
    let at = page.windows(BUILD_ID_NOTE.len()).position(|it| it == BUILD_ID_NOTE)?;
    let length = u32::from_le_bytes(*page[..at].last_chunk()?) as usize;
    page[at + BUILD_ID_NOTE.len()..].get(..length).filter(|id| id.len() >= 8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_build_id_is_found_only_if_it_is_whole() {
        let start = b"\x7fELF\x04\0\0\0\x08\0\0\0\x03\0\0\0GNU\0abcdefgh";
        assert_eq!(build_id(start), Some(&b"abcdefgh"[..]));
        assert!((0..start.len()).all(|end| build_id(&start[..end]).is_none()));
    }
}
