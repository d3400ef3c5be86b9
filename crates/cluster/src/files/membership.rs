//! `membership.dat`: the incarnation of this directory, and the memberships that may be in force.
//!
//! The incarnation is a random number that identifies the directory. A membership is a list of
//! members with their incarnations. docs/internals/safety.md explains which memberships are in
//! force.
//!
//! The file has two slots (docs/internals/small-files.md). A slot contains the incarnation and the
//! memberships, in the format in which members send them to each other
//! ([`wire::cluster::introduction`]).
//!
//! If this file is missing, but the directory has a `recording.log` and at least one term or vote,
//! then Aeron or an earlier version of Coracle wrote the directory. Such a directory gets
//! incarnation 1, unless it was copied from a backup (see below).
//!
//! A directory counts as new (it is treated like a new, empty disk), and gets a random incarnation,
//! in each of these cases:
//!
//! - It has neither this file nor any term or vote.
//! - It was copied from a backup: it has terms, but no vote and no member's mark file.
//! - This file has no valid slot.
//! - `recording.log` is missing.

use std::io;
use std::path::Path;
use std::sync::Arc;

use consensus::{Incarnation, KnownMemberships, LeadershipTermId, MemberId, Membership, Seat};
use runtime::files::{File, Files};
use wire::cluster::introduction::{
    self as wire_introduction, Introduction, OWN, PROPOSED, SETTLED,
};

use crate::files::slot_file::{Layout, SlotFile};

/// Name of the file in the cluster directory.
pub const FILE_NAME: &str = "membership.dat";

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipRecord {
    /// Identifies the directory. After a disk was replaced, the member has another incarnation.
    pub incarnation: Incarnation,
    /// The memberships that may be in force.
    pub known: KnownMemberships,
}

/// The file, which may be missing.
pub struct MembershipFile {
    pub(crate) slots: SlotFile,
    /// The incarnation in the newest slot; `None` until one was read or written.
    incarnation: Option<Incarnation>,
}

impl MembershipFile {
    /// The file of a cluster directory.
    #[must_use]
    pub fn new(files: &Arc<dyn Files>, directory: &Path) -> Self {
        Self {
            slots: SlotFile::new(files, directory, FILE_NAME, Layout::SequenceFirst),
            incarnation: None,
        }
    }

    /// Reads the newest valid slot. Returns `None` if there is no file, or no valid slot. In the
    /// second case the memberships are lost, and the directory counts as new.
    ///
    /// # Errors
    /// An I/O error.
    pub fn read(&mut self) -> io::Result<Option<MembershipRecord>> {
        let record = self.slots.read(decode)?;
        self.incarnation = record.as_ref().map(|record| record.incarnation);
        Ok(record)
    }

    /// Whether the file exists.
    ///
    /// # Errors
    /// An I/O error.
    pub fn exists(&self) -> io::Result<bool> {
        self.slots.exists()
    }

    /// Writes the incarnation and the memberships, and makes them durable. Blocks.
    ///
    /// # Errors
    /// An I/O error: the member must not start.
    pub fn create(&mut self, record: &MembershipRecord) -> io::Result<()> {
        self.incarnation = Some(record.incarnation);
        self.slots.store(&encode(record.incarnation, &record.known)?)
    }

    /// Writes the memberships that may be in force, and keeps the incarnation. Returns the file,
    /// which the caller must sync to make them durable.
    ///
    /// # Errors
    /// An I/O error, or the file has no valid slot: the member must not vote.
    pub fn write(&mut self, known: &KnownMemberships) -> io::Result<Arc<dyn File>> {
        let content = self.content_with(known)?;
        self.slots.write(&content)
    }

    /// The content of the file with these memberships.
    pub(crate) fn content_with(&mut self, known: &KnownMemberships) -> io::Result<Vec<u8>> {
        if self.incarnation.is_none() {
            self.read()?;
        }
        encode(self.incarnation.ok_or(io::ErrorKind::InvalidData)?, known)
    }
}

