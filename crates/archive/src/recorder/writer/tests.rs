use super::*;
use crate::files::recovery::recover;
use crate::frames::frame::{test_frame, test_padding};
use crate::testing::{DIRECTORY, Disk};
use runtime::background::Outcome;
use sim::journal::{Event, FileId};
use wire::time::Nanos;

const TERM: i32 = 65_536;
const SEGMENT: i64 = 131_072;

fn recording() -> Recording {
    Recording {
        id: 3,
        stop_position: -1,
        segment_file_length: SEGMENT as i32,
        term_buffer_length: TERM,
        mtu_length: 8_192,
        session_id: 99,
        stream_id: 10,
        ..Recording::default()
    }
}

/// A simulated disk with one recording, which a test writes without a recorder.
struct Fixture {
    disk: Disk,
    background: Box<dyn Background>,
    store: Store,
}

impl Fixture {
    fn new(checksum: Option<Checksum>) -> Self {
        Self::on_disk(Disk::new(), checksum)
    }

    fn on_disk(disk: Disk, checksum: Option<Checksum>) -> Self {
        let background = disk.background();
        let directory = Arc::from(Path::new(DIRECTORY));
        let (files, is_synced, has_sums) = (disk.files(), true, false);
        let store = Store { files, directory, checksum, is_synced, has_sums };
        Self { disk, background, store }
    }

    fn open(&self, position: i64) -> Writer {
        Writer::open(&self.store, &recording(), position).unwrap()
    }

    /// Writes a data frame. With a payload of up to 32 bytes, it takes 64 bytes.
    fn write_data(&mut self, writer: &mut Writer, payload: &[u8]) -> io::Result<()> {
        let frame = test_frame(recording().frame_location(writer.position()), 99, payload);
        writer.write(&frame, frame.len() as i64, &mut *self.background)
    }

    /// Fills the rest of the term with a padding frame. Two terms fill a segment. The writer
    /// requests the next segment once the first term is full.
    fn write_padding(&mut self, writer: &mut Writer) -> io::Result<()> {
        let rest = i64::from(TERM) - writer.position() % i64::from(TERM);
        let frame = test_padding(recording().frame_location(writer.position()), 99, rest as i32);
        writer.write(&frame, rest, &mut *self.background)
    }

    fn finish_background_jobs(&mut self, writer: &mut Writer) -> io::Result<()> {
        for (ticket, outcome) in self.disk.outcomes(&mut *self.background) {
            assert!(writer.awaits(ticket));
            let outcome = match outcome {
                Outcome::Opened(file) => Ok(file),
                Outcome::Failed(error) => Err(error),
                _ => unreachable!("only files were requested"),
            };
            writer.on_prepared(outcome, &mut *self.background)?;
        }
        Ok(())
    }

    /// The end of the recording that the next start would find if the archive were killed now.
    fn recovered_end(&self) -> i64 {
        let directory = Path::new(DIRECTORY);
        let (files, mut buffer) = (self.disk.files(), vec![0; 65_536]);
        recover(&*files, directory, &recording(), self.store.checksum, &mut buffer)
            .unwrap()
            .stop_position
    }
}

#[test]
fn data_frames_are_stored_whole_but_only_the_header_of_padding_is_stored() {
    let mut fixture = Fixture::new(None);
    let mut writer = fixture.open(0);
    fixture.write_data(&mut writer, b"hello").unwrap();
    fixture.write_padding(&mut writer).unwrap();
    let bytes = fixture.disk.read("3-0.rec");
    assert_eq!(bytes.len(), SEGMENT as usize);
    assert_eq!(bytes[..64], test_frame(recording().frame_location(0), 99, b"hello"));
    assert_eq!(bytes[64..96], test_padding(recording().frame_location(64), 99, TERM - 64));
    assert!(bytes[96..].iter().all(|&byte| byte == 0));
    assert_eq!(writer.position(), i64::from(TERM));
}

#[test]
fn the_stored_frame_has_its_checksum_in_place_of_the_session_id() {
    let mut fixture = Fixture::new(Some(Checksum::Crc32));
    let mut writer = fixture.open(0);
    fixture.write_data(&mut writer, b"hello").unwrap();
    let header = Header::read(&fixture.disk.read("3-0.rec")).unwrap();
    // The checksum covers the payload and the zeros up to the end of the aligned frame.
    let mut body = b"hello".to_vec();
    body.resize(32, 0);
    assert_eq!(header.session_id, Checksum::Crc32.compute(&body));
}

