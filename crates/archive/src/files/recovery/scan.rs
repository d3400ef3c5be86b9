//! Goes through the last segments of a recording from frame to frame, and decides for each invalid
//! frame whether a crash has left it unfinished, or whether it belongs to a hole.

use std::io;

use runtime::point::is_bug_injected;

use super::{End, EndedBy};
use crate::frames::frame::{HEADER_LENGTH, Header};
use crate::frames::inspector::{Inspector, STEP};
use crate::frames::payload::{PAGE, PayloadStatus, SECTOR, flipped_byte, has_zero_unit};
use crate::holes::Ranges;

pub(super) struct Scanner<'a> {
    pub(super) inspector: Inspector<'a>,
    pub(super) ended_by: EndedBy,
    /// The recording is known to be synced up to this position.
    pub(super) synced: i64,
    /// Whether the last segments have synced positions, even if those show nothing as synced.
    pub(super) has_synced_positions: bool,
    /// The end of the highest segment.
    pub(super) limit: i64,
}

/// Where the frames end, and why.
pub(super) struct Scan {
    pub(super) position: i64,
    pub(super) end: End,
    pub(super) holes: Ranges,
    /// Whether the last hole may end at another position than `position`.
    pub(super) is_end_open: bool,
    /// The position of the last frame, if it has no valid checksum and contains a page of zeros.
    pub(super) suspect: Option<i64>,
}

/// What follows the valid frames.
enum Finding {
    /// The recording ends here.
    End(End),
    /// A hole, which ends at this position.
    Hole(i64),
    /// A last hole, whose last frame begins before this position.
    OpenHole(i64),
}

