//! Takes the requests of backups and standbys from the consensus stream.

use std::collections::VecDeque;

use client::{FragmentAssembler, Image, Subscription};
use runtime::identity::Identity;
use wire::cluster::peer::Peer;
use wire::position::SessionId;

use super::{FRAGMENT_LIMIT, PeerError};
use crate::options::channels;
use crate::transport::peers::request::{self, FromBackup, Request};
use crate::transport::reject;

/// Maximum length of the queue for messages from backups and standbys. While the queue is full,
/// further messages are dropped, and the senders repeat them.
pub(super) const FROM_BACKUPS_MAX: usize = 16;

/// Adds a message to the queue unless that is full. Returns whether a backup may send it.
pub(super) fn queue_from_backup(
    message: &[u8],
    key: Option<&Identity>,
    queue: &mut VecDeque<FromBackup>,
) -> bool {
    let message = Peer::decode(message).ok().flatten().and_then(|it| request::from_wire(&it));
    let message = match message {
        Some(FromBackup::Request(request)) => channels::confine(&request.response_channel, key)
            .map(|response_channel| FromBackup::Request(Request { response_channel, ..request })),
        other => other,
    };
    let is_allowed = message.is_some();
    queue.extend(message.filter(|_| queue.len() < FROM_BACKUPS_MAX));
    is_allowed
}

/// Passes on the messages of senders that may be members, and queues the requests of the others.
/// Returns the number of fragments, and an error for each sender that has exceeded its role.
pub(super) fn poll_members(
    subscription: &mut Subscription,
    assembler: &mut FragmentAssembler,
    queue: &mut VecDeque<FromBackup>,
    mut on_message: impl FnMut((&[u8], SessionId, Option<&Identity>), &mut VecDeque<FromBackup>),
) -> (usize, Vec<PeerError>) {
    let mut refused = Vec::new();
    let count = subscription.poll_images(FRAGMENT_LIMIT, |image, limit| {
        let key = image.sender().cloned();
        if let Some(key) = key.as_ref().filter(|it| it.member_id().is_none()) {
            let (count, error) = receive_from_backup((image, key), limit, assembler, queue);
            refused.extend(error);
            return count;
        }
        image.poll(limit, |fragment| {
            assembler.on_fragment(fragment, |it| {
                on_message((it.payload(), it.session_id(), key.as_ref()), queue);
            });
        })
    });
    (count, refused)
}

/// Reads the image of a key that is not a member's, so that none of it reaches the core or a
/// feature. Returns the number of fragments.
fn receive_from_backup(
    (image, key): (&mut Image, &Identity),
    limit: usize,
    assembler: &mut FragmentAssembler,
    queue: &mut VecDeque<FromBackup>,
) -> (usize, Option<PeerError>) {
    let (own_id, mut is_allowed) = (image.session_id(), true);
    let count = image.poll(limit, |fragment| {
        // With another id, the fragment would become part of a member's message.
        is_allowed &= fragment.session_id() == own_id;
        if is_allowed {
            assembler.on_fragment(fragment, |it| {
                is_allowed = queue_from_backup(it.payload(), Some(key), queue)
            });
        }
    });
    let error = (!is_allowed).then(|| {
        let reason = format!("{key} has sent a message that needs the role member");
        reject(image, &reason);
        PeerError::Options(reason)
    });
    (count, error)
}
