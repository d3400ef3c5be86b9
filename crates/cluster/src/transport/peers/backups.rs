//! Takes the requests of backups and standbys from the consensus stream.

use std::collections::VecDeque;

use client::{FragmentAssembler, Image, Subscription};
use runtime::identity::Identity;
use wire::cluster::backup::HeartbeatRequest;
use wire::cluster::files::FileRequest;
use wire::cluster::peer::Peer;
use wire::message::Message as _;
use wire::position::SessionId;

use super::{FRAGMENT_LIMIT, PeerError};
use crate::options::channels;
use crate::transport::peers::request::{self, ForFile, FromBackup, Request};
use crate::transport::reject;

/// Maximum length of the queue for messages from backups and standbys. While the queue is full,
/// further messages are dropped, and the senders repeat them.
pub(super) const FROM_BACKUPS_MAX: usize = 16;

/// The messages of backups and standbys that the member has not taken yet.
#[derive(Default)]
pub(super) struct BackupQueue {
    pub(super) messages: VecDeque<FromBackup>,
    pub(super) files: VecDeque<ForFile>,
}

/// Adds a message to the queue unless that is full. Returns whether a backup may send it.
pub(super) fn queue_from_backup(
    bytes: &[u8],
    key: Option<&Identity>,
    queue: &mut BackupQueue,
) -> bool {
    let message = Peer::decode(bytes).ok().flatten().and_then(|it| request::from_wire(&it));
    let message = match message {
        Some(FromBackup::Request(request)) => channels::confine(&request.response_channel, key)
            .map(|response_channel| FromBackup::Request(Request { response_channel, ..request })),
        other => other,
    };
    let is_allowed = message.is_some();
    match (message, appended_file_request(bytes)) {
        (Some(FromBackup::Request(sender)), Some((request, channel))) => {
            let Some(channel) = channels::confine(channel, key) else { return false };
            let request = ForFile { sender, request: request.to_vec(), channel };
            queue.files.extend((queue.files.len() < FROM_BACKUPS_MAX).then_some(request));
        }
        (message, _) => {
            queue.messages.extend(message.filter(|_| queue.messages.len() < FROM_BACKUPS_MAX));
        }
    }
    is_allowed
}

/// The encoded request that follows one for a heartbeat, and its response channel.
fn appended_file_request(message: &[u8]) -> Option<(&[u8], &str)> {
    let request = message.get(HeartbeatRequest::decode(message).ok()?.encoded_length()..)?;
    Some((request, str::from_utf8(FileRequest::decode(request).ok()?.response_channel).ok()?))
}

/// Passes on the messages of senders that may be members, and queues the requests of the others.
/// Returns the number of fragments, and an error for each sender that has exceeded its role.
pub(super) fn poll_members(
    subscription: &mut Subscription,
    assembler: &mut FragmentAssembler,
    queue: &mut BackupQueue,
    mut on_message: impl FnMut((&[u8], SessionId, Option<&Identity>), &mut BackupQueue),
) -> (usize, Vec<PeerError>) {
    let mut refused = Vec::new();
    let count = client::poll_images(subscription, FRAGMENT_LIMIT, |image, limit| {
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
    queue: &mut BackupQueue,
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
