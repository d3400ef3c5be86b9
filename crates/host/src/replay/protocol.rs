//! The messages between `coracle replay` and a program that contains a service. The command sends a
//! recorded log to the program, and the service executes that log. Command and program may be built
//! from different versions of Coracle, so an incompatible change needs a new [`GREETING`].
//!
//! The program first writes the greeting. Each request is a byte for its kind, the length of its
//! body (u32, little-endian), and the body. Each reply is a line of JSON.

use std::io::{self, Read, Write};

use cluster_service::trace::Output;
use serde::{Deserialize, Serialize};

/// What a program writes once its services exist.
pub const GREETING: &[u8; 17] = b"coracle replay 1\n";
/// Longest body of a request in bytes: twice the longest message of a log.
const BODY_LENGTH_MAX: usize = 32 << 20;

/// The kinds of requests.
pub mod request {
    /// The first request. Body: the fields of `ReplayStart` as a JSON array. Reply: `()`.
    pub const BEGIN: u8 = b'b';
    /// Body: a message of the snapshot. No reply.
    pub const SNAPSHOT: u8 = b's';
    /// Body: a position that the cluster has skipped (i64, little-endian). No reply.
    pub const SKIP: u8 = b'k';
    /// The same for a position at which a handler has failed.
    pub const FAIL: u8 = b'p';
    /// Starts the service. Reply: `()`, or the first error of the snapshot.
    pub const START: u8 = b'r';
    /// Body: the log position after a message (i64, little-endian), and the message. No reply.
    pub const EVENT: u8 = b'e';
    /// Reply: the `Batch` of the events since the previous request of this kind.
    pub const END_BATCH: u8 = b'f';
    /// Reply: an `EventText` for each event of the last batch.
    pub const EXPLAIN: u8 = b'x';
    /// Reply: a hash of the service's snapshot.
    pub const STATE_HASH: u8 = b'h';
    /// The body may have how many records suffice, in JSON. Reply: the `StateText`.
    pub const STATE: u8 = b't';
    /// Reply: the `RulesState` of a typed service.
    pub const RULES: u8 = b'u';
    /// Rehearses the switch to the newest rules. Reply: why it is refused, or null.
    pub const REHEARSE: u8 = b'm';
    /// Body: a table and a key, as a JSON array. Reply: the value of that row. From then on, the
    /// `calls` of an `EventText` are only those that change it.
    pub const WATCH: u8 = b'w';
}

/// What a service did for a number of log messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Batch {
    /// For each message, a hash of the service's outputs.
    pub hashes: Vec<u64>,
    /// Whether the service failed at the last of these messages. It has not executed later ones.
    pub has_failed: bool,
}

/// A log message and the outputs of the service, as readable text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EventText {
    /// Log position after the message.
    pub position: i64,
    /// Cluster time of the message.
    pub time: i64,
    /// `None` if services do not receive this message.
    pub event: Option<String>,
    /// One line for each output.
    pub outputs: Vec<String>,
    /// The same for each message of a batch, or once more for another event. A program of an
    /// earlier Coracle sends none.
    #[serde(default)]
    pub calls: Vec<Self>,
    /// In a call: who has sent its message.
    #[serde(default)]
    pub caller: String,
    /// In a call: the watched row before and after it.
    #[serde(default)]
    pub change: Option<[String; 2]>,
}

/// The state of a service, as readable text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StateText {
    /// Label and value of each gauge.
    pub gauges: Vec<(String, i64)>,
    /// Hash and text of each message of the service's snapshot.
    pub records: Vec<(u64, String)>,
}

/// The rules of a typed service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RulesState {
    /// 0 until the log names them.
    pub in_force: u32,
    /// The highest that the program has.
    pub newest: u32,
    /// Whether the snapshot had other rules, and was converted as in a release with a pause.
    pub is_converted: bool,
}

/// Writes a request whose body consists of `parts`.
pub fn write_request(target: &mut impl Write, kind: u8, parts: &[&[u8]]) -> io::Result<()> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    target.write_all(&[kind])?;
    target.write_all(&u32::try_from(length).map_err(io::Error::other)?.to_le_bytes())?;
    parts.iter().try_for_each(|part| target.write_all(part))
}

/// Reads the next request into `body`, and returns its kind; `None` at the end of the input.
pub(super) fn read_request(source: &mut impl Read, body: &mut Vec<u8>) -> io::Result<Option<u8>> {
    let mut header = [0; 5];
    match source.read_exact(&mut header) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        result => result?,
    }
    let [kind, length @ ..] = header;
    let length = u32::from_le_bytes(length) as usize;
    if length > BODY_LENGTH_MAX {
        return Err(io::Error::other(format!("a request of {length} bytes is too long")));
    }
    body.resize(length, 0);
    source.read_exact(body)?;
    Ok(Some(kind))
}

/// Hashes with FNV-1a, because the hashers of the standard library may change between versions of
/// Rust.
pub(super) fn hash(seed: u64, bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let length = (bytes.len() as u64).to_le_bytes();
    let hash = length.iter().chain(bytes).fold(seed ^ 0xcbf2_9ce4_8422_2325, step);
    // The state hash is the sum of the records' hashes. Without this mixing, changes in similar
    // records could cancel each other out in that sum.
    let mixed = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed ^ (mixed >> 29)
}

pub(super) fn hash_outputs(outputs: &[Output]) -> u64 {
    outputs.iter().fold(0, |sum, output| {
        let other;
        let (words, bytes): ([i64; 3], &[u8]) = match output {
            Output::Send(session, bytes) => ([1, session.0, 0], bytes),
            Output::ScheduleTimer(timer, deadline) => ([2, timer.0, *deadline], &[]),
            Output::Propose(signal) => ([2, signal.id(), 0], &[]),
            Output::CancelTimer(timer) => ([3, timer.0, 0], &[]),
            Output::CloseSession(session) => ([4, session.0, 0], &[]),
            Output::Offer(bytes) => ([5, 0, 0], bytes),
            Output::Emit(bytes) => ([8, 0, 0], bytes),
            // The text is not hashed, because two builds may word the same failure differently.
            Output::Fail(_) => ([6, 0, 0], &[]),
            _ => {
                other = format!("{output:?}");
                ([0; 3], other.as_bytes())
            }
        };
        hash(hash(sum, words.map(i64::to_le_bytes).as_flattened()), bytes)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_read_as_it_was_written_and_bad_lengths_are_errors() {
        let (mut bytes, mut body) = (Vec::new(), Vec::new());
        write_request(&mut bytes, request::EVENT, &[b"ab", b"c"]).unwrap();
        assert_eq!(read_request(&mut &bytes[..], &mut body).unwrap(), Some(request::EVENT));
        assert_eq!(body, b"abc");
        assert_eq!(read_request(&mut &bytes[..0], &mut body).unwrap(), None);
        assert!(read_request(&mut &bytes[..7], &mut body).is_err());
        assert!(read_request(&mut &[0xff; 5][..], &mut body).is_err());
    }
}
