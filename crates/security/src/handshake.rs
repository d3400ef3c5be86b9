//! The three messages of the Noise handshake, with their headers and codes.

use snow::params::DHChoice;
use snow::resolvers::{CryptoResolver as _, DefaultResolver, FallbackResolver, RingResolver};
use snow::{Builder, HandshakeState};
use wire::sealed::{HEADER_LENGTH, HELLO_CODES, HELLO_LENGTH, Header, Kind, TAG_LENGTH};

use crate::keys::Key;
use crate::keys::ring::{Keyring, Peer, Realm};

/// With XX, neither side knows the other's key beforehand. The pre-shared key comes last, so the
/// responder can choose among those that the initiator has.
const PROTOCOL: &str = "Noise_XXpsk3_25519_AESGCM_SHA256";
const PROLOGUE: &[u8] = b"coracle 1";

pub(crate) fn public_key(private: &Key) -> Key {
    let mut pair = DefaultResolver.resolve_dh(&DHChoice::Curve25519).expect("its feature is on");
    pair.set(private);
    pair.pubkey().try_into().expect("a key has 32 bytes")
}

/// One side of a handshake. After an invalid message it still accepts the valid one.
pub(crate) struct Handshake(Box<HandshakeState>);

fn builder<'a>(private: &'a Key, prologue: &'a [u8]) -> Option<Builder<'a>> {
    let resolver = FallbackResolver::new(Box::new(RingResolver), Box::new(DefaultResolver));
    let builder = Builder::with_resolver(PROTOCOL.parse().ok()?, Box::new(resolver));
    builder.local_private_key(private).ok()?.prologue(prologue).ok()
}

/// The realm that the sender of a hello prefers, among those of this driver.
pub(crate) fn realm_of_hello<'a>(keys: &'a Keyring, hello: &[u8]) -> Option<&'a Realm> {
    let codes = hello.get(HELLO_CODES)?.chunks(TAG_LENGTH);
    let message = &hello[..HELLO_CODES.start];
    let mut codes = codes.filter(|code| *code != [0; TAG_LENGTH]);
    codes.find_map(|code| keys.realms.iter().find(|realm| realm.has_coded(message, code)))
}

/// Whether a reply or a finish ends with the code of this realm.
pub(crate) fn is_of_realm(datagram: &[u8], realm: &Realm) -> bool {
    datagram.split_last_chunk::<TAG_LENGTH>().is_some_and(|(it, code)| realm.has_coded(it, code))
}

impl Handshake {
    /// Returns the initiator and its hello.
    pub(crate) fn initiate(
        keys: &Keyring,
        index: u32,
        is_required: bool,
    ) -> Option<(Self, Vec<u8>)> {
        let mut this = Self(Box::new(builder(&keys.private, PROLOGUE)?.build_initiator().ok()?));
        let header = Header { kind: Kind::Hello, index, value: is_required.into() };
        let mut hello = this.write(header, &[])?;
        for realm in &keys.realms {
            hello.extend(realm.code(&hello[..HELLO_CODES.start]));
        }
        hello.resize(HELLO_LENGTH, 0);
        Some((this, hello))
    }

    pub(crate) fn respond(keys: &Keyring, hello: &[u8]) -> Option<Self> {
        let mut this = Self(Box::new(builder(&keys.private, PROLOGUE)?.build_responder().ok()?));
        this.read(hello.get(..HELLO_CODES.start)?)?;
        Some(this)
    }

    /// Makes the reply or the finish, which has this side's certificate.
    pub(crate) fn introduce(&mut self, header: Header, realm: &Realm) -> Option<Vec<u8>> {
        self.share(&realm.shared_key)?;
        let mut datagram = self.write(header, realm.certificate())?;
        datagram.extend(realm.code(&datagram));
        Some(datagram)
    }

    /// Reads the reply or the finish.
    pub(crate) fn identify(&mut self, datagram: &[u8], realm: &Realm) -> Option<Peer> {
        let certificate = self.read(datagram.split_last_chunk::<TAG_LENGTH>()?.0)?;
        realm.identify(self.0.get_remote_static()?.try_into().ok()?, &certificate)
    }

