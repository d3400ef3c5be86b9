//! Seals and opens the datagrams of one session with AES-256-GCM.
//!
//! The nonce is a counter of datagrams, never a position of a stream: a retransmission is sealed
//! again. The counter also selects the key, so keys change without a message that could be lost.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk};
use wire::sealed::{Cause, Header, Kind, TAG_LENGTH};

use crate::keys::Key;
use crate::keys::ring::derive;

/// A key seals 2^20 datagrams, at most 64 GiB. TLS 1.3 allows the cipher five times as much.
const EPOCH_BITS: u32 = 20;
const WINDOW_WORDS: usize = 64;
/// A datagram is accepted although up to this many later ones have overtaken it.
const WINDOW: u64 = (WINDOW_WORDS as u64 - 1) * 64;

/// The cipher functions AESGCM of Noise. The header is no associated data: a change of it selects
/// another key or nonce, so the tag does not match.
pub(crate) struct Cipher(LessSafeKey);

impl Cipher {
    pub(crate) fn new(key: &Key) -> Self {
        Self(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("a key has 32 bytes")))
    }

    #[cold]
    fn of_epoch(root: &Key, epoch: u64) -> Self {
        Self::new(&derive(&Prk::new_less_safe(HKDF_SHA256, root), &epoch.to_le_bytes()))
    }

    #[inline]
    pub(crate) fn seal(&self, counter: u64, clear: &[u8], target: &mut Vec<u8>) {
        let start = target.len();
        target.extend_from_slice(clear);
        let tag =
            self.0.seal_in_place_separate_tag(nonce(counter), Aad::empty(), &mut target[start..]);
        target.extend_from_slice(tag.expect("a datagram is shorter than 64 GiB").as_ref());
    }

    #[inline]
    pub(crate) fn open(&self, counter: u64, bytes: &mut Vec<u8>) -> bool {
        let is_valid = self.0.open_in_place(nonce(counter), Aad::empty(), bytes).is_ok();
        bytes.truncate(if is_valid { bytes.len() - TAG_LENGTH } else { 0 });
        is_valid
    }
}

#[inline]
fn nonce(counter: u64) -> Nonce {
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&counter.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

/// The sending half of a session. It can be neither cloned nor stored, so no nonce is used twice.
pub struct Sealer {
    root: Key,
    cipher: Cipher,
    counter: u64,
    /// The index that the peer has chosen.
    pub(crate) index: u32,
}

impl Sealer {
    pub(crate) fn new(root: Key, index: u32) -> Self {
        Self { cipher: Cipher::of_epoch(&root, 0), root, counter: 0, index }
    }

    /// Appends the sealed datagram to `target`.
    #[inline]
    pub fn seal(&mut self, datagram: &[u8], target: &mut Vec<u8>) {
        let header = Header { kind: Kind::Sealed, index: self.index, value: self.counter };
        target.extend_from_slice(&header.to_bytes());
        self.cipher.seal(self.counter, datagram, target);
        self.counter += 1;
        if self.counter.trailing_zeros() >= EPOCH_BITS {
            self.cipher = Cipher::of_epoch(&self.root, self.counter >> EPOCH_BITS);
        }
    }

    pub(crate) fn sealed(&mut self, datagram: &[u8]) -> Vec<u8> {
        let mut sealed = Vec::new();
        self.seal(datagram, &mut sealed);
        sealed
    }
}

/// The receiving half of a session, with the replay window of RFC 6479.
pub(crate) struct Opener {
    root: Key,
    /// That of the counter `highest`.
    cipher: Cipher,
    highest: u64,
    seen: [u64; WINDOW_WORDS],
}

impl Opener {
    pub(crate) fn new(root: Key) -> Self {
        Self { cipher: Cipher::of_epoch(&root, 0), root, highest: 0, seen: [0; WINDOW_WORDS] }
    }

    /// Replaces `target` by the clear text. Nothing else changes unless the tag is right.
    #[inline]
    pub(crate) fn open(
        &mut self,
        counter: u64,
        body: &[u8],
        target: &mut Vec<u8>,
    ) -> Result<(), Cause> {
        let slot = |word: u64| (word % WINDOW_WORDS as u64) as usize;
        let (word, bit) = (counter / 64, 1 << (counter % 64));
        let age = self.highest.checked_sub(counter);
        if age.is_some_and(|age| age > WINDOW || self.seen[slot(word)] & bit != 0) {
            return Err(Cause::Repeated);
        }
        target.clear();
        target.extend_from_slice(body);
        let is_valid = match counter >> EPOCH_BITS == self.highest >> EPOCH_BITS {
            true => self.cipher.open(counter, target),
            false => self.open_in_other_epoch(counter, target),
        };
        if !is_valid {
            return Err(Cause::Damaged);
        }
        for passed in (self.highest / 64..word).take(WINDOW_WORDS) {
            self.seen[slot(passed + 1)] = 0;
        }
        self.highest = self.highest.max(counter);
        self.seen[slot(word)] |= bit;
        Ok(())
    }

    #[cold]
    fn open_in_other_epoch(&mut self, counter: u64, bytes: &mut Vec<u8>) -> bool {
        let cipher = Cipher::of_epoch(&self.root, counter >> EPOCH_BITS);
        let is_valid = cipher.open(counter, bytes);
        if is_valid && counter > self.highest {
            self.cipher = cipher;
        }
        is_valid
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use runtime::random::Rng;

    use super::*;

    const ROOT: Key = [7; 32];

    #[test]
    fn each_datagram_in_the_window_is_opened_once_in_any_order_across_a_change_of_keys() {
        let first = (1 << EPOCH_BITS) - 10_000;
        let mut sealer = Sealer { counter: first, ..Sealer::new(ROOT, 1) };
        let sealed: Vec<_> = (0..25_000).map(|_| sealer.sealed(b"text")).collect();
        let (mut opener, mut seen, mut rng) = (Opener::new(ROOT), BTreeSet::new(), Rng::new(1, ""));
        for step in (0..5_000).chain(9_900..20_000) {
            let index = step + rng.next_u64() % 5_000;
            let is_new = seen.last().is_none_or(|it| index + WINDOW >= *it) && seen.insert(index);
            let result = opener.open(first + index, &sealed[index as usize][16..], &mut Vec::new());
            assert_eq!(result, if is_new { Ok(()) } else { Err(Cause::Repeated) });
        }
        assert!(
            !Cipher::of_epoch(&ROOT, 0).open(1 << EPOCH_BITS, &mut sealed[10_000][16..].to_vec())
        );
    }

    #[test]
    fn a_forged_counter_does_not_move_the_window() {
        let (sealed, mut opener) = (Sealer::new(ROOT, 1).sealed(b"text"), Opener::new(ROOT));
        let mut clear = Vec::new();
        assert_eq!(opener.open(u64::MAX, &sealed[16..], &mut clear), Err(Cause::Damaged));
        assert_eq!(opener.open(0, &sealed[16..], &mut clear), Ok(()));
        assert_eq!(clear, b"text");
    }
}