#[test]
fn the_prepared_segment_is_renamed_when_the_current_one_is_full() {
    let mut fixture = Fixture::new(None);
    let mut writer = fixture.open(0);
    fixture.write_padding(&mut writer).unwrap();
    assert_eq!(fixture.disk.names(), ["3-0.rec"]);
    fixture.finish_background_jobs(&mut writer).unwrap();
    assert_eq!(fixture.disk.names(), ["3-0.rec", "3-131072.rec.next"]);
    assert_eq!(
        fixture.recovered_end(),
        i64::from(TERM),
        "recovery must ignore the prepared segment"
    );
    fixture.write_padding(&mut writer).unwrap();
    assert_eq!(fixture.disk.names(), ["3-0.rec", "3-131072.rec"]);
    assert!(writer.is_ready());
    fixture.write_data(&mut writer, b"next").unwrap();
    assert_eq!(fixture.recovered_end(), SEGMENT + 64);
}

#[test]
fn a_writer_with_a_full_segment_waits_for_the_next_one() {
    let mut fixture = Fixture::new(None);
    let mut writer = fixture.open(0);
    fixture.write_padding(&mut writer).unwrap();
    fixture.write_padding(&mut writer).unwrap();
    assert!(!writer.is_ready());
    assert!(fixture.write_data(&mut writer, b"too early").is_err());
    fixture.finish_background_jobs(&mut writer).unwrap();
    assert!(writer.is_ready());
    fixture.write_data(&mut writer, b"now").unwrap();
    assert_eq!(fixture.recovered_end(), SEGMENT + 64);
}

#[test]
fn a_sync_covers_both_segments_and_the_directory_after_a_roll() {
    let mut fixture = Fixture::new(None);
    let mut writer = fixture.open(0);
    let mut files = Vec::new();
    // `take_unsynced` returns whether the directory has to be synced too.
    assert!(writer.take_unsynced(&mut files), "the first segment is new in its directory");
    assert_eq!(files.len(), 1);
    files.clear();
    fixture.write_padding(&mut writer).unwrap();
    fixture.finish_background_jobs(&mut writer).unwrap();
    fixture.write_padding(&mut writer).unwrap();
    assert!(writer.take_unsynced(&mut files));
    assert_eq!(files.len(), 2);
    assert!(!writer.is_unsynced());
    fixture.write_data(&mut writer, b"x").unwrap();
    files.clear();
    assert!(!writer.take_unsynced(&mut files));
    assert_eq!(files.len(), 1);
}

#[test]
fn a_failed_write_does_not_advance_the_position() {
    let mut fixture = Fixture::new(None);
    let mut writer = fixture.open(0);
    fixture.write_data(&mut writer, b"kept").unwrap();
    fixture.disk.fail_writes(1);
    assert!(fixture.write_data(&mut writer, b"lost").is_err());
    assert_eq!(writer.position(), 64);
    assert_eq!(fixture.recovered_end(), 64);
}

#[test]
fn an_extension_removes_old_frames_and_segments_beyond_its_start() {
    let mut fixture = Fixture::new(None);
    let mut writer = fixture.open(0);
    for _ in 0..3 {
        fixture.write_data(&mut writer, b"stale").unwrap();
    }
    fixture.disk.write("3-131072.rec", 0, &[1; 64]);
    drop(writer);
    let mut writer = fixture.open(64);
    assert_eq!(fixture.disk.names(), ["3-0.rec"]);
    assert_eq!(fixture.recovered_end(), 64);
    fixture.write_data(&mut writer, b"fresh").unwrap();
    assert_eq!(fixture.recovered_end(), 128);
}

#[test]
fn a_prepared_segment_that_is_not_needed_is_removed() {
    let mut fixture = Fixture::new(None);
    let mut writer = fixture.open(0);
    fixture.write_padding(&mut writer).unwrap();
    fixture.finish_background_jobs(&mut writer).unwrap();
    writer.close(&mut *fixture.background);
    fixture.disk.outcomes(&mut *fixture.background);
    assert_eq!(fixture.disk.names(), ["3-0.rec"]);
}