impl Scanner<'_> {
    /// Finds the holes and the end of the recording, from the frame at `from` on.
    pub(super) fn scan(&mut self, from: i64) -> io::Result<Scan> {
        let (mut position, mut holes) = (from, Ranges::default());
        let mut last: Option<(i64, Header, PayloadStatus)> = None;
        let mut has_checksums = self.has_synced_positions;
        let (end, is_end_open) = loop {
            if position >= self.limit {
                break (End::Full, false);
            }
            let finding = match self.inspector.judge(position)? {
                // The field for the checksum may contain the session id of an earlier image, which
                // Aeron's archive does not keep. That is likely if the frame before is such a
                // frame too. Zeros then count as payload.
                Some((header, PayloadStatus::Unknown))
                    if self.may_be_torn(position)
                        && !matches!(last, Some((.., PayloadStatus::Unknown)))
                        && self.is_torn(position, &header)? =>
                {
                    Finding::End(End::Torn)
                }
                Some((header, status)) => {
                    has_checksums = self.inspector.has_checksum(position)?;
                    last = Some((position, header, status));
                    position += header.aligned_length();
                    continue;
                }
                None => self.explain(position, has_checksums)?,
            };
            let (next, is_open) = match finding {
                Finding::End(end) => break (end, false),
                Finding::Hole(next) => (next, false),
                Finding::OpenHole(next) => (next, true),
            };
            holes.insert(position..next);
            (position, last) = (next, None);
            if is_open {
                break (End::Empty, true);
            }
        };
        let mut suspect = None;
        if let Some((start, header, status)) = last
            && status != PayloadStatus::Intact
            && self.may_be_torn(start)
        {
            let offset = self.inspector.recording.layout().offset(start);
            let frame = self.inspector.bytes(start, header.stored_length())?;
            suspect = has_zero_unit(frame, &header, offset, PAGE).then_some(start);
        }
        Ok(Scan { position, end, holes, is_end_open, suspect })
    }

    fn may_be_torn(&self, position: i64) -> bool {
        self.ended_by == EndedBy::PowerCut && position >= self.synced
    }

    /// Decides about the invalid frame at `position`. `has_checksums` is whether the frames before
    /// it have header checksums.
    fn explain(&mut self, position: i64, has_checksums: bool) -> io::Result<Finding> {
        // The name of a new segment may not have been synced. Only synced positions can show that.
        let segment_end = self.inspector.segment_end(position);
        if self.inspector.segment(position)?.is_missing()
            && segment_end < self.limit
            && !(self.may_be_torn(position) && self.has_synced_positions)
        {
            return Ok(Finding::Hole(segment_end));
        }
        let header = self.inspector.header(position)?;
        let is_synced = position < self.synced;
        if !is_synced && let Some(end) = self.unfinished(position, &header)? {
            return Ok(Finding::End(end));
        }
        if let Some(length) = self.known_length(position, &header)? {
            return Ok(Finding::Hole(position + length));
        }
        let limit = if is_synced { self.synced } else { self.limit };
        match self.inspector.next_intact(position + STEP..limit, self.limit)? {
            Some(next) => Ok(Finding::Hole(next)),
            None if is_synced => Ok(Finding::Hole(self.synced)),
            None => self.explain_last(position, &header, has_checksums),
        }
    }

    /// Why the recording ends at `position`, if the crash explains the invalid frame there.
    fn unfinished(&mut self, position: i64, header: &Header) -> io::Result<Option<End>> {
        if self.inspector.is_unreadable(position, HEADER_LENGTH)? {
            return Ok(None);
        }
        // The writer stores the length of a block's first frame last. Until then it is 0 or -1.
        // Header checksums follow the block, but a power cut may keep them without it.
        let lacks_length = match header.frame_length {
            // Its header is all that is stored, by one write.
            0 if header.is_padding() => false,
            0 => header.is_at(self.inspector.recording.frame_location(position)),
            length => length == -1 && header.stream_id != -1,
        };
        if self.ended_by == EndedBy::Kill {
            let is_unfinished = lacks_length && !self.inspector.has_checksum(position)?;
            return Ok(is_unfinished.then_some(End::Empty));
        }
        if lacks_length && !self.has_lost_length(position, header)?
            || self.is_unwritten(position)?
        {
            return Ok(Some(End::Empty));
        }
        let is_torn = is_bug_injected("damage-taken-for-torn")
            || self.inspector.is_valid(position, header) && self.is_torn(position, header)?;
        Ok(is_torn.then_some(End::Torn))
    }

    /// Whether one changed bit has turned the length of a frame with a checksum into 0. The writer
    /// leaves -1 in such a frame.
    fn has_lost_length(&mut self, position: i64, header: &Header) -> io::Result<bool> {
        // The checksum of an empty payload is 0.
        let empty = (header.session_id == 0).then_some(STEP);
        let length = self.inspector.length_by_checksum(position)?.or(empty);
        Ok(header.frame_length == 0 && length.is_some_and(|length| length.count_ones() == 1))
    }

    /// Whether the sector has only zeros from `position` on. Earlier frames in the same sector may
    /// have reached the disk with an earlier write.
    fn is_unwritten(&mut self, position: i64) -> io::Result<bool> {
        let count = (SECTOR - position.cast_unsigned() % SECTOR) as usize;
        Ok(!self.inspector.is_unreadable(position, count)?
            && self.inspector.bytes(position, count)?.iter().all(|byte| *byte == 0))
    }

    /// Whether a sector of a frame with a valid header was never written. Zeros may also be
    /// payload, so they do not count if a changed length, or one changed bit elsewhere, explains
    /// the wrong checksum.
    fn is_torn(&mut self, position: i64, header: &Header) -> io::Result<bool> {
        let (sector, length) = (SECTOR.cast_signed(), header.stored_length());
        let end = position + length as i64;
        if self.inspector.length_by_checksum(position)?.is_some() {
            return Ok(false);
        }
        if self.inspector.segment(position)?.file_end < end {
            return Ok(true);
        }
        let flipped = flipped_byte(self.inspector.bytes(position, length)?, header);
        let flipped_sector = flipped.map(|at| (position + at as i64) & -sector);
        for start in ((position & -sector) + sector..end).step_by(SECTOR as usize) {
            if flipped_sector.is_none_or(|it| it == start) && self.is_unwritten(start)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The aligned length of the damaged frame at `position`, if the damage has not hidden it.
    fn known_length(&mut self, position: i64, header: &Header) -> io::Result<Option<i64>> {
        let stored = self.inspector.bytes(position, HEADER_LENGTH)?.to_vec();
        let is_valid = self.inspector.is_valid(position, header);
        if is_valid && self.inspector.confirms(position, &stored)? {
            return Ok(Some(header.aligned_length()));
        }
        if let Some(length) = self.inspector.length_by_checksum(position)? {
            return Ok(Some(length));
        }
        let is_plausible = is_valid && !self.inspector.has_checksum(position)?;
        Ok(is_plausible.then(|| header.aligned_length()))
    }

    /// Decides about invalid bytes above the synced position that no intact frame follows.
    fn explain_last(
        &mut self,
        position: i64,
        header: &Header,
        has_checksums: bool,
    ) -> io::Result<Finding> {
        // A kill loses no header checksums, so they show where the last frame begins.
        let are_checksums_complete = has_checksums && self.ended_by == EndedBy::Kill;
        let last_checksum = self.last_checksum(position)?;
        if last_checksum.is_none() {
            let is_at = header.is_at(self.inspector.recording.frame_location(position));
            let bytes = self.inspector.bytes(position, HEADER_LENGTH)?;
            // A bit may also change in the zeros after the last frame.
            let is_blank = bytes.iter().map(|byte| byte.count_ones()).sum::<u32>() <= 1;
            if !are_checksums_complete && self.inspector.is_unreadable(position, HEADER_LENGTH)? {
                let text = format!("cannot read position {position}, so the end is unknown");
                return Err(io::Error::other(text));
            }
            if is_blank || header.frame_length == 0 && self.ended_by == EndedBy::Kill {
                return Ok(Finding::End(End::Empty));
            }
            if are_checksums_complete && !is_at {
                return Ok(Finding::End(End::Unsound));
            }
        }
        let mut last = last_checksum.unwrap_or(position);
        if !are_checksums_complete {
            for at in (last..self.limit).step_by(HEADER_LENGTH) {
                if self.inspector.bytes(at, HEADER_LENGTH)? != [0; HEADER_LENGTH] {
                    last = at;
                }
            }
        }
        Ok(Finding::OpenHole(last + STEP))
    }

    /// The highest position from `from` on that has a header checksum.
    fn last_checksum(&mut self, mut from: i64) -> io::Result<Option<i64>> {
        let mut last = None;
        while from < self.limit {
            let segment_end = self.inspector.segment_end(from);
            let end = self.inspector.segment(from)?.checksums().map_or(Ok(from), |it| it.end())?;
            for at in (from..end.min(segment_end)).step_by(HEADER_LENGTH) {
                if self.inspector.has_checksum(at)? {
                    last = Some(at);
                }
            }
            from = segment_end;
        }
        Ok(last)
    }
}
