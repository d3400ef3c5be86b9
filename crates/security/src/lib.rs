//! Layer 2 of ARCHITECTURE.md: keys, handshakes and sealed datagrams, without I/O.
//!
//! An [`Authority`] issues [`KeyFile`]s. A driver's key and secrets make its [`Keyring`]. Each of
//! its sockets has [`Links`]: a state machine that takes datagrams and the time, and returns opened
//! datagrams, datagrams to send, and [`Event`]s. docs/internals/encryption.md has the protocol.
//!
//! The primitives are those of `ring` and `curve25519-dalek`, and the handshake is that of `snow`.
//! Keys come from the system's random numbers, even in a simulation, so that no seed and no stored
//! state can repeat one. No decision depends on their values.

#![forbid(unsafe_code)]

mod event;
mod handshake;
mod keys;
mod links;
mod sealing;

pub use keys::authority::{Authority, IssuedKey};
pub use keys::file::{FILE_LENGTH_MAX, KeyError, KeyFile};
pub use {
    event::{Event, Refusal},
    keys::revocations::Revocations,
    keys::ring::Keyring,
    links::{Links, Opened, Path, Policy},
    sealing::Sealer,
};

/// # Panics
/// The system provides no random numbers. No key can be made then.
fn random<const LENGTH: usize>() -> [u8; LENGTH] {
    let bytes = ring::rand::generate(&ring::rand::SystemRandom::new());
    bytes.expect("the system provides random numbers").expose()
}