/// Makes `member` the only member of its membership, so that it can lead without the others. The
/// member must not be running. Blocks.
///
/// The log keeps its identity, so members with their old directories are not refused afterwards.
/// To recover a cluster, use [`crate::files::identity::keep_log`].
///
/// # Errors
/// An I/O error, or the directory has no valid `membership.dat`.
pub fn keep_log(files: &Arc<dyn Files>, directory: &Path, member: MemberId) -> io::Result<()> {
    let mut file = MembershipFile::new(files, directory);
    let incarnation = file.read()?.ok_or(io::ErrorKind::NotFound)?.incarnation;
    file.create(&MembershipRecord {
        incarnation,
        known: KnownMemberships::alone(member, incarnation),
    })
}

/// Encodes memberships for an introduction: one row for each member of each membership. `own` is
/// the membership that this member uses as a candidate or as the leader.
#[must_use]
pub(crate) fn to_rows(
    known: &KnownMemberships,
    own: Option<&Membership>,
) -> Vec<wire_introduction::Seat> {
    let rows = |list: u8, membership: &Membership| {
        let (since, by) = (membership.since.0, membership.by.map_or(-1, |by| by.0));
        let row = move |seat: &Seat| wire_introduction::Seat {
            list,
            since,
            proposed_by: by,
            member_id: seat.member.0,
            incarnation: seat.incarnation.0,
        };
        membership.seats.iter().map(row).collect::<Vec<_>>()
    };
    let settled = known.settled.iter().flat_map(|it| rows(SETTLED, it));
    let proposed = known.proposed.iter().flat_map(|it| rows(PROPOSED, it));
    settled.chain(proposed).chain(own.into_iter().flat_map(|it| rows(OWN, it))).collect()
}

/// Decodes the rows of an introduction. Returns the memberships that the sender knows, and the one
/// that it uses as a candidate or as the leader, if there is one.
#[must_use]
pub(crate) fn from_rows(
    rows: impl Iterator<Item = wire_introduction::Seat>,
) -> (KnownMemberships, Option<Membership>) {
    let mut lists: Vec<(u8, Membership)> = Vec::new();
    for row in rows {
        let (since, by) =
            (LeadershipTermId(row.since), Some(row.proposed_by).filter(|&by| by >= 0));
        let by = by.map(MemberId);
        let seat =
            Seat { member: MemberId(row.member_id), incarnation: Incarnation(row.incarnation) };
        // The rows of one membership follow each other, with ascending member ids. A row belongs to
        // the next membership if its list, term or proposer differs, or if its member id does not
        // ascend.
        //
        // The last condition separates two memberships with the same term and proposer, which can
        // occur if the proposer lost its disk between its proposals, and started again with an
        // empty directory. Both contain the proposer, so the first one ends at or above the
        // proposer's id, and the second one begins at or below that id.
        match lists.last_mut() {
            Some((list, membership))
                if *list == row.list
                    && membership.since == since
                    && membership.by == by
                    && membership.seats.last().is_some_and(|last| last.member < seat.member) =>
            {
                membership.seats.push(seat);
            }
            _ => lists.push((row.list, Membership { since, by, seats: vec![seat] })),
        }
    }
    let (mut known, mut own) = (KnownMemberships::default(), None);
    for (list, mut membership) in lists {
        membership.seats.sort_unstable();
        match list {
            SETTLED => known.settled = Some(membership),
            PROPOSED => known.proposed.push(membership),
            OWN => own = Some(membership),
            _ => {}
        }
    }
    (known, own)
}

