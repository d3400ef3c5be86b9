//! [`Peers`]: finds out which member leads, and which positions the other members have reported.
//!
//! No counter has the positions, and members of Aeron have none for the leader either. But the
//! leader regularly sends `CommitPosition` to its followers, and each follower sends
//! `AppendPosition` to the leader. These messages stay in the log buffers of the receiving driver,
//! so this module reads the newest one from the file of each image.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use runtime::{Nanos, Now};
use wire::cluster::peer::Peer as PeerMessage;
use wire::counters::CounterTypeId;
use wire::frame::{DATA_HEADER_LENGTH, DataHeader, FrameType};
use wire::log::{METADATA_LENGTH, TERM_COUNT, TERM_LENGTH_OFFSET};
use wire::position::is_term_length;

use super::counters::Counters;
use super::status::Follower;

/// How many bytes at the end of a term are searched. While clients send queries, hundreds of other
/// messages lie between two reports.
const TAIL_LENGTH: u64 = 64 << 10;
/// Members beyond this number are ignored. The limit is needed because their ids come from the
/// network.
const PEER_COUNT_MAX: usize = 64;

/// What the other members have sent to one consensus module.
#[derive(Clone, Default)]
pub(super) struct Peers {
    /// Id of the module's driver client.
    client_id: i64,
    /// The key is the image's correlation id.
    images: BTreeMap<i64, Image>,
    /// The newest report of each member by its id, and when any new message of it was last seen.
    reports: BTreeMap<i32, (PositionReport, Nanos)>,
}

#[derive(Clone, Copy, Default)]
struct Image {
    read_position: i64,
    /// The member that its reports have named.
    sender: Option<i32>,
}

/// A message in which a member reports a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PositionReport {
    member_id: i32,
    is_from_leader: bool,
    leadership_term_id: i64,
    log_position: i64,
}

impl Peers {
    /// Reads the messages that have arrived since the last call. `client_id` is that of the
    /// consensus module's driver client.
    pub(super) fn update(&mut self, driver: &Path, counters: &Counters, client_id: i64, now: Now) {
        if client_id != self.client_id {
            // The module was restarted, perhaps with other members.
            *self = Self { client_id, ..Self::default() };
        }
        let positions = consensus_images(counters, client_id);
        self.images.retain(|id, _| positions.contains_key(id));
        for (id, position) in positions {
            self.read(id, &driver.join("images").join(format!("{id}.logbuffer")), position, now);
        }
    }

    fn read(&mut self, image_id: i64, path: &Path, position: i64, now: Now) {
        let image = self.images.entry(image_id).or_default();
        if std::mem::replace(&mut image.read_position, position) == position {
            return;
        }
        let known = image.sender.and_then(|id| self.reports.get(&id)).map(|it| it.0);
        // A member whose report lies further back has still sent something.
        let Some(report) = report_before(path, position).or(known) else { return };
        image.sender = Some(report.member_id);
        if self.reports.len() < PEER_COUNT_MAX || self.reports.contains_key(&report.member_id) {
            self.reports.insert(report.member_id, (report, now.mono));
        }
    }

    /// Forgets the reports of the nodes that are no members.
    pub(super) fn retain(&mut self, is_member: impl Fn(i32) -> bool) {
        self.reports.retain(|&id, _| is_member(id));
    }

    /// The id of the member that has sent a heartbeat as the leader of this leadership term.
    pub(super) fn leader(&self, leadership_term_id: i64) -> Option<i32> {
        let mut reports = self.reports.values().map(|(report, _)| report);
        let report =
            reports.find(|it| it.is_from_leader && it.leadership_term_id == leadership_term_id);
        report.map(|report| report.member_id)
    }

    /// All members that have sent a report. `log_end` is the end of the leader's log.
    pub(super) fn followers(&self, log_end: i64, now: Now) -> Vec<Follower> {
        let followers = self.reports.values().map(|(report, read_at)| Follower {
            member_id: report.member_id,
            log_position: report.log_position,
            lag_bytes: log_end.saturating_sub(report.log_position).max(0),
            silence_ms: (now.mono.0 - read_at.0) / 1_000_000,
        });
        followers.collect()
    }
}

