//! Starts an archive repeatedly in one directory, each time with other options. Each run ends with
//! a kill, a power cut or an orderly shutdown.
//!
//! Recorded data is acknowledged once its position is published in the recording's counter. Each
//! run must replay all data that earlier runs have acknowledged, except unsynced data after a power
//! cut.

#![allow(clippy::unwrap_used)] // Test helpers may panic.

use crate::common::{Fixture, STREAM};
use archive_client::{RecordingSignal, SourceLocation};
use client::{ExclusivePublication, OfferError};
use coracle_archive::Config;
use coracle_archive::checksum::Checksum;
use coracle_archive::config::SyncLevel;
use runtime::Nanos;
use runtime::random::Rng;
use wire::archive::corruption::{CorruptionKey, TYPE_ID};
use wire::position::{Position, TermId};

/// With this MTU, a frame can be as long as two pages, so that a power cut can tear it.
const CHANNEL: &str = "aeron:ipc?term-length=64k|mtu=8192";

/// Random options for one start.
#[derive(Clone, Copy, Debug)]
struct Options {
    record_checksum: Option<Checksum>,
    replay_checksum: Option<Checksum>,
    sync_level: SyncLevel,
    has_wal: bool,
    segment_length: i32,
}

impl Options {
    fn random(rng: &mut Rng) -> Self {
        let checksums = [None, Some(Checksum::Crc32), Some(Checksum::Crc32c)];
        let sync = [SyncLevel::None, SyncLevel::Data, SyncLevel::All][rng.below(3) as usize];
        Self {
            record_checksum: checksums[rng.below(3) as usize],
            replay_checksum: checksums[rng.below(3) as usize],
            sync_level: sync,
            // The archive refuses a write-ahead log without syncs.
            has_wal: sync != SyncLevel::None && rng.chance(0.5),
            segment_length: (64 << 10) << rng.below(3),
        }
    }

    fn apply(self, config: &mut Config) {
        let storage = &mut config.storage;
        storage.record_checksum = self.record_checksum;
        storage.replay_checksum = self.replay_checksum;
        storage.file_sync_level = self.sync_level;
        storage.catalog_file_sync_level = self.sync_level;
        // The option of the write-ahead log, `coracle.archive.wal`.
        storage.wal = Some(self.has_wal);
        storage.segment_file_length = self.segment_length;
    }
}

/// How a run of the archive ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RunEnd {
    Orderly,
    Kill,
    PowerCut,
}

/// The expected content of a recording.
struct ExpectedRecording {
    id: i64,
    initial_term_id: TermId,
    /// Each message, with the position after it.
    messages: Vec<(i64, Vec<u8>)>,
    /// The position up to which the recording is acknowledged.
    acknowledged: i64,
    /// Whether a power cut keeps all acknowledged messages.
    is_durable: bool,
}

impl ExpectedRecording {
    /// The channel of a stream that continues the recording at its stop position.
    fn continuing_channel(&self, stop: i64) -> String {
        let (at, initial) = (Position(stop), self.initial_term_id);
        // A term has 64 KiB, which is 2^16 bytes.
        let (term, offset) = (at.term_id(16, initial), at.term_offset(64 << 10));
        let (initial, term) = (initial.0, term.0);
        format!("{CHANNEL}|init-term-id={initial}|term-id={term}|term-offset={offset}")
    }

