//! Decoding of truncated messages and of messages of other versions, with a schema for these tests.

#![allow(unreachable_pub)] // The macros declare public items.

use super::*;

message! {
    /// An entry.
    Entry { id: i64, kind: u8 = 9 } [ label ]
}

messages! {
    /// The messages of these tests.
    pub enum TestMessage<'a>: schema 7 version 3 {
        /// Only fixed fields. Old senders do not have the last two.
        FixedOnly = 1 { id: i64, count: i32 = -1, tail: u8 = 0 }
        /// Fixed fields, a group and variable fields.
        WithGroup = 2 { id: i64 } ( entries: Entry<'a> ) [ text, note since 2 ]
    }
}

fn encoded<'b>(message: &TestMessage<'_>, buffer: &'b mut [u8]) -> &'b mut [u8] {
    let length = message.encode(buffer).unwrap();
    assert_eq!(length, message.encoded_length());
    &mut buffer[..length]
}

fn set_header(bytes: &mut [u8], block_length: u16, version: u16) {
    bytes[..2].copy_from_slice(&block_length.to_le_bytes());
    bytes[6..8].copy_from_slice(&version.to_le_bytes());
}

const ENTRIES: &[Entry<'_>] =
    &[Entry { id: 1, kind: 2, label: b"ab" }, Entry { id: 3, kind: 4, label: b"" }];

fn with_group() -> WithGroup<'static> {
    WithGroup { id: -5, entries: ENTRIES.into(), text: b"text", note: b"n" }
}

#[test]
fn messages_survive_a_round_trip() {
    for message in
        [TestMessage::from(FixedOnly { id: i64::MIN, count: 7, tail: 8 }), with_group().into()]
    {
        let mut buffer = [0xaa; 128];
        let bytes = encoded(&message, &mut buffer);
        assert_eq!(TestMessage::decode(bytes), Ok(Some(message)));
    }
}

#[test]
fn fields_missing_from_an_older_block_have_their_default_values() {
    let mut buffer = [0; 64];
    let bytes = encoded(&FixedOnly { id: 1, count: 2, tail: 3 }.into(), &mut buffer);
    // `id` takes 8 bytes, `count` 4 and `tail` 1. A field of which the block has only a part counts
    // as missing.
    for (block_length, count, tail) in [(13, 2, 3), (12, 2, 0), (11, -1, 0), (9, -1, 0), (8, -1, 0)]
    {
        set_header(bytes, block_length, 1);
        let whole = &bytes[..8 + usize::from(block_length)];
        assert_eq!(FixedOnly::decode(whole), Ok(FixedOnly { id: 1, count, tail }));
    }
    set_header(bytes, 7, 1);
    let error = DecodeError::BlockTooShort { message: "FixedOnly", field: "id", block_length: 7 };
    assert_eq!(FixedOnly::decode(bytes), Err(error));
}

#[test]
fn fields_that_a_newer_schema_added_are_skipped() {
    let mut newer = [0_u8; 64];
    Writer::new(&mut newer)
        .put(&[
            10, 0, 2, 0, 7, 0, 4, 0, // header: two more bytes of block
            6, 0, 0, 0, 0, 0, 0, 0, 0xee, 0xee, // block
            9, 0, 0, 0, // an empty group
            1, 0, 0, 0, b't', 0, 0, 0, 0, // text and note
            2, 0, 0, 0, b'z', b'z', // a field of a later version
        ])
        .unwrap();
    let expected = WithGroup { id: 6, entries: Group::default(), text: b"t", note: b"" };
    assert_eq!(TestMessage::decode(&newer), Ok(Some(expected.into())));
}

#[test]
fn only_messages_of_older_versions_may_lack_a_variable_field() {
    let mut buffer = [0; 128];
    let message = WithGroup { note: b"", ..with_group() };
    let bytes = encoded(&message.into(), &mut buffer);
    // Cuts off the last field, an empty `note`, which consists only of its length (4 bytes).
    let short = bytes.len() - 4;
    assert!(WithGroup::decode(&bytes[..short]).is_err());
    // Version 1 of the schema does not have `note`.
    set_header(bytes, 8, 1);
    assert_eq!(WithGroup::decode(&bytes[..short]), Ok(message));
    assert!(WithGroup::decode(&bytes[..short - 1]).is_err());
}

#[test]
fn truncated_messages_are_refused() {
    let mut buffer = [0; 128];
    let bytes = encoded(&with_group().into(), &mut buffer);
    for length in 0..bytes.len() {
        assert!(TestMessage::decode(&bytes[..length]).is_err(), "{length} bytes");
    }
}

#[test]
fn a_short_buffer_is_refused_before_anything_is_written() {
    let message = TestMessage::from(with_group());
    let mut buffer = [0x55; 128];
    for length in 0..message.encoded_length() {
        let refused = message.encode(&mut buffer[..length]);
        let needed = message.encoded_length();
        assert_eq!(refused, Err(EncodeError::BufferTooShort { needed, available: length }));
    }
    assert_eq!(buffer, [0x55; 128]);
}

#[test]
fn a_group_with_fewer_entries_than_its_count_is_refused() {
    let mut buffer = [0; 128];
    let bytes = encoded(&with_group().into(), &mut buffer);
    // The number of entries follows the message header, the id and the block length of an entry.
    bytes[18..20].copy_from_slice(&u16::MAX.to_le_bytes());
    assert!(WithGroup::decode(bytes).is_err());
}

#[test]
fn group_entries_of_an_older_version_are_decoded() {
    // Two entries. Each has a block of 8 bytes, which is the id, and an empty label.
    let wire = [8, 0, 2, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let version = 1;
    let group = Group::<Entry<'_>>::read(version, &mut Reader::new(&wire)).unwrap();
    let entry = |id| Entry { id, kind: 9, label: b"" };
    assert!(group.iter().eq([entry(1), entry(2)]));
}

#[test]
fn another_schema_is_an_error_and_an_unknown_template_is_not() {
    let header = |template_id, schema_id| {
        let mut bytes = [0; 8];
        MessageHeader { block_length: 0, template_id, schema_id, version: 3 }
            .write(&mut Writer::new(&mut bytes))
            .unwrap();
        bytes
    };
    assert_eq!(TestMessage::decode(&header(99, 7)), Ok(None));
    let error = DecodeError::OtherSchema { expected: 7, actual: 8 };
    assert_eq!(TestMessage::decode(&header(1, 8)), Err(error));
    // The decoder of a single message accepts only the template of this message.
    let error = DecodeError::OtherTemplate { expected: 2, actual: 1 };
    assert_eq!(WithGroup::decode(&header(1, 7)), Err(error));
}

#[test]
fn offset_finds_a_field_by_its_name() {
    const TAIL: usize = offset(FixedOnly::FIELDS, "tail");
    assert_eq!(TAIL, 12);
    assert_eq!(FixedOnly::offset_of("count"), Some(8));
    assert_eq!(FixedOnly::offset_of("absent"), None);
}

#[test]
fn the_table_lists_the_block_lengths() {
    assert_eq!(TestMessage::TABLE, [("FixedOnly", 1, 13), ("WithGroup", 2, 8)]);
}