/// The images of the consensus stream, as their correlation ids and the module's positions in them.
///
/// The stream id is configurable, so this function cannot look for a fixed id. It looks for the
/// only stream that the module both sends and receives over UDP.
fn consensus_images(counters: &Counters, client_id: i64) -> BTreeMap<i64, i64> {
    let keys = |type_id| counters.of_streams(type_id).map(|(key, _)| key);
    let sent: BTreeSet<i32> =
        keys(CounterTypeId::SENDER_POSITION).map(|it| it.stream_id.0).collect();
    let images: BTreeSet<i64> = keys(CounterTypeId::RECEIVER_POSITION)
        .filter(|key| sent.contains(&key.stream_id.0))
        .map(|key| key.registration_id)
        .collect();
    // The reference id of a subscriber's position counter is the correlation id of the image.
    counters
        .of_type(CounterTypeId::SUBSCRIBER_POSITION)
        .filter(|record| record.owner_id == client_id && images.contains(&record.reference_id))
        .map(|record| (record.reference_id, record.value))
        .collect()
}

/// The last report in the file of a log buffer. A new term may have none yet.
fn report_before(path: &Path, position: i64) -> Option<PositionReport> {
    let (offset, bytes) = read_tail(path, position)?;
    newest_report(offset, &bytes).or_else(|| {
        let (offset, bytes) = read_tail(path, position - bytes.len() as i64)?;
        newest_report(offset, &bytes)
    })
}

/// Reads up to [`TAIL_LENGTH`] bytes before `position` from the file of a log buffer, within one
/// term buffer. Also returns the offset of these bytes in that term buffer.
fn read_tail(path: &Path, position: i64) -> Option<(u64, Vec<u8>)> {
    let file = File::open(path).ok()?;
    let metadata_offset = file.metadata().ok()?.len().checked_sub(METADATA_LENGTH as u64)?;
    let mut field = [0; 4];
    file.read_exact_at(&mut field, metadata_offset + TERM_LENGTH_OFFSET as u64).ok()?;
    let term_length = Some(i32::from_le_bytes(field)).filter(|&length| is_term_length(length))?;
    let term_length = u64::try_from(term_length).ok()?;
    let last_byte = u64::try_from(position).ok()?.checked_sub(1)?;
    let term_start = last_byte / term_length % TERM_COUNT as u64 * term_length;
    let end = last_byte % term_length + 1;
    let offset = end.saturating_sub(TAIL_LENGTH);
    let mut bytes = vec![0; usize::try_from(end - offset).ok()?];
    file.read_exact_at(&mut bytes, term_start + offset).ok()?;
    Some((offset, bytes))
}

/// The last report in `bytes`, which were read at `term_offset` in a term buffer.
fn newest_report(term_offset: u64, bytes: &[u8]) -> Option<PositionReport> {
    // Frames have no link to their predecessor. But they are aligned to the length of a header,
    // and each header contains its own offset.
    (0..bytes.len()).step_by(DATA_HEADER_LENGTH).rev().find_map(|start| {
        let frame = &bytes[start..];
        let header = DataHeader::read(frame)?;
        let is_at_its_offset = u64::try_from(header.term_offset) == Ok(term_offset + start as u64);
        if header.frame_type != FrameType::DATA || !is_at_its_offset {
            return None;
        }
        decode_report(frame.get(DATA_HEADER_LENGTH..usize::try_from(header.frame_length).ok()?)?)
    })
}

fn decode_report(message: &[u8]) -> Option<PositionReport> {
    let (member_id, is_from_leader, leadership_term_id, log_position) =
        match PeerMessage::decode(message).ok()?? {
            PeerMessage::CommitPosition(it) => {
                (it.leader_member_id, true, it.leadership_term_id, it.log_position)
            }
            PeerMessage::AppendPosition(it) => {
                (it.follower_member_id, false, it.leadership_term_id, it.log_position)
            }
            PeerMessage::CanvassPosition(it) => {
                (it.follower_member_id, false, it.leadership_term_id, it.log_position)
            }
            _ => return None,
        };
    Some(PositionReport { member_id, is_from_leader, leadership_term_id, log_position })
}

#[cfg(test)]
mod tests {
    use wire::cluster::peer::CommitPosition;
    use wire::message::Message as _;

    use super::super::counters::test_record;
    use super::super::member::MemberCounters;
    use super::super::observer::Sample;
    use super::super::status::{MemberStatus, Status};
    use super::*;

    const TERM_LENGTH: usize = 65_536;

    /// A log buffer that has a heartbeat of leader 2 at each of these positions. The commit
    /// position in each heartbeat is the position of its frame.
    fn log_buffer(positions: &[usize]) -> Vec<u8> {
        let mut bytes = vec![0; TERM_COUNT * TERM_LENGTH + METADATA_LENGTH];
        let field = TERM_COUNT * TERM_LENGTH + TERM_LENGTH_OFFSET;
        bytes[field..field + 4].copy_from_slice(&(TERM_LENGTH as i32).to_le_bytes());
        for &position in positions {
            let frame = &mut bytes[position % (TERM_COUNT * TERM_LENGTH)..];
            let log_position = position as i64;
            let message =
                CommitPosition { leadership_term_id: 7, log_position, leader_member_id: 2 };
            let length = message.encode(&mut frame[DATA_HEADER_LENGTH..]).unwrap();
            let mut header = DataHeader::from_bytes(&[0; DATA_HEADER_LENGTH]);
            header.frame_length = (DATA_HEADER_LENGTH + length) as i32;
            header.frame_type = FrameType::DATA;
            header.term_offset = (position % TERM_LENGTH) as i32;
            frame[..DATA_HEADER_LENGTH].copy_from_slice(&header.to_bytes());
        }
        bytes
    }

