//! `members.dat`: the newest list of members that this member knows.
//!
//! The file exists only after a change of members. It is a [`SlotFile`] whose content is a
//! [`StoredMemberList`]. A member that loses the file learns its content again from the others.

use std::io;
use std::path::Path;
use std::sync::Arc;

use consensus::MemberId;
use runtime::Ports;
use runtime::files::Files;
use wire::cluster::member_list::StoredMemberList;
use wire::cluster::query::encode_into;
use wire::message::Message as _;

use super::MemberList;
use crate::files::machines::MachinesFile;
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

fn slots(files: &Arc<dyn Files>, directory: &Path) -> SlotFile {
    SlotFile::new(files, directory, FILE_NAME, Layout::ChecksumFirst)
}

fn read(file: &SlotFile, configured: &[ClusterMember]) -> io::Result<Option<MemberList>> {
    Ok(file.read(decode)?.map(|(mut list, before)| {
        list.take_edits(&before, configured);
        list
    }))
}

/// The members that the member `own` knows: the `configured` ones, after the additions, removals
/// and replacements that its cluster directory records. Writes nothing, so the member may run.
///
/// # Errors
/// An I/O error.
pub fn present_members(
    files: &Arc<dyn Files>,
    directory: &Path,
    own: MemberId,
    configured: &[ClusterMember],
) -> io::Result<Vec<ClusterMember>> {
    let mut members = match read(&slots(files, directory), configured)? {
        Some(mut list) => {
            // A member takes its own endpoints from its configuration.
            let others: Vec<_> = configured.iter().filter(|it| it.id != own).cloned().collect();
            list.take_edits(&others, configured);
            list.rows.into_iter().map(|row| row.member).collect()
        }
        None => configured.to_vec(),
    };
    drop(MachinesFile::read(files, directory)?.reconcile(own, &mut members));
    Ok(members)
}

impl MemberListFile {
    /// Reads the list, with the endpoints that were edited in `configured` since. Blocks.
    pub(crate) fn open(
        ports: &Ports,
        directory: &Path,
        configured: &[ClusterMember],
    ) -> io::Result<(Self, Option<MemberList>)> {
        let file = slots(&ports.files, directory);
        file.settle()?;
        let list = read(&file, configured)?;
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
