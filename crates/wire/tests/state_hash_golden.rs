//! Decodes the message in `data/state_hash.txt`, so that its layout stays as it is: members of
//! different versions exchange it.

use coracle_wire::cluster::state_hash::StateHashMessage;

#[test]
fn each_message_is_decoded_to_its_fields() {
    for line in include_str!("data/state_hash.txt").lines().skip(1) {
        let (digits, fields) = line.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect();
        let decoded = StateHashMessage::decode(&bytes);
        assert!(format!("{decoded:?}").contains(fields), "{decoded:?}");
    }
}
