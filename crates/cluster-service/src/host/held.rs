//! [`Held`]: the messages to clients that wait for a fingerprint.

use runtime::Nanos;

use crate::interface::service::ClusterSessionId;

/// With this many bytes waiting, a further message counts as back pressured.
const BYTES_MAX: usize = 64 << 20;
/// For how long a released message waits for a client that reads too slowly.
const PATIENCE: Nanos = Nanos::from_secs(1);

/// A message, with its header.
pub(super) type Message = (ClusterSessionId, Vec<u8>);

/// What has become of a released message.
pub(super) enum Delivery {
    Sent,
    Blocked,
    Lost,
}

/// Messages in the order in which the service has sent them. They are copied and allocated, but
/// only while the members run different builds, and after a handler has failed.
#[derive(Default)]
pub(crate) struct Held {
    messages: Vec<Message>,
    bytes: usize,
    /// Whether the state has events that are not confirmed.
    is_holding: bool,
    /// How many messages precede the last marker, and how many may leave.
    marked: usize,
    released: usize,
    /// Since when released messages have been waiting for their clients.
    blocked_since: Option<Nanos>,
}

impl Held {
    /// Whether a message has to wait here: for a fingerprint, or behind earlier ones.
    #[inline]
    pub(super) const fn takes(&self) -> bool {
        self.is_holding || !self.messages.is_empty()
    }

    /// The list to which a message of this length is to be added; `None` if there is no room.
    pub(super) fn reserve(&mut self, length: usize) -> Option<&mut Vec<Message>> {
        let has_room = self.bytes + length <= BYTES_MAX;
        self.bytes += if has_room { length } else { 0 };
        has_room.then_some(&mut self.messages)
    }

    /// What is sent from now on waits.
    pub(crate) fn hold(&mut self) {
        self.released = self.releasable();
        self.is_holding = true;
    }

    pub(crate) const fn on_marker(&mut self) {
        self.marked = self.messages.len();
    }

    pub(crate) fn release_marked(&mut self) {
        self.released = self.released.max(self.marked);
    }

    /// Also what is sent from now on.
    pub(crate) const fn release_all(&mut self) {
        self.is_holding = false;
    }

    pub(super) fn clear(&mut self) {
        *self = Self { is_holding: self.is_holding, ..Self::default() };
    }

    #[inline]
    pub(super) const fn releasable(&self) -> usize {
        if self.is_holding { self.released } else { self.messages.len() }
    }

    /// Passes the released messages to `send`. If a client has no room, its messages stay in their
    /// order, and delay no other client. With a lost message go all that follow it to its client.
    pub(super) fn send_released(&mut self, mut send: impl FnMut(&Message) -> Delivery) {
        let (count, marked) = (self.releasable(), self.marked);
        let (mut index, mut blocked, mut lost) = (0, Vec::new(), Vec::new());
        self.released = count;
        self.messages.retain(|message| {
            index += 1;
            if !lost.contains(&message.0) {
                if index > count || blocked.contains(&message.0) {
                    return true;
                }
                match send(message) {
                    Delivery::Sent => {}
                    Delivery::Lost => lost.push(message.0),
                    Delivery::Blocked => {
                        blocked.push(message.0);
                        return true;
                    }
                }
            }
            self.released -= usize::from(index <= count);
            self.marked -= usize::from(index <= marked);
            false
        });
        // Also forgets the room of claims that the service has not committed.
        self.bytes = self.messages.iter().map(|it| it.1.len()).sum();
        self.blocked_since = self.blocked_since.filter(|_| !blocked.is_empty());
    }

    /// Drops what clients have not taken in time, as it would be dropped without a wait.
    pub(super) fn expire(&mut self, now: Nanos, mut on_dropped: impl FnMut(ClusterSessionId)) {
        if self.releasable() > 0 && now - *self.blocked_since.get_or_insert(now) >= PATIENCE {
            self.send_released(|(session, _)| {
                on_dropped(*session);
                Delivery::Lost
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(held: &mut Held, session: i64, byte: u8) {
        held.reserve(1).unwrap().push((ClusterSessionId(session), vec![byte]));
    }

    fn sent(held: &mut Held, slow_session: i64) -> Vec<u8> {
        let mut sent = Vec::new();
        held.send_released(|(session, bytes)| {
            sent.extend(bytes.iter().filter(|_| session.0 != slow_session));
            if session.0 == slow_session { Delivery::Blocked } else { Delivery::Sent }
        });
        sent
    }

    #[test]
    fn a_fingerprint_releases_only_what_precedes_its_marker() {
        let mut held = Held::default();
        held.hold();
        add(&mut held, 1, 1);
        held.on_marker();
        add(&mut held, 1, 2);
        assert_eq!(sent(&mut held, 0), []);
        held.release_marked();
        assert_eq!(sent(&mut held, 0), [1]);
        held.release_marked();
        assert_eq!(sent(&mut held, 0), []);
        held.release_all();
        assert_eq!((sent(&mut held, 0), held.takes()), (vec![2], false));
    }

    #[test]
    fn no_message_follows_a_lost_one_even_if_it_is_released_later() {
        let mut held = Held::default();
        [(1, 1), (2, 2), (1, 3)].into_iter().for_each(|(session, it)| add(&mut held, session, it));
        held.hold();
        [(1, 4), (2, 5)].into_iter().for_each(|(session, it)| add(&mut held, session, it));
        held.on_marker();
        held.send_released(|it| if it.1 == [1] { Delivery::Lost } else { Delivery::Sent });
        assert_eq!(sent(&mut held, 0), []);
        held.release_marked();
        assert_eq!(sent(&mut held, 0), [5]);
    }

    #[test]
    fn a_slow_client_keeps_its_order_for_a_second_and_delays_no_other() {
        let mut held = Held::default();
        [(1, 1), (2, 2), (1, 3)].into_iter().for_each(|(session, it)| add(&mut held, session, it));
        assert_eq!(sent(&mut held, 1), [2]);
        assert_eq!(sent(&mut held, 0), [1, 3]);
        add(&mut held, 1, 4);
        let mut dropped = Vec::new();
        [0, 999].into_iter().for_each(|it| held.expire(Nanos::from_millis(it), |_| panic!()));
        assert!(held.takes());
        held.expire(PATIENCE, |session| dropped.push(session.0));
        assert_eq!(dropped, [1]);
        assert!(!held.takes() && held.reserve(BYTES_MAX + 1).is_none());
    }
}
