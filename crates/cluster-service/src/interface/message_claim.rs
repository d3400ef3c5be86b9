//! [`MessageClaim`]: a message to a client that the service writes straight into the client's
//! stream.

use client::Claim;
use wire::cluster::ingress::SESSION_HEADER_LENGTH;

use crate::interface::service::ClusterSessionId;

/// Space for a message to a client: see [`Cluster::try_claim`](crate::Cluster::try_claim).
///
/// Dropping the claim without [`MessageClaim::commit`] sends nothing.
#[must_use]
pub struct MessageClaim<'a> {
    length: usize,
    target: Target<'a>,
}

/// Where the bytes of a claim go.
enum Target<'a> {
    /// The client's stream. The space begins with the session header.
    Stream(Claim<'a>),
    /// A list of messages: those that wait for a fingerprint, or those of a test.
    List {
        messages: &'a mut Vec<(ClusterSessionId, Vec<u8>)>,
        session: ClusterSessionId,
        message: Vec<u8>,
    },
    /// Nowhere, because this member does not lead.
    Nothing,
}

impl<'a> MessageClaim<'a> {
    /// A claim that [`MessageClaim::commit`] appends to `messages`. Use it to implement
    /// [`Egress`](crate::cluster::Egress) for tests.
    pub fn in_list(
        messages: &'a mut Vec<(ClusterSessionId, Vec<u8>)>,
        session: ClusterSessionId,
        length: usize,
    ) -> Self {
        Self::in_list_after(messages, session, &[], length)
    }

    /// The same for a message that begins with `header`.
    pub(crate) fn in_list_after(
        messages: &'a mut Vec<(ClusterSessionId, Vec<u8>)>,
        session: ClusterSessionId,
        header: &[u8],
        length: usize,
    ) -> Self {
        let mut message = vec![0; header.len() + length];
        message[..header.len()].copy_from_slice(header);
        Self { length, target: Target::List { messages, session, message } }
    }

    /// A claim in the client's stream. `claim` has space for `header`, which is written at once,
    /// and for the message after it.
    pub(crate) fn in_stream(mut claim: Claim<'a>, header: &[u8; SESSION_HEADER_LENGTH]) -> Self {
        claim.write(0, header);
        let length = claim.length() - SESSION_HEADER_LENGTH;
        Self { length, target: Target::Stream(claim) }
    }

    /// A claim whose message is not sent.
    pub(crate) const fn unsent(length: usize) -> Self {
        Self { length, target: Target::Nothing }
    }

    /// Length of the message in bytes.
    #[must_use]
    pub const fn length(&self) -> usize {
        self.length
    }

    /// Writes a part of the message.
    ///
    /// # Panics
    /// When the bytes do not fit after `offset`.
    pub fn write(&mut self, offset: usize, bytes: &[u8]) {
        let length = self.length;
        assert!(
            offset <= length && bytes.len() <= length - offset,
            "{} bytes at {offset} do not fit a claim of {length}",
            bytes.len()
        );
        match &mut self.target {
            Target::Stream(claim) => claim.write(SESSION_HEADER_LENGTH + offset, bytes),
            Target::List { message, .. } => {
                let start = message.len() - length + offset;
                message[start..start + bytes.len()].copy_from_slice(bytes);
            }
            Target::Nothing => {}
        }
    }

    /// Sends the message.
    pub fn commit(self) {
        match self.target {
            Target::Stream(claim) => {
                claim.commit();
            }
            Target::List { messages, session, message } => messages.push((session, message)),
            Target::Nothing => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_committed_claim_is_sent() {
        let (mut messages, session) = (Vec::new(), ClusterSessionId(1));
        let mut claim = MessageClaim::in_list(&mut messages, session, 4);
        claim.write(0, b"ab");
        claim.write(2, b"cd");
        claim.commit();
        drop(MessageClaim::in_list(&mut messages, session, 4));
        assert_eq!(messages, [(session, b"abcd".to_vec())]);
    }

    #[test]
    #[should_panic(expected = "2 bytes at 3 do not fit a claim of 4")]
    fn a_write_beyond_the_claim_panics_on_followers_too() {
        MessageClaim::unsent(4).write(3, b"ab");
    }
}
