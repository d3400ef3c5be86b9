//! Messages with which a client tells the service that it is connected, or gone for good.
//!
//! ```text
//! 0      8        16         24             32         40      48
//! | mark | client | i64::MAX | i64::MAX - 1 | i64::MAX | epoch | session, or -1 |
//! ```
//!
//! The first 40 bytes are the header of a request in an epoch that never exists. Every service with
//! epochs refuses that request, and clients ignore the refusal. Earlier versions do nothing else.

use super::{Marked, OPEN_ACKNOWLEDGED, RequestHeader, split_words};

/// The leader puts this part into the detail of the event that opens a session, once the services
/// of all members would handle these messages alike.
pub const ATTACH_DETAIL: &str = "attach=1";

/// A client's process names its session, or leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// The name of the client.
    pub client: i64,
    /// The epoch of the process.
    pub epoch: i64,
    /// The session that the process uses now; `None` if nobody will use the name again.
    pub session: Option<i64>,
}

impl Attachment {
    /// The message as bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; 56] {
        let header = RequestHeader {
            client: self.client,
            number: i64::MAX,
            acknowledged: OPEN_ACKNOWLEDGED,
        };
        let mut bytes = [0; 56];
        bytes[..40].copy_from_slice(&Marked { epoch: i64::MAX, header }.encode());
        bytes[40..48].copy_from_slice(&self.epoch.to_le_bytes());
        bytes[48..].copy_from_slice(&self.session.unwrap_or(-1).to_le_bytes());
        bytes
    }

    /// `None` if this header and payload are those of another message.
    #[must_use]
    pub fn from_request(request: &Marked<RequestHeader>, payload: &[u8]) -> Option<Self> {
        let ([epoch, session], []) = split_words(payload).filter(|_| request.epoch == i64::MAX)?
        else {
            return None;
        };
        Some(Self {
            client: request.header.client,
            epoch,
            session: (session >= 0).then_some(session),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attachment_is_a_request_of_an_epoch_that_never_exists() {
        for session in [Some(9), None] {
            let attachment = Attachment { client: -7, epoch: 3, session };
            let bytes = attachment.encode();
            let (request, payload) = Marked::<RequestHeader>::decode(&bytes).unwrap();
            assert_eq!(Attachment::from_request(&request, payload), Some(attachment));
            assert_eq!(Attachment::from_request(&Marked { epoch: 3, ..request }, payload), None);
        }
    }
}
