use std::collections::BTreeSet;

use runtime::config::Setting as _;
use runtime::random::Rng;
use wire::frame::{DataHeader, FrameType, StatusMessage};

use super::*;
use crate::{Authority, KeyFile};

const PAYLOAD: &[u8; 32] = b"a payload that nobody may read..";
const EXPIRY_S: i64 = 1_000_000;

fn data() -> Vec<u8> {
    let header = DataHeader::read(&[0; 32]).unwrap();
    [DataHeader { frame_length: 64, frame_type: FrameType::DATA, ..header }.to_bytes(), *PAYLOAD]
        .concat()
}

fn issue(authority: &mut Authority, identity: &str) -> KeyFile {
    authority.issue(identity.parse().unwrap(), EXPIRY_S).unwrap()
}

fn keyring(file: &KeyFile) -> Arc<Keyring> {
    Arc::new(Keyring::new(Some(file), &[]))
}

fn address(side: usize) -> SocketAddr {
    ([127, 0, 0, 1 + side as u8], 9000 + side as u16).into()
}

/// A client, side 0, and a member, side 1.
struct Pair {
    learned: [crate::Revocations; 2],
    authority: Authority,
    files: [KeyFile; 2],
    sides: [Links; 2],
    audience: Audience,
    now: Nanos,
    /// With the side that has sent each.
    in_flight: Vec<(usize, Vec<u8>)>,
    capture: Vec<(usize, Vec<u8>)>,
    /// The senders of the payloads that have arrived.
    delivered: Vec<Option<Identity>>,
    refusals: [BTreeSet<(Cause, bool)>; 2],
}

impl Pair {
    fn new() -> Self {
        let mut authority = Authority::generate();
        let files = ["client:alice", "member:member-0"].map(|it| issue(&mut authority, it));
        let sides = files.each_ref().map(|it| Links::new(keyring(it), Policy::default(), 0));
        let (now, in_flight, capture, delivered, refusals, learned) = Default::default();
        let audience = Audience::parse("any").unwrap();
        Self {
            authority,
            files,
            sides,
            audience,
            now,
            in_flight,
            capture,
            delivered,
            refusals,
            learned,
        }
    }

    fn connected() -> Self {
        let mut pair = Self::new();
        assert!(pair.connects());
        pair
    }

    fn send(&mut self, side: usize) {
        match self.sides[side].path(address(1 - side), &data(), Some(&self.audience), self.now) {
            Path::Sealed(sealer) => self.in_flight.push((side, sealer.sealed(&data()))),
            Path::Clear => self.in_flight.push((side, data())),
            Path::Closed => {}
        }
        self.drain(side);
    }

    fn drain(&mut self, side: usize) {
        self.learned[side].merge(&self.sides[side].take_revocations());
        let on_event = |event| match event {
            Event::Refused(it) => _ = self.refusals[side].insert((it.cause, it.is_by_peer)),
            Event::Established => {}
        };
        self.sides[side].drain(|_, bytes| self.in_flight.push((side, bytes.to_vec())), on_event);
    }

    fn receive(&mut self, side: usize, source: SocketAddr, bytes: &[u8]) {
        self.sides[side].on_datagram((&source, bytes), &mut Vec::new(), self.now, |it| {
            if it.bytes.len() >= data().len() {
                assert_eq!(it.bytes, data());
                self.delivered.push(it.sender.cloned());
            }
        });
        self.drain(side);
    }

    fn settle(&mut self) {
        while !self.in_flight.is_empty() {
            let (side, bytes) = self.in_flight.remove(0);
            self.receive(1 - side, address(side), &bytes);
            self.capture.push((side, bytes));
        }
    }

    /// Whether the client's next datagram arrives.
    fn delivers(&mut self) -> bool {
        self.now = self.now + Nanos::from_millis(300);
        self.delivered.clear();
        self.send(0);
        self.settle();
        !self.delivered.is_empty()
    }

