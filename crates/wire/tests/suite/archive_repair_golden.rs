//! Decodes the messages in `data/archive_repair.txt`, so that their layouts stay as they are.

use coracle_wire::archive::repair::{RepairRequest, RepairResponse};
use coracle_wire::archive::request::Request;
use coracle_wire::archive::response::Response;

#[test]
fn each_message_is_decoded_skipped_by_other_decoders_and_refused_if_truncated() {
    for line in include_str!("data/archive_repair.txt").lines().skip(1) {
        let (digits, fields) = line.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect();
        let decoded = (RepairRequest::decode(&bytes), RepairResponse::decode(&bytes));
        assert!(format!("{decoded:?}").contains(fields), "{decoded:?}");
        assert_eq!((Request::decode(&bytes), Response::decode(&bytes)), (Ok(None), Ok(None)));
        let short = &bytes[..bytes.len() - 1];
        assert!(RepairRequest::decode(short).is_err() || RepairResponse::decode(short).is_err());
    }
}
