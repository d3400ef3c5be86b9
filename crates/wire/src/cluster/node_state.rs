//! `node-state.dat`: the highest term in which a member voted, was a candidate or followed a
//! leader. Schema 112 version 10.
//!
//! ```text
//!   0          8                      24                40                 48
//!   +----------+----------------------+-----------------+------------------+------------------+
//!   | version, | record header of the | i64 candidate   | i64 log position | record header of |
//!   | i32 0    | candidate term       | term, i64 time  |                  | the footer       |
//!   +----------+----------------------+-----------------+------------------+------------------+
//! ```
//!
//! A record header has 16 bytes: the message header, the length of record header and body (`i32`)
//! and a zero (`i32`). Records begin at multiples of 8. The footer is the last record, and has no
//! body.
//!
//! A member first writes the log position and the time, and then the term. So a process that maps
//! the file and reads a new term also finds the position and time of that term
//! (docs/internals/cluster-protocol.md).

use crate::bytes::{DecodeError, EncodeError, Reader, SemanticVersion, Writer};
use crate::message::{Body, MessageHeader, message, offset};

/// Name of the file in the cluster directory.
pub const FILE_NAME: &str = "node-state.dat";
/// Length of the file in bytes. After the records, a new file has only zeros.
pub const FILE_LENGTH: usize = 1024 * 1024;
/// Version of the layout. Files with the same major part can be read.
pub(crate) const FILE_VERSION: SemanticVersion = SemanticVersion::new(0, 3, 0);
/// Offset of the candidate term in a file that [`encode`] wrote.
pub const CANDIDATE_TERM_ID_OFFSET: usize =
    CANDIDATE_OFFSET + offset(CandidateTerm::FIELDS, "candidate_term_id");
/// Offset of the time of the last change in a file that [`encode`] wrote.
pub const TIMESTAMP_OFFSET: usize = CANDIDATE_OFFSET + offset(CandidateTerm::FIELDS, "timestamp");
/// Offset of the log position of the last change in a file that [`encode`] wrote.
pub const LOG_POSITION_OFFSET: usize =
    CANDIDATE_OFFSET + offset(CandidateTerm::FIELDS, "log_position");

const SCHEMA_ID: u16 = 112;
const SCHEMA_VERSION: u16 = 10;
const RECORDS_OFFSET: usize = 8;
const RECORD_HEADER_LENGTH: usize = 16;
const CANDIDATE_OFFSET: usize = RECORDS_OFFSET + RECORD_HEADER_LENGTH;
const TEMPLATE_CANDIDATE: u16 = 301;
const TEMPLATE_FOOTER: u16 = 304;

message! {
    /// The highest term, and when the member stored it. [`StoredVote`] and [`find`] call this
    /// record a vote, although the member may only have followed a leader in that term.
    CandidateTerm {
        /// Highest term in which the member voted, was a candidate or followed a leader; -1 is
        /// none.
        candidate_term_id: i64,
        /// When the member stored the term, in epoch milliseconds.
        timestamp: i64,
        /// End of the log at that time, for information only.
        log_position: i64,
    }
}

/// The vote in a file, and where to change it in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredVote {
    /// Offset in the file of the record's body.
    pub offset: usize,
    /// The vote.
    pub candidate: CandidateTerm,
}

/// Encodes the beginning of a new file, and returns its length. The rest of the file must be zero.
pub fn encode(candidate: &CandidateTerm, buffer: &mut [u8]) -> Result<usize, EncodeError> {
    let mut writer = Writer::new(buffer);
    writer.write(FILE_VERSION)?;
    writer.write(0_i32)?;
    write_header(&mut writer, TEMPLATE_CANDIDATE, CandidateTerm::BLOCK_LENGTH)?;
    candidate.write_body(&mut writer)?;
    write_header(&mut writer, TEMPLATE_FOOTER, 0)?;
    Ok(writer.position())
}

fn write_header(
    writer: &mut Writer<'_>,
    template_id: u16,
    block_length: u16,
) -> Result<(), EncodeError> {
    let (schema_id, version) = (SCHEMA_ID, SCHEMA_VERSION);
    MessageHeader { block_length, template_id, schema_id, version }.write(writer)?;
    writer.write(i32::from(block_length) + 16)?;
    writer.write(0_i32)
}