    /// The keys for sending and for receiving. `snow` could seal too, but neither in place nor with
    /// a change of keys that survives loss.
    pub(crate) fn into_keys(mut self) -> (Key, Key) {
        assert!(self.0.is_handshake_finished());
        let (first, second) = self.0.dangerously_get_raw_split();
        if self.0.is_initiator() { (first, second) } else { (second, first) }
    }

    fn share(&mut self, key: &Key) -> Option<()> {
        self.0.set_psk(3, key).ok()
    }

    fn write(&mut self, header: Header, payload: &[u8]) -> Option<Vec<u8>> {
        let mut datagram = header.to_bytes().to_vec();
        datagram.resize(HELLO_LENGTH, 0);
        let length = self.0.write_message(payload, &mut datagram[HEADER_LENGTH..]).ok()?;
        datagram.truncate(HEADER_LENGTH + length);
        Some(datagram)
    }

    fn read(&mut self, datagram: &[u8]) -> Option<Vec<u8>> {
        let mut payload = vec![0; datagram.len()];
        let length = self.0.read_message(datagram.get(HEADER_LENGTH..)?, &mut payload).ok()?;
        payload.truncate(length);
        Some(payload)
    }
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use serde_json::Value;

    use super::*;
    use crate::sealing::Cipher;

    /// The files of test vectors in the packages of `snow` that Cargo has unpacked.
    fn vector_files() -> Vec<PathBuf> {
        let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
        let home = home.unwrap_or_else(|| std::env::home_dir().unwrap().join(".cargo"));
        let list = |path: &Path| path.read_dir().into_iter().flatten().map(|it| it.unwrap().path());
        let packages = list(&home.join("registry/src")).flat_map(|it| list(&it));
        let is_snow = |it: &PathBuf| it.file_name().unwrap().to_string_lossy().starts_with("snow-");
        packages.filter(is_snow).flat_map(|it| list(&it.join("tests/vectors"))).collect()
    }

    fn bytes(value: &Value) -> Vec<u8> {
        hex::decode(value.as_str().unwrap()).unwrap()
    }

    fn side(vector: &Value, side: &str) -> Handshake {
        let field = |name| &vector[format!("{side}_{name}")];
        let [private, prologue, ephemeral] =
            ["static", "prologue", "ephemeral"].map(|it| bytes(field(it)));
        let builder = builder(private[..].try_into().unwrap(), &prologue).unwrap();
        let builder = builder.fixed_ephemeral_key_for_testing_only(&ephemeral);
        let state =
            if side == "init" { builder.build_initiator() } else { builder.build_responder() };
        let mut handshake = Handshake(Box::new(state.unwrap()));
        handshake.share(&bytes(&field("psks")[0]).try_into().unwrap()).unwrap();
        handshake
    }

    fn check(vector: &Value) {
        let mut sides = [side(vector, "init"), side(vector, "resp")];
        let messages = vector["messages"].as_array().unwrap().iter();
        let mut messages = messages.map(|it| (bytes(&it["payload"]), bytes(&it["ciphertext"])));
        for (turn, (payload, expected)) in (0..3).zip(&mut messages) {
            let header = Header { kind: Kind::Hello, index: 1, value: 0 };
            let datagram = sides[turn % 2].write(header, &payload).unwrap();
            assert_eq!(datagram[HEADER_LENGTH..], expected);
            assert_eq!(sides[1 - turn % 2].read(&datagram), Some(payload));
        }
        let keys = sides.map(Handshake::into_keys);
        for (turn, (payload, mut expected)) in messages.enumerate() {
            let (mut sealed, counter) = (Vec::new(), turn as u64 / 2);
            Cipher::new(&keys[1 - turn % 2].0).seal(counter, &payload, &mut sealed);
            assert_eq!(sealed, expected);
            assert!(Cipher::new(&keys[turn % 2].1).open(counter, &mut expected));
            assert_eq!(expected, payload);
        }
    }

    #[test]
    fn the_vectors_of_the_library_pass_through_handshake_and_cipher() {
        let mut count = 0;
        for path in vector_files() {
            let file: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
            let vectors = file["vectors"].as_array().unwrap().iter();
            for vector in vectors.filter(|it| it["protocol_name"] == PROTOCOL) {
                check(vector);
                count += 1;
            }
        }
        println!("{count} vectors");
        assert!(count > 0, "cannot run: Cargo's registry has no package snow with its vectors");
    }
}
