//! Writes a map into a snapshot, and reads it. Numbers are little-endian.
//!
//! ```text
//! HEAD    | hash | rows | bytes | has filters | count | count x (checksum u128, length) | manifest
//! ENTRIES | for each: length i32, key, length i32, value; the length -1 marks a removal
//! ```

use std::io;

use runtime::tables::{Bytes, Manifest, TableFile};

use super::gaps::after;
use super::map::Sums;
use super::{DiskMap, Store};
use crate::snapshot::{encode_words, split_words};

const HEAD: u8 = 0;
const ENTRIES: u8 = 1;
/// A record ends with the entry that makes it this long.
const RECORD_LENGTH: usize = 16 << 10;

/// A map of a snapshot, whose files are not open yet.
pub struct StoredMap {
    map: DiskMap,
    manifest: Manifest,
}

impl DiskMap {
    /// The manifest and the buffer, or without `names_files` all rows.
    ///
    /// # Panics
    /// It is to name files that are not written yet.
    pub fn into_records(self, names_files: bool) -> impl Iterator<Item = Vec<u8>> + Send {
        let newest = self.newest().filter(|_| names_files);
        let manifest = newest.map(|it| it.version().expect("a snapshot waits for it").manifest());
        let Sums { hash, rows, bytes, .. } = self.sums;
        let words = [hash, rows, bytes, self.has_filters.into()].map(u64::cast_signed);
        let manifest = encode_manifest(&manifest.cloned().unwrap_or_default());
        let head = [vec![HEAD], encode_words(&words), manifest].concat();
        let mut rest = Self::everything();
        [head].into_iter().chain(std::iter::from_fn(move || {
            let (record, last) = if names_files {
                let entries = self.buffer.range(&rest.start..&rest.end, false);
                record_of(entries.filter(|it| it.1.is_some() || self.has_files()))?
            } else {
                record_of(self.range(rest.clone()).map(|(key, value)| (key, Some(value))))?
            };
            rest.start = after(&last);
            Some(record)
        }))
    }
}

/// What follows `has filters` in a head.
pub(crate) fn encode_manifest(Manifest { bytes, files }: &Manifest) -> Vec<u8> {
    let names =
        files.iter().flat_map(|it| [it.checksum as u64, (it.checksum >> 64) as u64, it.length]);
    let words: Vec<_> =
        [files.len() as u64].into_iter().chain(names).map(u64::cast_signed).collect();
    [&encode_words(&words)[..], bytes].concat()
}

pub(crate) fn decode_manifest(bytes: &[u8]) -> Option<Manifest> {
    let ([count], mut rest) = split_words(bytes)?;
    let file = |_| {
        let [low, high, length] = split_words(rest.split_off(..24)?)?.0.map(i64::cast_unsigned);
        Some(TableFile { checksum: u128::from(high) << 64 | u128::from(low), length })
    };
    let files = (0..count.cast_unsigned()).map(file).collect::<Option<_>>()?;
    Some(Manifest { bytes: rest.to_vec(), files })
}

/// A record of the first entries, and its last key.
fn record_of<B: AsRef<[u8]>>(
    mut entries: impl Iterator<Item = (B, Option<B>)>,
) -> Option<(Vec<u8>, Bytes)> {
    let (mut record, mut last) = (vec![ENTRIES], None);
    while record.len() < RECORD_LENGTH
        && let Some((key, value)) = entries.next()
    {
        for part in [Some(key.as_ref()), value.as_ref().map(B::as_ref)] {
            record.extend(part.map_or(-1, |it| it.len() as i32).to_le_bytes());
            record.extend_from_slice(part.unwrap_or_default());
        }
        last = Some(key);
    }
    Some((record, Bytes::from(last?.as_ref())))
}

impl StoredMap {
    /// Reads a record, which begins another map or continues the last. `None` if it is invalid.
    pub fn read(maps: &mut Vec<Self>, record: &[u8]) -> Option<()> {
        match record.split_first()? {
            (&HEAD, rest) => maps.push(Self::begin(rest)?),
            (&ENTRIES, mut rest) => {
                while !rest.is_empty() {
                    let (key, value) = (take_part(&mut rest)??, take_part(&mut rest)?);
                    maps.last_mut()?.map.buffer.insert(key, value);
                }
            }
            _ => return None,
        }
        Some(())
    }

    fn begin(record: &[u8]) -> Option<Self> {
        let (words, rest) = split_words(record)?;
        let [hash, rows, bytes, has_filters] = words.map(i64::cast_unsigned);
        let mut map = DiskMap::new(has_filters != 0);
        map.sums = Sums { hash, rows, bytes, hidden_bytes: 0 };
        Some(Self { map, manifest: decode_manifest(rest)? })
    }

    /// Blocks.
    ///
    /// # Errors
    /// Its files cannot be opened.
    pub fn open(mut self, store: Option<&Store>) -> Result<DiskMap, String> {
        if self.manifest != Manifest::default() {
            let store = store.ok_or("the snapshot has files of tables, which are not at hand")?;
            let base = store.open(self.manifest.clone(), self.map.has_filters).inspect_err(|it| {
                if it.kind() != io::ErrorKind::StorageFull {
                    store.note_damage(it, &self.manifest);
                }
            });
            self.map.base = Some(base.map_err(|it| format!("cannot open a table on disk: {it}"))?);
        }
        Ok(self.map)
    }
}

fn take_part<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let length = i32::from_le_bytes(*rest.split_off(..4)?.first_chunk()?);
    usize::try_from(length).map_or(Some(None), |it| rest.split_off(..it).map(Some))
}
