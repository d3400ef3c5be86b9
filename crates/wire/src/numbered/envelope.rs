//! [`Envelope`]: says on whose behalf a request or a query is sent, and under which key.
//!
//! ```text
//! mark: 8 bytes | length of the caller u8 | length of the key u8 | caller | key | payload
//! ```

use alloc::vec::Vec;

const MARK: &[u8] = b"\x03\xc7caller";
/// Begins a payload whose client asks for the own codec of a typed service.
pub const OWN_CODEC: &[u8] = b"\x03\xc7codec:";

/// The answer if the key came with another payload before. Answers are state, so these texts never
/// change.
pub const KEY_REUSED: &[u8] = b"error: key reused";
/// The answer if there is no room for another key.
pub const KEYS_FULL: &[u8] = b"error: keys full";
/// The query that asks a typed service for how long this caller's new keys are refused. The answer
/// is milliseconds in decimal digits.
pub const KEY_WAIT: &[u8] = b"\x04key wait";
/// The answer if the sender may not name this caller.
pub const NO_GATEWAY: &[u8] = b"error: no gateway";

/// A payload with a caller, a key or both. Each has up to 255 bytes, and is empty if there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Envelope<'a> {
    pub caller: &'a [u8],
    pub key: &'a [u8],
    pub payload: &'a [u8],
}

impl<'a> Envelope<'a> {
    /// `None` for other messages.
    #[must_use]
    #[inline]
    pub fn decode(message: &'a [u8]) -> Option<Self> {
        let (&[caller, key], rest) = message.strip_prefix(MARK)?.split_first_chunk()?;
        let (caller, rest) = rest.split_at_checked(caller.into())?;
        let (key, payload) = rest.split_at_checked(key.into())?;
        Some(Self { caller, key, payload })
    }

    /// Like [`Envelope::decode`], but any other message is a payload without caller and key.
    #[must_use]
    #[inline]
    pub fn open(message: &'a [u8]) -> Self {
        Self::decode(message).unwrap_or(Self { caller: &[], key: &[], payload: message })
    }

    /// `None` if the caller or the key is too long.
    #[must_use]
    pub fn encode(&self) -> Option<Vec<u8>> {
        let lengths = [self.caller.len().try_into().ok()?, self.key.len().try_into().ok()?];
        Some([MARK, &lengths, self.caller, self.key, self.payload].concat())
    }

    /// Who asks, given the principal of the session; `None` if that may not name this caller.
    #[must_use]
    pub fn principal(&self, sender: &'a [u8]) -> Option<&'a [u8]> {
        match self.caller {
            [] => Some(sender),
            caller => (is_gateway(sender) && !is_gateway(caller)).then_some(caller),
        }
    }
}

/// Whether this principal may name callers: a gateway's or a member's key, or a client of a cluster
/// without keys.
#[must_use]
pub fn is_gateway(principal: &[u8]) -> bool {
    matches!(principal, b"" | b"trusted")
        || principal.starts_with(b"gateway:")
        || is_member(principal)
}

/// Whether this is the name of a member's key. No other key can have it.
#[must_use]
pub fn is_member(principal: &[u8]) -> bool {
    let id = principal.strip_prefix(b"member-").and_then(|it| str::from_utf8(it).ok());
    id.is_some_and(|id| id.parse::<i32>().is_ok_and(|id| id >= 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_gateway_names_a_caller_and_never_a_privileged_one() {
        let bytes = b"\x03\xc7caller\x03\x01annk";
        let envelope = Envelope::decode(bytes).unwrap();
        assert_eq!(envelope.encode().unwrap(), bytes);
        assert!((0..bytes.len()).all(|end| Envelope::decode(&bytes[..end]).is_none()));
        assert_eq!(envelope.principal(b"gateway:web"), Some(&b"ann"[..]));
        for client in ["gateway", "member-x", "member-99999999999"] {
            assert_eq!(envelope.principal(client.as_bytes()), None);
        }
        assert_eq!(Envelope { caller: b"member-1", ..envelope }.principal(b""), None);
    }
}