    fn connects(&mut self) -> bool {
        (0..3).any(|_| self.delivers())
    }

    fn load(&mut self, side: usize, file: KeyFile, now_s: i64) {
        self.sides[side].on_timer(keyring(&file), now_s, self.now);
        self.files[side] = file;
    }

    fn refresh(&mut self, side: usize, now_s: i64) {
        self.load(side, self.authority.refresh(&self.files[side]).unwrap(), now_s);
    }

    fn restart(&mut self, side: usize) {
        self.sides[side] = Links::new(keyring(&self.files[side]), Policy::default(), 0);
    }

    fn assert_refused_by(&mut self, side: usize, cause: Cause) {
        assert!(!self.connects());
        assert!(self.refusals[side].contains(&(cause, false)), "{:?}", self.refusals);
        assert!(self.refusals[1 - side].contains(&(cause, true)), "{:?}", self.refusals);
    }

    fn shows(&self, text: &[u8]) -> bool {
        self.capture.iter().any(|(_, bytes)| bytes.windows(text.len()).any(|it| it == text))
    }
}

#[test]
fn the_receiver_learns_the_name_and_the_wire_shows_neither_name_nor_payload() {
    let pair = Pair::connected();
    assert_eq!(pair.delivered, [Some("client:alice".parse().unwrap())]);
    assert!(!pair.shows(PAYLOAD) && !pair.shows(b"alice") && !pair.shows(b"member"));
    assert!(pair.capture[1].1.len() <= pair.capture[0].1.len());
}

#[test]
fn no_changed_or_truncated_datagram_is_delivered_or_gets_a_longer_answer() {
    let mut pair = Pair::new();
    for _ in 0..2 {
        pair.send(0);
        while let Some((side, bytes)) = pair.in_flight.pop() {
            let others = std::mem::take(&mut pair.in_flight);
            for bit in 0..bytes.len() * 8 {
                let mut changed = bytes.clone();
                changed[bit / 8] ^= 1 << (bit % 8);
                for damaged in [&changed[..], &bytes[..bit / 8]] {
                    pair.receive(1 - side, address(side), damaged);
                    let is_cookie =
                        Header::decode(damaged).is_some_and(|it| it.kind == Kind::Cookie);
                    assert!(
                        pair.in_flight.drain(..).all(|it| it.1.len() <= damaged.len()) || is_cookie
                    );
                }
            }
            assert_eq!(pair.delivered, []);
            pair.in_flight = others;
            pair.receive(1 - side, address(side), &bytes);
        }
    }
    assert_eq!(pair.delivered.len(), 1);
}

#[test]
fn a_capture_cannot_be_replayed_or_reflected_even_after_a_restart() {
    let mut pair = Pair::connected();
    for _ in 0..2 {
        pair.delivered.clear();
        let both_ways = pair.capture.iter().flat_map(|it| [(0, it.1.clone()), (1, it.1.clone())]);
        pair.in_flight = both_ways.collect();
        pair.settle();
        assert_eq!(pair.delivered, []);
        assert!(pair.connects());
        pair.restart(1);
    }
}

#[test]
fn equal_files_and_equal_times_never_repeat_a_key_stream() {
    let mut pair = Pair::new();
    for round in 0..40 {
        pair.now = Nanos(0);
        pair.restart(0);
        if round % 2 == 0 {
            pair.restart(1);
        }
        assert!(pair.connects() && pair.delivers());
    }
    let sealed = pair.capture.iter().filter(|it| it.1.len() == data().len() + sealed::OVERHEAD);
    assert_eq!(sealed.map(|it| &it.1[16..32]).collect::<BTreeSet<_>>().len(), 80);
}

#[test]
fn an_expired_or_revoked_key_loses_its_session_and_both_sides_know_why() {
    for side in 0..2 {
        let mut pair = Pair::connected();
        pair.refresh(side, EXPIRY_S);
        pair.assert_refused_by(side, Cause::Expired);
        let mut pair = Pair::connected();
        pair.authority.revoke(["member-0", "alice"][side]).unwrap();
        pair.refresh(side, 0);
        pair.assert_refused_by(side, Cause::Revoked);
    }
}

