//! Finds the last valid frame of a segment. The caller, [`super::recover_after`], goes from segment
//! to segment.

use std::io;

use super::{End, EndedBy};
use crate::files::catalog::Recording;
use crate::files::segment::Segment;
use crate::frames::frame::{HEADER_LENGTH, Header};
use crate::frames::header_checksums::ChecksumReader;
use crate::frames::payload::{
    FileWindow, PAGE, PayloadCheck, PayloadStatus, SECTOR, has_zero_unit,
};

pub(super) struct Scanner<'a> {
    recording: &'a Recording,
    segment: Segment,
    window: FileWindow<'a>,
    checksums: Option<ChecksumReader>,
    /// The synced position in the segment's `.rec.sum` file. Unlike [`Scanner::synced`], this
    /// position is also known if the header checksums are outdated. `i64::MIN` if unknown.
    stored_synced_position: i64,
    ended_by: EndedBy,
}

/// The position at which the valid frames of a segment end, and the reason.
pub(super) struct Scan {
    pub(super) position: i64,
    pub(super) end: End,
}

impl<'a> Scanner<'a> {
    pub(super) const fn new(
        recording: &'a Recording,
        segment: Segment,
        window: FileWindow<'a>,
        checksums: Option<ChecksumReader>,
        stored_synced_position: Option<i64>,
        ended_by: EndedBy,
    ) -> Self {
        let stored_synced_position = match stored_synced_position {
            Some(position) => position,
            None => i64::MIN,
        };
        Self { recording, segment, window, checksums, stored_synced_position, ended_by }
    }

    pub(super) fn into_buffer(self) -> Vec<u8> {
        self.window.into_buffer()
    }

    /// Position up to which the segment is known to be synced, at most its end. `i64::MIN` if
    /// unknown, or if the header checksums are outdated.
    pub(super) fn synced(&self) -> i64 {
        let synced =
            self.checksums.as_ref().and_then(|checksums| checksums.synced).unwrap_or(i64::MIN);
        synced.min(self.segment.base + self.recording.layout().segment_length)
    }

    /// Finds the end of the valid frames, from the frame at `from` on. If the bytes after them seem
    /// damaged, or if the frames end before the synced position, reads and checks all frames again:
    /// perhaps only the read was wrong, not the stored data.
    pub(super) fn scan_with_retry(
        &mut self,
        from: i64,
        check: &mut PayloadCheck,
    ) -> io::Result<Scan> {
        let first = self.scan(from, check)?;
        let synced = self.synced();
        if first.end == End::Full || first.end == End::Empty && synced <= first.position {
            return Ok(first);
        }
        self.window.clear();
        let second = self.scan(from, check)?;
        Ok(if second.position > first.position { second } else { first })
    }

    /// Searches for valid frames after the invalid one at `position`. A valid frame has a header
    /// with its own position, and a valid checksum or a known session id. Returns the end of the
    /// last one, or `position` if there is none.
    pub(super) fn end_of_later_frames(
        &mut self,
        position: i64,
        check: &mut PayloadCheck,
    ) -> io::Result<i64> {
        let (base, recording) = (self.segment.base, self.recording);
        let limit = base + recording.layout().segment_length;
        let (term, mtu) = (recording.term_buffer_length, recording.mtu_length);
        let (mut at, mut end) = (position + HEADER_LENGTH as i64, position);
        while at < limit {
            let offset = (at - base).cast_unsigned();
            let header = self.window.bytes(offset, HEADER_LENGTH)?.and_then(Header::read);
            let Some(header) = header else { break };
            if header.is_valid_at(recording.frame_location(at), term, mtu)
                && let Some(frame) = self.window.bytes(offset, header.stored_length())?
                && check.check(frame, &header) != PayloadStatus::Unknown
            {
                at += header.aligned_length();
                end = at;
            } else {
                at += HEADER_LENGTH as i64;
            }
        }
        Ok(end)
    }

    /// Goes from frame to frame until one is invalid or the segment ends. If the last frame is
    /// torn, the valid frames end before it.
    fn scan(&mut self, from: i64, check: &mut PayloadCheck) -> io::Result<Scan> {
        let (base, recording, synced) = (self.segment.base, self.recording, self.synced());
        let limit = base + recording.layout().segment_length;
        if let Some(checksums) = &mut self.checksums {
            checksums.load(base, usize::try_from(self.segment.length).unwrap_or(0))?;
        }
        let mut last: Option<(i64, Header, PayloadStatus)> = None;
        let mut position = from;
        let end = loop {
            if position >= limit {
                break End::Full;
            }
            let at = (position - base).cast_unsigned();
            let header = self.window.bytes(at, HEADER_LENGTH)?.and_then(Header::read);
            let Some(header) = header.filter(|header| header.frame_length > 0) else {
                break End::Empty;
            };
            let (term, mtu) = (recording.term_buffer_length, recording.mtu_length);
            if !header.is_valid_at(recording.frame_location(position), term, mtu) {
                break End::Unsound;
            }
            let Some(frame) = self.window.bytes(at, header.stored_length())? else {
                break End::Torn;
            };
            let checksums = self.checksums.as_ref();
            if !checksums.is_none_or(|checksums| checksums.matches(position, frame)) {
                break End::Unsound;
            }
            let payload = check.check(frame, &header);
            if payload == PayloadStatus::Unknown {
                // The session id field has neither the payload's checksum nor a known session id.
                // There are two possible causes. Usually the frame is damaged. Or the frame belongs
                // to an earlier image of an extended recording, and Aeron's archive has stored only
                // the session id of the last image. A header checksum rules out the second cause:
                // it shows that Coracle recorded the frame, and Coracle stores all session ids.
                let is_damaged = !check.may_have_unknown_session_ids()
                    || checksums.is_some_and(|it| it.has_checksum(position));
                let is_after_unknown = matches!(last, Some((.., PayloadStatus::Unknown)));
                let is_lost = match self.ended_by {
                    // Synced data is not lost in a crash. So zeros in this frame are payload, and
                    // the frame is invalid only if `is_damaged` is true.
                    _ if position < synced => is_damaged,
                    // After a kill, the scan finds only complete frames: a block's first frame gets
                    // its length only after the whole block is written. So this frame is kept. If
                    // its payload is damaged, a later replay that verifies checksums reports that.
                    EndedBy::Kill => false,
                    EndedBy::PowerCut if is_damaged => true,
                    // A sector of zeros may be lost data. But if the status of the frame before is
                    // unknown too, both frames were probably recorded without checksums. The zeros
                    // then count as payload.
                    EndedBy::PowerCut => {
                        !is_after_unknown && has_zero_unit(frame, &header, at, SECTOR)
                    }
                };
                if is_lost {
                    break End::Torn;
                }
            }
            last = Some((position, header, payload));
            position += header.aligned_length();
        };
        match last {
            Some((start, header, payload))
                if payload != PayloadStatus::Intact && self.is_torn(start, &header)? =>
            {
                Ok(Scan { position: start, end: End::Torn })
            }
            _ => Ok(Scan { position, end }),
        }
    }

    /// Whether a power cut may have removed a page of the last frame, which has no valid checksum
    /// and begins at `start`.
    fn is_torn(&mut self, start: i64, header: &Header) -> io::Result<bool> {
        if self.ended_by == EndedBy::Kill
            || start + header.aligned_length() <= self.stored_synced_position
        {
            return Ok(false);
        }
        let offset = (start - self.segment.base).cast_unsigned();
        let frame = self.window.bytes(offset, header.stored_length())?;
        Ok(frame.is_none_or(|frame| has_zero_unit(frame, header, offset, PAGE)))
    }
}
