//! The events at a member, and when those of its log and its disk are possible.

use consensus::{Incarnation, MemberId};

use super::{State, World};
use crate::node::{Entry, Event, Node};
use crate::repair::RepairEvent;
use crate::storage::{Damage, StorageEvent};

/// An [`Event`] at a member, with the number of a message instead of the message. It is a part of
/// the key under which the results of the event are cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum EventKey {
    /// The message of this number arrives.
    Deliver(u32),
    /// The member records the next entry of another member's log.
    RecordRemote(Entry),
    /// The image of the log closes. True if the leader closed its publication in an orderly
    /// shutdown.
    Close(bool),
    /// All timeouts of the member expire.
    Expire,
    /// The member crashes and restarts.
    Restart,
    /// The member restarts with an empty disk, and does not notice the change.
    LoseDisk,
    /// The member restarts with an empty disk, and all members notice that the disk was replaced.
    ReplaceDisk,
    /// An operator runs `keep-log` on the member, and starts it again.
    KeepLog,
    /// The member restarts with the member list of a larger cluster.
    Grow,
    /// The member learns the next list that the log wants.
    LearnList,
    /// The member is to propose the wanted members in its next election.
    ProposeList,
    /// The archive finds that the log recording is corrupt from this log index on.
    Corrupt(u8),
    /// The member starts from a copy of its directory that has this many entries.
    OlderCopy(u8),
    /// A snapshot at the commit position becomes durable.
    Snapshot,
    /// A purge, or a snapshot of another member.
    Storage(StorageEvent),
    /// Damage of an entry, or a step of its repair.
    Repair(RepairEvent),
    /// The member, as leader, appends a client's message.
    Append,
    /// The member, as leader, records the next entry of its own publication.
    RecordOwn,
    /// The member, as leader, writes all of its own publication, but does not sync it yet.
    WriteOwn,
    /// The image of the live log becomes available.
    Join,
}

impl EventKey {
    /// Whether the member starts again in this event.
    pub(crate) const fn is_restart(self) -> bool {
        matches!(
            self,
            Self::Restart
                | Self::Grow
                | Self::KeepLog
                | Self::OlderCopy(_)
                | Self::LoseDisk
                | Self::ReplaceDisk
                | Self::Storage(StorageEvent::Install(..))
                | Self::Repair(RepairEvent::CheckedRestart)
        )
    }

    /// Whether an entry is damaged in this event.
    pub(crate) const fn is_damage(self) -> bool {
        matches!(self, Self::Repair(RepairEvent::Damage(_)))
    }

    /// Whether a log or a snapshot becomes corrupt in this event.
    pub(crate) const fn is_corruption(self) -> bool {
        matches!(
            self,
            Self::Corrupt(_)
                | Self::OlderCopy(_)
                | Self::Storage(StorageEvent::Install(_, Damage::Snapshot | Damage::Log(_)))
        )
    }
}

impl World {
    /// The event that a key stands for.
    pub(crate) fn event(&self, key: EventKey) -> Event {
        match key {
            EventKey::Deliver(id) => Event::Deliver(self.messages[id as usize].0.clone()),
            EventKey::RecordRemote(entry) => Event::RecordRemote(entry),
            EventKey::Close(is_orderly) => Event::Close(is_orderly),
            EventKey::Expire => Event::Expire,
            EventKey::Restart => Event::Restart,
            EventKey::LoseDisk => Event::LoseDisk,
            EventKey::ReplaceDisk => Event::ReplaceDisk,
            EventKey::KeepLog => Event::KeepLog,
            EventKey::Grow => Event::Grow,
            EventKey::LearnList => Event::LearnList,
            EventKey::ProposeList => Event::ProposeList,
            EventKey::Corrupt(from) => Event::Corrupt(usize::from(from)),
            EventKey::OlderCopy(length) => Event::OlderCopy(usize::from(length)),
            EventKey::Snapshot => Event::Snapshot,
            EventKey::Storage(event) => Event::Storage(event),
            EventKey::Repair(event) => Event::Repair(event),
            EventKey::Append => Event::Append,
            EventKey::RecordOwn => Event::RecordOwn,
            EventKey::WriteOwn => Event::WriteOwn,
            EventKey::Join => Event::Join,
        }
    }

    /// The event with which this member gets further data from another member's log, if there is
    /// one.
    pub(crate) fn next_log_event(&self, state: &State, member: usize) -> Option<EventKey> {
        next_log_event(|member| &self.member(state, member).node, member)
    }

    /// Whether the disk of a member may be replaced now. The first replacement may come at any time
    /// if the cluster does not grow. Any other replacement has to wait until the other members have
    /// recovered: each one that has stored a membership must have all committed entries, and its
    /// settled (committed) membership must list it with its current disk. Without this wait, too
    /// few members might still have the committed entries.
    pub(crate) fn may_replace_disk(&self, state: &State, member: usize) -> bool {
        let ghost = self.ghost(state);
        let is_recovered = |other: usize| {
            let node = &self.member(state, other).node;
            let Some(known) = &node.disk.memberships else { return true };
            let settled = known.settled.as_ref();
            let incarnation = Incarnation(Incarnation::FIRST.0 + i64::from(node.disk.replacements));
            let id = MemberId(other as i32);
            let is_settled = settled.is_some_and(|own| own.incarnation_of(id) == Some(incarnation));
            other == member || is_settled && node.disk.log.starts_with(&ghost.committed)
        };
        let is_first = ghost.replaced_disks == 0 && !self.setup.has_growth;
        ghost.replaced_disks < self.setup.replaced_disks
            && (is_first || (0..self.setup.members).all(is_recovered))
    }

    /// Events that make the recording of a member corrupt or short, one for each entry.
    pub(crate) fn corruption_events(
        &self,
        state: &State,
        member: usize,
    ) -> impl Iterator<Item = EventKey> + use<> {
        let may_corrupt = self.ghost(state).corruptions < self.setup.corruptions;
        let entries = if may_corrupt { self.member(state, member).node.disk.log.len() } else { 0 };
        (0..entries as u8).map(EventKey::Corrupt).chain(self.older_copy_events(state, member))
    }
}

/// The event with which `member` gets further data from another member's log, if there is one. The
/// member records an entry, or joins the live log once it has caught up.
pub fn next_log_event<'a>(nodes: impl Fn(usize) -> &'a Node, member: usize) -> Option<EventKey> {
    let own = nodes(member);
    let next = own.disk.log.len();
    let recorded = |source: usize| nodes(source).disk.intact_entry(next);
    if let Some(replication) = own.agent.replication {
        return recorded(replication.from).map(EventKey::RecordRemote);
    }
    let image = own.agent.image.as_ref()?;
    let source = nodes(image.leader);
    let publication = source.agent.publication.as_ref().filter(|s| s.session == image.session)?;
    if !image.is_joined {
        let has_caught_up =
            publication.end() as i64 * crate::node::ENTRY == own.core.status().log_position.0;
        return (image.is_live && has_caught_up).then_some(EventKey::Join);
    }
    if !image.is_recorded {
        return None;
    }
    let live = publication.entry(next).filter(|_| image.is_live);
    let replayed = recorded(image.leader).filter(|_| image.is_replayed);
    live.or(replayed).map(EventKey::RecordRemote)
}
