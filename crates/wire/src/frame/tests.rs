use super::*;
use crate::position::{SessionId, StreamId, TermId};
use alloc::vec::Vec;

const TERM_LENGTH: i32 = 65_536;

fn header(frame_length: i32, frame_type: FrameType, term_offset: i32) -> DataHeader {
    DataHeader { frame_length, frame_type, term_offset, ..DataHeader::default() }
}

/// A datagram of frames with these headers. Payloads are zeros, and end at a multiple of 32 bytes.
/// Padding is sent without its payload.
fn datagram(headers: &[DataHeader]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for header in headers {
        let begin = bytes.len();
        bytes.extend(header.to_bytes());
        if header.frame_type != FrameType::PADDING {
            let length = usize::try_from(header.frame_length).unwrap().max(DATA_HEADER_LENGTH);
            bytes.resize(begin + length.next_multiple_of(DATA_HEADER_LENGTH), 0);
        }
    }
    bytes
}

/// Checks a datagram of frames with these headers. Returns how many bytes the frames occupy in the
/// term. Also checks that `decode` and `decode_data` accept the same datagrams.
fn check(headers: &[DataHeader]) -> Result<i32, Invalid> {
    let bytes = datagram(headers);
    let data = decode_data(&bytes);
    assert_eq!(decode(&bytes).ok(), data.map(Frame::Data));
    match decode(&bytes)? {
        Frame::Data(data) => data.check(TERM_LENGTH),
        other => panic!("{other:?}"),
    }
}

#[test]
fn frames_of_a_datagram_are_consecutive_data_or_padding() {
    let data = FrameType::DATA;
    // With alignment, frames of 33 and 100 bytes occupy 64 and 128 bytes.
    assert_eq!(check(&[header(33, data, 64), header(100, data, 128)]), Ok(64 + 128));
    let gap = [header(33, data, 64), header(100, data, 160)];
    assert_eq!(check(&gap), Err(Invalid::TermOffset(160)));
    let with_nak = [header(33, data, 64), header(100, FrameType::NAK, 128)];
    assert_eq!(check(&with_nak), Err(Invalid::NotData(FrameType::NAK)));
    for length in [0, 1, 31] {
        let short = [header(33, data, 64), header(length, data, 128)];
        assert_eq!(check(&short), Err(Invalid::FrameLength(length)));
    }
}

#[test]
fn only_the_last_frame_may_be_padding_longer_than_the_datagram() {
    let (data, padding) = (FrameType::DATA, FrameType::PADDING);
    let last = [header(33, data, TERM_LENGTH - 256), header(192, padding, TERM_LENGTH - 192)];
    assert_eq!(check(&last), Ok(256));
    let first = [header(192, padding, 0), header(33, data, 192)];
    assert_eq!(check(&first), Err(Invalid::FrameLength(192)));
    // An aborted claim of length 0 leaves padding without payload, which other frames may follow.
    assert_eq!(check(&[header(32, padding, 0), header(33, data, 32)]), Ok(96));
}

#[test]
fn data_stays_within_its_term_and_its_datagram() {
    let data = FrameType::DATA;
    assert_eq!(check(&[header(33, data, TERM_LENGTH - 32)]), Err(Invalid::FrameLength(33)));
    assert_eq!(check(&[header(32, data, TERM_LENGTH - 32)]), Ok(32));
    assert_eq!(check(&[header(32, data, TERM_LENGTH)]), Err(Invalid::TermOffset(TERM_LENGTH)));
    assert_eq!(check(&[header(32, data, 8)]), Err(Invalid::TermOffset(8)));
    assert_eq!(check(&[header(32, data, -32)]), Err(Invalid::TermOffset(-32)));
    let padding = header(i32::MAX, FrameType::PADDING, 0);
    assert_eq!(check(&[padding]), Err(Invalid::FrameLength(i32::MAX)));
    let mut truncated = datagram(&[header(100, data, 0)]);
    truncated.truncate(96);
    let Ok(Frame::Data(truncated)) = decode(&truncated) else { panic!("expected a data frame") };
    assert_eq!(truncated.check(TERM_LENGTH), Err(Invalid::FrameLength(100)));
}

