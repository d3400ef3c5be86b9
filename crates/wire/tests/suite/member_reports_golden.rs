//! Decodes the messages in `data/state_hash.txt`, `data/progress.txt` and `data/identity.txt`, so
//! that their layouts stay as they are: members of different versions exchange them.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use coracle_wire::cluster::clock::ClockMessage;
use coracle_wire::cluster::feed::FeedMessage;
use coracle_wire::cluster::files::FileMessage;
use coracle_wire::cluster::fingerprint::FingerprintMessage;
use coracle_wire::cluster::identity::MemberIdentity;
use coracle_wire::cluster::member_list::MemberListMessage;
use coracle_wire::cluster::progress::MemberProgress;
use coracle_wire::cluster::query::load::QueryLoad;
use coracle_wire::cluster::repair::RepairMessage;
use coracle_wire::cluster::rules::{ReleaseMessage, RulesMessage};
use coracle_wire::cluster::state_hash::StateHashMessage;
use coracle_wire::cluster::topics;

fn assert_fields(file: &str, decode: impl Fn(&[u8]) -> String) {
    for line in file.lines().skip(1) {
        let (digits, fields) = line.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect();
        let decoded = decode(&bytes);
        assert!(decoded.contains(fields), "{decoded}");
    }
}

#[test]
fn the_messages_about_time_are_decoded_to_their_fields() {
    assert_fields(include_str!("data/clock.txt"), |it| format!("{:?}", ClockMessage::decode(it)));
}

#[test]
fn the_lists_of_members_are_decoded_to_their_fields() {
    let file = include_str!("data/member_list.txt");
    assert_fields(file, |bytes| format!("{:?}", MemberListMessage::decode(bytes)));
}

#[test]
fn a_state_hash_is_decoded_to_its_fields() {
    let file = include_str!("data/state_hash.txt");
    assert_fields(file, |bytes| format!("{:?}", StateHashMessage::decode(bytes)));
}

#[test]
fn a_progress_report_is_decoded_to_its_fields() {
    let file = include_str!("data/progress.txt");
    assert_fields(file, |bytes| format!("{:?}", MemberProgress::decode(bytes)));
}

#[test]
fn an_identity_report_is_decoded_to_its_fields() {
    let file = include_str!("data/identity.txt");
    assert_fields(file, |bytes| format!("{:?}", MemberIdentity::decode(bytes)));
}

#[test]
fn the_messages_of_a_repair_are_decoded_to_their_fields() {
    assert_fields(include_str!("data/pieces.txt"), |it| format!("{:?}", RepairMessage::decode(it)));
}

#[test]
fn a_rules_report_is_decoded_to_its_fields() {
    assert_fields(include_str!("data/rules.txt"), |bytes| {
        format!("{:?}", RulesMessage::decode(bytes))
    });
}

#[test]
fn a_release_report_is_decoded_to_its_fields() {
    assert_fields(include_str!("data/release.txt"), |bytes| {
        format!("{:?}", ReleaseMessage::decode(bytes))
    });
}

#[test]
fn markers_fingerprints_and_votes_are_decoded_to_their_fields() {
    assert_fields(include_str!("data/fingerprint.txt"), |bytes| {
        format!("{:?}", FingerprintMessage::decode(bytes))
    });
}

#[test]
fn the_messages_about_the_files_of_a_snapshot_are_decoded_to_their_fields() {
    assert_fields(include_str!("data/files.txt"), |it| format!("{:?}", FileMessage::decode(it)));
}

#[test]
fn the_messages_of_a_feed_are_decoded_to_their_fields() {
    assert_fields(include_str!("data/feed.txt"), |it| format!("{:?}", FeedMessage::decode(it)));
    assert_fields(include_str!("data/topics.txt"), |it| {
        format!("{:?}", topics::TopicMessage::decode(it))
    });
}

#[test]
fn the_notices_of_slow_queries_are_decoded_to_their_fields() {
    let decode = |bytes: &[u8]| format!("{:?}", QueryLoad::decode(bytes));
    assert_fields(include_str!("data/query_load.txt"), decode);
}