#[test]
fn a_member_tells_members_and_backups_of_revocations_and_believes_only_members() {
    for (peer, expected) in [("member:member-1", 40), ("backup:copy", 40), ("client:carol", 0)] {
        for informed in 0..2 {
            let mut pair = Pair::new();
            let file = issue(&mut pair.authority, peer);
            pair.load(0, file, 0);
            (0..40).for_each(|_| drop(issue(&mut pair.authority, "client:bob")));
            pair.authority.revoke("bob").unwrap();
            pair.refresh(informed, 0);
            assert!(pair.connects());
            let is_member = informed == 1 || peer.starts_with("member");
            assert_eq!(pair.learned[1 - informed].count(), expected * usize::from(is_member));
        }
    }
}

#[test]
fn a_key_of_another_authority_costs_no_key_exchange() {
    let mut pair = Pair::new();
    pair.load(0, issue(&mut Authority::generate(), "client:alice"), 0);
    pair.assert_refused_by(1, Cause::ForeignKey);
    assert_eq!(pair.sides[1].responses.len(), 0);
}

#[test]
fn a_certificate_is_useless_without_its_private_key() {
    for side in 0..2 {
        let mut pair = Pair::new();
        pair.load(side, KeyFile { private: [9; 32], ..pair.files[side].clone() }, 0);
        pair.assert_refused_by(1 - side, Cause::ForeignKey);
    }
}

#[test]
fn a_peer_outside_the_audience_gets_nothing() {
    let mut pair = Pair::new();
    pair.audience = Audience::parse("backup").unwrap();
    pair.assert_refused_by(0, Cause::Role);
}

#[test]
fn all_keys_change_in_either_order_without_losing_a_datagram() {
    for order in [[0, 1], [1, 0]] {
        let mut pair = Pair::connected();
        let old = pair.files[0].clone();
        pair.authority.rotate();
        for side in order {
            let file = issue(&mut pair.authority, &pair.files[side].key().identity.to_string());
            pair.load(side, file, 0);
            pair.send(1);
            pair.settle();
            assert!(pair.delivers());
        }
        pair.authority.retire();
        for side in order {
            pair.refresh(side, 0);
            assert!(pair.delivers());
        }
        pair.load(0, old, 0);
        pair.assert_refused_by(1, Cause::ForeignKey);
    }
}

#[test]
fn sessions_are_renewed_each_hour_and_idle_ones_are_forgotten() {
    let mut pair = Pair::connected();
    let mut indexes = BTreeSet::new();
    for _ in 0..450 {
        pair.now = pair.now + Nanos::from_secs(20);
        (0..2).for_each(|side| pair.refresh(side, 0));
        assert!(pair.delivers());
        indexes.extend(pair.sides[1].sessions.keys().copied());
    }
    assert_eq!(indexes.len(), 3);
    pair.now = pair.now + IDLE_TIMEOUT;
    (0..2).for_each(|side| pair.refresh(side, 0));
    assert!(pair.sides.iter().all(|it| it.links.is_empty() && it.sessions.is_empty()));
}

#[test]
fn one_common_secret_is_enough() {
    for (secrets, expected) in [(["a", "a"], true), (["b a", "c a"], true), (["a", "b c"], false)] {
        let mut pair = Pair::new();
        pair.sides = secrets.map(|list| {
            let list: Vec<_> = list.split(' ').map(Vec::from).collect();
            Links::new(Arc::new(Keyring::new(None, &list)), Policy::default(), 0)
        });
        assert_eq!(pair.connects(), expected, "{secrets:?}");
    }
}