    fn reported_position(name: &str, bytes: &[u8], position: i64) -> Option<i64> {
        with_file(name, bytes, |path| report_before(path, position)).map(|it| it.log_position)
    }

    fn with_file<T>(name: &str, bytes: &[u8], read: impl FnOnce(&Path) -> T) -> T {
        let path = std::env::temp_dir().join(format!("coracle-{name}-{}", std::process::id()));
        std::fs::write(&path, bytes).unwrap();
        let result = read(&path);
        std::fs::remove_file(&path).unwrap();
        result
    }

    #[test]
    fn a_report_is_found_behind_many_other_messages_and_in_the_previous_term() {
        for position in [TERM_LENGTH, TERM_LENGTH + 4096] {
            let newest = reported_position("peers-behind", &log_buffer(&[8192]), position as i64);
            assert_eq!(newest, Some(8192));
        }
    }

    #[test]
    fn a_member_is_silent_only_while_no_message_of_any_kind_arrives() {
        let (mut peers, far) = (Peers::default(), 2 * TERM_LENGTH as i64 + 4096);
        let followers = with_file("peers-silent", &log_buffer(&[64]), |path| {
            [(0, 128), (4, far), (9, far)].map(|(seconds, position)| {
                let now = Now { mono: Nanos::from_secs(seconds), ..Now::default() };
                peers.read(1, path, position, now);
                peers.followers(64, now).pop().map(|it| (it.log_position, it.silence_ms))
            })
        });
        assert_eq!(followers, [Some((64, 0)), Some((64, 0)), Some((64, 5000))]);
    }

    #[test]
    fn the_newest_message_is_found_anywhere_in_a_term() {
        for start in [0, 4096, TERM_LENGTH - 128, 5 * TERM_LENGTH - 64] {
            let bytes = log_buffer(&[start, start + 64]);
            let newest = reported_position("peers-newest", &bytes, start as i64 + 128);
            assert_eq!(newest, Some(start as i64 + 64));
        }
    }

    #[test]
    fn a_leader_has_metrics_for_exactly_its_present_followers() {
        // Member 0 leads, member 1 was removed, and member 3 has never been heard.
        let condition = |(id, code)| test_record(966, &[0, 0, 0, 0, id], "", code);
        let mut records = vec![test_record(201, &[], "", 2), test_record(207, &[], "", 17)];
        records.extend((960..980).filter(|it| *it != 966).map(|it| test_record(it, &[], "", 0)));
        records.extend([(0, 0), (2, 0), (3, -1)].map(condition));
        let (counters, mut peers) = (Counters(records), Peers::default());
        for member_id in [1, 2] {
            let (is_from_leader, leadership_term_id, log_position) = Default::default();
            let report =
                PositionReport { member_id, is_from_leader, leadership_term_id, log_position };
            peers.reports.insert(member_id, (report, Nanos(0)));
        }
        let module = MemberCounters::find(&counters, None).unwrap();
        let consensus = Some(module.status(Some(0), &mut peers, Now::default()));
        let member = Some(MemberStatus { consensus, ..MemberStatus::default() });
        let status = Status { member, ..Status::default() };
        let text = super::super::metrics::render(&Sample { status, counters }, &[]);
        let series = text.lines().filter(|it| it.starts_with("coracle_follower_silence"));
        let ends: Vec<_> = series.filter_map(|it| Some(it.split_once("follower_id=")?.1)).collect();
        assert_eq!(ends, [r#""2"} 0"#, r#""3"} +Inf"#]);
    }

    #[test]
    fn invalid_files_and_positions_give_no_report() {
        let bytes = log_buffer(&[0]);
        for position in [i64::MIN, -1, 0, 33] {
            assert_eq!(reported_position("peers-invalid", &bytes, position), None);
        }
        assert_eq!(reported_position("peers-invalid", &log_buffer(&[]), i64::MAX), None);
        for length in [0, 100, METADATA_LENGTH, bytes.len() - 4] {
            assert_eq!(reported_position("peers-invalid", &bytes[..length], 64), None);
        }
    }
}