#[test]
fn a_heartbeat_is_a_header_with_frame_length_zero() {
    let mut eos = header(0, FrameType::DATA, 96);
    eos.flags = flags::UNFRAGMENTED | flags::EOS;
    let bytes = datagram(&[eos]);
    let Ok(Frame::Data(heartbeat)) = decode(&bytes) else { panic!("expected a data frame") };
    assert!(heartbeat.is_heartbeat() && heartbeat.header.has(flags::EOS));
    assert!(!heartbeat.header.has(flags::EOS | flags::REVOKED));
    assert_eq!(heartbeat.check(TERM_LENGTH), Ok(0));
    assert_eq!(heartbeat.frames().count(), 0);
}

fn setup() -> Setup {
    Setup { term_length: TERM_LENGTH, mtu: 1408, ..Setup::default() }
}

/// One frame of each control type, and a status message both with and without a group tag.
fn control_frames() -> Vec<Vec<u8>> {
    let tagged = StatusMessage { group_tag: Some(-1), ..StatusMessage::default() };
    let (tagged, length) = tagged.to_bytes();
    let (plain, plain_length) = StatusMessage::default().to_bytes();
    let mut error = [0; 64];
    let error_length = ErrorFrame { text: b"why", ..Default::default() }.encode(&mut error);
    let frames: [&[u8]; 7] = [
        &setup().to_bytes(),
        &tagged[..length],
        &plain[..plain_length],
        &Nak::default().to_bytes(),
        &RoundTrip::default().to_bytes(),
        &error[..error_length.unwrap()],
        &ResponseSetup::default().to_bytes(),
    ];
    frames.map(Vec::from).to_vec()
}

#[test]
fn a_truncated_control_frame_is_invalid() {
    for frame in control_frames() {
        assert!(decode(&frame).is_ok());
        for length in 0..frame.len() {
            assert!(decode(&frame[..length]).is_err(), "{frame:?} of {length} bytes");
        }
    }
}

#[test]
fn bytes_after_a_control_frame_are_ignored() {
    for mut frame in control_frames() {
        let original = frame.clone();
        frame.extend([0xFF; 9]);
        assert_eq!(decode(&frame), decode(&original));
    }
}

#[test]
fn frames_with_an_invalid_version_or_length_are_refused() {
    let mut bytes = Nak::default().to_bytes();
    bytes[VERSION_OFFSET] = 1;
    assert_eq!(decode(&bytes), Err(Invalid::Version(1)));
    bytes = Nak::default().to_bytes();
    bytes[..4].copy_from_slice(&(-28_i32).to_le_bytes());
    assert_eq!(decode(&bytes), Err(Invalid::FrameLength(-28)));
    bytes[..4].copy_from_slice(&29_i32.to_le_bytes());
    assert_eq!(decode(&bytes), Err(Invalid::FrameLength(29)));
    // The length 29 exceeds the datagram, which is allowed for an unknown type.
    bytes[TYPE_OFFSET] = 0x08;
    assert_eq!(decode(&bytes), Ok(Frame::Unknown(FrameType(0x08))));
    let data = datagram(&[header(32, FrameType::DATA, 0)]);
    assert_eq!(decode(&data[..31]), Err(Invalid::Short { length: 31, needed: 32 }));
    assert_eq!(decode(&[&data[..], &[0]].concat()), Err(Invalid::Unaligned(33)));
}

#[test]
fn a_setup_with_invalid_values_is_refused() {
    let error_after = |change: fn(&mut Setup)| {
        let mut setup = setup();
        change(&mut setup);
        decode(&setup.to_bytes()).err()
    };
    assert_eq!(error_after(|_| ()), None);
    assert_eq!(
        error_after(|setup| setup.term_length = 1 << 31),
        Some(Invalid::TermLength(i32::MIN))
    );
    assert_eq!(error_after(|setup| setup.mtu = 65_536), Some(Invalid::Mtu(65_536)));
    assert_eq!(error_after(|setup| setup.mtu = 33), Some(Invalid::Mtu(33)));
    assert_eq!(error_after(|setup| setup.mtu = 32), Some(Invalid::Mtu(32)), "no room for data");
    assert_eq!(error_after(|setup| setup.mtu = 64), None);
    assert_eq!(
        error_after(|setup| setup.term_offset = TERM_LENGTH),
        Some(Invalid::TermOffset(TERM_LENGTH))
    );
    assert_eq!(error_after(|setup| setup.active_term_id.0 = -1), Some(Invalid::ActiveTerm(-1)));
    let wrapped = |setup: &mut Setup| {
        setup.initial_term_id.0 = i32::MAX;
        setup.active_term_id.0 = i32::MIN;
    };
    assert_eq!(error_after(wrapped), None, "term ids wrap");
}

