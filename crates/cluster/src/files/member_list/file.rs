//! `members.dat`: the newest list of members that this member knows.
//!
//! The file exists only after a change of members. It is a [`SlotFile`] whose content is a
//! [`StoredMemberList`]. A member that loses the file learns its content again from the others.

use std::io;
use std::path::Path;

use runtime::Ports;
use wire::cluster::member_list::StoredMemberList;
use wire::cluster::query::encode_into;
use wire::message::Message as _;

use super::MemberList;
use crate::files::slot_file::{Layout, SlotFile, SlotWriter};
use crate::options::members::{self, ClusterMember};

/// Name of the file in the cluster directory.
pub(crate) const FILE_NAME: &str = "members.dat";

/// Stores a [`MemberList`] without blocking on a sync.
pub(crate) struct MemberListFile(SlotWriter);

fn decode(bytes: &[u8]) -> Option<(MemberList, Vec<ClusterMember>)> {
    let stored = StoredMemberList::decode(bytes).ok()?;
    let list =
        MemberList::parse((stored.log_id, stored.log_position), stored.is_in_force, stored.list)?;
    Some((list, members::parse(str::from_utf8(stored.configured).ok()?).ok()?))
}

impl MemberListFile {
    /// Reads the list, with the endpoints that were edited in `configured` since. Blocks.
    pub(crate) fn open(
        ports: &Ports,
        directory: &Path,
        configured: &[ClusterMember],
    ) -> io::Result<(Self, Option<MemberList>)> {
        let file = SlotFile::new(&ports.files, directory, FILE_NAME, Layout::ChecksumFirst);
        file.settle()?;
        let list = file.read(decode)?.map(|(mut list, before)| {
            list.take_edits(&before, configured);
            list
        });
        Ok((Self(SlotWriter::new(file, ports)), list))
    }

    /// Later calls of [`Self::poll`] make `list` durable.
    pub(crate) fn store(&mut self, list: &MemberList, configured: &[ClusterMember]) {
        let (text, configured, mut bytes) = (list.to_text(), members::to_text(configured), vec![]);
        let stored = StoredMemberList {
            log_id: list.log_id.0.cast_signed(),
            log_position: list.position.0,
            is_in_force: list.is_in_force,
            list: text.as_bytes(),
            configured: configured.as_bytes(),
        };
        encode_into(&stored, &mut bytes);
        self.0.store(bytes);
    }

    /// Later calls of [`Self::poll`] make the removal durable.
    pub(crate) fn remove(&mut self) -> io::Result<()> {
        self.0.remove()
    }

    /// Returns whether all changes are durable.
    pub(crate) fn poll(&mut self) -> io::Result<bool> {
        self.0.poll()
    }
}