fn encode(incarnation: Incarnation, known: &KnownMemberships) -> io::Result<Vec<u8>> {
    let rows = to_rows(known, None);
    // Cluster id, candidate term and the list of members are used only in messages.
    let introduction = Introduction {
        cluster_id: 0,
        incarnation: incarnation.0,
        candidate_term_id: -1,
        seats: rows.as_slice().into(),
        members: b"",
    };
    let mut bytes = vec![0; introduction.encoded_length()];
    introduction.encode(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

fn decode(bytes: &[u8]) -> Option<MembershipRecord> {
    let introduction = Introduction::decode(bytes).ok()??;
    let (known, _) = from_rows(introduction.seats.iter());
    Some(MembershipRecord { incarnation: Incarnation(introduction.incarnation), known })
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use runtime::files::write_all_at;
    use sim::World;

    use super::*;
    use crate::files::slot_file::BLOCK_LENGTH;

    fn files() -> (World, Arc<dyn Files>) {
        let mut world = World::new(3);
        let host = world.add_host("node", &[IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1))]);
        let process = world.spawn(host, |_| Vec::new());
        let files = world.ports(process).files;
        files.create_directory(Path::new("/cluster")).unwrap();
        (world, files)
    }

    fn membership(since: i64, by: Option<i32>, incarnation: i64) -> Membership {
        let seat =
            |member| Seat { member: MemberId(member), incarnation: Incarnation(incarnation) };
        let (since, by) = (LeadershipTermId(since), by.map(MemberId));
        Membership { since, by, seats: vec![seat(0), seat(1), seat(2)] }
    }

    fn known(proposals: i64) -> KnownMemberships {
        let proposed = (0..proposals).map(|it| membership(it + 2, Some(1), it)).collect();
        KnownMemberships { settled: Some(membership(1, None, 9)), proposed }
    }

    #[test]
    fn the_newest_complete_write_is_read() {
        let (_world, files) = files();
        let directory = Path::new("/cluster");
        let mut file = MembershipFile::new(&files, directory);
        assert!(file.read().unwrap().is_none() && !file.exists().unwrap());
        let incarnation = Incarnation(77);
        file.create(&MembershipRecord { incarnation, known: known(0) }).unwrap();
        file.write(&known(1)).unwrap();
        let mut file = MembershipFile::new(&files, directory);
        let proposals_max = i64::try_from(consensus::PROPOSED_MAX).unwrap();
        let written = file.write(&known(proposals_max)).unwrap();
        let read = || MembershipFile::new(&files, directory).read().unwrap();
        assert_eq!(read(), Some(MembershipRecord { incarnation, known: known(proposals_max) }));
        // The last write went to the first slot. The second slot has the write before it.
        write_all_at(&*written, &[7], 40).unwrap();
        assert_eq!(read(), Some(MembershipRecord { incarnation, known: known(1) }));
        write_all_at(&*written, &[7], BLOCK_LENGTH as u64 + 40).unwrap();
        assert_eq!(read(), None);
    }

    #[test]
    fn two_proposals_of_one_member_in_one_term_are_decoded_separately() {
        let proposal = |members: &[i32], incarnation| {
            let seat = |&id| Seat { member: MemberId(id), incarnation: Incarnation(incarnation) };
            let seats = members.iter().map(seat).collect();
            Membership { since: LeadershipTermId(4), by: Some(MemberId(2)), seats }
        };
        let proposed = vec![proposal(&[0, 1, 2], 5), proposal(&[2, 3, 4], 6)];
        let known = KnownMemberships { settled: None, proposed };
        assert_eq!(from_rows(to_rows(&known, None).into_iter()), (known, None));
    }

    #[test]
    fn keep_log_stores_a_membership_with_only_this_member() {
        let (_world, files) = files();
        let directory = Path::new("/cluster");
        let member = MemberId(1);
        assert!(keep_log(&files, directory, member).is_err(), "succeeded without membership.dat");
        let incarnation = Incarnation(5);
        let mut file = MembershipFile::new(&files, directory);
        file.create(&MembershipRecord { incarnation, known: known(3) }).unwrap();
        keep_log(&files, directory, member).unwrap();
        let record = MembershipFile::new(&files, directory).read().unwrap().unwrap();
        assert_eq!(record.known, KnownMemberships::alone(member, incarnation));
        assert_eq!(record.incarnation, incarnation);
    }
}