#[test]
fn naks_and_status_messages_are_checked_against_the_term() {
    let check_nak =
        |term_offset, length| Nak { term_offset, length, ..Nak::default() }.check(TERM_LENGTH);
    assert_eq!(
        (check_nak(0, TERM_LENGTH), check_nak(TERM_LENGTH - 32, 32), check_nak(64, 0)),
        (Ok(()), Ok(()), Ok(()))
    );
    assert_eq!(check_nak(32, TERM_LENGTH), Err(Invalid::GapLength(TERM_LENGTH)));
    assert_eq!(check_nak(0, -1), Err(Invalid::GapLength(-1)));
    assert_eq!(check_nak(1, 32), Err(Invalid::TermOffset(1)));
    let check_message = |consumption_term_offset, receiver_window| {
        let message =
            StatusMessage { consumption_term_offset, receiver_window, ..StatusMessage::default() };
        message.check(TERM_LENGTH)
    };
    assert_eq!((check_message(0, TERM_LENGTH / 2), check_message(64, 0)), (Ok(()), Ok(())));
    assert_eq!(check_message(0, TERM_LENGTH / 2 + 1), Err(Invalid::Window(TERM_LENGTH / 2 + 1)));
    assert_eq!(check_message(0, -1), Err(Invalid::Window(-1)));
    assert_eq!(check_message(TERM_LENGTH, 0), Err(Invalid::TermOffset(TERM_LENGTH)));
}

#[test]
fn an_error_text_longer_than_its_datagram_is_refused() {
    let mut bytes = [0; 64];
    let length = ErrorFrame { text: b"why", ..Default::default() }.encode(&mut bytes).unwrap();
    for text_length in [4, -1, i32::MAX] {
        // The length of the text is at offset 36.
        bytes[36..40].copy_from_slice(&i32::to_le_bytes(text_length));
        assert_eq!(decode(&bytes[..length]), Err(Invalid::TextLength(text_length)));
    }
    let long = ErrorFrame { text: &[b'x'; 2000], ..Default::default() };
    let mut bytes = [0; 2000];
    let length = long.encode(&mut bytes).unwrap();
    let Ok(Frame::Error(truncated)) = decode(&bytes[..length]) else {
        panic!("expected an error frame")
    };
    assert_eq!(truncated.text.len(), ERROR_TEXT_LENGTH_MAX);
    assert_eq!(long.encode(&mut bytes[..1000]), None);
}

#[test]
fn the_group_tag_of_an_error_frame_is_ignored_unless_its_flag_is_set() {
    let error = ErrorFrame { group_tag: Some(5), ..Default::default() };
    let mut bytes = [0; ERROR_HEADER_LENGTH];
    error.encode(&mut bytes).unwrap();
    assert_eq!(decode(&bytes), Ok(Frame::Error(error)));
    bytes[FLAGS_OFFSET] = 0;
    assert_eq!(decode(&bytes), Ok(Frame::Error(ErrorFrame::default())));
}

#[test]
fn data_headers_survive_a_round_trip() {
    let header = DataHeader {
        frame_length: -64,
        version: 1,
        flags: 2,
        frame_type: FrameType(0xABCD),
        term_offset: 96,
        session_id: SessionId(-1),
        stream_id: StreamId(2),
        term_id: TermId(-3),
        reserved_value: i64::MIN,
    };
    assert_eq!(DataHeader::from_bytes(&header.to_bytes()), header);
    assert_eq!(DataHeader::read(&header.to_bytes()[..31]), None);
}
