//! Decodes the messages in `data/query.txt`, so that their layouts stay as they are: members and
//! clients of different versions exchange them.

use coracle_wire::cluster::operator::Operation;
use coracle_wire::cluster::query::{
    FromQueryClient, MemberRead, MembersNotice, QuerySupplement, ServiceRead, ToQueryClient,
};

fn decode(bytes: &[u8]) -> String {
    let of_clients = (
        FromQueryClient::decode(bytes),
        ToQueryClient::decode(bytes),
        Operation::decode(bytes),
        MembersNotice::decode(bytes),
        QuerySupplement::decode(bytes),
    );
    format!("{:?} {:?} {of_clients:?}", MemberRead::decode(bytes), ServiceRead::decode(bytes))
}

#[test]
fn each_message_is_decoded_to_its_fields_unless_it_is_truncated() {
    for line in include_str!("data/query.txt").lines().skip(1) {
        let (digits, fields) = line.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect();
        assert!(decode(&bytes).contains(fields), "{}", decode(&bytes));
        for length in 0..bytes.len() {
            assert!(!decode(&bytes[..length]).contains("Some"), "{fields}: {length} bytes");
        }
    }
}
