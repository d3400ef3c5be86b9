//! Members tell each other, and their backups, which keys are revoked.
//!
//! A datagram can be lost, so a member goes through its list again and again.

use std::ops::Bound;

use runtime::identity::Role;
use wire::sealed::{HEADER_LENGTH, Header, Kind};

use super::{Links, Output, Session};
use crate::keys::Key;
use crate::{Keyring, Revocations};

const KEYS_PER_DATAGRAM: usize = 32;
/// How many datagrams leave at once, until the peer was sent the whole list. After that, one does.
const BURST: usize = 32;

/// How far a peer was sent the list.
#[derive(Default)]
pub(super) struct Told {
    last: Option<Key>,
    /// The length of the list at that time, and how many of its keys were not sent since.
    count: usize,
    unsent: usize,
}

impl Links {
    /// The revoked keys that members have named and the keyring lacks. Precedes [`Links::drain`].
    pub fn take_revocations(&mut self) -> Revocations {
        Revocations(self.output.revoked.drain(..).collect())
    }
}

impl Session {
    fn role(&self) -> Option<Role> {
        self.identity().map(|it| it.role())
    }

    pub(super) fn tell_revocations(&mut self, keys: &Keyring, output: &mut Output) {
        if !keys.is_member || !matches!(self.role(), Some(Role::Member | Role::Backup)) {
            return;
        }
        let (all, told) = (&keys.revoked.0, &mut self.told);
        if std::mem::replace(&mut told.count, all.len()) != all.len() {
            told.unsent = all.len();
        }
        let count = told.unsent.clamp(KEYS_PER_DATAGRAM, BURST * KEYS_PER_DATAGRAM).min(all.len());
        let rest =
            all.range((told.last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let next: Vec<Key> = rest.chain(all).take(count).copied().collect();
        (told.last, told.unsent) = (next.last().copied(), told.unsent.saturating_sub(count));
        let header = Header { kind: Kind::Revoked, index: 0, value: 0 }.to_bytes();
        for keys in next.chunks(KEYS_PER_DATAGRAM) {
            let frame = [&header, keys.as_flattened()].concat();
            output.datagrams.push((self.address, self.sealer.sealed(&frame)));
        }
    }

    /// Handles an opened datagram that is not for the driver.
    #[cold]
    pub(super) fn on_own_frame(&self, frame: &[u8], keys: &Keyring, output: &mut Output) {
        let Some(header) = Header::decode(frame) else { return };
        header.cause().into_iter().for_each(|it| output.on_refused(self.address, it));
        if header.kind == Kind::Revoked && self.role() == Some(Role::Member) {
            let named = frame[HEADER_LENGTH..].as_chunks().0.iter().copied();
            output.revoked.extend(named.filter(|it| !keys.revoked.0.contains(it)));
        }
    }
}