#[test]
fn an_extension_uses_the_segment_that_the_earlier_writer_has_prepared() {
    let mut fixture = Fixture::new(None);
    let mut writer = fixture.open(0);
    fixture.write_padding(&mut writer).unwrap();
    let position = writer.position();
    let mut kept_segments = KeptSegments::default();
    kept_segments.keep(writer.into_prepared_segment().unwrap(), Nanos(0));
    // The background job completes only after the earlier writer has ended.
    for (ticket, outcome) in fixture.disk.outcomes(&mut *fixture.background) {
        let Outcome::Opened(file) = outcome else { panic!("no segment") };
        kept_segments.on_prepared(ticket, Ok(file));
    }
    let mut writer = fixture.open(position);
    writer.reuse_prepared_segment(kept_segments.take(3).unwrap(), &mut *fixture.background);
    fixture.write_padding(&mut writer).unwrap();
    assert!(writer.is_ready());
    assert_eq!(fixture.disk.names(), ["3-0.rec", "3-131072.rec"]);
}

#[test]
fn a_prepared_segment_is_removed_if_its_recording_is_not_extended_or_was_truncated() {
    let mut fixture = Fixture::new(None);
    let mut kept_segments = KeptSegments::default();
    let mut writer = fixture.open(0);
    fixture.write_padding(&mut writer).unwrap();
    kept_segments.keep(writer.into_prepared_segment().unwrap(), Nanos(0));
    let removal_due = kept_segments.remove_old(&mut *fixture.background, Nanos(0));
    fixture.disk.outcomes(&mut *fixture.background);
    assert_eq!(fixture.disk.names(), ["3-0.rec", "3-131072.rec.next"]);
    assert_eq!(kept_segments.remove_old(&mut *fixture.background, removal_due), Nanos::MAX);
    fixture.disk.outcomes(&mut *fixture.background);
    assert_eq!(fixture.disk.names(), ["3-0.rec"]);

    // The recording is truncated to 0, so the segment prepared for 2 * SEGMENT is not the next one.
    let mut writer = fixture.open(SEGMENT);
    fixture.write_padding(&mut writer).unwrap();
    let prepared_segment = writer.into_prepared_segment().unwrap();
    fixture.open(0).reuse_prepared_segment(prepared_segment, &mut *fixture.background);
    fixture.disk.outcomes(&mut *fixture.background);
    assert_eq!(fixture.disk.names(), ["3-0.rec"]);
}

#[test]
fn a_kill_while_segments_are_prepared_for_large_folios_leaves_all_complete_blocks() {
    // Before a block reaches a new unit of 64 KiB, the writer fills this unit with zeros (see
    // `zeros_ahead`). The terms are longer than a unit here, so that a block can begin in one unit
    // and end in the next.
    let recording = Recording { term_buffer_length: SEGMENT as i32, ..recording() };
    let (disk, journal) = Disk::with_journal();
    let mut fixture = Fixture::on_disk(disk, None);
    let mut writer = Writer::open(&fixture.store, &recording, 0).unwrap();
    writer.set_zeros_ahead(ZerosAhead::LongBlocks);
    while writer.position() < 100_000 {
        let frame = test_frame(recording.frame_location(writer.position()), 99, &[7; 6_016]);
        writer.write(&frame, frame.len() as i64, &mut *fixture.background).unwrap();
        journal.mark(writer.position() as usize);
    }
    let (mut segment, mut written, mut filled) = (vec![0_u8; SEGMENT as usize], 0, 0);
    let mut buffer = vec![0; 65_536];
    for event in journal.events() {
        match event {
            Event::Wrote { file: FileId(0), offset, bytes } => {
                let offset = offset as usize;
                segment[offset..offset + bytes.len()].copy_from_slice(&bytes);
                filled += usize::from(bytes.len() == 65_536);
            }
            Event::Marked { mark } => written = mark as i64,
            _ => continue,
        }
        // The content of the segment if the archive is killed after this event.
        let killed = Disk::new();
        killed.write("3-0.rec", 0, &segment);
        let (files, directory) = (killed.files(), Path::new(DIRECTORY));
        let recovered = recover(&*files, directory, &recording, None, &mut buffer).unwrap();
        let end = recovered.stop_position;
        // The block after the last mark may be complete already. It has 6,048 bytes.
        assert!(end == written || end == written + 6_048, "{end} instead of {written}");
    }
    assert_eq!(filled, 2, "one write of zeros for each unit");
}
