//! The messages of features: who has sent one, where it waits, and how it is sent.

use consensus::MemberId;
use wire::bytes::EncodeError;
use wire::message::{HEADER_LENGTH, Message, find_offset, offset};

use super::Peers;

/// A type of message, and where it names its sender.
#[derive(Clone, Copy)]
pub(crate) struct Route {
    pub(crate) template_id: u16,
    sender_offset: usize,
    cluster_id_offset: Option<usize>,
    pub(super) needs_claim: bool,
    pub(super) is_open_to_strangers: bool,
}

impl Route {
    /// `sender` is the field with the member id of the sender. If the message also has a field
    /// `cluster_id`, the messages of other clusters are dropped.
    pub(crate) const fn of<'a, M: Message<'a>>(sender: &str) -> Self {
        Self {
            template_id: M::TEMPLATE_ID,
            sender_offset: offset(M::FIELDS, sender),
            cluster_id_offset: find_offset(M::FIELDS, "cluster_id"),
            needs_claim: false,
            is_open_to_strangers: false,
        }
    }

    /// Accepts the message only after its sender has shown that it belongs to this history. Other
    /// messages are accepted until the sender has shown that it does not.
    pub(crate) const fn within_history(self) -> Self {
        Self { needs_claim: true, ..self }
    }

    /// Also accepts the message from a machine that is not in the list of members. It needs the
    /// same secret or key as a member.
    pub(crate) const fn also_from_strangers(self) -> Self {
        Self { is_open_to_strangers: true, ..self }
    }

    /// The sender that a message names; `None` if the message is too short, or of another cluster.
    pub(super) fn sender(&self, bytes: &[u8], cluster_id: i32) -> Option<MemberId> {
        let field = |at| Some(i32::from_le_bytes(*bytes.get(HEADER_LENGTH + at..)?.first_chunk()?));
        let is_of_cluster = self.cluster_id_offset.is_none_or(|at| field(at) == Some(cluster_id));
        field(self.sender_offset).filter(|_| is_of_cluster).map(MemberId)
    }
}

/// The messages of features that the last [`Peers::receive`] has accepted. They are copied, because
/// a feature may send while it handles one.
#[derive(Default)]
pub(crate) struct Inbox {
    bytes: Vec<u8>,
    /// Template id, start and end.
    messages: Vec<(u16, usize, usize)>,
}

impl Inbox {
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.messages.clear();
    }

    pub(super) fn push(&mut self, template_id: u16, bytes: &[u8]) {
        self.messages.push((template_id, self.bytes.len(), self.bytes.len() + bytes.len()));
        self.bytes.extend_from_slice(bytes);
    }

    /// The messages with their template ids, oldest first.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (u16, &[u8])> {
        self.messages.iter().map(|&(id, start, end)| (id, &self.bytes[start..end]))
    }
}

impl Peers {
    /// Accepts these types of messages from now on.
    pub(crate) fn add_routes(&mut self, routes: &[Route]) {
        self.routes.extend(routes);
        self.routes.sort_by_key(|route| route.template_id);
    }

    /// Sends a message, if the member is authenticated or needs no authentication. Drops it if it
    /// cannot be sent now. [`Peers::advance`] reports an error of `encode`.
    pub(crate) fn send_to(
        &mut self,
        to: MemberId,
        encode: impl FnOnce(&mut [u8]) -> Result<usize, EncodeError>,
    ) {
        if self.proofs.is_trusted(to) {
            match encode(&mut self.buffer) {
                Ok(length) => self.send_encoded(to, length),
                Err(error) => self.encode_error = Some(error),
            }
        }
    }

    /// Sends a message to each other member, also to one that has sent no proof yet.
    pub(crate) fn send_notice(&mut self, message: &[u8]) {
        self.buffer.resize(message.len().max(self.buffer.len()), 0);
        self.buffer[..message.len()].copy_from_slice(message);
        for index in 0..self.links.len() {
            if let Some(&to) = self.links.keys().nth(index) {
                self.send_encoded(to, message.len());
            }
        }
    }

    /// Like [`Peers::send_to`], for each other member.
    pub(crate) fn send_to_all(&mut self, encode: impl Fn(&mut [u8]) -> Result<usize, EncodeError>) {
        for index in 0..self.links.len() {
            if let Some(&to) = self.links.keys().nth(index) {
                self.send_to(to, &encode);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::cluster::state_hash::StateHash;
    use wire::cluster::transfer::HandOver;

    use super::*;

    #[test]
    fn a_message_of_another_cluster_or_a_truncated_one_has_no_sender() {
        let hash =
            StateHash { log_position: 9, hash: 8, service_id: 1, member_id: 2, cluster_id: 3 };
        let (route, mut bytes) = (Route::of::<StateHash>("member_id"), [0; 64]);
        let length = hash.encode(&mut bytes).unwrap();
        assert_eq!(route.sender(&bytes[..length], 3), Some(MemberId(2)));
        assert_eq!(route.sender(&bytes[..length], 4), None);
        assert!((0..length).all(|end| route.sender(&bytes[..end], 3).is_none()));
    }

    #[test]
    fn a_message_without_a_cluster_id_names_its_sender() {
        let mut bytes = [0; 64];
        let message =
            HandOver { leadership_term_id: 5, leader_member_id: 1, successor_member_id: 2 };
        message.encode(&mut bytes).unwrap();
        assert_eq!(Route::of::<HandOver>("leader_member_id").sender(&bytes, 3), Some(MemberId(1)));
    }
}
