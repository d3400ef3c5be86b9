//! Decodes the messages in `data/retention.txt`, so that their layouts stay as they are: members of
//! different versions exchange them.

use coracle_wire::cluster::retention::{DefaultSnapshotsMessage, SnapshotCommand, SnapshotPeer};
use coracle_wire::cluster::snapshot_join::LaterSnapshotMessage;

#[test]
fn each_message_is_decoded_to_its_fields() {
    for line in include_str!("data/retention.txt").lines().skip(1) {
        let (digits, fields) = line.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect();
        let decoded = (
            SnapshotPeer::decode(&bytes),
            SnapshotCommand::decode(&bytes),
            DefaultSnapshotsMessage::decode(&bytes),
            LaterSnapshotMessage::decode(&bytes),
        );
        assert!(format!("{decoded:?}").contains(fields), "{decoded:?}");
    }
}