#[test]
fn payload_goes_in_clear_text_only_if_that_is_allowed_and_the_peer_has_answered_in_it() {
    let exempt = |side| Policy { exempt: vec![address(side).ip()], ..Policy::default() };
    let accepting = Policy { accepts_clear: true, ..Policy::default() };
    for (policy, is_allowed) in [(accepting, true), (exempt(1), true), (exempt(2), false)] {
        let mut pair = Pair::new();
        pair.sides[0].policy = policy;
        pair.send(0);
        assert!(!pair.in_flight.contains(&(0, data())));
        let (status, length) = StatusMessage::default().to_bytes();
        pair.receive(0, address(1), &status[..length]);
        pair.send(0);
        assert_eq!(pair.in_flight.contains(&(0, data())), is_allowed);
    }
}

#[test]
fn a_stream_in_clear_text_is_sealed_once_the_peer_has_a_key() {
    let mut pair = Pair::new();
    pair.sides.iter_mut().for_each(|it| it.policy.accepts_clear = true);
    pair.send(0);
    let (status, length) = StatusMessage::default().to_bytes();
    pair.receive(0, address(1), &status[..length]);
    pair.in_flight.clear();
    assert!(pair.delivers() && pair.delivered == [None]);
    assert!((0..5).all(|_| pair.delivers()) && pair.delivered[0].is_some());
}

#[test]
fn a_frame_follows_the_finish_only_while_it_is_fresh() {
    for (delay_ms, count) in [(50, 3), (500, 2)] {
        let mut pair = Pair::new();
        pair.send(0);
        pair.now = Nanos::from_millis(delay_ms);
        pair.settle();
        assert_eq!(pair.capture.iter().filter(|(side, _)| *side == 0).count(), count);
    }
}

#[test]
fn both_sides_connect_after_any_loss_repetition_and_reordering_and_expose_nothing() {
    for seed in 0..200 {
        let (mut pair, mut rng) = (Pair::new(), Rng::new(seed, "links"));
        for _ in 0..100 {
            pair.sides.iter_mut().for_each(|it| it.policy.accepts_clear = seed % 2 == 0);
            pair.now = pair.now + Nanos::from_millis(5);
            let (pick, count) = (rng.next_u64() as usize, pair.in_flight.len());
            match rng.next_u64() % 30 {
                0 => pair.restart(pick % 2),
                action @ 1..22 if count > 0 => {
                    let (side, bytes) = pair.in_flight.remove(pick % count);
                    (action > 4).then(|| pair.receive(1 - side, address(side), &bytes));
                    pair.in_flight.extend((action > 18).then(|| (side, bytes.clone())));
                    pair.capture.push((side, bytes));
                }
                _ => pair.send(pick % 2),
            }
        }
        pair.settle();
        assert!(pair.connects() && !pair.shows(PAYLOAD), "seed {seed}");
        assert!(pair.sides.iter().all(|it| it.sessions.len() <= 3), "seed {seed}");
    }
}

#[test]
fn a_host_that_never_finishes_its_handshakes_takes_bounded_room_and_blocks_no_other() {
    let mut pair = Pair::new();
    pair.send(0);
    let mut hello = pair.in_flight.remove(0).1;
    for port in 1..2000 {
        for _ in 0..2 {
            pair.receive(1, ([127, 0, 0, 9], port).into(), &hello);
            for (_, answer) in pair.in_flight.drain(..) {
                hello[sealed::HELLO_COOKIE].copy_from_slice(&answer[8..16]);
            }
        }
    }
    assert_eq!(pair.sides[1].responses.len(), responder::PER_HOST_MAX);
    assert!(pair.connects());
}

#[test]
fn strangers_do_not_displace_the_link_of_a_key() {
    let mut pair = Pair::connected();
    pair.sides[1].policy.accepts_clear = true;
    let (status, length) = StatusMessage::default().to_bytes();
    for port in 0..u16::MAX {
        pair.sides[1].path(([127, 0, 0, 9], port).into(), &status[..length], None, pair.now);
    }
    assert!(pair.sides[1].links.len() <= LINKS_MAX && pair.delivers());
}
