//! Introductions, in which members of Coracle send each other the incarnation of their cluster
//! directory and the memberships that they know.
//!
//! The incarnation is a random number that a member draws when it starts with an empty cluster
//! directory, as at its first start or after the loss of a disk. A membership is a list of members
//! with their incarnations (docs/internals/safety.md). Each entry of this list is called a
//! [`Seat`].
//!
//! Members append an introduction to messages of four types: canvass position, vote request, vote
//! and new leadership term. The introduction begins after the fixed block of the message, so
//! members of Aeron ignore it. Each member also stores its incarnation and its memberships in this
//! format in `membership.dat`.
//!
//! ```text
//! 0        4              6         8
//! +--------+--------------+---------+-------------------------------+
//! | "CorM" | block length | version | block, seats, list of members |
//! +--------+--------------+---------+-------------------------------+
//! ```

use crate::bytes::{DecodeError, EncodeError, Reader, Writer};
use crate::message::{Body, HEADER_LENGTH, MessageHeader, message};

const MAGIC: i32 = i32::from_le_bytes(*b"CorM");
const VERSION: u16 = 1;
/// Number of bytes before the block.
const PREFIX_LENGTH: usize = 8;

/// Value of [`Seat::list`] for the settled membership: the newest one under which a log entry was
/// committed.
pub const SETTLED: u8 = 0;
/// Value of [`Seat::list`] for a membership that a candidate has proposed after the settled one.
pub const PROPOSED: u8 = 1;
/// Value of [`Seat::list`] for the sender's own membership: the one that it proposes as a
/// candidate, or under which it leads.
pub const OWN: u8 = 2;

message! {
    /// A seat is one entry of a membership that the sender knows: a member id and an incarnation.
    /// The seats of one membership follow each other.
    Seat {
        /// [`SETTLED`], [`PROPOSED`] or [`OWN`].
        list: u8,
        /// The term in which the membership was proposed. For the settled membership, a term in
        /// which it was in force; -1 if no such term is known.
        since: i64,
        /// The candidate that proposed the membership; -1 for the settled membership.
        proposed_by: i32,
        member_id: i32,
        /// Incarnation of the member's directory.
        incarnation: i64,
    }
}

message! {
    /// What a member sends about itself.
    Introduction {
        cluster_id: i32,
        /// Incarnation of the sender's directory.
        incarnation: i64,
        /// The highest term in which the sender voted, was a candidate or followed a leader.
        candidate_term_id: i64,
    } (seats: Seat) [
        /// The members in the sender's options, with their consensus endpoints:
        /// `id=host:port,...`.
        members
    ]
}

impl<'a> Introduction<'a> {
    /// Number of bytes that [`Introduction::encode`] writes.
    #[must_use]
    pub fn encoded_length(&self) -> usize {
        PREFIX_LENGTH + self.body_length()
    }

    /// Writes the introduction to the front of `buffer` and returns the length written.
    ///
    /// # Errors
    /// The buffer is too short.
    pub fn encode(&self, buffer: &mut [u8]) -> Result<usize, EncodeError> {
        let (needed, available) = (self.encoded_length(), buffer.len());
        if needed > available {
            return Err(EncodeError::BufferTooShort { needed, available });
        }
        let mut writer = Writer::new(buffer);
        writer.write(MAGIC)?;
        writer.write(Self::BLOCK_LENGTH)?;
        writer.write(VERSION)?;
        self.write_body(&mut writer)?;
        Ok(writer.position())
    }

    /// Decodes an introduction; `None` if the bytes do not begin with `CorM`, or are fewer than 8.
    ///
    /// # Errors
    /// The bytes begin with `CorM`, but end before the introduction does.
    pub fn decode(bytes: &'a [u8]) -> Result<Option<Self>, DecodeError> {
        let mut reader = Reader::new(bytes);
        if bytes.len() < PREFIX_LENGTH || reader.read::<i32>()? != MAGIC {
            return Ok(None);
        }
        let (block_length, version) = (reader.read()?, reader.read()?);
        Self::read_body(block_length, version, &mut reader).map(Some)
    }

    /// Decodes the introduction after the fixed block of `message`; `None` if there is none. The
    /// message must have neither groups nor variable fields: these would be in the same place.
    ///
    /// # Errors
    /// The message header is truncated, or the introduction is too short.
    pub fn decode_after(message: &'a [u8]) -> Result<Option<Self>, DecodeError> {
        let block_length = MessageHeader::decode(message)?.block_length;
        let rest = message.get(HEADER_LENGTH + usize::from(block_length)..);
        rest.map_or(Ok(None), Self::decode)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::cluster::peer::RequestVote;
    use crate::message::Message;

    fn seat(member_id: i32) -> Seat {
        Seat { list: PROPOSED, since: 7, proposed_by: 1, member_id, incarnation: -5 }
    }

    #[test]
    fn an_introduction_and_the_message_before_it_are_both_decoded() {
        let request = RequestVote {
            log_leadership_term_id: 1,
            log_position: 64,
            candidate_term_id: 2,
            candidate_member_id: 0,
            protocol_version: crate::cluster::CONSENSUS_PROTOCOL_VERSION,
        };
        let seats = [seat(0), seat(1)];
        let introduction = Introduction {
            cluster_id: 3,
            incarnation: 9,
            candidate_term_id: 2,
            seats: (&seats[..]).into(),
            members: b"0=a:1,1=b:1",
        };
        let mut bytes = vec![0; 512];
        let length = request.encode(&mut bytes).unwrap();
        assert_eq!(Introduction::decode_after(&bytes[..length]), Ok(None));
        let end = length + introduction.encode(&mut bytes[length..]).unwrap();
        assert_eq!(Introduction::decode_after(&bytes[..end]), Ok(Some(introduction)));
        assert_eq!(RequestVote::decode(&bytes[..end]), Ok(request));
        for truncated_length in length + PREFIX_LENGTH..end {
            assert!(
                Introduction::decode_after(&bytes[..truncated_length]).is_err(),
                "{truncated_length}"
            );
        }
    }
}