    /// Publishes messages and aborted claims. Many messages end with zeros, so that complete frames
    /// look as if a power cut had torn them.
    fn publish(
        &mut self,
        fixture: &mut Fixture,
        publication: &mut ExclusivePublication,
        rng: &mut Rng,
    ) {
        for _ in 0..=rng.below(6) {
            let length = rng.below(8_193) as usize >> rng.below(8);
            let mut message = vec![0; length];
            let filled = [0, length.min(20), length][rng.below(3) as usize];
            message[..filled].fill_with(|| rng.below(256) as u8);
            // A claim has to fit into one frame.
            let is_aborted = length < 8_000 && rng.chance(0.2);
            loop {
                // The position -1 stands for an aborted claim, which readers do not receive.
                let result = if is_aborted {
                    publication.try_claim(length).map(|claim| claim.abort()).map(|()| Position(-1))
                } else {
                    publication.offer(&message)
                };
                match result {
                    Ok(Position(-1)) => break,
                    Ok(position) => {
                        self.messages.push((position.0, message));
                        break;
                    }
                    Err(OfferError::BackPressured | OfferError::AdminAction) => fixture.step(),
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }

    /// Compares the recording with the published messages.
    ///
    /// `is_exact` is whether all frames in the recording must be complete. If not, frames that were
    /// not acknowledged may be torn, and are truncated first.
    fn check(&mut self, fixture: &mut Fixture, is_exact: bool, description: &str) {
        let mut stop = fixture.stop_position(0, self.id).expect("the recording has ended").0;
        assert!(stop >= self.acknowledged, "{description}: {stop} < {}", self.acknowledged);
        if !is_exact && stop > self.acknowledged {
            stop = self.acknowledged;
            fixture.request(0, |it| it.truncate_recording(self.id, Position(stop))).unwrap();
            fixture
                .until("truncation ends", |fixture| fixture.has_signal(0, RecordingSignal::Delete));
        }
        self.messages.retain(|(end, _)| *end <= stop);
        // From now on, all frames up to `stop` count as acknowledged. The last run may not have
        // synced the frames beyond the old acknowledged position. A power cut can remove them until
        // an archive that syncs has started.
        self.is_durable &= stop == self.acknowledged;
        self.acknowledged = stop;
        if stop > 0 {
            let replayed = fixture.replay_messages(0, self.id, None);
            let lengths: Vec<usize> = replayed.iter().map(Vec::len).collect();
            let is_same = replayed.iter().eq(self.messages.iter().map(|(_, message)| message));
            let expected: Vec<_> = self.messages.iter().map(|it| (it.0, it.1.len())).collect();
            assert!(
                is_same,
                "{description}: found {lengths:?} up to {stop}, expected {expected:?}"
            );
        }
    }
}

fn end_run(fixture: &mut Fixture, end: RunEnd) {
    let (host, archive, driver) =
        (fixture.sites[0].host, fixture.sites[0].archive, fixture.sites[0].driver);
    match end {
        RunEnd::Orderly => {
            fixture.world.stop(archive);
            fixture.world.stop(driver);
        }
        RunEnd::Kill => {
            fixture.world.kill(archive);
            fixture.world.kill(driver);
        }
        RunEnd::PowerCut => fixture.world.power_cut(host),
    }
}

/// Makes a new recording, or extends one of `expected`. In half of the cases, the last messages may
/// not be acknowledged when this returns. `is_synced` is whether the archive syncs.
fn record(
    fixture: &mut Fixture,
    expected: &mut Vec<ExpectedRecording>,
    rng: &mut Rng,
    is_synced: bool,
) {
    let chosen = rng.below(expected.len() as u64 + 1) as usize;
    let mut publication;
    if chosen == expected.len() {
        let (new_publication, id) = fixture.record(0, CHANNEL);
        publication = new_publication;
        let initial_term_id = publication.initial_term_id();
        let (messages, acknowledged, is_durable) = (Vec::new(), 0, false);
        expected.push(ExpectedRecording {
            id,
            initial_term_id,
            messages,
            acknowledged,
            is_durable,
        });
    } else {
        let recording = &expected[chosen];
        publication = fixture.publication(0, &recording.continuing_channel(recording.acknowledged));
        let local = SourceLocation::Local;
        fixture
            .request(0, |client| {
                client.extend_recording(recording.id, CHANNEL, STREAM, local, false)
            })
            .unwrap();
        fixture.until("the recording is extended", |fixture| {
            fixture.has_signal(0, RecordingSignal::Extend)
        });
    }
    let recording = &mut expected[chosen];
    recording.is_durable = is_synced;
    for _ in 0..=rng.below(3) {
        recording.publish(fixture, &mut publication, rng);
        fixture.await_recorded(0, recording.id, publication.position());
        recording.acknowledged = publication.position().0;
    }
    if rng.chance(0.5) {
        recording.publish(fixture, &mut publication, rng);
        fixture.run(Nanos::from_micros(rng.below(1_000).cast_signed()));
    }
}

fn run(seed: u64) {
    let mut rng = Rng::new(seed, "options");
    let mut options = Options::random(&mut rng);
    let mut fixture = Fixture::new(seed, 1, |config| options.apply(config));
    let mut expected: Vec<ExpectedRecording> = Vec::new();
    for start in 0..8 {
        let is_synced = options.sync_level != SyncLevel::None;
        // At its start, an archive that syncs also syncs the data of earlier runs.
        expected.iter_mut().for_each(|it| it.is_durable |= is_synced);
        record(&mut fixture, &mut expected, &mut rng, is_synced);
        let run_end = [RunEnd::Orderly, RunEnd::Kill, RunEnd::PowerCut][rng.below(3) as usize];
        end_run(&mut fixture, run_end);
        if run_end == RunEnd::PowerCut {
            expected.retain(|it| it.is_durable);
        }
        // A power cut may tear frames. Only with checksums does the archive find all of them.
        let is_exact = run_end != RunEnd::PowerCut || options.record_checksum.is_some();
        let old_options = options;
        options = Options::random(&mut rng);
        fixture.restart_with(0, |config| options.apply(config));
        for recording in &mut expected {
            let description = format!(
                "seed {seed}, start {start}, {run_end:?} {old_options:?}, then {options:?}"
            );
            recording.check(
                &mut fixture,
                is_exact,
                &format!("{description}, recording {}", recording.id),
            );
        }
        // Time for the archive to read recordings again, and to report corrupt ones by counters.
        fixture.run(Nanos::from_millis(250));
        let corrupt: Vec<CorruptionKey> = {
            let records = fixture.sites[0].client.counters().records();
            let counters = records.filter(|it| it.type_id == client::CounterTypeId(TYPE_ID));
            let keys = counters.map(|it| CorruptionKey::decode(&it.key).unwrap());
            keys.filter(|key| expected.iter().any(|it| it.id == key.recording_id)).collect()
        };
        assert!(corrupt.is_empty(), "seed {seed}, start {start}, then {options:?}: {corrupt:?}");
    }
}

#[test]
fn acknowledged_messages_are_replayed_with_any_options_at_each_start() {
    for seed in 0..60 {
        run(seed);
    }
}