/// Finds the vote in a file. Skips records of other kinds.
///
/// # Errors
/// The major version, the schema or a length is wrong, or the records end without a vote.
pub fn find(file: &[u8]) -> Result<StoredVote, DecodeError> {
    let mut reader = Reader::new(file);
    let version: SemanticVersion = reader.read()?;
    if version.major() != FILE_VERSION.major() || version == SemanticVersion::NONE {
        return Err(DecodeError::BadValue { field: "version", value: version.0.into() });
    }
    reader.take(RECORDS_OFFSET - 4)?;
    loop {
        let record_start = reader;
        let header = MessageHeader::read(&mut reader)?;
        let length: i32 = reader.read()?;
        reader.take(4)?;
        if header.schema_id != SCHEMA_ID {
            let (expected, actual) = (SCHEMA_ID, header.schema_id);
            return Err(DecodeError::OtherSchema { expected, actual });
        }
        match header.template_id {
            TEMPLATE_CANDIDATE => {
                let offset = file.len() - reader.rest().len();
                let (block, version) = (header.block_length, header.version);
                let candidate = CandidateTerm::read_body(block, version, &mut reader)?;
                return Ok(StoredVote { offset, candidate });
            }
            TEMPLATE_FOOTER => {
                let (expected, actual) = (TEMPLATE_CANDIDATE, TEMPLATE_FOOTER);
                return Err(DecodeError::OtherTemplate { expected, actual });
            }
            _ => {}
        }
        let record_length =
            usize::try_from(length).ok().filter(|&length| length >= RECORD_HEADER_LENGTH);
        let error = DecodeError::BadValue { field: "record length", value: length.into() };
        reader = record_start;
        reader.take(record_length.ok_or(error)?.next_multiple_of(8))?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTE: CandidateTerm =
        CandidateTerm { candidate_term_id: 7, timestamp: 1_700, log_position: 96 };

    #[test]
    fn a_new_file_holds_its_vote_at_the_known_offsets() {
        let mut file = [0; 128];
        assert_eq!(encode(&VOTE, &mut file), Ok(64));
        assert_eq!(find(&file), Ok(StoredVote { offset: 24, candidate: VOTE }));
        let offsets = (CANDIDATE_TERM_ID_OFFSET, TIMESTAMP_OFFSET, LOG_POSITION_OFFSET);
        assert_eq!(offsets, (24, 32, 40));
        // The version and a zero. Then the record header of the vote: block length, template 301,
        // schema, version, and the length of the record.
        let head = [0, 3, 0, 0, 0, 0, 0, 0, 24, 0, 0x2d, 1, 112, 0, 10, 0, 40, 0, 0, 0];
        assert_eq!(file[..20], head);
        // The record header of the footer, template 304.
        assert_eq!(file[48..64], [0, 0, 0x30, 1, 112, 0, 10, 0, 16, 0, 0, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn records_of_other_kinds_are_skipped() {
        let mut file = [0; 256];
        encode(&VOTE, &mut file).unwrap();
        // The skipped record has 37 bytes, so the next one begins 40 bytes later.
        file.copy_within(8..64, 48);
        let mut other_record = Writer::new(&mut file[8..48]);
        write_header(&mut other_record, 303, 16).unwrap();
        file[16] = 37;
        assert_eq!(find(&file), Ok(StoredVote { offset: 64, candidate: VOTE }));
    }

    #[test]
    fn a_corrupt_file_is_an_error_and_never_an_endless_loop() {
        let mut file = [0; 128];
        assert!(find(&file).is_err(), "a file of zeros is invalid");
        let length = encode(&VOTE, &mut file).unwrap();
        for truncated_length in 0..48 {
            assert!(
                find(&file[..truncated_length]).is_err(),
                "{truncated_length} bytes of {length}"
            );
        }
        // Major version 1, schema 113, the template of the footer, and the unknown template 303
        // with a negative length.
        for (at, value) in [(2, 1), (12, 113), (10, 0x30), (10, 0x2f)] {
            let mut corrupt = file;
            corrupt[at] = value;
            corrupt[16..20].copy_from_slice(&if at == 10 { -1_i32 } else { 40 }.to_le_bytes());
            assert!(find(&corrupt).is_err(), "byte {at}");
        }
        let mut zero_length_record = file;
        zero_length_record[10] = 0x2f;
        zero_length_record[16..20].fill(0);
        let error = DecodeError::BadValue { field: "record length", value: 0 };
        assert_eq!(find(&zero_length_record), Err(error));
    }
}
