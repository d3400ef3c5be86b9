//! [`Lists`]: reads from the member's snapshots which files of tables they name.

use std::collections::BTreeMap;

use client::{Handle, ImageAssembler};
use runtime::{Nanos, Now, Work};
use wire::cluster::files::{FileList, TableFile, TableVersion};
use wire::message::Message as _;
use wire::position::Position;

use super::adoption::Offer;
use crate::archive::playback::Playback;
use crate::config::Config;
use crate::disk::flush::Content;
use crate::disk::records::decode_manifest;

const FRAGMENT_LIMIT: usize = 50;
const RETRY_INTERVAL: Nanos = Nanos::from_secs(1);
/// The container's other sessions with the archive may be open too, so this one has its own stream
/// among the 100 of the cluster.
const STREAM_OFFSET: i32 = 60;

pub(super) struct Lists {
    config: Config,
    /// By the id of the recording.
    pub(super) known: BTreeMap<i64, Vec<TableFile>>,
    /// When the recordings that could not be read are tried again.
    pub(super) unreadable: BTreeMap<i64, Nanos>,
    /// The versions in the recording that was read last, until the caller takes them.
    pub(super) offer: Option<Offer>,
    reading: Option<Box<Reading>>,
}

struct Reading {
    id: i64,
    playback: Playback,
    assembler: ImageAssembler,
    list: FileList,
    versions: Versions,
}

#[derive(Default)]
struct Versions {
    position: Position,
    manifests: Vec<(Content, Vec<u8>)>,
}

impl Versions {
    fn read(&mut self, record: &[u8]) {
        let Ok(piece) = TableVersion::decode(record) else { return };
        self.position = Position(piece.log_position);
        let content = (piece.hash.cast_unsigned(), piece.has_filters);
        self.manifests.extend(piece.is_first.then_some((content, Vec::new())));
        self.manifests.last_mut().into_iter().for_each(|it| it.1.extend(piece.manifest));
    }

    fn into_offer(self) -> Option<Offer> {
        let decode = |(content, bytes): (_, Vec<u8>)| Some((content, decode_manifest(&bytes)?));
        let versions = self.manifests.into_iter().map(decode).collect::<Option<Vec<_>>>()?;
        (!versions.is_empty()).then_some(Offer { position: self.position, versions })
    }
}

impl Lists {
    pub(super) fn new(config: &Config) -> Self {
        let archive_response_stream_id =
            config.archive_response_stream_id.saturating_add(STREAM_OFFSET);
        let config = Config { archive_response_stream_id, ..config.clone() };
        let (known, unreadable, offer, reading) = Default::default();
        Self { config, known, unreadable, offer, reading }
    }

    /// Forgets all other recordings, and begins to read one of these.
    pub(super) fn want(&mut self, ids: &[i64], now: Nanos) {
        self.known.retain(|id, _| ids.contains(id));
        self.unreadable.retain(|id, _| ids.contains(id));
        self.reading.take_if(|it| !ids.contains(&it.id));
        let is_due =
            |id: &&i64| !self.known.contains_key(id) && self.unreadable.get(id) <= Some(&now);
        if let (None, Some(&id)) = (&self.reading, ids.iter().find(is_due)) {
            let (playback, assembler) = (Playback::of_snapshot(id), ImageAssembler::new());
            let (list, versions) = Default::default();
            self.reading = Some(Box::new(Reading { id, playback, assembler, list, versions }));
        }
    }

    pub(super) fn poll(&mut self, handle: &Handle, now: Now) -> Work {
        let Some(Reading { id, playback, assembler, list, versions }) = self.reading.as_deref_mut()
        else {
            return Work::NONE;
        };
        // The archive reports a damaged recording, and a removed one needs no report.
        let (mut errors, mut is_whole) = (Vec::new(), false);
        let result = playback.poll((&self.config, handle), &mut errors, now, |image| {
            image.poll(FRAGMENT_LIMIT, |fragment| {
                assembler.on_fragment(fragment, |it| {
                    is_whole = is_whole || !list.read(it.payload());
                    if !is_whole {
                        versions.read(it.payload());
                    }
                });
            });
        });
        match result {
            _ if is_whole => {
                self.unreadable.remove(id);
                self.known.insert(*id, std::mem::take(&mut list.tables));
                self.offer = std::mem::take(versions).into_offer();
            }
            Ok(work) if errors.is_empty() && !playback.is_complete() => return work,
            _ => drop(self.unreadable.insert(*id, now.mono + RETRY_INTERVAL)),
        }
        self.reading = None;
        Work::done(1)
    }
}
