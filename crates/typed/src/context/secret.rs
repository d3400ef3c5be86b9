//! [`Secret`]: what the random values of a service are made of (docs/internals/typed.md).

use hmac::{Hmac, KeyInit as _, Mac as _};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use wire::cluster::rules::SECRET_PARTS;

/// All that leaders have added to the log. Only members, and those who read their files, know it.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Secret {
    key: [u8; 32],
    /// Stops at the number that suffices.
    parts: usize,
}

/// What a handler has drawn so far.
#[derive(Clone, Copy)]
pub(crate) struct Draws<'a> {
    secret: &'a Secret,
    /// No two handlers have the same.
    position: i64,
    count: u64,
}

/// The last block of salts, with its secret and its number. It is no part of the state.
#[derive(Default)]
pub(crate) struct Salts(Option<(Secret, u64, [u8; 32])>);

impl Salts {
    /// The salt of the private event with this number. Eight events share the cost of a code.
    pub(crate) fn get(&mut self, secret: &Secret, number: u64) -> [u8; 4] {
        self.0.take_if(|it| it.1 != number / 8 || it.0 != *secret);
        let (_, _, block) = self.0.get_or_insert_with(|| {
            // No part and no draw has a message of this length.
            let mut message = *b"salt........";
            message[4..].copy_from_slice(&(number / 8).to_le_bytes());
            (*secret, number / 8, secret.code_of(&message))
        });
        block.as_chunks().0[number as usize % 8]
    }
}

impl Secret {
    pub(crate) fn add(&mut self, part: u64) {
        self.key = self.code_of(&part.to_le_bytes());
        self.parts = SECRET_PARTS.min(self.parts + 1);
    }

    pub(crate) const fn is_complete(&self) -> bool {
        self.parts >= SECRET_PARTS
    }

    pub(crate) const fn draws(&self, position: i64) -> Draws<'_> {
        Draws { secret: self, position, count: 0 }
    }

    fn code_of(&self, message: &[u8]) -> [u8; 32] {
        let mac = Hmac::<Sha256>::new_from_slice(&self.key).expect("HMAC takes any key");
        mac.chain_update(message).finalize().into_bytes().into()
    }
}

impl Draws<'_> {
    /// `None` while the log has no secret.
    pub(crate) fn next<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.secret.is_complete().then_some(())?;
        let mut bytes = [0; N];
        for part in bytes.chunks_mut(32) {
            let message = [self.position.to_le_bytes(), self.count.to_le_bytes()];
            part.copy_from_slice(&self.secret.code_of(message.as_flattened())[..part.len()]);
            self.count += 1;
        }
        Some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Logs rely on these values. They were computed with the module `hmac` of Python.
    #[test]
    fn values_are_the_codes_of_position_and_count() {
        let mut secret = Secret::default();
        for part in 1..=3 {
            assert_eq!(secret.draws(64).next::<4>(), None);
            secret.add(part);
        }
        let mut draws = secret.draws(64);
        let values = [draws.next(), draws.next(), secret.draws(65).next()];
        assert_eq!(
            values.map(|it| u32::from_be_bytes(it.unwrap())),
            [0x64a4_ef49, 0x93c8_063a, 0xea7e_96ad]
        );
    }

    #[test]
    fn a_salt_follows_from_the_secret_and_its_number_whatever_was_asked_before() {
        let (mut secret, mut salts, mut all) = (Secret::default(), Salts::default(), Vec::new());
        for number in 0..40 {
            if number % 13 == 0 {
                secret.add(number);
            }
            let salt = salts.get(&secret, number);
            assert!(salt == Salts::default().get(&secret, number) && !all.contains(&salt));
            all.push(salt);
        }
    }
}
